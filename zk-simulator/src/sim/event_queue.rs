//! The events of a world, by time.

use std::collections::BTreeMap;

use zk_proto::Instant;

/// Events in the order of their times. Events of the same time keep the order in which they were
/// added.
#[derive(Debug)]
pub(crate) struct EventQueue<E> {
    items: BTreeMap<(Instant, u64), E>,
    next: u64,
}

impl<E> Default for EventQueue<E> {
    fn default() -> Self {
        Self { items: BTreeMap::new(), next: 0 }
    }
}

impl<E> EventQueue<E> {
    pub(crate) fn add(&mut self, at: Instant, item: E) {
        self.items.insert((at, self.next), item);
        self.next += 1;
    }

    /// Returns the time of the next event.
    pub(crate) fn next_at(&self) -> Option<Instant> {
        self.items.first_key_value().map(|((at, _), _)| *at)
    }

    /// Takes the next event, if it is due.
    pub(crate) fn take_due(&mut self, now: Instant) -> Option<E> {
        if self.next_at()? > now {
            return None;
        }
        self.items.pop_first().map(|(_, item)| item)
    }
}
