//! Shrinks a sequence of steps on which the in-memory server and a real one differ.

use std::time::{Duration, Instant};

use crate::memory_random::{server_pair::Difference, settings::Settings, step::Step};

/// How long shortening may take.
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// How long to wait for a reply. A reply that is only late may count as missing here.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns a shorter sequence, with the difference that it shows. It removes parts of the sequence,
/// first halves and in the end single steps, as long as a difference of this kind remains. Each
/// attempt uses new servers.
pub(crate) fn shorter(settings: &Settings, steps: &[Step], kind: &str) -> (Vec<Step>, Option<Difference>) {
    let deadline = Instant::now() + TIME_LIMIT;
    let mut steps_left = steps.to_vec();
    let mut last_difference = None;
    let mut chunk_len = steps_left.len().div_ceil(2);
    while chunk_len > 0 && Instant::now() < deadline {
        let mut start = 0;
        let mut is_shorter = false;
        while start < steps_left.len() && Instant::now() < deadline {
            let mut attempt = steps_left.clone();
            attempt.drain(start..(start + chunk_len).min(steps_left.len()));
            match replay(*settings, &attempt, kind) {
                Some((len, difference)) => {
                    attempt.truncate(len);
                    steps_left = attempt;
                    last_difference = Some(difference);
                    is_shorter = true;
                }
                None => start += chunk_len,
            }
        }
        // Keep the chunk length while it still removes steps, and then halve it.
        chunk_len = if is_shorter { chunk_len.min(steps_left.len()) } else { chunk_len / 2 };
    }
    let last_difference =
        last_difference.or_else(|| replay(*settings, &steps_left, kind).map(|(_, difference)| difference));
    (steps_left, last_difference)
}

/// Returns the difference of this kind that a sequence shows, and after how many steps.
fn replay(settings: Settings, steps: &[Step], kind: &str) -> Option<(usize, Difference)> {
    let (_real, mut servers) = settings.start(REPLY_TIMEOUT);
    let mut outcome = Ok(());
    let mut done = 0;
    while outcome.is_ok() && done < steps.len() {
        outcome = servers.perform(&steps[done]);
        done += 1;
    }
    let difference = outcome.and_then(|()| servers.synchronize_all()).err()?;
    (difference.kind() == kind).then_some((done, difference))
}
