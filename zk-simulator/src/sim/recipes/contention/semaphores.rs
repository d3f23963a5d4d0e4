//! Semaphores: clients acquire one or several leases at once, cancel at any point, and lose leases,
//! while operators delete nodes and change the number of leases.
//!
//! Each holder is noted in [`Beliefs`], and the oracle knows which nodes exist. So whenever a lease
//! is granted, the holders are counted against the limit.

use std::time::Duration;

use zk_proto::{
    Zxid,
    client::{Builder, Client, OnExpiry},
    recipes::{Lease, LockStatus, Maximum, Semaphore, SemaphoreError, SemaphoreLayout},
};

use super::{Attempt, Contended, Contender};
use crate::sim::recipes::common::{Beliefs, PendingCalls, check_none_left, is_active, is_over};
use crate::sim::{Application, Oracle, Phase, Process, Rng, Violation, Workload};

/// The node that sets the number of leases of the shared semaphore.
const COUNT: &str = "/count";

/// The number of leases of that semaphore once faults have ended: enough for any request.
const MOST: u32 = 4;

/// The node that holders write to.
const GUARDED: &str = "/guarded";

/// One of the semaphores that clients contend for.
struct SemaphoreSpec {
    path: &'static str,
    layout: SemaphoreLayout,
    /// The number of leases; `None` if [`COUNT`] sets it.
    max: Option<u32>,
    /// The parents of its nodes.
    directories: [&'static str; 2],
}

const SEMAPHORES: [SemaphoreSpec; 3] = [
    SemaphoreSpec {
        path: "/sem/curator",
        layout: SemaphoreLayout::Curator,
        max: Some(2),
        directories: ["/sem/curator/locks", "/sem/curator/leases"],
    },
    SemaphoreSpec {
        path: "/sem/kazoo",
        layout: SemaphoreLayout::Kazoo,
        max: Some(3),
        directories: ["/sem/kazoo-__lock__", "/sem/kazoo"],
    },
    SemaphoreSpec {
        path: "/sem/shared",
        layout: SemaphoreLayout::Curator,
        max: None,
        directories: ["/sem/shared/locks", "/sem/shared/leases"],
    },
];

/// Semaphores with leases that clients contend for.
#[derive(Clone, Copy, Debug, Default)]
pub struct Semaphores;

impl Workload for Semaphores {
    fn name(&self) -> &'static str {
        "semaphores"
    }

    fn counters(&self) -> &'static [&'static str] {
        COUNTERS
    }

    fn begin(&self, _: Rng) -> Box<dyn Application> {
        Box::new(SemaphoreApp::default())
    }
}

const COUNTERS: &[&str] = &[
    "got one",
    "got several",
    "got the last one",
    "tried in vain",
    "not had in time",
    "given up",
    "stayed in its session",
    "changed how many there are",
    "released",
    "dropped",
    "lost: Presumed",
    "lost: SessionOver",
    "lost: Removed",
    "guarded write",
    "guarded write refused",
];

/// A lease that a client holds.
#[derive(Clone, Copy)]
struct Hold {
    place: usize,
    /// The last transaction before the client asked for it.
    asked: Zxid,
}

/// Returns how many leases are held, and how many may be.
fn count(holds: &[Hold], place: usize, oracle: &Oracle) -> (u32, u32) {
    let asked: Vec<Zxid> = holds.iter().filter(|hold| hold.place == place).map(|hold| hold.asked).collect();
    let max = SEMAPHORES[place].max.unwrap_or_else(|| {
        let since = asked.iter().min().copied().unwrap_or_default();
        // Each lease was granted by a limit that was valid at some time since then.
        let counts = oracle.states(COUNT, since, oracle.last());
        let bytes = counts.iter().filter_map(|state| state.and_then(|state| state.data.as_deref()));
        bytes.filter_map(|bytes| Some(u32::from_be_bytes(bytes.try_into().ok()?))).max().unwrap_or(0)
    });
    (u32::try_from(asked.len()).unwrap_or(u32::MAX), max)
}

#[derive(Default)]
struct SemaphoreApp {
    calls: PendingCalls,
    beliefs: Beliefs<Hold>,
}

impl Application for SemaphoreApp {
    fn configure(&mut self, process: &Process, builder: Builder) -> Builder {
        if process.rng(|rng| rng.once_in(6)) { builder.on_expiry(OnExpiry::End) } else { builder }
    }

    fn start(&mut self, process: Process, client: Client) {
        process.spawn(change_limit(process.clone(), client.clone()));
        let contender = Contender { process, client, calls: self.calls.clone(), check: "semaphore" };
        for _ in 0..contender.process.rng(|rng| rng.between(1, 3)) {
            let worker = Worker { contender: contender.clone(), beliefs: self.beliefs.clone() };
            let task = async move { worker.contender.contend(&[GUARDED], async || worker.acquire_once().await).await };
            contender.process.spawn(task);
        }
    }

    fn check_at_rest(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        self.calls.check_at_rest()?;
        let parents = SEMAPHORES.iter().flat_map(|place| place.directories);
        check_none_left(parents.flat_map(|path| oracle.children(path)), "no client has or awaits a lease")
    }

    fn killed(&mut self, process: u32) {
        self.calls.killed(process);
    }
}

/// Changes the number of leases, and sets it to [`MOST`] once faults have ended.
async fn change_limit(process: Process, client: Client) {
    _ = client.create(COUNT, MOST.to_be_bytes().to_vec()).await;
    while is_active(&process, &client) {
        let pause = process.rng(|rng| rng.millis(500, 10_000));
        if client.sleep(pause).await.is_err() {
            return;
        }
        let count = process.rng(|rng| rng.between(1, MOST as usize));
        let count = u32::try_from(count).unwrap_or(MOST);
        if client.set_data(COUNT, count.to_be_bytes().to_vec()).await.is_ok() {
            process.count("changed how many there are");
        }
    }
    process.reached(Phase::Settling).await;
    while !is_over(&client) && client.set_data(COUNT, MOST.to_be_bytes().to_vec()).await.is_err() {
        if client.create(COUNT, MOST.to_be_bytes().to_vec()).await.is_ok() {
            break;
        }
    }
    process.reached(Phase::Leaving).await;
}

/// A number of leases of a semaphore, acquired at once.
struct Leases(Semaphore, u32);

impl Contended for Leases {
    type Guard = Vec<Lease>;

    async fn try_acquire(&self) -> Result<Option<Vec<Lease>>, SemaphoreError> {
        self.0.try_acquire_many(self.1).await
    }

    async fn acquire_timeout(&self, limit: Duration) -> Result<Option<Vec<Lease>>, SemaphoreError> {
        self.0.acquire_many_timeout(self.1, limit).await
    }

    async fn acquire(&self) -> Result<Vec<Lease>, SemaphoreError> {
        self.0.acquire_many(self.1).await
    }
}

struct Worker {
    contender: Contender,
    beliefs: Beliefs<Hold>,
}

impl Worker {
    /// Acquires leases of a random semaphore in a random way, and holds them.
    async fn acquire_once(&self) {
        let Contender { process, client, .. } = &self.contender;
        let index = process.rng(|rng| rng.below(SEMAPHORES.len()));
        let place = &SEMAPHORES[index];
        let max = place.max.map_or_else(|| Maximum::Node(COUNT.into()), Maximum::Fixed);
        let mut semaphore = Semaphore::new(client, place.path, max).expect("the paths are fine").layout(place.layout);
        if process.number() % 2 == 0 {
            semaphore = semaphore.fast_handover();
        }
        let stays = process.rng(|rng| rng.once_in(5));
        if stays {
            semaphore = semaphore.stay_in_session();
        }
        let asked = process.oracle(Oracle::last);
        let most = place.max.unwrap_or(MOST);
        let count = u32::try_from(process.rng(|rng| rng.between(1, most as usize))).unwrap_or(1);
        let attempt = Attempt::draw(process, 9, 20);
        if matches!(attempt, Attempt::Wait(3)) {
            // Meanwhile an operator deletes a node of the semaphore.
            process.spawn(self.contender.clone().delete_a_node(500, |_| place.directories.to_vec()));
        }
        let name = format!("semaphore {}", place.path);
        if let Some(leases) = self.contender.acquire(name, &Leases(semaphore, count), attempt, stays).await {
            process.count(if leases.len() == 1 { "got one" } else { "got several" });
            self.hold(index, asked, leases).await;
        }
    }

    /// Uses what is held, while operators interfere.
    async fn hold(&self, place: usize, asked: Zxid, mut leases: Vec<Lease>) {
        let Self { contender, beliefs } = self;
        let Contender { process, client, .. } = contender;
        for lease in &leases {
            process.note(|| format!("holds {}", lease.path()));
        }
        let mut held: Vec<_> = leases.iter().map(|lease| beliefs.hold(lease.path(), Hold { place, asked })).collect();
        let (count, max) = process.oracle(|oracle| count(&beliefs.justified(oracle), place, oracle));
        if count == max {
            process.count("got the last one");
        }
        process.ensure(count <= max, "too many", || {
            format!("{count} leases of {} are held, and there are {max}", SEMAPHORES[place].path)
        });
        while let Some(lease) = leases.pop() {
            let limit = process.rng(|rng| rng.millis(0, 3_000));
            // While the world settles, holders release at once so that waiters get their turn.
            if process.phase() == Phase::Trouble {
                match process.rng(|rng| rng.below(8)) {
                    // An operator deletes the holder's node.
                    0 => _ = client.delete(lease.path()).await,
                    1..3 => {
                        let written = lease.transaction().set_data(GUARDED, b"", None).await;
                        contender.count_guarded_write(written);
                    }
                    _ => {}
                }
                _ = client.timeout(limit, lease.lost()).await;
            }
            if let LockStatus::Lost(loss) = lease.status() {
                contender.count_loss(loss);
            }
            held.pop();
            let drops = process.rng(|rng| rng.once_in(2));
            contender.leave(lease, drops, Lease::release).await;
        }
    }
}
