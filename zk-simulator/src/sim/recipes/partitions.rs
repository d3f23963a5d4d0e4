//! The [`Partitioner`] workload: members join and leave, work on the partitions that they are
//! assigned, and return them on request or without one, at once or slowly. In some runs members
//! disagree about the set of partitions.
//!
//! A partition must not be assigned while a member holds it, not even to that member. Writes bear
//! fencing tokens, which must never decrease. *At rest*, after all faults have ended, every
//! partition has one holder, and the partitions are spread evenly. A member's *dissenters* are the
//! members that are configured with another set.
//!
//! [`script`](crate::sim::recipes::script) explains the structure and the terms of a workload.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use zk_proto::{
    client::Error,
    code::ErrorCode,
    recipes::{KeptState, LockStatus, Partition, PartitionEnd, Partitioner, Share},
};

use super::script::{Beliefs, Entry, Registry, Script, Worker};
use super::task::EXITS;
use crate::sim::futures::{cancel_on, until_phase};
use crate::sim::{Application, Oracle, Phase, Rng, Violation, Workload, report::ensure};

const PATH: &str = "/shared";

/// All partitions.
const PARTITIONS: [&str; 6] = ["p0", "p1", "p2", "p3", "p4", "p5"];

/// The node that each partition guards.
const GUARDED: [&str; PARTITIONS.len()] =
    ["/guarded-0", "/guarded-1", "/guarded-2", "/guarded-3", "/guarded-4", "/guarded-5"];

/// A cancelled `leave` or `release` is polled fewer times than this.
const MAX_EXIT_POLLS: usize = 4;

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
        &[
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
        ]
    }

    fn begin(&self, mut rng: Rng) -> Box<dyn Application> {
        Shares { sets: if rng.once_in(4) { 2 } else { 1 }, ..Shares::default() }.into_application()
    }
}

/// Returns the partitions that a member is configured with: set 0 is `p0` to `p4`, and set 1 is
/// `p1` to `p5`.
fn partition_set(number: usize) -> &'static [&'static str] {
    // Both sets have the same size, so that only the names differ.
    &PARTITIONS[number..PARTITIONS.len() - 1 + number]
}

/// A membership that has not ended.
struct Member {
    number: u64,
    id: String,
    /// Which set of partitions it is configured with: 0 or 1.
    set: usize,
    /// The recipe's handle, which yields the partitions that are assigned to the member.
    share: Share,
}

#[derive(PartialEq, Eq)]
struct Assignment {
    /// The number of the member.
    member: u64,
    /// An index into [`PARTITIONS`].
    partition: usize,
}

#[derive(Default)]
struct Shares {
    /// How many different sets of partitions are in use: 2 if members disagree, otherwise 1.
    sets: usize,
    /// How many members have joined so far.
    joins: Cell<u64>,
    members: Registry<Member>,
    /// The partitions that were assigned and not returned.
    assigned: Registry<Assignment>,
    /// The partitions that clients believe to hold.
    beliefs: Beliefs<usize>,
}

impl Script for Shares {
    const CHECK: &'static str = "partitions";

    fn start(worker: Worker<Self>) {
        let number = worker.below(worker.shared.sets);
        let partitioner = Partitioner::new(&worker.client, PATH, partition_set(number)).expect("the path is valid");
        let partitioner = partitioner.settle(worker.millis(0, 1_500));
        for task in 0..worker.between(1, 2) {
            worker.spawn(worker.clone().run(partitioner.clone(), number, task));
        }
    }

    fn check(&self, oracle: &Oracle) -> Result<(), Violation> {
        let mut owned = BTreeSet::new();
        self.beliefs.with_existing_node(oracle).into_iter().try_for_each(|partition| {
            ensure(owned.insert(partition), Self::CHECK, || format!("two have {}", PARTITIONS[partition]))
        })
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        let of_live_clients = self.members.of_live_clients();
        let is_active = |member: &&Member| matches!(member.share.membership().state(), KeptState::Present(_));
        let active: Vec<&Member> = of_live_clients.iter().map(|member| &member.value).filter(is_active).collect();
        of_live_clients.iter().try_for_each(|member| check_member(member, &active))?;
        let member_nodes = oracle.children(&format!("{PATH}/members")).count();
        ensure(member_nodes == active.len(), Self::CHECK, || format!("{} think that they are members", active.len()))?;
        self.check_holders(oracle, &active)?;
        self.check_shares_are_even(&active)
    }
}

impl Shares {
    /// For each set that includes a partition, one member must contend for the partition's lock.
    /// Exactly one of those contenders must hold it.
    fn check_holders(&self, oracle: &Oracle, active: &[&Member]) -> Result<(), Violation> {
        let assigned = self.assigned.all();
        let sets_in_use: BTreeSet<usize> = active.iter().map(|member| member.set).collect();
        for (index, name) in PARTITIONS.iter().enumerate() {
            let expected_contenders =
                sets_in_use.iter().filter(|number| partition_set(**number).contains(name)).count();
            let contenders = oracle.children(&format!("{PATH}/locks/{name}")).count();
            ensure(contenders == expected_contenders, Self::CHECK, || {
                format!("{contenders} have {name} or wait for it, and {expected_contenders} are to")
            })?;

            let expected_holders = expected_contenders.min(1);
            let assignments = assigned.iter().filter(|assigned| assigned.partition == index).count();
            let holders =
                self.beliefs.with_existing_node(oracle).into_iter().filter(|partition| *partition == index).count();
            ensure(assignments == expected_holders && holders == expected_holders, Self::CHECK, || {
                format!("{name} is assigned {assignments} times, and rightly held by {holders}")
            })?;
        }
        Ok(())
    }

    /// If all members use the same set, their numbers of partitions must differ by one at most.
    fn check_shares_are_even(&self, active: &[&Member]) -> Result<(), Violation> {
        if self.sets > 1 {
            return Ok(());
        }
        let assigned = self.assigned.all();
        let size = |member: &&Member| assigned.iter().filter(|assigned| assigned.member == member.number).count();
        let sizes: Vec<usize> = active.iter().map(size).collect();
        let is_even = sizes.iter().all(|one| sizes.iter().all(|other| one.abs_diff(*other) <= 1));
        ensure(is_even, Self::CHECK, || format!("the shares are {sizes:?}"))
    }
}

/// Returns whether `reported` is exactly the sorted ids of `members`.
fn lists_exactly(reported: &[Arc<str>], members: &[&Member]) -> bool {
    let mut ids: Vec<&str> = members.iter().map(|member| member.id.as_str()).collect();
    ids.sort_unstable();
    reported.iter().map(|id| &**id).eq(ids)
}

/// Checks at rest that a member knows all members that have a node.
fn check_member(member: &Entry<Member>, active: &[&Member]) -> Result<(), Violation> {
    let state = member.share.state();
    let membership = member.share.membership().state();
    let (agreeing, dissenting): (Vec<&Member>, Vec<&Member>) =
        active.iter().copied().partition(|other| other.set == member.set);
    let is_up_to_date = lists_exactly(&state.members, &agreeing)
        && lists_exactly(&state.dissenters, &dissenting)
        && state.refusal.is_none();
    match membership {
        KeptState::Present(_) if is_up_to_date => Ok(()),
        KeptState::Blocked { .. } if is_up_to_date && state.due.is_empty() && member.id == COMMON_ID => Ok(()),
        _ => Err(member.violation("partitions", format!("as {} is {membership:?}, {state:?}", member.id))),
    }
}

impl Worker<Shares> {
    /// Joins and leaves again and again, mostly with the same id.
    async fn run(self, partitioner: Partitioner, set_number: usize, task: usize) {
        self.create_all(&GUARDED).await;
        while self.is_active() {
            if let Some(member) = self.join(&partitioner, set_number, task) {
                _ = self.with_random_timeout(15_000, self.serve(&member)).await;
                let is_blocked = matches!(member.share.membership().state(), KeptState::Blocked { .. });
                if self.is_settling() {
                    let state = member.share.state();
                    self.count("member at rest");
                    self.count_if(!state.dissenters.is_empty(), "dissent at rest");
                    self.count_if(
                        state.members.len() > partition_set(set_number).len(),
                        "more members than partitions",
                    );
                    self.count_if(is_blocked, "blocked at rest");
                    until_phase(&self, Phase::Leaving, self.serve(&member)).await;
                    return self.wait_for_shutdown().await;
                }
                self.count_if(is_blocked, "blocked");
                let share = member.into_value().share;
                // Leave in a random way: drop the handle, cancel `leave`, or await it. The two
                // strings name coverage counters.
                self.give_up(
                    &[PATH],
                    share,
                    self.choose(&EXITS),
                    MAX_EXIT_POLLS,
                    ["share dropped", "share left"],
                    Share::leave,
                )
                .await;
            }
            if !self.sleep_up_to(700).await {
                break;
            }
        }
        self.wait_for_shutdown().await;
    }

    fn join(&self, partitioner: &Partitioner, set: usize, task: usize) -> Option<Rc<Entry<Member>>> {
        let is_common = self.once_in(5);
        let id = if is_common { COMMON_ID.to_string() } else { format!("host-{}-{task}", self.number()) };
        let share = partitioner.join(&id).inspect_err(|error| {
            self.count("refused to join twice");
            self.require(is_common && error.code() == Some(ErrorCode::NodeExists), || {
                format!("{id} cannot join: {error}")
            });
        });
        let share = share.ok()?;
        let number = self.shared.joins.get() + 1;
        self.shared.joins.set(number);
        self.note(|| format!("joins as {id}, share {number}"));
        Some(self.shared.members.add(self, Member { number, id, set, share }))
    }

    /// Starts a task for each partition that is assigned.
    async fn serve(&self, member: &Member) {
        while let Ok(partition) = member.share.next().await {
            self.spawn(self.clone().hold(member.number, partition));
            // Some members are slow to accept partitions.
            if !self.is_settling() && self.once_in(4) && !self.sleep_up_to(3_000).await {
                return;
            }
        }
    }

    /// Works on a partition while operators interfere, and then releases it.
    async fn hold(self, number: u64, partition: Partition) {
        let name = partition.name();
        let index = PARTITIONS.iter().position(|other| *other == name).unwrap_or_default();
        let assignment = Assignment { member: number, partition: index };
        let is_new = self.shared.assigned.all().iter().all(|other| other.value != assignment);
        self.require(is_new, || format!("share {number} is handed {name} and has not given it back"));
        self.note(|| format!("share {number} is handed {name}: {}", partition.held().path()));
        self.count("handed out");
        let assignment = self.shared.assigned.add(&self, assignment);
        let belief = self.shared.beliefs.hold(partition.held().path(), index);

        match self.use_partition(&partition, GUARDED[index]).await {
            Some(PartitionEnd::Reassigned) => self.count("asked for: Reassigned"),
            Some(PartitionEnd::Left) => self.count("asked for: Left"),
            Some(PartitionEnd::Lost(loss)) => self.count_loss(loss),
            Some(other) => self.report_violation(format!("an unknown end: {other:?}")),
            None => {}
        }

        // The work takes time to stop, and relies on the partition meanwhile.
        let pause = self.millis(0, 2_000);
        if self.phase() < Phase::Leaving {
            self.sleep(pause).await;
        }
        drop((belief, assignment));
        self.give_up(
            &[PATH],
            partition,
            self.choose(&EXITS),
            MAX_EXIT_POLLS,
            ["dropped", "released"],
            Partition::release,
        )
        .await;
    }

    /// Writes under the partition's lock until the recipe ends the assignment, and returns the
    /// reason. Returns `None` if the member stops first.
    async fn use_partition(&self, partition: &Partition, guarded: &str) -> Option<PartitionEnd> {
        let held = partition.held();
        let mut previous_status = LockStatus::Held;
        while !self.is_settling() {
            match self.below(16) {
                0 => self.delete_as_operator(held.path(), "lock deleted").await,
                1 => {
                    let parent = format!("{PATH}/members");
                    let members = self.oracle(|oracle| oracle.children(&parent).map(str::to_owned).collect());
                    if let Some(member) = self.pick(members) {
                        self.delete_as_operator(&member, "member deleted").await;
                    }
                }
                2 => {
                    self.count("given back unasked");
                    return None;
                }
                _ => {
                    let token = held.fencing_token().to_string();
                    self.count_guarded_write(held.transaction().set_data(guarded, token, None).await);
                }
            }
            let status = held.status();
            self.count_if(
                previous_status == LockStatus::Held && matches!(status, LockStatus::InDoubt { .. }),
                "in doubt",
            );
            self.count_if(previous_status != LockStatus::Held && status == LockStatus::Held, "held after all");
            previous_status = status;
            match self.with_random_timeout(4_000, partition.ended()).await {
                Err(Error::TimedOut { .. }) => {}
                end => return end.ok(),
            }
        }
        let mut end = None;
        cancel_on(self.reached(Phase::Leaving), async { end = Some(partition.ended().await) }).await;
        end
    }
}
