//! Warns of ignored children that are named like the contenders of another layout or recipe.
//!
//! A number at the end of a name is not enough: `/locks/order-0000000042` may be the path of
//! another lock. So only the names that known libraries use count.

use core::cell::Cell;

use super::{Contender, ContenderQueue, Number};
use crate::{client::for_recipes::Skip, recipes::support::report::Report, request::Children};

/// Parses a child list, and notes on the way what the ignored names look like.
///
/// The notes are in cells, because the functions that order contenders clone their iterator.
pub(crate) struct ChildScan<'q, 'a> {
    queue: &'q ContenderQueue,
    names: &'a Children,
    /// The first ignored name that a known library uses, and what would recognize it.
    foreign: Cell<Option<(&'a str, &'static str)>>,
    /// An ignored name that has an unknown prefix before a sequence number.
    numbered: Cell<Option<&'a str>>,
    has_leases: Cell<bool>,
    /// Whether an ignored name is neither `leases` nor `locks`.
    has_other_name: Cell<bool>,
}

impl<'q, 'a> ChildScan<'q, 'a> {
    pub(crate) fn new(queue: &'q ContenderQueue, names: &'a Children) -> Self {
        Self {
            queue,
            names,
            foreign: Cell::new(None),
            numbered: Cell::new(None),
            has_leases: Cell::new(false),
            has_other_name: Cell::new(false),
        }
    }

    /// Returns the contenders. The warnings cover only the names that this iterator has passed.
    pub(crate) fn contenders(&self) -> impl Iterator<Item = Contender<'a>> + Clone {
        self.names.iter().filter_map(|name| {
            let contender = (self.queue.naming.parse)(name);
            if contender.is_none() {
                self.note_ignored(name);
            }
            contender
        })
    }

    #[cold]
    fn note_ignored(&self, name: &'a str) {
        if self.foreign.get().is_some() {
            return;
        }
        match name {
            "leases" => self.has_leases.set(true),
            "locks" => {}
            _ => self.has_other_name.set(true),
        }
        let Some(prefix) = prefix_of(name) else { return };
        match recognized_by(prefix) {
            Some(recipe) => self.foreign.set(Some((name, recipe))),
            None => self.numbered.set(Some(name)),
        }
    }

    pub(crate) fn warn_of_foreign_contender(&self) {
        if let Some((name, recipe)) = self.foreign.get() {
            self.warn_of(name, recipe);
        } else if self.has_leases.get() && !self.has_other_name.get() {
            // Curator's `InterProcessSemaphoreMutex` has only `leases` and `locks`. The server
            // deletes `locks` while no client waits.
            self.warn_of("leases", "Semaphore");
        }
    }

    /// Warns for an observer that has found no participant. Every system has its own names, so any
    /// prefix before a sequence number counts here.
    pub(crate) fn warn_of_unseen_leader(&self) {
        if let Some((name, recipe)) = self.foreign.get() {
            self.warn_of(name, recipe);
        } else if let Some(name) = self.numbered.get() {
            self.warn_of(name, "LeaderObserver::any_names");
        }
    }

    fn warn_of(&self, child: &str, recognized_by: &'static str) {
        let ContenderQueue { client, path, .. } = self.queue;
        if client.note_skip(Skip::ForeignContender, path) {
            Report::ForeignContender { child: child.into(), recognized_by }.emit(client, path);
        }
    }
}

/// Returns what precedes the sequence number in `name`. `None` for a bare or longer number.
fn prefix_of(name: &str) -> Option<&str> {
    let (prefix, number) = name.split_at_checked(name.len().checked_sub(10)?)?;
    Number::parse(number)?;
    prefix.ends_with(|last: char| !last.is_ascii_digit()).then_some(prefix)
}

/// Returns the recipe or option that counts nodes with this prefix, if a known library uses it.
fn recognized_by(prefix: &str) -> Option<&'static str> {
    let ends_with_word = |word| prefix.strip_suffix(word).is_some_and(|rest| rest.is_empty() || rest.ends_with('-'));
    // ZooKeeper's `WriteLock` uses `x-<session id>-`.
    let session = prefix.strip_prefix("x-").and_then(|rest| rest.strip_suffix('-'));
    if ends_with_word("lock-") {
        Some("ElectionLayout::CuratorSelector, or Lock")
    } else if ends_with_word("latch-") {
        Some("ElectionLayout::Curator")
    } else if prefix.ends_with("__lock__") {
        Some("ElectionLayout::Kazoo")
    } else if ["__READ__", "__WRIT__", "__rlock__"].iter().any(|marker| prefix.ends_with(marker)) {
        Some("RwLock")
    } else if session.is_some_and(|id| id.parse::<i64>().is_ok()) {
        Some("node_prefix with x-, or LeaderObserver::any_names")
    } else if ends_with_word("n_") {
        // ZooKeeper's `LeaderElectionSupport`.
        Some("node_prefix with n_, or LeaderObserver::any_names")
    } else {
        None
    }
}
