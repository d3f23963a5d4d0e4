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
fn a_holder_learns_how_many_numbers_are_left() {
    run(async |env| {
        create_with_numbers_left(&env, "/a", 1).await;
        let lock = Lock::new(&env.client, "/a").unwrap();
        let mut tokens = Vec::new();
        for left in [1, 0, 0] {
            let guard = lock.acquire().await.unwrap();
            assert_eq!(guard.remaining_sequence(), left);
            tokens.push(guard.fencing_token());
            guard.release().await.unwrap();
        }

        // The numbers restart at zero, but the tokens still grow.
        env.client.delete("/a").await.unwrap();
        let guard = lock.acquire().await.unwrap();
        assert_eq!(guard.remaining_sequence(), i32::MAX.unsigned_abs());
        assert!(tokens.iter().all(|token| *token < guard.fencing_token()));
    });
}

/// Sorting by number or by name would let a later waiter overtake an earlier one.
#[test]
fn waiters_with_equal_or_wrapped_numbers_acquire_in_the_order_of_creation() {
    // A server that handles several creates at once can wrap around to `i32::MIN`.
    const WRAPPED: &str = "/a/_c_3be498f4-e420-4aaa-bb40-031367eba665-lock--2147483648";
    const WAITERS_BEFORE_WRAPPED: usize = 2;
    run(async |env| {
        create_with_numbers_left(&env, "/a", 1).await;
        let lock = Lock::new(&env.client, "/a").unwrap();
        let mut guard = lock.acquire().await.unwrap();
        let mut waiters = Vec::new();
        for (index, layout) in [LockLayout::Curator, LockLayout::Kazoo].into_iter().cycle().take(5).enumerate() {
            if index == WAITERS_BEFORE_WRAPPED {
                env.other_client.create(WRAPPED, b"").ephemeral().await.unwrap();
            }
            // Its own data gives it its own contender.
            let lock = lock.clone().layout(layout).data(index.to_string());
            waiters.push(env.spawn(async move { lock.acquire().await.unwrap() }));
            env.sleep_ms(100).await;
        }

        for (index, waiter) in waiters.into_iter().enumerate() {
            let token = guard.fencing_token();
            guard.release().await.unwrap();
            if index == WAITERS_BEFORE_WRAPPED {
                env.sleep_ms(100).await;
                assert!(!waiter.is_finished(), "a waiter has overtaken the wrapped number");
                env.other_client.delete(WRAPPED).await.unwrap();
            }
            guard = waiter.await;
            assert_eq!(guard.remaining_sequence(), 0);
            assert!(guard.fencing_token() > token, "waiter {index} has acquired the lock out of order");
        }
    });
}

/// A downgrade replaces the writer's node with a reader's, normally of the same number. Here all
/// nodes have `i32::MAX`, so the new node would sort last unless it takes a lower number.
#[test]
fn a_downgrade_admits_a_waiting_reader_and_no_waiting_writer() {
    run(async |env| {
        create_with_numbers_left(&env, "/a", 0).await;
        let lock = RwLock::new(&env.client, "/a").unwrap();
        let writer = lock.write().await.unwrap();
        let readers_lock = lock.clone();
        let reading = env.spawn(async move { readers_lock.read().await.unwrap() });
        env.sleep_ms(100).await;
        let writers_lock = lock.clone();
        let writing = env.spawn(async move { writers_lock.write().await.unwrap() });
        env.sleep_ms(100).await;
        assert_eq!(env.children("/a").len(), 3);

        let downgraded = writer.downgrade().await.unwrap();

        reading.await.release().await.unwrap();
        let writing = env.expect_blocked(writing).await;
        downgraded.release().await.unwrap();
        writing.await.release().await.unwrap();
    });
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
