//! Shrinks a sequence of steps on which the in-memory server and a real one differ.

use std::time::{Duration, Instant};

use crate::memory_random::{server_pair::Difference, settings::Settings, step::Step};

const TIME_LIMIT: Duration = Duration::from_secs(60);

/// How long to wait for a reply. This is short, at the risk of taking a late reply for a lost one.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// Removes chunks of `steps`, first halves and in the end single steps, as long as the servers
/// still show a difference of this `kind`. Returns the remaining steps and their difference, which
/// is `None` if it cannot be reproduced.
pub(crate) fn shrink(settings: &Settings, steps: &[Step], kind: &str) -> (Vec<Step>, Option<Difference>) {
    let deadline = Instant::now() + TIME_LIMIT;
    let mut shrinker = Shrinker { settings: *settings, kind, deadline, steps: steps.to_vec(), difference: None };
    let mut chunk_len = steps.len().div_ceil(2);
    while chunk_len > 0 && Instant::now() < deadline {
        let len_before = shrinker.steps.len();
        shrinker.remove_chunks(chunk_len);
        let len_after = shrinker.steps.len();
        // Keep the chunk length while it still removes steps, and then halve it.
        chunk_len = if len_after < len_before { chunk_len.min(len_after) } else { chunk_len / 2 };
    }
    // If no step could be removed, the difference has to come from the original sequence.
    if shrinker.difference.is_none() {
        shrinker.difference = shrinker.reproduce(steps).map(|reproduction| reproduction.difference);
    }
    (shrinker.steps, shrinker.difference)
}

struct Shrinker<'a> {
    settings: Settings,
    kind: &'a str,
    deadline: Instant,
    /// The shortest sequence so far.
    steps: Vec<Step>,
    difference: Option<Difference>,
}

struct Reproduction {
    steps_performed: usize,
    difference: Difference,
}

impl Shrinker<'_> {
    /// Removes each chunk without which the difference still occurs.
    fn remove_chunks(&mut self, chunk_len: usize) {
        let mut start = 0;
        while start < self.steps.len() && Instant::now() < self.deadline {
            let end = (start + chunk_len).min(self.steps.len());
            let mut candidate = self.steps.clone();
            candidate.drain(start..end);
            if let Some(Reproduction { steps_performed, difference }) = self.reproduce(&candidate) {
                candidate.truncate(steps_performed);
                self.steps = candidate;
                self.difference = Some(difference);
            } else {
                start += chunk_len;
            }
        }
    }

    fn reproduce(&self, steps: &[Step]) -> Option<Reproduction> {
        replay_on_new_servers(self.settings, steps).filter(|reproduction| reproduction.difference.kind() == self.kind)
    }
}

/// Performs `steps` up to the first difference.
fn replay_on_new_servers(settings: Settings, steps: &[Step]) -> Option<Reproduction> {
    // `_real` keeps the real server running until this function returns.
    let (_real, mut servers) = settings.start(REPLY_TIMEOUT);
    for (index, step) in steps.iter().enumerate() {
        if let Err(difference) = servers.perform(step) {
            return Some(Reproduction { steps_performed: index + 1, difference });
        }
    }
    let difference = servers.compare_all_pending().err()?;
    Some(Reproduction { steps_performed: steps.len(), difference })
}
