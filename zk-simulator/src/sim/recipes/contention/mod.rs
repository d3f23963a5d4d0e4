//! Workloads of locks and semaphores, and the script that their clients follow: acquire in a random
//! way, write to a node that the lock guards, lose or release what is held, and begin again.
//!
//! Begin with `locks`. A workload implements [`Contended`] for its recipe, and runs a [`Contender`]
//! for each client. [`FencingTokens`] checks the nodes that holders write to.

mod locks;
mod multi_locks;
mod rw_locks;
mod semaphores;

use std::time::Duration;

use zk_proto::{
    Zxid,
    client::{Client, Error},
    code::ErrorCode,
    recipes::{Loss, SemaphoreError},
};

use super::common::{PendingCalls, for_some_polls, is_active, is_expected, is_over};
use crate::sim::{Oracle, Phase, Process, Violation};

pub use locks::Locks;
pub use multi_locks::MultiLocks;
pub use rw_locks::RwLocks;
pub use semaphores::Semaphores;

/// A lock or semaphore, and the calls that acquire it. Errors have the widest type of these
/// recipes, which contains the client's.
pub(super) trait Contended {
    type Guard;

    async fn try_acquire(&self) -> Result<Option<Self::Guard>, SemaphoreError>;
    async fn acquire_timeout(&self, limit: Duration) -> Result<Option<Self::Guard>, SemaphoreError>;
    async fn acquire(&self) -> Result<Self::Guard, SemaphoreError>;
}

/// How a client acquires.
pub(super) enum Attempt {
    Try,
    Timeout(Duration),
    /// Drops the future after a number of polls, so at any of its awaits.
    Cancel(usize),
    /// Waits as long as it takes. The number lets workloads add what happens meanwhile.
    Wait(usize),
}

impl Attempt {
    /// Draws one of `ways` ways, all but three of which wait.
    pub(super) fn draw(process: &Process, ways: usize, most_polls: usize) -> Self {
        process.rng(|rng| match rng.below(ways) {
            0 => Self::Try,
            1 => Self::Timeout(rng.millis(1, 3_000)),
            2 => Self::Cancel(rng.below(most_polls)),
            way => Self::Wait(way),
        })
    }
}

/// A client that contends for locks or leases. Cheap to clone.
#[derive(Clone)]
pub(super) struct Contender {
    pub(super) process: Process,
    pub(super) client: Client,
    pub(super) calls: PendingCalls,
    /// The name of the check that an unexpected error violates.
    pub(super) check: &'static str,
}

impl Contender {
    /// Creates the guarded nodes, and repeats `round` until no more faults happen or the client has
    /// ended.
    pub(super) async fn contend(&self, guarded: &[&str], round: impl AsyncFn()) {
        for path in guarded {
            _ = self.client.create(path, b"").await;
        }
        while is_active(&self.process, &self.client) {
            round().await;
            let pause = self.process.rng(|rng| rng.millis(0, 500));
            if self.client.sleep(pause).await.is_err() {
                return;
            }
        }
        // The client stays until all processes must leave, so that the check at rest sees what it
        // leaves behind.
        self.process.reached(Phase::Leaving).await;
    }

    /// Acquires `target`. `stays` says that it was told to wait in its first session only.
    pub(super) async fn acquire<C: Contended>(
        &self,
        name: String,
        target: &C,
        attempt: Attempt,
        stays: bool,
    ) -> Option<C::Guard> {
        let _call = self.calls.begin(&self.process, name);
        let (otherwise, acquired) = match attempt {
            Attempt::Try => ("tried in vain", target.try_acquire().await),
            Attempt::Timeout(limit) => ("not had in time", target.acquire_timeout(limit).await),
            Attempt::Cancel(polls) => ("given up", for_some_polls(target.acquire(), polls).await.transpose()),
            Attempt::Wait(_) => ("", target.acquire().await.map(Some)),
        };
        match acquired {
            Ok(Some(guard)) => return Some(guard),
            Ok(None) => self.process.count(otherwise),
            Err(SemaphoreError::Client(Error::SessionChanged)) if stays => self.process.count("stayed in its session"),
            Err(error) => self.fail("acquiring", error),
        }
        None
    }

    /// Counts whether a write in the transaction of a lock was applied.
    pub(super) fn count_guarded_write<T>(&self, written: Result<T, Error>) {
        match written {
            Ok(_) => self.process.count("guarded write"),
            Err(error) if error.is_certainly_not_applied() => self.process.count("guarded write refused"),
            Err(_) => {}
        }
    }

    /// Counts why a lock or lease was lost.
    pub(super) fn count_loss(&self, loss: Loss) {
        match loss {
            Loss::Presumed => self.process.count("lost: Presumed"),
            Loss::SessionOver => self.process.count("lost: SessionOver"),
            Loss::Removed => self.process.count("lost: Removed"),
            other => self.process.fail(self.check, format!("an unknown loss: {other:?}")),
        }
    }

    /// Drops a guard, or releases it and waits for that.
    pub(super) async fn leave<G>(&self, guard: G, drops: bool, release: impl AsyncFnOnce(G) -> Result<(), Error>) {
        if drops {
            drop(guard);
            return self.process.count("dropped");
        }
        match release(guard).await {
            Ok(()) => self.process.count("released"),
            Err(error) => self.fail("releasing", error),
        }
    }

    /// Reports a violation, unless the client has ended or a server has refused.
    pub(super) fn fail(&self, what: &str, error: impl Into<SemaphoreError>) {
        let error = error.into();
        self.process.note(|| format!("{what} fails: {error}"));
        let is_allowed = match &error {
            SemaphoreError::Client(error) => {
                is_expected(&self.process, &self.client, error) || error.code() == Some(ErrorCode::NotReadOnly)
            }
            _ => false,
        };
        if !is_allowed && !is_over(&self.client) {
            self.process.fail(self.check, format!("{what} fails: {error}"));
        }
    }

    /// Deletes the first node below some parents after a pause, as an operator might. `parents` is
    /// called after the pause.
    pub(super) async fn delete_a_node(self, longest_pause: u64, parents: impl FnOnce(&Process) -> Vec<&'static str>) {
        let pause = self.process.rng(|rng| rng.millis(0, longest_pause));
        if self.client.sleep(pause).await.is_err() || self.process.phase() > Phase::Trouble {
            return;
        }
        let parents = parents(&self.process);
        let first = |oracle: &Oracle| parents.iter().find_map(|path| oracle.children(path).next().map(str::to_owned));
        if let Some(found) = self.process.oracle(first) {
            self.process.note(|| format!("deletes {found}"));
            _ = self.client.delete(&found).await;
        }
    }
}

/// The fencing tokens in the nodes that `N` locks guard. If a client wrote after it had lost a
/// lock, the committed tokens would go back.
pub(super) struct FencingTokens<const N: usize> {
    guarded: [&'static str; N],
    last: [u64; N],
    /// The last transaction up to which the nodes were checked.
    checked_until: Zxid,
}

impl<const N: usize> FencingTokens<N> {
    pub(super) fn new(guarded: [&'static str; N]) -> Self {
        Self { guarded, last: [0; N], checked_until: Zxid(0) }
    }

    /// Checks the tokens that were written since the last call.
    pub(super) fn check(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        for change in oracle.changes_since(self.checked_until) {
            let Some(index) = self.guarded.iter().position(|guarded| *guarded == &*change.path) else { continue };
            let state = oracle.node_at(&change.path, change.zxid);
            let data = state.and_then(|state| state.data.as_ref()).filter(|data| !data.is_empty());
            let Some(token) = data.and_then(|data| std::str::from_utf8(data).ok()?.parse::<u64>().ok()) else {
                continue;
            };
            let last = &mut self.last[index];
            if token < *last {
                let what = format!("holder {token} writes {} after holder {last}", change.path);
                return Err(Violation::new("fencing", what));
            }
            *last = token;
        }
        self.checked_until = oracle.last();
        Ok(())
    }
}
