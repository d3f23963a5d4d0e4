//! Reads the barrier for a member that wants to enter.

use super::{DoubleBarrier, members};
use crate::{
    Zxid,
    client::{Error, OneShotWatcher},
    recipes::support::{
        futures::{FutureExt, join},
        own_node::OwnNode,
        recheck::CheckedWatcher,
        session::retry_in_session,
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
    /// barrier, or enters an open one. A transaction that checks the old version then fails.
    pub(super) barrier_version: i32,
    /// The last change of the barrier's children.
    pub(super) last_change: Zxid,
    ready_watcher: CheckedWatcher,
    /// Whether `ready_watcher` has reported that `ready` was created.
    has_opened: bool,
}

impl Snapshot {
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

    pub(super) fn from_replies(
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
            last_change: barrier_stat.pzxid,
            ready_watcher: CheckedWatcher::of_data(&barrier.client, &barrier.ready_path, ready_stat, watcher),
            has_opened: false,
        }
    }

    /// Waits until `ready` changes after this snapshot. Cancel safe.
    pub(super) async fn ready_changed(&mut self) {
        let event = self.ready_watcher.changed().await;
        self.has_opened |= event == Ok(Some(WatchedEventKind::NodeCreated));
    }

    /// Returns whether an event has reported that `ready` was created after this snapshot. Consumes
    /// an event that has arrived, but does not wait for one.
    pub(super) fn has_opened_since(&mut self) -> bool {
        self.ready_changed().now_or_never();
        self.has_opened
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
    /// One of the members has to open the barrier.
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
