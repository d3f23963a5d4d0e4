//! Chooses the entries that a worker tries to claim.
//!
//! | the worker expects | it sends | round trips |
//! |---|---|---|
//! | few claims, in a queue whose list it keeps | claim and read | 1 |
//! | to win | the list of claims; claim and read | 2 |
//! | to compete for the first entries | the list of claims; a [flight](super::flight); the read | 3 |
//!
//! Tasks of one client compete like other workers. If they left each other entries, a task would
//! overtake one whose claim is throttled.

use std::collections::BTreeSet;

use super::{
    super::entries::{name_format::Entry, store::shuffled},
    Delivery, WorkQueue,
    claim::{ClaimTarget, Claimed},
    finish::Disposition,
    flight::{Flight, claim_first},
    pace::MAX_WIDTH,
};
use crate::{
    SessionId,
    client::Error,
    code::ErrorCode,
    recipes::{
        lock::LockGuard,
        pause::{after_throttling, jittered},
        session::ErrorClass,
    },
    request::Children,
};

/// How many entries of a kept list are tried before the claims are listed again.
const FEW: usize = 2 * MAX_WIDTH;

/// How many entries are tried without a list of the claims.
const GUESSES: usize = 2;

/// The result of looking for an entry to claim.
pub(super) enum Search {
    Delivery(Box<Delivery>),
    /// The lists are outdated.
    Stale,
    /// All entries are claimed, or there are none.
    Nothing {
        /// How many entries had come to the kept list by then.
        arrivals: u64,
    },
}

/// The result of one attempt, for one entry or several.
enum Attempt {
    Won(Box<Delivery>),
    /// The worker can go on with the entries behind these.
    Lost,
    Stale,
}

impl WorkQueue {
    /// Claims one of the first entries of the kept list without listing the claims, if that is
    /// likely to succeed. It skips no entry for a claim that may have ended.
    pub(super) async fn claim_unlisted(&self) -> Result<Option<Delivery>, Error> {
        let (store, among) = (&self.store, self.among.max(1));
        // A claim that is counted cannot be given back without a trace.
        if self.most_claims.is_some() || !self.pace.expects_free(among) {
            return Ok(None);
        }
        let first = || store.first_kept(among, |_| false);
        let Some((session, names, _)) = first() else { return Ok(None) };
        let entries: Vec<_> = names.iter().filter_map(|name| store.form.entry(name)).collect();
        for entry in shuffled(&store.client, &entries, among).take(GUESSES) {
            let delivery = match self.claim(session, entry.name, true).await {
                Ok(Some(delivery)) => delivery,
                Ok(None) => continue,
                Err(error) if ErrorClass::of(&error) == ErrorClass::SessionOver => break,
                Err(error) => return Err(error),
            };
            // Only after a reply does the kept list have all that was put before this take began.
            if first().is_some_and(|(_, names, _)| names.iter().any(|name| **name == *entry.name)) {
                return Ok(Some(delivery));
            }
            delivery.nack_unlimited().await?;
            break;
        }
        self.pace.note_claims(None);
        Ok(None)
    }

    /// Claims one of the listed entries that are not claimed.
    pub(super) async fn claim_listed(
        &self,
        session: SessionId,
        entries: &Children,
        claims: Option<&Children>,
    ) -> Result<Search, Error> {
        let claimed = self.claimed(claims);
        let store = &self.store;
        let all = store.form.in_order(entries.iter());
        store.backlog.note_length(all.len(), store.long);
        let free: Vec<_> = all.into_iter().filter(|entry| !claimed.contains(entry.name)).collect();
        self.claim_one(session, &free, 0).await
    }

    /// Claims one of the first entries of the kept list that are not claimed.
    pub(super) async fn claim_kept(&self, session: SessionId, claims: Option<&Children>) -> Result<Search, Error> {
        let claimed = self.claimed(claims);
        let store = &self.store;
        let first = store.first_kept(self.among.max(FEW), |name| claimed.contains(name));
        let Some((kept_in, names, arrivals)) = first else { return Ok(Search::Stale) };
        if kept_in != session {
            store.backlog.forget();
            return Ok(Search::Stale);
        }
        let free: Vec<_> = names.iter().filter_map(|name| store.form.entry(name)).collect();
        self.claim_one(session, &free, arrivals).await
    }

    fn claimed<'a>(&self, claims: Option<&'a Children>) -> BTreeSet<&'a str> {
        let claimed: BTreeSet<_> = claims.into_iter().flat_map(Children::iter).collect();
        self.pace.note_claims(Some(claimed.len()));
        claimed
    }

    /// Claims one of these entries, which were not claimed when the claims were listed.
    async fn claim_one(&self, session: SessionId, free: &[Entry<'_>], arrivals: u64) -> Result<Search, Error> {
        if free.is_empty() {
            return Ok(Search::Nothing { arrivals });
        }
        let names: Vec<_> = shuffled(&self.store.client, free, self.among).map(|entry| entry.name).collect();
        let mut rest = &names[..];
        while !rest.is_empty() {
            let (next, later) = rest.split_at(self.width().min(rest.len()));
            rest = later;
            match self.attempt(session, next, !later.is_empty()).await {
                Ok(Attempt::Won(delivery)) if self.is_too_often(&delivery) => {
                    // In any case, the claim is gone, or the item is.
                    _ = delivery.finish(Disposition::Move { to: &self.dead_letters().store.path }).await?;
                }
                Ok(Attempt::Won(delivery)) => return Ok(Search::Delivery(delivery)),
                Ok(Attempt::Lost) => {}
                Ok(Attempt::Stale) => break,
                Err(error) if ErrorClass::of(&error) == ErrorClass::SessionOver => break,
                Err(error) => return Err(error),
            }
        }
        // An entry that was claimed when the claims were listed may be free by now.
        Ok(Search::Stale)
    }

    /// Returns whether this queue ever sends flights. Workers that choose at random do not need
    /// them, and a counted claim needs the entry's data.
    fn uses_flights(&self) -> bool {
        self.among <= 1 && self.most_claims.is_none()
    }

    /// Returns how many entries the next attempt is for.
    fn width(&self) -> usize {
        let client = &self.store.client;
        // Markers that the server does not let the client delete must not pile up.
        if self.uses_flights() && !client.has_undeleted_nodes() { self.pace.width(client.driver_time()) } else { 1 }
    }

    /// Claims the first free one of these entries.
    async fn attempt(&self, session: SessionId, names: &[&str], has_more: bool) -> Result<Attempt, Error> {
        let client = &self.store.client;
        let began = client.driver_time();
        let won = if let [name] = names {
            // A new item wakes all waiting workers, and not all of them should read it.
            self.claim(session, name, self.pace.has_won()).await?.map(|delivery| (0, delivery))
        } else {
            let targets: Vec<_> = names.iter().map(|name| self.target(session, name)).collect();
            match claim_first(&targets).await? {
                Flight::Won(position, claimed) => match self.deliver(names[position], *claimed) {
                    Some(delivery) => Some((position, delivery)),
                    None => return Ok(Attempt::Stale),
                },
                Flight::Lost => None,
                Flight::Interrupted(error) => return self.note_interruption(&error).await.map(|()| Attempt::Stale),
            }
        };
        if let Some((position, delivery)) = won {
            self.pace.note_win(position);
            return Ok(Attempt::Won(Box::new(delivery)));
        }
        self.pace.note_loss(has_more && self.uses_flights());
        if names.len() < MAX_WIDTH {
            return Ok(Attempt::Lost);
        }
        client.sleep(jittered(client, self.pace.backoff(client.driver_time().saturating_since(began)))).await?;
        Ok(Attempt::Stale)
    }

    async fn note_interruption(&self, error: &Error) -> Result<(), Error> {
        let (client, class) = (&self.store.client, ErrorClass::of(error));
        // The next single claim creates a missing parent.
        let is_refused = class == ErrorClass::Definite && error.code() != Some(ErrorCode::NoNode);
        self.pace.note_error(is_refused.then(|| client.driver_time()));
        if class == ErrorClass::Throttled { after_throttling(client).await } else { Ok(()) }
    }

    fn target(&self, session: SessionId, name: &str) -> ClaimTarget<'_> {
        ClaimTarget::new(&self.store, session, &self.claims, name)
    }

    /// Claims an entry. Returns `None` when another worker was faster, or the entry is gone.
    pub(super) async fn claim(
        &self,
        session: SessionId,
        name: &str,
        reads_along: bool,
    ) -> Result<Option<Delivery>, Error> {
        let mut target = self.target(session, name);
        if self.most_claims.is_some() {
            let Some(item) = self.store.read(session, name).await? else {
                return Ok(self.deliver(name, Claimed::Gone));
            };
            target.counted = Some(item);
        }
        Ok(self.deliver(name, target.claim(reads_along).await?))
    }

    fn deliver(&self, name: &str, claimed: Claimed) -> Option<Delivery> {
        match claimed {
            Claimed::Ours(own, item) => {
                let held = LockGuard::without_number(own, None);
                Some(Delivery::new(self.store.clone(), *item, held, self.most_claims.is_some()))
            }
            Claimed::Gone => {
                // The server does not report the deletion of a node that the client may not read.
                self.store.backlog.remove(name);
                None
            }
            Claimed::Theirs | Claimed::Changed => None,
        }
    }

    fn is_too_often(&self, delivery: &Delivery) -> bool {
        matches!((self.most_claims, delivery.count()), (Some(most), Some(count)) if count > most)
    }
}
