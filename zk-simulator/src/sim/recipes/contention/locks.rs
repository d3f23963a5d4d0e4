//! Locks: clients contend for a few locks, hold them, cancel at any point, and lose them.
//!
//! A holder writes its fencing token to a node that the lock guards, in the lock's own transaction.
//! If a client wrote after it had lost the lock, the committed tokens in that node would go back.
//! The history also shows whether each holder's node has been the first.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::time::Duration;

use zk_proto::{
    Zxid,
    client::{Builder, Client, OnExpiry},
    path,
    recipes::{Lock, LockGuard, LockLayout, LockStatus, SemaphoreError, revoke},
    session::WatchedEventKind,
};

use super::{Attempt, Contended, Contender, FencingTokens};
use crate::sim::recipes::common::{PendingCalls, check_none_left, either_of};
use crate::sim::{Application, Oracle, Phase, Process, Rng, Violation, Workload};

const LOCKS: [&str; 3] = ["/locks/a", "/locks/b", NAMED];

/// The lock whose contenders all have the same chosen name, so that clients cannot tell the nodes
/// of their callers apart.
const NAMED: &str = "/locks/named";

/// The node that each lock guards.
const GUARDED: [&str; LOCKS.len()] = ["/guarded-a", "/guarded-b", "/guarded-named"];

const LAYOUTS: [LockLayout; 3] = [LockLayout::Curator, LockLayout::Kazoo, LockLayout::GoZookeeper];

/// Locks that clients contend for.
#[derive(Clone, Copy, Debug, Default)]
pub struct Locks;

impl Workload for Locks {
    fn name(&self) -> &'static str {
        "locks"
    }

    fn counters(&self) -> &'static [&'static str] {
        COUNTERS
    }

    fn begin(&self, _: Rng) -> Box<dyn Application> {
        Box::new(LockApp { calls: PendingCalls::default(), tokens: FencingTokens::new(GUARDED) })
    }
}

const COUNTERS: &[&str] = &[
    "acquired",
    "acquired after waiting",
    "tried and taken",
    "tried in vain",
    "not had in time",
    "given up",
    "stayed in its session",
    "released",
    "dropped",
    "in doubt",
    "held after all",
    "lost: Presumed",
    "lost: SessionOver",
    "lost: Removed",
    "revoked",
    "deleted the next waiter",
    "guarded write",
    "guarded write refused",
];

struct LockApp {
    calls: PendingCalls,
    tokens: FencingTokens<{ LOCKS.len() }>,
}

impl Application for LockApp {
    fn configure(&mut self, process: &Process, builder: Builder) -> Builder {
        if process.rng(|rng| rng.once_in(6)) { builder.on_expiry(OnExpiry::End) } else { builder }
    }

    fn start(&mut self, process: Process, client: Client) {
        let contender = Contender { process, client, calls: self.calls.clone(), check: "lock" };
        for _ in 0..contender.process.rng(|rng| rng.between(1, 3)) {
            let task = contender.clone();
            contender.process.spawn(async move { task.contend(&GUARDED, async || lock_once(&task).await).await });
        }
    }

    fn check(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        self.tokens.check(oracle)
    }

    fn check_at_rest(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        self.calls.check_at_rest()?;
        check_none_left(LOCKS.iter().flat_map(|lock| oracle.children(lock)), "no client holds or awaits the lock")
    }

    fn killed(&mut self, process: u32) {
        self.calls.killed(process);
    }
}

impl Contended for Lock {
    type Guard = LockGuard;

    async fn try_acquire(&self) -> Result<Option<LockGuard>, SemaphoreError> {
        Ok(self.try_acquire().await?)
    }

    async fn acquire_timeout(&self, limit: Duration) -> Result<Option<LockGuard>, SemaphoreError> {
        Ok(self.acquire_timeout(limit).await?)
    }

    async fn acquire(&self) -> Result<LockGuard, SemaphoreError> {
        Ok(self.acquire().await?)
    }
}

/// Acquires a random lock in a random way, and holds it.
async fn lock_once(contender: &Contender) {
    let process = &contender.process;
    let index = process.rng(|rng| rng.below(LOCKS.len()));
    let layout = process.rng(|rng| rng.choose(&LAYOUTS));
    let mut lock = Lock::new(&contender.client, LOCKS[index]).expect("the path is fine").layout(layout);
    if LOCKS[index] == NAMED {
        lock = lock.node_prefix("worker_").expect("a number can follow it");
    }
    if process.number() % 2 == 0 {
        lock = lock.fast_handover();
    }
    let stays = process.rng(|rng| rng.once_in(5));
    if stays {
        lock = lock.stay_in_session();
    }
    let attempt = Attempt::draw(process, 8, 12);
    let is_try = matches!(attempt, Attempt::Try);
    let may_wait = matches!(attempt, Attempt::Wait(_));
    let mut polls = 0;
    let acquiring = contender.acquire(format!("lock {}", LOCKS[index]), &lock, attempt, stays);
    let Some(held) = count_polls(acquiring, &mut polls).await else { return };
    process.count("acquired");
    if is_try {
        process.count("tried and taken");
    }
    // It took longer than a round trip without contention.
    if may_wait && polls > 4 {
        process.count("acquired after waiting");
    }
    if LOCKS[index] != NAMED {
        let blocker = process.oracle(|oracle| lasting_blocker(oracle, held.path()));
        process.ensure(blocker.is_none(), "first", || format!("{} is held, behind {blocker:?}", held.path()));
        if process.rng(|rng| rng.once_in(3)) {
            return pass_on(contender, held, LOCKS[index]).await;
        }
    }
    hold(contender, held, GUARDED[index]).await;
}

/// Returns a node that was ahead of the one at `own` for as long as that existed. `None` also if
/// servers have withheld the deletion of `own`, which a waiter may learn of late.
fn lasting_blocker(oracle: &Oracle, own: &str) -> Option<String> {
    let changes = oracle.changes_since(Zxid(0));
    let time_of = |kind| changes.iter().rfind(|change| &*change.path == own && change.kind == kind);
    let created = time_of(WatchedEventKind::NodeCreated)?.zxid;
    if oracle.withheld_since(created).any(|withheld| withheld == own) {
        return None;
    }
    // A name comes back if its creator repeats the request after the lock's node was created again.
    let deletion = time_of(WatchedEventKind::NodeDeleted).filter(|deletion| deletion.zxid > created);
    let end = deletion.map_or(oracle.last(), |deletion| deletion.zxid);
    let is_lasting = |path: &str| oracle.node_at(path, end).is_some_and(|node| node.czxid < created);
    let earlier = changes.iter().take_while(|change| change.zxid < created);
    let mut siblings = earlier.filter(|change| path::parent(&change.path) == path::parent(own));
    siblings.find(|sibling| is_lasting(&sibling.path)).map(|sibling| sibling.path.to_string())
}

/// Releases so soon that the next waiter relies on its watches. An operator may delete that
/// waiter's node just before.
async fn pass_on(contender: &Contender, held: LockGuard, lock: &str) {
    let Contender { process, client, .. } = contender;
    _ = client.sync(lock).await;
    let next = process.oracle(|oracle| {
        let waiters = oracle.children(lock).filter(|node| *node != held.path());
        waiters.min_by_key(|node| oracle.node(node).map(|node| node.czxid)).map(str::to_owned)
    });
    if let Some(next) = next.filter(|_| process.phase() == Phase::Trouble && process.rng(|rng| rng.once_in(2))) {
        if client.delete(&next).await.is_ok() {
            process.count("deleted the next waiter");
        }
    }
    contender.leave(held, false, LockGuard::release).await;
}

/// Uses what is held, while operators interfere.
async fn hold(contender: &Contender, held: LockGuard, guarded: &str) {
    let Contender { process, client, .. } = contender;
    process.note(|| format!("holds {} with token {}", held.path(), held.fencing_token()));
    let created = process.oracle(|oracle| oracle.node(held.path()).map(|node| node.czxid));
    if let Some(created) = created {
        let is_own = u64::try_from(created.0) == Ok(held.fencing_token().0);
        process.ensure(is_own, "token", || {
            format!("{} has token {}, and was created by {created}", held.path(), held.fencing_token())
        });
    }
    let mut known = LockStatus::Held;
    for _ in 0..process.rng(|rng| rng.between(1, 4)) {
        // While the world settles, holders release at once so that waiters get their turn.
        if process.phase() > Phase::Trouble {
            break;
        }
        match process.rng(|rng| rng.below(12)) {
            // Where names are not unique, a transaction may take a later node for that of its
            // lock.
            0 if !held.path().starts_with(NAMED) => {
                // An operator deletes the holder's node.
                _ = client.delete(held.path()).await;
            }
            1 => {
                if revoke(client, held.path()).await.is_ok() {
                    let limit = Duration::from_secs(3);
                    let asked = pin!(client.timeout(limit, either_of(held.revoked(), held.lost()))).await;
                    if let Ok(true) = asked {
                        process.count("revoked");
                    }
                }
            }
            _ => {
                let token = held.fencing_token().to_string();
                let written = held.transaction().set_data(guarded, token.as_bytes(), None).await;
                contender.count_guarded_write(written);
            }
        }
        let limit = process.rng(|rng| rng.millis(0, 4_000));
        if let Ok(status) = client.timeout(limit, held.changed(known)).await {
            match status {
                LockStatus::Held => process.count("held after all"),
                LockStatus::InDoubt { .. } => process.count("in doubt"),
                LockStatus::Lost(loss) => {
                    contender.count_loss(loss);
                    break;
                }
            }
            known = status;
        }
    }
    let drops = !process.rng(|rng| rng.once_in(2));
    contender.leave(held, drops, LockGuard::release).await;
}

/// Waits for a future, and counts how often it is polled.
async fn count_polls<T>(future: impl Future<Output = T>, polls: &mut usize) -> T {
    let mut future = pin!(future);
    poll_fn(|cx| {
        *polls += 1;
        future.as_mut().poll(cx)
    })
    .await
}

#[cfg(test)]
mod tests {
    use zk_proto::{Instant, SessionId, record::Stat};

    use super::*;
    use crate::sim::ensemble::{Effect, Transaction};

    /// Returns a history in which `+/a` creates a node, and `-/a` deletes it.
    fn history(steps: &str) -> Oracle {
        let mut oracle = Oracle::new(true);
        oracle.found("/", None, &Stat::default());
        for (zxid, step) in (1..).map(Zxid).zip(steps.split(' ')) {
            let effect = match step.split_at(1) {
                ("+", path) => Effect::Created { path: path.into(), data: None, owner: None },
                (_, path) => Effect::Deleted { path: path.into() },
            };
            let transaction = Transaction { zxid, at: Instant::ORIGIN, session: SessionId(0), effects: vec![effect] };
            oracle.commit(&transaction).unwrap();
        }
        oracle
    }

    #[test]
    fn an_older_node_blocks_if_it_outlasts_the_holder() {
        for steps in ["+/a +/own", "+/a +/own -/own -/a", "+/own -/own +/a +/own"] {
            assert_eq!(lasting_blocker(&history(steps), "/own").as_deref(), Some("/a"), "{steps}");
        }
    }

    #[test]
    fn former_nodes_with_the_same_names_do_not_block() {
        for steps in ["+/a +/own -/own -/a +/own", "+/a -/a +/own +/a"] {
            assert_eq!(lasting_blocker(&history(steps), "/own"), None, "{steps}");
        }
    }
}
