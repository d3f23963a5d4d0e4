//! Starts the kept list of a long queue, chooses entries from it, and drops it when it is unused.
//!
//! A consumer that drains 10,000 items, and lists the queue before each take, receives 50 million
//! names. So the client lists a long queue once, and keeps that child list up to date with a
//! recursive watch. This cache is the *kept list*.
//!
//! A [`Backlog`] holds the list behind a lock. Watch events are applied lazily:
//! [`Backlog::with_list`] applies those that have arrived, and then passes the list to a closure.
//!
//! With the default threshold of 100 entries:
//!
//! 1. A take lists the queue, and notes that it has more than 100 entries.
//! 2. The next take sets the watch, lists the queue once more, and keeps the result.
//! 3. Later takes choose their entries from the kept list.
//! 4. The client drops the list and its watch when at most 50 entries are left, or when no take has
//!    used it for [`IDLE_CHECK_INTERVAL`]. Stopping at half the threshold keeps a queue of about
//!    100 entries from starting and dropping a list all the time.
//!
//! Servers withhold the events of entries that the client may not read. To notice that, the list
//! tracks the `cversion` of the queue's node, which grows by one when a child is created or
//! deleted. Its `reported_cversion` is the listed value plus one for each such event. A background
//! task drops the list if the server's `cversion` is higher.

use core::{pin::pin, time::Duration};
use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
};

use super::{Backlog, Choice, Chosen, EntryKey, KeptList};
use crate::{
    SessionId,
    client::{Background, Error, Watcher},
    code::{AddWatchMode, ErrorCode},
    recipes::{
        queue::entries::{
            name_format::Entry,
            random::random_below,
            store::{Store, in_one_session},
        },
        support::{
            futures::{BoxFuture, first, join},
            recheck::next_check,
            session::{ErrorClass, is_refusal, recover_in_session, wait_for_close},
        },
    },
    request::Children,
};

/// The interval at which a background task drops the kept list if no take has used it since the
/// previous check. It is longer than the time between two takes of a busy consumer, and short
/// enough that an idle consumer soon stops receiving an event for each change.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The first entries of the kept list.
pub(crate) struct ListHead {
    /// The session of the kept list. The names must be used only in this session.
    pub(crate) session: SessionId,
    /// The entries' names, in queue order.
    pub(crate) names: Vec<Arc<str>>,
}

/// What the server returns to start a kept list.
struct InitialListing {
    /// The recursive watch on the queue's node.
    watcher: Watcher,
    names: Children,
    /// The `cversion` of the queue's node when it was listed.
    cversion: i32,
}

// A `Store` holds a queue's client, path and settings. An *entry* is the node of one item.
impl Store {
    /// Prepares the kept list for a take. Returns false if there is none, so that the take must
    /// list the queue itself.
    ///
    /// Reuses the current list, or drops it if it has become short. Starts a new one if the queue
    /// was long when it was last listed.
    ///
    /// # Errors
    ///
    /// When the client has ended, or the server refuses to list the queue.
    pub(crate) async fn start_or_reuse_kept_list(&self) -> Result<bool, Error> {
        let kept_entries = self.backlog.with_list(|list| list.entries.len());
        if kept_entries.is_some_and(|entries| self.is_worth_keeping(entries)) {
            return Ok(true);
        }
        self.backlog.drop_kept_list();
        if !self.backlog.lock().was_long {
            return Ok(false);
        }
        // Starts again in the next session if this one ends meanwhile.
        let (_, is_kept) = in_one_session(&self.client, |session| self.start_kept_list(session)).await?;
        Ok(is_kept)
    }

    /// Returns whether a list of this length is above half the threshold (step 4 in the module
    /// docs).
    fn is_worth_keeping(&self, entries: usize) -> bool {
        entries > self.keep_list_above / 2
    }

    /// Watches and lists the queue, and keeps the list. Returns false if the queue cannot be
    /// watched, or is no longer long enough.
    fn start_kept_list(&self, session: SessionId) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            if self.backlog.lock().session_without_recursive_watches == Some(session) {
                return Ok(false);
            }
            let Some(listing) = self.watch_recursively_and_list(session).await? else { return Ok(false) };
            let list = self.build_kept_list(session, listing);
            // Updates `was_long` for the next take.
            self.backlog.note_length(list.entries.len(), self.keep_list_above);
            if !self.is_worth_keeping(list.entries.len()) {
                return Ok(false);
            }
            self.install_kept_list(list);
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
                    self.backlog.note_length(0, self.keep_list_above);
                    return Ok(None);
                }
                // A refusal, such as by an ACL, may be temporary. The next take tries again.
                (Err(error), _) if is_refusal(&error) => return Ok(None),
                // Any other error that a retry cannot fix counts as a server without recursive
                // watches. The client does not ask again in this session.
                (Err(error @ Error::Server(_)), _) if ErrorClass::of(&error) == ErrorClass::Definite => {
                    self.backlog.lock().session_without_recursive_watches = Some(session);
                    return Ok(None);
                }
                // Retries after a connection loss or throttling, and returns any other error.
                (Err(error), _) | (_, Err(error)) => recover_in_session(&self.client, error).await?,
            }
        }
    }

    /// Sorts the listed entries into a kept list. Leaves out children that are not entries.
    fn build_kept_list(&self, session: SessionId, listing: InitialListing) -> KeptList {
        let InitialListing { watcher, names, cversion } = listing;
        let entries = || names.iter().filter_map(|name| self.name_format.entry(name));
        let mut list = KeptList {
            // `install_kept_list` assigns the generation.
            generation: 0,
            session,
            watcher,
            path: self.path.clone(),
            name_format: self.name_format,
            // Sequence numbers can wrap, so entries are sorted by their distance from the number of
            // one entry. Any entry will do.
            reference_number: entries().next().map(|entry| entry.number()),
            entries: BTreeSet::new(),
            by_id: BTreeSet::new(),
            // Counts the entries that are added later. A waiting take watches it for a change.
            arrivals: 0,
            reported_cversion: cversion,
            // A new list survives the first check for idleness.
            is_used: true,
        };
        for entry in entries() {
            let key = list.key_of(&entry);
            list.insert(key);
        }
        list
    }

    /// Makes `list` the kept list of this queue and its clones, and starts the background task
    /// unless it is running.
    fn install_kept_list(&self, mut list: KeptList) {
        let listed_cversion = list.reported_cversion;

        let mut state = self.backlog.lock();
        // Number the lists. A take that gives up its chosen entry puts it back, and must not put it
        // into a newer list.
        state.last_generation += 1;
        list.generation = state.last_generation;
        // A concurrent take may have installed a list meanwhile.
        let previous_list = state.list.replace(list);
        let needs_task = !state.has_background_task;
        // `Backlog::keep_only_if_used` clears this flag when it tells the task to end.
        state.has_background_task = true;
        drop(state);
        // Dropping a watcher calls the client, so the lock must be released first.
        self.backlog.discard(previous_list);

        self.apply_early_events(listed_cversion);
        if needs_task {
            self.spawn_background_task();
        }
    }

    /// Applies the events that have arrived while the list was being started, but leaves them out
    /// of `reported_cversion`.
    ///
    /// The watch was set before the listing, so each of these events may be older or newer than the
    /// listing. Applying an older event does no harm. But `listed_cversion` already includes it,
    /// and counting it twice would hide a missed event later. A newer event is applied and not
    /// counted: at worst, the background task drops a correct list, and the next take lists again.
    fn apply_early_events(&self, listed_cversion: i32) {
        // `with_list` applies and counts the events. The closure then resets the count.
        self.backlog.with_list(|list| list.reported_cversion = listed_cversion);
    }

    /// Spawns the task that drops the kept list when it is unused or has missed an event.
    fn spawn_background_task(&self) {
        let backlog = Arc::downgrade(&self.backlog);
        let path = self.path.clone();
        self.client.spawn(|client| async move {
            first! {
                () = drop_list_when_unused(&client, &backlog) => {},
                () = check_for_missed_events(&client, &backlog, &path) => {},
            }
        });
    }

    /// Chooses the entry to take next from the kept list: a random one of the first `among` entries
    /// that are due. `until_due` returns an entry's remaining delay, which is always zero except in
    /// a delay queue.
    ///
    /// Removes the chosen entry from the list, so that other tasks of this client choose other
    /// entries. Dropping the [`Chosen`] inserts it again.
    pub(crate) fn choose_from_kept_list(&self, among: usize, until_due: impl Fn(&Entry<'_>) -> Duration) -> Choice {
        // Drawn before `with_list`, which holds the list's lock.
        let random = random_below(&self.client, among);
        let delay_of =
            |key: &EntryKey| self.name_format.entry(&key.name).map_or(Duration::ZERO, |entry| until_due(&entry));
        let choice = self.backlog.with_list(|list| {
            let first_delay = delay_of(list.entries.first()?);
            if !first_delay.is_zero() {
                return Some(Choice::NotDue { until_due: first_delay, arrivals: list.arrivals });
            }
            let candidates = || list.entries.iter().take(among.max(1)).take_while(|key| delay_of(key).is_zero());
            let index = random % candidates().count().max(1);
            let key = candidates().nth(index)?.clone();
            list.remove(&key);
            Some(Choice::Entry(Chosen {
                backlog: self.backlog.clone(),
                generation: list.generation,
                session: list.session,
                key: Some(key),
            }))
        });
        // An empty kept list is treated like a missing one.
        choice.flatten().unwrap_or(Choice::NoList)
    }

    /// Returns the first `count` entries of the kept list, or `None` if there is no kept list.
    pub(crate) fn head_of_kept_list(&self, count: usize) -> Option<ListHead> {
        self.head_of_kept_list_except(count, |_| false)
    }

    /// Like [`head_of_kept_list`](Self::head_of_kept_list), but skips the excluded names.
    pub(crate) fn head_of_kept_list_except(
        &self,
        count: usize,
        is_excluded: impl Fn(&str) -> bool,
    ) -> Option<ListHead> {
        self.backlog.with_list(|list| {
            let included = list.entries.iter().filter(|key| !is_excluded(&key.name));
            let names = included.take(count).map(|key| key.name.clone()).collect();
            ListHead { session: list.session, names }
        })
    }
}

/// Waits until the kept list is unused, and drops it, so that the server stops sending events. Also
/// returns when the client closes, or the queue and all its clones are dropped.
async fn drop_list_when_unused(client: &Background, backlog: &Weak<Backlog>) {
    let mut closing = pin!(wait_for_close(client));
    loop {
        let has_client_ended = first! {
            () = &mut closing => true,
            slept = client.sleep(IDLE_CHECK_INTERVAL) => slept.is_err(),
        };
        if has_client_ended {
            return;
        }
        let Some(backlog) = backlog.upgrade() else { return };
        let is_still_kept = backlog.keep_only_if_used();
        if !is_still_kept {
            return;
        }
    }
}

/// Periodically reads the `Stat` of the queue's node, and drops the kept list if it has missed a
/// change. Never returns.
async fn check_for_missed_events(client: &Background, backlog: &Weak<Backlog>, path: &str) {
    loop {
        // `next_check` sleeps before each read, so repeated errors do not make this loop spin.
        let Ok(stat) = next_check(client, path).await else { continue };
        if let Some(backlog) = backlog.upgrade() {
            backlog.drop_list_if_outdated(stat);
        }
    }
}
