//! Conditional writes that lose their reply and their session.
//!
//! These recipes write with a `multi`. `expire_before(OpCode::Multi)` makes the in-memory server
//! expire the session before it applies the next one.

use std::time::Duration;

use tokio::time::sleep;
use zk_testing::tokio::{Cluster, explore};
use zk_tokio::{
    Client, Error,
    code::OpCode,
    recipes::{AtomicNumber, Effect, Outcome, RetryPolicy, SharedMap, SharedValue, Transaction, Utf8, transact},
};

const ROUND_TRIP: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq)]
enum Recipe {
    Transact,
    SharedValue,
}

/// Appends a `+` to the node `/v`.
async fn append(client: &Client, recipe: Recipe) -> Outcome<()> {
    if recipe == Recipe::Transact {
        let write = async |nodes: &mut Transaction| {
            let old = nodes.read("/v").await?.unwrap();
            nodes.write("/v", [&old[..], b"+"].concat())
        };
        return transact(client, RetryPolicy::default(), write).await.unwrap();
    }
    SharedValue::new(client, "/v", Utf8).unwrap().update(|old| Some(old? + "+")).await.unwrap().map(drop)
}

#[tokio::test(start_paused = true)]
async fn writes_succeed_in_the_next_session() {
    let cluster = Cluster::new();
    let client = cluster.connect().await.unwrap();

    cluster.expire_before(OpCode::Multi);
    assert!(SharedValue::new(&client, "/v", Utf8).unwrap().set(&"v".into()).await.unwrap().applied().is_some());
    for recipe in [Recipe::SharedValue, Recipe::Transact] {
        cluster.expire_before(OpCode::Multi);
        assert_eq!(append(&client, recipe).await, Outcome::Applied(()));
    }
    for effect in [Effect::AtMostOnce, Effect::ExactlyOnce] {
        cluster.expire_before(OpCode::Multi);
        assert!(AtomicNumber::new(&client, "/n").unwrap().effect(effect).add(1).await.unwrap().applied().is_some());
    }

    assert_eq!(cluster.get("/v").unwrap().0.unwrap(), "v++");
    // The first addition created the node, and the second set it once.
    assert_eq!(cluster.get("/n").unwrap().1.version, 1);
}

#[tokio::test(start_paused = true)]
async fn a_write_is_applied_once_whenever_its_first_transmission_arrives() {
    for recipe in [Recipe::SharedValue, Recipe::Transact] {
        let mut outcomes = Vec::new();
        for step in 3..60 {
            let cluster = Cluster::new();
            let client = cluster.connect().await.unwrap();
            client.create("/v", b"").await.unwrap();
            cluster.delay_replies(ROUND_TRIP);
            // ClickHouse Keeper can still apply a write of an expired session. This client plays
            // that late write, half a round trip later in each step.
            let late_writer = cluster.connect().await.unwrap();
            let late_write = async {
                sleep(ROUND_TRIP / 2 * step).await;
                late_writer.set_data("/v", b"+").version(0).await.is_ok()
            };
            cluster.expire_before(OpCode::Multi);

            let (outcome, is_late_write_applied) = tokio::join!(append(&client, recipe), late_write);

            assert_eq!(cluster.get("/v").unwrap().0.unwrap(), "+", "{step}");
            assert_eq!(outcome == Outcome::Unknown, is_late_write_applied, "{step}");
            outcomes.push(outcome);
        }
        // If the late write comes before the retry, the client finds a changed node and cannot tell
        // who changed it: `Unknown`. If it comes after, its version check fails: `Applied`.
        outcomes.dedup();
        assert_eq!(outcomes, [Outcome::Unknown, Outcome::Applied(())]);
    }
}

#[test]
fn set_if_missing_survives_any_fault_while_siblings_are_created() {
    // `explore` reruns this test with each fault at each request.
    explore(|cluster: Cluster| async move {
        let first = cluster.connect().await?;
        let second = cluster.connect().await?;
        let value = SharedValue::new(&first, "/config/rate", Utf8)?;
        let map = SharedMap::new(&second, "/config", Utf8)?;
        let default = "100".to_owned();

        _ = tokio::try_join!(value.set_if_missing(&default), map.set_if_missing("burst", &default))?;

        assert_eq!(cluster.children("/config").unwrap().len(), 2);
        Ok::<_, Error>(())
    });
}
