//! One attempt to take a lock, by ZooKeeper's standard recipe:
//!
//! 1. Create an ephemeral sequential node, and list the queue.
//! 2. If no blocking node is ahead, the lock is acquired.
//! 3. Otherwise watch the nearest such node. When it changes, list again and go to step 2.
//!
//! With the optional [fast handover](super::handover), a waiter watches the second node ahead
//! instead. It thus learns in advance that it is next, and needs no list when the holder leaves.
//!
//! Nodes can be *tied*: they get the same sequence number once the server's counter is exhausted.
//! The node with the lower `czxid` is then ahead.

use std::sync::OnceLock;

use super::{
    Acquired, Contender, ContenderQueue, PendingTry, WhenBusy,
    handover::{WaitOutcome, Watches},
    order::{self, Ahead, Place},
};
use crate::{
    SessionId,
    client::Error,
    code::ErrorCode,
    recipes::support::{
        cleanup::{child, with_dummy_sequence},
        futures::join,
        orphans::new_node_guid,
        protected::{self, OwnNode},
        session::retry_in_session,
    },
    request::Children,
};

pub(super) enum JoinOutcome {
    First(Acquired),
    /// Another contender is ahead, and the caller does not wait.
    Busy,
    /// Another client has deleted the contender's node.
    Removed,
}

/// Handles the deletion of `own` by another client: the node needs no cleanup any more.
fn removed(own: OwnNode) -> JoinOutcome {
    own.forget();
    JoinOutcome::Removed
}

enum Position<'a> {
    Missing,
    First,
    After(&'a str),
    /// The node seems to be first, but a tied node was deleted after the list was read. If that was
    /// a write lock, its holder may have replaced it with a read lock that the list does not show.
    ListOutdated,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TieBreak {
    ReadCzxids,
    /// The previous reads found no older tied node. Reading again would cost another list for each
    /// tied waiter that leaves.
    AssumeOwnIsOldest,
}

impl ContenderQueue {
    pub(super) async fn join_once(&self, session: SessionId, when_busy: WhenBusy) -> Result<JoinOutcome, Error> {
        let prefix = self.new_node_prefix(session);

        // Of this client's concurrent `try_acquire` calls, only the first can get an exclusive
        // lock. The others create no node.
        let pending_try = if when_busy == WhenBusy::Return && self.is_exclusive(&prefix) {
            let max_holders = 1;
            let Some(pending) = PendingTry::begin(&self.client, session, &self.path, max_holders) else {
                return Ok(JoinOutcome::Busy);
            };
            Some(pending)
        } else {
            None
        };
        let (own, names) = self.create_and_list(session, &prefix).await?;
        drop(pending_try);

        // List again if the first list has failed, or may predate the node.
        let names = match names {
            Some(names) if proves_own_node_exists(&names, &own) => Some(names),
            Some(_) | None => self.list(session, &own).await?,
        };
        let Some(names) = names else { return Ok(removed(own)) };
        self.wait_until_first(own, names, when_busy).await
    }

    fn new_node_prefix(&self, session: SessionId) -> String {
        match &self.custom_prefix {
            Some(prefix) => prefix.to_string(),
            None => (self.naming.prefix)(new_node_guid(&self.client, session, &self.path)),
        }
    }

    /// Returns whether nodes with this prefix block each other. Those of readers do not.
    fn is_exclusive(&self, prefix: &str) -> bool {
        (self.naming.is_blocking)(&with_dummy_sequence(prefix))
    }

    /// Pipelines the create and a list, so that an uncontended lock takes one round trip. The list
    /// is `None` if its request has failed.
    async fn create_and_list(&self, session: SessionId, prefix: &str) -> Result<(OwnNode, Option<Children>), Error> {
        let spec = self.node_spec(prefix);
        let list_request = || self.client.get_children(&self.path).in_session(session);
        // If the path is missing, both requests fail. `create` then creates the path, resends the
        // create, and calls `list_again` to pipeline a second list behind it.
        let second_list = OnceLock::new();
        let list_again = || _ = second_list.get_or_init(|| list_request().send());
        let create = protected::create_followed_by(&self.client, session, &spec, &list_again);
        let (own, first_list) = join(create, list_request().into_future()).await;
        let own = own?;
        let latest_list = match second_list.into_inner() {
            Some(reply) => reply.await,
            None => first_list,
        };
        Ok((own, latest_list.ok().map(|(names, _)| names)))
    }

    async fn wait_until_first(
        &self,
        own: OwnNode,
        mut names: Children,
        when_busy: WhenBusy,
    ) -> Result<JoinOutcome, Error> {
        let session = own.session();
        let mut handover_watches = None;
        let mut tie_break = TieBreak::ReadCzxids;
        loop {
            let predecessor = match self.position(&own, &names, tie_break).await? {
                Position::After(predecessor) => predecessor,
                Position::Missing => return Ok(removed(own)),
                Position::First => {
                    let watch = handover_watches.and_then(Watches::into_own).map(Box::new);
                    return Ok(JoinOutcome::First(Acquired { own, watch }));
                }
                Position::ListOutdated => {
                    let Some(listed) = self.list(session, &own).await? else { return Ok(removed(own)) };
                    names = listed;
                    tie_break = TieBreak::AssumeOwnIsOldest;
                    continue;
                }
            };
            tie_break = TieBreak::ReadCzxids;
            if when_busy == WhenBusy::Return {
                own.delete().await?;
                return Ok(JoinOutcome::Busy);
            }

            let outcome = match self.ahead_for_fast_handover(&own, &names) {
                // The standard recipe.
                None => {
                    drop(handover_watches);
                    self.wait_for_change(session, predecessor).await?;
                    WaitOutcome::ListAgain
                }
                // Fast handover: only the holder is ahead, so its deletion can grant the lock.
                Some(Ahead::Only(predecessor)) => self.wait_as_next(&own, predecessor, handover_watches).await?,
                // Fast handover: once `second` is deleted, `predecessor` probably holds the lock.
                Some(Ahead::Several { predecessor, second }) => {
                    drop(handover_watches);
                    self.wait_for_second(&own, predecessor, second).await?
                }
            };
            let likely_holder = match outcome {
                WaitOutcome::First(watch) => return Ok(JoinOutcome::First(Acquired { own, watch: Some(watch) })),
                WaitOutcome::ListAgain => None,
                WaitOutcome::ListAndWatch { likely_holder } => Some(likely_holder),
            };

            // List again, because the deleted node may have been a waiter and not the holder. A
            // fast handover sets its watches, on the likely holder and on `own`, in the same round
            // trip.
            let watch_holder = async { Some(self.watch_as_next(&own, likely_holder?).await) };
            let (listed, new_watches) = join(self.list(session, &own), watch_holder).await;
            let Some(listed) = listed? else { return Ok(removed(own)) };
            names = listed;
            handover_watches = new_watches;
        }
    }

    async fn position<'a>(
        &self,
        own: &OwnNode,
        names: &'a Children,
        tie_break: TieBreak,
    ) -> Result<Position<'a>, Error> {
        let contenders = self.own_and_blocking(own, names);
        let mut tied = match order::place(own.name(), contenders.clone()) {
            Place::Missing => return Ok(Position::Missing),
            Place::First => return Ok(Position::First),
            Place::After(predecessor) => return Ok(Position::After(predecessor)),
            Place::Tied(tied) => tied,
        };
        if tie_break == TieBreak::AssumeOwnIsOldest {
            tied.clear();
        }

        let mut czxids = Vec::with_capacity(tied.len());
        for &name in &tied {
            let path = child(&self.path, name);
            let read = || self.client.exists(&path).in_session(own.session()).resend();
            if let Some(stat) = retry_in_session(&self.client, read).await? {
                czxids.push((name, stat.czxid.0));
            }
        }
        let nearest_lower =
            (self.naming.parse)(own.name()).and_then(|own| order::nearest_lower(own.number, contenders));
        if let Place::After(predecessor) = order::break_tie(own.created().0, &czxids, nearest_lower) {
            return Ok(Position::After(predecessor));
        }
        let has_tied_node_left = czxids.len() < tied.len();
        Ok(if has_tied_node_left { Position::ListOutdated } else { Position::First })
    }

    fn ahead_for_fast_handover<'a>(&self, own: &OwnNode, names: &'a Children) -> Option<Ahead<'a>> {
        if !self.has_fast_handover || own.has_reusable_name() {
            return None;
        }
        order::ahead(own.name(), self.own_and_blocking(own, names))
    }

    fn own_and_blocking<'a>(&self, own: &OwnNode, names: &'a Children) -> impl Iterator<Item = Contender<'a>> + Clone {
        let matters = move |other: &Contender<'_>| other.name == own.name() || (self.naming.is_blocking)(other.name);
        names.iter().filter_map(self.naming.parse).filter(matters)
    }

    /// Lists the nodes of the queue. Returns `None` if the contender's own node is known to be
    /// deleted.
    async fn list(&self, session: SessionId, own: &OwnNode) -> Result<Option<Children>, Error> {
        match retry_in_session(&self.client, || self.list_once(session, own)).await {
            Err(Error::Server(ErrorCode::NoNode)) => Ok(None),
            names => names,
        }
    }

    async fn list_once(&self, session: SessionId, own: &OwnNode) -> Result<Option<Children>, Error> {
        let list = self.client.get_children(&self.path).in_session(session).resend();
        if !own.has_reusable_name() {
            return list.await.map(|(names, _)| Some(names));
        }
        // A later node can have the same name, so the `Stat` must confirm that the node is ours.
        let stat = self.client.exists(own.path()).in_session(session).resend();
        let (list, stat) = join(list.into_future(), stat.into_future()).await;
        let (names, _) = list?;
        let is_own = stat?.is_some_and(|stat| (stat.ephemeral_owner, stat.czxid) == (session, own.created()));
        Ok(is_own.then_some(names))
    }
}

/// A reusable name, one without a GUID, proves nothing: it may be another client's node by now.
fn proves_own_node_exists(names: &Children, own: &OwnNode) -> bool {
    !own.has_reusable_name() && names.iter().any(|name| name == own.name())
}
