//! The [`Semaphore`] workload: clients acquire one or several leases at once, cancel at any point,
//! and lose leases, while operators delete nodes and change the limit.
//!
//! [`AssumedHolds`] lists the leases that clients believe they hold. Whenever a lease is granted,
//! the number of those whose nodes still exist must not exceed the semaphore's limit.

use zk_proto::{
    Zxid,
    recipes::{Lease, Leases, LockStatus, Maximum, Semaphore, SemaphoreLayout},
};

use super::{AcquirePlan, Parent, WaitWeights, check_all_free, spawn_contenders};
use crate::sim::recipes::counter;
use crate::sim::recipes::registry::AssumedHolds;
use crate::sim::recipes::script::{Script, Worker};
use crate::sim::recipes::task::{Attempt, ClientEnded, Pause};
use crate::sim::{Oracle, Phase, Violation};

/// The node that contains the limit of `/sem/shared`. The other semaphores have fixed limits.
const LIMIT_NODE: &str = "/count";

/// The highest limit of `/sem/shared`. No client asks for more leases than this.
const MAX_LEASES: u32 = 4;

/// The node that holders write to.
const GUARDED: &str = "/guarded";

/// One of the semaphores that clients contend for.
struct SemaphoreSpec {
    path: &'static str,
    layout: SemaphoreLayout,
    /// The limit; `None` if [`LIMIT_NODE`] sets it.
    max: Option<u32>,
    /// The path of the internal lock at which waiters queue, and the parent of the lease nodes.
    parents: [&'static str; 2],
}

const SEMAPHORES: [SemaphoreSpec; 3] = [
    SemaphoreSpec {
        path: "/sem/curator",
        layout: SemaphoreLayout::Curator,
        max: Some(2),
        parents: ["/sem/curator/locks", "/sem/curator/leases"],
    },
    SemaphoreSpec {
        path: "/sem/kazoo",
        layout: SemaphoreLayout::Kazoo,
        max: Some(3),
        parents: ["/sem/kazoo-__lock__", "/sem/kazoo"],
    },
    SemaphoreSpec {
        path: "/sem/shared",
        layout: SemaphoreLayout::Curator,
        max: None,
        parents: ["/sem/shared/locks", "/sem/shared/leases"],
    },
];

const MAX_TASKS: usize = 8;
const WAIT_WEIGHTS: WaitWeights = WaitWeights { undisturbed: 5, with_deletion: 1 };
const MAX_POLLS_BEFORE_CANCEL: usize = 20;

workload! {
    /// Semaphores with leases that clients contend for.
    pub struct Semaphores;
    name: "semaphores",
    script: Holders::default(),
    must_cover: [
        "got one",
        "got several",
        "got the last one",
        counter::TRY_GOT_NOTHING,
        counter::TIMED_OUT,
        counter::ACQUIRE_CANCELLED,
        counter::ACQUIRE_ENDED_WITH_SESSION,
        "changed how many there are",
        "released",
        "dropped",
        "lost: Presumed",
        "lost: SessionOver",
        "lost: Removed",
        "guarded write",
        "guarded write refused",
    ],
}

#[derive(Clone, Copy)]
struct HeldLease {
    spec_index: usize,
    /// The last transaction before the client asked for it.
    requested_after: Zxid,
}

/// Returns how many leases of a semaphore are held, and how many may be.
fn held_and_limit(holds: &[HeldLease], spec_index: usize, oracle: &Oracle) -> (u32, u32) {
    let of_semaphore = || holds.iter().filter(|hold| hold.spec_index == spec_index);
    let oldest_request = of_semaphore().map(|hold| hold.requested_after).min().unwrap_or_default();
    // Lowering the limit revokes no lease, so an earlier, higher limit still counts.
    let max = SEMAPHORES[spec_index].max.unwrap_or_else(|| highest_limit_since(oldest_request, oracle));
    (u32::try_from(of_semaphore().count()).unwrap_or(u32::MAX), max)
}

/// Returns the highest value that `LIMIT_NODE` has had in the committed history from `since` on.
fn highest_limit_since(since: Zxid, oracle: &Oracle) -> u32 {
    let states = oracle.states(LIMIT_NODE, since, oracle.last());
    let values = states.iter().flatten().filter_map(|state| state.data.as_deref());
    values.filter_map(|bytes| <[u8; 4]>::try_from(bytes).ok()).map(u32::from_be_bytes).max().unwrap_or(0)
}

#[derive(Default)]
struct Holders {
    assumed_holds: AssumedHolds<HeldLease>,
}

impl Script for Holders {
    const CHECK: &'static str = "semaphore";
    const HAS_DEPOSED_LEADERS: bool = true;

    fn start(worker: Worker<Self>) {
        worker.spawn(worker.clone().change_limit());
        spawn_contenders(&worker, MAX_TASKS, &[GUARDED], Worker::<Self>::acquire_once);
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        SEMAPHORES.iter().try_for_each(|spec| check_all_free(&spec.parents, oracle))
    }
}

impl Worker<Holders> {
    fn draw_count(&self, max: u32) -> u32 {
        u32::try_from(self.random_between(1, max as usize)).expect("the count is at most `max`")
    }

    /// Changes the limit of `/sem/shared` at random while faults are injected. Then sets it to
    /// [`MAX_LEASES`], so that even a waiter that asks for that many leases can finish.
    async fn change_limit(self) {
        let client = &self.client;
        let max_leases = MAX_LEASES.to_be_bytes();
        _ = client.create(LIMIT_NODE, &max_leases).await;
        while self.may_start_work() {
            if let Err(ClientEnded) = self.sleep(self.random_millis(500, 10_000)).await {
                return;
            }
            let set = client.set_data(LIMIT_NODE, &self.draw_count(MAX_LEASES).to_be_bytes()).await;
            self.count_if(set.is_ok(), "changed how many there are");
        }
        self.reached(Phase::Settling).await;
        // Retry until the limit is written. The node is missing if every earlier create failed.
        while !self.has_client_ended() {
            let is_set = client.set_data(LIMIT_NODE, &max_leases).await.is_ok();
            if is_set || client.create(LIMIT_NODE, &max_leases).await.is_ok() {
                break;
            }
        }
        self.wait_for_shutdown().await;
    }

    /// Acquires leases of a random semaphore in a random way, and holds them.
    async fn acquire_once(&self) {
        let spec_index = self.random_below(SEMAPHORES.len());
        let spec = &SEMAPHORES[spec_index];
        let max = spec.max.map_or_else(|| Maximum::Node(LIMIT_NODE.into()), Maximum::Fixed);
        let semaphore = Semaphore::new(&self.client, spec.path, max).expect("the paths are valid").layout(spec.layout);
        // Every second client uses fast handover, so that both kinds contend with each other.
        let semaphore = if self.process_number().is_multiple_of(2) { semaphore.fast_handover() } else { semaphore };
        let stays_in_session = self.once_in(5);
        let semaphore = if stays_in_session { semaphore.stay_in_session() } else { semaphore };
        let requested_after = self.last_committed();
        // Calls for one lease are the usual ones, and the most likely to share a turn.
        let count = if self.once_in(2) { 1 } else { self.draw_count(spec.max.unwrap_or(MAX_LEASES)) };
        let AcquirePlan { attempt, with_deletion } = self.draw_plan(WAIT_WEIGHTS, MAX_POLLS_BEFORE_CANCEL);
        if with_deletion {
            let parent = Parent::FirstNonEmpty(&spec.parents);
            self.spawn(self.task.clone().delete_first_child_after(Pause { max_ms: 500 }, parent));
        }
        let call = async {
            match attempt {
                Attempt::Try => semaphore.acquire_many_now(count).or_none().await,
                Attempt::Timeout(limit) => semaphore.acquire_many_within(count, limit).or_none().await,
                Attempt::Cancel(_) | Attempt::Wait => semaphore.acquire_many(count).await.map(Some),
            }
        };
        let used_paths = [spec.path, LIMIT_NODE];
        if let Some(leases) = self.await_attempt(&used_paths, attempt, stays_in_session, call).await {
            self.count(if leases.len() == 1 { "got one" } else { "got several" });
            self.hold(spec_index, requested_after, leases).await;
        }
    }

    /// Checks the number of holders, then uses and releases each lease while operators interfere.
    async fn hold(&self, spec_index: usize, requested_after: Zxid, mut leases: Leases) {
        let assumed_holds = &self.shared.assumed_holds;
        let path = SEMAPHORES[spec_index].path;
        for lease in &leases {
            self.note(|| format!("holds {}", lease.path()));
        }
        let mut registrations: Vec<_> = leases
            .iter()
            .map(|lease| assumed_holds.insert(lease.path(), HeldLease { spec_index, requested_after }))
            .collect();
        self.check_limit(spec_index);
        while let Some(lease) = leases.pop() {
            self.use_lease(&lease).await;
            // Removes this lease from `assumed_holds` before another client can acquire it.
            registrations.pop();
            self.drop_or_release(&[path], lease, Lease::release).await;
        }
    }

    /// Fails the run if too many leases are held. A lease whose node was deleted does not count,
    /// because another client may take its place before the old holder hears of the deletion.
    fn check_limit(&self, spec_index: usize) {
        let assumed_holds = &self.shared.assumed_holds;
        let path = SEMAPHORES[spec_index].path;
        let (count, max) =
            self.oracle(|oracle| held_and_limit(&assumed_holds.with_existing_node(oracle), spec_index, oracle));
        self.count_if(count == max, "got the last one");
        self.ensure(count <= max, "too many", || format!("{count} leases of {path} are held, but the limit is {max}"));
    }

    async fn use_lease(&self, lease: &Lease) {
        let hold_time = self.random_millis(0, 3_000);
        // Once faults have ended, holders release at once so that all waiters finish.
        if !self.have_faults_ended() {
            match self.random_below(8) {
                // An operator deletes the holder's node.
                0 => _ = self.client.delete(lease.path()).await,
                1..3 => self.count_guarded_write(lease.transaction().set_data(GUARDED, b"", None).await),
                _ => {}
            }
            _ = self.timeout(hold_time, lease.lost()).await;
        }
        if let LockStatus::Lost(loss) = lease.status() {
            self.count_loss(loss);
        }
    }
}
