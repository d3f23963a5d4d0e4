//! A node is deleted and created again between a recipe's read and its write. It then has the same
//! version.

use std::cell::Cell;

use crate::prelude::*;

/// Runs a transaction on `/box`, which contains `old`. After the first read, another client
/// replaces the node. Returns the data that the last attempt has read.
async fn replace_during(
    env: &TestEnv,
    change: fn(&mut Transaction) -> Result<(), Error>,
) -> Result<Option<Bytes>, Error> {
    env.other_client.create("/box", b"old").await.unwrap();
    let is_first = Cell::new(true);
    let attempt = async |nodes: &mut Transaction| {
        let data = nodes.read("/box").await?;
        if is_first.replace(false) {
            env.other_client.multi().delete("/box", None).create("/box", b"new").await.unwrap();
        }
        change(nodes).map(|()| data)
    };
    transact(&env.client, RetryPolicy::default(), attempt).await
}

#[test]
fn a_transaction_reads_the_new_node_before_it_deletes_it() {
    run(async |env| {
        assert_eq!(replace_during(&env, |nodes| nodes.delete("/box")).await, Ok(Some("new".into())));
        assert_eq!(env.acls_by_path().len(), 0);
    });
}

#[test]
fn a_transaction_that_overwrites_the_new_node_has_an_unknown_outcome() {
    run(async |env| {
        assert_eq!(replace_during(&env, |nodes| nodes.write("/box", "ours")).await, Err(ErrorKind::Lost.into()))
    });
}

#[test]
fn an_update_reads_the_new_node_before_it_sets_it() {
    run(async |env| {
        env.client.create("/box", b"old").await.unwrap();

        let updated = update(&env.client, "/box", |found| {
            let data = &found.unwrap().data;
            if data == "old" {
                // The same session applies this before the update's writes.
                drop(env.client.multi().delete("/box", None).create("/box", b"new").send());
            }
            Change::set([data, &b" seen"[..]].concat())
        });

        assert_eq!(updated.await.unwrap().unwrap().num_children, 0);
        assert_eq!(env.data("/box").unwrap(), "new seen");
    });
}

#[test]
fn only_the_first_set_of_a_node_costs_a_pin() {
    run(async |env| {
        env.client.create("/box", b"").await.unwrap();

        for writes in [2, 3, 4] {
            update(&env.client, "/box", |_| Change::set("ours")).await.unwrap();
            assert_eq!(env.sent_count(OpCode::Multi), writes);
        }
    });
}

#[test]
fn the_pins_of_concurrent_updates_leave_room_for_other_ephemeral_nodes() {
    run(async |env| {
        // Pins for all these paths would exceed the session's limit.
        let paths = Vec::from_iter((0..150).map(|number| format!("/{number:010000}")));
        for path in &paths {
            env.client.create(path, b"").await.unwrap();
        }

        let updates = paths.iter().map(|path| update(&env.client, path, |_| Change::set("ours")));
        futures_util::future::try_join_all(updates).await.unwrap();

        // 13 pins fit into 256 KiB.
        assert_eq!(env.sent_count(OpCode::Multi), paths.len() + 13);
        assert_eq!(env.ephemerals(), [""; 0]);
    });
}

#[test]
fn an_update_that_overwrites_a_new_node_at_a_later_version_has_an_unknown_outcome() {
    run(async |env| {
        env.client.multi().create("/box", b"").set_data("/box", b"old", None).await.unwrap();

        let updated = update(&env.client, "/box", |_| {
            let replace = env.client.multi().delete("/box", None).create("/box", b"");
            drop(replace.set_data("/box", b"new", None).send());
            Change::set("ours")
        });

        assert_eq!(updated.await, Err(ErrorKind::Lost.into()));
    });
}

#[test]
fn a_child_that_is_only_named_like_a_witness_is_not_deleted() {
    run(async |env| {
        env.client.multi().create("/box", b"").create("/box/_witness-statement", b"").await.unwrap();

        assert_eq!(
            update(&env.client, "/box", |_| Change::Delete).await,
            Err(ErrorKind::Server(ErrorCode::NotEmpty).into())
        );
    });
}

#[test]
fn one_of_several_racing_deletes_wins_at_its_first_attempt() {
    run(async |env| {
        env.client.create("/box", b"job").await.unwrap();
        let clients: Vec<_> = (0..5).map(|_| env.new_client()).collect();
        let once = RetryPolicy::default().attempts(1);
        let updates: Vec<_> = clients.iter().map(|client| Update::new(client, "/box").unwrap().retry(once)).collect();

        let results = futures_util::future::join_all(updates.iter().map(|update| update.run(|_| Change::Delete))).await;

        assert_eq!(results.iter().filter(|result| result.is_ok()).count(), 1);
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
            queue.put(b"item").await.unwrap();
            pin_children(&env, "/q").await;
            assert!(queue.take().await.unwrap().is_certain());
        }
        let work = WorkQueue::new(&env.client, "/work").unwrap();
        work.put(b"item").await.unwrap();
        let delivery = work.take().await.unwrap();
        pin_children(&env, "/work/entries").await;
        delivery.ack().await.unwrap();
        let map = SharedMap::new(&env.client, "/map", Utf8).unwrap();
        map.set("key", &"value".into()).await.unwrap();
        pin_children(&env, "/map").await;
        assert_eq!(map.remove("key").await, Ok(true));

        assert_eq!([env.children("/q"), env.children("/work/entries"), env.children("/map")].concat(), [""; 0]);
    });
}

#[test]
fn a_pin_is_no_member_or_service_and_keeps_no_barrier_or_kept_node() {
    run(async |env| {
        for path in ["/app", "/app/round", "/app/services"] {
            env.client.create(path, b"").await.unwrap();
        }
        let barrier = Barrier::new(&env.client, "/app/barrier").unwrap();
        barrier.set().await.unwrap();
        let kept = KeptNode::new(&env.client, "/app/kept").unwrap().mode(KeptMode::Persistent).keep().await.unwrap();
        pin_children(&env, "/app").await;

        let discovery = discovery::Discovery::new(&env.client, "/app/services").unwrap();
        assert_eq!(discovery.services().await, Ok(Vec::new()));
        let round = DoubleBarrier::new(&env.client, "/app/round", 2).unwrap();
        assert_matches!(round.enter_within(SECOND).await.unwrap_err().kind(), ErrorKind::NotAcquired { .. });
        assert_eq!((barrier.remove().await, kept.remove().await), (Ok(true), Ok(())));
        assert_eq!((env.data("/app/barrier"), env.data("/app/kept")), (None, None));
    });
}

#[test]
fn a_client_that_can_pin_nothing_deletes_nodes_that_another_has_pinned() {
    run(async |env| {
        for letter in ["a", "b", "c"] {
            // With these paths, the session has too many ephemeral nodes for a pin.
            env.client.create(&format!("/{}", letter.repeat(100_000)), b"").ephemeral().await.unwrap();
        }
        for path in ["/jobs", "/jobs/updated", "/jobs/transacted"] {
            env.client.create(path, b"").await.unwrap();
        }
        pin_children(&env, "/jobs").await;
        let read_and_delete = async |nodes: &mut Transaction| {
            nodes.read("/jobs/transacted").await?;
            nodes.delete("/jobs/transacted")
        };

        let updated = update(&env.client, "/jobs/updated", |_| Change::Delete).await;
        let transacted = transact(&env.client, RetryPolicy::default(), read_and_delete).await;

        assert_eq!((updated, transacted), (Ok(None), Ok(())));
        assert_eq!(env.children("/jobs"), [""; 0]);
    });
}

#[test]
fn a_delete_that_may_not_remove_a_pin_fails_with_no_auth() {
    for denied in [Perms::READ, Perms::DELETE] {
        run(async |env| {
            env.client.create("/app", b"").await.unwrap();
            let barrier = Barrier::new(&env.client, "/app/barrier").unwrap();
            barrier.set().await.unwrap();
            let work = WorkQueue::new(&env.client, "/work").unwrap();
            work.put(b"item").await.unwrap();
            let delivery = work.take().await.unwrap();
            for (parent, node) in [("/app", "/app/barrier"), ("/work/entries", delivery.item().path())] {
                pin_children(&env, parent).await;
                env.forbid(node, denied).await;
            }

            assert_eq!(barrier.remove().await.unwrap_err().code(), Some(ErrorCode::NoAuth));
            assert_eq!(delivery.ack().await.unwrap_err().code(), Some(ErrorCode::NoAuth));
        });
    }
}

#[test]
fn an_update_that_loses_access_to_a_pinned_node_fails_with_no_auth() {
    run(async |env| {
        env.client.multi().create("/jobs", b"").create("/jobs/1", b"").await.unwrap();
        pin_children(&env, "/jobs").await;

        let deleted = update(&env.client, "/jobs/1", |_| {
            // The same session applies this before the update's next request.
            drop(env.client.set_acl("/jobs/1", &[Acl::anyone(Perms::ADMIN)]).send());
            Change::Delete
        });

        assert_eq!(deleted.await.unwrap_err().code(), Some(ErrorCode::NoAuth));
    });
}

#[test]
fn a_queue_sets_an_item_aside_whose_pin_it_may_not_delete() {
    run(async |env| {
        let queue = Queue::new(&env.client, "/q").unwrap();
        queue.put(b"pinned").await.unwrap();
        pin_children(&env, "/q").await;
        env.forbid(&format!("/q/{}", env.children("/q")[0]), Perms::DELETE).await;
        queue.put(b"free").await.unwrap();

        for _ in 0..2 {
            assert_eq!(queue.take().await.unwrap_err().code(), Some(ErrorCode::NoAuth));
        }

        assert_matches!(queue.take().await, Ok(Taken::Item(item)) if item.data() == "free");
    });
}
