//! Takes an item from a long queue, whose child list the client caches and updates by a watch.
//!
//! Each child is an *entry*, the node that stores an item. The cached list may lag behind. Suppose
//! that a producer has just created the urgent entry A, but the list still begins with B. The
//! consumer reads B, and the watch event for A arrives before the reply. A has then *overtaken* B,
//! so the consumer leaves B in the queue and chooses again.

use std::time::Duration;

use super::{NextStep, Search, Store, TakeOptions, Taken, WaitLimit, one_entry::TakeOutcome};
use crate::{
    client::Error,
    recipes::{queue::entries::list_cache::choose::Choice, support::session::ErrorClass},
};

/// How long to wait if no entry of a delay queue is due yet.
pub(super) struct Wait {
    until_due: Duration,
    /// The list's count of added entries. The wait ends early if it changes.
    insertions: u64,
}

impl Store {
    /// Takes an item. If none is due, waits until it is worth trying again.
    pub(super) async fn take_or_wait_cached(
        &self,
        options: &TakeOptions,
        limit: &mut WaitLimit,
    ) -> Result<NextStep, Error> {
        match self.take_from_cached_list(options, limit).await? {
            Search::Taken(taken) => Ok(NextStep::Return(taken)),
            Search::TimedOut => Ok(NextStep::ReturnNothing),
            Search::ListAgain => Ok(NextStep::Retry),
            Search::NoneDue(Wait { until_due, insertions }) => {
                let inserted = self.list_cache.wait_for_insertion(insertions);
                self.wait_until_changed_or_due(inserted, Some(until_due), limit).await
            }
        }
    }

    /// Tries the due entries until it gets an item. Does not wait for others.
    pub(super) async fn take_from_cached_list(
        &self,
        options: &TakeOptions,
        wait_limit: &mut WaitLimit,
    ) -> Result<Search<Wait>, Error> {
        // A random pick among several entries promises no order, so overtaking does not matter.
        let mut checks_overtaking = options.head_candidates <= 1;
        loop {
            // The entry leaves the cached list. Dropping `chosen` without `mark_gone` puts it back.
            let chosen = match self.choose_from_cached_list(options.head_candidates, |entry| options.until_due(entry)) {
                Choice::Entry(chosen) => chosen,
                Choice::NotDue { until_due, insertions } => {
                    return Ok(Search::NoneDue(Wait { until_due, insertions }));
                }
                Choice::NoList => return Ok(Search::ListAgain),
            };
            let is_overtaken = || checks_overtaking && chosen.is_overtaken();
            match self.take_entry_unless(chosen.session(), chosen.name(), wait_limit, is_overtaken).await {
                Ok(TakeOutcome::Taken(item)) => {
                    chosen.mark_gone();
                    return Ok(Search::Taken(Taken::Item(item)));
                }
                // The delete may not have been applied, so let the entry return to the list.
                Ok(TakeOutcome::Unknown(item)) => return Ok(Search::Taken(Taken::Unknown(item))),
                Ok(TakeOutcome::Gone) => chosen.mark_gone(),
                Ok(TakeOutcome::Overtaken) => {}
                Ok(TakeOutcome::TimedOut) => return Ok(Search::TimedOut),
                Err(error) if ErrorClass::of(&error) == ErrorClass::SessionOver => {
                    // The watch has ended with the session, so the list gets no more updates.
                    self.list_cache.drop_cached_list();
                    return Ok(Search::ListAgain);
                }
                Err(error) => return Err(error),
            }
            // Check only once. Watch events precede replies, so after one read the list has every
            // entry that existed when the take began. Newer entries need not go first.
            checks_overtaking = false;
        }
    }
}
