//! Takes an *entry* (the node of an item) from a short queue, by listing its children each time.
//! In a delay queue, an entry is *due* once its time has come. In other queues, it always is.

use std::time::Duration;

use super::{NextStep, Search, Store, TakeOptions, Taken, WaitLimit, Waited, one_entry::TakeOutcome};
use crate::{
    SessionId,
    client::Error,
    recipes::{
        queue::entries::{
            random::with_random_start,
            store::{WatchedChildren, in_one_session},
        },
        support::session::ErrorClass,
    },
};

/// Why no entry can be taken now.
pub(super) enum Unavailable {
    QueueIsEmpty,
    FirstIsDueIn(Duration),
}

impl Store {
    pub(super) async fn take_or_wait_uncached(
        &self,
        options: &TakeOptions,
        limit: &mut WaitLimit,
    ) -> Result<NextStep, Error> {
        let list = in_one_session(&self.client, |session| self.list_and_watch(session, &self.path));
        let (session, WatchedChildren { names, mut watcher }) = match limit.timeout(list).await {
            Waited::Ready(listed) => listed?,
            Waited::TimedOut => return Ok(NextStep::ReturnNothing),
            Waited::DriverGone(error) => return Err(error),
        };
        let until_due = match self.take_from_child_list(session, names.iter(), options, limit).await? {
            Search::Taken(taken) => return Ok(NextStep::Return(taken)),
            Search::TimedOut => return Ok(NextStep::ReturnNothing),
            Search::ListAgain => return Ok(NextStep::Retry),
            Search::NoneDue(Unavailable::QueueIsEmpty) => None,
            Search::NoneDue(Unavailable::FirstIsDueIn(time)) => Some(time),
        };
        self.wait_until_changed_or_due(watcher.changed(), until_due, limit).await
    }

    /// Takes one of the entries `names`, which were listed in `session`.
    pub(super) async fn take_from_child_list(
        &self,
        session: SessionId,
        names: impl Iterator<Item = &str>,
        options: &TakeOptions,
        wait_limit: &mut WaitLimit,
    ) -> Result<Search<Unavailable>, Error> {
        let entries = self.name_format.parse_sorted(names);
        // If the queue has become long, later takes use a cached list.
        self.list_cache.set_listed_length(entries.len(), self.cache_list_above);
        let Some(first) = entries.first() else { return Ok(Search::NoneDue(Unavailable::QueueIsEmpty)) };
        let until_due = options.until_due(first);
        if !until_due.is_zero() {
            return Ok(Search::NoneDue(Unavailable::FirstIsDueIn(until_due)));
        }
        let due_count = entries.partition_point(|entry| options.until_due(entry).is_zero());
        // Start at a random entry near the head, so that consumers collide less often.
        for entry in with_random_start(&self.client, &entries[..due_count], options.head_candidates) {
            let is_overtaken = || false; // Only a cached list can tell.
            match self.take_entry_unless(session, entry.name, wait_limit, is_overtaken).await {
                Ok(TakeOutcome::Taken(item)) => return Ok(Search::Taken(Taken::Item(item))),
                // This consumer may have deleted the entry, so skipping it could lose the item.
                Ok(TakeOutcome::Unknown(item)) => return Ok(Search::Taken(Taken::Unknown(item))),
                Ok(TakeOutcome::Gone) if self.should_replace_stale_list(session) => return Ok(Search::ListAgain),
                Ok(TakeOutcome::Gone | TakeOutcome::Overtaken) => {}
                Ok(TakeOutcome::TimedOut) => return Ok(Search::TimedOut),
                Err(error) if ErrorClass::of(&error) == ErrorClass::SessionOver => return Ok(Search::ListAgain),
                Err(error) => return Err(error),
            }
        }
        Ok(Search::ListAgain)
    }

    /// Another consumer has taken a listed entry, so the list is stale. Returns whether to list
    /// again, instead of trying the next entry.
    fn should_replace_stale_list(&self, session: SessionId) -> bool {
        if self.name_format.allows_overtaking() {
            return true;
        }
        // In a long queue, this consumer could fall behind, because each entry that is gone costs
        // it a round trip. Its next list is cached, and watch events remove such entries from it.
        self.list_cache.will_start_caching(session)
    }
}
