//! Begins to keep the list of a long queue, and chooses entries from it.

use core::{pin::pin, time::Duration};
use std::{
    collections::BTreeSet,
    sync::{Arc, Weak},
};

use super::{Backlog, Choice, Chosen, KEEP, List, Place};
use crate::{
    SessionId,
    client::{Background, Error},
    code::{AddWatchMode, ErrorCode},
    recipes::{
        queue::entries::{
            name_format::Entry,
            store::{Store, in_one_session, random_below},
        },
        support::{
            futures::{BoxFuture, first, join},
            recheck::next_check,
            session::{ErrorClass, is_refusal, recover_in_session, wait_for_close},
        },
    },
};

impl Store {
    /// Returns whether a list is kept. Begins to keep one if the queue was long the last time.
    ///
    /// # Errors
    ///
    /// When the client has ended, or the server refuses.
    pub(crate) async fn keeps_list(&self) -> Result<bool, Error> {
        if self.backlog.with_list(|list| list.entries.len()).is_some_and(|entries| entries > self.long / 2) {
            return Ok(true);
        }
        self.backlog.forget();
        if !self.backlog.lock().is_long {
            return Ok(false);
        }
        in_one_session(&self.client, |session| self.keep_list(session)).await.map(|(_, is_kept)| is_kept)
    }

    fn keep_list(&self, session: SessionId) -> BoxFuture<'_, Result<bool, Error>> {
        Box::pin(async move {
            if self.backlog.lock().unsupported == Some(session) {
                return Ok(false);
            }
            let (watcher, names, stat) = loop {
                // The watch first, so that no entry is missed between the two.
                let watch = self.client.add_watch(&self.path, AddWatchMode::PersistentRecursive).in_session(session);
                let list = self.client.get_children(&self.path).in_session(session);
                match join(watch.into_future(), list.into_future()).await {
                    (Ok(watcher), Ok((names, stat))) => break (watcher, names, stat),
                    (_, Err(Error::Server(ErrorCode::NoNode))) => {
                        self.backlog.note_length(0, self.long);
                        return Ok(false);
                    }
                    // The next take asks again.
                    (Err(error), _) if is_refusal(&error) => return Ok(false),
                    (Err(error @ Error::Server(_)), _) if ErrorClass::of(&error) == ErrorClass::Definite => {
                        self.backlog.lock().unsupported = Some(session);
                        return Ok(false);
                    }
                    (Err(error), _) | (_, Err(error)) => recover_in_session(&self.client, error).await?,
                }
            };
            let mut list = List {
                id: 0,
                session,
                watcher,
                path: self.path.clone(),
                form: self.form,
                reference: None,
                entries: BTreeSet::new(),
                by_id: BTreeSet::new(),
                arrivals: 0,
                reported_cversion: stat.cversion,
                is_used: true,
            };
            let entries = || names.iter().filter_map(|name| self.form.entry(name));
            list.reference = entries().next().map(|entry| entry.number());
            for entry in entries() {
                let place = list.place(&entry);
                list.insert(place);
            }
            let is_long = list.entries.len() > self.long / 2;
            self.backlog.note_length(list.entries.len(), self.long);
            if !is_long {
                return Ok(false);
            }
            let (former, is_supervised) = {
                let mut state = self.backlog.lock();
                state.lists += 1;
                list.id = state.lists;
                (state.list.replace(list), std::mem::replace(&mut state.is_supervised, true))
            };
            self.backlog.discard(former);
            // The events that have arrived so far may be older than the list, so they do not count.
            self.backlog.with_list(|list| list.reported_cversion = stat.cversion);
            if !is_supervised {
                let backlog = Arc::downgrade(&self.backlog);
                let path = self.path.clone();
                self.client.spawn(|client| async move {
                    first! {
                        () = forget_when_unused(&client, &backlog) => {},
                        () = check(&client, &backlog, &path) => {},
                    }
                });
            }
            Ok(true)
        })
    }

    /// Chooses the entry to take next from the kept list: a random one of the first `among` that
    /// are due.
    pub(crate) fn choose(&self, among: usize, until_due: impl Fn(&Entry<'_>) -> Duration) -> Choice {
        let random = random_below(&self.client, among);
        let choice = self.backlog.with_list(|list| {
            let until_due =
                |place: &Place| self.form.entry(&place.name).map_or(Duration::ZERO, |entry| until_due(&entry));
            let first = list.entries.first()?;
            let until_first = until_due(first);
            if !until_first.is_zero() {
                return Some(Choice::NotDue { until_due: until_first, arrivals: list.arrivals });
            }
            let due = || list.entries.iter().take(among.max(1)).take_while(|place| until_due(place).is_zero());
            let place = due().nth(random % due().count().max(1))?.clone();
            list.remove(&place);
            let backlog = self.backlog.clone();
            Some(Choice::Entry(Chosen { backlog, list: list.id, session: list.session, place: Some(place) }))
        });
        choice.flatten().unwrap_or(Choice::NoList)
    }

    /// Returns the session of the kept list, and its first `few` entries that are not excluded.
    /// Returns `None` when no list is kept.
    pub(crate) fn first_kept(
        &self,
        few: usize,
        is_excluded: impl Fn(&str) -> bool,
    ) -> Option<(SessionId, Vec<Arc<str>>)> {
        self.backlog.with_list(|list| {
            let free = list.entries.iter().filter(|place| !is_excluded(&place.name));
            (list.session, free.take(few).map(|place| place.name.clone()).collect())
        })
    }
}

/// Stops keeping a list that is no longer used. Otherwise the server would go on sending events.
async fn forget_when_unused(client: &Background, backlog: &Weak<Backlog>) {
    let mut closing = pin!(wait_for_close(client));
    loop {
        let has_ended = first! {
            () = &mut closing => true,
            slept = client.sleep(KEEP) => slept.is_err(),
        };
        if has_ended || !backlog.upgrade().is_some_and(|backlog| backlog.is_still_used()) {
            return;
        }
    }
}

/// Compares the kept list with the queue's node from time to time, for ever.
async fn check(client: &Background, backlog: &Weak<Backlog>, path: &str) {
    loop {
        if let (Ok(now), Some(backlog)) = (next_check(client, path).await, backlog.upgrade()) {
            backlog.check(now);
        }
    }
}
