//! The [`Partitioner`] workload: the members of a group divide partitions among themselves.
//!
//! For example, member A holds three partitions and B holds two, each under a lock. When C joins,
//! it gets a partition only after the old holder has released it.
//!
//! Two members must never hold the same partition. While faults happen, members join and leave at
//! random. Then they stay. At rest, every partition in use must have one holder, and the spread
//! must be even if members agree on the partitions.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use zk_proto::{
    client::ErrorKind,
    code::ErrorCode,
    recipes::{KeptState, LockStatus, Partition, PartitionEnd, Partitioner, Share},
};

use super::counter;
use super::registry::{AssumedHolds, Entry, Registry};
use super::script::{Script, Worker};
use super::task::{ClientEnded, RELEASE_MODES, ReleaseSpec};
use crate::sim::futures::{unless_stopped, until_phase};
use crate::{
    Rng,
    sim::{Application, Oracle, Phase, Violation, Workload, report::ensure},
};

const PATH: &str = "/shared";

const PARTITIONS: [&str; 6] = ["p0", "p1", "p2", "p3", "p4", "p5"];

/// In some runs, members disagree about which partitions exist. Each uses one of these sets, and
/// must report the members with the other set as `dissenters`. Both sets have the same size, so the
/// recipe must compare the names.
const PARTITION_SETS: [&[&str]; 2] = [&["p0", "p1", "p2", "p3", "p4"], &["p1", "p2", "p3", "p4", "p5"]];

/// The holder of `PARTITIONS[i]` writes its fencing token to `GUARDED[i]`.
const GUARDED: [&str; PARTITIONS.len()] =
    ["/guarded-0", "/guarded-1", "/guarded-2", "/guarded-3", "/guarded-4", "/guarded-5"];

const LEAVE: ReleaseSpec =
    ReleaseSpec { max_polls_before_cancel: 4, drop_counter: "share dropped", success_counter: "share left" };
const RELEASE: ReleaseSpec =
    ReleaseSpec { max_polls_before_cancel: 4, drop_counter: "dropped", success_counter: "released" };

/// An id that several processes use. Each member needs a node named after its id, so only one of
/// them becomes an active member. The others are `Blocked` until that node is deleted.
const COMMON_ID: &str = "common";

// Labels of coverage counters. "Asked for" means that the recipe wants a partition back.
const ASSIGNED: &str = "handed out";
const ENDED_BY_REASSIGNMENT: &str = "asked for: Reassigned";
const ENDED_BY_LEAVING: &str = "asked for: Left";
const RELEASED_VOLUNTARILY: &str = "given back unasked";

/// Partitions that the members of a group share.
#[derive(Clone, Copy, Debug, Default)]
pub struct Partitions;

impl Workload for Partitions {
    fn name(&self) -> &'static str {
        "partitions"
    }

    fn counters(&self) -> &'static [&'static str] {
        &[
            ASSIGNED,
            ENDED_BY_REASSIGNMENT,
            ENDED_BY_LEAVING,
            "lost: Presumed",
            "lost: SessionOver",
            "lost: Removed",
            "in doubt",
            counter::HELD_AGAIN_AFTER_DOUBT,
            RELEASED_VOLUNTARILY,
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
        let partition_set_count = if rng.once_in(4) { 2 } else { 1 };
        PartitionScript { partition_set_count, ..PartitionScript::default() }.into_application()
    }
}

/// A membership that has not ended.
struct Member {
    /// Unique for each join in the run, whereas an `id` is reused. Messages call the member
    /// "share 7" after this number.
    number: u64,
    id: String,
    /// An index into [`PARTITION_SETS`].
    set_index: usize,
    /// The recipe's handle, which yields the partitions that are assigned to the member.
    share: Share,
}

#[derive(PartialEq, Eq)]
struct Assignment {
    member_number: u64,
    /// An index into [`PARTITIONS`].
    partition_index: usize,
}

#[derive(Default)]
struct PartitionScript {
    /// How many different sets of partitions are in use: 2 if members disagree, otherwise 1.
    partition_set_count: usize,
    join_count: Cell<u64>,
    members: Registry<Member>,
    /// Which member has which partition, from `Share::next` until the release.
    assigned: Registry<Assignment>,
    /// The partitions that members believe they hold. Maps a lock node's path to a partition index.
    assumed_holds: AssumedHolds<usize>,
}

impl Script for PartitionScript {
    const CHECK: &'static str = "partitions";

    fn start(worker: Worker<Self>) {
        let set_index = worker.random_below(worker.shared.partition_set_count);
        let partitioner = Partitioner::new(&worker.client, PATH, PARTITION_SETS[set_index]).expect("the path is valid");
        let rebalance_delay = worker.random_millis(0, 1_500);
        let partitioner = partitioner.settle(rebalance_delay);
        for task in 0..worker.random_between(1, 2) {
            worker.spawn(worker.clone().join_and_leave(partitioner.clone(), set_index, task));
        }
    }

    fn check(&self, oracle: &Oracle) -> Result<(), Violation> {
        let mut owned = BTreeSet::new();
        // If a lock node is deleted, the next member can take over before the old holder hears of
        // it. That overlap is allowed, so count only holders whose node exists.
        self.assumed_holds.with_existing_node(oracle).into_iter().try_for_each(|partition| {
            ensure(owned.insert(partition), Self::CHECK, || format!("two members hold {}", PARTITIONS[partition]))
        })
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        let members = self.members.of_live_clients();
        // `Present` means that the member believes it has its node in the group.
        let has_node = |member: &&Member| matches!(member.share.membership().state(), KeptState::Present(_));
        let active: Vec<&Member> = members.iter().map(|member| &member.value).filter(has_node).collect();
        members.iter().try_for_each(|member| check_member(member, &active))?;
        let member_nodes = oracle.children(&format!("{PATH}/members")).count();
        ensure(member_nodes == active.len(), Self::CHECK, || {
            format!("{} members report `Present`, but there are {member_nodes} member nodes", active.len())
        })?;
        self.check_holders(oracle, &active)?;
        self.check_partition_counts_are_even(&active)
    }
}

impl PartitionScript {
    /// Checks that each partition in use has one holder, and the right number of lock nodes.
    ///
    /// The members that use one of the `PARTITION_SETS` divide it among themselves. If both sets
    /// are in use, `p1` is therefore assigned once per set, and two members contend for its lock.
    fn check_holders(&self, oracle: &Oracle, active: &[&Member]) -> Result<(), Violation> {
        let assigned = self.assigned.all();
        let held_with_lock_node = self.assumed_holds.with_existing_node(oracle);
        let sets_in_use: BTreeSet<usize> = active.iter().map(|member| member.set_index).collect();
        for (index, name) in PARTITIONS.iter().enumerate() {
            let expected_contenders = sets_in_use.iter().filter(|set| PARTITION_SETS[**set].contains(name)).count();
            let contenders = oracle.children(&format!("{PATH}/locks/{name}")).count();
            ensure(contenders == expected_contenders, Self::CHECK, || {
                format!("expected {expected_contenders} lock nodes for {name}, found {contenders}")
            })?;

            let expected_holders = expected_contenders.min(1);
            let assignments = assigned.iter().filter(|assigned| assigned.partition_index == index).count();
            let holders = held_with_lock_node.iter().filter(|partition| **partition == index).count();
            ensure(assignments == expected_holders && holders == expected_holders, Self::CHECK, || {
                format!("{name} has {assignments} assignments and {holders} holders, expected {expected_holders} each")
            })?;
        }
        Ok(())
    }

    /// In a run with one set, the members' numbers of partitions must differ by one at most. With
    /// two sets, members compete for the common partitions, so the result may be uneven.
    fn check_partition_counts_are_even(&self, active: &[&Member]) -> Result<(), Violation> {
        if self.partition_set_count > 1 {
            return Ok(());
        }
        let assigned = self.assigned.all();
        let count =
            |member: &&Member| assigned.iter().filter(|assigned| assigned.member_number == member.number).count();
        let counts: Vec<usize> = active.iter().map(count).collect();
        let is_even = counts.iter().all(|one| counts.iter().all(|other| one.abs_diff(*other) <= 1));
        ensure(is_even, Self::CHECK, || format!("the members' partition counts differ by more than one: {counts:?}"))
    }
}

/// Returns whether `reported` is exactly the sorted ids of `members`.
fn lists_exactly(reported: &[Arc<str>], members: &[&Member]) -> bool {
    let mut ids: Vec<&str> = members.iter().map(|member| member.id.as_str()).collect();
    ids.sort_unstable();
    reported.iter().map(|id| &**id).eq(ids)
}

/// Checks at rest that `member` lists exactly the `active` members. It must be active itself, or
/// wait for `COMMON_ID` without any partitions.
fn check_member(member: &Entry<Member>, active: &[&Member]) -> Result<(), Violation> {
    let state = member.share.state();
    let membership = member.share.membership().state();
    let (agreeing, dissenting): (Vec<&Member>, Vec<&Member>) =
        active.iter().copied().partition(|other| other.set_index == member.set_index);
    // `refusal` is a server error that the recipe still reports. `due` lists the partitions that
    // are assigned to the member.
    let is_up_to_date = lists_exactly(&state.members, &agreeing)
        && lists_exactly(&state.dissenters, &dissenting)
        && state.refusal.is_none();
    let expects_no_partitions = state.due.is_empty();
    match membership {
        KeptState::Present(_) if is_up_to_date => Ok(()),
        KeptState::Blocked { .. } if is_up_to_date && expects_no_partitions && member.id == COMMON_ID => Ok(()),
        _ => Err(member.violation(
            PartitionScript::CHECK,
            format!("has member {} in a wrong final state: {membership:?}, {state:?}", member.id),
        )),
    }
}

impl Worker<PartitionScript> {
    /// Joins and leaves again and again, mostly with the same id.
    async fn join_and_leave(self, partitioner: Partitioner, set_index: usize, task: usize) {
        self.create_empty_nodes(&GUARDED).await;
        while self.may_start_work() {
            if let Some(member) = self.join(&partitioner, set_index, task) {
                _ = self.timeout_up_to_ms(15_000, self.accept_partitions(&member)).await;
                let is_blocked = matches!(member.share.membership().state(), KeptState::Blocked { .. });
                if self.have_faults_ended() {
                    // Stay in the group until the run ends, so that `check_at_rest` finds a stable
                    // assignment.
                    self.count_member_at_rest(&member);
                    self.count_if(is_blocked, "blocked at rest");
                    until_phase(&self, Phase::Leaving, self.accept_partitions(&member)).await;
                    return self.wait_for_shutdown().await;
                }
                self.count_if(is_blocked, "blocked");
                let share = member.into_value().share;
                self.release(&[PATH], share, self.choose(&RELEASE_MODES), LEAVE, Share::leave).await;
            }
            if let Err(ClientEnded) = self.sleep_up_to_ms(700).await {
                break;
            }
        }
        self.wait_for_shutdown().await;
    }

    fn count_member_at_rest(&self, member: &Member) {
        let state = member.share.state();
        self.count("member at rest");
        self.count_if(!state.dissenters.is_empty(), "dissent at rest");
        self.count_if(state.members.len() > PARTITION_SETS[member.set_index].len(), "more members than partitions");
    }

    /// Joins the group, or returns `None` if the partitioner refuses the id. The member's own id
    /// consists of the process number and `task`, the worker's index in its process.
    fn join(&self, partitioner: &Partitioner, set_index: usize, task: usize) -> Option<Rc<Entry<Member>>> {
        let is_common = self.once_in(5);
        let id = if is_common { COMMON_ID.to_string() } else { format!("host-{}-{task}", self.process_number()) };
        let share = match partitioner.join(&id) {
            Ok(share) => share,
            Err(error) => {
                // The tasks of one process share a partitioner, which refuses an id that it already
                // uses. Only `COMMON_ID` can be chosen by two tasks, so any other error is a bug.
                // (A duplicate in another process is not refused, but becomes `Blocked`.)
                self.count("refused to join twice");
                let is_duplicate_id = is_common && error.code() == Some(ErrorCode::NodeExists);
                self.require(is_duplicate_id, || format!("{id} cannot join: {error}"));
                return None;
            }
        };
        let number = self.shared.join_count.get() + 1;
        self.shared.join_count.set(number);
        self.note(|| format!("joins as {id}, share {number}"));
        Some(self.shared.members.add(self, Member { number, id, set_index, share }))
    }

    /// Starts a task for each partition that is assigned.
    async fn accept_partitions(&self, member: &Member) {
        loop {
            let partition = match member.share.next().await {
                Ok(partition) => partition,
                // The member keeps trying.
                Err(error) if self.is_refusal(&error) && !self.has_client_ended() => continue,
                Err(_) => return,
            };
            self.spawn(self.clone().hold(member.number, partition));
            // Imitate a busy program: a partition may be lost or reassigned before it is accepted.
            let is_slow = !self.have_faults_ended() && self.once_in(4);
            if is_slow && self.sleep_up_to_ms(3_000).await.is_err() {
                return;
            }
        }
    }

    /// Uses a partition, and then releases it.
    async fn hold(self, member_number: u64, partition: Partition) {
        let name = partition.name();
        let index = PARTITIONS.iter().position(|other| *other == name).unwrap_or_default();
        let assignment = Assignment { member_number, partition_index: index };
        let is_new = self.shared.assigned.all().iter().all(|other| other.value != assignment);
        self.require(is_new, || format!("share {member_number} was assigned {name} again before releasing it"));
        self.note(|| format!("share {member_number} is handed {name}: {}", partition.held().path()));
        self.count(ASSIGNED);
        // The checks see these two entries until they are dropped.
        let registered = self.shared.assigned.add(&self, assignment);
        let assumed_hold = self.shared.assumed_holds.insert(partition.held().path(), index);

        match self.use_partition(&partition, GUARDED[index]).await {
            Some(PartitionEnd::Reassigned) => self.count(ENDED_BY_REASSIGNMENT),
            Some(PartitionEnd::Left) => self.count(ENDED_BY_LEAVING),
            Some(PartitionEnd::Lost(loss)) => self.count_loss(loss),
            Some(other) => self.report_violation(format!("unknown `PartitionEnd` variant: {other:?}")),
            None => {}
        }

        // Real work takes time to stop. Meanwhile, no other member may get the partition as long as
        // its lock node exists.
        let pause = self.random_millis(0, 2_000);
        // In `Phase::Leaving`, all processes must end, so skip the pause.
        if self.phase() < Phase::Leaving {
            _ = self.sleep(pause).await;
        }
        drop((assumed_hold, registered));
        self.release(&[PATH], partition, self.choose(&RELEASE_MODES), RELEASE, Partition::release).await;
    }

    /// Writes under the partition's lock until the recipe ends the assignment, and returns the
    /// reason. Returns `None` if the member stops first.
    ///
    /// Sometimes also acts as an operator, and deletes a lock or member node directly.
    async fn use_partition(&self, partition: &Partition, guarded: &str) -> Option<PartitionEnd> {
        let held = partition.held();
        let mut previous_status = LockStatus::Held;
        while !self.have_faults_ended() {
            // Each of the three disruptions has a chance of 1 in 16. Otherwise, the member writes.
            match self.random_below(16) {
                0 => self.delete_as_operator(held.path(), "lock deleted").await,
                1 => self.delete_random_member().await,
                2 => {
                    self.count(RELEASED_VOLUNTARILY);
                    return None;
                }
                _ => {
                    let token = held.fencing_token().to_string();
                    self.count_guarded_write(held.transaction().set_data(guarded, token, None).await);
                }
            }
            let status = held.status();
            self.count_status_change(previous_status, status);
            previous_status = status;
            match self.timeout_up_to_ms(4_000, partition.ended()).await {
                Err(error) if matches!(error.kind(), ErrorKind::TimedOut { .. }) => {}
                // Any other error means that the client has ended.
                end => return end.ok(),
            }
        }
        // The faults have ended. Stop interfering, and keep the partition for `check_at_rest`.
        unless_stopped(self.reached(Phase::Leaving), partition.ended()).await
    }

    async fn delete_random_member(&self) {
        let parent = format!("{PATH}/members");
        let members = self.oracle(|oracle| oracle.children(&parent).map(str::to_owned).collect());
        if let Some(member) = self.random_item(members) {
            self.delete_as_operator(&member, "member deleted").await;
        }
    }

    fn count_status_change(&self, previous: LockStatus, status: LockStatus) {
        self.count_if(previous == LockStatus::Held && matches!(status, LockStatus::InDoubt { .. }), "in doubt");
        self.count_if(previous != LockStatus::Held && status == LockStatus::Held, counter::HELD_AGAIN_AFTER_DOUBT);
    }
}
