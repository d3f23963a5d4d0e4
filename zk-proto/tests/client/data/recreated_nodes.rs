//! A node is deleted and created again between a recipe's read and its write. It then has the same
//! version.

use std::cell::Cell;

use crate::prelude::*;

/// Runs a transaction on `/box`, which contains `old`. After the first read, another client
/// replaces the node. Returns the outcome, with the data that the last attempt has read.
async fn replace_during(env: &TestEnv, change: fn(&mut Transaction) -> Result<(), Error>) -> Outcome<Option<Bytes>> {
    env.other_client.create("/box", b"old").await.unwrap();
    let is_first = Cell::new(true);
    let attempt = async |nodes: &mut Transaction| {
        let data = nodes.read("/box").await?;
        if is_first.replace(false) {
            env.other_client.multi().delete("/box", None).create("/box", b"new").await.unwrap();
        }
        change(nodes).map(|()| data)
    };
    transact(&env.client, RetryPolicy::default(), attempt).await.unwrap()
}

#[test]
fn a_transaction_reads_the_new_node_before_it_deletes_it() {
    run(async |env| {
        assert_eq!(replace_during(&env, |nodes| nodes.delete("/box")).await, Outcome::Applied(Some("new".into())));
        assert_eq!(env.acls_by_path().len(), 0);
    });
}

#[test]
fn a_transaction_that_overwrites_the_new_node_has_an_unknown_outcome() {
    run(async |env| assert_eq!(replace_during(&env, |nodes| nodes.write("/box", "ours")).await, Outcome::Unknown));
}

#[test]
fn an_update_that_overwrites_the_new_node_has_an_unknown_outcome() {
    run(async |env| {
        env.client.create("/box", b"old").await.unwrap();

        let outcome = update(&env.client, "/box", |_| {
            // The same session applies this before the update's write.
            drop(env.client.multi().delete("/box", None).create("/box", b"new").send());
            Change::set("ours")
        });

        assert_eq!(outcome.await, Ok(Outcome::Unknown));
    });
}

#[test]
fn a_child_that_is_only_named_like_a_witness_is_not_deleted() {
    run(async |env| {
        env.client.multi().create("/box", b"").create("/box/_witness-statement", b"").await.unwrap();

        assert_eq!(update(&env.client, "/box", |_| Change::Delete).await, Err(Error::Server(ErrorCode::NotEmpty)));
    });
}

#[test]
fn one_of_several_racing_deletes_wins_at_its_first_attempt() {
    run(async |env| {
        env.client.create("/box", b"job").await.unwrap();
        let clients: Vec<_> = (0..5).map(|_| env.new_client()).collect();
        let once = RetryPolicy::default().attempts(1);
        let updates: Vec<_> = clients.iter().map(|client| Update::new(client, "/box").unwrap().retry(once)).collect();

        let outcomes =
            futures_util::future::join_all(updates.iter().map(|update| update.run(|_| Change::Delete))).await;

        assert_eq!(outcomes.iter().filter(|outcome| matches!(outcome, Ok(Outcome::Applied(_)))).count(), 1);
        assert_eq!(env.acls_by_path().len(), 0);
    });
}

/// Pins every child of `parent`, as another client's transaction does before it deletes them.
async fn pin_children(env: &TestEnv, parent: &str) {
    for name in env.children(parent) {
        let witness = format!("{parent}/{name}/_witness-{}", "f".repeat(32));
        env.other_client.create(&witness, b"").ephemeral().await.unwrap();
    }
}

#[test]
fn the_pin_of_another_client_stops_no_take_ack_or_removal() {
    run(async |env| {
        for queue in [Queue::new(&env.client, "/q").unwrap(), Queue::new(&env.client, "/q").unwrap().exact()] {
            queue.put(b"item").await.unwrap().into_result().unwrap();
            pin_children(&env, "/q").await;
            assert!(queue.take().await.unwrap().is_certain());
        }
        let work = WorkQueue::new(&env.client, "/work").unwrap();
        work.put(b"item").await.unwrap().into_result().unwrap();
        let delivery = work.take().await.unwrap();
        pin_children(&env, "/work/entries").await;
        delivery.ack().await.unwrap().into_result().unwrap();
        let map = SharedMap::new(&env.client, "/map", Utf8).unwrap();
        map.set("key", &"value".into()).await.unwrap().into_result().unwrap();
        pin_children(&env, "/map").await;
        map.remove("key").await.unwrap().into_result().unwrap();

        assert_eq!([env.children("/q"), env.children("/work/entries"), env.children("/map")].concat(), [""; 0]);
    });
}
