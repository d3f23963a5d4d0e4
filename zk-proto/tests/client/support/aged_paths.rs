//! Helpers for recipes on a path whose sequence counter runs out while several clients use it. On
//! ClickHouse Keeper, the counter continues beyond 32 bits.

use std::{cell::Cell, convert::identity};

use futures_util::future::join_all;

use crate::prelude::*;

/// How many sequence numbers are left when a test begins.
pub(crate) const NUMBERS_LEFT: i32 = 4;

pub(crate) async fn create_with_numbers_left(env: &TestEnv, path: &'static str, left: i32) {
    ensure_path(&env.other_client, path, None).await.unwrap();
    env.set_sequence(path, i32::MAX - left);
}

/// Checks that the test has reached the end of the counter.
pub(crate) async fn assert_exhausted(env: &TestEnv, path: &str) {
    let (probe, _) = env.other_client.create(&format!("{path}/probe-"), b"").sequential().await.unwrap();
    assert!(probe.ends_with("2147483647"), "{probe}");
}

/// Returns three clients. The first gets its replies slowly, so it acts on outdated reads.
pub(crate) async fn one_slow_and_two_fast_clients(env: &TestEnv) -> [Client; 3] {
    let clients = [env.client.clone(), env.new_client(), env.new_client()];
    for client in &clients {
        client.connected().await.unwrap();
    }
    env.limit_replies_per_second(100);
    clients
}

/// Lets three clients each `acquire` five times, while the counters of `parents` run out. Returns
/// the highest number of simultaneous holders. Dropping the result of `acquire` must release it.
pub(crate) fn most_holders<G>(parents: &[&'static str], acquire: impl AsyncFn(&Client) -> G) -> usize {
    run(async |env| {
        for parent in parents {
            create_with_numbers_left(&env, parent, NUMBERS_LEFT).await;
        }
        let holders = Cell::new(0);
        let most = Cell::new(0);
        let contend = async |client: &Client| {
            for _ in 0..5 {
                let _guard = acquire(client).await;
                holders.set(holders.get() + 1);
                most.set(most.get().max(holders.get()));
                env.sleep_ms(200).await;
                holders.set(holders.get() - 1);
            }
        };

        join_all(one_slow_and_two_fast_clients(&env).await.iter().map(contend)).await;

        for parent in parents {
            assert_exhausted(&env, parent).await;
        }
        most.get()
    })
}

pub(crate) fn run_on_keeper(script: impl AsyncFnOnce(TestEnv)) {
    run_unconnected(Version::Keeper26, identity, async |env| {
        env.connect().await;
        script(env).await;
    });
}

/// Makes 2147483648 the next number below `parent`.
pub(crate) async fn use_up_numbers(env: &TestEnv, parent: &'static str) {
    create_with_numbers_left(env, parent, 0).await;
    let (last, _) = env.other_client.create(&format!("{parent}/last-"), b"").sequential().await.unwrap();
    env.other_client.delete(&last).await.unwrap();
}

#[track_caller]
pub(crate) fn assert_too_high(error: &Error, expected_parent: &str) {
    assert_matches!(error.kind(), ErrorKind::SequenceTooHigh { parent, .. } if **parent == *expected_parent, "{error}");
}
