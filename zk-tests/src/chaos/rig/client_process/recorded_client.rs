//! A client, and how it records its operations.

use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use zk_proto::{
    Instant, SessionId,
    client::{Client, Error},
    code::ErrorCode,
    record::Stat,
    session::State,
};

use super::{ProcessConfig, recorder::Recorder};
use crate::chaos::rig::clock;
use crate::chaos::rig::history::{Call, NodeRevision, Observation, OpId, Outcome, Returned, Time};

/// The limit for operations that should not wait for other clients.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// The phases of a client process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    #[default]
    Run,
    /// Finish the operations that have begun, and begin none.
    Finish,
    /// Report the contents of caches, because nothing changes any more.
    Compare,
    Exit,
}

/// The current phase, and the tasks that wait for the next one.
#[derive(Default)]
pub(super) struct Phases {
    now: Mutex<Phase>,
    changed: Condvar,
}

impl Phases {
    pub(super) fn now(&self) -> Phase {
        *self.now.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set(&self, phase: Phase) {
        *self.now.lock().unwrap_or_else(PoisonError::into_inner) = phase;
        self.changed.notify_all();
    }

    pub(super) fn wait(&self, phase: Phase) {
        let mut now = self.now.lock().unwrap_or_else(PoisonError::into_inner);
        while *now < phase {
            now = self.changed.wait(now).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

/// A client that records its operations.
pub(super) struct RecordedClient {
    pub(super) zk: Client,
    pub(super) client_id: u32,
    /// The register that only this client writes.
    pub(super) own: String,
    /// The average pause between operations on registers.
    pub(super) pause: Duration,
    recorder: Arc<Recorder>,
    phases: Arc<Phases>,
    /// The most that the client's clock is behind the machine's.
    offset: AtomicU64,
}

impl RecordedClient {
    pub(super) fn new(
        zk: Client,
        number: u32,
        config: &ProcessConfig,
        recorder: Arc<Recorder>,
        phases: Arc<Phases>,
    ) -> Self {
        let tasks = super::tasks::REGISTER_TASKS * config.clients;
        Self {
            zk,
            client_id: config.incarnation * 10_000 + (config.process + 1) * 100 + number,
            own: format!("/chaos/own/{}-{number}", config.process),
            pause: Duration::from_secs_f64(f64::from(tasks) / f64::from(config.rate.max(1))),
            recorder,
            phases,
            offset: AtomicU64::new(u64::MAX),
        }
    }

    pub(super) fn is_working(&self) -> bool {
        self.phases.now() == Phase::Run
    }

    pub(super) fn phase(&self) -> Phase {
        self.phases.now()
    }

    /// Pauses, but ends with the work phase.
    pub(super) async fn pause(&self, pause: Duration) {
        let mut left = pause;
        while self.is_working() && !left.is_zero() {
            let step = left.min(Duration::from_millis(200));
            left -= step;
            if self.zk.sleep(step).await.is_err() {
                return;
            }
        }
    }

    /// Waits for a session, until the work phase ends.
    pub(super) async fn session(&self) -> Option<SessionId> {
        while self.is_working() {
            match self.zk.timeout(Duration::from_millis(500), self.zk.connected()).await {
                Ok(Ok(())) => return self.zk.session(),
                Ok(Err(_)) => return None,
                Err(_) => {}
            }
        }
        None
    }

    /// Returns the number of a new operation, and the data that identifies its write.
    pub(super) fn next(&self) -> (OpId, String) {
        let id = self.recorder.next();
        (id, id.to_string())
    }

    /// Runs an operation, and records it before and after.
    pub(super) async fn record<T>(
        &self,
        id: OpId,
        session: Option<SessionId>,
        call: Call,
        work: impl Future<Output = Result<T, Error>>,
        returned: impl FnOnce(&T) -> Outcome,
    ) -> Result<T, Error> {
        let is_read = matches!(call, Call::Get { .. });
        self.recorder.begin(id, self.client_id, session.map_or(0, |session| session.0), call);
        let result = work.await;
        let outcome = match &result {
            Ok(answer) => returned(answer),
            Err(error) if is_read && error.code() == Some(ErrorCode::NoNode) => {
                Outcome::Done(Returned::Nodes(vec![None]))
            }
            Err(error) if error.is_certainly_not_applied() => Outcome::Refused(error.to_string()),
            Err(error) => Outcome::Unknown(error.to_string()),
        };
        self.recorder.end(id, outcome);
        if let Err(Error::Malformed(error)) = &result {
            self.report_violation(format!("op {id}: {error}"));
        }
        let behind = clock::now().saturating_sub(self.zk.driver_time().as_nanos());
        self.offset.fetch_min(behind, Ordering::Relaxed);
        result
    }

    /// Sets a register. The operation's number is the data.
    pub(super) async fn set(&self, session: SessionId, path: &str, expected: Option<i32>) -> Result<Stat, Error> {
        let (id, data) = self.next();
        let set = crate::chaos::rig::history::Set { path: path.to_owned(), expected };
        let call = self.zk.set_data(path, data.as_bytes()).in_session(session).timeout(REQUEST_TIMEOUT);
        let call = match expected {
            Some(version) => call.version(version),
            None => call,
        };
        self.record(id, Some(session), Call::Set(vec![set]), call.into_future(), |stat| nodes([revision(stat, id)]))
            .await
    }

    /// Reads a node, behind a sync if asked for.
    pub(super) async fn get(&self, session: SessionId, path: &str, sync: bool) -> Result<NodeRevision, Error> {
        let (id, _) = self.next();
        let work = async {
            if sync {
                self.zk.sync(path).in_session(session).timeout(REQUEST_TIMEOUT).await?;
            }
            let (data, stat) = self.zk.get_data(path).in_session(session).timeout(REQUEST_TIMEOUT).await?;
            Ok(revision(&stat, value(&data)))
        };
        let call = Call::Get { path: path.to_owned(), sync };
        self.record(id, Some(session), call, work, |revision| nodes([*revision])).await
    }

    /// Reads a node, and drops the request after some time, so that no caller gets the reply.
    pub(super) async fn get_impatiently(&self, session: SessionId, path: &str, limit: Duration) {
        let (id, _) = self.next();
        let call = Call::Get { path: path.to_owned(), sync: false };
        let read = self.zk.get_data(path).in_session(session).into_future();
        let work = async {
            match self.zk.timeout(limit, read).await {
                Ok(read) => read.map(|(data, stat)| Some(revision(&stat, value(&data)))),
                Err(_) => Ok(None),
            }
        };
        let returned = |revision: &Option<NodeRevision>| match revision {
            Some(revision) => nodes([*revision]),
            None => Outcome::Refused("given up".to_owned()),
        };
        _ = self.record(id, Some(session), call, work, returned).await;
    }

    pub(super) fn record_observation(&self, observation: Observation) {
        self.recorder.record_observation(observation);
    }

    pub(super) fn report_violation(&self, what: String) {
        self.record_observation(Observation::Violation { client_id: self.client_id, at: clock::now(), what });
    }

    /// Converts a time of the client's clock to one of the machine's, or somewhat later.
    pub(super) fn time(&self, instant: Instant) -> Option<Time> {
        let offset = self.offset.load(Ordering::Relaxed);
        (offset != u64::MAX).then(|| instant.as_nanos() + offset)
    }

    pub(super) fn is_over(&self) -> bool {
        matches!(self.zk.state(), State::Ended(_))
    }
}

/// Returns the state of a node: its versions, and the operation that wrote it.
pub(super) fn revision(stat: &Stat, value: OpId) -> NodeRevision {
    NodeRevision { czxid: stat.czxid.0, mzxid: stat.mzxid.0, version: stat.version, value }
}

pub(super) fn nodes<const N: usize>(revisions: [NodeRevision; N]) -> Outcome {
    Outcome::Done(Returned::Nodes(revisions.into_iter().map(Some).collect()))
}

/// Returns the operation that wrote this data, or zero for none.
pub(super) fn value(data: &[u8]) -> OpId {
    std::str::from_utf8(data).ok().and_then(|text| text.parse().ok()).unwrap_or(0)
}
