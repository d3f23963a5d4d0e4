//! Passes a lock on in one round trip: from the holder's delete to the next waiter's event. It is
//! an option, [`Lock::fast_handover`](crate::recipes::Lock::fast_handover).
//!
//! A waiter watches the second node ahead. When that one is deleted, the waiter lists the queue,
//! and watches its predecessor and its own node, all while the predecessor holds the lock. If the
//! list shows no other node ahead, the predecessor's deletion makes the waiter the first.
//!
//! # How far that is safe
//!
//! A contender is the first if no node is ahead, and its own node exists.
//!
//! **No node is ahead.** A list that shows the waiter's node shows all that are ahead, because
//! later nodes get later places. So it does not matter whether the predecessor has released,
//! withdrawn or expired. A [downgrade](crate::recipes::WriteGuard::downgrade) does insert a node
//! ahead, and a name without a unique part may come back: those queues list again instead.
//!
//! **Its own node exists.** A read has shown the node and set a watch, and a connection delivers
//! events in the order of the changes. So the event of a deletion before the predecessor's would
//! have arrived first. The waiter relies on that only as long as all of the following holds.
//! Otherwise it asks the server again, which costs a round trip.
//!
//! * The connection is that of the read. After a reconnect, events come in any order.
//! * The client is not closing, and the session cannot have expired yet. The end of a session
//!   deletes its nodes in any order, and the predecessor may be one of them.
//! * The server has not refused the read.
//! * The read is [recent](TRUSTED_ROUND_TRIPS). A server withholds the event if another client
//!   first makes the node unreadable and then deletes it.
//!
//! Two cases remain: such a deletion after a recent read, and one transaction that deletes the
//! predecessor and then the waiter's node, whose event is still to come. Only another round trip
//! would show them. The waiter is then in the position of a holder whose node is deleted a moment
//! later: its transactions fail, its fencing token is lower than the next holder's, and the event
//! or a [check](CheckedWatcher) reports the loss.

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
        session::{ErrorClass, recover_in_session},
    },
    record::Stat,
    session::{State, WatchedEventKind},
};

/// For how many of its own round trips a read stands in for one at the hand-over. After that,
/// another read adds less than 5 % to the time for which the lock was held.
const TRUSTED_ROUND_TRIPS: u32 = 20;

/// The limit of that time, for a slow connection or a process that was paused during the read.
const MAX_TRUSTED: Duration = Duration::from_secs(1);

/// A contender's node that has become the first.
#[derive(Debug)]
pub(crate) struct Turn {
    pub(crate) own: OwnNode,
    /// The watch that was set while waiting, which saves the holder a read.
    pub(crate) watch: Option<Box<OwnWatch>>,
}

impl Turn {
    pub(super) fn new(own: OwnNode, watch: Option<OwnWatch>) -> Self {
        Self { own, watch: watch.map(Box::new) }
    }
}

impl From<OwnNode> for Turn {
    fn from(own: OwnNode) -> Self {
        Self::new(own, None)
    }
}

/// A read that has shown a contender's node as one of its session, and the watch that it has set.
#[derive(Debug)]
pub(crate) struct OwnWatch {
    pub(crate) data: Bytes,
    pub(crate) stat: Stat,
    pub(crate) watcher: Watcher,
    /// The client's states since the read was sent.
    pub(crate) states: States,
    trusted_until: Instant,
}

impl OwnWatch {
    /// Reads and watches the node. `None` if it is gone, or after any error.
    async fn set(own: &OwnNode) -> Option<Self> {
        let client = own.client();
        let mut states = client.states();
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

    fn is_recent(&self, client: &Client) -> bool {
        let now = client.driver_time();
        now <= self.trusted_until && client.valid_until().is_some_and(|valid_until| now < valid_until)
    }
}

/// The result of watching a node ahead: `None` if it is gone.
type Watched = Result<Option<CheckedWatcher>, Error>;

/// The watches of a waiter that expects to be the next holder.
pub(super) struct Watches {
    predecessor: String,
    on_predecessor: Watched,
    on_own: Option<OwnWatch>,
}

impl Watches {
    /// Returns the watch on the contender's own node, unless it is out of date.
    pub(super) fn into_own(self) -> Option<OwnWatch> {
        self.on_own?.if_unchanged()
    }
}

impl ContenderQueue {
    /// Watches the predecessor and the contender's own node, in one round trip.
    pub(super) async fn watch_as_next(&self, own: &OwnNode, predecessor: &str) -> Watches {
        let (on_predecessor, on_own) = join(self.watch(own.session(), predecessor), OwnWatch::set(own)).await;
        Watches { predecessor: predecessor.to_string(), on_predecessor, on_own }
    }

    /// Waits until the `second` node ahead is gone, and returns whether it is. If the client may
    /// not read that node, waits for a change of the predecessor instead.
    pub(super) async fn wait_for_second(&self, own: &OwnNode, predecessor: &str, second: &str) -> Result<bool, Error> {
        let session = own.session();
        match self.wait_until_gone(session, second, self.watch(session, second).await).await {
            Ok(()) => Ok(true),
            Err(error) if ErrorClass::of(&error) == ErrorClass::Definite => {
                self.wait_for_change(session, predecessor).await.map(|()| false)
            }
            Err(error) => Err(error),
        }
    }

    /// Waits until the only node ahead is gone. Returns a watch if the contender is the first then,
    /// and `None` if a list has to tell.
    pub(super) async fn wait_as_next(
        &self,
        own: &OwnNode,
        predecessor: &str,
        watches: Option<Watches>,
    ) -> Result<Option<OwnWatch>, Error> {
        let Watches { on_predecessor, on_own, .. } = match watches {
            Some(watches) if watches.predecessor == predecessor => watches,
            Some(_) | None => self.watch_as_next(own, predecessor).await,
        };
        self.wait_until_gone(own.session(), predecessor, on_predecessor).await?;
        // After a reconnect, a restore may have put other nodes ahead.
        let Some(earlier) = on_own.and_then(OwnWatch::if_unchanged) else { return Ok(None) };
        if earlier.is_recent(&self.client) {
            return Ok(Some(earlier));
        }
        // The earlier watch is dropped after this one is set, so the server's is not removed.
        Ok(OwnWatch::set(own).await.and_then(OwnWatch::if_unchanged))
    }

    /// Waits until a node is deleted. A change of its data changes no place in the queue.
    async fn wait_until_gone(&self, session: SessionId, name: &str, mut watched: Watched) -> Result<(), Error> {
        loop {
            match watched {
                Ok(None) => return Ok(()),
                Ok(Some(mut watcher)) => {
                    let event = watcher.changed().await.map_err(|_| Error::SessionChanged)?;
                    if event.kind == WatchedEventKind::NodeDeleted {
                        return Ok(());
                    }
                }
                Err(error) => recover_in_session(&self.client, error).await?,
            }
            watched = self.watch(session, name).await;
        }
    }

    /// Waits until a node changes or is deleted.
    pub(super) async fn wait_for_change(&self, session: SessionId, name: &str) -> Result<(), Error> {
        match self.watch(session, name).await {
            Ok(None) => Ok(()),
            Ok(Some(mut watcher)) => watcher.changed().await.map(drop).map_err(|_| Error::SessionChanged),
            Err(error) => recover_in_session(&self.client, error).await,
        }
    }

    async fn watch(&self, session: SessionId, name: &str) -> Watched {
        let path = child(&self.path, name);
        // `exists` would leave a watch on a missing node, and its name never comes back.
        match self.client.get_data(&path).watch().in_session(session).resend().await {
            Ok((_, stat, watcher)) => Ok(Some(CheckedWatcher::of_data(&self.client, &path, Some(stat), watcher))),
            Err(Error::Server(ErrorCode::NoNode)) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
