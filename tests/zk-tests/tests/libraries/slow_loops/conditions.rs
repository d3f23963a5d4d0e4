//! The random parameters of a run.

use std::time::Duration;

use zk_testing::Rng;

use super::TRAFFIC_PASSES;

/// The upper limit of `Conditions::pause`. The pause plus `pass_time` stays below a third of the
/// session timeout, so a delayed heartbeat still arrives in time.
const MAX_PAUSE: Duration = Duration::from_millis(2_500);

/// The load and the timing of one run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Conditions {
    /// The virtual time that each pass takes.
    pub(super) pass_time: Duration,
    /// How often another session changes the watched node in each pass.
    pub(super) events_per_pass: usize,
    /// The number of passes from one call to the next. `TRAFFIC_PASSES` means one call per run.
    pub(super) call_interval: usize,
    pub(super) request_timeout: Option<Duration>,
    /// Whether a client has a timer that is due in each pass.
    pub(super) has_ticker: bool,
    /// Whether a client's calls come from another thread, in the middle of a pass.
    pub(super) calls_from_thread: bool,
    /// The most bytes that the stream accepts in one write.
    pub(super) max_bytes_per_write: usize,
    /// The most bytes that the stream accepts in one pass.
    pub(super) max_bytes_per_pass: usize,
    /// The extra time that one random pass takes.
    pub(super) pause: Duration,
    /// Whether the loop skips passes after `NextStep::Wait`, until that wait is over.
    pub(super) sleeps_when_idle: bool,
}

impl Conditions {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        Self {
            pass_time: Duration::from_millis(rng.choose(&[1, 16, 50, 100])),
            events_per_pass: rng.choose(&[0, 0, 1, 3]),
            call_interval: rng.choose(&[1, 1, 7, TRAFFIC_PASSES]),
            request_timeout: rng.choose(&[None, Some(Duration::from_secs(8))]),
            has_ticker: rng.once_in(2),
            calls_from_thread: rng.once_in(2),
            max_bytes_per_write: rng.choose(&[64, 1_000, usize::MAX]),
            max_bytes_per_pass: rng.choose(&[2_000, usize::MAX]),
            pause: if rng.once_in(2) { rng.duration(Duration::ZERO, MAX_PAUSE) } else { Duration::ZERO },
            sleeps_when_idle: rng.once_in(2),
        }
    }
}
