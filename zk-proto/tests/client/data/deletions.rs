//! `delete_recursive` spares a tree that is recreated concurrently, and the root of a chroot.

use crate::prelude::*;

#[test]
fn a_tree_that_is_created_right_after_the_deletion_stays() {
    run(async |env| {
        ensure_path(&env.other_client, "/job/old", None).await.unwrap();
        let (_, watcher) = env.other_client.exists("/job").watch().await.unwrap();
        // This slows only `env.client`, so the new tree exists before `delete_recursive` returns.
        env.limit_replies_per_second(10);
        let next_job = async {
            watcher.changed().await.unwrap();
            ensure_path(&env.other_client, "/job/new", None).await.unwrap();
        };

        let (deleted, ()) = zip(delete_recursive(&env.client, "/job"), next_job).await;

        // `delete_recursive` counts two nodes: `/job/old` and the old `/job`.
        assert_eq!(deleted, Ok(2));
        assert_eq!(env.children("/job"), ["new"]);
    });
}

#[test]
fn a_new_tree_stays_once_a_delete_has_found_the_old_one_gone() {
    run(async |env| {
        env.limit_replies_per_second(10);
        env.client.create("/job", b"old").await.unwrap();
        let rival = async {
            // By 50 ms, the server has answered the child list request of `delete_recursive`. That
            // reply arrives at 100 ms.
            env.sleep_ms(50).await;
            env.other_client.delete("/job").await.unwrap();
            // By 150 ms, the delete sent by `delete_recursive` has failed. That reply arrives at
            // 200 ms.
            env.sleep_ms(100).await;
            env.other_client.create("/job", b"new").await.unwrap();
        };

        let (deleted, ()) = zip(delete_recursive(&env.client, "/job"), rival).await;

        assert_eq!(deleted, Ok(0));
        assert_eq!(env.data("/job").unwrap(), "new");
    });
}

#[test]
fn the_root_of_a_chroot_is_refused() {
    run(async |env| {
        ensure_path(&env.other_client, "/apps/shop/orders", None).await.unwrap();
        let client = env.client.chroot("/apps/shop").unwrap();

        // As on a server, "/" cannot be deleted.
        assert_eq!(delete_recursive(&client, "/").await, Err(ErrorKind::Server(ErrorCode::BadArguments).into()));

        let remaining_paths = Vec::from_iter(env.acls_by_path().into_keys());
        assert_eq!(remaining_paths, ["/apps", "/apps/shop", "/apps/shop/orders"]);
    });
}
