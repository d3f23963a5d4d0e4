//! Passes a client's log events to the adapter's [`LogThread`], or directly to the subscriber.
//!
//! Two kinds of driver have no such thread: a program's own event loop, and a test in virtual time,
//! whose log must not depend on thread scheduling.

#[cfg(not(feature = "tracing"))]
pub(crate) use off::Log;
#[cfg(feature = "tracing")]
pub(crate) use on::Log;

#[cfg(not(feature = "tracing"))]
mod off {
    use crate::system::LogThread;

    #[derive(Default)]
    pub(crate) struct Log(());

    impl Log {
        pub(crate) fn set_thread(&self, _: &'static LogThread) {}

        pub(crate) fn as_driver<T>(&self, work: impl FnOnce() -> T) -> T {
            work()
        }

        pub(crate) fn handle_driver_end(&self) {}

        pub(crate) fn flush_at_drop(&self) {}

        pub(crate) async fn flush_at_close(&self, _: bool) {}
    }
}

#[cfg(feature = "tracing")]
mod on {
    use core::{
        future::poll_fn,
        sync::atomic::{AtomicU64, Ordering::SeqCst},
        task::{Poll, Waker},
        time::Duration,
    };
    use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};

    use tracing::{Level, dispatcher::WeakDispatch};

    use crate::system::{
        self, LogThread, ThreadId,
        log_thread::{Event, current_subscriber, is_level_enabled},
    };

    /// How long `close` waits for the subscriber. The program may exit next, or read its log.
    const CLOSE_WAIT: Duration = Duration::from_secs(1);

    /// The same for dropping the last handle. It is shorter, because a destructor blocks its thread.
    const DROP_WAIT: Duration = Duration::from_millis(100);

    /// Takes no lock of the client.
    #[derive(Default)]
    pub(crate) struct Log(OnceLock<Arc<Queued>>);

    struct Queued {
        thread: &'static LogThread,
        /// The subscriber of the thread that has started the driver. If that is its own, the standby
        /// has none.
        fallback: WeakDispatch,
        /// The number of the client's latest event.
        last_event: AtomicU64,
        driver: Mutex<DriverState>,
        driver_ended: Condvar,
    }

    #[derive(Default)]
    struct DriverState {
        /// The threads inside [`Log::as_driver`].
        threads: Vec<ThreadId>,
        has_ended: bool,
    }

    impl Log {
        pub(crate) fn set_thread(&self, thread: &'static LogThread) {
            _ = self.0.set(Arc::new(Queued {
                thread,
                fallback: current_subscriber().downgrade(),
                last_event: AtomicU64::new(0),
                driver: Mutex::default(),
                driver_ended: Condvar::new(),
            }));
        }

        #[cfg(feature = "recipes")]
        pub(crate) fn is_queued(&self) -> bool {
            self.0.get().is_some()
        }

        /// Runs `emit`, which calls the subscriber, now or in the log's thread. Returns false if it
        /// is skipped. `emit` must not own a client, which would keep the session open.
        ///
        /// `level` is `DEBUG`, or `WARN` for any event above that.
        pub(crate) fn emit(&self, level: Level, emit: impl FnOnce() + Send + 'static) -> bool {
            match self.0.get() {
                Some(queued) => is_level_enabled(level) && queued.push(Some(level), emit),
                None => {
                    system::log_or_skip(emit);
                    true
                }
            }
        }

        /// As `emit`, but never skips. For the end of a span that has begun.
        pub(crate) fn emit_always(&self, emit: impl FnOnce() + Send + 'static) {
            match self.0.get() {
                Some(queued) => _ = queued.push(None, emit),
                None => system::log_or_skip(emit),
            }
        }

        /// Runs `work`, which may begin or end requests on the driver's thread. Their spans then go
        /// through the queue, because a subscriber may write a line for each.
        #[inline]
        pub(crate) fn as_driver<T>(&self, work: impl FnOnce() -> T) -> T {
            let _entered =
                self.0.get().filter(|_| is_level_enabled(Level::DEBUG)).map(|queued| enter_as_driver(queued));
            work()
        }

        /// Returns whether the caller runs inside [`as_driver`](Self::as_driver), with spans enabled.
        pub(crate) fn must_queue_spans(&self) -> bool {
            let queued = self.0.get().filter(|_| is_level_enabled(Level::DEBUG));
            queued.is_some_and(|queued| lock(&queued.driver).threads.contains(&system::thread_id()))
        }

        /// Notes that the driver has emitted its last event.
        pub(crate) fn handle_driver_end(&self) {
            let Some(queued) = self.0.get() else { return };
            lock(&queued.driver).has_ended = true;
            queued.driver_ended.notify_all();
        }

        /// Blocks briefly until the client's events are written.
        pub(crate) fn flush_at_drop(&self) {
            let Some(queued) = self.0.get() else { return };
            queued.thread.flush(queued.last_event.load(SeqCst), DROP_WAIT);
        }

        /// Blocks very briefly until the client's events are written.
        #[cfg(feature = "recipes")]
        pub(crate) fn flush_at_loss(&self) {
            let Some(queued) = self.0.get() else { return };
            queued.thread.flush_at_loss(queued.last_event.load(SeqCst));
        }

        /// Waits briefly until the client's events are written. If the client has ended, that
        /// includes those that the driver has yet to emit.
        pub(crate) async fn flush_at_close(&self, has_client_ended: bool) {
            let Some(queued) = self.0.get().filter(|_| is_level_enabled(Level::WARN)).cloned() else { return };
            let awaits_driver = has_client_ended && !lock(&queued.driver).has_ended;
            if !awaits_driver && queued.thread.has_written(queued.last_event.load(SeqCst)) {
                return;
            }
            // An ended client has no timers, so a thread times the wait.
            in_thread(move || {
                let is_running = |driver: &mut DriverState| awaits_driver && !driver.has_ended;
                drop(queued.driver_ended.wait_timeout_while(lock(&queued.driver), CLOSE_WAIT, is_running));
                queued.thread.flush(queued.last_event.load(SeqCst), CLOSE_WAIT);
            })
            .await;
        }
    }

    impl Queued {
        fn push(&self, level: Option<Level>, emit: impl FnOnce() + Send + 'static) -> bool {
            let Some(number) = self.thread.push(level, Event::new(emit, Some(&self.fallback))) else { return false };
            self.last_event.fetch_max(number, SeqCst);
            true
        }
    }

    /// Counts the current thread as one of the driver's, until the returned guard is dropped.
    fn enter_as_driver(queued: &Queued) -> impl Drop {
        lock(&queued.driver).threads.push(system::thread_id());
        core::mem::DropGuard::new(system::thread_id(), |own| {
            let threads = &mut lock(&queued.driver).threads;
            if let Some(index) = threads.iter().position(|thread| *thread == own) {
                threads.swap_remove(index);
            }
        })
    }

    /// Waits for `work` in a new thread. Skips it if the system has no thread left.
    async fn in_thread(work: impl FnOnce() + Send + 'static) {
        // The waker is `None` once the work is done.
        let waiting = Arc::new(Mutex::new(Some(Waker::noop().clone())));
        let own = waiting.clone();
        let spawned = system::spawn("zk-log-flush", move || {
            work();
            let waker = lock(&own).take();
            waker.into_iter().for_each(Waker::wake);
        });
        if spawned.is_err() {
            return;
        }
        poll_fn(|cx| {
            let Some(waker) = &mut *lock(&waiting) else { return Poll::Ready(()) };
            waker.clone_from(cx.waker());
            Poll::Pending
        })
        .await;
    }

    fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
        mutex.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
