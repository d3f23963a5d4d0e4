//! State that all connections share: session ids, and the measurements that clients can read.

use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicI64, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

const FIRST_SESSION_ID: i64 = 0x1000;

#[derive(Default)]
pub(crate) struct State {
    session_count: AtomicI64,
    pub(crate) pings: AtomicU64,
    rewatch: Mutex<Rewatch>,
}

/// Times how long a client takes to set its watches again after a disconnect.
#[derive(Default)]
enum Rewatch {
    #[default]
    NotStarted,
    InProgress {
        began: Instant,
        /// How many watches the cut connection had.
        watches: usize,
    },
    Finished(Duration),
}

impl State {
    pub(crate) fn new_session(&self) -> i64 {
        self.session_count.fetch_add(1, Relaxed) + FIRST_SESSION_ID
    }

    /// Records that a connection with this many watches is about to be cut.
    pub(crate) fn record_disconnect(&self, watches: usize) {
        self.with_rewatch(|rewatch| *rewatch = Rewatch::InProgress { began: Instant::now(), watches });
    }

    /// Records how many watches the client has set again so far. Stops the timing once all are set.
    pub(crate) fn record_watches_set(&self, watches: usize) {
        self.with_rewatch(|rewatch| match rewatch {
            Rewatch::InProgress { began, watches: expected } if watches >= *expected => {
                *rewatch = Rewatch::Finished(began.elapsed())
            }
            Rewatch::InProgress { .. } | Rewatch::NotStarted | Rewatch::Finished(_) => {}
        });
    }

    /// Returns how long it took until all watches were set again.
    pub(crate) fn rewatch_time(&self) -> Option<Duration> {
        self.with_rewatch(|rewatch| match rewatch {
            Rewatch::Finished(time) => Some(*time),
            Rewatch::InProgress { .. } | Rewatch::NotStarted => None,
        })
    }

    fn with_rewatch<T>(&self, work: impl FnOnce(&mut Rewatch) -> T) -> T {
        work(&mut self.rewatch.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
