//! Locks whose servers are restored from a backup, or whose session is resumed.

use std::assert_matches;

use crate::{
    prelude::*,
    support::restores::{disconnect_first_client, with_each_restore},
};

#[test]
fn restored_lock_nodes_below_a_chroot_are_deleted() {
    with_each_restore("chroot", async |env, restore| {
        let client = env.client.chroot("/root").unwrap();
        // The client recognizes the first orphan by the tag in its name. `node_prefix` omits the
        // tag, so the second is recognized by its path and zxid. Both must work below a chroot.
        let locks = [Lock::new(&client, "/").unwrap(), Lock::new(&client, "/a").unwrap().node_prefix("n_").unwrap()];
        let guards = [locks[0].acquire().await.unwrap(), locks[1].acquire().await.unwrap()];
        let backup = env.backup();
        drop(guards);
        env.wait_for_retries().await;

        restore.apply(env, backup).await;

        assert_eq!(env.ephemerals(), [""; 0]);
    });
}

/// Once the parent's sequence counter reaches `i32::MAX`, the numbers no longer order the nodes.
#[test]
fn a_restored_holder_keeps_the_lock_with_an_exhausted_sequence_counter() {
    with_each_restore("exhausted sequence counter", async |env, restore| {
        env.other_client.create("/a", b"").await.unwrap();
        env.set_sequence("/a", i32::MAX);
        let first = Lock::new(&env.client, "/a").unwrap().acquire().await.unwrap();
        let lock = Lock::new(&env.other_client, "/a").unwrap();
        let second = env.expect_blocked(env.spawn(async move { lock.acquire().await.unwrap() })).await;
        let backup = env.backup();
        disconnect_first_client(env).await;
        // `second` becomes the holder, until the restore brings back the older node of `first`.
        env.other_client.delete(first.path()).await.unwrap();
        let second = second.await;

        restore.apply(env, backup).await;

        assert_eq!(first.status() == LockStatus::Held, restore.keeps_sessions);
        assert_matches!(second.status(), LockStatus::Lost(_));
    });
}

/// With a `node_prefix`, names are not unique, so the client identifies its node by the `czxid`. A
/// restored single server reuses zxids, so a new node can look exactly like that of a lost guard.
#[test]
fn a_lost_guard_is_not_confused_with_a_new_node_of_the_same_zxid() {
    run_with(
        |builder| builder.give_up_after(Duration::from_secs(5)),
        async |env| {
            env.other_client.create("/a", b"").await.unwrap();
            let lock = Lock::new(&env.client, "/a").unwrap().node_prefix("n_").unwrap();
            let backup = env.backup();
            // The test will make a new node reuse the guard's zxid, but starting a new session uses
            // up zxids first. These writes leave room for that between the backup and the guard.
            for _ in 0..5 {
                env.other_client.set_data("/", b"").await.unwrap();
            }
            let old_guard = lock.acquire().await.unwrap();
            env.restore(backup);
            env.let_old_clients_reconnect();
            // The server is behind the client and refuses it, so the guard never learns that its
            // node is gone. With `give_up_after`, the client soon starts a new session, which is
            // accepted.
            assert_ne!(old_guard.lost().await, Loss::Removed);
            env.client.connected().await.unwrap();
            // Advance until the next node gets the lost guard's zxid, which is its fencing token.
            while env.zxid().0 + 1 < old_guard.fencing_token().0.try_into().unwrap() {
                env.client.set_data("/", b"").await.unwrap();
            }

            let guard = lock.acquire_within(Duration::from_secs(1)).or_none().await.unwrap();

            assert_eq!(guard.unwrap().fencing_token(), old_guard.fencing_token());
        },
    );
}

/// `successor` resumes the session of a lock holder. It has no guard for the holder's node, but
/// must not delete that node as an orphan.
#[test]
fn a_resumed_session_keeps_the_lock_that_it_has_inherited() {
    run(async |env| {
        let lock = |client| Lock::new(client, "/a").unwrap().node_prefix("n_").unwrap();
        let guard = lock(&env.client).acquire().await.unwrap();
        let successor = env.new_client_with(|builder| builder.resume(env.client.detach().unwrap()));
        // This attempt times out behind the inherited node. It creates and releases a node with the
        // same prefix, which makes `successor` search that path for orphans after the restore.
        assert!(lock(&successor).acquire_within(Duration::from_secs(1)).or_none().await.unwrap().is_none());
        env.wait_for_retries().await;

        env.restore(env.backup());
        env.server().begin_epoch();
        env.let_old_clients_reconnect();
        env.wait_for_retries().await;

        assert_eq!(env.ephemerals(), [guard.path()]);
    });
}

/// Both lease nodes have the same number, so the later holder counts the other by its `czxid`.
#[test]
fn restored_leases_are_all_kept_with_an_exhausted_sequence_counter() {
    run(async |env| {
        ensure_path(&env.other_client, "/s/leases", None).await.unwrap();
        env.set_sequence("/s/leases", i32::MAX);
        let semaphore = Semaphore::new(&env.client, "/s", 2).unwrap();
        let leases = [semaphore.acquire().await.unwrap(), semaphore.acquire().await.unwrap()];

        env.restore(env.backup());
        env.server().begin_epoch();
        env.let_old_clients_reconnect();
        env.wait_for_retries().await;

        assert_eq!(leases.each_ref().map(|lease| lease.status()), [LockStatus::Held, LockStatus::Held]);
    });
}
