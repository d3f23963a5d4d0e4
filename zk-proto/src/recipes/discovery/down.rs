//! Counts the errors of a service's instances, so that service discovery can skip failing ones.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use crate::{Instant, Zxid};

/// When an instance counts as down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DownPolicy {
    /// An instance is down after this many errors within the `window`.
    pub errors: usize,
    /// How long an error counts.
    pub window: Duration,
    /// What happens when all instances are down. If true, the provider picks none. If false, it
    /// picks among all of them, as if none were down.
    pub hides_last: bool,
}

impl Default for DownPolicy {
    /// Two errors within 30 seconds, as in Curator. If all instances are down, any can be picked.
    fn default() -> Self {
        Self { errors: 2, window: Duration::from_secs(30), hides_last: false }
    }
}

/// Identifies an instance by its node's name and `czxid`. An instance that registers again starts
/// without errors.
pub(super) type Identity = (String, Zxid);

#[derive(Debug, Default)]
pub(super) struct RecentErrors(BTreeMap<Identity, VecDeque<Instant>>);

impl RecentErrors {
    /// Notes an error, and forgets the outdated errors of all instances.
    pub(super) fn add(&mut self, instance: Identity, now: Instant, policy: &DownPolicy) {
        self.0.retain(|_, errors| {
            errors.retain(|at| is_within_window(*at, now, policy));
            !errors.is_empty()
        });
        let errors = self.0.entry(instance).or_default();
        errors.push_back(now);
        // Only the newest `policy.errors` errors can matter. A setting of 0 is treated as 1.
        if errors.len() > policy.errors.max(1) {
            errors.pop_front();
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn is_down(&self, instance: &Identity, now: Instant, policy: &DownPolicy) -> bool {
        let errors =
            self.0.get(instance).into_iter().flatten().filter(|at| is_within_window(**at, now, policy)).count();
        errors >= policy.errors.max(1)
    }
}

fn is_within_window(at: Instant, now: Instant, policy: &DownPolicy) -> bool {
    now.saturating_since(at) < policy.window
}

#[cfg(test)]
mod tests;
