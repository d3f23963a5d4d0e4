//! The workload of `idempotent()` writes: each task creates, changes and deletes a node that no
//! other task writes.
//!
//! A lost reply must not fail such a call. When it succeeds, the node is in the requested state,
//! and stays so until the task's next call: no lost attempt may land later.

use zk_proto::{
    SessionId, Zxid,
    client::{Error, ErrorKind},
    code::ErrorCode,
    record::Stat,
};

use super::script::{Script, Worker};
use super::task::{ClientEnded, Pause};
use crate::sim::check::exceptions::Exception;
use crate::sim::check::refusal_log::CallScope;
use crate::sim::workload::LateWrites;

const ROOT: &str = "/idempotent";

workload! {
    /// Idempotent writes to nodes that have one writer each.
    pub struct IdempotentWrites;
    name: "idempotent",
    script: IdempotentWrites,
    must_cover: ["created", "set", "deleted", "succeeded across a reconnect", "failed"],
}

impl Script for IdempotentWrites {
    const CHECK: &'static str = "idempotent";
    const LATE_WRITES: LateWrites = LateWrites::Frequent;

    fn start(worker: Worker<Self>) {
        for task in 0..worker.random_between(1, 3) {
            worker.spawn(worker.clone().write_nodes(task));
        }
    }
}

/// The next write to a node.
#[derive(Clone, Copy, Debug)]
enum Step {
    Create,
    Set,
    Delete,
}

impl Worker<IdempotentWrites> {
    /// Writes to a node until a call fails. Then continues with a new node, because the state of
    /// the old one may be unknown.
    async fn write_nodes(self, task: usize) {
        let mut node_number = 0;
        let write_next = async || {
            node_number += 1;
            self.write_until_error(&format!("{ROOT}/{}-{task}-{node_number}", self.process_number())).await;
        };
        self.repeat_then_idle(Pause { max_ms: 500 }, write_next).await;
    }

    async fn write_until_error(&self, path: &str) {
        // `None` while the node does not exist.
        let mut stat: Option<Stat> = None;
        while self.may_start_work() {
            let step = match (stat, self.random_below(3)) {
                (None, _) => Step::Create,
                (Some(_), 0 | 1) => Step::Set,
                (Some(_), _) => Step::Delete,
            };
            let Ok(written) = self.write_and_check(path, step).await else { return self.count("failed") };
            stat = written;
            // No other task writes this node. So a change during the pause can only be a lost
            // attempt that was applied after its call had returned.
            let zxid_at_return = self.last_committed();
            if let Err(ClientEnded) = self.sleep_up_to_ms(300).await {
                return;
            }
            self.check_unchanged(path, zxid_at_return);
        }
    }

    /// Makes one write, and checks its result. `Ok(None)` means that the node was deleted.
    async fn write_and_check(&self, path: &str, step: Step) -> Result<Option<Stat>, Error> {
        let _hang_guard = self.detect_hang(format!("for {step:?} of {path}"));
        let scope = self.call_scope(&[path]);
        let data = format!("{:?}", self.now());
        let zxid_at_call = self.last_committed();
        let session = self.client.session();
        let disconnects = self.client.metrics().links_lost;

        let result = self.write(path, step, data.as_bytes()).await;

        self.note(|| format!("gets {result:?} for {step:?} of {path}"));
        match &result {
            Ok(stat) => {
                self.check_state(path, data.as_bytes(), *stat);
                let was_disconnected = self.client.metrics().links_lost > disconnects;
                let may_be_applied_twice = matches!(step, Step::Set) && was_disconnected;
                let may_be_older = may_be_applied_twice && self.may_have_failed_to_read(&scope, session);
                self.check_version(path, *stat, may_be_older);
                self.count(step.counter());
                self.count_if(was_disconnected, "succeeded across a reconnect");
            }
            Err(error) => self.check_failed_write(&scope, path, zxid_at_call, error),
        }
        result
    }

    /// Fails the run unless an injected fault or the end of the client explains `error`.
    fn check_failed_write(&self, scope: &CallScope, path: &str, zxid_at_call: Zxid, error: &Error) {
        let is_explained = if error.is_certainly_not_applied() {
            self.check_unchanged(path, zxid_at_call);
            // Any injected refusal is allowed. That includes throttling, because an idempotent
            // write fails if its first attempt is throttled.
            self.is_injected_refusal(scope, error)
        } else {
            // The outcome stays unknown if the server refuses the resent write, or the read that
            // would show whether it was applied. The call then fails with `ErrorKind::Lost`.
            let was_refused_with = |code| self.is_injected_refusal(scope, &ErrorKind::Server(code).into());
            *error.kind() == ErrorKind::Lost
                && (was_refused_with(ErrorCode::NoAuth) || was_refused_with(ErrorCode::QuotaExceeded))
        };
        if !is_explained {
            self.check_error(scope, error);
        }
    }

    /// Returns the node's `Stat`, or `None` after a deletion.
    async fn write(&self, path: &str, step: Step, data: &[u8]) -> Result<Option<Stat>, Error> {
        let client = &self.client;
        match step {
            Step::Create => client.create(path, data).parents().idempotent().await.map(|(_, stat)| Some(stat)),
            Step::Set => client.set_data(path, data).idempotent().await.map(Some),
            Step::Delete => client.delete(path).idempotent().await.map(|()| None),
        }
    }

    /// Checks that the node has `data` and is the one that `stat` describes (the same `czxid`). If
    /// the call has returned no `stat`, the node must be absent.
    fn check_state(&self, path: &str, data: &[u8], stat: Option<Stat>) {
        let node = self.oracle(|oracle| oracle.node(path).cloned());
        let is_valid = match (&node, stat) {
            (Some(node), Some(stat)) => node.data.as_deref() == Some(data) && node.czxid == stat.czxid,
            (None, None) => true,
            (Some(_), None) | (None, Some(_)) => false,
        };
        self.require(is_valid, || format!("a call has returned {stat:?}, but {path} is {node:?}"));
    }

    /// Checks that a call has returned the node's version. A set may be applied twice. If its read
    /// after that fails, it returns the older version, as the docs of `IdempotentCall` say.
    fn check_version(&self, path: &str, stat: Option<Stat>, may_be_older: bool) {
        let returned = stat.map(|stat| stat.version);
        let actual = self.version_of(path);
        let is_valid = returned == actual || self.allow_if(may_be_older && returned < actual, Exception::OlderVersion);
        self.require(is_valid, || format!("a call has returned version {returned:?}, but {path} has {actual:?}"));
    }

    /// Returns whether a read of the call that has just ended may have been refused, be unanswered,
    /// or have outlived `session`, in which the call began.
    fn may_have_failed_to_read(&self, scope: &CallScope, session: Option<SessionId>) -> bool {
        let was_refused_with = |code| self.is_injected_refusal(scope, &ErrorKind::Server(code).into());
        let was_refused = was_refused_with(ErrorCode::NoAuth) || was_refused_with(ErrorCode::ThrottledOp);
        let may_be_unanswered = !self.client.state().is_connected() || self.client.metrics().in_flight > 0;
        was_refused || may_be_unanswered || self.client.session() != session
    }

    fn version_of(&self, path: &str) -> Option<i32> {
        self.oracle(|oracle| oracle.node(path).map(|node| node.version))
    }

    /// Fails the run if the ensemble has committed a change of `path` after `since`.
    fn check_unchanged(&self, path: &str, since: Zxid) {
        let change = self.oracle(|oracle| oracle.changes_since(since).iter().find(|it| &*it.path == path).cloned());
        self.require(change.is_none(), || format!("{path} should be unchanged since {since}, but found {change:?}"));
    }
}

impl Step {
    fn counter(self) -> &'static str {
        match self {
            Self::Create => "created",
            Self::Set => "set",
            Self::Delete => "deleted",
        }
    }
}
