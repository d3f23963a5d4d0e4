//! Decides when the driver stops reading for one tick of its timer.
//!
//! A server that works through a long queue sends its replies one by one, and every few of them
//! would wake the driver and a caller. After a pause, one read returns many of them.
//! `docs/decisions/0011-the-driver-yields-after-many-replies.md` describes the trade-offs.

use core::{future::Future, time::Duration};

use super::{ClockedDriver, Driver, drive::event_loop};
use crate::{Instant, client::Io, session::End};

/// With this many frames in flight or fewer, a fast server could run out of work during a pause.
const SHALLOW_PIPELINE_FRAMES: usize = 256;

/// How long the oldest request must have waited beyond the connection's round trip. A tick is then
/// a small part of a wait that exists anyway. A distant but idle server causes no pause.
const MIN_QUEUEING_DELAY: Duration = Duration::from_millis(8);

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
            state.session.frames_in_flight() > SHALLOW_PIPELINE_FRAMES
                && state.session.queueing_delay(now) >= MIN_QUEUEING_DELAY
        })
}
