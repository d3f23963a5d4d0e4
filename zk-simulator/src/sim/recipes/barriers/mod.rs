//! The barrier workload. It has single barriers ("gates"), which some clients set while others
//! wait, and [`DoubleBarrier`]s ("rooms"), which clients enter and leave together.
//!
//! A room opens when its `ready` node is created. That must happen only with enough members
//! present, and no member may enter before it. Each opening starts a *round*. A latecomer joins the
//! current round by writing to its own node while a member of that round is still in the room.
//!
//! [`script`](crate::sim::recipes::script) explains the structure and the terms of a workload.

mod gates;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use zk_proto::{
    SessionId, Zxid, path,
    recipes::{DoubleBarrier, DoubleBarrierGuard, DoubleBarrierLayout},
    session::WatchedEventKind,
};

use super::script::{Registry, Script, Worker};
use crate::sim::futures::until_phase;
use crate::sim::workload::LateWrites;
use crate::sim::{Change, Oracle, Phase, Violation, report::ensure};

/// The paths of double barriers, and how many members open each.
const ROOMS: [(&str, usize); 2] = [("/rooms/two", 2), ("/rooms/three", 3)];

const LAYOUTS: [DoubleBarrierLayout; 2] = [DoubleBarrierLayout::Curator, DoubleBarrierLayout::Kazoo];

workload! {
    /// Barriers, single and double.
    pub struct Barriers;
    name: "barriers",
    script: Rooms::default(),
    counters: [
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
}

impl Membership {
    /// Returns whether the member's node existed after transaction `at`.
    fn contains(self, at: Zxid) -> bool {
        self.since <= at && self.until.is_none_or(|until| at < until)
    }
}

/// The committed history of one double barrier.
#[derive(Default)]
struct Room {
    members: BTreeMap<Arc<str>, Membership>,
    /// The transactions that opened it.
    openings: Vec<Zxid>,
    /// How many of them were checked.
    checked: usize,
}

#[derive(Default)]
struct Rooms {
    rooms: RefCell<[Room; ROOMS.len()]>,
    /// The rooms that clients wait to enter.
    entering: Registry<&'static str>,
    setters: Registry<gates::Setter>,
}

impl Script for Rooms {
    const CHECK: &'static str = "barrier";
    const LATE_WRITES: LateWrites = LateWrites::Frequent;

    fn start(worker: Worker<Self>) {
        worker.spawn(worker.clone().operate_gates());
        worker.spawn(worker.clone().wait_at_gates());
        for room in 0..ROOMS.len() {
            worker.spawn(worker.clone().visit(room));
        }
    }

    fn check_change(&self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        gates::check_change(&self.setters, change, oracle)?;
        let parent = path::parent(&change.path);
        let Some(index) = ROOMS.iter().position(|(room, _)| Some(*room) == parent) else { return Ok(()) };
        let room = &mut self.rooms.borrow_mut()[index];
        match (path::name(&change.path), change.kind) {
            ("ready", WatchedEventKind::NodeCreated) => {
                room.openings.push(change.zxid);
                room.members.values_mut().for_each(|member| member.is_admitted |= member.contains(change.zxid));
            }
            // A latecomer tries to join the current round.
            (_, WatchedEventKind::NodeDataChanged) => {
                let is_occupied =
                    room.members.values().any(|member| member.is_admitted && member.contains(change.zxid));
                room.members.entry(change.path.clone()).and_modify(|member| member.is_admitted = is_occupied);
            }
            (_, WatchedEventKind::NodeCreated) => {
                room.members
                    .insert(change.path.clone(), Membership { since: change.zxid, until: None, is_admitted: false });
            }
            (_, WatchedEventKind::NodeDeleted) => {
                room.members.entry(change.path.clone()).and_modify(|member| member.until = Some(change.zxid));
            }
            _ => {}
        }
        Ok(())
    }

    fn check(&self, _: &Oracle) -> Result<(), Violation> {
        for (room, (path, required)) in self.rooms.borrow_mut().iter_mut().zip(ROOMS) {
            for opening in &room.openings[room.checked..] {
                let present = room.members.values().filter(|member| member.contains(*opening)).count();
                ensure(present >= required, Self::CHECK, || format!("{path} is opened for {present} of {required}"))?;
            }
            room.checked = room.openings.len();
        }
        Ok(())
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        for (room, required) in ROOMS {
            let members = oracle.children(room).filter(|path| !path.ends_with("/ready")).count();
            let waiting = self.entering.all().iter().filter(|entering| entering.value == room).count();
            ensure(members == waiting, "clean-up", || format!("{room} has {members} members although {waiting} wait"))?;
            ensure(waiting < required, "liveness", || format!("{waiting} wait at {room} for {required}"))?;
        }
        Ok(())
    }
}

impl Worker<Rooms> {
    /// Enters and leaves a room again and again.
    async fn visit(self, room: usize) {
        let (path, required) = ROOMS[room];
        let visit = async || {
            let barrier = DoubleBarrier::new(&self.client, path, required).expect("the path is valid");
            let barrier = barrier.layout(self.choose(&LAYOUTS));
            let Some(guard) = self.enter(room, &barrier).await else { return };
            let own = format!("{path}/{}", guard.name());
            if self.once_in(20) {
                // An operator deletes the member's node.
                _ = self.client.delete(&own).await;
            }
            self.sleep_up_to(600).await;
            self.leave(guard, path, &own).await;
        };
        self.repeat_then_wait(600, visit).await;
    }

    /// Tries to enter a room with a call that is cancelled, has a timeout, or waits without limit.
    async fn enter(&self, room: usize, barrier: &DoubleBarrier) -> Option<DoubleBarrierGuard> {
        let began = self.last_committed();
        let session = self.client.session();
        let entering = self.shared.entering.add(self, ROOMS[room].0);
        let scope = self.scope(&[ROOMS[room].0]);
        let entered = match self.below(6) {
            0 => {
                let entered = until_phase(self, Phase::Leaving, self.cancel_within_polls(12, barrier.enter())).await?;
                self.count_if(entered.is_none(), "gave up entering");
                entered?.map(Some)
            }
            1..=3 => barrier.enter_timeout(self.millis(1, 2_500)).await,
            // If too few members come, the client waits until the end.
            _ => until_phase(self, Phase::Leaving, barrier.enter()).await?.map(Some),
        };
        drop(entering);
        let guard = self.ok(&scope, entered)?;
        match &guard {
            Some(guard) => self.check_entered(room, guard, began),
            None => self.check_withdrawn(room, session, began),
        }
        guard
    }

    /// Checks that the member was admitted, and that the room was open at some time since `began`.
    fn check_entered(&self, room: usize, guard: &DoubleBarrierGuard, began: Zxid) {
        let path = ROOMS[room].0;
        let members = &self.shared.rooms.borrow()[room].members;
        let own = format!("{path}/{}", guard.name());
        let ready = format!("{path}/ready");
        let created = members.get(own.as_str()).map(|member| member.since);
        // The moments at which the room was open, with the transactions that had opened it.
        let open: Vec<(Zxid, Zxid)> = self.oracle(|oracle| {
            let moments = [began].into_iter().chain(oracle.changes_since(began).iter().map(|change| change.zxid));
            moments.filter_map(|at| Some((at, oracle.node_at(&ready, at)?.czxid))).collect()
        });
        // The member is no latecomer if its node is older than an opening.
        let is_own_round = open.iter().any(|(_, opened)| created < Some(*opened));
        let is_valid = !open.is_empty() && members.get(own.as_str()).is_some_and(|member| member.is_admitted);
        self.require(is_valid, || format!("{own} has entered an empty room before its time"));
        self.count(if is_own_round { "entered" } else { "entered late" });
        let was_open = open.first().is_some_and(|(at, _)| *at == began);
        self.count_if(was_open && is_own_round, "entered behind an earlier round");
    }

    /// Checks a member whose `enter_timeout` has timed out: the room must not have opened while the
    /// member's node existed.
    fn check_withdrawn(&self, room: usize, session: Option<SessionId>, began: Zxid) {
        self.count("withdrew");
        // The end of a session deletes the node even if the room has opened, so there is no check.
        let Some(session) = session.filter(|session| self.oracle(|oracle| oracle.is_alive(*session))) else { return };
        let room = &self.shared.rooms.borrow()[room];
        for (path, member) in room.members.iter().filter(|(_, member)| member.since > began) {
            let owner = self.oracle(|oracle| oracle.node_at(path, member.since).map(|node| node.owner));
            if let Some(opening) = room.openings.iter().find(|at| owner == Some(session) && member.contains(**at)) {
                self.report_violation(format!(
                    "{path} has withdrawn although it was there when {opening} opened the room"
                ));
            }
        }
    }

    async fn leave(&self, guard: DoubleBarrierGuard, room: &str, own: &str) {
        let _call = self.track_call(format!("to leave as {own}"));
        match self.below(6) {
            0 => {
                drop(guard);
                self.count("left by a drop");
            }
            1 => _ = self.count_if(self.cancel_within_polls(12, guard.leave()).await.is_none(), "gave up leaving"),
            _ => {
                if self.call_and_count(&[room], "left", guard.leave()).await {
                    self.require(self.czxid_of(own).is_none(), || format!("{own} has left and is still there"));
                }
            }
        }
    }
}
