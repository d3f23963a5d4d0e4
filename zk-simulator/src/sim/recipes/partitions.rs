//! Partitions: members join and leave, work on the partitions that they are assigned, and return
//! them on request or without one, at once or slowly. In some worlds members disagree about the set
//! of partitions.
//!
//! A partition must not be assigned while a member holds it, not even to that member. Writes bear
//! fencing tokens, which never go back. At rest, every partition has one holder and the shares are
//! even.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use zk_proto::{
    client::{Builder, Client, Error, OnExpiry},
    code::ErrorCode,
    recipes::{KeptState, LockStatus, Loss, Partition, PartitionEnd, Partitioner, Share},
};

use super::{
    common::{Beliefs, PendingCalls, before, either_of, for_some_polls, is_active, is_expected, is_over},
    contention::FencingTokens,
};
use crate::sim::{Application, Oracle, Phase, Process, Rng, Violation, Workload};

const PATH: &str = "/shared";

/// All partitions.
const PARTITIONS: [&str; 6] = ["p0", "p1", "p2", "p3", "p4", "p5"];

/// The node that each partition guards.
const GUARDED: [&str; PARTITIONS.len()] =
    ["/guarded-0", "/guarded-1", "/guarded-2", "/guarded-3", "/guarded-4", "/guarded-5"];

/// An id that several processes use.
const COMMON_ID: &str = "common";

/// Partitions that the members of a group share.
#[derive(Clone, Copy, Debug, Default)]
pub struct Partitions;

impl Workload for Partitions {
    fn name(&self) -> &'static str {
        "partitions"
    }

    fn counters(&self) -> &'static [&'static str] {
        COUNTERS
    }

    fn begin(&self, mut rng: Rng) -> Box<dyn Application> {
        let sets = if rng.once_in(4) { 2 } else { 1 };
        Box::new(PartitionApp {
            sets,
            calls: PendingCalls::default(),
            ledger: Rc::default(),
            beliefs: Beliefs::default(),
            tokens: FencingTokens::new(GUARDED),
        })
    }
}

const COUNTERS: &[&str] = &[
    "handed out",
    "asked for: Reassigned",
    "asked for: Left",
    "lost: Presumed",
    "lost: SessionOver",
    "lost: Removed",
    "in doubt",
    "held after all",
    "given back unasked",
    "released",
    "dropped",
    "guarded write",
    "guarded write refused",
    "lock deleted",
    "member deleted",
    "refused to join twice",
    "blocked",
    "blocked at rest",
    "member at rest",
    "dissent at rest",
    "more members than partitions",
    "share left",
    "share dropped",
];

/// Returns one of the two sets of partitions that members may assume.
fn set(number: usize) -> &'static [&'static str] {
    // Both sets have the same size, so that only the names differ.
    &PARTITIONS[number..PARTITIONS.len() - 1 + number]
}

/// A membership that has not ended.
struct Entry {
    process: u32,
    client: Client,
    id: String,
    set: usize,
    share: Rc<Share>,
}

#[derive(Default)]
struct Ledger {
    entries: BTreeMap<u64, Entry>,
    /// The partitions that were assigned and not returned, by member and partition, with the
    /// process.
    assigned: BTreeMap<(u64, usize), u32>,
    next: u64,
}

struct PartitionApp {
    sets: usize,
    calls: PendingCalls,
    ledger: Rc<RefCell<Ledger>>,
    /// The partitions that clients believe to hold.
    beliefs: Beliefs<usize>,
    tokens: FencingTokens<{ PARTITIONS.len() }>,
}

impl Application for PartitionApp {
    fn configure(&mut self, process: &Process, builder: Builder) -> Builder {
        if process.rng(|rng| rng.once_in(6)) { builder.on_expiry(OnExpiry::End) } else { builder }
    }

    fn start(&mut self, process: Process, client: Client) {
        let set_number = process.rng(|rng| rng.below(self.sets));
        let settle = process.rng(|rng| rng.millis(0, 1_500));
        let partitioner = Partitioner::new(&client, PATH, set(set_number)).expect("the path is fine").settle(settle);
        let worker = Rc::new(Worker {
            process: process.clone(),
            client,
            partitioner,
            set: set_number,
            calls: self.calls.clone(),
            ledger: self.ledger.clone(),
            beliefs: self.beliefs.clone(),
        });
        for task in 0..process.rng(|rng| rng.between(1, 2)) {
            process.spawn(worker.clone().run(task));
        }
    }

    fn check(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        let mut had = BTreeSet::new();
        if let Some(twice) = self.beliefs.justified(oracle).into_iter().find(|partition| !had.insert(*partition)) {
            return Err(wrong(format!("two have {}", PARTITIONS[twice])));
        }
        self.tokens.check(oracle)
    }

    fn check_at_rest(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        self.calls.check_at_rest()?;
        let ledger = self.ledger.borrow();
        let living = || ledger.entries.iter().filter(|(_, entry)| !is_over(&entry.client));
        let is_active = |entry: &Entry| matches!(entry.share.membership().state(), KeptState::Present(_));
        let active: Vec<(&u64, &Entry)> = living().filter(|(_, entry)| is_active(entry)).collect();
        for (_, entry) in living() {
            entry.check_at_rest(&active)?;
        }
        if oracle.children(&format!("{PATH}/members")).count() != active.len() {
            return Err(wrong(format!("{} think that they are members", active.len())));
        }
        for (index, name) in PARTITIONS.iter().enumerate() {
            let opinions: BTreeSet<usize> = active.iter().map(|(_, entry)| entry.set).collect();
            let wanting = opinions.into_iter().filter(|number| set(*number).contains(name)).count();
            let waiting = oracle.children(&format!("{PATH}/locks/{name}")).count();
            if waiting != wanting {
                return Err(wrong(format!("{waiting} have {name} or wait for it, and {wanting} are to")));
            }
            let assignments = ledger.assigned.keys().filter(|(_, partition)| *partition == index).count();
            let believed = self.beliefs.justified(oracle).into_iter().filter(|partition| *partition == index).count();
            if assignments != usize::from(wanting > 0) || believed != assignments {
                return Err(wrong(format!("{name} is assigned {assignments} times, and rightly held by {believed}")));
            }
        }
        if self.sets == 1 {
            let size = |number: u64| ledger.assigned.keys().filter(|(share, _)| *share == number).count();
            let sizes: Vec<usize> = active.iter().map(|(number, _)| size(**number)).collect();
            if sizes.iter().max().copied().unwrap_or(0) > sizes.iter().min().copied().unwrap_or(0) + 1 {
                return Err(wrong(format!("the shares are {sizes:?}")));
            }
        }
        Ok(())
    }

    fn killed(&mut self, process: u32) {
        self.calls.killed(process);
        let mut ledger = self.ledger.borrow_mut();
        ledger.entries.retain(|_, entry| entry.process != process);
        ledger.assigned.retain(|_, other| *other != process);
    }
}

fn wrong(what: String) -> Violation {
    Violation::new("partitions", what)
}

impl Entry {
    fn check_at_rest(&self, active: &[(&u64, &Entry)]) -> Result<(), Violation> {
        let (state, membership) = (self.share.state(), self.share.membership().state());
        let ids = |is_meant: &dyn Fn(&Entry) -> bool| {
            let mut ids: Vec<&str> =
                active.iter().filter(|(_, other)| is_meant(other)).map(|(_, other)| other.id.as_str()).collect();
            ids.sort_unstable();
            ids
        };
        let are =
            |reported: &[std::sync::Arc<str>], ids: &[&str]| reported.iter().map(|id| &**id).eq(ids.iter().copied());
        let is_known = are(&state.members, &ids(&|other| other.set == self.set))
            && are(&state.dissenters, &ids(&|other| other.set != self.set))
            && state.refusal.is_none();
        let is_right = match membership {
            KeptState::Present(_) => is_known,
            KeptState::Blocked { .. } => is_known && state.due.is_empty() && self.id == COMMON_ID,
            _ => false,
        };
        let what = || wrong(format!("{} of client P{} is {membership:?}, {state:?}", self.id, self.process));
        if is_right { Ok(()) } else { Err(what()) }
    }
}

/// A process and its partitioner.
struct Worker {
    process: Process,
    client: Client,
    partitioner: Partitioner,
    set: usize,
    calls: PendingCalls,
    ledger: Rc<RefCell<Ledger>>,
    beliefs: Beliefs<usize>,
}

impl Worker {
    /// Joins and leaves again and again, mostly with the same id.
    async fn run(self: Rc<Self>, task: usize) {
        for guarded in GUARDED {
            _ = self.client.create(guarded, b"").await;
        }
        let process = &self.process;
        while is_active(process, &self.client) {
            if let Some((number, share)) = self.join(task) {
                let limit = process.rng(|rng| rng.millis(0, 15_000));
                _ = self.client.timeout(limit, self.clone().serve_share(number, &share)).await;
                if process.phase() > Phase::Trouble {
                    self.count_at_rest(&share);
                    before(process, Phase::Leaving, self.clone().serve_share(number, &share)).await;
                    process.reached(Phase::Leaving).await;
                    self.ledger.borrow_mut().entries.remove(&number);
                    return;
                }
                if matches!(share.membership().state(), KeptState::Blocked { .. }) {
                    process.count("blocked");
                }
                self.leave(number, share).await;
            }
            let pause = process.rng(|rng| rng.millis(0, 700));
            if self.client.sleep(pause).await.is_err() {
                break;
            }
        }
        process.reached(Phase::Leaving).await;
    }

    fn join(&self, task: usize) -> Option<(u64, Rc<Share>)> {
        let process = &self.process;
        let is_common = process.rng(|rng| rng.once_in(5));
        let id = if is_common { COMMON_ID.to_string() } else { format!("host-{}-{task}", process.number()) };
        match self.partitioner.join(&id) {
            Ok(share) => {
                let share = Rc::new(share);
                let mut ledger = self.ledger.borrow_mut();
                ledger.next += 1;
                let number = ledger.next;
                process.note(|| format!("joins as {id}, share {number}"));
                let (client, set) = (self.client.clone(), self.set);
                ledger
                    .entries
                    .insert(number, Entry { process: process.number(), client, id, set, share: share.clone() });
                Some((number, share))
            }
            Err(error) => {
                let is_expected = is_common && error.code() == Some(ErrorCode::NodeExists);
                process.count("refused to join twice");
                process.ensure(is_expected, "partitions", || format!("{id} cannot join: {error}"));
                None
            }
        }
    }

    fn count_at_rest(&self, share: &Share) {
        let (process, state) = (&self.process, share.state());
        process.count("member at rest");
        if !state.dissenters.is_empty() {
            process.count("dissent at rest");
        }
        if state.members.len() > set(self.set).len() {
            process.count("more members than partitions");
        }
        if matches!(share.membership().state(), KeptState::Blocked { .. }) {
            process.count("blocked at rest");
        }
    }

    /// Starts a task for each partition that is assigned.
    async fn serve_share(self: Rc<Self>, number: u64, share: &Share) {
        let process = &self.process;
        while let Ok(partition) = share.next().await {
            process.spawn(self.clone().hold(number, partition));
            // Some members are slow to accept partitions.
            if process.phase() == Phase::Trouble && process.rng(|rng| rng.once_in(4)) {
                let pause = process.rng(|rng| rng.millis(0, 3_000));
                if self.client.sleep(pause).await.is_err() {
                    return;
                }
            }
        }
    }

    /// Works on a partition while operators interfere, and returns it.
    async fn hold(self: Rc<Self>, number: u64, partition: Partition) {
        let process = &self.process;
        let name = partition.name().to_string();
        let index = PARTITIONS.iter().position(|other| *other == name).unwrap_or_default();
        let earlier = self.ledger.borrow_mut().assigned.insert((number, index), process.number());
        process.ensure(earlier.is_none(), "partitions", || {
            format!("share {number} is handed {name} and has not given it back")
        });
        process.note(|| format!("share {number} is handed {name}: {}", partition.held().path()));
        process.count("handed out");
        let belief = self.beliefs.hold(partition.held().path(), index);

        self.use_partition(&partition, GUARDED[index]).await;

        // The work takes time to stop, and relies on the partition meanwhile.
        let pause = process.rng(|rng| rng.millis(0, 2_000));
        if process.phase() < Phase::Leaving {
            _ = self.client.sleep(pause).await;
        }
        drop(belief);
        self.ledger.borrow_mut().assigned.remove(&(number, index));
        self.give_back(partition).await;
    }

    async fn use_partition(&self, partition: &Partition, guarded: &str) {
        let (process, held) = (&self.process, partition.held());
        let mut known = LockStatus::Held;
        while process.phase() == Phase::Trouble {
            match process.rng(|rng| rng.below(16)) {
                0 => {
                    // An operator deletes the lock's node.
                    if self.client.delete(held.path()).await.is_ok() {
                        process.count("lock deleted");
                    }
                }
                1 => self.delete_member().await,
                2 => return process.count("given back unasked"),
                _ => {
                    let token = held.fencing_token().to_string();
                    match held.transaction().set_data(guarded, token.as_bytes(), None).await {
                        Ok(_) => process.count("guarded write"),
                        Err(error) if error.is_certainly_not_applied() => process.count("guarded write refused"),
                        Err(_) => {}
                    }
                }
            }
            let status = held.status();
            match status {
                LockStatus::InDoubt { .. } if known == LockStatus::Held => process.count("in doubt"),
                LockStatus::Held if known != LockStatus::Held => process.count("held after all"),
                _ => {}
            }
            known = status;
            let limit = process.rng(|rng| rng.millis(0, 4_000));
            match self.client.timeout(limit, partition.ended()).await {
                Ok(end) => return self.count_end(end),
                Err(Error::TimedOut { .. }) => {}
                Err(_) => return,
            }
        }
        let mut end = None;
        either_of(process.reached(Phase::Leaving), async { end = Some(partition.ended().await) }).await;
        if let Some(end) = end {
            self.count_end(end);
        }
    }

    fn count_end(&self, end: PartitionEnd) {
        self.process.count(match end {
            PartitionEnd::Reassigned => "asked for: Reassigned",
            PartitionEnd::Left => "asked for: Left",
            PartitionEnd::Lost(Loss::Presumed) => "lost: Presumed",
            PartitionEnd::Lost(Loss::SessionOver) => "lost: SessionOver",
            PartitionEnd::Lost(Loss::Removed) => "lost: Removed",
            other => return self.process.fail("partitions", format!("an unknown end: {other:?}")),
        });
    }

    async fn give_back(&self, partition: Partition) {
        let process = &self.process;
        match process.rng(|rng| rng.below(4)) {
            0 => {
                drop(partition);
                process.count("dropped");
            }
            1 => {
                let polls = process.rng(|rng| rng.below(4));
                _ = for_some_polls(partition.release(), polls).await;
            }
            _ => {
                let call = self.calls.begin(process, format!("{} is to be released", partition.name()));
                let released = partition.release().await;
                drop(call);
                match released {
                    Ok(()) => process.count("released"),
                    Err(error) => {
                        process.ensure(is_expected(&self.process, &self.client, &error), "partitions", || {
                            format!("cannot release: {error}")
                        });
                    }
                }
            }
        }
    }

    /// Deletes the node of a random member, as an operator might.
    async fn delete_member(&self) {
        let parent = format!("{PATH}/members");
        let members: Vec<String> = self.process.oracle(|oracle| oracle.children(&parent).map(str::to_string).collect());
        if !members.is_empty() {
            let member = &members[self.process.rng(|rng| rng.below(members.len()))];
            if self.client.delete(member).await.is_ok() {
                self.process.count("member deleted");
            }
        }
    }

    /// Leaves in a random way.
    async fn leave(&self, number: u64, share: Rc<Share>) {
        let process = &self.process;
        self.ledger.borrow_mut().entries.remove(&number);
        let Ok(share) = Rc::try_unwrap(share) else { return };
        match process.rng(|rng| rng.below(4)) {
            0 => {
                drop(share);
                process.count("share dropped");
            }
            1 => {
                let polls = process.rng(|rng| rng.below(4));
                _ = for_some_polls(share.leave(), polls).await;
            }
            _ => {
                let call = self.calls.begin(process, format!("share {number} is to be left"));
                let left = share.leave().await;
                drop(call);
                match left {
                    Ok(()) => process.count("share left"),
                    Err(error) => {
                        process.ensure(is_expected(&self.process, &self.client, &error), "partitions", || {
                            format!("cannot leave: {error}")
                        });
                    }
                }
            }
        }
    }
}
