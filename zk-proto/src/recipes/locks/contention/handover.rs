//! The [fast handover](crate::recipes::Lock::fast_handover).
//!
//! Normally, a waiter lists the queue after its predecessor's node is deleted. The fast handover
//! moves that round trip earlier. Take a queue of A (the holder), B and C:
//!
//! 1. C watches A, the second node ahead of it.
//! 2. A releases the lock. While B holds it, C lists the queue, and watches both B's node and its
//!    own.
//! 3. B releases the lock. If C's list showed only B ahead, C holds the lock as soon as the event
//!    arrives, without another request.
//!
//! # Why this is safe
//!
//! A contender holds the lock if no node is ahead of it, and its own node exists.
//!
//! **No node is ahead.** New nodes join the queue at the end. So if C's list showed only B ahead, C
//! is first once B's node is deleted, for whatever reason. Two kinds of queue break this rule, and
//! never use the fast handover:
//!
//! * Queues that allow a [downgrade](crate::recipes::WriteGuard::downgrade), which inserts a node
//!   ahead of the waiters.
//! * Queues whose node names have no GUID, so that a later node can reuse a listed name.
//!
//! **The waiter's own node exists.** In step 2, C read its node and set a watch on it. A connection
//! delivers events in the order of the changes. So if C's node had been deleted before B's, that
//! event would have arrived first. C relies on this only if all of the following conditions hold.
//! Otherwise it asks the server again.
//!
//! * The client has not reconnected since the read. After a reconnect, events arrive in any order.
//! * The client is not closing, and the session cannot have expired yet. The server deletes the
//!   nodes of an ended session in any order, and the predecessor may belong to the same session.
//! * The server has not refused the read.
//! * The read is [recent](TRUSTED_ROUND_TRIPS). The server sends no event if another client revokes
//!   C's read permission and then deletes the node. A recent read leaves little time for that.
//!
//! # The remaining risk
//!
//! In two cases, the waiter takes the lock although its node is deleted. Only another round trip
//! would detect them:
//!
//! * The node was made unreadable and deleted after a recent read.
//! * One transaction deleted the predecessor's node and then the waiter's, and the second event has
//!   not arrived yet.
//!
//! The effect is the same as if a holder's node were deleted just after it got the lock. Its
//! transactions fail, and its fencing token is lower than the next holder's. The event or a
//! [periodic check](crate::recipes::requests::recheck::CheckedWatcher) then reports the loss.

use core::time::Duration;

use bytes::Bytes;

use super::{
    ContenderQueue,
    attempt::WatchResult,
    order::{self, Ahead},
};
use crate::{
    Instant, SessionId,
    client::{Client, Error, ErrorKind, OneShotWatcher, States},
    recipes::{
        nodes::own_node::OwnNode,
        requests::session::{ErrorClass, wait_if_retryable_in_session},
        tasks::futures::{FutureExt, join},
    },
    record::Stat,
    request::Children,
    session::{State, WatchedEventKind},
};

/// How long the waiter trusts the read of its own node, in multiples of that read's round-trip
/// time. After waiting for 20 round trips, one more to reread the node adds at most 5 %.
const TRUSTED_ROUND_TRIPS: u32 = 20;

/// The longest time for which a read is trusted. The measured round trip can be very long on a slow
/// connection, or if the process was paused during the read.
const MAX_TRUSTED: Duration = Duration::from_secs(1);

impl ContenderQueue {
    /// Chooses what to wait for in step 3 of an [attempt](super::attempt), and copies the names
    /// that this needs.
    pub(super) fn plan_wait(&self, own: &OwnNode, names: &Children, predecessor: &str) -> Wait {
        match self.ahead_for_fast_handover(own, names) {
            None => Wait::ForChange(predecessor.into()),
            Some(Ahead::Only(predecessor)) => Wait::AsNext(predecessor.into()),
            Some(Ahead::Several { predecessor, before_predecessor }) => {
                Wait::ForSecondAhead { predecessor: predecessor.into(), second: before_predecessor.into() }
            }
        }
    }

    /// Waits for a node ahead. `handover_watches` are of use only if a single node is ahead.
    /// Otherwise they are dropped first, so that they do not stay on the server during the wait.
    pub(super) async fn wait_for_node_ahead<'a>(
        &self,
        own: &OwnNode,
        wait: &'a Wait,
        handover_watches: Option<Watches>,
    ) -> Result<WaitOutcome<'a>, Error> {
        match wait {
            Wait::ForChange(predecessor) => {
                drop(handover_watches);
                self.wait_for_change(own.session(), predecessor).await?;
                Ok(WaitOutcome::ListAgain)
            }
            Wait::AsNext(predecessor) => self.wait_as_next(own, predecessor, handover_watches).await,
            Wait::ForSecondAhead { predecessor, second } => {
                drop(handover_watches);
                self.wait_for_second_ahead(own, predecessor, second).await
            }
        }
    }

    /// Returns the nodes to watch for a fast handover, or `None` if the standard recipe applies.
    ///
    /// A fast handover relies on the names in an earlier list. That is unsafe if names have no
    /// GUID, because a listed name may belong to another node by now.
    fn ahead_for_fast_handover<'a>(&self, own: &OwnNode, names: &'a Children) -> Option<Ahead<'a>> {
        if !self.has_fast_handover || own.has_reusable_name() {
            return None;
        }
        order::ahead(own.name(), self.own_and_blocking(own, names))
    }

    /// Waits until `second`, the second node ahead, is deleted. If the server refuses the read of
    /// that node, waits for a change of `predecessor` instead.
    async fn wait_for_second_ahead<'a>(
        &self,
        own: &OwnNode,
        predecessor: &'a str,
        second: &str,
    ) -> Result<WaitOutcome<'a>, Error> {
        let session = own.session();
        match self.wait_until_gone(session, second, self.watch(session, second).await).await {
            Ok(()) => Ok(WaitOutcome::ListAndWatch { likely_holder: predecessor }),
            // The server has refused the read, and a retry would not help.
            Err(error) if ErrorClass::of(&error) == ErrorClass::Definite => {
                self.wait_for_change(session, predecessor).await?;
                Ok(WaitOutcome::ListAgain)
            }
            Err(error) => Err(error),
        }
    }

    pub(super) async fn watch_for_handover(&self, own: &OwnNode, likely_holder: Option<&str>) -> Option<Watches> {
        Some(self.watch_as_next(own, likely_holder?).await)
    }

    /// Watches the predecessor and the contender's own node, in one round trip.
    async fn watch_as_next(&self, own: &OwnNode, predecessor: &str) -> Watches {
        let (on_predecessor, on_own) = join(self.watch(own.session(), predecessor), OwnWatch::read(own)).await;
        Watches { predecessor: predecessor.to_string(), on_predecessor, on_own }
    }

    /// Waits until `predecessor`, the only node ahead, is deleted. `watches` are those that were
    /// set together with the latest list, if any.
    async fn wait_as_next(
        &self,
        own: &OwnNode,
        predecessor: &str,
        watches: Option<Watches>,
    ) -> Result<WaitOutcome<'static>, Error> {
        let Watches { on_predecessor, on_own, .. } = match watches {
            Some(watches) if watches.predecessor == predecessor => watches,
            Some(_) | None => self.watch_as_next(own, predecessor).await,
        };
        self.wait_until_gone(own.session(), predecessor, on_predecessor).await?;
        // List again if the waiter's own node has changed. Do so after a reconnect too, because a
        // restored backup can put other nodes ahead.
        let Some(earlier) = on_own.and_then(OwnWatch::if_unchanged) else { return Ok(WaitOutcome::ListAgain) };
        if earlier.is_recent(&self.client) {
            return Ok(WaitOutcome::First(Box::new(earlier)));
        }
        // The read is too old, so read again. `earlier` is dropped only after the new watch is set,
        // so that the client does not remove the watch from the server in between.
        self.renew_proof();
        let fresh = OwnWatch::read(own).await.and_then(OwnWatch::if_unchanged);
        Ok(fresh.map_or(WaitOutcome::ListAgain, |watch| WaitOutcome::First(Box::new(watch))))
    }

    /// Waits until a node is deleted. Ignores changes of its data, which do not affect the queue.
    async fn wait_until_gone(&self, session: SessionId, name: &str, mut watched: WatchResult) -> Result<(), Error> {
        loop {
            match watched {
                Ok(None) => return Ok(()),
                Ok(Some(mut watcher)) => {
                    // A one-shot watch that has not fired ends only with its session.
                    let event = watcher.changed().await.map_err(|_| ErrorKind::SessionChanged)?;
                    if event == Some(WatchedEventKind::NodeDeleted) {
                        return Ok(());
                    }
                }
                Err(error) => wait_if_retryable_in_session(&self.client, error).await?,
            }
            watched = self.watch(session, name).await;
        }
    }
}

/// What a waiter waits for, with the names of the nodes ahead that it needs.
pub(super) enum Wait {
    /// For a change of the predecessor, as in the standard recipe.
    ForChange(Box<str>),
    /// Fast handover: only the holder is ahead, so its deletion can grant the lock.
    AsNext(Box<str>),
    /// Fast handover: for the deletion of the second node ahead.
    ForSecondAhead { predecessor: Box<str>, second: Box<str> },
}

/// How a waiter continues after a node ahead has changed.
pub(super) enum WaitOutcome<'a> {
    /// The waiter is known to be first, without another list.
    First(Box<OwnWatch>),
    ListAgain,
    /// List again, and watch both `likely_holder` and the waiter's own node.
    ListAndWatch {
        likely_holder: &'a str,
    },
}

/// The watches of a waiter that expects to be the next holder.
pub(super) struct Watches {
    predecessor: String,
    on_predecessor: WatchResult,
    /// `None` if `OwnWatch::read` could not confirm the waiter's node.
    on_own: Option<OwnWatch>,
}

impl Watches {
    /// Returns the watch on the contender's own node, unless it is out of date.
    pub(super) fn into_own_watch(self) -> Option<OwnWatch> {
        self.on_own?.if_unchanged()
    }
}

/// A watch on the contender's own node, with the result of the read that set it. That read has
/// confirmed that the node belongs to the contender's session.
#[derive(Debug)]
pub(crate) struct OwnWatch {
    pub(crate) data: Bytes,
    pub(crate) stat: Stat,
    pub(crate) watcher: OneShotWatcher,
    /// The client's state changes since the read was sent.
    pub(crate) states: States,
    trusted_until: Instant,
}

impl OwnWatch {
    /// Reads and watches the node. Returns `None` if the node is gone, the client is not connected
    /// to a read-write server, or the read fails.
    async fn read(own: &OwnNode) -> Option<Self> {
        let client = own.client();
        let mut states = client.states();
        // The first item of `states` is the current state, so it is ready at once.
        let Some(Some(State::Connected { read_only: false, .. })) = states.next().now_or_never() else { return None };
        let sent = client.driver_time();
        let (data, stat, watcher) =
            client.get_data(own.path()).watch().fail_if_lost().in_session(own.session()).await.ok()?;
        let round_trip = client.driver_time().saturating_since(sent);
        let trusted_until = sent + round_trip.saturating_mul(TRUSTED_ROUND_TRIPS).min(MAX_TRUSTED);
        (stat.ephemeral_owner == own.session()).then_some(Self { data, stat, watcher, states, trusted_until })
    }

    /// Returns the watch if neither the node nor the connection has changed since the read, and the
    /// client is not closing.
    fn if_unchanged(mut self) -> Option<Self> {
        let has_fired = core::future::poll_fn(|cx| self.watcher.poll_event(cx)).now_or_never().is_some();
        let has_new_state = self.states.next_while_open().now_or_never().is_some();
        (!has_fired && !has_new_state).then_some(self)
    }

    /// Returns whether the read is still trusted, and the session cannot have expired yet.
    fn is_recent(&self, client: &Client) -> bool {
        let now = client.driver_time();
        now <= self.trusted_until && client.valid_until().is_some_and(|valid_until| now < valid_until)
    }
}
