//! Decides when the driver stops reading for one tick of its timer.
//!
//! A server that works through a long queue sends its replies one by one, and every few of them
//! would wake the driver and a caller. After a pause, one read returns many of them.
//! `docs/decisions/0011-the-driver-yields-after-many-replies.md` describes the trade-offs.

use core::{future::Future, time::Duration};

use super::{ClockedDriver, Driver, drive::event_loop};
use crate::{Instant, client::Io, session::End};

/// What a pause needs.
struct Threshold {
    /// With this many frames in flight or fewer, a fast server could run out of work during a
    /// pause.
    shallow_frames: usize,
    /// How long the oldest request must have waited beyond the connection's round trip. A tick is
    /// then shorter than a wait that exists anyway. A distant but idle server causes no pause.
    min_queueing_delay: Duration,
}

/// Reads wait only for the server's processor, so their wait shows how much work it has left.
const ONLY_READS: Threshold = Threshold { shallow_frames: 128, min_queueing_delay: Duration::from_millis(2) };

/// Reads behind a write also wait for a disk, and a pause can make the next write miss a commit.
/// With the threshold of reads, such a mix lost a tenth of its throughput at 1 ms for each commit.
const MOSTLY_READS: Threshold = Threshold { shallow_frames: 128, min_queueing_delay: Duration::from_millis(4) };

/// Requests are mostly reads if at most one in this many is a write. That leaves room for the
/// variation of a load with a tenth of writes.
const REQUESTS_PER_WRITE: usize = 4;

/// With the threshold of a mix, 256 writers lost 6 % of their throughput at 2 ms for each commit.
const ANY_REQUESTS: Threshold = Threshold { shallow_frames: 256, min_queueing_delay: Duration::from_millis(8) };

/// Input of this size is worth a wake-up. A pause could also let it fill the socket's buffer.
pub(super) const FULL_READ_BYTES: usize = 8 << 10;

/// As [`drive`](super::drive), with the [read pause](crate::client::Builder::read_pause). For
/// adapters. Not part of the API.
///
/// `next_tick` gets the time at which the loop's turn began. It returns a deadline for which the
/// timer fires within about a millisecond, or `None` if the timer cannot do that.
pub fn drive_with_read_pause<I: Io>(
    driver: ClockedDriver,
    io: I,
    next_tick: impl Fn(&I, Instant) -> Option<Instant>,
) -> impl Future<Output = End> {
    event_loop(driver, io, move |driver, io, now| if should_pause(driver, now) { next_tick(io, now) } else { None })
}

fn should_pause(driver: &Driver, now: Instant) -> bool {
    let core = driver.core();
    core.allows_read_pause
        && core.with_state(|state| {
            let session = &state.session;
            let frames = session.frames_in_flight();
            let reaches = |threshold: Threshold| {
                frames > threshold.shallow_frames && session.queueing_delay(now) >= threshold.min_queueing_delay
            };
            reaches(ANY_REQUESTS)
                || (reaches(MOSTLY_READS) && !session.has_more_writes_in_flight_than(frames / REQUESTS_PER_WRITE))
                || (reaches(ONLY_READS) && !session.has_more_writes_in_flight_than(0))
        })
}
