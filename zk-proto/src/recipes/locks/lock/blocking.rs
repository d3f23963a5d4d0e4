//! Runs blocking work in a thread of its own, for `run_blocking` and `lead_blocking`.
//!
//! A thread cannot be interrupted, so it keeps the holder's [nodes](super::retention) and the
//! session until its closure has returned. Three parties share the closure's [`Progress`]:
//!
//! * The caller's future waits for the result. It tells the closure to stop if it is dropped.
//! * The closure asks its [`Hold`] whether to stop.
//! * A background task ends the wait of `close` if the closure's guard is lost.

use core::{fmt, mem::DropGuard, time::Duration};
use std::{
    io,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    sync::{Arc, Mutex, PoisonError},
};

use super::{LockGuard, LockStatus, Loss, RetainedNode, StatusReader};
use crate::{
    client::{Background, Client, for_recipes::RunningClosure},
    recipes::{
        data::fence::{FenceCheck, Sealed},
        tasks::{
            futures::{BoxFuture, first, select_all},
            observable::Observable,
        },
    },
    system::parking::Parker,
};

/// Tells the closure of [`run_blocking`](LockGuard::run_blocking) or
/// [`lead_blocking`](crate::recipes::Candidate::lead_blocking) when to stop, and lets it wait.
///
/// It can also [fence](crate::recipes::Transaction::fence) a transaction. That fence still holds
/// after a cancellation or `close`, so a last step can store its progress.
pub struct Hold {
    client: Client,
    stop: Arc<dyn StopSignal>,
    fence_checks: Vec<FenceCheck>,
    parker: Parker,
}

impl Hold {
    /// Returns whether the work should stop: the holder has lost its node or term, the caller has
    /// dropped the future, or the client is closing. Once true, it stays true.
    ///
    /// It reads the clock, so it is right even while the client's driver does not run.
    pub fn should_stop(&self) -> bool {
        self.stop.should_stop()
    }

    /// Sleeps, but returns early when the work [should stop](Self::should_stop).
    pub fn sleep(&self, duration: Duration) {
        if self.parker.is_simulated() {
            _ = self.wait(self.client.limit_time(duration, self.stop.stopped()));
        } else {
            self.parker.block_on(self.stop.stopped(), Some(duration));
        }
    }

    /// Blocks on a future, such as a call of the client. A stop does not interrupt it.
    ///
    /// The thread belongs to no runtime. For a future that needs one, such as a timer of tokio, call
    /// `block_on` of that runtime's handle instead.
    pub fn wait<F: IntoFuture>(&self, future: F) -> F::Output {
        self.parker.block_on(future.into_future(), None).expect("there is no limit")
    }
}

impl Sealed for Hold {
    fn fence_checks(&self) -> Vec<FenceCheck> {
        self.fence_checks.clone()
    }
}

impl fmt::Debug for Hold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hold").field("nodes", &self.fence_checks).finish_non_exhaustive()
    }
}

/// What blocking work relies on: guards, or a term.
pub(crate) trait Holding: Send + Sync + 'static {
    type Loss: Copy + Send + Sync + 'static;

    /// The loss that stands for a closing client.
    const CLOSING: Self::Loss;

    fn loss(&self, client: &Client) -> Option<Self::Loss>;

    fn wait_for_loss<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, Self::Loss>;

    /// Runs in the closure's thread, after it has returned or panicked. The nodes still exist.
    fn handle_return(&self, _client: &Client, _is_lost: bool) {}
}

/// The mutex only keeps the futures that own a closure `Sync`.
type BoxedWork = Mutex<Box<dyn FnOnce(&Hold) + Send>>;

/// Everything that a closure needs before it starts.
pub(crate) struct BlockingWork<H> {
    pub(crate) holding: H,
    pub(crate) nodes: Vec<RetainedNode>,
    pub(crate) fence_checks: Vec<FenceCheck>,
}

impl<H: Holding> BlockingWork<H> {
    /// Runs `work`, unless it would have to stop at once. Fails if no thread can be started.
    pub(crate) async fn run<T: Send + 'static>(
        self,
        client: &Client,
        work: impl FnOnce(&Hold) -> T + Send + 'static,
    ) -> io::Result<Result<T, H::Loss>> {
        let output = Arc::new(Mutex::new(None));
        let slot = output.clone();
        let work = move |hold: &Hold| {
            let result = catch_unwind(AssertUnwindSafe(|| work(hold)));
            *slot.lock().unwrap_or_else(PoisonError::into_inner) = Some(result);
        };
        let loss = self.run_to_end(client, Mutex::new(Box::new(work))).await?;
        let result = output.lock().unwrap_or_else(PoisonError::into_inner).take();
        match (result, loss) {
            (Some(Err(panic)), _) => resume_unwind(panic),
            (_, Some(loss)) => Ok(Err(loss)),
            (result, None) => Ok(Ok(result.and_then(Result::ok).expect("the closure has returned"))),
        }
    }

    /// Returns `None` if `work` has returned before it had to stop. Not generic over the closure,
    /// so that programs do not compile it for each one.
    async fn run_to_end(self, client: &Client, work: BoxedWork) -> io::Result<Option<H::Loss>> {
        let Self { holding, nodes, fence_checks } = self;
        let Some(running) = client.begin_closure() else { return Ok(Some(H::CLOSING)) };
        let control =
            Arc::new(Control { client: client.clone(), holding, progress: Observable::new(Progress::Running) });
        if let Some(loss) = control.check() {
            return Ok(Some(loss));
        }
        let _cancel = DropGuard::new((), |()| control.progress.update(|progress| progress.stop(None)));
        let (readers, progress) = (nodes.iter().map(RetainedNode::reader).collect(), control.progress.clone());
        client.spawn(|client| fail_close_at_loss(client, readers, progress));
        let mut thread = ThreadGuard { control: control.clone(), _nodes: nodes, running };
        // A failure drops `thread`, as if the closure had returned.
        client.spawn_thread(move |parker| {
            let work = work.into_inner().unwrap_or_else(PoisonError::into_inner);
            thread.running.enter();
            let stop = thread.control.clone();
            work(&Hold { client: thread.control.client.clone(), stop, fence_checks, parker });
            drop(thread);
        })?;
        control.wait_until_over().await;
        Ok(control.progress.get().loss())
    }
}

/// How far a closure is.
#[derive(Clone, Copy, Debug)]
enum Progress<L> {
    Running,
    /// It should stop. `None` if the caller has dropped the future.
    Stopping(Option<L>),
    /// It has returned, after this loss if there was one.
    Returned(Option<L>),
}

impl<L: Copy> Progress<L> {
    fn is_running(&self) -> bool {
        matches!(self, Self::Running)
    }

    fn loss(&self) -> Option<L> {
        match *self {
            Self::Running => None,
            Self::Stopping(loss) | Self::Returned(loss) => loss,
        }
    }

    /// Only the first reason counts. Returns whether this is it.
    fn stop(&mut self, loss: Option<L>) -> bool {
        let is_first = self.is_running();
        if is_first {
            *self = Self::Stopping(loss);
        }
        is_first
    }
}

struct Control<H: Holding> {
    client: Client,
    holding: H,
    progress: Observable<Progress<H::Loss>>,
}

impl<H: Holding> Control<H> {
    /// Tells the closure to stop if it must, and returns its loss.
    fn check(&self) -> Option<H::Loss> {
        let closing = || self.client.is_close_requested().then_some(H::CLOSING);
        if let Some(loss) = self.holding.loss(&self.client).or_else(closing) {
            self.progress.update(|progress| progress.stop(Some(loss)));
        }
        self.progress.get().loss()
    }

    /// Waits until the closure has returned or should stop.
    async fn wait_until_over(&self) {
        let loss = first! {
            () = self.progress.wait_for(|progress| (!progress.is_running()).then_some(())) => return,
            loss = self.holding.wait_for_loss(&self.client) => loss,
            () = self.client.wait_for_close_request() => H::CLOSING,
        };
        self.progress.update(|progress| progress.stop(Some(loss)));
    }
}

/// A [`Control`] without its type of loss.
trait StopSignal: Send + Sync {
    fn should_stop(&self) -> bool;

    fn stopped(&self) -> BoxFuture<'_, ()>;
}

impl<H: Holding> StopSignal for Control<H> {
    fn should_stop(&self) -> bool {
        self.check();
        !self.progress.get().is_running()
    }

    fn stopped(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.wait_until_over())
    }
}

/// What the thread keeps until its closure has returned. The nodes are given up first, so that a
/// closing client still deletes them.
struct ThreadGuard<H: Holding> {
    control: Arc<Control<H>>,
    _nodes: Vec<RetainedNode>,
    running: RunningClosure,
}

impl<H: Holding> Drop for ThreadGuard<H> {
    fn drop(&mut self) {
        let Control { client, holding, progress } = &*self.control;
        // Work that has never asked may have outlasted its holder too.
        self.control.check();
        let mut is_lost = false;
        progress.update(|progress| {
            is_lost = progress.loss().is_some();
            *progress = Progress::Returned(progress.loss());
            true
        });
        holding.handle_return(client, is_lost);
    }
}

/// Ends the wait of a caller of `close` once one of the closure's nodes is lost.
async fn fail_close_at_loss<L>(client: Background, nodes: Vec<StatusReader>, progress: Observable<Progress<L>>) {
    let returned = || progress.wait_for(|progress| matches!(progress, Progress::Returned(_)).then_some(()));
    let lost = async {
        client.wait_for_close_request().await;
        select_all(nodes.iter().map(|node| node.wait_for_loss(&client))).await;
    };
    first! {
        () = returned() => {},
        () = lost => client.fail_close_until(returned()).await,
    }
}

/// The guards under which one closure runs.
struct Guards(Vec<StatusReader>);

impl Holding for Guards {
    type Loss = Loss;

    const CLOSING: Loss = Loss::SessionOver;

    fn loss(&self, client: &Client) -> Option<Loss> {
        self.0.iter().find_map(|guard| match guard.status(client) {
            LockStatus::Lost(loss) => Some(loss),
            LockStatus::Held | LockStatus::InDoubt { .. } => None,
        })
    }

    fn wait_for_loss<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, Loss> {
        Box::pin(select_all(Vec::from_iter(self.0.iter().map(|guard| guard.wait_for_loss(client)))))
    }
}

/// Runs `work` under all `guards`, which belong to `client`.
pub(crate) async fn run_blocking<T: Send + 'static>(
    client: &Client,
    guards: &[&LockGuard],
    fence_checks: Vec<FenceCheck>,
    work: impl FnOnce(&Hold) -> T + Send + 'static,
) -> Result<T, Loss> {
    let readers = Vec::from_iter(guards.iter().map(|guard| guard.status_reader()));
    let nodes = readers.iter().map(StatusReader::retain_node).collect();
    let result = BlockingWork { holding: Guards(readers), nodes, fence_checks }.run(client, work).await;
    let Ok(result) = result else { return Err(Loss::NoThread) };
    if matches!(result, Err(Loss::Presumed)) {
        // As after `run`. The nodes stay until the closure has returned.
        guards.iter().for_each(|guard| guard.abandon());
    }
    if result.is_err() {
        // Logs and counts the loss, even if the program drops the guards before their tasks run.
        guards.iter().for_each(|guard| _ = guard.status());
    }
    result
}
