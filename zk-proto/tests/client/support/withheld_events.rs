//! Recipes recover from watch events that a server withholds.
//!
//! A server sends no event for a node that the client may not read (a *hidden* node). For example,
//! a barrier is hidden and then deleted. A waiter that relied on its watch would wait forever. So
//! recipes periodically *check* their nodes with `exists`.
//!
//! `every_recipe::withheld_events` has the basic case for each recipe. The other files of that name
//! cover special cases, throttled servers and the cost of checks.
//!
//! Tests in which a request is refused allow twice `MAX_DETECTION_MS`, for the retry.

use super::hidden_nodes::DELIVERY_MS;
use crate::prelude::*;

impl TestEnv {
    pub(crate) async fn create_app_with_children(&self, children: usize) {
        self.other_client.create("/app", b"").await.unwrap();
        for number in 0..children {
            self.other_client.create(&format!("/app/{number}"), b"").await.unwrap();
        }
    }
}

/// Sets the barrier `/a`, and lets `env.client` begin to wait. If the wait fails, it returns
/// the server's error code, or `None` for an error that has no code.
pub(crate) async fn wait_at_barrier(env: &TestEnv) -> impl Future<Output = Result<(), Option<ErrorCode>>> + Unpin {
    Barrier::new(&env.other_client, "/a").unwrap().set().await.unwrap();
    let barrier = Barrier::new(&env.client, "/a").unwrap();
    let mut wait = Box::pin(async move { barrier.wait().await.map_err(|error| error.code()) });
    assert_eq!(env.timeout_ms(DELIVERY_MS, &mut wait).await, None);
    wait
}

/// Lets the setup's requests arrive, then returns the number of checks in the next `millis` ms.
///
/// Asserts that the only other requests in that time, apart from pings, are the expected syncs.
pub(crate) async fn count_checks(env: &TestEnv, millis: u64, expected_syncs: u64) -> u64 {
    env.sleep_ms(DELIVERY_MS).await;
    let before = env.requests().len();
    env.sleep_ms(millis).await;
    let requests = env.requests().split_off(before);
    let (checks, others): (Vec<_>, Vec<_>) =
        requests.iter().map(|request| request.op).partition(|op| *op == OpCode::Exists);
    assert_eq!(others, vec![OpCode::Sync; usize::try_from(expected_syncs).unwrap()]);
    checks.len() as u64
}

/// Gives the client 200 nodes to check: 100 in a tree cache (`/app` and 99 children), and one in
/// each of 100 node caches. `/app/99` does not exist, but a cache checks a missing node too.
pub(crate) async fn watch_200_nodes(env: &TestEnv) -> (TreeCache, Vec<NodeCache>) {
    env.create_app_with_children(99).await;
    let nodes = (0..100).map(|number| NodeCache::new(&env.client, &format!("/app/{number}")).unwrap());
    (TreeCache::new(&env.client, "/app").unwrap(), nodes.collect())
}
