//! A job that must succeed once in each period.
//!
//! One process keeps the lock across periods. It reads the servers' clock from the `mtime` of a
//! fenced write to the job's [record](super::record), and records each attempt before it begins.

use core::{fmt, future::pending, time::Duration};
use std::{
    mem::DropGuard,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use super::{
    Recording, acquire, fenced, is_retryable,
    record::{Attempt, JobStep, Record},
    retry,
};
use crate::{
    client::{Background, Client, Error, ErrorKind},
    code::ErrorCode,
    path,
    recipes::{
        Lock, LockGuard, ensure_path,
        reporting::report::Report,
        requests::{backoff::Backoff, session::sync_then_read},
        tasks::futures::first,
    },
    record::Stat,
    request::{InvalidRequest, OpResult},
};

/// The holder reads the clock and the record at least this often, so that it notices a corrected
/// clock or a deleted record.
const LONGEST_SLEEP: Duration = Duration::from_mins(10);

/// Runs `job` in one process of a fleet, until it has succeeded once in each period. Call it in
/// every process. It returns only with an error.
///
/// ```
/// # use std::time::Duration;
/// # use zk_proto::{client::{Client, Error}, recipes::run_every};
/// # async fn example(client: Client, stop: impl Future) -> Result<(), Error> {
/// let reports = run_every(&client, "/search/report", Duration::from_hours(1), async |turn| {
///     let report = format!("the hour from {:?}", turn.start);
///     turn.held().transaction().set_data("/search/latest", report, None).await.map(drop)
/// });
/// client.run_until(stop, reports).await
/// # }
/// ```
///
/// Periods count from the Unix epoch, so a period of a day begins at midnight UTC. The time is that
/// of the ensemble's leader, and the clocks of the fleet's hosts do not matter. The first call on a
/// path runs the current period at once.
///
/// The job runs under a [`Lock`], as in [`LockGuard::run`]. Each attempt calls a clone of `job`.
///
/// # Failures and cancellation
///
/// **The job must be safe to repeat,** even after it has succeeded: its process can die before it
/// has recorded that. To start a job at most once in a period, return unless [`Turn::attempt`] is
/// the first. An interrupted job then stays unfinished.
///
/// * **The job fails.** The client logs its error, and the next waiting process retries. The time
///   between the starts of two attempts doubles from 2 s, until the period ends.
/// * **The lock is lost, or the future is dropped.** The job is dropped, and retried as after a
///   failure. If it has already succeeded, the client records that in the background, and
///   [`close`](Client::close) waits for it. `close` also waits for a blocking closure, but that attempt
///   counts as interrupted. A process that is paused, or whose session has expired, can briefly work
///   beside the next one, so [fence](Turn::held) the job's writes.
/// * **The connection is lost.** The job continues until the lock is lost. The call waits for a
///   server, whatever the `request_timeout`.
/// * **The job takes longer than a period.** It keeps the lock, and the client warns once a period.
///   Wrap a job that can hang in [`Client::timeout`]. That cannot stop the closure of
///   [`run_blocking`](LockGuard::run_blocking), so give a blocking call a limit of its own.
/// * **The job panics.** The panic reaches the caller.
/// * **A period passes without a success.** It is logged and skipped. With [`Turn::last_done`], a
///   job can catch up.
/// * **The servers' clock goes back.** The client warns, and waits until the clock has reached the
///   next period again. After a large jump, delete the node at `path`. The job then resumes within
///   ten minutes.
///
/// # On the server
///
/// The node at `path` records the latest period, and the lock is at `<path>-lock`. A period costs
/// two reads and four writes, however many processes wait. A period above ten minutes adds a read
/// and a write every ten minutes.
///
/// # Errors
///
/// * [`ErrorKind::Invalid`] if `path` is invalid, or `period` is zero or not in whole seconds.
/// * [`ErrorKind::NotAValue`] if the node at `path` has other data.
/// * [`ErrorKind::Ended`] if the client has ended.
/// * A refusal of the server, such as [`NoAuth`](ErrorCode::NoAuth).
#[doc(alias = "cron", alias = "schedule", alias = "periodic", alias = "ShedLock")]
pub async fn run_every<E: fmt::Display>(
    client: &Client,
    path: &str,
    period: Duration,
    job: impl AsyncFnOnce(&Turn) -> Result<(), E> + Clone,
) -> Result<!, Error> {
    let client = &client.for_recipe();
    let at = || client.at("run_every", path);
    let schedule = Schedule::new(client, path, period).map_err(at())?;
    let mut kept_guard = None;
    loop {
        let (turn, begun) = schedule.next_turn(kept_guard).await.map_err(at())?;
        let attempt = job.clone();
        let work = async { attempt(&turn).await.map_err(|error| format!("{error:#}")) };
        let has_succeeded = schedule.run_attempt(&turn, begun, work).await.map_err(at())?;
        // A failure may be due to this host, so let the next one try.
        kept_guard = has_succeeded.then_some(turn.guard);
    }
}

/// One attempt of the job of [`run_every`], in one period.
#[derive(Debug)]
pub struct Turn {
    /// When the period began, on the servers' clock.
    pub start: SystemTime,
    /// 1, unless an earlier attempt in this period has failed or was interrupted.
    pub attempt: u32,
    /// The `start` of the last period that is recorded as a success, if any.
    pub last_done: Option<SystemTime>,
    guard: Arc<LockGuard>,
}

impl Turn {
    /// Returns the guard of the job's lock, to [fence](LockGuard::transaction) writes, or to
    /// [block](LockGuard::run_blocking).
    pub fn held(&self) -> &LockGuard {
        &self.guard
    }
}

/// An attempt that the record shows.
#[derive(Clone, Copy)]
struct Begun {
    attempt: Attempt,
    /// The version of the record's node.
    version: i32,
}

struct Schedule<'a> {
    client: &'a Client,
    path: &'a str,
    period: Duration,
    lock: Lock,
}

impl<'a> Schedule<'a> {
    fn new(client: &'a Client, path: &'a str, period: Duration) -> Result<Self, Error> {
        path::validate(path)?;
        if period.is_zero() || period.subsec_nanos() != 0 {
            return Err(ErrorKind::Invalid(Box::new(InvalidRequest::Period(period))).into());
        }
        let lock_path = format!("{path}-lock");
        Ok(Self { client, path, period, lock: Lock::new(client, &lock_path)? })
    }

    /// Waits until this process holds the lock, and has recorded an attempt.
    async fn next_turn(&self, mut kept_guard: Option<Arc<LockGuard>>) -> Result<(Turn, Begun), Error> {
        loop {
            let guard = match kept_guard.take() {
                Some(guard) => guard,
                None => acquire(self.client, &self.lock).await?,
            };
            let Ok(begun) = guard.run(self.begin_when_due(&guard)).await else { continue };
            let begun = begun?;
            let Attempt { start, number, last_done, .. } = begun.attempt;
            let missed = begun.attempt.missed_periods(self.period.as_secs());
            if number == 1 && missed > 0 {
                Report::PeriodsMissed(missed).emit(self.client, self.path);
            }
            let time = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
            return Ok((Turn { start: time(start), attempt: number, last_done: last_done.map(time), guard }, begun));
        }
    }

    async fn begin_when_due(&self, guard: &LockGuard) -> Result<Begun, Error> {
        let mut backoff = Backoff::SHORT;
        let mut last_sent = None;
        loop {
            match self.begin_or_sleep(guard, &mut last_sent).await {
                Ok(Some(begun)) => return Ok(begun),
                Ok(None) => {}
                Err(error) if is_retryable(&error) => backoff.wait(self.client).await?,
                Err(error) => return Err(error.into_single()),
            }
        }
    }

    /// Records an attempt if one is due. Otherwise sleeps, and returns `None`. `last_sent` is the
    /// attempt that an earlier call has tried to record.
    async fn begin_or_sleep(&self, guard: &LockGuard, last_sent: &mut Option<Attempt>) -> Result<Option<Begun>, Error> {
        let (data, stat) = match self.client.get_data(self.path).await {
            Err(error) if error.is_server_code(ErrorCode::NoNode) => {
                // Through the background client, which has no request timeout.
                return ensure_path(&self.client.for_background(), self.path, None).await.map(|()| None);
            }
            read => read?,
        };
        let not_a_record = || ErrorKind::NotAValue("the node is not the record of a periodic job".into());
        let record = Record::parse(&data).ok_or_else(not_a_record)?;
        // Writing the same data reads the servers' clock, and proves that the record is the latest.
        let stat = write(self.client, guard, self.path, &data, stat.version).await?;
        if let Some(attempt) = last_sent.filter(|attempt| record == Record::Begun(*attempt)) {
            // Only the reply was lost.
            return Ok(Some(Begun { attempt, version: stat.version }));
        }
        let now = Duration::from_millis(u64::try_from(stat.mtime).unwrap_or(0));
        match record.next_step(now.as_secs(), self.period.as_secs(), guard.fencing_token().0) {
            JobStep::Begin(attempt) => {
                *last_sent = Some(attempt);
                let data = Record::Begun(attempt).to_string();
                let stat = write(self.client, guard, self.path, data.as_bytes(), stat.version).await?;
                Ok(Some(Begun { attempt, version: stat.version }))
            }
            JobStep::WaitUntil(due) => {
                if let Some(start) = record.start().filter(|start| *start > now.as_secs()) {
                    Report::ClockBehindJob { seconds: start - now.as_secs() }.emit(self.client, self.path);
                }
                self.client.sleep((Duration::from_secs(due) - now).min(LONGEST_SLEEP)).await?;
                Ok(None)
            }
        }
    }

    /// Runs the job, and records or reports its outcome. Returns whether it has succeeded.
    async fn run_attempt(
        &self,
        turn: &Turn,
        begun: Begun,
        job: impl Future<Output = Result<(), String>>,
    ) -> Result<bool, Error> {
        // Logs an attempt that is dropped without an outcome.
        let cancellation = DropGuard::new((), |()| Report::JobCancelled.emit(self.client, self.path));
        let work = async {
            first! {
                result = job => result?,
                () = self.warn_of_overruns() => {},
            }
            // Inside `run`, because a `close` in another thread waits for this step.
            Ok(Recording::start(&turn.guard, |client, guard| mark_done(client, guard, self.path.into(), begun)))
        };
        let outcome = turn.guard.run(work).await.unwrap_or_else(|loss| Err(loss.to_string()));
        match outcome {
            Ok(recording) => {
                DropGuard::dismiss(cancellation);
                recording.result(self.client).await
            }
            Err(_) if self.client.was_closed() => Ok(false),
            Err(why) => {
                DropGuard::dismiss(cancellation);
                Report::JobFailed { attempt: turn.attempt, why }.emit(self.client, self.path);
                // A closure that outlives a time limit keeps the lock, so no process can retry.
                first! {
                    () = turn.guard.wait_for_closures() => {},
                    _ = turn.guard.wait_for_loss_unlogged() => {},
                    () = self.warn_of_overruns() => {},
                }
                Ok(false)
            }
        }
    }

    /// Never completes.
    async fn warn_of_overruns(&self) {
        while self.client.sleep(self.period).await.is_ok() {
            Report::JobOverruns.emit(self.client, self.path);
        }
        pending().await
    }
}

/// Sets the record at `version`, if the lock is still held.
async fn write(client: &Client, guard: &LockGuard, path: &str, data: &[u8], version: i32) -> Result<Stat, Error> {
    match fenced(client, guard).set_data(path, data, version).await?.pop() {
        Some(OpResult::DataSet(stat)) => Ok(stat),
        _ => unreachable!("the client checks that a multi's results match its operations"),
    }
}

/// Records that the period has succeeded, unless the record has moved on.
async fn mark_done(client: Background, guard: Arc<LockGuard>, path: String, begun: Begun) -> Result<bool, Error> {
    let start = begun.attempt.start;
    let done = Record::Done(start).to_string();
    if write(&client, &guard, &path, done.as_bytes(), begun.version).await.is_ok() {
        return Ok(true);
    }
    // The success also counts if the lock has passed on, so this is not fenced.
    retry(&client, || async {
        let (data, stat) = match sync_then_read(client.sync(&path), client.get_data(&path)).await {
            Err(error) if error.is_server_code(ErrorCode::NoNode) => return Ok(true),
            read => read?,
        };
        if matches!(Record::parse(&data), Some(Record::Begun(last)) if last.start == start) {
            client.set_data(&path, &done).version(stat.version).await?;
        }
        Ok(true)
    })
    .await
}
