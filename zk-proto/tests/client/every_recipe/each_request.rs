//! Reruns a test script many times, each time with a fault at a different request.
//!
//! Every write is tested with a lost reply, and with a stalled server that applies it late. The
//! other faults are sampled, unless `ZK_TEST_FULL` is set.
//!
//! Each run has its own `Scene`: an in-memory server and clients, in virtual time. Faults hit
//! `scene.client`, but not `scene.other`. A *refusal* is an error reply. `Fault::Lose` breaks the
//! connection, and its `Lost` says what is lost with it.

use std::error::Error as StdError;

use crate::{
    prelude::*,
    scene::{Lost, Request},
};

use zk_testing::size::sized;

/// How many of the requests that follow a lost reply are tested with a refusal. They include the
/// reads with which the client finds out whether its write was applied.
const REFUSALS_AFTER_LOSS: usize = 5;

/// How long a stalled server holds a write. Well below the 12 s that `Scene::settle` waits.
const STALL: Duration = Duration::from_secs(3);

/// Runs the script once without a fault, to record its requests. Then reruns it for each request:
///
/// * with each kind of connection loss ([`Lost`]);
/// * with each error code that a real server could return for the request;
/// * for a write, with a lost reply plus a refusal of one of the next few requests.
///
/// Every run must end and leave no ephemeral node.
pub(super) fn with_each_fault<F: Future<Output = ()>>(script: impl Fn(Scene) -> F) {
    // With `ReplyOfLateCommit`, the client reconnects to a server that still lacks the write.
    let losses = |is_write| match is_write {
        true => &[Lost::Request, Lost::ReplyOfLateCommit, Lost::RequestAndSession, Lost::ReplyAndSession][..],
        false => &[Lost::Request, Lost::Reply, Lost::RequestAndSession],
    };
    each_request(None, losses, script);
}

/// As [`with_each_fault`], but never loses the session or a request. Besides refusals, it injects
/// only lost replies to writes, and writes that are applied late.
pub(super) fn with_each_refusal<F: Future<Output = ()>>(script: impl Fn(Scene) -> F) {
    each_request(None, |_| &[], script);
}

/// As [`with_each_fault`], but the only fault is a stalled server that applies a write late.
pub(super) fn with_each_stall<F: Future<Output = ()>>(script: impl Fn(Scene) -> F) {
    for (position, request) in run_plan(None, &script, Vec::new()).iter().enumerate() {
        if request.op.is_write() {
            run_plan(None, &script, vec![(position, Fault::Lose(Lost::RequestInStall))]);
        }
    }
}

/// Injects refusals, lost replies to writes, late writes, and the faults from `losses(is_write)`.
/// `interval` is how often recipes reread their nodes without an event; `None` turns that off.
pub(super) fn each_request<F: Future<Output = ()>>(
    interval: Option<Duration>,
    losses: fn(bool) -> &'static [Lost],
    script: impl Fn(Scene) -> F,
) {
    let run = |plan| run_plan(interval, &script, plan);
    let requests = run(Vec::new());
    assert!(!requests.is_empty());
    // A quick run tests every 23rd sampled plan, and a full run all. The stride is prime so that it
    // does not keep hitting the same kind of fault.
    let mut sample_counter = (0..sized(23, 1)).cycle();
    let mut run_if_sampled = |plan| {
        if sample_counter.next() == Some(0) {
            run(plan);
        }
    };
    for (position, request) in requests.iter().enumerate() {
        for fault in losses(request.op.is_write()).iter().copied().map(Fault::Lose).chain(refusals(request)) {
            run_if_sampled(vec![(position, fault)]);
        }
        if !request.op.is_write() {
            continue;
        }
        run(vec![(position, Fault::Lose(Lost::RequestInStall))]);
        let loss = (position, Fault::Lose(Lost::Reply));
        let requests_with_loss = run(vec![loss]);
        let after_loss = requests_with_loss.iter().enumerate().skip(position + 1);
        for (later_position, later_request) in after_loss.take(REFUSALS_AFTER_LOSS) {
            for fault in refusals(later_request) {
                run_if_sampled(vec![loss, (later_position, fault)]);
            }
        }
    }
}

/// Runs the script once, and returns its requests. `plan` lists the faults to inject, each with the
/// index of its request.
fn run_plan<F: Future<Output = ()>>(
    interval: Option<Duration>,
    script: &impl Fn(Scene) -> F,
    plan: Vec<(usize, Fault)>,
) -> Vec<Request> {
    let checked = async |scene: Scene| {
        let planned = plan.len();
        let session = scene.client.session();
        let stall_begun = inject_faults(&scene, plan);
        let _stall_timer = scene.spawn(end_stall(scene.clone(), stall_begun));

        script(scene.clone()).await;
        scene.settle().await;
        if scene.has_stalled() {
            // After a stall, recipes keep the ephemeral nodes that guard against a late write
            // (markers and receipts) for 40 s.
            scene.sleep_ms(40_000).await;
        }

        assert_eq!(scene.faults().len(), planned, "every planned fault was injected");
        let has_new_session = scene.client.session() != session;
        assert_eq!(has_new_session, scene.has_expired());
        assert_eq!(scene.ephemerals(), [""; 0], "nodes are left");
        assert_eq!(scene.client.metrics().undeleted_nodes, 0);
        scene.requests()
    };
    run_with(
        |builder| builder.recheck_interval(interval).link_timeout(STALL / 3).late_write_wait(STALL + SECOND),
        checked,
    )
}

/// Makes the scene inject the faults of `plan`. Returns a channel that reports when a stall begins.
fn inject_faults(scene: &Scene, plan: Vec<(usize, Fault)>) -> smol::channel::Receiver<()> {
    if let [(_, Fault::Lose(Lost::ReplyOfLateCommit))] = plan[..] {
        // This fault makes the server answer reads from an earlier state.
        scene.server().keep_history();
    }
    let (report_stall, stall_begun) = smol::channel::bounded(1);
    scene.set_fault_filter(move |position, _| {
        let (_, fault) = plan.iter().find(|(at, _)| *at == position)?;
        if let Fault::Lose(Lost::RequestInStall) = fault {
            report_stall.try_send(()).unwrap();
        }
        Some(*fault)
    });
    stall_begun
}

/// Waits until a stall has `begun`, and ends it after `STALL`.
async fn end_stall(scene: Scene, begun: smol::channel::Receiver<()>) {
    if begun.recv().await.is_ok() {
        scene.other.sleep(STALL).await.unwrap();
        let now = scene.now();
        scene.server().end_stall(now);
    }
}

/// Returns the ways in which real servers refuse a request.
fn refusals(request: &Request) -> Vec<Fault> {
    let mut faults = vec![Fault::Refuse(ErrorCode::ThrottledOp)];
    if request.op.is_write() || request.op == OpCode::Sync {
        faults.push(Fault::Refuse(ErrorCode::NotReadOnly));
    }
    faults.extend(node_refusals(request.op).iter().copied().map(Fault::Refuse));
    for (index, op) in request.entries.iter().enumerate() {
        faults.extend(node_refusals(*op).iter().map(|code| Fault::RefuseEntry(index, *code)));
    }
    faults
}

/// Returns the codes that depend on the node of an operation.
fn node_refusals(op: OpCode) -> &'static [ErrorCode] {
    use OpCode::*;
    match op {
        Create | Create2 | CreateContainer | CreateTtl | SetData => &[ErrorCode::NoAuth, ErrorCode::QuotaExceeded],
        Delete | Check | Exists | GetData | GetChildren | GetChildren2 | GetAcl => &[ErrorCode::NoAuth],
        _ => &[],
    }
}

/// Extracts the client error from a recipe's error.
fn client_error<'a>(error: &'a (dyn StdError + 'static)) -> Option<&'a Error> {
    if let Some(EpochError::Client(error)) = error.downcast_ref() {
        return Some(error);
    }
    if let Some(NumberError::Client(error)) = error.downcast_ref() {
        return Some(error);
    }
    if let Some(SemaphoreError::Client(error)) = error.downcast_ref() {
        return Some(error);
    }
    error.downcast_ref()
}

impl Scene {
    /// Returns the value of a call, or `None` if an injected refusal or session expiry made it
    /// fail. Panics on any other error. That includes `ThrottledOp`, which recipes must retry.
    #[track_caller]
    pub(super) fn ok_or_injected<T>(&self, result: Result<T, impl Into<Box<dyn StdError>>>) -> Option<T> {
        let error = match result {
            Ok(value) => return Some(value),
            Err(error) => error.into(),
        };
        let is_injected = |error: &Error| {
            self.faults().iter().any(|fault| match fault {
                Fault::Refuse(ErrorCode::ThrottledOp) => false,
                Fault::Refuse(code) | Fault::RefuseEntry(_, code) => error.code() == Some(*code),
                Fault::Stall => false,
                Fault::Lose(_) => self.has_expired() && matches!(error, Error::Ended { .. } | Error::SessionChanged),
            })
        };
        assert!(client_error(&*error).is_some_and(is_injected), "{error:?}");
        None
    }

    /// Returns whether the client must be able to find out if its write was applied. That holds
    /// without faults, and after a single lost reply.
    pub(super) fn can_determine_outcome(&self) -> bool {
        matches!(self.faults()[..], [] | [Fault::Lose(Lost::Reply)])
    }

    /// Returns whether a stalled server has kept a write.
    pub(super) fn has_stalled(&self) -> bool {
        matches!(self.faults()[..], [Fault::Lose(Lost::RequestInStall)])
    }

    /// Makes a call, and once more if a fault has made it fail. The second must succeed.
    pub(super) async fn retry_once<T, E: Into<Box<dyn StdError>>>(
        &self,
        mut call: impl AsyncFnMut() -> Result<T, E>,
    ) -> T {
        match self.ok_or_injected(call().await) {
            Some(value) => value,
            None => call().await.map_err(Into::into).expect("the fault happens only once"),
        }
    }
}
