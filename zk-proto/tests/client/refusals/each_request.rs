//! Runs a script again and again, and refuses another of its requests each time.

use std::{fmt::Debug, future::Future, time::Duration};

use zk_proto::{
    client::Error,
    code::{ErrorCode, OpCode},
    recipes::{EpochError, NumberError, SemaphoreError},
};

use super::world::{Fault, Request, Scene, run_unconnected};

/// How many requests after a lost reply are refused. They include the search for its effect.
const AFTER_A_LOSS: usize = 5;

/// Faults by the position of their request.
type Plan = Vec<(usize, Fault)>;

/// Runs the script without a fault, then once for each of its requests and each refusal that real
/// servers have for it. Then loses the reply to each write, and refuses each request that follows
/// closely. Every run must end, leave no ephemeral node and keep the session.
pub(crate) fn refuse_each_request<F: Future<Output = ()>>(script: impl Fn(Scene) -> F) {
    refuse_each_request_and_check(None, script);
}

/// As [`refuse_each_request`], with checks for withheld events at this interval among the requests.
pub(crate) fn refuse_each_request_and_check<F: Future<Output = ()>>(
    interval: Option<Duration>,
    script: impl Fn(Scene) -> F,
) {
    let run = |plan| run_plan(interval, &script, plan);
    let requests = run(Plan::new());
    assert!(!requests.is_empty());
    for (position, request) in requests.iter().enumerate() {
        for fault in refusals(request) {
            run(vec![(position, fault)]);
        }
        if !is_write(request.op) {
            continue;
        }
        let loss = (position, Fault::LoseReply);
        let requests = run(vec![loss]);
        for (position, request) in requests.iter().enumerate().skip(position + 1).take(AFTER_A_LOSS) {
            for fault in refusals(request) {
                run(vec![loss, (position, fault)]);
            }
        }
    }
}

/// Returns the requests of the run.
fn run_plan<F: Future<Output = ()>>(
    interval: Option<Duration>,
    script: &impl Fn(Scene) -> F,
    plan: Plan,
) -> Vec<Request> {
    run_unconnected(interval, async |scene| {
        scene.connect().await;
        let planned = plan.len();
        scene.set_filter(move |position, _| plan.iter().find(|(at, _)| *at == position).map(|(_, fault)| *fault));
        let session = scene.client.session();

        script(scene.clone()).await;
        scene.settle().await;

        assert_eq!(scene.faults().len(), planned, "each fault has met its request");
        assert_eq!(scene.client.session(), session);
        assert_eq!(scene.ephemerals(), [""; 0], "nodes are left");
        assert_eq!(scene.client.metrics().undeleted_nodes, 0);
        scene.requests()
    })
}

/// Returns the ways in which real servers refuse a request.
fn refusals(request: &Request) -> Vec<Fault> {
    let mut faults = vec![Fault::Refuse(ErrorCode::ThrottledOp)];
    if is_write(request.op) || request.op == OpCode::Sync {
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

fn is_write(op: OpCode) -> bool {
    use OpCode::*;
    matches!(op, Create | Create2 | CreateContainer | CreateTtl | SetData | Delete | Multi)
}

/// An error that may contain a code of the server.
pub(crate) trait Failure: Debug {
    fn server_code(&self) -> Option<ErrorCode>;
}

impl Failure for Error {
    fn server_code(&self) -> Option<ErrorCode> {
        self.code()
    }
}

macro_rules! failures {
    ($($error:ident),*) => {$(
        impl Failure for $error {
            fn server_code(&self) -> Option<ErrorCode> {
                if let Self::Client(error) = self { error.code() } else { None }
            }
        }
    )*};
}

failures!(EpochError, NumberError, SemaphoreError);

impl<E: Failure + std::error::Error + 'static> From<E> for Box<dyn Failure> {
    fn from(error: E) -> Self {
        Box::new(error)
    }
}

impl Scene {
    /// Returns the result of a call, or `None` if it has failed with the code of this run's
    /// refusal. No call may fail because it was throttled, or with any other error.
    #[track_caller]
    pub(crate) fn unless_refused<T>(&self, result: Result<T, impl Failure>) -> Option<T> {
        let error = match result {
            Ok(value) => return Some(value),
            Err(error) => error,
        };
        let is_injected = self.faults().iter().any(|fault| match fault {
            Fault::Refuse(ErrorCode::ThrottledOp) | Fault::LoseReply => false,
            Fault::Refuse(code) | Fault::RefuseEntry(_, code) => error.server_code() == Some(*code),
        });
        assert!(is_injected, "{error:?}");
        None
    }

    /// Makes a call, and once more if it was refused. The second must succeed.
    pub(crate) async fn call<T, E: Failure>(&self, mut call: impl AsyncFnMut() -> Result<T, E>) -> T {
        match self.unless_refused(call().await) {
            Some(value) => value,
            None => call().await.expect("the server refuses only once"),
        }
    }

    /// Returns whether a reply was lost, so that an outcome may be unknown.
    pub(crate) fn has_lost_a_reply(&self) -> bool {
        self.faults().iter().any(|fault| matches!(fault, Fault::LoseReply))
    }
}
