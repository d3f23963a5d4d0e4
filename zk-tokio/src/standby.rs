//! Runs a driver while the program's runtime is blocked.
//!
//! A driver's future sits in a slot that two tasks share: one at *home*, on the program's runtime,
//! and one on the *standby*, a thread that serves all clients of the process. The standby probes the
//! task at home now and then. If a probe is unanswered when the next one is due, the standby takes
//! the driver. It stays there only until the answer.
//!
//! The socket and the timers follow the driver: see `task_io.rs`. The standby never writes the
//! client's log, whose output may be what blocks the program. The task at home does that later.

use std::{
    future::poll_fn,
    io,
    pin::{Pin, pin},
    process,
    sync::{
        Arc, Mutex, OnceLock, PoisonError, Weak,
        atomic::{AtomicBool, AtomicU32, Ordering::SeqCst},
    },
    task::{Context, Poll, Waker},
    thread::JoinHandle,
    time::Duration,
};

use tokio::{
    runtime::{self, Handle, Runtime},
    sync::oneshot,
    time::{Instant, sleep},
};
use zk_proto::client::{Driver, StandbyHandle};

use crate::{
    End, TokioIo,
    io::has_real_clock,
    task_io::{Place, Side, TaskIo},
};

/// A stall ends after at most two intervals: a quarter of the session timeout. Guards are confirmed
/// eight times per timeout, and last for at least half of it.
const PROBES_PER_TIMEOUT: u32 = 8;

/// Timers cannot keep much shorter intervals.
const MIN_INTERVAL_MS: u32 = 10;

/// For all clients together.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Starts the future that `drive` returns on the current runtime, with a standby.
pub(crate) fn start<F>(driver: Driver, io: TokioIo, drive: impl FnOnce(Driver, TaskIo) -> F)
where
    F: Future<Output = End> + Send + 'static,
{
    let home = Handle::current();
    let thread = match Thread::shared() {
        Ok(thread) => thread,
        Err(error) => return driver.failure_reporter()(error),
    };
    let place = Arc::new(Place::new(home, thread.runtime.clone()));
    let client = driver.standby_handle();
    let future = drive(driver, TaskIo::at(io, place.clone()));
    let slot = Arc::new(Slot {
        future: Mutex::new(Some(Box::pin(future))),
        place,
        is_probed: AtomicBool::new(false),
        interval_ms: AtomicU32::new(interval_ms(client.session_timeout())),
        client,
        has_returned: AtomicBool::new(false),
        has_ended: AtomicBool::new(false),
        wakers: Default::default(),
    });
    tokio::spawn(run_at_home(Owner(slot.clone(), Side::Home)));
    thread.runtime.spawn(stand_by(Owner(slot, Side::Standby), thread.clone()));
}

async fn run_at_home(owner: Owner) {
    let slot = &*owner.0;
    let mut answer = pin!(None);
    poll_fn(|cx| {
        slot.wakers[Side::Home as usize].get_or_init(|| cx.waker().clone());
        if slot.is_probed.load(SeqCst) {
            // A runtime with a backlog of slow tasks can poll this one, and yet neglect its sockets
            // and timers. So the answer waits for a timer, unless a test has paused the clock.
            let home = slot.place.runtime_of(Side::Home);
            if answer.is_none() {
                let _entered = home.enter();
                answer.set(Some(sleep(Duration::from_millis(1))));
            }
            if !has_real_clock(home) || answer.as_mut().as_pin_mut().is_some_and(|timer| timer.poll(cx).is_ready()) {
                answer.set(None);
                slot.is_probed.store(false, SeqCst);
                slot.move_to(Side::Home);
            }
        }
        // The slot is not locked, so the standby can take over again if the log's output blocks.
        if slot.has_returned.load(SeqCst) {
            slot.has_returned.store(false, SeqCst);
            slot.client.log_held_events();
        }
        slot.poll(Side::Home, cx)
    })
    .await;
}

async fn stand_by(owner: Owner, thread: Arc<Thread>) {
    let slot = &*owner.0;
    let mut timer = pin!(sleep(Duration::ZERO));
    let mut timer_interval_ms = None;
    let mut probes_since_takeover: u32 = 0;
    poll_fn(|cx| {
        slot.wakers[Side::Standby as usize].get_or_init(|| cx.waker().clone());
        let interval_ms = slot.interval_ms.load(SeqCst);
        if timer_interval_ms.replace(interval_ms) != Some(interval_ms) {
            timer.as_mut().reset(thread.next_probe(interval_ms));
        }
        while timer.as_mut().poll(cx).is_ready() {
            timer.as_mut().reset(thread.next_probe(interval_ms));
            let was_here = slot.place.side() == Side::Standby;
            probes_since_takeover = if was_here { probes_since_takeover.saturating_add(1) } else { 0 };
            slot.probe();
            // Without the standby, the session would have expired by now.
            if probes_since_takeover >= PROBES_PER_TIMEOUT {
                thread.warn(&slot.client, Duration::from_millis(interval_ms.into()) * probes_since_takeover);
            }
        }
        // What a background task spawns must run on the program's runtime, and not here.
        let _entered = slot.place.runtime_of(Side::Home).enter();
        let polled = slot.poll(Side::Standby, cx);
        // The task at home cannot take the driver if it answers during that poll.
        if slot.place.side() == Side::Standby && !slot.is_probed.load(SeqCst) {
            slot.move_to(Side::Home);
            slot.wake(Side::Home);
        }
        polled
    })
    .await;
}

fn interval_ms(session_timeout: Duration) -> u32 {
    u32::try_from((session_timeout / PROBES_PER_TIMEOUT).as_millis()).unwrap_or(u32::MAX).max(MIN_INTERVAL_MS)
}

struct Slot {
    /// Locked during a poll, and to change the `place`.
    future: Mutex<Option<Pin<Box<dyn Future<Output = End> + Send>>>>,
    place: Arc<Place>,
    /// Whether a probe waits for its answer.
    is_probed: AtomicBool,
    client: StandbyHandle,
    /// Whether the task at home has yet to log the events of a takeover.
    has_returned: AtomicBool,
    /// Follows the session timeout, which is behind the client's lock. An idle standby must not wait
    /// for that lock, because a SASL mechanism can block under it.
    interval_ms: AtomicU32,
    has_ended: AtomicBool,
    /// The task of each `Side`.
    wakers: [OnceLock<Waker>; 2],
}

impl Slot {
    /// Polls the driver if it is on this side. Is ready when the driver has ended on either.
    fn poll(&self, side: Side, cx: &mut Context<'_>) -> Poll<()> {
        if self.place.side() == side {
            let mut future = self.future.lock().unwrap_or_else(PoisonError::into_inner);
            // The other side may have taken the driver just now.
            if self.place.side() == side && future.as_mut().is_none_or(|future| future.as_mut().poll(cx).is_ready()) {
                *future = None;
                return Poll::Ready(());
            }
            // A server may grant a much shorter timeout than the client has asked for.
            let interval_ms = interval_ms(self.client.session_timeout());
            if self.interval_ms.load(SeqCst) != interval_ms {
                self.interval_ms.store(interval_ms, SeqCst);
                self.wake(Side::Standby);
            }
        }
        if self.has_ended.load(SeqCst) { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Counts probes and not time, so a process that was stopped gets a new interval to answer.
    fn probe(&self) {
        let is_overdue = self.is_probed.swap(true, SeqCst);
        if is_overdue && has_real_clock(self.place.runtime_of(Side::Home)) {
            self.move_to(Side::Standby);
        }
        // This also wakes an idle worker, which then serves the runtime's sockets and timers in
        // place of a blocked one (tokio-rs/tokio#4730).
        self.wake(Side::Home);
    }

    /// Does nothing while the other side polls the driver.
    fn move_to(&self, side: Side) {
        let Ok(future) = self.future.try_lock() else { return };
        if future.is_some() && self.place.side() != side {
            self.place.set_side(side);
            self.client.set_active(side == Side::Standby);
            self.has_returned.fetch_or(side == Side::Home, SeqCst);
        }
    }

    fn wake(&self, side: Side) {
        self.wakers[side as usize].get().into_iter().for_each(Waker::wake_by_ref);
    }
}

/// Ends the driver and both tasks when either task ends, as when the program drops its runtime.
struct Owner(Arc<Slot>, Side);

impl Drop for Owner {
    fn drop(&mut self) {
        *self.0.future.lock().unwrap_or_else(PoisonError::into_inner) = None;
        self.0.has_ended.store(true, SeqCst);
        self.0.wake(Side::Home);
        self.0.wake(Side::Standby);
        if self.1 == Side::Home {
            self.0.client.set_active(false);
            self.0.client.log_held_events();
        }
    }
}

/// The standby's thread, which ends when this is dropped.
struct Thread {
    runtime: Handle,
    started: Instant,
    process: u32,
    /// The last warning: when it began, and the thread that writes it.
    warning: Mutex<Option<(Instant, JoinHandle<()>)>>,
    _stop: oneshot::Sender<()>,
}

impl Thread {
    /// Returns the thread of this process, and starts it if no client has one.
    fn shared() -> io::Result<Arc<Self>> {
        static SHARED: Mutex<Weak<Thread>> = Mutex::new(Weak::new());
        let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
        // A forked process inherits the value, but not the thread.
        if let Some(thread) = shared.upgrade().filter(|thread| thread.process == process::id()) {
            return Ok(thread);
        }
        let (_stop, stopped) = oneshot::channel();
        // The thread comes first: if it could not start, dropping its runtime in a task would panic.
        let (sender, receiver) = oneshot::channel::<Runtime>();
        let run = move || _ = receiver.blocking_recv().map(|runtime| runtime.block_on(stopped));
        std::thread::Builder::new().name("zk-standby".into()).spawn(run)?;
        let runtime = runtime::Builder::new_current_thread().enable_io().enable_time().build()?;
        let thread = Arc::new(Self {
            runtime: runtime.handle().clone(),
            started: Instant::now(),
            process: process::id(),
            warning: Mutex::new(None),
            _stop,
        });
        _ = sender.send(runtime);
        *shared = Arc::downgrade(&thread);
        Ok(thread)
    }

    /// Warns of a long takeover. A program that hangs would never write that log, and the standby
    /// must not wait for it. So each warning gets a thread, and only one of those exists at a time.
    fn warn(&self, client: &StandbyHandle, lasted: Duration) {
        let mut last = self.warning.lock().unwrap_or_else(PoisonError::into_inner);
        if last.as_ref().is_none_or(|(began, writer)| began.elapsed() >= WARNING_INTERVAL && writer.is_finished()) {
            let client = client.clone();
            let writer = std::thread::Builder::new().name("zk-warning".into()).spawn(move || client.warn(lasted));
            *last = writer.ok().map(|writer| (Instant::now(), writer));
        }
    }

    /// Returns the time in about one interval. It is rounded to a multiple of the interval, so that
    /// one wake-up serves all clients.
    fn next_probe(&self, interval_ms: u32) -> Instant {
        let interval_ms = u64::from(interval_ms);
        let earliest_ms = self.started.elapsed().as_millis() as u64 + interval_ms / 2;
        self.started + Duration::from_millis(earliest_ms.next_multiple_of(interval_ms))
    }
}
