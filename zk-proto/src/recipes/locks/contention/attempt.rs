//! One attempt to take a lock, by ZooKeeper's standard recipe:
//!
//! 1. Create an ephemeral sequential node, and list the queue.
//! 2. If no blocking node is ahead, the lock is acquired.
//! 3. Otherwise watch the nearest such node. When it changes, list again and go to step 2.
//!
//! With the optional *fast handover*, a waiter watches the second node ahead instead. It thus
//! learns in advance that it is next, and needs no list when the holder leaves.
//!
//! Once the server's sequence counter is exhausted, nodes are tied (see `order`). Step 2 then reads
//! their `czxid`s, and the oldest is ahead.
//!
//! A node's name normally contains a GUID, so finding the name in a list proves that the node
//! exists. A name without a GUID is *reusable*: by now it may belong to another client's node.

use core::time::Duration;
use std::sync::OnceLock;

use bytes::Bytes;

use super::{
    ChildScan, Contender, ContenderQueue, WhenBusy,
    order::{self, Ahead, Place},
};
use crate::{
    Instant, SessionId,
    client::{Client, Error, ErrorKind, OneShotWatcher, States},
    code::ErrorCode,
    recipes::{
        lost_write::protected,
        nodes::{
            cleanup::{child, with_dummy_sequence},
            orphans::new_node_guid,
            own_node::OwnNode,
            sequence_limit::ensure_orderable,
        },
        requests::{
            recheck::CheckedWatcher,
            session::{ErrorClass, retry_in_session, wait_if_retryable_in_session},
        },
        tasks::{
            futures::{FutureExt, join},
            registry::{Entry, Registry},
        },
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
    /// Adds one node to the queue, and waits for its turn if `when_busy` allows that.
    pub(super) async fn join_once(&self, session: SessionId, when_busy: WhenBusy) -> Result<JoinOutcome, Error> {
        let prefix = self.new_node_prefix(session);

        // Of this client's concurrent `acquire_now` calls, only the first can get an exclusive
        // lock. While the first call's `pending_try` exists, the others return without creating a
        // node.
        let pending_try = if when_busy == WhenBusy::Return && self.is_exclusive(&prefix) {
            let Some(pending) = PendingTry::begin(&self.client, session, &self.path, 1) else {
                return Ok(JoinOutcome::Busy);
            };
            Some(pending)
        } else {
            None
        };
        let (own, first_list) = self.create_and_list(session, &prefix).await?;
        // The node now exists, so later tries find it in the queue.
        drop(pending_try);
        ensure_orderable(&prefix, own.path())?;

        // List again if the first list has failed, or may predate the node because the create was
        // resent.
        let names = match first_list.filter(|names| proves_own_node_exists(names, &own)) {
            Some(names) => Some(names),
            None => self.list_unless_deleted(session, &own).await?,
        };
        let Some(names) = names else { return Ok(already_deleted(own)) };
        match self.wait_until_first(own, names, when_busy).await? {
            JoinOutcome::First(acquired) if self.needs_proof && !acquired.own.wait_for_proof().await? => {
                Ok(already_deleted(acquired.own))
            }
            outcome => Ok(outcome),
        }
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
        // If the parent is missing, both requests fail. `create_followed_by` then creates the
        // parent, resends the create, and calls `list_again` to pipeline a second list.
        let second_list = OnceLock::new();
        let list_again = || _ = second_list.get_or_init(|| list_request().enqueue());
        let create = protected::create_followed_by(&self.client, session, &spec, &list_again);
        // `join` polls `create` first, so the list is sent behind it.
        let (own, first_list) = join(create, list_request().into_future()).await;
        let own = own?;
        let latest_list = match second_list.into_inner() {
            Some(reply) => reply.await,
            None => first_list,
        };
        Ok((own, latest_list.ok().map(|(names, _)| names)))
    }

    /// Lists the nodes of the queue. Returns `None` if the contender's own node is known to be
    /// deleted. The caller still has to look for the node's name in the list.
    async fn list_unless_deleted(&self, session: SessionId, own: &OwnNode) -> Result<Option<Children>, Error> {
        match retry_in_session(&self.client, || self.list_once(session, own)).await {
            Err(error) if error.is_server_code(ErrorCode::NoNode) => Ok(None),
            names => names,
        }
    }

    /// Call it before a read that may grant the lock. The proof then costs no round trip.
    fn renew_proof(&self) {
        if self.needs_proof {
            self.client.renew_proof();
        }
    }

    async fn list_once(&self, session: SessionId, own: &OwnNode) -> Result<Option<Children>, Error> {
        self.renew_proof();
        let list = self.client.get_children(&self.path).in_session(session);
        if !own.has_reusable_name() {
            return list.await.map(|(names, _)| Some(names));
        }
        // A later node can have the same name, so the `Stat` must confirm that the node is ours.
        let stat = self.client.exists(own.path()).in_session(session);
        let (list, stat) = join(list.into_future(), stat.into_future()).await;
        let (names, _) = list?;
        let is_own = stat?.is_some_and(|stat| stat.ephemeral_owner == session && stat.czxid == own.created());
        Ok(is_own.then_some(names))
    }

    /// Repeats steps 2 and 3, beginning with the child list `names`.
    async fn wait_until_first(
        &self,
        own: OwnNode,
        mut names: Children,
        when_busy: WhenBusy,
    ) -> Result<JoinOutcome, Error> {
        let session = own.session();
        // Fast handover only: watches on the holder and on `own`, set when `names` was listed.
        let mut handover_watches = None;
        let mut tie_break = TieBreak::ReadCzxids;
        loop {
            let predecessor = match self.position(&own, &names, tie_break).await? {
                Position::After(predecessor) => predecessor,
                Position::Missing => return Ok(already_deleted(own)),
                Position::AfterForeign(name) => {
                    drop(names);
                    handover_watches = None;
                    if when_busy == WhenBusy::Return || !self.wait_for_foreign(own.session(), &name).await? {
                        own.delete().await?;
                        return Err(self.foreign_error(&name));
                    }
                    let Some(listed) = self.list_unless_deleted(session, &own).await? else {
                        return Ok(already_deleted(own));
                    };
                    names = listed;
                    tie_break = TieBreak::ReadCzxids;
                    continue;
                }
                Position::First => {
                    let watch = handover_watches.and_then(Watches::into_own_watch).map(Box::new);
                    return Ok(JoinOutcome::First(Acquired { own, watch }));
                }
                // `own` has won a tie, but a tied node has vanished. Its owner may have replaced it
                // with a read lock's node, which is ahead but not in `names`. So list again.
                Position::FirstUnlessDowngraded => {
                    let Some(listed) = self.list_unless_deleted(session, &own).await? else {
                        return Ok(already_deleted(own));
                    };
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
            self.sighting.record();

            let wait = self.plan_wait(&own, &names, predecessor);
            // If each waiter kept its list, memory would grow with the square of their number.
            drop(names);
            let likely_holder = match self.wait_for_node_ahead(&own, &wait, handover_watches).await? {
                WaitOutcome::First(watch) => return Ok(JoinOutcome::First(Acquired { own, watch: Some(watch) })),
                // The node ahead may have been just a waiter, so the lock may still be held.
                WaitOutcome::ListAgain => None,
                // Fast handover: the second node ahead is gone, so `own` is probably next.
                WaitOutcome::ListAndWatch { likely_holder } => Some(likely_holder),
            };
            let (listed, new_watches) =
                join(self.list_unless_deleted(session, &own), self.watch_for_handover(&own, likely_holder)).await;
            let Some(listed) = listed? else { return Ok(already_deleted(own)) };
            names = listed;
            handover_watches = new_watches;
        }
    }

    /// Finds the caller's node `own` in the child list `names`. `own.created()` is its `czxid`.
    ///
    /// A tied node may be gone by the time it is read. Its owner may have *downgraded* a write lock
    /// to a read lock, which replaces the node with one of a lower number. The list lacks that new
    /// node, so a contender that seems to be first needs a second round:
    ///
    /// 1. `position` returns `FirstUnlessDowngraded`.
    /// 2. The caller lists the children again, and calls `position` with `AssumeOwnIsOldest`.
    async fn position<'a>(
        &self,
        own: &OwnNode,
        names: &'a Children,
        tie_break: TieBreak,
    ) -> Result<Position<'a>, Error> {
        let (place, has_suspect) = self.place_by_number(own, names);
        if has_suspect
            && place != Place::Missing
            && let Some(name) = self.foreign_ahead(Some(own), names).await?
        {
            return Ok(Position::AfterForeign(name));
        }
        let mut tied = match place {
            Place::Missing => return Ok(Position::Missing),
            Place::First => return Ok(Position::First),
            Place::After(predecessor) => return Ok(Position::After(predecessor)),
            Place::Tied(tied) => tied,
        };
        if tie_break == TieBreak::AssumeOwnIsOldest {
            // Only a lower number can be ahead.
            tied.clear();
        }

        let mut czxids = Vec::with_capacity(tied.len());
        for &name in &tied {
            let path = child(&self.path, name);
            let read = || self.client.exists(&path).in_session(own.session());
            if let Some(stat) = retry_in_session(&self.client, read).await? {
                czxids.push((name, stat.czxid.0));
            }
        }
        let contenders = self.own_and_blocking(own, names);
        // Even the oldest node of a tie has to wait for a node with a lower number.
        let nearest_lower =
            (self.naming.parse)(own.name()).and_then(|parsed| order::nearest_lower(parsed.number, contenders));
        if let Place::After(predecessor) = order::break_tie(own.created().0, &czxids, nearest_lower) {
            return Ok(Position::After(predecessor));
        }
        let was_tied_node_deleted = czxids.len() < tied.len();
        Ok(if was_tied_node_deleted { Position::FirstUnlessDowngraded } else { Position::First })
    }

    /// Finds `own` in `names` by sequence numbers alone, and warns of a foreign contender. Also
    /// returns whether there may be one.
    fn place_by_number<'a>(&self, own: &OwnNode, names: &'a Children) -> (Place<'a>, bool) {
        let scan = ChildScan::new(self, names);
        let place = order::place(own.name(), scan.contenders().filter(|other| self.is_own_or_blocking(own, other)));
        scan.warn_of_foreign_contender();
        (place, scan.has_suspect())
    }

    /// Returns the contender's own node, and all nodes of a kind that it may have to wait for.
    fn own_and_blocking<'a>(&self, own: &OwnNode, names: &'a Children) -> impl Iterator<Item = Contender<'a>> + Clone {
        names.iter().filter_map(self.naming.parse).filter(move |other| self.is_own_or_blocking(own, other))
    }

    fn is_own_or_blocking(&self, own: &OwnNode, other: &Contender<'_>) -> bool {
        other.name == own.name() || (self.naming.is_blocking)(other.name)
    }

    /// Chooses what to wait for (step 3), and copies the names that this needs.
    fn plan_wait(&self, own: &OwnNode, names: &Children, predecessor: &str) -> Wait {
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
    async fn wait_for_node_ahead<'a>(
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

    /// Waits until the caller should list again: after a change of the node, or a retryable error.
    pub(super) async fn wait_for_change(&self, session: SessionId, name: &str) -> Result<(), Error> {
        match self.watch(session, name).await {
            Ok(None) => Ok(()),
            Ok(Some(mut watcher)) => watcher.changed().await.map(drop).map_err(|_| ErrorKind::SessionChanged.into()),
            Err(error) => wait_if_retryable_in_session(&self.client, error).await,
        }
    }

    async fn watch(&self, session: SessionId, name: &str) -> WatchResult {
        let path = child(&self.path, name);
        // Not `exists`: on a deleted node, it would leave a watch that never fires, because the
        // name is not used again.
        match self.client.get_data(&path).watch().in_session(session).await {
            Ok((_, stat, watcher)) => Ok(Some(CheckedWatcher::of_data(&self.client, &path, Some(stat), watcher))),
            Err(error) if error.is_server_code(ErrorCode::NoNode) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// The [fast handover](crate::recipes::Lock::fast_handover).
///
/// Normally, a waiter lists the queue after its predecessor's node is deleted. The fast handover
/// moves that round trip earlier. Take a queue of A (the holder), B and C:
///
/// 1. C watches A, the second node ahead of it.
/// 2. A releases the lock. While B holds it, C lists the queue, and watches both B's node and its
///    own.
/// 3. B releases the lock. If C's list showed only B ahead, C holds the lock as soon as the event
///    arrives, without another request.
///
/// # Why this is safe
///
/// A contender holds the lock if no node is ahead of it, and its own node exists.
///
/// **No node is ahead.** New nodes join the queue at the end. So if C's list showed only B ahead, C
/// is first once B's node is deleted, for whatever reason. Two kinds of queue break this rule, and
/// never use the fast handover:
///
/// * Queues that allow a [downgrade](crate::recipes::WriteGuard::downgrade), which inserts a node
///   ahead of the waiters.
/// * Queues whose node names have no GUID, so that a later node can reuse a listed name.
///
/// **The waiter's own node exists.** In step 2, C read its node and set a watch on it. A connection
/// delivers events in the order of the changes. So if C's node had been deleted before B's, that
/// event would have arrived first. C relies on this only if all of the following conditions hold.
/// Otherwise it asks the server again.
///
/// * The client has not reconnected since the read. After a reconnect, events arrive in any order.
/// * The client is not closing, and the session cannot have expired yet. The server deletes the
///   nodes of an ended session in any order, and the predecessor may belong to the same session.
/// * The server has not refused the read.
/// * The read is [recent](TRUSTED_ROUND_TRIPS). The server sends no event if another client revokes
///   C's read permission and then deletes the node. A recent read leaves little time for that.
///
/// # The remaining risk
///
/// In two cases, the waiter takes the lock although its node is deleted. Only another round trip
/// would detect them:
///
/// * The node was made unreadable and deleted after a recent read.
/// * One transaction deleted the predecessor's node and then the waiter's, and the second event has
///   not arrived yet.
///
/// The effect is the same as if a holder's node were deleted just after it got the lock. Its
/// transactions fail, and its fencing token is lower than the next holder's. The event or a
/// [periodic check](CheckedWatcher) then reports the loss.
impl ContenderQueue {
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

    async fn watch_for_handover(&self, own: &OwnNode, likely_holder: Option<&str>) -> Option<Watches> {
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

pub(super) enum JoinOutcome {
    First(Acquired),
    /// Another contender is ahead, and the caller does not wait.
    Busy,
    /// Another client has deleted the contender's node.
    Removed,
}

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

/// A *try* (a call of `acquire_now`) that is creating its node and listing the queue.
///
/// A try lists the lock's children, creates a node if the lock is free, and lists them again. If
/// 100 tries of one client start together, all find the lock free, but only one can get an
/// exclusive lock. So only the first creates a node, and the others report that the lock is busy.
/// Otherwise, each try would have to list the nodes of all earlier ones.
#[derive(Clone)]
pub(crate) struct PendingTry {
    session: SessionId,
}

impl PendingTry {
    /// Registers a try below `parent`, until the result is dropped. Returns `None` if `max_holders`
    /// tries are pending there already, because a node behind theirs cannot win.
    pub(crate) fn begin(client: &Client, session: SessionId, parent: &str, max_holders: usize) -> Option<Entry<Self>> {
        let ahead = Registry::<Self>::values_at(client, parent).filter(|other| other.session == session).count();
        (ahead < max_holders).then(|| Registry::add(client, parent, Self { session }))
    }
}

enum Position<'a> {
    /// The contender's own node is not in the list.
    Missing,
    First,
    After(&'a str),
    /// The named contender is ahead, and belongs to another recipe or layout.
    AfterForeign(String),
    /// No listed node is ahead, but a tied node has been deleted since the list was read.
    FirstUnlessDowngraded,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TieBreak {
    ReadCzxids,
    /// Skips the reads, because the contender has won the tie in the first round. Reading again
    /// could find another tied node gone, and so force yet another round.
    AssumeOwnIsOldest,
}

/// What a waiter waits for, with the names of the nodes ahead that it needs.
enum Wait {
    /// For a change of the predecessor, as in the standard recipe.
    ForChange(Box<str>),
    /// Fast handover: only the holder is ahead, so its deletion can grant the lock.
    AsNext(Box<str>),
    /// Fast handover: for the deletion of the second node ahead.
    ForSecondAhead { predecessor: Box<str>, second: Box<str> },
}

/// How a waiter continues after a node ahead has changed.
enum WaitOutcome<'a> {
    /// The waiter is known to be first, without another list.
    First(Box<OwnWatch>),
    ListAgain,
    /// List again, and watch both `likely_holder` and the waiter's own node.
    ListAndWatch {
        likely_holder: &'a str,
    },
}

/// The result of setting a watch on a node ahead. `Ok(None)` means that the node is already
/// deleted.
type WatchResult = Result<Option<CheckedWatcher>, Error>;

/// The watches of a waiter that expects to be the next holder.
struct Watches {
    predecessor: String,
    on_predecessor: WatchResult,
    /// `None` if `OwnWatch::read` could not confirm the waiter's node.
    on_own: Option<OwnWatch>,
}

impl Watches {
    /// Returns the watch on the contender's own node, unless it is out of date.
    fn into_own_watch(self) -> Option<OwnWatch> {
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

/// Discards the handle of a deleted node. A plain drop would send another delete.
fn already_deleted(own: OwnNode) -> JoinOutcome {
    own.forget();
    JoinOutcome::Removed
}

fn proves_own_node_exists(names: &Children, own: &OwnNode) -> bool {
    !own.has_reusable_name() && names.iter().any(|name| name == own.name())
}
