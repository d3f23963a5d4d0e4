//! Recipes on a path whose sequence counter runs out while several clients use it.

mod holders;
mod on_keeper;
mod queues;

use crate::prelude::*;

/// How many sequence numbers are left when a test begins.
const NUMBERS_LEFT: i32 = 4;

async fn create_with_numbers_left(env: &TestEnv, path: &'static str, left: i32) {
    ensure_path(&env.other_client, path, None).await.unwrap();
    env.set_sequence(path, i32::MAX - left);
}

/// Checks that the test has reached the end of the counter.
async fn assert_exhausted(env: &TestEnv, path: &str) {
    let (probe, _) = env.other_client.create(&format!("{path}/probe-"), b"").sequential().await.unwrap();
    assert!(probe.ends_with("2147483647"), "{probe}");
}

/// Returns three clients. The first gets its replies slowly, so it acts on outdated reads.
async fn one_slow_and_two_fast_clients(env: &TestEnv) -> [Client; 3] {
    let clients = [env.client.clone(), env.new_client(), env.new_client()];
    for client in &clients {
        client.connected().await.unwrap();
    }
    env.limit_replies_per_second(100);
    clients
}
