//! Wraps a client in a child process of a chaos run. [`RecordedClient`] reports the start and the
//! outcome of each operation through a [`Recorder`] to the main process, which checks the history.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use zk_proto::{
    Instant, SessionId,
    client::{Client, Error, ErrorKind},
    code::{CreateMode, ErrorCode},
    record::Stat,
    session::State,
};

use super::ProcessConfig;
use super::phase::{Phase, SharedPhase};
use super::recorder::Recorder;
use crate::chaos::history::{
    Call, NodeKind, NodeRevision, Observation, Op, OpId, Outcome, Record, Returned, Set, Time, client_id, now,
    writer_of,
};

/// The timeout of plain requests.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// The initial `clock_offset`. It is the maximum, so that `fetch_min` replaces it.
const UNMEASURED: u64 = u64::MAX;

pub(super) struct RecordedClient {
    pub(super) zk: Client,
    pub(super) client_id: u32,
    /// The path of the register that only this client writes.
    pub(super) own_register: String,
    /// The average pause between operations on registers.
    pub(super) mean_pause: Duration,
    pause_factor: u32,
    recorder: Arc<Recorder>,
    phase: Arc<SharedPhase>,
    /// The nanoseconds to add to a time of the driver's clock to get a time of the history's clock
    /// (`now()`). The estimate may be too high, but never too low. Starts as `UNMEASURED`.
    clock_offset: AtomicU64,
}

impl RecordedClient {
    pub(super) fn new(
        zk: Client,
        number: u32,
        config: &ProcessConfig,
        recorder: Arc<Recorder>,
        phase: Arc<SharedPhase>,
    ) -> Self {
        // The register tasks of this process share `config.rate` operations per second. For
        // example, 6 tasks reach a rate of 60 if each pauses for 0.1 s.
        let tasks = super::tasks::REGISTER_TASKS * config.clients;
        Self {
            zk,
            // `config.process` counts from 0, but the history numbers processes from 1.
            client_id: client_id(config.incarnation, config.process + 1, number),
            own_register: format!("/chaos/own/{}-{number}", config.process),
            mean_pause: Duration::from_secs_f64(f64::from(tasks) / f64::from(config.rate.max(1))),
            pause_factor: config.pause_factor,
            recorder,
            phase,
            clock_offset: AtomicU64::new(UNMEASURED),
        }
    }

    pub(super) fn is_workload_running(&self) -> bool {
        self.phase.get() == Phase::Run
    }

    pub(super) fn phase(&self) -> Phase {
        self.phase.get()
    }

    /// Sleeps for `pause` times the process's factor, but no longer than [`Phase::Run`] lasts.
    pub(super) async fn pause(&self, pause: Duration) {
        let mut left = pause * self.pause_factor;
        while self.is_workload_running() && !left.is_zero() {
            let step = left.min(Duration::from_millis(200));
            left -= step;
            if self.zk.sleep(step).await.is_err() {
                return;
            }
        }
    }

    /// Waits for a session, until [`Phase::Run`] ends.
    pub(super) async fn session_while_running(&self) -> Option<SessionId> {
        while self.is_workload_running() {
            match self.within(Duration::from_millis(500), self.zk.connected()).await {
                Some(Ok(())) => return self.zk.session(),
                Some(Err(_)) => return None,
                // Timed out: check the phase again.
                None => {}
            }
        }
        None
    }

    /// Returns the output of `future`, or `None` if `limit` passes or the client ends first.
    pub(super) async fn within<F: Future>(&self, limit: Duration, future: F) -> Option<F::Output> {
        self.zk.timeout(limit, async { Ok::<_, Error>(future.await) }).await.ok()
    }

    pub(super) fn next_op_id(&self) -> OpId {
        self.recorder.next_op_id()
    }

    /// Returns the id of a new operation, and that id as text. A write stores the text as its data,
    /// so a reader can tell which operation wrote a node (`writer_of`).
    pub(super) fn next_op_id_and_data(&self) -> (OpId, String) {
        let id = self.next_op_id();
        (id, id.to_string())
    }

    /// Runs `work`, and records its start and its end. For the history, `call` describes the
    /// operation, and `to_outcome` a successful result.
    pub(super) fn run_recorded<T>(
        &self,
        id: OpId,
        session: SessionId,
        call: Call,
        work: impl Future<Output = Result<T, Error>>,
        to_outcome: impl FnOnce(&T) -> Outcome,
    ) -> impl Future<Output = Result<T, Error>> {
        self.record_start_and_end(id, Some(session), call, work, to_outcome)
    }

    /// Like [`Self::run_recorded`], for a recipe call that is not bound to one session.
    pub(super) fn run_recorded_without_session<T>(
        &self,
        id: OpId,
        call: Call,
        work: impl Future<Output = Result<T, Error>>,
        to_outcome: impl FnOnce(&T) -> Outcome,
    ) -> impl Future<Output = Result<T, Error>> {
        self.record_start_and_end(id, None, call, work, to_outcome)
    }

    async fn record_start_and_end<T>(
        &self,
        id: OpId,
        session: Option<SessionId>,
        call: Call,
        work: impl Future<Output = Result<T, Error>>,
        to_outcome: impl FnOnce(&T) -> Outcome,
    ) -> Result<T, Error> {
        let is_read = matches!(call, Call::Get { .. });
        self.record_start(id, session, call);
        let result = work.await;
        let outcome = match &result {
            Ok(answer) => to_outcome(answer),
            // A read that finds no node has still succeeded.
            Err(error) if is_read && error.code() == Some(ErrorCode::NoNode) => {
                Outcome::Done(Returned::Nodes(vec![None]))
            }
            Err(error) if error.is_certainly_not_applied() => Outcome::Refused(error.to_string()),
            Err(error) => Outcome::Unknown(error.to_string()),
        };
        self.record_end(id, outcome);
        if let Err(ErrorKind::Malformed(error)) = result.as_ref().map_err(Error::kind) {
            self.report_violation(format!("op {id}: {error}"));
        }
        self.measure_clock_offset();
        result
    }

    pub(super) fn record_start(&self, id: OpId, session: Option<SessionId>, call: Call) {
        let session = session.map_or(0, |session| session.0);
        let op = Op { id, client_id: self.client_id, session, call, start_time: now(), end: None };
        self.recorder.send(&Record::Began(op));
    }

    pub(super) fn record_end(&self, id: OpId, outcome: Outcome) {
        self.recorder.send(&Record::Ended(id, now(), outcome));
    }

    /// Creates a node at `path(id)`, where `id` is the new operation's id. Returns the created
    /// path.
    pub(super) async fn create(
        &self,
        session: SessionId,
        kind: NodeKind,
        path: impl FnOnce(OpId) -> String,
    ) -> Result<String, Error> {
        let (id, data) = self.next_op_id_and_data();
        let path = path(id);
        let mode = match kind {
            NodeKind::Plain => CreateMode::Persistent,
            NodeKind::Ephemeral => CreateMode::Ephemeral,
            NodeKind::Numbered => CreateMode::PersistentSequential,
        };
        let create = self.zk.create(&path, data.as_bytes()).mode(mode).in_session(session).timeout(REQUEST_TIMEOUT);
        let call = Call::Create { path: path.clone(), kind };
        let to_outcome = |(path, stat): &(String, Stat)| {
            Outcome::Done(Returned::Created { path: path.clone(), czxid: stat.czxid.0 })
        };
        Ok(self.run_recorded(id, session, call, create.into_future(), to_outcome).await?.0)
    }

    pub(super) async fn delete(&self, session: SessionId, path: &str) {
        let id = self.next_op_id();
        let delete = self.zk.delete(path).in_session(session).timeout(REQUEST_TIMEOUT).into_future();
        let call = Call::Delete { path: path.to_owned() };
        _ = self.run_recorded(id, session, call, delete, |()| Outcome::Done(Returned::Nothing)).await;
    }

    /// Overwrites a node. The operation's id is the data.
    pub(super) async fn set(&self, session: SessionId, path: &str, expected: Option<i32>) -> Result<Stat, Error> {
        let (id, data) = self.next_op_id_and_data();
        let set = Set { path: path.to_owned(), expected };
        let mut request = self.zk.set_data(path, data.as_bytes()).in_session(session).timeout(REQUEST_TIMEOUT);
        if let Some(version) = expected {
            request = request.version(version);
        }
        self.run_recorded(id, session, Call::Set(vec![set]), request.into_future(), |stat| {
            Outcome::nodes([NodeRevision::new(stat, id)])
        })
        .await
    }

    pub(super) async fn get(&self, session: SessionId, path: &str) -> Result<NodeRevision, Error> {
        self.read(session, path, false).await
    }

    pub(super) async fn sync_and_get(&self, session: SessionId, path: &str) -> Result<NodeRevision, Error> {
        self.read(session, path, true).await
    }

    /// Reads a node, after a quorum sync if `sync` is set.
    async fn read(&self, session: SessionId, path: &str, sync: bool) -> Result<NodeRevision, Error> {
        let id = self.next_op_id();
        let work = async {
            if sync {
                self.zk.quorum_sync().in_session(session).timeout(REQUEST_TIMEOUT).await?;
            }
            let (data, stat) = self.zk.get_data(path).in_session(session).timeout(REQUEST_TIMEOUT).await?;
            Ok(NodeRevision::new(&stat, writer_of(&data)))
        };
        let call = Call::Get { path: path.to_owned(), sync };
        self.run_recorded(id, session, call, work, |revision| Outcome::nodes([*revision])).await
    }

    /// Reads a node, but drops the request if it takes longer than `limit`. The client must then
    /// handle a reply for which no caller waits.
    pub(super) async fn get_or_cancel(&self, session: SessionId, path: &str, limit: Duration) {
        let id = self.next_op_id();
        let call = Call::Get { path: path.to_owned(), sync: false };
        let read = self.zk.get_data(path).in_session(session).into_future();
        let work = async {
            match self.within(limit, read).await {
                Some(read) => read.map(|(data, stat)| Some(NodeRevision::new(&stat, writer_of(&data)))),
                None => Ok(None),
            }
        };
        let to_outcome = |revision: &Option<NodeRevision>| match revision {
            Some(revision) => Outcome::nodes([*revision]),
            // The history records a cancelled read as `Refused` too.
            None => Outcome::Refused("given up".to_owned()),
        };
        _ = self.run_recorded(id, session, call, work, to_outcome).await;
    }

    pub(super) fn record_observation(&self, observation: Observation) {
        self.recorder.send(&Record::Observation(observation));
    }

    pub(super) fn report_violation(&self, what: String) {
        self.record_observation(Observation::Violation { client_id: self.client_id, at: now(), what });
    }

    fn measure_clock_offset(&self) {
        // `driver_time` is the driver's last reading of its clock, and may be stale. That makes the
        // difference too large, so the smallest one is the most accurate.
        let behind = now().saturating_sub(self.zk.driver_time().as_nanos());
        self.clock_offset.fetch_min(behind, Ordering::Relaxed);
    }

    /// Converts a time of the driver's clock to the history's. The result may be slightly late, but
    /// never early. Returns `None` until an operation has ended and measured the offset.
    pub(super) fn to_history_time(&self, instant: Instant) -> Option<Time> {
        let clock_offset = self.clock_offset.load(Ordering::Relaxed);
        (clock_offset != UNMEASURED).then(|| instant.as_nanos() + clock_offset)
    }

    pub(super) fn has_ended(&self) -> bool {
        matches!(self.zk.state(), State::Ended(_))
    }
}
