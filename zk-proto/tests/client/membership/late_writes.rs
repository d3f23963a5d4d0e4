//! Groups and kept nodes stay correct with [late writes](crate::support::late_writes).

use crate::{
    prelude::*,
    support::{
        late_writes::{STALL_MS, with_late_write, with_restored_late_create},
        restores::Restore,
    },
};

#[test]
fn cleanup_of_a_late_join_spares_the_clients_next_node() {
    // The first join creates `/g/me`, and the server stalls before it replies. The join is
    // cancelled, so the client deletes the node after the reconnect.
    //
    // The client got no reply, so it assumes that the create may still arrive, and keeps checking
    // `/g/me`. Meanwhile, the program creates `/g/me` again, with `create` or a second `join`. The
    // client must not mistake this node for the late one and delete it.
    for is_plain_create in [false, true] {
        run_with_short_session(async |env| {
            env.other_client.create("/g", b"").await.unwrap();
            let join = || Group::new(&env.client, "/g").unwrap().join("me", "address").unwrap();
            env.disconnect_at_next(OpCode::Create2, Lost::ReplyThenServerStalls);
            let cancelled_join = join();
            // Cancel after the create was sent, and before the reconnect at 2 s.
            env.sleep_ms(100).await;
            drop(cancelled_join);
            let _second_join = (!is_plain_create).then(join);
            // At 8 s, the first node is deleted, but the client still expects late writes.
            env.sleep_ms(8_000).await;
            if is_plain_create {
                env.client.create("/g/me", "address").ephemeral().await.unwrap();
            }
            let created = env.czxid("/g/me").unwrap();

            env.sleep_ms(60_000).await;

            assert_eq!(env.czxid("/g/me"), Some(created));
        });
    }
}

/// After `remove`, the client still deletes any node that a late create makes.
#[test]
fn a_late_create_does_not_leave_a_kept_node_after_its_removal() {
    for mode in [KeptMode::Persistent, KeptMode::Ephemeral, KeptMode::EphemeralSequential] {
        run_with_short_session(async |env| {
            env.other_client.create("/k", b"").await.unwrap();

            with_late_write(&env, OpCode::Create2, async {
                let kept = KeptNode::new(&env.client, "/k/n").unwrap().mode(mode).keep();
                kept.established().await.unwrap();
                kept.remove().await.unwrap();
                // Recreating the parent resets its sequence counter, so a late sequential create
                // reuses the name of the removed node. The client must delete that name again.
                env.other_client.multi().delete("/k", None).create("/k", b"").await.unwrap();
            })
            .await;

            assert_eq!(env.children("/k"), [""; 0], "{mode:?}");
        });
    }
}

#[test]
fn a_sequential_kept_node_deletes_its_late_duplicate_and_keeps_the_node_that_it_has_reported() {
    for (lands_before_retry, kept_name) in [(false, "n0000000000"), (true, "n0000000001")] {
        run_with_short_session(async |env| {
            env.other_client.create("/k", b"").await.unwrap();

            let (_kept, reported) = with_late_write(&env, OpCode::Create2, async {
                let kept = KeptNode::new(&env.client, "/k/n").unwrap().mode(KeptMode::EphemeralSequential).keep();
                if lands_before_retry {
                    let_task_start(&env).await;
                    env.refuse_all(&[OpCode::Create2], ErrorCode::ThrottledOp);
                    env.sleep_ms(STALL_MS).await;
                    env.clear_fault_filter();
                }
                let reported = kept.established().await.unwrap();
                (kept, reported)
            })
            .await;

            assert_eq!(env.children("/k"), [kept_name]);
            assert_eq!(env.czxid(&reported.path), Some(reported.created));
            assert_eq!(env.sent_count(OpCode::Delete), 1);
        });
    }
}

#[test]
fn a_sequential_kept_node_deletes_its_late_duplicate_again_after_a_restore() {
    run_with_short_session(async |env| {
        env.other_client.create("/k", b"").await.unwrap();

        let (_kept, reported) = with_restored_late_create(&env, async {
            let kept = KeptNode::new(&env.client, "/k/n").unwrap().mode(KeptMode::EphemeralSequential).keep();
            let reported = kept.established().await.unwrap();
            (kept, reported)
        })
        .await;

        assert_eq!(env.children("/k"), ["n0000000000"]);
        assert_eq!(env.czxid(&reported.path), Some(reported.created));
    });
}

/// When the removal begins, the node is newer than any zxid that the client has seen.
#[test]
fn a_kept_node_that_was_removed_before_its_create_was_answered_is_deleted_again_after_a_restore() {
    for is_sequential in [false, true] {
        run_with_short_session(async |env| {
            env.other_client.create("/k", b"").await.unwrap();
            let node = KeptNode::new(&env.client, "/k/n").unwrap();
            let node = if is_sequential { node.mode(KeptMode::EphemeralSequential).protected() } else { node };
            env.disconnect_at_next(OpCode::Create2, Lost::ReplyThenServerStalls);
            let kept = node.keep();
            env.sleep_ms(100).await;
            assert_eq!(env.children("/k").len(), 1);
            let backup = env.backup();
            kept.remove().await.unwrap();
            env.sleep_ms(60_000).await;

            Restore { is_ensemble: true, keeps_sessions: true }.apply(&env, backup).await;

            assert_eq!(env.children("/k"), [""; 0], "sequential: {is_sequential}");
        });
    }
}

/// If `remove` resent its delete, another client could recreate the node, and the late delete would
/// remove that successor. So `remove` waits, and the old node stays until the late delete arrives.
#[test]
fn a_late_removal_of_a_kept_node_spares_its_successor() {
    for mode in [KeptMode::Persistent, KeptMode::Ephemeral] {
        run_with_short_session(async |env| {
            let kept = KeptNode::new(&env.client, "/k").unwrap().mode(mode).keep();
            kept.established().await.unwrap();
            let successor = async {
                while env.other_client.create("/k", b"next").await.is_err() {
                    env.sleep_ms(500).await;
                }
            };

            let (removed, ()) = with_late_write(&env, OpCode::Delete, zip(kept.remove(), successor)).await;

            assert_eq!((removed, env.data("/k")), (Ok(()), Some("next".into())), "{mode:?}");
        });
    }
}

/// A refused retry does not prove that the first create has failed. A client that assumed so would
/// skip the cleanup, and the node of the late create would stay until the session ends.
#[test]
fn a_late_create_of_a_removed_kept_node_is_deleted_even_if_the_retry_was_refused() {
    for mode in [KeptMode::Ephemeral, KeptMode::EphemeralSequential] {
        run_with_short_session(async |env| {
            with_late_write(&env, OpCode::Create2, async {
                let kept = KeptNode::new(&env.client, "/n").unwrap().mode(mode).keep();
                let_task_start(&env).await;
                // This affects only the retries. The stalled server already holds the first create.
                env.refuse_all(&[OpCode::Create2], ErrorCode::QuotaExceeded);
                assert_eq!(kept.established().await.unwrap_err().code(), Some(ErrorCode::QuotaExceeded));
                kept.remove().await.unwrap();
            })
            .await;

            // The late create has made a node after `remove`, and the client has deleted it.
            assert_eq!(env.sent_count(OpCode::Delete), 1, "{mode:?}");
            assert_eq!(env.ephemerals(), [""; 0], "{mode:?}");
        });
    }
}

/// With `OnForeign::Fail`, a `KeptNode` reports an error if another session owns its path, as
/// happens to the resent create here. The other client then deletes its node, and the late create
/// succeeds. The `KeptNode` must recognize the new node as its own.
#[test]
fn a_kept_node_adopts_its_late_create_after_a_conflict() {
    run_with_short_session(async |env| {
        let kept = with_late_write(&env, OpCode::Create2, async {
            let kept = KeptNode::new(&env.client, "/n").unwrap().on_foreign(OnForeign::Fail).keep();
            let_task_start(&env).await;
            env.other_client.create("/n", b"").ephemeral().await.unwrap();
            assert_eq!(kept.established().await.unwrap_err().code(), Some(ErrorCode::NodeExists));
            env.other_client.delete("/n").await.unwrap();
            kept
        })
        .await;

        assert!(kept.presence().is_some());
        assert_eq!(env.ephemerals(), ["/n"]);
    });
}

/// Lets a recipe's background task send its first request.
async fn let_task_start(env: &TestEnv) {
    env.sleep_ms(1).await;
}
