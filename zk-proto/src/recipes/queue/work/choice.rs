//! Decides which of the free entries a worker tries next.
//!
//! If 20 workers all try the first entry, 19 of them waste a write. So each worker picks at random
//! from a window of entries at the head of the queue. The window starts at one entry, which keeps
//! the exact order. It doubles when the worker loses a race, and shrinks with each win.
//!
//! The tasks of one worker do not race at all, because each reserves the entry that it picks. No
//! guarantee depends on any of this: claims alone decide which worker gets an item.

use core::time::Duration;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use super::raw::RawQueue;
use crate::{
    Instant, SessionId,
    recipes::queue::entries::{item::Item, random::random_below},
};

/// The default of `among`, which is the limit of the window.
pub(super) const MAX_WINDOW: usize = 1_024;

/// Each win takes this fraction off the window. A worker then loses about one race in 23.
const SHRINK_DIVISOR: usize = 32;

/// How long a listing of the claims may stand in for a new one. An item that becomes free can be
/// overlooked for as long.
const CLAIMS_LIFETIME: Duration = Duration::from_secs(1);

/// A list of more claims than this is too long to read for each take.
const MANY_CLAIMS: usize = 100;

/// What a worker knows about its own tasks and the other workers.
#[derive(Debug, Default)]
pub(super) struct Choice(Mutex<Knowledge>);

#[derive(Debug, Default)]
struct Knowledge {
    /// How many entries the window has beyond the first.
    spread: usize,
    /// The entries that tasks of this worker are claiming or holding, and how many tasks each.
    reserved: BTreeMap<Arc<str>, u32>,
    /// The entries that other workers held at the last listing, or have won since.
    foreign_claims: BTreeSet<Arc<str>>,
    /// `None` if the worker must list the claims before it picks again.
    listed_at: Option<Instant>,
}

impl Choice {
    fn lock(&self) -> MutexGuard<'_, Knowledge> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn window(&self, limit: usize) -> usize {
        limit.min(self.lock().spread + 1)
    }

    pub(super) fn reserve(self: &Arc<Self>, name: Arc<str>) -> Reservation {
        *self.lock().reserved.entry(name.clone()).or_default() += 1;
        Reservation { choice: self.clone(), name }
    }

    pub(super) fn is_reserved(&self, name: &str) -> bool {
        self.lock().reserved.contains_key(name)
    }

    pub(super) fn seems_taken(&self, name: &str) -> bool {
        let known = self.lock();
        known.reserved.contains_key(name) || known.foreign_claims.contains(name)
    }

    pub(super) fn note_claims(&self, claims: &BTreeSet<&str>, now: Instant) {
        let mut known = self.lock();
        let foreign = claims.iter().filter(|name| !known.reserved.contains_key(**name));
        known.foreign_claims = foreign.map(|name| Arc::from(*name)).collect();
        known.listed_at = Some(now);
    }

    pub(super) fn forget_claims(&self) {
        self.lock().listed_at = None;
    }

    /// Returns whether the worker may pick without listing the claims.
    pub(super) fn knows_claims(&self, limit: usize, now: Instant) -> bool {
        let known = self.lock();
        let Some(listed_at) = known.listed_at else { return false };
        // Skipping an entry that is free by now breaks the exact order.
        let may_skip = limit > 1 && (known.spread > 0 || known.foreign_claims.len() > MANY_CLAIMS);
        known.foreign_claims.is_empty() || (may_skip && now.saturating_since(listed_at) < CLAIMS_LIFETIME)
    }

    pub(super) fn note_win(&self) {
        let mut known = self.lock();
        known.spread -= known.spread.div_ceil(SHRINK_DIVISOR);
    }

    pub(super) fn note_loss(&self, candidate: &Candidate) {
        let mut known = self.lock();
        known.foreign_claims.insert(candidate.reservation.name.clone());
        match candidate.window_after_loss {
            // Attempts that were picked together widen the window only once.
            Some(window) => known.spread = known.spread.max(window - 1),
            None => known.listed_at = None,
        }
    }
}

/// Keeps the worker's other tasks away from an entry, until it is dropped.
#[derive(Debug)]
pub(super) struct Reservation {
    choice: Arc<Choice>,
    name: Arc<str>,
}

impl Reservation {
    pub(super) fn name(&self) -> &str {
        &self.name
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut known = self.choice.lock();
        let Some(tasks) = known.reserved.get_mut(&self.name) else { return };
        *tasks -= 1;
        if *tasks == 0 {
            known.reserved.remove(&self.name);
        }
    }
}

/// How a worker has learned that entries are free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// It has listed the entries and the claims.
    BothLists,
    /// It has listed the claims, and has a cached list of the entries.
    ClaimList,
    /// It has sent no request, so an entry may be claimed, or a more urgent one be missing.
    Memory,
}

/// The free entries at the head of the queue.
#[derive(Debug)]
pub(super) struct FreeEntries {
    /// The session in which they were listed. The worker must claim in the same session.
    pub(super) session: SessionId,
    /// In queue order.
    pub(super) names: Vec<Arc<str>>,
    pub(super) source: Source,
}

impl FreeEntries {
    /// Removes a random one of the entries in the window, and reserves it.
    pub(super) fn pick(&mut self, queue: &RawQueue) -> Option<Candidate> {
        let choice = &queue.worker.choice;
        let window = choice.window(queue.max_window);
        let label = |name: &str| queue.store.name_format.parse(name).map(|entry| entry.sort_key(None));
        let first = label(self.names.first()?);
        let of_first_priority = self.names[..window.min(self.names.len())].partition_point(|name| label(name) == first);
        let name = self.names.remove(random_below(&queue.store.client, of_first_priority));

        // A worker that is alone can fail at the claim of a delivery that it has just dropped.
        let is_race = self.source != Source::Memory || window > 1;
        let is_avoidable = is_race && !self.names.is_empty() && !choice.is_reserved(&name);
        Some(Candidate {
            session: self.session,
            reservation: choice.reserve(name),
            source: self.source,
            window_after_loss: is_avoidable.then(|| window.saturating_mul(2).min(queue.max_window)),
            item: None,
        })
    }
}

/// An entry that a task is about to claim.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) session: SessionId,
    pub(super) reservation: Reservation,
    pub(super) source: Source,
    /// `None` if a lost race would be no reason for a wider window.
    window_after_loss: Option<usize>,
    /// Set once the entry was read for a counted claim.
    pub(super) item: Option<Box<Item>>,
}

impl Candidate {
    pub(super) fn name(&self) -> &str {
        self.reservation.name()
    }
}
