//! `delete_recursive` spares a tree that is recreated concurrently, and the root of a chroot.
//!
//! Each test runs in a [`Scene`]: clients and an in-memory server, in virtual time.

use crate::prelude::*;

#[test]
fn a_tree_that_is_created_right_after_the_deletion_stays() {
    run(async |scene| {
        ensure_path(&scene.other, "/job/old", None).await.unwrap();
        let (_, mut watcher) = scene.other.exists("/job").watch().await.unwrap();
        scene.limit_replies_per_second(10);
        let next_job = async {
            watcher.changed().await.unwrap();
            ensure_path(&scene.other, "/job/new", None).await.unwrap();
        };

        let (deleted, ()) = zip(delete_recursive(&scene.client, "/job"), next_job).await;

        assert_eq!(deleted, Ok(2));
        assert_eq!(scene.children("/job"), ["new"]);
    });
}

#[test]
fn a_new_tree_stays_once_a_delete_has_found_the_old_one_gone() {
    run(async |scene| {
        scene.limit_replies_per_second(10);
        scene.client.create("/job", b"old").await.unwrap();
        let rival = async {
            // By 50 ms, the server has answered the child list request of `delete_recursive`. That
            // reply arrives at 100 ms.
            scene.sleep_ms(50).await;
            scene.other.delete("/job").await.unwrap();
            // By 150 ms, the delete sent by `delete_recursive` has failed. That reply arrives at
            // 200 ms.
            scene.sleep_ms(100).await;
            scene.other.create("/job", b"new").await.unwrap();
        };

        let (deleted, ()) = zip(delete_recursive(&scene.client, "/job"), rival).await;

        assert_eq!(deleted, Ok(0));
        assert_eq!(scene.data("/job").unwrap(), "new");
    });
}

#[test]
fn the_root_of_a_chroot_is_emptied_but_stays() {
    run(async |scene| {
        ensure_path(&scene.other, "/apps/shop/orders", None).await.unwrap();
        let client = scene.client.chroot("/apps/shop").unwrap();

        assert_eq!(delete_recursive(&client, "/").await, Err(Error::Server(ErrorCode::BadArguments)));

        assert_eq!(Vec::from_iter(scene.acls().into_keys()), ["/apps", "/apps/shop"]);
    });
}
