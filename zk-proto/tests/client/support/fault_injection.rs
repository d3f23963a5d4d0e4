//! Reruns a test script many times, each time with a fault at a different request.
//!
//! Every write is tested with [`LOST_REPLY`] and [`LATE_WRITE`]. Other disconnects, and refusals
//! (error replies), are only sampled, unless `ZK_TEST_FULL` is set.

use std::error::Error as StdError;

use zk_testing::size::sized;

use super::test_env::{Lost, Request};
use crate::prelude::*;

/// The faults of one run, each with the position of its request.
type FaultPlan = Vec<(usize, Fault)>;

/// The server applies a write, and the connection breaks before the reply.
const LOST_REPLY: Fault = Fault::Disconnect(Lost::Reply);

/// A *late write*: the server stalls, and applies a write only after the client has given up the
/// connection. The request is delayed, not lost.
const LATE_WRITE: Fault = Fault::Disconnect(Lost::RequestHeldByStall);

/// How many of the requests that follow a lost reply are tested with a refusal. They include the
/// reads with which the client finds out whether its write was applied.
const REFUSALS_AFTER_LOSS: usize = 5;

/// How long a stalled server holds a write. Well below the 12 s that `TestEnv::wait_for_retries`
/// waits.
const STALL_DURATION: Duration = Duration::from_secs(3);

/// Runs the script once without a fault, to record its requests. Then reruns it for each request:
///
/// * with each kind of connection loss ([`Lost`]);
/// * with each error code that a real server could return for the request;
/// * for a write, with a lost reply plus a refusal of one of the next few requests.
///
/// Every run must end and leave no ephemeral node.
pub(crate) fn with_each_fault<F: Future<Output = ()>>(script: impl Fn(TestEnv) -> F) {
    inject_at_each_request(Options { losses: &Lost::EXPLORED, recheck_interval: None }, script);
}

/// As [`with_each_fault`], but never loses the session or a request. Besides refusals, it injects
/// only [`LOST_REPLY`] and [`LATE_WRITE`].
pub(crate) fn with_each_refusal_or_write_fault<F: Future<Output = ()>>(script: impl Fn(TestEnv) -> F) {
    inject_at_each_request(Options::default(), script);
}

/// As [`with_each_refusal_or_write_fault`], but recipes reread their nodes at this interval even
/// without an event.
pub(crate) fn with_faults_and_rechecks<F: Future<Output = ()>>(interval: Duration, script: impl Fn(TestEnv) -> F) {
    inject_at_each_request(Options { recheck_interval: Some(interval), ..Options::default() }, script);
}

/// As [`with_each_fault`], but the only fault is [`LATE_WRITE`].
pub(crate) fn with_each_write_applied_late<F: Future<Output = ()>>(script: impl Fn(TestEnv) -> F) {
    let recheck_interval = None;
    for (position, request) in run_plan(recheck_interval, &script, Vec::new()).iter().enumerate() {
        if request.op.is_write() {
            run_plan(recheck_interval, &script, vec![(position, LATE_WRITE)]);
        }
    }
}

#[derive(Clone, Copy, Default)]
struct Options {
    /// The disconnects to sample. Each write gets the lost reply and the late write in any case.
    losses: &'static [Lost],
    recheck_interval: Option<Duration>,
}

fn inject_at_each_request<F: Future<Output = ()>>(options: Options, script: impl Fn(TestEnv) -> F) {
    let run = |plan| run_plan(options.recheck_interval, &script, plan);
    let requests = run(Vec::new());
    assert!(!requests.is_empty());
    // `run_if_sampled` runs every 23rd plan, or every plan with `ZK_TEST_FULL`. The stride is prime
    // so that it does not keep hitting the same kind of fault.
    let stride = sized(23, 1);
    let mut sample_counter = (0..stride).cycle();
    let mut run_if_sampled = |plan| {
        if sample_counter.next() == Some(0) {
            run(plan);
        }
    };
    for (position, request) in requests.iter().enumerate() {
        let is_sampled = |loss: &Lost| match request.op.is_write() {
            true => !matches!(Fault::Disconnect(*loss), LOST_REPLY | LATE_WRITE),
            false => !loss.needs_write(),
        };
        for loss in options.losses.iter().copied().filter(is_sampled) {
            run_if_sampled(vec![(position, Fault::Disconnect(loss))]);
        }
        for fault in refusals(request) {
            run_if_sampled(vec![(position, fault)]);
        }
        if !request.op.is_write() {
            continue;
        }
        run(vec![(position, LATE_WRITE)]);

        // A lost reply changes which requests follow. So record them in a run with only that fault,
        // and then plan a refusal of each of the first few as a second fault.
        let lost_reply = (position, LOST_REPLY);
        let requests_with_loss = run(vec![lost_reply]);
        let after_loss = requests_with_loss.iter().enumerate().skip(position + 1);
        for (later_position, later_request) in after_loss.take(REFUSALS_AFTER_LOSS) {
            for fault in refusals(later_request) {
                run_if_sampled(vec![lost_reply, (later_position, fault)]);
            }
        }
    }
}

/// Runs the script once in a new `TestEnv`, with the faults of `plan`, and checks that it leaves no
/// ephemeral node. Returns the requests of the run; a position in a plan is an index into them.
fn run_plan<F: Future<Output = ()>>(
    recheck_interval: Option<Duration>,
    script: &impl Fn(TestEnv) -> F,
    plan: FaultPlan,
) -> Vec<Request> {
    let run_and_check_cleanup = async |env: TestEnv| {
        let planned = plan.len();
        let session = env.client.session();
        let stall_begun = inject_faults(&env, plan);
        let _stall_timer = env.spawn(end_stall(env.clone(), stall_begun));

        script(env.clone()).await;
        env.wait_for_retries().await;
        if env.has_late_write() {
            // To guard against a late write, a recipe may create ephemeral nodes. It keeps them for
            // at least 40 s, the longest stall that the client assumes. Wait until they are
            // deleted.
            env.sleep_ms(40_000).await;
        }

        assert_eq!(env.faults().len(), planned, "not every planned fault was injected");
        if env.client.state() != State::Ended(End::Closed) {
            let is_session_gone = env.client.session() != session || env.client.state() == State::Ended(End::Expired);
            assert_eq!(is_session_gone, env.has_lost_session());
        }
        assert_eq!(env.ephemerals(), [""; 0], "ephemeral nodes are left");
        assert_eq!(env.client.metrics().undeleted_nodes, 0);
        super::write_opcodes::assert_all_listed(&env);
        env.requests()
    };
    // The client gives up on a stalled server early, but waits long enough for its late write.
    run_with(
        |builder| {
            builder
                .recheck_interval(recheck_interval)
                .link_timeout(STALL_DURATION / 3)
                .late_write_wait(STALL_DURATION + SECOND)
        },
        run_and_check_cleanup,
    )
}

/// Makes `env` inject the faults of `plan`. Returns a channel that reports when a stall begins.
fn inject_faults(env: &TestEnv, plan: FaultPlan) -> smol::channel::Receiver<()> {
    if let [(_, Fault::Disconnect(Lost::ReplyThenServerLags))] = plan[..] {
        // This fault makes the server answer reads from an earlier state.
        env.server().keep_history();
    }
    let (report_stall, stall_begun) = smol::channel::bounded(1);
    env.set_fault_filter(move |position, _| {
        let (_, fault) = plan.iter().find(|(at, _)| *at == position)?;
        if let Fault::Disconnect(Lost::RequestHeldByStall) = fault {
            report_stall.try_send(()).unwrap();
        }
        Some(*fault)
    });
    stall_begun
}

async fn end_stall(env: TestEnv, begun: smol::channel::Receiver<()>) {
    if begun.recv().await.is_ok() {
        env.other_client.sleep(STALL_DURATION).await.unwrap();
        let now = env.now();
        env.server().end_stall(now);
    }
}

/// Returns the ways in which real servers refuse a request.
fn refusals(request: &Request) -> Vec<Fault> {
    let mut faults = vec![Fault::Refuse(ErrorCode::ThrottledOp)];
    if request.op.is_write() || request.op == OpCode::Sync {
        faults.push(Fault::Refuse(ErrorCode::NotReadOnly));
    }
    faults.extend(node_refusals(request.op).iter().copied().map(Fault::Refuse));
    // In a `multi`, the server can refuse any single operation.
    for (index, op) in request.entries.iter().enumerate() {
        faults.extend(node_refusals(*op).iter().map(|code| Fault::RefuseEntry(index, *code)));
    }
    faults
}

/// Returns the errors that a node's ACL or quota can cause for `op`.
fn node_refusals(op: OpCode) -> &'static [ErrorCode] {
    use OpCode::*;
    match op {
        Create | Create2 | CreateContainer | CreateTtl | SetData => &[ErrorCode::NoAuth, ErrorCode::QuotaExceeded],
        Delete | Check | Exists | GetData | GetChildren | GetChildren2 | GetAcl => &[ErrorCode::NoAuth],
        _ => &[],
    }
}

impl TestEnv {
    /// Returns the value of a call, or `None` if an injected refusal or session expiry made it
    /// fail. Panics on any other error. That includes `ThrottledOp`, which recipes must retry.
    #[track_caller]
    pub(crate) fn ok_unless_injected<T>(&self, result: Result<T, impl Into<Box<dyn StdError>>>) -> Option<T> {
        match result {
            Ok(value) => Some(value),
            Err(error) => {
                self.expect_injected_error(&*error.into());
                None
            }
        }
    }

    /// As [`ok_unless_injected`](Self::ok_unless_injected), for a write whose outcome a disconnect
    /// can leave unknown. `None` thus does not mean that nothing was applied.
    #[track_caller]
    pub(crate) fn ok_unless_injected_or_lost<T>(&self, result: Result<T, Error>) -> Option<T> {
        match result {
            Err(error) if *error.kind() == ErrorKind::Lost && self.has_lost_connection() => None,
            result => self.ok_unless_injected(result),
        }
    }

    /// Panics unless an injected refusal or session expiry explains `error`.
    #[track_caller]
    pub(crate) fn expect_injected_error(&self, error: &(dyn StdError + 'static)) {
        let is_injected = |error: &Error| {
            self.faults().iter().any(|fault| match fault {
                Fault::Refuse(ErrorCode::ThrottledOp) => false,
                Fault::Refuse(code) | Fault::RefuseEntry(_, code) => error.code() == Some(*code),
                Fault::StopAnswering => false,
                Fault::Disconnect(_) => {
                    self.has_lost_session()
                        && matches!(error.kind(), ErrorKind::Ended { .. } | ErrorKind::SessionChanged)
                }
            })
        };
        assert!(error.downcast_ref().is_some_and(is_injected), "{error:?}");
    }

    /// Returns whether the client must be able to find out if its write was applied. That holds
    /// without faults, and after a single lost reply.
    pub(crate) fn can_determine_outcome(&self) -> bool {
        matches!(self.faults()[..], [] | [Fault::Disconnect(Lost::Reply)])
    }

    pub(crate) fn has_late_write(&self) -> bool {
        matches!(self.faults()[..], [Fault::Disconnect(Lost::RequestHeldByStall)])
    }

    /// Makes a call, and retries it if an injected fault has made it fail. The retry must succeed.
    pub(crate) async fn retry_once<T, E: Into<Box<dyn StdError>>>(
        &self,
        mut call: impl AsyncFnMut() -> Result<T, E>,
    ) -> T {
        match self.ok_unless_injected(call().await) {
            Some(value) => value,
            None => call().await.map_err(Into::into).expect("the retry must succeed, because the fault does not recur"),
        }
    }
}
