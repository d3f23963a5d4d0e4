//! Drives a client on the program's own mio loop.

use std::{
    fmt,
    future::Future,
    io,
    ops::Range,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use mio::{Registry, event::Event};
use zk_proto::{
    client::{ClockedDriver, Driver, drive},
    session::End,
};

use crate::{
    io::{MioIo, Reactor},
    role::ThreadRole,
};

/// Drives a client on a mio poll that the program also uses for other things, without a background
/// thread.
///
/// The loop has three tasks: pass [events](Self::handle) to the driver, [turn](Self::turn) it after
/// them, and wait no longer than its [timeout](Self::timeout).
///
/// ```no_run
/// use mio::{Events, Poll, Token, Waker};
/// use std::{io, sync::Arc};
/// use zk_blocking::{Blocking, MioDriver, Runtime, mio_waker};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let mut poll = Poll::new()?;
/// let waker = Arc::new(Waker::new(poll.registry(), Token(0))?);
/// let (client, driver) = zk_blocking::builder("localhost:2181")?.build(Blocking.seed());
/// let mut driver = MioDriver::new(driver, poll.registry(), 1..17, mio_waker(waker))?;
/// // Any thread can use `client` now.
///
/// let mut events = Events::with_capacity(64);
/// while driver.turn().is_none() {
///     match poll.poll(&mut events, driver.timeout()) {
///         Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error.into()),
///         _ => {}
///     }
///     for event in &events {
///         if !driver.handle(event) {
///             // One of the program's own events.
///         }
///     }
/// }
/// # drop(client);
/// # Ok(())
/// # }
/// ```
///
/// The loop's own thread must not wait for calls of the client, because it has to turn the driver.
/// Poll the futures instead, with the same waker. Names are resolved in short-lived threads,
/// because the system's resolver blocks.
///
/// Dropping the driver ends its clients, without closing the session on the server.
pub struct MioDriver {
    /// The sockets' readiness and the next deadline, shared with the `driving` future.
    reactor: Arc<Reactor>,
    /// `None` once the future has completed or panicked.
    driving: Option<DriverFuture>,
    waker: Waker,
    end: Option<End>,
}

/// The future that drives a client.
pub(crate) type DriverFuture = Pin<Box<dyn Future<Output = End> + Send>>;

impl MioDriver {
    /// Creates a driver that registers its sockets with these `tokens`. The program must not use
    /// them for anything else. One token is enough, because all sockets can share it.
    ///
    /// The `waker` must wake the loop from any thread, so that it calls [`turn`](Self::turn)
    /// although there is no event. Use a [`mio_waker`], or your own.
    ///
    /// # Errors
    ///
    /// When the registry cannot be cloned, because there are no file descriptors left.
    pub fn new(driver: Driver, registry: &Registry, tokens: Range<usize>, waker: Waker) -> io::Result<Self> {
        Self::with_future(driver, registry, tokens, waker, |driver, io| Box::pin(drive(driver, io)))
    }

    /// As [`new`](Self::new), but `drive` creates the future, and may wrap the `Io`.
    pub(crate) fn with_future(
        mut driver: Driver,
        registry: &Registry,
        tokens: Range<usize>,
        waker: Waker,
        drive: impl FnOnce(ClockedDriver, MioIo) -> DriverFuture,
    ) -> io::Result<Self> {
        let reactor = Arc::new(Reactor::new(registry.try_clone()?, tokens));
        // The driver has no clock of its own. Give it one that counts from `origin`.
        let origin = reactor.origin;
        let sleep_time = reactor.sleep_time;
        driver.set_origin(origin);
        driver.set_sleep_time(sleep_time);
        let driver = driver.with_clock(move || zk_proto::Instant::ORIGIN + (origin.elapsed() + sleep_time.measure()));
        driver.suggest_no_dedicated_thread();
        let driving = drive(driver, MioIo::new(reactor.clone(), None));
        Ok(Self { reactor, driving: Some(driving), waker, end: None })
    }

    /// Handles an event. Returns whether it belongs to this driver, by its token.
    pub fn handle(&self, event: &Event) -> bool {
        self.reactor.handle(event)
    }

    /// Blocks briefly in a socket read, which saves the system call of a poll. Returns whether the
    /// next turn has input to handle.
    pub(crate) fn read_ahead(&self) -> bool {
        self.reactor.read_ahead()
    }

    /// Does all pending work without waiting. Returns how the client has ended, if it has.
    ///
    /// Call this after events, after the waker was called, and when the [`timeout`](Self::timeout)
    /// has passed. Further calls are harmless.
    pub fn turn(&mut self) -> Option<End> {
        self.reactor.clear_deadline();
        // The future is taken out while it is polled. If a waker panics, unwinding drops it, which
        // ends the clients. Later turns then find neither a future nor an `end`, and report
        // `Closed`.
        let Some(mut driving) = self.driving.take() else { return self.end.or(Some(End::Closed)) };
        // Makes a `wait` inside the driver panic instead of deadlocking.
        let _role = ThreadRole::InDriver.enter();
        match driving.as_mut().poll(&mut Context::from_waker(&self.waker)) {
            Poll::Ready(end) => self.end = Some(end),
            Poll::Pending => self.driving = Some(driving),
        }
        self.end
    }

    /// Returns the maximum time for which the poll may wait, or `None` for no limit.
    pub fn timeout(&self) -> Option<Duration> {
        // A driver that has ended needs no more turns.
        self.driving.as_ref()?;
        self.reactor.timeout()
    }
}

impl fmt::Debug for MioDriver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MioDriver").field("end", &self.end).finish_non_exhaustive()
    }
}

/// Creates a waker for a [`MioDriver`] from the waker of a poll.
pub fn mio_waker(waker: Arc<mio::Waker>) -> Waker {
    struct Wake(Arc<mio::Waker>);

    impl std::task::Wake for Wake {
        fn wake(self: Arc<Self>) {
            // This only fails when the poll is gone.
            _ = self.0.wake();
        }
    }

    Arc::new(Wake(waker)).into()
}
