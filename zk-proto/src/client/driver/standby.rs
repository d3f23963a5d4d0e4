//! Runs a driver while the program's runtime is blocked. For adapters. Not part of the API.
//!
//! A driver's future sits in a slot that two tasks share: one at *home*, on the program's runtime,
//! and one on the *standby*, a thread that serves all clients of the process. The standby probes
//! the task at home regularly. If a probe is unanswered when the next one is due, the standby takes
//! the driver, and keeps it until the answer.
//!
//! The reply to a heartbeat shows all that an answer does: the task runs, and the runtime serves its
//! timers and sockets. So an idle client without guards is probed only once such a reply is late.
//!
//! The adapter provides the thread and the timers, as a [`Host`].

use core::{
    future::poll_fn,
    pin::{Pin, pin},
    sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::SeqCst},
    task::{Context, Poll, Waker},
    time::Duration,
};
use std::{
    io,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak},
    task::Wake,
};

use super::ClockedDriver;
use crate::{
    client::state::{shared::Shared, standby::PROBES_PER_TIMEOUT},
    session::End,
};

/// Timers cannot keep much shorter intervals.
const MIN_INTERVAL_MS: u32 = 10;

/// A heartbeat's reply is late after the interval divided by this number. The standby rounds that
/// deadline up to the same unit, so that one wake-up serves many clients.
const LATENESS_DIVISOR: u32 = 4;

/// For all clients together.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// What an adapter provides for the standby of one driver.
pub trait Host: Send + Sync + 'static {
    /// Returns where the driver runs. The adapter's `Io` may read that too.
    fn place(&self) -> &Place;

    /// Returns the warnings of the standby's thread.
    fn warnings(&self) -> &Warnings;

    /// Returns the time since the standby's thread has started.
    fn uptime(&self) -> Duration;

    /// Waits until that [`uptime`](Self::uptime). Only the standby's thread polls this.
    fn sleep_until(&self, uptime: Duration) -> impl Future<Output = ()> + Send;

    /// Waits until the program's runtime has served its sockets and timers. A probe's answer waits
    /// for this. The default suits a runtime that serves them in a separate thread.
    fn wait_for_home_io(&self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Returns false while a test has paused the clock of the program's runtime. No other thread
    /// can time the driver then.
    fn has_real_clock(&self) -> bool {
        true
    }

    /// Calls `poll` so that a task that it spawns runs on the program's runtime.
    fn enter_home<T>(&self, poll: impl FnOnce() -> T) -> T {
        poll()
    }
}

/// One of the two tasks that can run a driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// On the program's runtime.
    Home,
    /// On the standby's thread.
    Standby,
}

/// Says which side polls a driver. That changes only between polls.
#[derive(Debug, Default)]
pub struct Place {
    is_on_standby: AtomicBool,
}

impl Place {
    /// Returns the side that polls the driver.
    #[inline]
    pub fn side(&self) -> Side {
        if self.is_on_standby.load(SeqCst) { Side::Standby } else { Side::Home }
    }
}

/// Returns the two tasks that share the future that `drive` makes: the one for the program's
/// runtime, and the one for the standby's thread. Dropping either ends the driver. The first returns
/// how the session has ended.
///
/// Each must be a task of its own, or run inside [`with_stable_waker`].
pub fn tasks<H: Host, F, D: FnOnce(ClockedDriver) -> F>(
    driver: ClockedDriver,
    host: H,
    drive: D,
) -> (impl Future<Output = End> + Send + use<H, F, D>, impl Future<Output = ()> + Send + use<H, F, D>)
where
    F: Future<Output = End> + Send + 'static,
{
    driver.suggest_no_dedicated_thread();
    let client = driver.core().shared();
    let interval_ms = probe_interval_ms(client.lock().session.timeout());
    let slot = Arc::new(Slot {
        future: Mutex::new(Some(Box::pin(drive(driver)))),
        interval_ms: AtomicU32::new(interval_ms),
        idle_until_ms: AtomicU64::new(0),
        host,
        client,
        is_probed: AtomicBool::new(false),
        has_ended: AtomicBool::new(false),
        end: OnceLock::new(),
        wakers: Default::default(),
    });
    let at_home = Task { slot: slot.clone(), side: Side::Home };
    let on_standby = Task { slot, side: Side::Standby };
    (at_home.run_at_home(), on_standby.stand_by())
}

/// Polls `at_home` with one waker, even if the program moves it from one task to another.
pub fn with_stable_waker(at_home: impl Future<Output = End> + Send) -> impl Future<Output = End> + Send {
    let current = Arc::new(CurrentWaker(Mutex::new(Waker::noop().clone())));
    let waker = Waker::from(current.clone());
    let mut at_home = Box::pin(at_home);
    poll_fn(move |cx| {
        lock(&current.0).clone_from(cx.waker());
        at_home.as_mut().poll(&mut Context::from_waker(&waker))
    })
}

struct CurrentWaker(Mutex<Waker>);

impl Wake for CurrentWaker {
    fn wake(self: Arc<Self>) {
        let waker = lock(&self.0).clone();
        waker.wake();
    }
}

/// Ends the driver and the other task when it is dropped, as with the program's runtime.
struct Task<H: Host> {
    slot: Arc<Slot<H>>,
    side: Side,
}

impl<H: Host> Task<H> {
    async fn run_at_home(self) -> End {
        let slot = &*self.slot;
        let mut answers = pin!(slot.answer_probes());
        poll_fn(|cx| {
            self.register(cx);
            _ = answers.as_mut().poll(cx);
            slot.poll_driver(Side::Home, cx)
        })
        .await;
        // A driver that has panicked on the standby has ended its clients as `Closed`.
        slot.end.get().copied().unwrap_or(End::Closed)
    }

    async fn stand_by(self) {
        let slot = &*self.slot;
        let mut probes = pin!(slot.send_probes());
        poll_fn(|cx| {
            self.register(cx);
            _ = probes.as_mut().poll(cx);
            let polled = slot.host.enter_home(|| slot.poll_driver(Side::Standby, cx));
            // The task at home cannot take the driver if it answers during that poll.
            if slot.side() == Side::Standby && !slot.is_probed.load(SeqCst) {
                slot.move_to(Side::Home);
                slot.wake(Side::Home);
            }
            polled
        })
        .await;
    }

    /// The waker of a task does not change.
    fn register(&self, cx: &Context<'_>) {
        self.slot.wakers[self.side as usize].get_or_init(|| cx.waker().clone());
    }
}

impl<H: Host> Drop for Task<H> {
    fn drop(&mut self) {
        let slot = &*self.slot;
        *lock(&slot.future) = None;
        slot.has_ended.store(true, SeqCst);
        slot.wake(Side::Home);
        slot.wake(Side::Standby);
        if self.side == Side::Home {
            slot.client.standby.set_active(false);
        }
    }
}

type DriverFuture = Pin<Box<dyn Future<Output = End> + Send>>;

struct Slot<H> {
    /// Locked during a poll, and to change the [`Place`].
    future: Mutex<Option<DriverFuture>>,
    /// Follows the session timeout, which is behind the client's lock. An idle standby must not
    /// wait for that lock, because a SASL mechanism can block under it.
    interval_ms: AtomicU32,
    /// The uptime at which an idle client's next heartbeat is late. Zero for any other client.
    idle_until_ms: AtomicU64,
    host: H,
    client: Arc<Shared>,
    /// Whether a probe waits for its answer.
    is_probed: AtomicBool,
    has_ended: AtomicBool,
    /// What the driver has returned, on either side.
    end: OnceLock<End>,
    /// The task of each [`Side`]. Whatever changes a field wakes the task that waits for it.
    wakers: [OnceLock<Waker>; 2],
}

impl<H: Host> Slot<H> {
    /// Polls the driver if it is on this side. Is ready when the driver has ended on either.
    fn poll_driver(&self, side: Side, cx: &mut Context<'_>) -> Poll<()> {
        if self.side() == side {
            let mut future = lock(&self.future);
            // The other side may have taken the driver just now.
            let is_done = |future: &mut DriverFuture| future.as_mut().poll(cx).map(|end| self.end.set(end)).is_ready();
            if self.side() == side && future.as_mut().is_none_or(is_done) {
                *future = None;
                return Poll::Ready(());
            }
            self.update_schedule();
        }
        if self.has_ended.load(SeqCst) { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Tells the standby when to probe. Takes the client's lock.
    fn update_schedule(&self) {
        let state = self.client.lock();
        // A server may grant a much shorter timeout than the client has asked for.
        let interval_ms = probe_interval_ms(state.session.timeout());
        let lateness_ms = u64::from(interval_ms / LATENESS_DIVISOR);
        let late_at = state.session.idle_until().map(|due| due + Duration::from_millis(lateness_ms));
        let idle_for = late_at.map(|at| at.saturating_since(state.now())).filter(|left| !left.is_zero());
        drop(state);
        let idle_until_ms =
            idle_for.map_or(0, |left| ((self.host.uptime() + left).as_millis() as u64).next_multiple_of(lateness_ms));
        let previous = (self.interval_ms.load(SeqCst), self.idle_until_ms.load(SeqCst));
        if previous != (interval_ms, idle_until_ms) {
            self.interval_ms.store(interval_ms, SeqCst);
            self.idle_until_ms.store(idle_until_ms, SeqCst);
            if interval_ms != previous.0 || idle_until_ms < previous.1 {
                self.wake(Side::Standby);
            }
        }
    }

    /// Never returns.
    async fn answer_probes(&self) {
        loop {
            poll_fn(|_| if self.is_probed.load(SeqCst) { Poll::Ready(()) } else { Poll::Pending }).await;
            self.host.wait_for_home_io().await;
            self.is_probed.store(false, SeqCst);
            self.move_to(Side::Home);
        }
    }

    /// Never returns. Counts probes and not time, so a process that was stopped gets a whole
    /// interval to answer.
    async fn send_probes(&self) {
        let mut probes_since_takeover: u32 = 0;
        loop {
            let Some(interval) = self.wait_for_next_probe().await else { continue };
            let was_on_standby = probes_since_takeover > 0;
            if !was_on_standby && !self.is_probed.load(SeqCst) {
                self.wait_while_idle().await;
            }
            probes_since_takeover = match self.side() {
                Side::Standby => probes_since_takeover.saturating_add(1),
                Side::Home => 0,
            };
            let is_overdue = self.is_probed.swap(true, SeqCst);
            if is_overdue && self.host.has_real_clock() {
                self.move_to(Side::Standby);
            }
            // This also wakes an idle worker, which then serves the runtime's sockets and timers in
            // place of a blocked one (tokio-rs/tokio#4730).
            self.wake(Side::Home);
            if was_on_standby || probes_since_takeover > 0 {
                self.client.log.as_driver(|| self.client.probe_waiters(probes_since_takeover));
            }
            // Without the standby, the session would have expired by now.
            if probes_since_takeover >= PROBES_PER_TIMEOUT {
                self.host.warnings().warn(&self.client, self.host.uptime(), interval * probes_since_takeover);
            }
        }
    }

    async fn wait_while_idle(&self) {
        loop {
            let until_ms = self.idle_until_ms.load(SeqCst);
            let until = Duration::from_millis(until_ms);
            if until <= self.host.uptime() {
                return;
            }
            let mut timer = pin!(self.host.sleep_until(until));
            let has_work = || self.idle_until_ms.load(SeqCst) < until_ms;
            poll_fn(|cx| if has_work() { Poll::Ready(()) } else { timer.as_mut().poll(cx) }).await;
        }
    }

    /// Waits for half an interval to a whole one, and returns the interval. Returns `None` as soon
    /// as that changes.
    async fn wait_for_next_probe(&self) -> Option<Duration> {
        let interval_ms = self.interval_ms.load(SeqCst);
        let interval = Duration::from_millis(interval_ms.into());
        // Rounded to a multiple of the interval, so that one wake-up serves all clients.
        let now = self.host.uptime();
        let next_multiple_ms = (now.as_millis() as u64 + 1).next_multiple_of(interval_ms.into());
        let due = Duration::from_millis(next_multiple_ms).max(now + interval / 2);
        let mut timer = pin!(self.host.sleep_until(due));
        poll_fn(|cx| {
            if self.interval_ms.load(SeqCst) != interval_ms {
                return Poll::Ready(None);
            }
            timer.as_mut().poll(cx).map(|()| Some(interval))
        })
        .await
    }

    /// Does nothing while the other side polls the driver.
    fn move_to(&self, side: Side) {
        let Ok(future) = self.future.try_lock() else { return };
        if future.is_some() && self.side() != side {
            self.host.place().is_on_standby.store(side == Side::Standby, SeqCst);
            self.client.standby.set_active(side == Side::Standby);
        }
    }

    fn side(&self) -> Side {
        self.host.place().side()
    }

    fn wake(&self, side: Side) {
        self.wakers[side as usize].get().into_iter().for_each(Waker::wake_by_ref);
    }
}

fn probe_interval_ms(timeout: Duration) -> u32 {
    let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
    (timeout_ms / PROBES_PER_TIMEOUT).max(MIN_INTERVAL_MS)
}

/// Warns of long takeovers, for all clients of one standby.
#[derive(Debug, Default)]
pub struct Warnings {
    /// The uptime at the last warning.
    last: Mutex<Option<Duration>>,
}

impl Warnings {
    fn warn(&self, client: &Shared, uptime: Duration, lasted: Duration) {
        let mut last = lock(&self.last);
        if last.is_none_or(|at| uptime >= at + WARNING_INTERVAL) {
            *last = Some(uptime);
            client.warn_of_takeover(lasted);
        }
    }
}

/// The standby's thread of a process, for an adapter's static variable. `T` ends the thread when it
/// is dropped, which happens with the last client.
#[derive(Debug, Default)]
pub struct PerProcess<T>(Mutex<Option<(u32, Weak<T>)>>);

impl<T> PerProcess<T> {
    /// Returns a variable without a thread.
    pub const fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// Returns the thread of the process with this id. Calls `start` if no client has one.
    ///
    /// # Errors
    ///
    /// The error of `start`.
    pub fn get_or_start(&self, process_id: u32, start: impl FnOnce() -> io::Result<T>) -> io::Result<Arc<T>> {
        let mut known = lock(&self.0);
        // A forked process inherits the value, but not the thread.
        if let Some(thread) = known.as_ref().filter(|(id, _)| *id == process_id).and_then(|(_, weak)| weak.upgrade()) {
            return Ok(thread);
        }
        let thread = Arc::new(start()?);
        *known = Some((process_id, Arc::downgrade(&thread)));
        Ok(thread)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
