//! The workload of long-lived lock holders: each client holds its own lock for as long as it can.
//! A client that cannot confirm its session in time *presumes* its lock lost (`Loss::Presumed`).
//! That is allowed only if it had no chance to reach a server.
//!
//! The session may survive a presumed loss, and the holder may still be working. So the client must
//! keep the lock's node until the holder gives it up, as it does by dropping the guard or awaiting
//! `LockGuard::lost`.
//!
//! The status of some guards is also read after each simulator event, as another thread of the
//! program might do. These reads continue while the client's driver is paused. The guard must then
//! detect its loss from the clock alone.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use zk_proto::{
    ErrorKind,
    recipes::{Lock, LockGuard, LockStatus, Loss},
    session::State,
};

use crate::sim::check::exceptions::Exception;
use crate::sim::check::progress::check_presumed_loss;
use crate::sim::futures::until_phase;
use crate::sim::recipes::counter;
use crate::sim::recipes::registry::{Entry, Registry};
use crate::sim::recipes::script::{Script, Worker};
use crate::sim::recipes::task::Pause;
use crate::sim::{Oracle, Phase, Violation};

workload! {
    /// Locks that clients hold through all faults.
    pub struct Holders;
    name: "holders",
    script: Holding::default(),
    must_cover: [
        "held to the end",
        "lost: Presumed",
        "lost: SessionOver",
        "kept its node while finishing",
        counter::NODE_SURVIVED_TRY_ACQUIRE,
        "acquired behind its lost guard",
    ],
}

#[derive(Default)]
struct Holding {
    /// The guards that `check` inspects.
    monitored: Registry<Monitored>,
}

/// A guard whose status is read after each event.
struct Monitored {
    guard: Rc<LockGuard>,
    was_lost: Cell<bool>,
}

/// What a holder does when its lock is lost.
#[derive(Clone, Copy)]
enum Reaction {
    /// Gives up the node, and drops the guard.
    DropGuard,
    /// Learns of the loss without giving up the node, and finishes its work.
    FinishWork,
    /// Gives up the node, and acquires the lock again while it still has the lost guard.
    AcquireAgain,
}

impl Script for Holding {
    const CHECK: &'static str = "lock";
    const HAS_DEPOSED_LEADERS: bool = true;

    fn start(worker: Worker<Self>) {
        let holder = worker.clone();
        worker.spawn(async move {
            holder.repeat_then_idle(Pause { max_ms: 500 }, async || holder.hold_until_lost().await).await
        });
    }

    fn check(&self, _: &Oracle) -> Result<(), Violation> {
        self.monitored.all().iter().try_for_each(|entry| check_status(entry))
    }
}

/// Checks that a guard is lost from its `valid_until` on, and that it stays lost.
fn check_status(entry: &Entry<Monitored>) -> Result<(), Violation> {
    let status = entry.guard.status();
    if matches!(status, LockStatus::Lost(_)) {
        entry.was_lost.set(true);
        return Ok(());
    }
    if entry.was_lost.get() {
        return Err(entry.violation("guard", format!("has a guard that is {status:?} after its loss")));
    }
    let now = entry.task.clock.local_time(entry.task.now());
    match entry.task.client.valid_until() {
        Some(until) if now < until => Ok(()),
        until => Err(entry.violation("guard", format!("has a {status:?} guard at {now:?}, past its limit {until:?}"))),
    }
}

impl Worker<Holding> {
    /// Acquires the lock of this process, waits until it is lost, and reacts in a random way. One
    /// holder in five instead works for a fixed time, and does not watch for a loss.
    async fn hold_until_lost(&self) {
        let path = format!("/locks/{}", self.process_number());
        let lock = Lock::new(&self.client, &path).expect("the path is valid");
        let Some(guard) = self.call_or_check_error(&[&path], lock.acquire()).await.map(Rc::new) else { return };
        let State::Connected { timeout: session_timeout, .. } = self.client.state() else { return };
        if self.once_in(5) {
            return self.work_while_trying_to_acquire(&lock, &guard, session_timeout).await;
        }
        let monitored = Monitored { guard: guard.clone(), was_lost: Cell::new(false) };
        let _monitored = self.once_in(2).then(|| self.shared.monitored.add(self, monitored));
        let reaction = self.choose(&[Reaction::DropGuard, Reaction::FinishWork, Reaction::AcquireAgain]);

        match self.wait_for_loss(&guard, reaction).await {
            Some(loss) => self.handle_loss(loss, reaction, &lock, &guard, session_timeout).await,
            None => self.count("held to the end"),
        }
    }

    /// Returns `None` if the run reaches its shutdown (`Leaving`) without a loss.
    async fn wait_for_loss(&self, guard: &LockGuard, reaction: Reaction) -> Option<Loss> {
        let lost = async {
            match reaction {
                Reaction::FinishWork => wait_for_loss_keeping_node(guard).await,
                // `lost` gives up the node when it returns.
                Reaction::DropGuard | Reaction::AcquireAgain => guard.lost().await,
            }
        };
        until_phase(&self.process, Phase::Leaving, lost).await
    }

    /// Counts a loss. If it is only presumed, checks that it was unavoidable, and reacts to it.
    async fn handle_loss(
        &self,
        loss: Loss,
        reaction: Reaction,
        lock: &Lock,
        guard: &LockGuard,
        session_timeout: Duration,
    ) {
        self.count_loss(loss);
        if loss != Loss::Presumed {
            return;
        }
        self.check_loss_was_unavoidable(guard, session_timeout);
        match reaction {
            Reaction::DropGuard => {}
            Reaction::FinishWork => self.finish_work(guard, session_timeout).await,
            Reaction::AcquireAgain => self.acquire_again(lock, guard).await,
        }
    }

    /// Works for a while without checking the guard, while the same client calls `acquire_now`.
    ///
    /// The program never learns of a loss during this work, so the client must keep the guard's
    /// node, and `acquire_now` must find the lock taken. It may succeed only in a later session,
    /// because the server deletes the node when the guard's session expires.
    async fn work_while_trying_to_acquire(&self, lock: &Lock, guard: &LockGuard, session_timeout: Duration) {
        // Long enough for an outage to cause a presumed loss, and for more calls after it.
        let end = self.now() + session_timeout * 3;
        while self.now() < end && self.sleep_up_to_ms(1_000).await.is_ok() {
            let scope = self.call_scope(&[lock.path()]);
            let second = match lock.acquire_now().or_none().await {
                Err(error) if *error.kind() == ErrorKind::LostGuard => {
                    self.require(matches!(guard.status(), LockStatus::Lost(_)), || format!("{error}, but it is held"));
                    continue;
                }
                result => self.ok_or_check_error(&scope, result),
            };
            // The outer `None` is an error, and the inner one means that the lock is taken.
            let Some(Some(second)) = second else { continue };
            let is_later_session = second.session() != guard.session();
            self.require(is_later_session, || format!("holds {} twice", lock.path()));
            return;
        }
        let node_outlived_loss =
            guard.status() == LockStatus::Lost(Loss::Presumed) && self.committed_tree_has(guard.path());
        self.count_if(node_outlived_loss, counter::NODE_SURVIVED_TRY_ACQUIRE);
    }

    fn check_loss_was_unavoidable(&self, guard: &LockGuard, session_timeout: Duration) {
        // The holder confirms its session with a `sync`. If the server throttles that request, the
        // session stays unconfirmed, so the loss is justified even though the server was reachable.
        let since = self.now() - session_timeout;
        let was_throttled = self.net.borrow().checker.refusal_log().has_throttled(guard.session(), since);
        let quorum_reachable_for = self.net.borrow().quorum_reachable_for(self.process_number());
        // Half the session timeout, plus a tolerance, must be enough to confirm the session. If a
        // quorum was reachable for longer, the loss was avoidable, so the run fails.
        let checked = check_presumed_loss(quorum_reachable_for, session_timeout);
        if checked.is_err() && !self.allow_if(was_throttled, Exception::ThrottledHolder) {
            self.expect(checked);
        }
    }

    /// Keeps working for a session timeout, and checks that the client has kept the node meanwhile.
    async fn finish_work(&self, guard: &LockGuard, session_timeout: Duration) {
        // The node is ephemeral, so it need not outlive its client or session. Skip the check if
        // the client has ended (the sleep then fails), or if the session has.
        if self.sleep(session_timeout).await.is_ok() && self.oracle(|oracle| oracle.is_alive(guard.session())) {
            self.require(self.committed_tree_has(guard.path()), || {
                format!("{} was deleted while its holder was still working", guard.path())
            });
            self.count("kept its node while finishing");
        }
    }

    /// Acquires the lock again while the `lost` guard still exists. `wait_for_loss` has given up
    /// its node, so the client must delete it. Otherwise this call would wait behind it forever.
    async fn acquire_again(&self, lock: &Lock, lost: &LockGuard) {
        let _hang_guard = self.detect_hang(format!("to acquire {} again", lock.path()));
        if let Some(next) = self.call_or_check_error(&[lock.path()], lock.acquire()).await {
            self.count_if(next.session() == lost.session(), "acquired behind its lost guard");
        }
    }
}

/// Waits for the loss of a guard by watching its status. Unlike `LockGuard::lost`, this does not
/// let the client delete the guard's node.
async fn wait_for_loss_keeping_node(guard: &LockGuard) -> Loss {
    let mut status = guard.status();
    loop {
        match status {
            LockStatus::Lost(loss) => return loss,
            LockStatus::Held | LockStatus::InDoubt { .. } => status = guard.changed(status).await,
        }
    }
}
