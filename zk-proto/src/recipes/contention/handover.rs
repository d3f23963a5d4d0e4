//! Waiting for the nodes ahead, and the optional fast handover
//! ([`Lock::fast_handover`](crate::recipes::Lock::fast_handover)).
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
//! [periodic check](CheckedWatcher) then reports the loss.

use core::time::Duration;

use bytes::Bytes;

use super::ContenderQueue;
use crate::{
    Instant, SessionId,
    client::{Client, Error, States, Watcher},
    code::ErrorCode,
    recipes::support::{
        cleanup::child,
        futures::{join, now_or_never},
        protected::OwnNode,
        recheck::CheckedWatcher,
        session::{ErrorClass, wait_if_retryable_in_session},
    },
    record::Stat,
    session::{State, WatchedEventKind},
};

/// How long the waiter trusts the read of its own node, in multiples of that read's round-trip
/// time. After waiting for 20 round trips, one more to reread the node adds at most 5 %.
const TRUSTED_ROUND_TRIPS: u32 = 20;

/// The longest time for which a read is trusted. The measured round trip can be very long on a slow
/// connection, or if the process was paused during the read.
const MAX_TRUSTED: Duration = Duration::from_secs(1);

/// A contender's node that has become first in the queue.
#[derive(Debug)]
pub(crate) struct Acquired {
    pub(crate) own: OwnNode,
    /// The watch on that node, if one was set while waiting. It saves the holder a read.
    pub(crate) watch: Option<Box<OwnWatch>>,
}

impl From<OwnNode> for Acquired {
    fn from(own: OwnNode) -> Self {
        Self { own, watch: None }
    }
}

/// A watch on the contender's own node, with the result of the read that set it. That read has
/// confirmed that the node belongs to the contender's session.
#[derive(Debug)]
pub(crate) struct OwnWatch {
    pub(crate) data: Bytes,
    pub(crate) stat: Stat,
    pub(crate) watcher: Watcher,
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
        let Some(Some(State::Connected { read_only: false, .. })) = now_or_never(states.next()) else { return None };
        let sent = client.driver_time();
        let (data, stat, watcher) = client.get_data(own.path()).watch().in_session(own.session()).await.ok()?;
        let round_trip = client.driver_time().saturating_since(sent);
        let trusted_until = sent + round_trip.saturating_mul(TRUSTED_ROUND_TRIPS).min(MAX_TRUSTED);
        (stat.ephemeral_owner == own.session()).then_some(Self { data, stat, watcher, states, trusted_until })
    }

    /// Returns the watch if neither the node nor the connection has changed since the read, and the
    /// client is not closing.
    fn if_unchanged(mut self) -> Option<Self> {
        let has_fired = now_or_never(self.watcher.changed()).is_some();
        let has_new_state = now_or_never(self.states.next_while_open()).is_some();
        (!has_fired && !has_new_state).then_some(self)
    }

    /// Returns whether the read is still trusted, and the session cannot have expired yet.
    fn is_recent(&self, client: &Client) -> bool {
        let now = client.driver_time();
        now <= self.trusted_until && client.valid_until().is_some_and(|valid_until| now < valid_until)
    }
}

/// The result of setting a watch on a node ahead. `Ok(None)` means that the node is already
/// deleted. A `CheckedWatcher` also checks the node periodically, in case an event is withheld.
type WatchResult = Result<Option<CheckedWatcher>, Error>;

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

impl ContenderQueue {
    /// Watches the predecessor and the contender's own node, in one round trip.
    pub(super) async fn watch_as_next(&self, own: &OwnNode, predecessor: &str) -> Watches {
        let (on_predecessor, on_own) = join(self.watch(own.session(), predecessor), OwnWatch::read(own)).await;
        Watches { predecessor: predecessor.to_string(), on_predecessor, on_own }
    }

    /// Waits until `second`, the second node ahead, is deleted. If the server refuses the read of
    /// that node, waits for a change of `predecessor` instead.
    pub(super) async fn wait_for_second_ahead<'a>(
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

    /// Waits until `predecessor`, the only node ahead, is deleted. `watches` are those that were
    /// set together with the latest list, if any.
    pub(super) async fn wait_as_next(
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
                    let event = watcher.changed().await.map_err(|_| Error::SessionChanged)?;
                    if event.kind == WatchedEventKind::NodeDeleted {
                        return Ok(());
                    }
                }
                Err(error) => wait_if_retryable_in_session(&self.client, error).await?,
            }
            watched = self.watch(session, name).await;
        }
    }

    /// Waits until the caller should list again: after a change of the node, or a retryable error.
    pub(super) async fn wait_for_change(&self, session: SessionId, name: &str) -> Result<(), Error> {
        match self.watch(session, name).await {
            Ok(None) => Ok(()),
            Ok(Some(mut watcher)) => watcher.changed().await.map(drop).map_err(|_| Error::SessionChanged),
            Err(error) => wait_if_retryable_in_session(&self.client, error).await,
        }
    }

    async fn watch(&self, session: SessionId, name: &str) -> WatchResult {
        let path = child(&self.path, name);
        // Not `exists`: on a deleted node, it would leave a watch that never fires, because the
        // name is not used again.
        match self.client.get_data(&path).watch().in_session(session).resend().await {
            Ok((_, stat, watcher)) => Ok(Some(CheckedWatcher::of_data(&self.client, &path, Some(stat), watcher))),
            Err(Error::Server(ErrorCode::NoNode)) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
