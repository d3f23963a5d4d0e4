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
