//! The thread that calls the `tracing` subscriber for the clients of an adapter.
//!
//! A subscriber can block, as on a full pipe. A driver that waited for it would send no heartbeats,
//! and wake no holder of a lost lock. So events wait in a queue, with the subscriber and the span
//! that were current.

use core::{mem, time::Duration};
use std::{
    collections::VecDeque,
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
    time::Instant,
};

use tracing::{
    Dispatch, Level, Span,
    dispatcher::{self, WeakDispatch},
    level_filters::LevelFilter,
    subscriber::NoSubscriber,
};

use super::{log_or_skip, spawn};

/// Later events are skipped, because the subscriber may block for good. A restart of the servers
/// makes each client log a few events, and a process may have a thousand clients.
const MAX_EVENTS: usize = 10_000;

/// Debug events and spans come with each request, and must leave room for warnings.
const MAX_DEBUG_EVENTS: usize = MAX_EVENTS / 2;

/// The thread ends after this time without an event, so a healthy process has none.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a loss waits for its warning, and how often. The pause keeps a slow subscriber from
/// delaying the last of many losses.
const LOSS_WAIT: Duration = Duration::from_millis(20);
const LOSS_WAIT_INTERVAL: Duration = Duration::from_secs(1);

/// Returns whether an event of this level may reach a subscriber, or a logger of the crate `log`.
///
/// This reads only their maximum levels. It must not ask the subscriber, as `enabled!` does: a
/// per-layer filter would apply its answer to the thread's next event or span
/// (tokio-rs/tracing#2519).
#[inline]
pub(crate) fn is_level_enabled(level: Level) -> bool {
    let log_level = if level == Level::DEBUG { log::Level::Debug } else { log::Level::Warn };
    level <= LevelFilter::current() || log_level <= log::max_level()
}

/// Returns the subscriber of the calling thread.
pub(crate) fn current_subscriber() -> Dispatch {
    dispatcher::get_default(Dispatch::clone)
}

/// The event queue of a process, for an adapter's static variable.
#[derive(Debug)]
pub struct LogThread {
    process_id: fn() -> u32,
    queue: Mutex<Queue>,
    pushed: Condvar,
    written: Condvar,
}

#[derive(Debug)]
struct Queue {
    events: VecDeque<Event>,
    /// When the event that the subscriber is writing was queued.
    in_progress: Option<Instant>,
    /// The number of the latest event. Events are numbered from one.
    last_pushed: u64,
    last_written: u64,
    /// Events above the debug level that have found the queue full, and were not reported yet.
    skipped: u64,
    /// The process in which the thread runs. A forked process inherits the queue, but no thread.
    running_in: Option<u32>,
    last_loss_wait: Option<Instant>,
}

/// A call of the subscriber.
pub(crate) struct Event {
    emit: Box<dyn FnOnce() + Send>,
    subscriber: Dispatch,
    span: Span,
    queued_at: Instant,
}

impl core::fmt::Debug for Event {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Event").finish_non_exhaustive()
    }
}

impl Event {
    /// `fallback` gets the event if this thread has no subscriber.
    pub(crate) fn new(emit: impl FnOnce() + Send + 'static, fallback: Option<&WeakDispatch>) -> Self {
        let mut subscriber = current_subscriber();
        if subscriber.is::<NoSubscriber>() {
            subscriber = fallback.and_then(WeakDispatch::upgrade).unwrap_or(subscriber);
        }
        let mut span = Span::none();
        log_or_skip(|| span = Span::current());
        Self { emit: Box::new(emit), subscriber, span, queued_at: Instant::now() }
    }

    fn write(self, skipped: u64) {
        let Self { emit, subscriber, span, .. } = self;
        // Entering, leaving and closing a span can each write a line, and so panic.
        let write = || {
            log_or_skip(|| span.in_scope(|| log_or_skip(emit)));
            log_or_skip(|| drop(span));
            if skipped > 0 {
                log_or_skip(
                    || tracing::warn!(target: "zk", skipped, "skipped log events, because the subscriber was too slow"),
                );
            }
        };
        // Once any thread has set a subscriber, `tracing` passes no more events to `log`.
        if subscriber.is::<NoSubscriber>() && current_subscriber().is::<NoSubscriber>() {
            write();
        } else {
            dispatcher::with_default(&subscriber, write);
        }
    }
}

impl LogThread {
    /// Returns an empty queue. `process_id` is `std::process::id`.
    pub const fn new(process_id: fn() -> u32) -> Self {
        let queue = Queue {
            events: VecDeque::new(),
            in_progress: None,
            last_pushed: 0,
            last_written: 0,
            skipped: 0,
            running_in: None,
            last_loss_wait: None,
        };
        Self { process_id, queue: Mutex::new(queue), pushed: Condvar::new(), written: Condvar::new() }
    }

    /// Queues an event, and returns its number. Returns `None` if the queue is too long for `level`.
    /// An event without a level is never skipped.
    pub(crate) fn push(&'static self, level: Option<Level>, event: Event) -> Option<u64> {
        let process = (self.process_id)();
        let mut queue = self.lock();
        if queue.running_in.take_if(|other| *other != process).is_some() {
            // The parent writes these. Dropping them here could close its spans.
            mem::forget(mem::take(&mut queue.events));
            queue.in_progress = None;
            queue.last_written = queue.last_pushed;
        }
        // If the system has no thread left, the next event tries again.
        if queue.running_in.is_none() && spawn("zk-log", || self.run()).is_ok() {
            queue.running_in = Some(process);
        }
        let limit = level.map_or(usize::MAX, |level| if level == Level::DEBUG { MAX_DEBUG_EVENTS } else { MAX_EVENTS });
        if queue.events.len() >= limit {
            queue.skipped += u64::from(level != Some(Level::DEBUG));
            return None;
        }
        queue.events.push_back(event);
        queue.last_pushed += 1;
        self.pushed.notify_one();
        Some(queue.last_pushed)
    }

    pub(crate) fn has_written(&self, number: u64) -> bool {
        self.lock().last_written >= number
    }

    /// Blocks until the event with this number is written, or until the subscriber is `max_lag`
    /// behind. So a blocked subscriber delays only the first of many callers.
    pub(crate) fn flush(&self, number: u64, max_lag: Duration) {
        let mut queue = self.lock();
        while queue.last_written < number {
            let oldest = queue.in_progress.or(queue.events.front().map(|event| event.queued_at));
            let Some(left) = oldest.and_then(|oldest| max_lag.checked_sub(oldest.elapsed())) else { return };
            queue = self.written.wait_timeout(queue, left).unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// As `flush`, for the warning of a lost guard. Many holders exit as soon as they learn of it.
    #[cfg_attr(not(feature = "recipes"), expect(dead_code, reason = "only recipes have guards"))]
    pub(crate) fn flush_at_loss(&self, number: u64) {
        let mut queue = self.lock();
        if queue.last_loss_wait.is_none_or(|at| at.elapsed() >= LOSS_WAIT_INTERVAL) {
            queue.last_loss_wait = Some(Instant::now());
            drop(queue);
            self.flush(number, LOSS_WAIT);
        }
    }

    fn run(&self) {
        loop {
            let waited = self.pushed.wait_timeout_while(self.lock(), IDLE_TIMEOUT, |queue| queue.events.is_empty());
            let mut queue = waited.unwrap_or_else(PoisonError::into_inner).0;
            let Some(event) = queue.events.pop_front() else {
                queue.events.shrink_to_fit();
                queue.running_in = None;
                return;
            };
            queue.in_progress = Some(event.queued_at);
            // One warning, when the subscriber has caught up.
            let skipped = if queue.events.is_empty() { mem::take(&mut queue.skipped) } else { 0 };
            drop(queue);

            log_or_skip(|| event.write(skipped));

            let mut queue = self.lock();
            queue.in_progress = None;
            queue.last_written += 1;
            self.written.notify_all();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
