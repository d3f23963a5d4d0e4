//! A guard's `run` method, which polls a future only until the guard is lost.
//!
//! Each test runs in a [`Scene`]: clients and an in-memory server, in virtual time.
//!
//! `scene.client` is under test, and `scene.other` is a second client that no fault affects.
//! `settle` lets 12 s of virtual time pass. `offline(future)` awaits the future while
//! `scene.client` is disconnected.
//!
//! The session timeout is 10 s. After 7.5 s without a reply, a guard reports `Loss::Presumed`,
//! because the session could expire soon.

use std::{cell::Cell, future::pending};

use crate::prelude::*;

type Work<'a> = Pin<Box<dyn Future<Output = u32> + 'a>>;

/// The guards that have `run`.
enum Guard {
    Lock(LockGuard),
    Writer(WriteGuard),
    Locks(MultiLockGuard),
    Lease(Lease),
    Delivery(Delivery),
}

impl Guard {
    async fn run(&self, work: Work<'_>) -> Result<u32, Loss> {
        match self {
            Self::Lock(guard) => guard.run(work).await,
            Self::Writer(guard) => guard.run(work).await,
            Self::Locks(guard) => guard.run(work).await,
            Self::Lease(guard) => guard.run(work).await,
            Self::Delivery(guard) => guard.run(work).await,
        }
    }

    async fn write(&self) -> Result<(), Error> {
        let transaction = match self {
            Self::Lock(guard) => guard.transaction(),
            Self::Writer(guard) => guard.transaction(),
            Self::Locks(guard) => guard.transaction(),
            Self::Lease(guard) => guard.transaction(),
            Self::Delivery(guard) => guard.transaction(),
        };
        transaction.set_data("/", b"", None).await.map(drop)
    }
}

/// Runs `script` once with each of the five variants of `Guard`, freshly acquired.
fn with_each_guard(script: impl AsyncFn(&Scene, Guard)) {
    for kind in 0..5 {
        run_with_short_session(async |scene| {
            let client = &scene.client;
            let guard = match kind {
                0 => Guard::Lock(Lock::new(client, "/l").unwrap().acquire().await.unwrap()),
                1 => Guard::Writer(RwLock::new(client, "/l").unwrap().write().await.unwrap()),
                2 => Guard::Locks(MultiLock::new(client, ["/l", "/m"]).unwrap().acquire().await.unwrap()),
                3 => Guard::Lease(Semaphore::new(client, "/l", 1).unwrap().acquire().await.unwrap()),
                _ => {
                    let queue = WorkQueue::new(client, "/q").unwrap();
                    assert_eq!(queue.put(b"job").await, Ok(Put::Done));
                    Guard::Delivery(queue.take().await.unwrap())
                }
            };
            scene.sleep_ms(1).await;
            script(&scene, guard).await;
        });
    }
}

#[test]
fn work_and_node_survive_a_short_outage() {
    with_each_guard(async |scene, guard| {
        let nodes = scene.ephemerals();
        let work = async {
            scene.offline(scene.sleep_ms(1_000)).await;
            7
        };

        assert_eq!(guard.run(Box::pin(work)).await, Ok(7));
        assert_eq!(poll_once(guard.run(Box::pin(pending()))).await, None);
        scene.settle().await;

        assert_eq!(scene.ephemerals(), nodes);
    });
}

#[test]
fn work_is_not_polled_past_the_deadline_while_the_driver_is_blocked() {
    with_each_guard(async |scene, guard| {
        let deadline = scene.client.valid_until().unwrap();
        let last_step = Cell::new(scene.now());
        let work = async {
            loop {
                last_step.set(scene.now());
                scene.sleep_ms(100).await;
            }
        };
        scene.set_driver_blocked(true);

        assert_eq!(guard.run(Box::pin(work)).await, Err(Loss::Presumed));

        assert!(last_step.get() < deadline && deadline <= last_step.get() + SECOND / 10);
    });
}

#[test]
fn a_loss_gives_up_the_node_and_later_work_never_begins() {
    with_each_guard(async |scene, guard| {
        let session = scene.client.session();

        assert_eq!(scene.offline(guard.run(Box::pin(pending()))).await, Err(Loss::Presumed));
        scene.settle().await;

        assert_eq!(scene.client.session(), session);
        assert_eq!(scene.ephemerals(), [""; 0]);
        assert_eq!(guard.run(Box::pin(async { unreachable!("the guard is lost") })).await, Err(Loss::Presumed));
    });
}

#[test]
fn the_deletion_of_a_node_ends_the_work() {
    with_each_guard(async |scene, guard| {
        let work = async {
            scene.other.delete(scene.ephemerals().last().unwrap()).await.unwrap();
            pending().await
        };

        assert_eq!(guard.run(Box::pin(work)).await, Err(Loss::Removed));
    });
}

/// Once a guard has reported its loss, the client's next acquire of that lock deletes the guard's
/// node. That must not happen while the work still exists. So an acquire from the work's destructor
/// must leave the node alone.
#[test]
fn the_loss_counts_as_reported_only_after_the_work_is_dropped() {
    /// Begins an acquire in its destructor, as another thread may at that moment.
    struct AcquireOnDrop<'a>(&'a Lock);

    impl Drop for AcquireOnDrop<'_> {
        fn drop(&mut self) {
            smol::future::block_on(poll_once(self.0.try_acquire()));
            // Unwind, because `run` would otherwise go on to delete the node itself.
            std::panic::resume_unwind(Box::new(()));
        }
    }

    run_with_short_session(async |scene| {
        let lock = Lock::new(&scene.client, "/l").unwrap();
        let held = lock.acquire().await.unwrap();
        let work = async {
            let _on_drop = AcquireOnDrop(&lock);
            pending::<()>().await;
        };

        let ended = scene.offline(smol::future::FutureExt::catch_unwind(AssertUnwindSafe(held.run(work)))).await;
        scene.settle().await;

        assert!(ended.is_err());
        assert_eq!(scene.ephemerals(), [held.path()]);
    });
}

#[test]
fn work_that_retries_a_transaction_stops_when_the_client_closes() {
    with_each_guard(async |scene, guard| {
        let work = async {
            // `close` takes effect without being awaited. Each failed write must yield, so that
            // `run` sees the loss before the loop ends.
            drop(scene.client.close());
            for _ in 0..100 {
                assert!(guard.write().await.is_err());
            }
            7
        };

        assert_eq!(guard.run(Box::pin(work)).await, Err(Loss::SessionOver));
    });
}

#[test]
fn a_transaction_of_an_expired_session_yields_once_before_it_fails() {
    with_each_guard(async |scene, guard| {
        scene.expire(&scene.client);
        scene.settle().await;
        let mut write = Box::pin(guard.write());

        assert_eq!(poll_once(&mut write).await, None);
        assert_eq!(poll_once(&mut write).await, Some(Err(Error::SessionChanged)));
    });
}

#[test]
fn work_that_completes_after_the_loss_returns_its_output() {
    with_each_guard(async |scene, guard| {
        let work = async {
            // This ends the client, and so the guard is lost within the work's last poll.
            scene.drop_driver();
            7
        };

        assert_eq!(guard.run(Box::pin(work)).await, Ok(7));
    });
}

#[test]
fn the_future_of_run_does_not_grow_with_its_work() {
    with_each_guard(async |_, guard| {
        let buffer = [0_u8; 16_384];
        let work = async move { buffer.len() };

        let size = match &guard {
            Guard::Lock(guard) => size_of_val(&guard.run(work)),
            Guard::Writer(guard) => size_of_val(&guard.run(work)),
            Guard::Locks(guard) => size_of_val(&guard.run(work)),
            Guard::Lease(guard) => size_of_val(&guard.run(work)),
            Guard::Delivery(guard) => size_of_val(&guard.run(work)),
        };

        assert!(size < 1_024, "{size} bytes");
    });
}

#[test]
fn two_locks_are_free_again_after_a_loss_once_both_guards_are_dropped() {
    run_with_short_session(async |scene| {
        let session = scene.client.session();
        // The second round can acquire only if the first round's nodes were deleted.
        for _ in 0..2 {
            let outer = Lock::new(&scene.client, "/a").unwrap().acquire().await.unwrap();
            let inner = Lock::new(&scene.client, "/b").unwrap().acquire().await.unwrap();
            assert_eq!(scene.client.session(), session);

            assert_eq!(scene.offline(outer.run(inner.run(pending::<()>()))).await, Err(Loss::Presumed));
        }
    });
}
