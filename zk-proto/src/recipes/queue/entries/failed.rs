//! Prevents head-of-line blocking by an entry that a consumer cannot take.
//!
//! Suppose that the first entry has an ACL which denies this consumer access. Each take would begin
//! with that entry, and fail. So once an entry has failed twice, the consumer deprioritizes it: it
//! tries all others first. A single error changes nothing, so that a retry keeps the order. If no
//! other entry is free, the consumer still tries that one, so no take reports an empty queue.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use super::{item::Item, store::Store};
use crate::{
    Instant,
    client::{Error, ErrorKind},
    code::{ErrorCode, OpCode},
    path,
    recipes::data::update::Witness,
};

/// After this time, an entry gets its place back, so that a lasting backlog does not starve it.
pub(crate) const RETRY_AFTER: Duration = Duration::from_mins(1);

/// A consumer with wrong credentials can fail at any number of entries.
pub(crate) const MAX_FAILED_ENTRIES: usize = 1_000;

/// The entries at which takes have failed. A queue and its clones share them.
#[derive(Debug, Default)]
pub(crate) struct FailedEntries(Mutex<Failures>);

#[derive(Debug, Default)]
struct Failures {
    by_name: BTreeMap<Box<str>, Failure>,
    count: u64,
}

#[derive(Debug)]
struct Failure {
    /// Orders the failures, which can have the same time.
    number: u64,
    at: Instant,
    is_deprioritized: bool,
}

impl Failures {
    fn of_deprioritized(&self, name: &str) -> Option<&Failure> {
        self.by_name.get(name).filter(|failure| failure.is_deprioritized)
    }
}

impl FailedEntries {
    /// Returns the first `count` of the `free` entries that are not deprioritized. If all are,
    /// returns the one whose last failure is the oldest, so that each gets its turn.
    pub(crate) fn choose<T>(&self, free: impl Iterator<Item = T>, name: impl Fn(&T) -> &str, count: usize) -> Vec<T> {
        let failures = self.lock();
        let mut failed = Vec::new();
        let mut chosen = Vec::new();
        for entry in free {
            if chosen.len() == count {
                break;
            }
            match failures.of_deprioritized(name(&entry)) {
                Some(failure) => failed.push((failure.number, entry)),
                None => chosen.push(entry),
            }
        }
        if chosen.is_empty() {
            chosen.extend(failed.into_iter().min_by_key(|(number, _)| *number).map(|(_, entry)| entry));
        }
        chosen
    }

    pub(crate) fn is_deprioritized(&self, name: &str) -> bool {
        self.lock().of_deprioritized(name).is_some()
    }

    fn lock(&self) -> MutexGuard<'_, Failures> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Store {
    /// Returns the `error` of an attempt to take one of the entries `names`. If one of them has
    /// caused it, notes that entry as failed.
    pub(crate) fn note_error(&self, names: &[&str], error: Error) -> Error {
        if let Some(name) = names.iter().find(|name| is_caused_by_entry(&error, &self.child_path(name))) {
            self.note_failed_entry(name);
        }
        error
    }

    pub(crate) fn note_failed_entry(&self, name: &str) {
        let at = self.client.driver_time();
        let mut failures = self.failed_entries.lock();
        failures.count += 1;
        let number = failures.count;
        let is_deprioritized = failures.by_name.contains_key(name);
        failures.by_name.insert(name.into(), Failure { number, at, is_deprioritized });
        if failures.by_name.len() > MAX_FAILED_ENTRIES {
            let oldest = failures.by_name.values().map(|failure| failure.number).min();
            failures.by_name.retain(|_, failure| Some(failure.number) != oldest);
        }
    }

    /// Notes that a take has got `item`, and forgets old failures. Time alone must not do that, or
    /// a consumer that pauses for long after each error would never get past a failed entry.
    pub(crate) fn note_success(&self, item: &Item) {
        if self.failed_entries.lock().by_name.is_empty() {
            return;
        }
        let now = self.client.driver_time();
        let taken = path::name(item.path());
        let is_kept = |name: &str, failure: &Failure| name != taken && now.saturating_since(failure.at) < RETRY_AFTER;
        self.failed_entries.lock().by_name.retain(|name, failure| is_kept(name, failure));
    }
}

/// An error that any entry would get, such as that of a quota, must not change their order.
pub(crate) fn is_caused_by_entry(error: &Error, entry_path: &str) -> bool {
    let is_about_entry = error.path() == Some(entry_path);
    let is_about_its_pin = error.path().is_some_and(|at| Witness::is_at(at) && path::parent(at) == Some(entry_path));
    match (error.kind(), error.code()) {
        // Only the claim that writes an entry's data back is large.
        (ErrorKind::TooLarge { .. }, _) => true,
        (ErrorKind::ReplyTooLarge { .. } | ErrorKind::LostRepeatedly { .. }, _) | (_, Some(ErrorCode::NotEmpty)) => {
            is_about_entry
        }
        // The entry's own ACL decides about the delete of its pin.
        (_, Some(ErrorCode::NoAuth)) if is_about_its_pin => true,
        // The parent's ACL decides about a delete.
        (_, Some(ErrorCode::NoAuth)) => is_about_entry && error.operation() != Some(OpCode::Delete.call_name()),
        _ => false,
    }
}
