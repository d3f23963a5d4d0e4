//! Conditional writes that lose their reply and their session.
//!
//! These recipes write with a `multi`. If the session expires before that is applied, the recipe
//! must find that out, and retry the write in the next session. The last test covers other faults
//! too.

use std::time::Duration;

use tokio::time::sleep;
use zk_proto::{
    Client, Error, ErrorKind,
    code::OpCode,
    recipes::{AtomicNumber, Effect, RetryPolicy, SharedMap, SharedValue, Transaction, Utf8, ensure_path, transact},
};
use zk_testing::tokio::{Cluster, explore};

const ROUND_TRIP: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq)]
enum Recipe {
    Transact,
    SharedValue,
}

/// Appends a `+` to the node `/v`.
async fn append(client: &Client, recipe: Recipe) -> Result<(), Error> {
    if recipe == Recipe::Transact {
        let write = async |nodes: &mut Transaction| {
            let old = nodes.read("/v").await?.unwrap();
            nodes.write("/v", [&old[..], b"+"].concat())
        };
        return transact(client, RetryPolicy::default(), write).await;
    }
    SharedValue::new(client, "/v", Utf8).unwrap().update(|old| Some(old? + "+")).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn writes_succeed_in_the_next_session() {
    let cluster = Cluster::new();
    let client = cluster.connect().await.unwrap();

    cluster.expire_before(OpCode::Multi);
    SharedValue::new(&client, "/v", Utf8).unwrap().set(&"v".into()).await.unwrap();
    for recipe in [Recipe::SharedValue, Recipe::Transact] {
        cluster.expire_before(OpCode::Multi);
        assert_eq!(append(&client, recipe).await, Ok(()));
    }
    for effect in [Effect::AtMostOnce, Effect::ExactlyOnce] {
        cluster.expire_before(OpCode::Multi);
        AtomicNumber::new(&client, "/n").unwrap().effect(effect).add(1).await.unwrap();
    }

    assert_eq!(cluster.get("/v").unwrap().0.unwrap(), "v++");
    // Version 1 shows that there were exactly two writes: one create and one update.
    assert_eq!(cluster.get("/n").unwrap().1.version, 1);
}

/// ClickHouse Keeper can still apply a write after the client has given up its session. A second
/// client imitates that: it sends the same data, with the same expected version, as the lost write.
#[tokio::test(start_paused = true)]
async fn a_write_is_applied_once_even_if_its_lost_attempt_arrives_late() {
    for recipe in [Recipe::SharedValue, Recipe::Transact] {
        let mut results = Vec::new();
        // The late write is sent after `step` half round trips. By step 3, `append` has read `/v`;
        // a real lost write could not come before that read. By the last step, `append` has
        // finished.
        for step in 3..60 {
            let cluster = Cluster::new();
            let client = cluster.connect().await.unwrap();
            // Above version 0, no pin precedes the write.
            client.create("/v", b"").await.unwrap();
            client.set_data("/v", b"").await.unwrap();
            cluster.delay_replies(ROUND_TRIP);
            let late_writer = cluster.connect().await.unwrap();
            let late_write = async {
                sleep(ROUND_TRIP / 2 * step).await;
                late_writer.set_data("/v", b"+").version(1).await.is_ok()
            };
            cluster.expire_before(OpCode::Multi);

            let (result, is_late_write_applied) = tokio::join!(append(&client, recipe), late_write);

            // The late write and the retry both expect version 1, so exactly one succeeds.
            assert_eq!(cluster.get("/v").unwrap().0.unwrap(), "+", "{step}");
            // If the late write wins, the client cannot tell which client has changed the node.
            assert_eq!(result == Err(ErrorKind::Lost.into()), is_late_write_applied, "{step}");
            results.push(result);
        }
        // The steps have covered both orders: first the late write wins, then the retry.
        results.dedup();
        assert_eq!(results, [Err(ErrorKind::Lost.into()), Ok(())]);
    }
}

#[test]
fn a_pinned_update_is_applied_at_most_once_whatever_the_fault() {
    explore(|cluster: Cluster| async move {
        let client = cluster.connect().await?;
        ensure_path(&client, "/v", None).await?;

        let result = append(&client, Recipe::SharedValue).await;

        sleep(Duration::from_mins(2)).await;
        let data = cluster.get("/v").unwrap().0.unwrap();
        match result {
            Ok(()) => assert_eq!(data, "+"),
            Err(error) => assert!(*error.kind() == ErrorKind::Lost && data.len() <= 1, "{error}, {data:?}"),
        }
        assert_eq!(cluster.children("/v").unwrap(), [""; 0]);
        Ok::<_, Error>(())
    });
}

/// After a lost create, a client inspects the parent's `Stat` to learn the outcome. A new sibling
/// changes that `Stat` too, which must not keep the client from creating its node.
#[test]
fn set_if_missing_survives_any_fault_while_siblings_are_created() {
    explore(|cluster: Cluster| async move {
        let first = cluster.connect().await?;
        let second = cluster.connect().await?;
        let value = SharedValue::new(&first, "/config/rate", Utf8)?;
        let map = SharedMap::new(&second, "/config", Utf8)?;
        let default = "100".to_owned();

        let results: [_; 2] =
            tokio::join!(value.set_if_missing(&default), map.set_if_missing("burst", &default)).into();
        // The results depend on the fault, but both nodes must always exist.
        for error in results.into_iter().filter_map(Result::err) {
            assert_eq!(*error.kind(), ErrorKind::Lost);
        }

        assert_eq!(cluster.children("/config").unwrap().len(), 2);
        Ok::<_, Error>(())
    });
}
