//! Starts the cached list of a long queue, and drops it when it is unused.
//!
//! A consumer that drains 10,000 items, and lists the queue before each take, receives 50 million
//! names. So the client lists a long queue once, and keeps that child list up to date with a
//! recursive watch.
//!
//! With the default threshold of 100 entries:
//!
//! 1. A take lists the queue, and notes that it has more than 100 entries.
//! 2. The next take sets the watch, lists the queue once more, and keeps the result.
//! 3. Later takes choose their entries from the cached list.
//! 4. The client drops the list and its watch when at most 50 entries are left, or when no take has
//!    used it for [`IDLE_CHECK_INTERVAL`]. Stopping at half the threshold keeps a queue of about
//!    100 entries from starting and dropping a list all the time.
//!
//! Servers withhold the events of entries that the client may not read. So a background task also
//! polls the queue's `cversion`. If that shows more changes than there were events, the task drops
//! the list.

use core::{pin::pin, time::Duration};
use std::sync::{Arc, Weak};

use super::{
    ListCache,
    list::{CachedList, InitialListing},
};
use crate::{
    SessionId,
    client::{Background, Error},
    code::{AddWatchMode, ErrorCode},
    recipes::{
        queue::entries::store::{Store, in_one_session},
        support::{
            futures::{BoxFuture, first, join},
            recheck::next_check,
            session::{ErrorClass, is_temporary_refusal, wait_for_close, wait_if_retryable_in_session},
        },
    },
};

/// How often the background task checks whether the list is still used. Long enough for a busy
/// consumer to take again, and short enough that an idle one soon stops receiving events.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

impl Store {
    /// Prepares the cached list for a take. Returns false if there is none, so that the take must
    /// list the queue itself.
    ///
    /// Reuses the current list, or drops it if it has become short. Starts a new one if the queue
    /// was long when it was last listed.
    ///
    /// # Errors
    ///
    /// When the client has ended, or the server refuses to list the queue.
    pub(crate) async fn prepare_cached_list(&self) -> Result<bool, Error> {
        let cached_len = self.list_cache.with_updated_list(|list| list.entries.len());
        if cached_len.is_some_and(|entries| self.is_worth_keeping(entries)) {
            return Ok(true);
        }
        self.list_cache.drop_cached_list();
        if !self.list_cache.lock().was_long {
            return Ok(false);
        }
        let (_session, is_cached) = in_one_session(&self.client, |session| self.start_cached_list(session)).await?;
        Ok(is_cached)
    }

    /// Uses half the threshold, so that a queue near it does not keep starting and dropping lists.
    fn is_worth_keeping(&self, entries: usize) -> bool {
        entries > self.cache_list_above / 2
    }

    /// Watches and lists the queue, and keeps the list. Returns false if the queue cannot be
    /// watched, or is no longer long enough.
    fn start_cached_list(&self, session: SessionId) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            if self.list_cache.lock().session_without_recursive_watches == Some(session) {
                return Ok(false);
            }
            let Some(listing) = self.watch_recursively_and_list(session).await? else { return Ok(false) };
            let list = CachedList::new(self, session, listing);
            self.list_cache.set_listed_length(list.entries.len(), self.cache_list_above);
            if !self.is_worth_keeping(list.entries.len()) {
                return Ok(false);
            }
            self.install_cached_list(list);
            Ok(true)
        })
    }

    /// Sets the recursive watch and lists the queue, in one round trip. Returns `None` if the
    /// queue's node is missing, or the server does not set the watch.
    async fn watch_recursively_and_list(&self, session: SessionId) -> Result<Option<InitialListing>, Error> {
        loop {
            // The watch goes first, so that an entry that is created between the two is not missed.
            let watch = self.client.add_watch(&self.path, AddWatchMode::PersistentRecursive).in_session(session);
            let list = self.client.get_children(&self.path).in_session(session);
            match join(watch.into_future(), list.into_future()).await {
                (Ok(watcher), Ok((names, stat))) => {
                    return Ok(Some(InitialListing { watcher, names, cversion: stat.cversion }));
                }
                // A queue without a node is empty.
                (_, Err(Error::Server(ErrorCode::NoNode))) => {
                    self.list_cache.set_listed_length(0, self.cache_list_above);
                    return Ok(None);
                }
                // A refusal, such as by an ACL, may be temporary. The next take tries again.
                (Err(error), _) if is_temporary_refusal(&error) => return Ok(None),
                // Any other error that a retry cannot fix counts as a server without recursive
                // watches. The client does not ask again in this session.
                (Err(error @ Error::Server(_)), _) if ErrorClass::of(&error) == ErrorClass::Definite => {
                    self.list_cache.lock().session_without_recursive_watches = Some(session);
                    return Ok(None);
                }
                // Retries after a connection loss or throttling, and returns any other error.
                (Err(error), _) | (_, Err(error)) => wait_if_retryable_in_session(&self.client, error).await?,
            }
        }
    }

    /// Makes `list` the cached list of this queue and its clones, and starts the background task
    /// unless it is running.
    fn install_cached_list(&self, mut list: CachedList) {
        let listed_cversion = list.expected_cversion;

        let mut state = self.list_cache.lock();
        state.last_generation += 1;
        list.generation = state.last_generation;
        // A concurrent take may have installed a list meanwhile.
        let previous_list = state.list.replace(list);
        let needs_task = !state.has_background_task;
        state.has_background_task = true;
        drop(state);
        // Dropping a watcher calls the client, so the lock must be released first.
        self.list_cache.discard(previous_list);

        self.apply_early_events(listed_cversion);
        if needs_task {
            self.spawn_background_task();
        }
    }

    /// Applies the events that have arrived while the list was being started, without counting them
    /// in `expected_cversion`, the `cversion` that the server should have.
    ///
    /// The watch was set before the listing, so `listed_cversion` may already include an event's
    /// change. Counting that change twice would hide a missed event later.
    ///
    /// If the change came after the listing, `expected_cversion` is now too low. At worst, the
    /// background task then drops a correct list, and the next take lists again.
    fn apply_early_events(&self, listed_cversion: i32) {
        // `with_updated_list` applies and counts the events. The closure undoes the counting.
        self.list_cache.with_updated_list(|list| list.expected_cversion = listed_cversion);
    }

    fn spawn_background_task(&self) {
        let list_cache = Arc::downgrade(&self.list_cache);
        let path = self.path.clone();
        self.client.spawn(|client| async move {
            first! {
                () = drop_list_when_unused(&client, &list_cache) => {},
                () = check_for_missed_events(&client, &list_cache, &path) => {},
            }
        });
    }
}

/// Waits until the cached list is unused, and drops it, so that the server stops sending events.
/// Also returns when the client closes, or the queue and all its clones are dropped.
async fn drop_list_when_unused(client: &Background, list_cache: &Weak<ListCache>) {
    let mut closing = pin!(wait_for_close(client));
    loop {
        let has_client_ended = first! {
            () = &mut closing => true,
            slept = client.sleep(IDLE_CHECK_INTERVAL) => slept.is_err(),
        };
        if has_client_ended {
            return;
        }
        let Some(list_cache) = list_cache.upgrade() else { return };
        let is_still_cached = list_cache.keep_only_if_used();
        if !is_still_cached {
            return;
        }
    }
}

/// Periodically reads the `Stat` of the queue's node, and drops the cached list if it has missed a
/// change. Never returns.
async fn check_for_missed_events(client: &Background, list_cache: &Weak<ListCache>, path: &str) {
    loop {
        // `next_check` sleeps before each read, so repeated errors do not make this loop spin.
        let Ok(stat) = next_check(client, path).await else { continue };
        if let Some(list_cache) = list_cache.upgrade() {
            list_cache.drop_list_if_outdated(stat);
        }
    }
}
