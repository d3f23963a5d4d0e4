//! The driver of a client, and the threads that take turns at driving it.
//!
//! One thread at a time *leads*: it owns the driver and its mio poll, [turns](MioDriver::turn) the
//! driver (lets it do all pending work), and sleeps in the poll. Each client has a background
//! thread that leads while the program does other things, so heartbeats and watches never depend on
//! the program. (This has nothing to do with the leader of a ZooKeeper ensemble.)
//!
//! A *caller* is a thread that [waits](crate::Wait) for a reply. Going through the background
//! thread takes two thread switches, which cost several times as much as the request. So a caller
//! that waits for the only outstanding reply takes the lead: it writes, sleeps and reads like a
//! single-threaded program.
//!
//! When the caller has its reply, it probably sends another request soon. So the background thread
//! takes over again only after [`TAKEOVER_DELAY`], or at once when other replies are outstanding.
//!
//! A caller that has been the client's only user for a while sleeps in a blocking socket read
//! instead of the poll, which saves a system call. That read cannot be interrupted. So once another
//! thread has tried to wake the caller, the caller uses the poll again.

use std::{
    cell::Cell,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError, TryLockError,
        atomic::{
            AtomicBool, AtomicU8, AtomicU32, AtomicUsize,
            Ordering::{Relaxed, SeqCst},
        },
    },
    task::{Wake, Waker},
    thread::{self, Thread},
    time::{Duration, Instant},
};

use mio::{Events, Poll, Token};
use zk_proto::{client::Driver, session::End};

use crate::{
    io::MioIo,
    mio_driver::{Driving, MioDriver, Role},
    socket::LONGEST_READ_AHEAD,
};

const WAKER: Token = Token(0);
const SOCKETS: std::ops::Range<usize> = 1..2;

/// How long the background thread waits before it takes over from a thread that has led.
const TAKEOVER_DELAY: Duration = Duration::from_millis(2);

/// After this many turns in a row, the leader polls for events and may give up the lead, although
/// the driver has more to do. The next leader begins with a turn.
const TURNS_PER_POLL: u32 = 8;

/// After sleeping this many times in a row without an interruption, a caller sleeps in a read.
const UNDISTURBED_SLEEPS: u32 = 64;

/// The states of the leader; see [`ClientThread::leader_state`].
mod state {
    /// The leader turns the driver, or is about to.
    pub(super) const AWAKE: u8 = 0;
    /// The leader has to turn the driver once more.
    pub(super) const NOTIFIED: u8 = 1;
    /// The leader sleeps in the poll, or is about to.
    pub(super) const ASLEEP: u8 = 2;
    /// No thread leads at the moment.
    pub(super) const NONE: u8 = 3;
}

/// The driver of a client, and the state by which threads pass the lead on.
pub(crate) struct ClientThread {
    /// The thread that holds the lock leads. `None` when the client has ended.
    event_loop: Mutex<Option<EventLoop>>,
    /// One of the constants in [`state`].
    leader_state: AtomicU8,
    /// Whether a caller has led since the background thread last checked.
    has_caller_led: AtomicBool,
    /// Whether the background thread sleeps without a timeout, because a caller has led for long.
    is_background_parked: AtomicBool,
    /// How many threads wait for the lead. The leader gives it up for them.
    waiting_for_lead: AtomicUsize,
    /// Counts the sleeps of leading callers, up to `UNDISTURBED_SLEEPS`. Reset when another thread
    /// wakes the leader, and when a blocking read times out.
    undisturbed_sleeps: AtomicU32,
    /// Returns the number of outstanding replies.
    unanswered: Box<dyn Fn() -> usize + Send + Sync>,
    poll_waker: mio::Waker,
    background: OnceLock<Thread>,
}

struct EventLoop {
    poll: Poll,
    events: Events,
    driver: MioDriver,
}

/// The thread that leads.
#[derive(Clone, Copy)]
enum Leader {
    Background,
    /// A thread that waits for a reply, at most until its deadline.
    Caller {
        deadline: Option<Instant>,
    },
}

impl Leader {
    /// Shortens the driver's timeout, so that a caller wakes up by its deadline.
    fn limit_timeout(self, timeout: Option<Duration>) -> Option<Duration> {
        let Self::Caller { deadline: Some(deadline) } = self else { return timeout };
        let left = deadline.saturating_duration_since(Instant::now());
        Some(left.min(timeout.unwrap_or(Duration::MAX)))
    }
}

impl ClientThread {
    /// Starts the background thread. `drive` creates the future that runs the driver. If the thread
    /// or the poll cannot be created, the client fails with the OS error.
    pub(crate) fn start(driver: Driver, drive: impl FnOnce(Driver, MioIo) -> Driving) {
        let report = driver.failure_reporter();
        Self::try_start(driver, drive).unwrap_or_else(report);
    }

    fn try_start(driver: Driver, drive: impl FnOnce(Driver, MioIo) -> Driving) -> io::Result<()> {
        let poll = Poll::new()?;
        let client_thread = Arc::new(Self {
            event_loop: Mutex::new(None),
            leader_state: AtomicU8::new(state::NONE),
            has_caller_led: AtomicBool::new(false),
            is_background_parked: AtomicBool::new(false),
            waiting_for_lead: AtomicUsize::new(0),
            undisturbed_sleeps: AtomicU32::new(0),
            unanswered: Box::new(driver.unanswered()),
            poll_waker: mio::Waker::new(poll.registry(), WAKER)?,
            background: OnceLock::new(),
        });
        let waker = Waker::from(client_thread.clone());
        let driver = MioDriver::driven_by(driver, poll.registry(), SOCKETS, waker, drive)?;
        let event_loop = EventLoop { poll, events: Events::with_capacity(64), driver };
        thread::Builder::new().name("zk-client".into()).spawn(move || client_thread.run(event_loop))?;
        Ok(())
    }

    fn has_leader(&self) -> bool {
        self.leader_state.load(SeqCst) != state::NONE
    }

    fn wait_for_lead(&self) -> MutexGuard<'_, Option<EventLoop>> {
        self.event_loop.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the lead for the background thread. Returns `None` if a caller leads; that caller
    /// unparks the background thread when it is done.
    ///
    /// This does not block on the mutex. A busy caller would then pay a system call for each
    /// unlock, only to lock again before the background thread has woken up.
    fn lead_in_background(&self) -> Option<MutexGuard<'_, Option<EventLoop>>> {
        // A caller unlocks, and then swaps this flag. Either it sees `true` and unparks this
        // thread, or this swap reads its write, and so `try_lock` sees the unlock. A plain store
        // would not guarantee the latter.
        self.is_background_parked.swap(true, SeqCst);
        let event_loop = match self.event_loop.try_lock() {
            Ok(event_loop) => event_loop,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return None,
        };
        self.is_background_parked.store(false, SeqCst);
        Some(event_loop)
    }

    /// The loop of the background thread.
    fn run(&self, event_loop: EventLoop) {
        _ = self.background.set(thread::current());
        *self.wait_for_lead() = Some(event_loop);
        loop {
            // Stays out of the way while callers keep taking the lead.
            while self.has_caller_led.swap(false, SeqCst) || self.waiting_for_lead.load(SeqCst) > 0 {
                thread::park_timeout(TAKEOVER_DELAY);
            }
            let Some(mut event_loop) = self.lead_in_background() else {
                thread::park();
                continue;
            };
            self.turn_until(&mut event_loop, Leader::Background, || self.has_caller_led.load(SeqCst));
            if event_loop.is_none() {
                return;
            }
        }
    }

    /// Lets a caller lead until `is_done` returns true, or its reply is no longer the only
    /// outstanding one.
    ///
    /// If another thread leads, the caller takes over only if its request seems to be the only one.
    pub(crate) fn lead_until(&self, is_done: impl Fn() -> bool, deadline: Option<Instant>) {
        // Returning is safe: the current leader will send the caller's request. It was either
        // notified of the request, or began to lead after the request was queued.
        if self.has_leader() && (is_done() || !self.is_probably_only_request()) {
            return;
        }
        let should_stop = || is_done() || (self.unanswered)() != 1;

        // Asks the current leader to stop, and takes over.
        self.waiting_for_lead.fetch_add(1, SeqCst);
        self.interrupt();
        let mut event_loop = self.wait_for_lead();
        self.waiting_for_lead.fetch_sub(1, SeqCst);
        self.has_caller_led.store(true, SeqCst);
        self.turn_until(&mut event_loop, Leader::Caller { deadline }, should_stop);
        // The background thread may have cleared the flag meanwhile.
        self.has_caller_led.store(true, SeqCst);
        drop(event_loop);

        // If work remains, the background thread takes over at once. Otherwise it only has to
        // resume its periodic check, and takes over after `TAKEOVER_DELAY`.
        let is_parked = self.is_background_parked.swap(false, SeqCst);
        if !is_done() || (self.unanswered)() > 0 {
            self.hand_over_to_background();
        } else if is_parked {
            self.unpark_background();
        }
    }

    /// Returns whether the caller's request is probably the only outstanding one.
    ///
    /// `unanswered` counts only sent requests, and the caller usually gets here before the leader
    /// has woken up to send this one. So zero qualifies too, unless another caller wants the lead.
    fn is_probably_only_request(&self) -> bool {
        match (self.unanswered)() {
            0 => self.waiting_for_lead.load(SeqCst) == 0,
            count => count == 1,
        }
    }

    /// Turns the driver, and sleeps until there is more to do. Returns when `is_done` returns true
    /// or the client has ended.
    fn turn_until(&self, event_loop: &mut Option<EventLoop>, leader: Leader, is_done: impl Fn() -> bool) {
        let mut turns = 0;
        while let Some(running) = event_loop {
            self.leader_state.store(state::AWAKE, SeqCst);
            // Only a user's waker can panic here. The panic ends the client, but not the thread
            // that happens to lead.
            let end = catch_unwind(AssertUnwindSafe(|| running.driver.turn())).unwrap_or(Some(End::Closed));
            if end.is_some() {
                *event_loop = None;
                return;
            }
            let is_notified = self.leader_state.swap(state::ASLEEP, SeqCst) == state::NOTIFIED;
            turns += 1;
            if is_notified && turns < TURNS_PER_POLL {
                continue;
            }
            turns = 0;
            // A caller that is notified after this check finds the leader asleep, and wakes it.
            let should_stop = is_done() || self.waiting_for_lead.load(SeqCst) > 0;
            if should_stop && self.leader_state.compare_exchange(state::ASLEEP, state::NONE, SeqCst, SeqCst).is_ok() {
                return;
            }
            // If the driver has more to do, the leader only collects the events that are ready.
            let timeout =
                if is_notified { Some(Duration::ZERO) } else { leader.limit_timeout(running.driver.timeout()) };
            self.sleep(running, leader, timeout);
        }
    }

    /// Sleeps in a blocking read or in the poll, and passes what arrives to the driver.
    fn sleep(&self, event_loop: &mut EventLoop, leader: Leader, timeout: Option<Duration>) {
        let EventLoop { poll, events, driver } = event_loop;
        let is_caller = matches!(leader, Leader::Caller { .. });
        // The blocking read has its own fixed timeout, which must not overrun `timeout`.
        let has_time_for_read = timeout.unwrap_or(Duration::MAX) > LONGEST_READ_AHEAD;
        if is_caller && has_time_for_read && self.count_undisturbed_sleep() {
            let has_input = driver.read_ahead();
            if !has_input {
                // The next sleeps use the poll.
                self.undisturbed_sleeps.store(0, Relaxed);
            }
            return;
        }
        // This only fails when a signal interrupts it. Then there are no events.
        _ = poll.poll(events, timeout);
        events.iter().for_each(|event| _ = driver.handle(event));
    }

    /// Counts a caller's sleep. Returns true once the count has reached `UNDISTURBED_SLEEPS`, when
    /// another thread is unlikely to interrupt the sleep.
    fn count_undisturbed_sleep(&self) -> bool {
        let is_undisturbed = self.undisturbed_sleeps.load(Relaxed) >= UNDISTURBED_SLEEPS;
        if !is_undisturbed {
            self.undisturbed_sleeps.fetch_add(1, Relaxed);
        }
        is_undisturbed
    }

    /// Makes a thread turn the driver: the leader, if there is one.
    pub(crate) fn notify(&self) {
        match self.leader_state.swap(state::NOTIFIED, SeqCst) {
            state::ASLEEP => self.wake_poll(),
            state::NONE => self.hand_over_to_background(),
            _ => {}
        }
    }

    /// Makes the leader check whether it is done.
    pub(crate) fn interrupt(&self) {
        if self.leader_state.load(SeqCst) == state::ASLEEP {
            self.wake_poll();
        }
    }

    fn wake_poll(&self) {
        self.undisturbed_sleeps.store(0, Relaxed);
        // This only fails when the poll is gone.
        _ = self.poll_waker.wake();
    }

    /// Makes the background thread lead as soon as no other thread does.
    fn hand_over_to_background(&self) {
        self.has_caller_led.store(false, SeqCst);
        self.unpark_background();
    }

    fn unpark_background(&self) {
        if let Some(thread) = self.background.get() {
            thread.unpark();
        }
    }
}

thread_local! {
    /// The client whose driver was woken while this thread polled a future in `wait`, for example
    /// because the future queued a request. This is how `wait` learns which client to lead.
    static WOKEN_CLIENT: Cell<Option<Arc<ClientThread>>> = const { Cell::new(None) };
}

/// Takes `WOKEN_CLIENT`. The calling thread must then lead that client or notify it.
pub(crate) fn take_woken_client() -> Option<Arc<ClientThread>> {
    WOKEN_CLIENT.try_with(Cell::take).unwrap_or(None)
}

impl Wake for ClientThread {
    fn wake(self: Arc<Self>) {
        // Whether this wake comes from a future that the current thread polls inside `Wait::wait`.
        let is_waiting = Role::current() == Role::Waits;
        // A thread in `wait` takes a vacant lead after polling its future. Should that future
        // block, the background thread takes over after `TAKEOVER_DELAY`.
        let will_lead = is_waiting && !self.has_leader();
        if !will_lead {
            self.notify();
        }
        if is_waiting {
            // A thread can lead only one client, so one that it woke earlier is notified instead.
            let other = WOKEN_CLIENT.try_with(|woken| woken.replace(Some(self))).unwrap_or(None);
            if let Some(other) = other {
                other.notify();
            }
        }
    }
}
