//! Locks and semaphores across the end of a sequence counter.

use std::cell::Cell;

use crate::{
    prelude::*,
    support::aged_paths::{assert_too_high, create_with_numbers_left, most_holders, run_on_keeper, use_up_numbers},
};

const LOCK_LAYOUTS: [LockLayout; 3] = [LockLayout::Curator, LockLayout::Kazoo, LockLayout::GoZookeeper];

#[test]
fn a_lock_has_one_holder() {
    for layout in LOCK_LAYOUTS {
        let acquire = async |client: &Client| Lock::new(client, "/a").unwrap().layout(layout).acquire().await.unwrap();
        assert_eq!(most_holders(&["/a"], acquire), 1, "{layout:?}");
    }
}

#[test]
fn a_multi_lock_has_one_holder() {
    for layout in LOCK_LAYOUTS {
        let acquire = async |client: &Client| {
            MultiLock::new(client, ["/a", "/b"]).unwrap().layout(layout).acquire().await.unwrap()
        };
        assert_eq!(most_holders(&["/a", "/b"], acquire), 1, "{layout:?}");
    }
}

#[test]
fn readers_share_a_lock_and_a_writer_excludes_all_others() {
    for layout in [RwLockLayout::Curator, RwLockLayout::Kazoo] {
        let lock = |client: &Client| RwLock::new(client, "/a").unwrap().layout(layout);
        let read = async |client: &Client| lock(client).read().await.unwrap();
        let write = async |client: &Client| lock(client).write().await.unwrap();
        // Only one client reads, so any second holder has overlapped with a writer.
        let reader = Cell::new(None);
        let read_or_write = async |client: &Client| {
            reader.set(reader.get().or(client.session()));
            if reader.get() == client.session() {
                (Some(read(client).await), None)
            } else {
                (None, Some(write(client).await))
            }
        };

        assert_eq!(most_holders(&["/a"], read), 3, "{layout:?}");
        assert_eq!(most_holders(&["/a"], read_or_write), 1, "{layout:?}");
    }
}

#[test]
fn a_semaphore_keeps_to_its_maximum() {
    let cases =
        [(SemaphoreLayout::Curator, &["/a/locks", "/a/leases"][..]), (SemaphoreLayout::Kazoo, &["/a-__lock__"])];
    for (layout, parents) in cases {
        let acquire =
            async |client: &Client| Semaphore::new(client, "/a", 2).unwrap().layout(layout).acquire().await.unwrap();
        assert_eq!(most_holders(parents, acquire), 2, "{layout:?}");
    }
}

#[test]
fn a_second_node_with_a_fixed_prefix_is_refused() {
    run(async |env| {
        create_with_numbers_left(&env, "/a", 0).await;
        let lock = |client| Lock::new(client, "/a").unwrap().node_prefix("lock_").unwrap();
        let keep = |client| KeptNode::new(client, "/a/node-").unwrap().mode(KeptMode::EphemeralSequential).keep();
        let _guard = lock(&env.other_client).acquire().await.unwrap();
        let kept = keep(&env.other_client);
        kept.established().await.unwrap();

        assert_eq!(lock(&env.client).acquire().await.unwrap_err().code(), Some(ErrorCode::NodeExists));
        assert_eq!(keep(&env.client).established().await.unwrap_err().code(), Some(ErrorCode::NodeExists));
    });
}

#[test]
fn every_lock_fails_with_the_remedy_and_leaves_no_node() {
    run_on_keeper(async |env| {
        use_up_numbers(&env, "/a").await;
        let lock = || Lock::new(&env.client, "/a").unwrap();
        let locks = [
            lock(),
            lock().layout(LockLayout::Kazoo),
            lock().layout(LockLayout::GoZookeeper),
            lock().node_prefix("job-").unwrap(),
        ];
        let rw_lock = RwLock::new(&env.client, "/a").unwrap();

        for lock in locks {
            assert_too_high(&lock.acquire().await.unwrap_err(), "/a");
            assert_too_high(&lock.acquire_now().await.unwrap_err(), "/a");
        }
        assert_too_high(&rw_lock.read().await.unwrap_err(), "/a");
        assert_too_high(&rw_lock.write().await.unwrap_err(), "/a");

        env.sleep_ms(100).await;
        env.client.delete("/a").await.unwrap();
        lock().acquire().await.unwrap().release().await.unwrap();
    });
}
