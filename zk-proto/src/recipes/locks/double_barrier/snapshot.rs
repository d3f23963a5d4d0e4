//! Reads the barrier for a member that wants to enter.
//!
//! A kazoo member deletes `ready` as soon as it begins to leave, and a Curator member can leave
//! early (apache/curator#416). So `ready` can exist for less than a distant member's round trip,
//! and no read of that member finds it, although the others have counted the member. It therefore
//! watches `ready` without a gap, from the create of its own node, and trusts the event.

use std::sync::OnceLock;

use super::{DoubleBarrier, DoubleBarrierLayout, members};
use crate::{
    SessionId, Zxid,
    client::{Error, OneShotWatcher},
    recipes::{
        lost_write::protected::{self, NodeSpec},
        nodes::own_node::OwnNode,
        requests::{recheck::CheckedWatcher, session::retry_in_session},
        tasks::futures::{FutureExt, join},
    },
    record::Stat,
    request::Children,
    session::WatchedEventKind,
};

/// One read of the barrier's children and of `ready`.
pub(super) struct Snapshot {
    pub(super) state: EntryState,
    pub(super) names: Children,
    /// The data version of the barrier's node. A member raises it when it opens or closes the
    /// barrier, calls the roll, or enters late. A transaction that checks the old version then fails.
    pub(super) barrier_version: i32,
    /// The write that has set `barrier_version`.
    pub(super) last_write: Zxid,
    /// The last change of the barrier's children.
    last_change: Zxid,
    ready_watcher: CheckedWatcher,
    /// Whether an event proves an opening. Older releases of Keeper also send one for a failed
    /// opening (ClickHouse/ClickHouse#79247). Beside kazoo, brief openings are the greater risk.
    trusts_event: bool,
    /// Whether `ready_watcher` has reported that `ready` was created.
    has_opened: bool,
}

impl Snapshot {
    /// Creates the member's node, and pipelines the first snapshot behind the create. A round trip
    /// later, a member that is closer to the server could have created and deleted `ready` unseen.
    ///
    /// Returns no snapshot if the caller has to read again.
    pub(super) async fn read_behind_create(
        barrier: &DoubleBarrier,
        session: SessionId,
        spec: &NodeSpec<'_>,
    ) -> Result<(OwnNode, Option<Self>), Error> {
        let client = &barrier.client;
        // If a read is refused, the caller's retry logs that.
        let send_reads = || {
            let list = client.get_children(&barrier.path).in_session(session).expect_acl_error().enqueue();
            let watch_ready = client.exists(&barrier.ready_path).watch().fail_if_lost();
            (list, watch_ready.in_session(session).expect_acl_error().enqueue())
        };
        // If the barrier's node is missing, the create is resent, and so are the reads.
        let second_reads = OnceLock::new();
        let resend_reads = || _ = second_reads.get_or_init(send_reads);
        let create = protected::create_followed_by(client, session, spec, &resend_reads);
        // `join` polls `create` first, so the reads are sent behind it.
        let (created, first_reads) = join(create, async { send_reads() }).await;
        let own = created?;

        let (list, watch_ready) = second_reads.into_inner().unwrap_or(first_reads);
        let (Ok(listed), Ok(watched)) = join(list, watch_ready).await else { return Ok((own, None)) };
        let snapshot = Self::from_replies(barrier, &own, listed, watched);
        // If the create was retried, the reads may be older than the node.
        let lists_own_node = snapshot.state != EntryState::OwnNodeGone;
        Ok((own, lists_own_node.then_some(snapshot)))
    }

    /// Reads the barrier while this snapshot still watches `ready`. The member is inside if it saw
    /// `ready` created before it sent its latest read.
    ///
    /// If `ready` is already gone, the last change of the children identifies the round. A read that
    /// was sent before the event may be older than the opening. It would then lack members of the
    /// round, and `leave` would not wait for them.
    pub(super) async fn read_again(mut self, barrier: &DoubleBarrier, own: &OwnNode) -> Result<Self, Error> {
        self.names = Children::default();
        // Reads a second time if the event arrives during the first read.
        loop {
            let has_opened_before_read = self.has_opened_since();
            let mut snapshot = Self::read(barrier, own).await?;
            let is_closed = matches!(snapshot.state, EntryState::EnoughMembers | EntryState::TooFewMembers);
            if !is_closed || !self.has_opened_since() {
                return Ok(snapshot);
            }
            if has_opened_before_read {
                snapshot.state = EntryState::OpenedAfterArrival(snapshot.last_change);
                return Ok(snapshot);
            }
        }
    }

    /// Reads the barrier, and retries while the session of `own` lasts.
    pub(super) async fn read(barrier: &DoubleBarrier, own: &OwnNode) -> Result<Self, Error> {
        retry_in_session(&barrier.client, || Self::read_once(barrier, own)).await
    }

    async fn read_once(barrier: &DoubleBarrier, own: &OwnNode) -> Result<Self, Error> {
        // List the children first, because `barrier_version` comes with that reply. If the barrier
        // opens or closes between the two reads, a transaction that checks this version fails. The
        // member then takes a new snapshot.
        let list = barrier.client.get_children(&barrier.path).in_session(own.session());
        let watch_ready = barrier.client.exists(&barrier.ready_path).watch().in_session(own.session());
        let (listed, watched) = join(list.into_future(), watch_ready.into_future()).await;
        Ok(Self::from_replies(barrier, own, listed?, watched?))
    }

    fn from_replies(
        barrier: &DoubleBarrier,
        own: &OwnNode,
        (names, barrier_stat): (Children, Stat),
        (ready_stat, watcher): (Option<Stat>, OneShotWatcher),
    ) -> Self {
        let open_round = ready_stat.map(|stat| stat.czxid);
        let state = entry_state(own.name(), own.created(), names.iter(), open_round, barrier.min_members);
        Self {
            state,
            names,
            barrier_version: barrier_stat.version,
            last_write: barrier_stat.mzxid,
            last_change: barrier_stat.pzxid,
            ready_watcher: CheckedWatcher::of_data(&barrier.client, &barrier.ready_path, ready_stat, watcher),
            trusts_event: barrier.layout == DoubleBarrierLayout::Kazoo || !barrier.client.may_be_on_keeper(),
            has_opened: false,
        }
    }

    /// Waits until `ready` changes after this snapshot. Cancel safe.
    pub(super) async fn ready_changed(&mut self) {
        let event = self.ready_watcher.changed().await;
        self.has_opened |= event == Ok(Some(WatchedEventKind::NodeCreated));
    }

    /// Returns whether an event has proved that `ready` was created after this snapshot. Consumes
    /// an event that has arrived, but does not wait for one.
    fn has_opened_since(&mut self) -> bool {
        self.ready_changed().now_or_never();
        self.has_opened && self.trusts_event
    }
}

/// The state of the barrier for a member that wants to enter. Each `Zxid` identifies a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EntryState {
    OwnNodeGone,
    /// The member is inside: for example, its node was created at zxid 10, and `ready` at 12.
    OpenedAfterArrival(Zxid),
    /// Either other members are still inside, or all have left without deleting `ready`.
    OpenedBeforeArrival(Zxid),
    /// The barrier has enough nodes, but some may belong to dead members.
    EnoughMembers,
    TooFewMembers,
}

/// `own` is the name of the member's node, and `names` are the barrier's children. `ready` is the
/// `czxid` of the `ready` node, if that exists.
fn entry_state<'a>(
    own: &str,
    own_czxid: Zxid,
    names: impl Iterator<Item = &'a str> + Clone,
    ready: Option<Zxid>,
    min_members: usize,
) -> EntryState {
    if !members(names.clone()).any(|name| name == own) {
        return EntryState::OwnNodeGone;
    }
    match ready {
        Some(ready) if ready > own_czxid => EntryState::OpenedAfterArrival(ready),
        Some(ready) => EntryState::OpenedBeforeArrival(ready),
        None if members(names).count() >= min_members => EntryState::EnoughMembers,
        None => EntryState::TooFewMembers,
    }
}

#[cfg(test)]
mod tests {
    use super::{super::READY, *};

    #[test]
    fn a_member_decides_by_the_ready_node_first_and_by_the_number_of_members_second() {
        // Member `b` was created at zxid 10, and the barrier needs two members. `ready` is the
        // `czxid` of the ready node. It is read after the child list `names`, so the two can
        // disagree.
        let state_of_b =
            |names: &[&str], ready: Option<i64>| entry_state("b", Zxid(10), names.iter().copied(), ready.map(Zxid), 2);
        assert_eq!(state_of_b(&["a", "c", READY], Some(12)), EntryState::OwnNodeGone);
        assert_eq!(state_of_b(&["b"], None), EntryState::TooFewMembers);
        assert_eq!(state_of_b(&["b", READY], None), EntryState::TooFewMembers, "ready is not a member");
        assert_eq!(state_of_b(&["a", "b"], None), EntryState::EnoughMembers);
        assert_eq!(state_of_b(&["a", "b", "c"], None), EntryState::EnoughMembers);
        assert_eq!(
            state_of_b(&["b"], Some(12)),
            EntryState::OpenedAfterArrival(Zxid(12)),
            "others may have left again"
        );
        assert_eq!(state_of_b(&["a", "b", READY], Some(9)), EntryState::OpenedBeforeArrival(Zxid(9)));
    }
}
