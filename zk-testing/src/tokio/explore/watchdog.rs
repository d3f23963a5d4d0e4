//! Detects a run of `explore` that is stuck: it takes real time without making requests.
//!
//! A slow run looks like one that never ends, so the watchdog warns early, and fails the run only
//! much later.

use std::{
    fs,
    io::{self, Write},
    path::Path,
    process,
    sync::{
        Arc, Mutex, PoisonError, Weak,
        mpsc::{self, RecvTimeoutError, Sender},
    },
    thread,
    time::Duration,
};

use super::{report::Report, run::Run};
use crate::tokio::recording::{Cause, Recording};

/// How often the run is checked. Time is measured in ticks, so that a stop in a debugger does not
/// count.
const TICK: Duration = Duration::from_millis(500);

/// After how much real time without a step a run is reported. It doubles with each report, so that
/// a slow test gets few.
const REPORT_TIME: Duration = Duration::from_secs(3);

/// Real time also counts toward the limit, but divided by this, since it depends on the machine's
/// load.
const REAL_TIME_DISCOUNT: u32 = 20;

/// The exit code of a test program that has failed.
const FAILED: i32 = 101;

/// A thread that watches the runs of one exploration. It ends when this is dropped.
pub(super) struct Watchdog {
    watched: Arc<Mutex<Weak<Recording>>>,
    _stop: Sender<()>,
}

impl Watchdog {
    /// Watches the calling thread. A run fails after `limit` of processor time without a step. If
    /// that does not end it, the process exits after as much again.
    pub(super) fn start(limit: Duration) -> Self {
        let watched = Arc::new(Mutex::new(Weak::<Recording>::new()));
        let (stop, stopped) = mpsc::channel();
        let current = watched.clone();
        let thread_directory = fs::canonicalize("/proc/thread-self").ok();
        let cpu_time = move || thread_directory.as_deref().and_then(processor_time).unwrap_or_default();
        let watch = move || {
            let mut last_recording = Weak::new();
            let mut steps = 0;
            let mut is_reported = false;
            let mut stalled = Duration::ZERO;
            let mut cpu_time_at_last_step = Duration::ZERO;
            let mut report_time = REPORT_TIME;
            while stopped.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
                let current = current.lock().unwrap_or_else(PoisonError::into_inner).clone();
                let Some(recording) = current.upgrade() else { continue };
                if !current.ptr_eq(&last_recording) || recording.step_count() != steps {
                    last_recording = current;
                    steps = recording.step_count();
                    stalled = Duration::ZERO;
                    cpu_time_at_last_step = cpu_time();
                    is_reported = false;
                    continue;
                }
                stalled += TICK;
                let spent = cpu_time().saturating_sub(cpu_time_at_last_step).max(stalled / REAL_TIME_DISCOUNT);
                if spent >= limit * 2 {
                    print(&recording, stalled, "it cannot be stopped, so the process exits");
                    process::exit(FAILED);
                } else if spent >= limit {
                    recording.fail(Cause::Stalled(stalled));
                } else if stalled == report_time && !is_reported {
                    print(&recording, stalled, "it goes on, since it may only be slow");
                    is_reported = true;
                    report_time *= 2;
                }
            }
        };
        // Reports take the name of the test from their thread.
        let name = thread::current().name().unwrap_or("main").to_owned();
        thread::Builder::new().name(name).spawn(watch).expect("the system has the resources for a thread");
        Self { watched, _stop: stop }
    }

    pub(super) fn watch(&self, recording: &Arc<Recording>) {
        *self.watched.lock().unwrap_or_else(PoisonError::into_inner) = Arc::downgrade(recording);
    }
}

/// Returns the processor time of a thread on Linux: fields 14 and 15 of `proc_pid_stat(5)`, in
/// hundredths of a second. Field 2 is a name in parentheses.
fn processor_time(thread_directory: &Path) -> Option<Duration> {
    let stat = fs::read(thread_directory.join("stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    let fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    fields.map(|field| Some(Duration::from_millis(10) * field.parse::<u32>().ok()?)).sum()
}

fn print(recording: &Recording, stalled: Duration, consequence: &str) {
    let run = Run::new(recording, recording.copy_steps(), Duration::ZERO);
    let report = Report { run: &run, number: 1, total: 1, shows_all_steps: false }.stalled(stalled, consequence);
    // `eprintln!` would be captured until the test ends.
    _ = writeln!(io::stderr(), "{report}");
}
