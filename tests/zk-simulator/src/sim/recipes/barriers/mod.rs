//! Simulates clients that enter and leave [`DoubleBarrier`]s, here called *rooms*. [`single`] tests
//! plain barriers in the same runs.
//!
//! Take a room for two. A and B each create a member node, and one of them opens the room by
//! creating `ready`. That starts a *round*. The checks fail if the room opens with too few members,
//! or if a member enters before it opens. If C arrives later, it joins the round by writing to its
//! own node while A or B is still there. The room must stay open while a member is inside, and
//! A's `leave` must not return while B is there.

mod single;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use zk_proto::{
    SessionId, Zxid,
    client::{Error, ErrorKind},
    path,
    recipes::{DoubleBarrier, DoubleBarrierGuard, DoubleBarrierLayout},
    session::WatchedEventKind,
};

use super::registry::Registry;
use super::script::{Script, Worker};
use super::task::Pause;
use crate::sim::check::exceptions::Exception;
use crate::sim::futures::until_phase;
use crate::sim::workload::LateWrites;
use crate::sim::{Change, Oracle, Phase, Violation, report::ensure};

#[derive(Clone, Copy)]
struct RoomSpec {
    path: &'static str,
    /// How many members open the room.
    required: usize,
}

const ROOMS: [RoomSpec; 2] =
    [RoomSpec { path: "/rooms/two", required: 2 }, RoomSpec { path: "/rooms/three", required: 3 }];

const LAYOUTS: [DoubleBarrierLayout; 2] = [DoubleBarrierLayout::Curator, DoubleBarrierLayout::Kazoo];

/// A call that is cancelled gets fewer polls than this.
const MAX_POLLS: usize = 12;

workload! {
    /// Barriers, single and double.
    pub struct Barriers;
    name: "barriers",
    script: BarrierScript::default(),
    must_cover: [
        "barrier set",
        "barrier removed",
        "nothing to remove",
        "passed at once",
        "passed after waiting",
        "gave up waiting",
        "entered",
        "entered late",
        "withdrew",
        "gave up entering",
        "left",
        "left by a drop",
        "gave up leaving",
        "entered behind an earlier round",
    ],
}

/// The transactions that created and deleted the node of a member.
#[derive(Clone, Copy)]
struct Membership {
    since: Zxid,
    until: Option<Zxid>,
    /// Whether the member may enter: it was present when the room opened, or joined as a latecomer.
    is_admitted: bool,
    /// The opening of the first round to which it was admitted.
    round: Option<Zxid>,
}

impl Membership {
    /// Returns whether the member's node existed after transaction `at`.
    fn is_present(self, at: Zxid) -> bool {
        let has_left = self.until.is_some_and(|until| until <= at);
        self.since <= at && !has_left
    }
}

/// The committed history of one double barrier.
#[derive(Default)]
struct RoomHistory {
    members: BTreeMap<Arc<str>, Membership>,
    /// The transactions that opened it.
    openings: Vec<Zxid>,
    /// How many of `openings` have already been checked for enough members.
    checked_openings: usize,
}

impl RoomHistory {
    /// Starts a round, and admits the members that are present.
    fn open(&mut self, at: Zxid) {
        self.openings.push(at);
        for member in self.members.values_mut().filter(|member| member.is_present(at)) {
            member.is_admitted = true;
            member.round.get_or_insert(at);
        }
    }

    /// Checks that no member is inside when transaction `at` closes the room at `path`.
    fn check_close(&self, path: &str, at: Zxid) -> Result<(), Violation> {
        ensure(!self.is_occupied(at), BarrierScript::CHECK, || {
            format!("{path} was closed at {at} while members were inside")
        })
    }

    /// Returns a member that was present at `opening`, and is still there.
    fn remaining_member(&self, opening: Zxid) -> Option<&str> {
        let (node, _) = self.members.iter().find(|(_, member)| member.is_present(opening) && member.until.is_none())?;
        Some(node)
    }

    fn add_member(&mut self, node: Arc<str>, at: Zxid) {
        self.members.insert(node, Membership { since: at, until: None, is_admitted: false, round: None });
    }

    /// Handles a member's write to its own node. Afterwards, the member counts as admitted if and
    /// only if a member of the current round is still present.
    fn join_late(&mut self, node: &str, at: Zxid) {
        let is_occupied = self.is_occupied(at);
        if let Some(latecomer) = self.members.get_mut(node) {
            latecomer.is_admitted = is_occupied;
            if is_occupied && latecomer.round.is_none() {
                latecomer.round = self.openings.last().copied();
            }
        }
    }

    fn is_occupied(&self, at: Zxid) -> bool {
        self.members.values().any(|member| member.is_admitted && member.is_present(at))
    }

    fn end_membership(&mut self, node: &str, at: Zxid) {
        if let Some(member) = self.members.get_mut(node) {
            member.until = Some(at);
        }
    }
}

/// A point in the committed history at which a room was open.
struct OpenState {
    at: Zxid,
    /// The transaction that had created the `ready` node.
    opened_by: Zxid,
}

/// Returns the points from `start` on at which `room` was open, oldest first.
fn open_states_since(oracle: &Oracle, room: &str, start: Zxid) -> Vec<OpenState> {
    let ready_path = format!("{room}/ready");
    let zxids = [start].into_iter().chain(oracle.changes_since(start).iter().map(|change| change.zxid));
    zxids.filter_map(|at| Some(OpenState { at, opened_by: oracle.node_at(&ready_path, at)?.czxid })).collect()
}

#[derive(Default)]
struct BarrierScript {
    rooms: RefCell<[RoomHistory; ROOMS.len()]>,
    /// The rooms that clients wait to enter.
    entering: Registry<&'static str>,
    /// The clients that may still create a plain barrier.
    setters: Registry<single::Setter>,
}

impl Script for BarrierScript {
    const CHECK: &'static str = "barrier";
    // Few stalls hit a write that matters to a barrier, so this workload needs frequent stalls.
    const LATE_WRITES: LateWrites = LateWrites::Frequent;

    fn start(worker: Worker<Self>) {
        worker.spawn(worker.clone().set_and_remove_barriers());
        worker.spawn(worker.clone().wait_at_barriers());
        for room_index in 0..ROOMS.len() {
            worker.spawn(worker.clone().enter_and_leave_repeatedly(room_index));
        }
    }

    /// Updates the history of the change's room.
    fn check_change(&self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        single::check_change(&self.setters, change, oracle)?;
        let parent = path::parent(&change.path);
        let Some(index) = ROOMS.iter().position(|room| Some(room.path) == parent) else { return Ok(()) };
        let room = &mut self.rooms.borrow_mut()[index];
        match (path::name(&change.path), change.kind) {
            ("ready", WatchedEventKind::NodeCreated) => room.open(change.zxid),
            ("ready", WatchedEventKind::NodeDeleted) => room.check_close(ROOMS[index].path, change.zxid)?,
            (_, WatchedEventKind::NodeCreated) => room.add_member(change.path.clone(), change.zxid),
            (_, WatchedEventKind::NodeDataChanged) => room.join_late(&change.path, change.zxid),
            (_, WatchedEventKind::NodeDeleted) => room.end_membership(&change.path, change.zxid),
            _ => {}
        }
        Ok(())
    }

    /// Checks that enough members were present at each new opening.
    fn check(&self, _: &Oracle) -> Result<(), Violation> {
        for (room, RoomSpec { path, required }) in self.rooms.borrow_mut().iter_mut().zip(ROOMS) {
            for opening in &room.openings[room.checked_openings..] {
                let present = room.members.values().filter(|member| member.is_present(*opening)).count();
                ensure(present >= required, Self::CHECK, || {
                    format!("{path} opened with {present} members, but requires {required}")
                })?;
            }
            room.checked_openings = room.openings.len();
        }
        Ok(())
    }

    /// Checks that each remaining node belongs to a waiting client, and that clients still wait
    /// only because they are too few to open the room.
    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        for RoomSpec { path: room, required } in ROOMS {
            let members = oracle.children(room).filter(|path| !path.ends_with("/ready")).count();
            let waiting = self.entering.all().iter().filter(|entering| entering.value == room).count();
            ensure(members == waiting, "clean-up", || {
                format!("{room} has {members} member nodes, but {waiting} waiting clients")
            })?;
            ensure(waiting < required, "liveness", || {
                format!("{waiting} clients still wait at {room}, although {required} suffice to open it")
            })?;
        }
        Ok(())
    }
}

/// How a call to enter a room has ended.
enum EnterOutcome {
    Entered(Box<DoubleBarrierGuard>),
    TimedOut,
    Failed(Error),
    Cancelled,
    /// The call was still waiting when the run began to shut down (`Phase::Leaving`).
    RunEnded,
}

impl From<Result<DoubleBarrierGuard, Error>> for EnterOutcome {
    fn from(result: Result<DoubleBarrierGuard, Error>) -> Self {
        result.map(Box::new).map_or_else(Self::Failed, Self::Entered)
    }
}

impl Worker<BarrierScript> {
    async fn enter_and_leave_repeatedly(self, room_index: usize) {
        let RoomSpec { path, required } = ROOMS[room_index];
        let visit = async || {
            let barrier = DoubleBarrier::new(&self.client, path, required).expect("the path is valid");
            let barrier = barrier.layout(self.choose(&LAYOUTS));
            let Some(guard) = self.enter(room_index, &barrier).await else { return };
            let own_node = format!("{path}/{}", guard.name());
            // Read this now, because a late create can bring a deleted node back in a later round.
            let round = self.shared.rooms.borrow()[room_index].members.get(&*own_node).and_then(|member| member.round);
            if self.once_in(20) {
                // An operator deletes the member's node.
                _ = self.client.delete(&own_node).await;
            }
            _ = self.sleep_up_to_ms(600).await;
            self.leave(guard, room_index, &own_node, round).await;
        };
        self.repeat_then_idle(Pause { max_ms: 600 }, visit).await;
    }

    /// Tries to enter a room, and checks the outcome. Returns `None` if it does not get in.
    async fn enter(&self, room_index: usize, barrier: &DoubleBarrier) -> Option<DoubleBarrierGuard> {
        let zxid_before = self.last_committed();
        let session = self.client.session();
        let entering = self.shared.entering.add(self, ROOMS[room_index].path);
        let scope = self.call_scope(&[ROOMS[room_index].path]);
        let outcome = self.make_random_enter_call(barrier).await;
        drop(entering);
        match outcome {
            EnterOutcome::Entered(guard) => {
                self.check_entered(room_index, &guard, zxid_before);
                return Some(*guard);
            }
            EnterOutcome::TimedOut => self.check_withdrawn(room_index, session, zxid_before),
            EnterOutcome::Failed(error) => self.check_error(&scope, &error),
            EnterOutcome::Cancelled => self.count("gave up entering"),
            EnterOutcome::RunEnded => {}
        }
        None
    }

    /// Makes a call that is cancelled, has a timeout, or waits without limit.
    async fn make_random_enter_call(&self, barrier: &DoubleBarrier) -> EnterOutcome {
        match self.random_below(6) {
            0 => {
                let call = self.cancel_within_polls(MAX_POLLS, barrier.enter());
                match until_phase(self, Phase::Leaving, call).await {
                    Some(Some(result)) => result.into(),
                    Some(None) => EnterOutcome::Cancelled,
                    None => EnterOutcome::RunEnded,
                }
            }
            1..=3 => match barrier.enter_within(self.random_millis(1, 2_500)).or_none().await {
                Ok(Some(guard)) => EnterOutcome::Entered(Box::new(guard)),
                Ok(None) => EnterOutcome::TimedOut,
                // The client was cut off, and does not know whether the room has opened.
                Err(error) if matches!(error.kind(), ErrorKind::TimedOut { .. }) => EnterOutcome::Cancelled,
                Err(error) => EnterOutcome::Failed(error),
            },
            // If too few members come, the client waits until the end.
            _ => match until_phase(self, Phase::Leaving, barrier.enter()).await {
                Some(result) => result.into(),
                None => EnterOutcome::RunEnded,
            },
        }
    }

    /// Checks that the member was admitted, and that the room was open at some time since
    /// `zxid_before`.
    fn check_entered(&self, room_index: usize, guard: &DoubleBarrierGuard, zxid_before: Zxid) {
        let path = ROOMS[room_index].path;
        let own_node = format!("{path}/{}", guard.name());
        let member = self.shared.rooms.borrow()[room_index].members.get(own_node.as_str()).copied();
        let open_states = self.oracle(|oracle| open_states_since(oracle, path, zxid_before));
        let is_admitted = member.is_some_and(|member| member.is_admitted);
        let was_open = !open_states.is_empty();
        self.require(is_admitted && was_open, || {
            format!("{own_node} entered too early (admitted: {is_admitted}, room was open: {was_open})")
        });

        // The rest only counts which case the run has covered.
        let arrived_after = |opening: Zxid| member.is_some_and(|member| member.since >= opening);
        let is_latecomer = open_states.iter().all(|state| arrived_after(state.opened_by));
        self.count(if is_latecomer { "entered late" } else { "entered" });
        // Count a member that arrived during one round, and waited for the start of a later one.
        let was_already_open = open_states.first().is_some_and(|state| state.at == zxid_before);
        self.count_if(was_already_open && !is_latecomer, "entered behind an earlier round");
    }

    /// Checks that a member whose `enter_within` has timed out was not present when the room
    /// opened. A member that was present counts toward `required`, and so must enter despite its
    /// timeout.
    fn check_withdrawn(&self, room_index: usize, session: Option<SessionId>, zxid_before: Zxid) {
        self.count("withdrew");
        // Skip a session that has ended: it loses its member node even if the room has opened.
        let Some(session) = session.filter(|session| self.oracle(|oracle| oracle.is_alive(*session))) else { return };
        let room = &self.shared.rooms.borrow()[room_index];
        // There is no guard to name the member's node. So look for the nodes that this session has
        // created since the call began.
        let is_new_in_session = |path: &str, member: &Membership| {
            let owner = self.oracle(|oracle| oracle.node_at(path, member.since).map(|node| node.owner));
            member.since > zxid_before && owner == Some(session)
        };
        let opening_with = |member: &Membership| room.openings.iter().copied().find(|at| member.is_present(*at));
        let nodes: Vec<_> = room.members.iter().filter(|(path, member)| is_new_in_session(path, member)).collect();
        let Some((path, opening)) = nodes.iter().find_map(|(path, member)| Some((path, opening_with(member)?))) else {
            return;
        };
        // The node that was counted belongs to an earlier call if a stall has delayed its create,
        // and this call has another node.
        let is_late = |member: &Membership| self.oracle(|oracle| oracle.is_late_write(member.since));
        let are_counted_nodes_late = nodes.iter().all(|(_, member)| opening_with(member).is_none() || is_late(member));
        let has_uncounted_node = nodes.iter().any(|(_, member)| opening_with(member).is_none());
        self.require(self.allow_if(are_counted_nodes_late && has_uncounted_node, Exception::LateMember), || {
            format!("{path} timed out, although it was present when transaction {opening} opened the room")
        });
    }

    async fn leave(&self, guard: DoubleBarrierGuard, room_index: usize, own_node: &str, round: Option<Zxid>) {
        let room = ROOMS[room_index].path;
        let _hang_guard = self.detect_hang(format!("to leave as {own_node}"));
        match self.random_below(6) {
            0 => {
                drop(guard);
                self.count("left by a drop");
            }
            1 => {
                let was_cancelled = self.cancel_within_polls(MAX_POLLS, guard.leave()).await.is_none();
                self.count_if(was_cancelled, "gave up leaving");
            }
            _ => {
                if self.call_and_count(&[room], "left", guard.leave()).await {
                    self.check_left(room_index, own_node, round);
                }
            }
        }
    }

    fn check_left(&self, room_index: usize, own_node: &str, round: Option<Zxid>) {
        self.require(!self.committed_tree_has(own_node), || {
            format!("{own_node} still exists after `leave` has succeeded")
        });
        let room = &self.shared.rooms.borrow()[room_index];
        if let Some(peer) = round.and_then(|opening| room.remaining_member(opening)) {
            self.report_violation(format!("{own_node} has left while {peer} is inside"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::ensemble::ReleaseOrder;

    /// Opens a room during a stall. Returns whether the checks then accept the step `close`.
    fn accepts(close: &str) -> bool {
        let mut oracle = Oracle::with_history("+/rooms +/rooms/two");
        oracle.begin_stall(SessionId(7));
        oracle.commit_steps("+/rooms/two/a +/rooms/two/b +/rooms/two/ready -/rooms/two/b");
        oracle.end_stall(ReleaseOrder::HandshakesFirst);
        oracle.commit_steps(close);
        let script = BarrierScript::default();
        oracle.changes_since(Zxid(0)).iter().all(|change| script.check_change(change, &oracle).is_ok())
    }

    #[test]
    fn not_even_a_late_write_may_close_an_occupied_room() {
        assert!(accepts("-/rooms/two/a,-/rooms/two/ready"));
        assert!(!accepts("-/rooms/two/ready"));
        assert!(!accepts("-/rooms/two/ready!"));
    }
}
