//! Ends a run that takes real time without making requests.

use std::{
    io::{self, Write},
    mem,
    sync::{
        Arc, Mutex, PoisonError, Weak,
        mpsc::{self, RecvTimeoutError, Sender},
    },
    thread,
    time::Duration,
};

use super::report::REAL_TIME;
use crate::tokio::recording::{Cause, Recording};

/// Ticks are counted, so that the time in a debugger is not.
const TICK: Duration = Duration::from_millis(500);

/// The fewest steps in a tick that count as progress. A debug build makes a thousand.
const PROGRESS_STEPS: u64 = 5;

/// After how much time without progress the first such run gets a warning.
const WARNING_TIME: Duration = Duration::from_secs(1);

/// A thread that watches the runs of one exploration. It ends when this is dropped.
pub(super) struct Watchdog {
    watched: Arc<Mutex<Weak<Recording>>>,
    _stop: Sender<()>,
}

impl Watchdog {
    pub(super) fn start(limit: Duration) -> Self {
        let watched = Arc::new(Mutex::new(Weak::<Recording>::new()));
        let (stop, stopped) = mpsc::channel();
        let current = watched.clone();
        thread::spawn(move || {
            let (mut seen, mut steps, mut stalled) = (Weak::new(), 0, Duration::ZERO);
            let mut has_warned = false;
            while stopped.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
                let current = current.lock().unwrap_or_else(PoisonError::into_inner).clone();
                let Some(recording) = current.upgrade() else { continue };
                let is_stalled = current.ptr_eq(&seen) && recording.step_count() < steps + PROGRESS_STEPS;
                stalled = if is_stalled { stalled + TICK } else { Duration::ZERO };
                seen = current;
                steps = recording.step_count();
                if stalled == WARNING_TIME && !mem::replace(&mut has_warned, true) {
                    warn(&recording, "takes real time without requests");
                } else if stalled == limit {
                    recording.fail(Cause::Stalled(limit));
                } else if stalled == limit + WARNING_TIME {
                    warn(&recording, "cannot be ended, because a task blocks or loops without an await");
                }
            }
        });
        Self { watched, _stop: stop }
    }

    pub(super) fn watch(&self, recording: &Arc<Recording>) {
        *self.watched.lock().unwrap_or_else(PoisonError::into_inner) = Arc::downgrade(recording);
    }
}

fn warn(recording: &Recording, what: &str) {
    // `eprintln!` would be captured until the test ends.
    _ = writeln!(io::stderr(), "explore: the run {} {what}\n{REAL_TIME}", recording.plan().name());
}
