//! Barriers: single ones ("gates"), which some clients set while others wait, and double ones
//! ("rooms"), which clients enter and leave together.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use zk_proto::{
    SessionId, Zxid,
    client::{Builder, Client, Error, OnExpiry},
    path,
    recipes::{Barrier, DoubleBarrier, DoubleBarrierGuard, DoubleBarrierLayout},
    session::WatchedEventKind,
};

use super::common::{PendingCalls, check_error, for_some_polls, is_active, unless_leaving};
use crate::sim::{Application, Change, Oracle, Phase, Process, Rng, Violation, Workload};

/// The paths of single barriers.
const GATES: [&str; 2] = ["/gates/a", "/gates/b"];

/// The paths of double barriers, and how many members open each.
const ROOMS: [(&str, usize); 2] = [("/rooms/two", 2), ("/rooms/three", 3)];

const LAYOUTS: [DoubleBarrierLayout; 2] = [DoubleBarrierLayout::Curator, DoubleBarrierLayout::Kazoo];

/// Barriers, single and double.
#[derive(Clone, Copy, Debug, Default)]
pub struct Barriers;

impl Workload for Barriers {
    fn name(&self) -> &'static str {
        "barriers"
    }

    fn counters(&self) -> &'static [&'static str] {
        COUNTERS
    }

    fn begin(&self, _: Rng) -> Box<dyn Application> {
        Box::new(BarrierApp::default())
    }
}

const COUNTERS: &[&str] = &[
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
];

/// The members of a room, with the transactions that created and deleted their nodes.
type Members = BTreeMap<Arc<str>, (Zxid, Option<Zxid>)>;

#[derive(Default)]
struct Room {
    members: Members,
    /// The transactions that opened it.
    openings: BTreeSet<Zxid>,
}

impl Room {
    fn present(&self, at: Zxid) -> usize {
        self.members.values().filter(|(since, until)| *since <= at && until.is_none_or(|until| at < until)).count()
    }
}

#[derive(Default)]
struct BarrierApp {
    calls: PendingCalls,
    /// How many clients wait to enter each room, by the processes' own count.
    entering: Rc<RefCell<BTreeMap<(&'static str, u32), usize>>>,
    rooms: Rc<RefCell<[Room; ROOMS.len()]>>,
    looked_at: Zxid,
}

impl Application for BarrierApp {
    fn configure(&mut self, process: &Process, builder: Builder) -> Builder {
        if process.rng(|rng| rng.once_in(6)) { builder.on_expiry(OnExpiry::End) } else { builder }
    }

    fn start(&mut self, process: Process, client: Client) {
        process.spawn(operate_gates(process.clone(), client.clone()));
        process.spawn(wait_at_gates(process.clone(), client.clone(), self.calls.clone()));
        for index in 0..ROOMS.len() {
            let member = Member {
                process: process.clone(),
                client: client.clone(),
                calls: self.calls.clone(),
                entering: self.entering.clone(),
                rooms: self.rooms.clone(),
                index,
            };
            process.spawn(member.run());
        }
    }

    fn check(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        let mut rooms = self.rooms.borrow_mut();
        for change in oracle.changes_since(self.looked_at) {
            let (parent, name) = (path::parent(&change.path).unwrap_or_default(), path::name(&change.path));
            let Some(index) = ROOMS.iter().position(|(room, _)| *room == parent) else { continue };
            let room = &mut rooms[index];
            match (name, change.kind) {
                ("ready", WatchedEventKind::NodeCreated) => {
                    room.openings.insert(change.zxid);
                }
                ("ready", _) => {}
                (_, WatchedEventKind::NodeCreated) => {
                    room.members.insert(change.path.clone(), (change.zxid, None));
                }
                (_, WatchedEventKind::NodeDeleted) => {
                    if let Some((_, until)) = room.members.get_mut(&change.path) {
                        *until = Some(change.zxid);
                    }
                }
                _ => {}
            }
        }
        for (room, (path, wanted)) in rooms.iter().zip(ROOMS) {
            for opening in room.openings.range(self.looked_at..).filter(|opening| **opening > self.looked_at) {
                let present = room.present(*opening);
                if present < wanted {
                    return Err(Violation::new("barrier", format!("{path} is opened for {present} of {wanted}")));
                }
            }
        }
        self.looked_at = oracle.last();
        Ok(())
    }

    fn check_at_rest(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        self.calls.check_at_rest()?;
        for (room, wanted) in ROOMS {
            let members = oracle.children(room).filter(|path| !path.ends_with("/ready")).count();
            let waiting: usize =
                self.entering.borrow().iter().filter(|((at, _), _)| *at == room).map(|(_, count)| count).sum();
            if members != waiting {
                let what = format!("{room} has {members} members although {waiting} wait");
                return Err(Violation::new("clean-up", what));
            }
            if waiting >= wanted {
                return Err(Violation::new("liveness", format!("{waiting} wait at {room} for {wanted}")));
            }
        }
        Ok(())
    }

    fn killed(&mut self, process: u32) {
        self.calls.killed(process);
        self.entering.borrow_mut().retain(|(_, other), _| *other != process);
    }
}

/// Sets and removes gates, and writes to them, which must not let a waiter pass.
async fn operate_gates(process: Process, client: Client) {
    while is_active(&process, &client) {
        let path = process.rng(|rng| rng.choose(&GATES));
        let mut gate = Barrier::new(&client, path).expect("the path is fine");
        if process.rng(|rng| rng.once_in(4)) {
            gate = gate.ephemeral();
        }
        match process.rng(|rng| rng.below(8)) {
            0..=2 => {
                if expect(&process, &client, gate.set().await).is_some() {
                    process.count("barrier set");
                }
            }
            3..=4 => remove(&process, &client, &gate).await,
            5 => {
                let polls = process.rng(|rng| rng.below(6));
                _ = for_some_polls(gate.set(), polls).await;
            }
            _ => _ = client.set_data(path, b"boo").await,
        }
        let pause = process.rng(|rng| rng.millis(0, 1_500));
        if client.sleep(pause).await.is_err() {
            return;
        }
    }
    // All waiters must pass in the end. A `set` that was cancelled may still take effect a little
    // later.
    for _ in 0..4 {
        for path in GATES {
            remove(&process, &client, &Barrier::new(&client, path).expect("the path is fine")).await;
        }
        if client.sleep(Duration::from_millis(500)).await.is_err() {
            return;
        }
    }
    process.reached(Phase::Leaving).await;
}

async fn remove(process: &Process, client: &Client, gate: &Barrier) {
    let (began, session) = (process.oracle(Oracle::last), client.session());
    match expect(process, client, gate.remove().await) {
        Some(true) => process.count("barrier removed"),
        Some(false) => process.count("nothing to remove"),
        None => return,
    }
    let removed = process.oracle(|oracle| {
        let is_own = |zxid| oracle.deed(zxid).map(|deed| deed.session) == session;
        let is_removal = |change: &&Change| {
            &*change.path == gate.path() && change.kind == WatchedEventKind::NodeDeleted && is_own(change.zxid)
        };
        oracle.changes_since(began).iter().filter(is_removal).count()
    });
    // No other task of this process removes gates. An ephemeral gate is deleted with its session,
    // but then the session has changed.
    if removed > 1 && client.session() == session {
        process.fail("barrier", format!("{} was removed {removed} times by one call", gate.path()));
    }
}

/// Returns the output of a call. Reports a violation on an unexpected error.
fn expect<T>(process: &Process, client: &Client, result: Result<T, Error>) -> Option<T> {
    match result {
        Ok(done) => Some(done),
        Err(error) => {
            check_error(process, "barrier", client, &error);
            None
        }
    }
}

async fn wait_at_gates(process: Process, client: Client, calls: PendingCalls) {
    while is_active(&process, &client) {
        let path = process.rng(|rng| rng.choose(&GATES));
        let gate = Barrier::new(&client, path).expect("the path is fine");
        let began = process.oracle(Oracle::last);
        let call = calls.begin(&process, format!("to pass {path}"));
        let polls = process.rng(|rng| if rng.once_in(6) { rng.below(10) } else { usize::MAX });
        let passed = for_some_polls(gate.wait(), polls).await;
        drop(call);
        let Some(passed) = passed else {
            process.count("gave up waiting");
            continue;
        };
        if expect(&process, &client, passed).is_none() {
            return;
        }
        let states = process.oracle(|oracle| {
            let states = oracle.states(path, began, oracle.last());
            (states.len(), states.iter().any(Option::is_none))
        });
        match states {
            (1, true) => process.count("passed at once"),
            (_, true) => process.count("passed after waiting"),
            (_, false) => {
                process.fail("barrier", format!("{path} was passed although it was closed all the time"));
            }
        }
        let pause = process.rng(|rng| rng.millis(0, 500));
        if client.sleep(pause).await.is_err() {
            return;
        }
    }
    process.reached(Phase::Leaving).await;
}

/// A client that enters and leaves a room again and again.
struct Member {
    process: Process,
    client: Client,
    calls: PendingCalls,
    entering: Rc<RefCell<BTreeMap<(&'static str, u32), usize>>>,
    rooms: Rc<RefCell<[Room; ROOMS.len()]>>,
    index: usize,
}

/// Counts a client as waiting to enter until this is dropped.
struct Entering<'a>(&'a Member);

impl<'a> Entering<'a> {
    fn new(member: &'a Member) -> Self {
        *member.entering.borrow_mut().entry(member.key()).or_default() += 1;
        Self(member)
    }
}

impl Drop for Entering<'_> {
    fn drop(&mut self) {
        self.0.entering.borrow_mut().remove(&self.0.key());
    }
}

impl Member {
    fn path(&self) -> &'static str {
        ROOMS[self.index].0
    }

    fn key(&self) -> (&'static str, u32) {
        (self.path(), self.process.number())
    }

    async fn run(self) {
        let Self { process, client, .. } = &self;
        while is_active(process, client) {
            let (path, wanted) = ROOMS[self.index];
            let layout = process.rng(|rng| rng.choose(&LAYOUTS));
            let barrier = DoubleBarrier::new(client, path, wanted).expect("the path is fine").layout(layout);
            if let Some(inside) = self.enter(&barrier).await {
                if process.rng(|rng| rng.once_in(20)) {
                    // An operator deletes the holder's node.
                    _ = client.delete(&format!("{path}/{}", inside.name())).await;
                }
                let pause = process.rng(|rng| rng.millis(0, 600));
                _ = client.sleep(pause).await;
                self.leave(inside).await;
            }
            let pause = process.rng(|rng| rng.millis(0, 600));
            if client.sleep(pause).await.is_err() {
                return;
            }
        }
        process.reached(Phase::Leaving).await;
    }

    async fn enter(&self, barrier: &DoubleBarrier) -> Option<DoubleBarrierGuard> {
        let Self { process, client, .. } = self;
        let (began, session) = (process.oracle(Oracle::last), client.session());
        let entering = Entering::new(self);
        let entered = match process.rng(|rng| rng.below(6)) {
            0 => {
                let polls = process.rng(|rng| rng.below(12));
                let entered = unless_leaving(process, for_some_polls(barrier.enter(), polls)).await?;
                if entered.is_none() {
                    process.count("gave up entering");
                }
                entered?.map(Some)
            }
            1..=3 => {
                let limit = process.rng(|rng| rng.millis(1, 2_500));
                barrier.enter_timeout(limit).await
            }
            // If too few members come, the client waits until the end.
            _ => unless_leaving(process, barrier.enter()).await?.map(Some),
        };
        drop(entering);
        match expect(process, client, entered)? {
            Some(inside) => {
                process.expect(self.has_entered(&inside, began));
                Some(inside)
            }
            None => {
                process.count("withdrew");
                // If the session has ended, its node was deleted with it, counted or not.
                let is_alive = |session: &SessionId| {
                    process.oracle(|oracle| oracle.session(*session).is_some_and(|life| life.ended.is_none()))
                };
                if let Some(session) = session.filter(is_alive) {
                    process.expect(self.has_withdrawn(session, began));
                }
                None
            }
        }
    }

    /// Checks that the room was open while the member entered, for its own round or for one that
    /// was under way.
    fn has_entered(&self, inside: &DoubleBarrierGuard, began: Zxid) -> Result<(), Violation> {
        let Self { process, .. } = self;
        let (path, ready) = (self.path(), format!("{}/ready", self.path()));
        let own = format!("{path}/{}", inside.name());
        let rooms = self.rooms.borrow();
        let room = &rooms[self.index];
        let created = room.members.get(own.as_str()).map(|(since, _)| *since);
        let (is_own_round, is_late) = process.oracle(|oracle| {
            let opened_at = |zxid| oracle.node_at(&ready, zxid).map(|ready| ready.czxid);
            let moments: Vec<Zxid> =
                [began].into_iter().chain(oracle.changes_since(began).iter().map(|change| change.zxid)).collect();
            let is_own = moments.iter().any(|at| opened_at(*at).is_some_and(|opened| created < Some(opened)));
            let is_late = moments.iter().any(|at| {
                let is_older = |opened: Zxid, (since, until): &(Zxid, Option<Zxid>)| {
                    *since < opened && until.is_none_or(|until| *at < until)
                };
                opened_at(*at).is_some_and(|opened| room.members.values().any(|member| is_older(opened, member)))
            });
            (is_own, is_late)
        });
        match (created, is_own_round, is_late) {
            (Some(_), true, _) => process.count("entered"),
            (Some(_), false, true) => process.count("entered late"),
            (Some(_), false, false) | (None, ..) => {
                return Err(Violation::new("barrier", format!("{own} has entered an empty room before its time")));
            }
        }
        let was_open = process.oracle(|oracle| oracle.node_at(&ready, began).is_some());
        if was_open && is_own_round {
            process.count("entered behind an earlier round");
        }
        Ok(())
    }

    /// Checks that the room was not opened while a member that has withdrawn was there.
    fn has_withdrawn(&self, session: SessionId, began: Zxid) -> Result<(), Violation> {
        let rooms = self.rooms.borrow();
        let room = &rooms[self.index];
        let is_own = |at: Zxid, path: &str| {
            self.process.oracle(|oracle| oracle.node_at(path, at).is_some_and(|node| node.owner == session))
        };
        for (path, (since, until)) in &room.members {
            if *since <= began || !is_own(*since, path) {
                continue;
            }
            let counted = room.openings.range(*since..).find(|opening| until.is_none_or(|until| **opening < until));
            if let Some(opening) = counted {
                let what = format!("{path} has withdrawn although it was there when the room was opened by {opening}");
                return Err(Violation::new("barrier", what));
            }
        }
        Ok(())
    }

    async fn leave(&self, inside: DoubleBarrierGuard) {
        let Self { process, client, .. } = self;
        let call = self.calls.begin(process, format!("to leave {}", self.path()));
        match process.rng(|rng| rng.below(6)) {
            0 => {
                drop(inside);
                process.count("left by a drop");
            }
            1 => {
                let polls = process.rng(|rng| rng.below(12));
                if for_some_polls(inside.leave(), polls).await.is_none() {
                    process.count("gave up leaving");
                }
            }
            _ => {
                let own = format!("{}/{}", self.path(), inside.name());
                if expect(process, client, inside.leave().await).is_some() {
                    process.count("left");
                    let is_here = process.oracle(|oracle| oracle.node(&own).is_some());
                    process.ensure(!is_here, "barrier", || format!("{own} has left and is still there"));
                }
            }
        }
        drop(call);
    }
}
