//! The log of the session's latest states, such as `Connected`. The streams from `Client::states`
//! read it.
//!
//! States are numbered from 0, and keep their numbers when older ones are dropped. Each reader
//! stores the number of its next state.

use core::task::Waker;
use std::collections::VecDeque;

use super::{
    deferred_wakes::DeferredWakes,
    shared::Readiness,
    slots::{Key, Slots},
};
use crate::session::State;

/// Bounds the memory that a slow reader can hold up.
const MAX_STATES: usize = 64;

/// The newest states, and the readers that wait for the next one. `None` while there is no reader,
/// because a new reader begins with the current state.
#[derive(Debug, Default)]
pub(crate) struct StateLog(Option<Box<Log>>);

#[derive(Debug, Default)]
struct Log {
    states: VecDeque<State>,
    /// How many states were dropped from the front of `states`.
    dropped: u64,
    readers: Slots<Option<Waker>>,
}

impl StateLog {
    pub(crate) fn push(&mut self, state: State, wakes: &mut DeferredWakes) {
        let Some(log) = &mut self.0 else { return };
        if log.states.len() == MAX_STATES {
            log.states.pop_front();
            log.dropped += 1;
        }
        log.states.push_back(state);
        self.wake_all(wakes);
    }

    pub(crate) fn wake_all(&mut self, wakes: &mut DeferredWakes) {
        let Some(log) = &mut self.0 else { return };
        log.readers.values_mut().for_each(|waker| wakes.wake(waker.take()));
    }

    pub(crate) fn readers(&self) -> usize {
        self.0.as_ref().map_or(0, |log| log.readers.len())
    }

    /// Adds a reader. Returns its key and its first position, that of the current state.
    pub(crate) fn subscribe(&mut self, current: &State) -> (Key, u64) {
        let log = self.0.get_or_insert_default();
        if log.states.is_empty() {
            log.states.push_back(current.clone());
        }
        (log.readers.insert(None), log.dropped + log.states.len() as u64 - 1)
    }

    pub(crate) fn unsubscribe(&mut self, key: Key, wakes: &mut DeferredWakes) {
        let Some(log) = &mut self.0 else { return };
        wakes.discard(log.readers.remove(key).flatten());
        if log.readers.len() == 0 {
            self.0 = None;
        }
    }

    /// Returns the state at a reader's `position`, and advances the position. If there is none yet,
    /// returns the slot for the reader's waker.
    pub(crate) fn next(
        &mut self,
        key: Key,
        position: &mut u64,
        has_client_ended: bool,
    ) -> Readiness<'_, Option<State>> {
        let log = self.0.as_mut().expect("the log exists while it has readers");
        // A reader that has fallen behind continues with the oldest state that is left.
        let index = position.saturating_sub(log.dropped);
        match usize::try_from(index).ok().and_then(|index| log.states.get(index)) {
            Some(state) => {
                *position = log.dropped + index + 1;
                Readiness::Ready(Some(state.clone()))
            }
            None if has_client_ended => Readiness::Ready(None),
            None => Readiness::Pending(log.readers.get_mut(key).expect("a reader keeps its slot")),
        }
    }
}
