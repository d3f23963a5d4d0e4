//! Tasks that run every recipe, in *rounds*.
//!
//! A round uses one recipe on a new path, with two clients. The *actor* writes something, such as a
//! lock's node or a queue's items. The round then lingers for some seconds, so that most restarts
//! of a server fall into it. Then the *witness* checks that the write has its effect.
//!
//! A round has no time limit. If one hangs, the main process misses the next, and reports that.

mod data;
mod jobs;
mod locks;
mod membership;
mod queues;
mod round;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use smol::lock::Barrier;
use zk_proto::{client::Client, recipes::delete_recursive};
use zk_testing::Rng;

use super::Writes;
use super::recorded_client::RecordedClient;
use super::tasks::Task;
use crate::chaos::ROUNDS;
use crate::chaos::history::{Call, Outcome, Returned};
use round::{Failure, Linger, Round, Verdict};

type Script = for<'a> fn(&'a Round) -> Pin<Box<dyn Future<Output = Verdict> + Send + 'a>>;

/// The script of each kind of round, named after the recipes that it uses.
const SCRIPTS: &[(&str, Script)] = &[
    ("Lock", |round| Box::pin(locks::lock(round))),
    ("RwLock", |round| Box::pin(locks::rw_lock(round))),
    ("Semaphore", |round| Box::pin(locks::semaphore(round))),
    ("MultiLock", |round| Box::pin(locks::multi_lock(round))),
    ("TimeLease, MultiTimeLease", |round| Box::pin(locks::time_leases(round))),
    ("Barrier", |round| Box::pin(locks::barrier(round))),
    ("DoubleBarrier", |round| Box::pin(locks::double_barrier(round))),
    ("LeaderLatch, LeaderObserver", |round| Box::pin(locks::election(round))),
    ("run_once", |round| Box::pin(jobs::once(round))),
    ("run_every", |round| Box::pin(jobs::periodic(round))),
    ("Queue", |round| Box::pin(queues::queue(round))),
    ("PriorityQueue", |round| Box::pin(queues::priority_queue(round))),
    ("DelayQueue", |round| Box::pin(queues::delay_queue(round))),
    ("WorkQueue", |round| Box::pin(queues::work_queue(round))),
    ("IdQueue", |round| Box::pin(queues::id_queue(round))),
    ("KeptNode, NodeCache", |round| Box::pin(membership::kept_node(round))),
    ("Group", |round| Box::pin(membership::group(round))),
    ("Partitioner", |round| Box::pin(membership::partitioner(round))),
    ("discovery", |round| Box::pin(membership::discovery(round))),
    ("SharedValue", |round| Box::pin(data::shared_value(round))),
    ("SharedMap", |round| Box::pin(data::shared_map(round))),
    ("ConfigReleases", |round| Box::pin(data::releases(round))),
    ("AtomicNumber, IdAllocator", |round| Box::pin(data::numbers(round))),
    ("update, transact", |round| Box::pin(data::updates(round))),
    ("ensure_path, BulkWrites, WriteBatcher, TreeWalk, delete_recursive", |round| Box::pin(data::trees(round))),
    ("ChildrenCache, TreeCache, idempotent, protected", |round| Box::pin(data::caches(round))),
    ("container, ttl", |round| Box::pin(data::newer_modes(round))),
];

/// Returns the `recipe` of each kind of [`Call::Round`].
pub(crate) fn recipes() -> impl Iterator<Item = &'static str> {
    SCRIPTS.iter().map(|(recipe, _)| *recipe)
}

/// Returns a task for each kind of round.
pub(super) fn tasks(clients: [&Arc<RecordedClient>; 2], writes: Writes, rng: &mut Rng) -> Vec<Task> {
    let task = |&(recipe, script): &(&'static str, Script)| -> Task {
        Box::pin(run_rounds(recipe, script, clients.map(Arc::clone), writes, Rng::new(rng.number())))
    };
    SCRIPTS.iter().map(task).collect()
}

async fn run_rounds(
    recipe: &'static str,
    script: Script,
    mut clients: [Arc<RecordedClient>; 2],
    writes: Writes,
    mut rng: Rng,
) {
    while clients[0].session_while_running().await.is_some() {
        let [actor, witness] = &clients;
        let id = actor.next_op_id();
        let root = format!("{ROUNDS}/{id}");
        let round = Round::new(&actor.zk, &witness.zk, &root, writes, Linger::For(rng.millis(3_000, 5_000)));
        actor.record_start(id, None, Call::Round { recipe: recipe.to_owned() });
        let outcome = match script(&round).await {
            Ok(()) => Outcome::Done(Returned::Nothing),
            Err(Failure::Interrupted(why)) => Outcome::Unknown(why),
            Err(Failure::Wrong(what)) => {
                actor.report_violation(format!("{recipe} at {root}: {what}"));
                Outcome::Unknown(what)
            }
        };
        actor.record_end(id, outcome);
        // This only keeps the tree small, so it may fail.
        _ = delete_recursive(&actor.zk, &root).await;
        actor.pause(rng.millis(50, 250)).await;
        clients.reverse();
    }
}

/// Runs one round of each kind below `root`, on tokio and on a server without containers and TTL
/// nodes. Awaits `fault` while all of them linger. Returns the recipes whose rounds were
/// interrupted.
///
/// # Panics
///
/// If a round finds a broken guarantee.
pub async fn run_rounds_through(
    [actor, witness]: [&Client; 2],
    root: &str,
    fault: impl Future<Output = ()>,
) -> Vec<&'static str> {
    let barrier = Arc::new(Barrier::new(SCRIPTS.len() + 1));
    let mut rounds = tokio::task::JoinSet::new();
    for (number, &(recipe, script)) in SCRIPTS.iter().enumerate() {
        let linger = Linger::Around(barrier.clone());
        let round = Round::new(actor, witness, &format!("{root}/{number}"), Writes::CompatibleWith34, linger);
        rounds.spawn(async move { (recipe, script(&round).await) });
    }
    let inject = async {
        barrier.wait().await;
        fault.await;
        barrier.wait().await;
    };
    let collect = async {
        let mut interrupted = Vec::new();
        while let Some(ended) = rounds.join_next().await {
            match ended.expect("a round does not panic") {
                (recipe, Ok(())) => println!("{root}: {recipe} has passed"),
                (recipe, Err(Failure::Interrupted(why))) => {
                    println!("{root}: {recipe} was interrupted: {why}");
                    interrupted.push(recipe);
                }
                (recipe, Err(Failure::Wrong(what))) => panic!("{root}: {recipe}: {what}"),
            }
        }
        interrupted
    };
    tokio::join!(inject, collect).1
}

#[test]
fn every_documented_recipe_has_a_round() {
    let docs = include_str!("../../../../../../zk-proto/src/recipes/mod.rs");
    let table = docs.lines().skip_while(|line| !line.starts_with("//! | module | recipe |"));
    let cells = table.map_while(|row| row.split('|').nth(2));
    let documented: Vec<&str> = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
    let covered: Vec<&str> = recipes().flat_map(|names| names.split(", ")).collect();

    assert!(documented.contains(&"Lock"), "the table of recipes has moved");
    let missing: Vec<_> = documented.iter().filter(|recipe| !covered.contains(recipe)).collect();
    assert!(missing.is_empty(), "{missing:?} have no round");
}
