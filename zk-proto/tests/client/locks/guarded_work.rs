//! A guard's `run` method, which polls a future (the *work*) only until the guard is lost. It then
//! drops the work, gives up the guard's node, and returns the loss.
//!
//! The session timeout is 10 s. After 7.5 s without a reply, a guard reports `Loss::Presumed`,
//! because the session could expire soon. `while_disconnected` ends the outage as soon as its
//! future completes. So if that future is `run`, the client reconnects in time to keep its session.

use std::{cell::Cell, future::pending};

use crate::prelude::*;

type Work<'a> = Pin<Box<dyn Future<Output = u32> + 'a>>;

/// The arbitrary output of work that completes.
const OUTPUT: u32 = 7;

enum Guard {
    Lock(LockGuard),
    Writer(WriteGuard),
    Locks(MultiLockGuard),
    Lease(Lease),
    Delivery(Box<Delivery>),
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

fn with_each_guard(script: impl AsyncFn(&TestEnv, Guard)) {
    #[derive(Clone, Copy)]
    enum Kind {
        Lock,
        Writer,
        Locks,
        Lease,
        Delivery,
    }
    for kind in [Kind::Lock, Kind::Writer, Kind::Locks, Kind::Lease, Kind::Delivery] {
        run_with_short_session(async |env| {
            let client = &env.client;
            let guard = match kind {
                Kind::Lock => Guard::Lock(Lock::new(client, "/l").unwrap().acquire().await.unwrap()),
                Kind::Writer => Guard::Writer(RwLock::new(client, "/l").unwrap().write().await.unwrap()),
                Kind::Locks => Guard::Locks(MultiLock::new(client, ["/l", "/m"]).unwrap().acquire().await.unwrap()),
                Kind::Lease => Guard::Lease(Semaphore::new(client, "/l", 1).unwrap().acquire().await.unwrap()),
                Kind::Delivery => {
                    let queue = WorkQueue::new(client, "/q").unwrap();
                    assert_eq!(queue.put(b"job").await, Ok(()));
                    Guard::Delivery(Box::new(queue.take().await.unwrap()))
                }
            };
            // Lets the guard's background task start before the script injects a fault.
            env.sleep_ms(1).await;
            script(&env, guard).await;
        });
    }
}

#[test]
fn work_and_node_survive_a_short_outage() {
    with_each_guard(async |env, guard| {
        let nodes = env.ephemerals();
        let work = async {
            env.while_disconnected(env.sleep_ms(1_000)).await;
            OUTPUT
        };

        assert_eq!(guard.run(Box::pin(work)).await, Ok(OUTPUT));
        // A cancelled `run` must not give up the node either.
        assert_eq!(poll_once(guard.run(Box::pin(pending()))).await, None);
        env.wait_for_retries().await;

        assert_eq!(env.ephemerals(), nodes);
    });
}

#[test]
fn work_is_not_polled_past_the_deadline_while_the_driver_is_blocked() {
    const STEP_MS: u64 = 100;
    with_each_guard(async |env, guard| {
        let deadline = env.client.valid_until().unwrap();
        let last_step = Cell::new(env.now());
        let work = async {
            loop {
                last_step.set(env.now());
                env.sleep_ms(STEP_MS).await;
            }
        };
        // A blocked driver cannot announce the loss, so `run` has to notice the deadline itself.
        env.block_driver();

        assert_eq!(guard.run(Box::pin(work)).await, Err(Loss::Presumed));

        let next_step = last_step.get() + Duration::from_millis(STEP_MS);
        assert!(last_step.get() < deadline && deadline <= next_step);
    });
}

#[test]
fn a_loss_gives_up_the_node_and_later_work_never_begins() {
    with_each_guard(async |env, guard| {
        let session = env.client.session();

        assert_eq!(env.while_disconnected(guard.run(Box::pin(pending()))).await, Err(Loss::Presumed));
        env.wait_for_retries().await;

        // The session has survived, so it was the client that deleted the node.
        assert_eq!(env.client.session(), session);
        assert_eq!(env.ephemerals(), [""; 0]);
        assert_eq!(guard.run(Box::pin(async { unreachable!("the guard is lost") })).await, Err(Loss::Presumed));
    });
}

#[test]
fn the_deletion_of_a_node_ends_the_work() {
    with_each_guard(async |env, guard| {
        let work = async {
            env.other_client.delete(env.ephemerals().last().unwrap()).await.unwrap();
            pending().await
        };

        assert_eq!(guard.run(Box::pin(work)).await, Err(Loss::Removed));
    });
}

#[test]
fn work_that_retries_a_transaction_stops_when_the_client_closes() {
    with_each_guard(async |env, guard| {
        let work = async {
            // `close` takes effect without being awaited. Each failed write must yield, so that
            // `run` can stop the work. Otherwise the loop would finish, and `run` would return
            // `Ok`.
            drop(env.client.close());
            for _ in 0..100 {
                assert!(guard.write().await.is_err());
            }
            OUTPUT
        };

        assert_eq!(guard.run(Box::pin(work)).await, Err(Loss::SessionOver));
    });
}

/// `run` can stop the work only when the work yields. If a transaction failed on its first poll,
/// work that retries it in a loop would never be stopped.
#[test]
fn a_transaction_of_an_expired_session_yields_once_before_it_fails() {
    with_each_guard(async |env, guard| {
        env.expire(&env.client);
        env.wait_for_retries().await;
        let mut write = Box::pin(guard.write());

        assert_eq!(poll_once(&mut write).await, None);
        assert_eq!(poll_once(&mut write).await, Some(Err(ErrorKind::SessionChanged.into())));
    });
}

/// `run` cannot interrupt a poll. So `Ok` says that the work has finished, not that the guard was
/// held throughout.
#[test]
fn work_that_completes_after_the_loss_returns_its_output() {
    with_each_guard(async |env, guard| {
        let work = async {
            // This ends the client, and so the guard is lost within the work's last poll.
            env.drop_driver();
            OUTPUT
        };

        assert_eq!(guard.run(Box::pin(work)).await, Ok(OUTPUT));
    });
}

/// `run` boxes the work at once. Otherwise each enclosing `async fn` would store it again.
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

        // Any bound far below the size of `buffer` would do.
        assert!(size < 1_024, "{size} bytes");
    });
}

/// The outer `run` sees its loss first and drops the inner `run`, which thus never gives up its
/// node. Dropping the inner guard has to delete that node.
#[test]
fn two_locks_are_free_again_after_a_loss_once_both_guards_are_dropped() {
    run_with_short_session(async |env| {
        let session = env.client.session();
        // The second round can acquire only if the first round's nodes were deleted.
        for _ in 0..2 {
            let outer = Lock::new(&env.client, "/a").unwrap().acquire().await.unwrap();
            let inner = Lock::new(&env.client, "/b").unwrap().acquire().await.unwrap();
            assert_eq!(env.client.session(), session);

            assert_eq!(env.while_disconnected(outer.run(inner.run(pending::<()>()))).await, Err(Loss::Presumed));
        }
    });
}

#[test]
fn a_write_under_a_removed_guard_names_the_lock() {
    run(async |env| {
        let guard = Lock::new(&env.client, "/orders").unwrap().acquire().await.unwrap();
        env.delete_holder_node(guard.path()).await;

        let error = guard.transaction().set_data("/", "late", None).await.unwrap_err();

        assert_eq!(error.code(), Some(ErrorCode::NoNode));
        assert!(error.to_string().contains(guard.path()), "{error}");
    });
}
