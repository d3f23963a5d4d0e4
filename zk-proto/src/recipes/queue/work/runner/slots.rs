//! Keeps the slots of a runner supplied with jobs, and stores their results.
//!
//! One search finds entries for all free slots. Each entry then passes four stages:
//!
//! 1. It is read, because a counted claim writes its data back.
//! 2. It is claimed, as soon as a slot is free.
//! 3. Its handler runs.
//! 4. It is settled: deleted, delayed or diverted.
//!
//! Only stages 2 and 3 use the slot. So while jobs are short, each round trip carries the ack of one
//! job, the claim of the next, and the read of a third.

use core::{
    task::{Context, Poll},
    time::Duration,
};
use std::{collections::VecDeque, sync::Arc};

use futures_util::stream::{FuturesUnordered, StreamExt};

use super::{
    super::{
        Delivery,
        choice::{Candidate, FreeEntries, Reservation, Source},
        choose::Wanted,
        finish::{Disposition, Settled},
        later::{Schedule, mover::NextDue},
        raw::RawQueue,
    },
    health::Health,
    job::{JobError, Retry, RunningJob},
    retry::DEFAULT_ATTEMPTS,
};
use crate::{
    Instant,
    client::{Error, ErrorKind, Sleep},
    code::ErrorCode,
    path,
    recipes::{
        queue::entries::failed::{MAX_FAILED_ENTRIES, RETRY_AFTER, is_caused_by_entry},
        reporting::report::Report,
        requests::{
            backoff::Backoff,
            session::{ErrorClass, client_ended_error, wait_until_cut_off},
        },
        tasks::{
            futures::{BoxFuture, FutureExt},
            observable::Observable,
            wakers::Wait,
        },
    },
};

/// A job is short if it takes at most this many round trips. After a longer one, an entry that was
/// read ahead would probably have gone to another worker.
const SHORT_JOB_ROUND_TRIPS: u32 = 4;

/// How long a failing runner leaves each entry to the others. It exceeds their longest back-off.
const FAILING_PAUSE: Duration = Duration::from_secs(1);

/// A failure that uses no attempt does not raise the job's back-off. So that grows with the time for
/// which the runner has been failing, up to this.
const LONGEST_EXCUSED_BACKOFF: Duration = Duration::from_mins(1);

/// A job that ends sooner needs no watch on its claim. Its ack is still safe, as claims are counted.
const WATCH_DELAY: Duration = Duration::from_millis(100);

impl RawQueue {
    /// Returns the queue of a runner, which shares no state with other handles.
    pub(super) fn for_runner(&self) -> Self {
        let mut queue = self.clone().with_layout(self.layout, self.store.name_format);
        queue.max_claims.get_or_insert(DEFAULT_ATTEMPTS);
        queue.watch_delay = WATCH_DELAY;
        // After each long job, the runner would otherwise list the whole backlog again.
        queue.store.list_cache.keep_while_unused();
        queue
    }
}

pub(super) enum RunnerStep {
    Run(Arc<RunningJob>),
    End(Result<(), Error>),
}

enum Event {
    Found(Result<Option<FreeEntries>, Error>),
    /// The result says whether the entry exists.
    Read(Candidate, Result<bool, Error>),
    Claimed {
        candidate: Candidate,
        sent_at: Instant,
        result: Result<Option<Box<Delivery>>, Error>,
    },
    Settled {
        job: Arc<RunningJob>,
        has_healthy_peer: Option<bool>,
        result: Result<Settled, Error>,
    },
    /// A refused item may be tried again.
    SkipEnded,
    Failed(Error),
    /// The runner is stopping, and no server answers.
    CutOff,
}

type Futures<'a> = FuturesUnordered<BoxFuture<'a, Event>>;

pub(super) struct Slots<'a> {
    queue: &'a RawQueue,
    concurrency: usize,
    search: Search<'a>,
    reads: Futures<'a>,
    /// The entries that were read, and wait for a slot.
    ready: VecDeque<Candidate>,
    claims: Futures<'a>,
    running: usize,
    settles: Futures<'static>,
    /// Holds the reservations of refused items.
    skips: Futures<'a>,
    /// The wait for `close`, the mover and the node in `workers`. After a stop, the wait for an outage.
    duties: Futures<'a>,
    pace: Pace,
    health: Arc<Health>,
    list_events: Option<Wait>,
    /// The result to return. Set once the runner is stopping.
    end: Option<Result<(), Error>>,
}

struct Search<'a> {
    running: Option<BoxFuture<'a, Event>>,
    /// Whether the last search has left no free entry, so that the next one must wait for one.
    is_exhausted: bool,
    has_cached_list: bool,
    backoff: Backoff,
    /// Delays the next search after an error.
    pause: Option<Sleep>,
}

/// What the latest jobs have shown.
#[derive(Default)]
struct Pace {
    round_trip: Duration,
    are_jobs_short: bool,
    failures_in_a_row: u32,
    failing_since: Option<Instant>,
    /// Whether this runner is failing while another is not.
    is_yielding: bool,
}

impl<'a> Slots<'a> {
    pub(super) fn new(queue: &'a RawQueue, concurrency: usize) -> Result<Self, Error> {
        let schedule = Schedule::required(&queue.store)?;
        let client = &queue.store.client;
        let health = Health::new(queue);
        let advertised = health.clone();
        let duties: [BoxFuture<'a, Event>; 3] = [
            // `close` waits for blocking jobs, and would cancel each new one meanwhile.
            Box::pin(client.wait_for_close_request().map(|()| Event::Failed(client_ended_error(client)))),
            Box::pin(async move { Event::Failed(advertised.advertise().await) }),
            Box::pin(async move { Event::Failed(schedule.move_when_due(&Observable::new(NextDue::Unknown)).await) }),
        ];
        Ok(Self {
            queue,
            concurrency,
            search: Search {
                running: None,
                is_exhausted: true,
                has_cached_list: false,
                backoff: Backoff::THROTTLED,
                pause: None,
            },
            reads: Futures::new(),
            ready: VecDeque::new(),
            claims: Futures::new(),
            running: 0,
            settles: Futures::new(),
            skips: Futures::new(),
            duties: Futures::from_iter(duties),
            pace: Pace::default(),
            health,
            list_events: None,
            end: None,
        })
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.end.is_some()
    }

    /// Starts no further claim. One that is in flight has used an attempt, so its job still runs.
    pub(super) fn stop(&mut self) {
        self.end = Some(Ok(()));
        self.search.running = None;
        self.reads.clear();
        self.ready.clear();
        self.skips.clear();
        self.duties.clear();
        self.queue.store.list_cache.drop_cached_list();
    }

    fn fail(&mut self, error: Error) {
        if !matches!(self.end, Some(Err(_))) {
            self.stop();
            self.end = Some(Err(error));
        }
    }

    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<RunnerStep> {
        self.queue.store.list_cache.apply_events(&mut self.list_events, cx);
        loop {
            match self.next_event(cx) {
                Some(event) => {
                    if let Some(job) = self.handle_event(event) {
                        return Poll::Ready(RunnerStep::Run(job));
                    }
                }
                None if self.is_stopping() && self.running == 0 => {
                    if self.claims.is_empty() && self.settles.is_empty() {
                        return Poll::Ready(RunnerStep::End(self.end.clone().unwrap_or(Ok(()))));
                    }
                    if !self.duties.is_empty() {
                        return Poll::Pending;
                    }
                    self.duties.push(Box::pin(wait_until_cut_off(&self.queue.store.client).map(|()| Event::CutOff)));
                }
                None if !self.is_stopping() && (self.start_claims() || self.start_search()) => {}
                None => return Poll::Pending,
            }
        }
    }

    /// Polls the stages from the last to the first, so that an ack is sent before the next claim.
    fn next_event(&mut self, cx: &mut Context<'_>) -> Option<Event> {
        let next = |futures: &mut Futures<'_>, cx: &mut Context<'_>| match futures.poll_next_unpin(cx) {
            Poll::Ready(event) => event,
            Poll::Pending => None,
        };
        next(&mut self.settles, cx)
            .or_else(|| next(&mut self.claims, cx))
            .or_else(|| next(&mut self.reads, cx))
            .or_else(|| next(&mut self.skips, cx))
            .or_else(|| next(&mut self.duties, cx))
            .or_else(|| match self.search.running.as_mut()?.poll_unpin(cx) {
                Poll::Ready(event) => Some(event),
                Poll::Pending => None,
            })
    }

    fn handle_event(&mut self, event: Event) -> Option<Arc<RunningJob>> {
        match event {
            Event::Found(found) => self.handle_found(found),
            Event::Read(candidate, Ok(true)) => self.ready.push_back(candidate),
            Event::Read(_, Ok(false)) => {}
            Event::Claimed { sent_at, result: Ok(delivery), .. } => return self.handle_claim(sent_at, delivery),
            Event::Read(candidate, Err(error)) | Event::Claimed { candidate, result: Err(error), .. } => {
                let is_item_at_fault = is_caused_by_entry(&error, &self.queue.store.child_path(candidate.name()));
                self.handle_error(error, is_item_at_fault.then_some(candidate.reservation));
            }
            Event::Settled { job, has_healthy_peer, result } => self.handle_settled(&job, has_healthy_peer, result),
            Event::SkipEnded => self.search.running = None,
            Event::Failed(error) => self.fail(error),
            Event::CutOff => {
                self.claims.clear();
                self.settle_in_background();
            }
        }
        None
    }

    /// Returns for how many more entries the runner has room.
    fn room(&self) -> usize {
        let reads_ahead = self.pace.are_jobs_short && self.search.has_cached_list && !self.pace.is_yielding;
        let capacity = if reads_ahead { self.concurrency.saturating_mul(2) } else { self.concurrency };
        capacity.saturating_sub(self.unclaimed() + self.running)
    }

    fn unclaimed(&self) -> usize {
        self.reads.len() + self.ready.len() + self.claims.len()
    }

    fn start_search(&mut self) -> bool {
        // No event reports the end of an attempt that has claimed nothing. So a search must not
        // begin to wait before then.
        let must_wait = self.search.is_exhausted;
        if self.search.running.is_some() || self.room() == 0 || (must_wait && self.unclaimed() > 0) {
            return false;
        }
        let queue = self.queue;
        let pause = self.search.pause.take();
        let wanted = Wanted::Many(self.concurrency.saturating_mul(2));
        let search = async move {
            if let Some(pause) = pause {
                pause.await?;
            }
            if must_wait { queue.wait_for_free_entries(wanted).await } else { queue.find_free(wanted).await }
        };
        self.search.running = Some(Box::pin(search.map(Event::Found)));
        true
    }

    fn handle_found(&mut self, found: Result<Option<FreeEntries>, Error>) {
        self.search.running = None;
        self.search.is_exhausted = true;
        let mut free = match found {
            Ok(Some(free)) => free,
            Ok(None) => return,
            Err(error) => return self.handle_error(error, None),
        };
        self.search.has_cached_list = free.source != Source::BothLists;
        let queue = self.queue;
        while self.room() > 0
            && let Some(mut candidate) = free.pick(queue)
        {
            let pause = self.pace.is_yielding.then(|| queue.store.client.sleep(FAILING_PAUSE));
            self.reads.push(Box::pin(async move {
                if let Some(pause) = pause {
                    // If the client has ended, the read fails too.
                    _ = pause.await;
                }
                let exists = queue.read_for_count(&mut candidate).await;
                Event::Read(candidate, exists)
            }));
        }
        self.search.is_exhausted = free.names.is_empty();
    }

    fn start_claims(&mut self) -> bool {
        let queue = self.queue;
        let before = self.claims.len();
        // A job keeps its claim until it is settled, so slow writes must slow the runner.
        while self.claims.len() + self.running < self.concurrency
            && self.settles.len() <= self.concurrency
            && let Some(mut candidate) = self.ready.pop_front()
        {
            if queue.store.list_cache.has_entry(candidate.name()) == Some(false) {
                queue.worker.choice.note_loss(&candidate);
                continue;
            }
            if queue.is_overtaken(&candidate) == Some(true) {
                continue;
            }
            let sent_at = queue.store.client.driver_time();
            self.claims.push(Box::pin(async move {
                let result = queue.claim_candidate(&mut candidate).await.map(|delivery| delivery.map(Box::new));
                Event::Claimed { candidate, sent_at, result }
            }));
        }
        self.claims.len() > before
    }

    fn handle_claim(&mut self, sent_at: Instant, delivery: Option<Box<Delivery>>) -> Option<Arc<RunningJob>> {
        let now = self.queue.store.client.driver_time();
        self.pace.round_trip = now.saturating_since(sent_at);
        let mut idle_backoff = self.queue.worker.backoffs.resume();
        let Some(delivery) = delivery else {
            idle_backoff.grow_after_lost_race(self.pace.round_trip);
            return None;
        };
        idle_backoff.reset();
        let job = RunningJob::new(*delivery, now);
        let Some(error) = job.reason_to_skip() else {
            self.running += 1;
            return Some(job);
        };
        self.settles.push(Box::pin(async move {
            let result = job.retry_or_divert(&error, job.attempt() - 1, Duration::ZERO).await;
            Event::Settled { job, has_healthy_peer: None, result }
        }));
        None
    }

    /// Takes a job back from its handler.
    pub(super) fn finish(&mut self, job: Arc<RunningJob>, outcome: Result<(), JobError>) {
        self.running -= 1;
        let duration = self.queue.store.client.driver_time().saturating_since(job.started_at);
        self.pace.are_jobs_short = duration <= self.pace.round_trip * SHORT_JOB_ROUND_TRIPS;
        match outcome {
            Err(error) if error.retry != Retry::Cancelled => {
                job.report_failure(&error);
                if !job.is_acked() {
                    self.handle_failure(job, error);
                }
            }
            // Dropping the job releases its claim. If that is gone, no event wakes the search.
            Err(_) if !job.is_acked() => self.search.running = None,
            Ok(()) | Err(_) => self.handle_success(job),
        }
    }

    fn handle_success(&mut self, job: Arc<RunningJob>) {
        self.pace.failures_in_a_row = 0;
        self.pace.failing_since = None;
        self.pace.is_yielding = false;
        self.health.note_success();
        if !job.is_acked() {
            self.settles.push(Box::pin(async move {
                let result = job.delivery.finish(Disposition::Delete).await;
                Event::Settled { job, has_healthy_peer: None, result }
            }));
        }
    }

    fn handle_failure(&mut self, job: Arc<RunningJob>, error: JobError) {
        // A handler that chooses the retry knows the cause, so this says nothing about the host.
        let is_unexplained = error.retry == Retry::WithBackoff;
        self.pace.failures_in_a_row = self.pace.failures_in_a_row.saturating_add(is_unexplained.into());
        let was_last_attempt = job.attempt() >= job.max_attempts();
        let is_doubtful = is_unexplained && self.health.note_failures(self.pace.failures_in_a_row, was_last_attempt);
        let now = self.queue.store.client.driver_time();
        let failing_for = if is_doubtful {
            now.saturating_since(*self.pace.failing_since.get_or_insert(now))
        } else {
            Duration::ZERO
        };
        let excused_backoff = LONGEST_EXCUSED_BACKOFF.min(failing_for / 2);
        let health = self.health.clone();
        self.settles.push(Box::pin(async move {
            let mut has_healthy_peer = None;
            let result = async {
                if is_doubtful {
                    has_healthy_peer = Some(health.has_healthy_peer().await?);
                }
                match has_healthy_peer {
                    Some(true) => job.retry_or_divert(&error, job.attempt() - 1, excused_backoff).await,
                    Some(false) | None => job.retry_or_divert(&error, job.attempt(), Duration::ZERO).await,
                }
            };
            let result = result.await;
            Event::Settled { job, has_healthy_peer, result }
        }));
    }

    fn handle_settled(&mut self, job: &RunningJob, has_healthy_peer: Option<bool>, result: Result<Settled, Error>) {
        if let Some(has_healthy_peer) = has_healthy_peer {
            self.pace.is_yielding = has_healthy_peer && self.pace.failures_in_a_row > 0;
        }
        if result != Ok(Settled::Done) {
            // The entry may be free, and a waiting search has skipped it as reserved.
            self.search.running = None;
        }
        let Err(error) = result else { return };
        let entry = job.delivery.item().path();
        // The parent's ACL decides about the operations of the transaction.
        let is_parent_at_fault =
            matches!(error.kind(), ErrorKind::Multi(failure) if failure.error == ErrorCode::NoAuth);
        let is_item_at_fault = !is_parent_at_fault && is_caused_by_entry(&error, entry);
        self.handle_error(error, is_item_at_fault.then(|| self.queue.worker.choice.reserve(path::name(entry).into())));
    }

    /// `refused_item` is set if only that item has caused the error.
    fn handle_error(&mut self, error: Error, refused_item: Option<Reservation>) {
        let client = &self.queue.store.client;
        match refused_item {
            Some(item) if self.skips.len() < MAX_FAILED_ENTRIES => {
                Report::ItemSkipped(error).emit(client, &self.queue.store.child_path(item.name()));
                self.skips.push(Box::pin(client.sleep(RETRY_AFTER).map(move |_| {
                    drop(item);
                    Event::SkipEnded
                })));
            }
            None if error.is_transient() || ErrorClass::of(&error) == ErrorClass::SessionOver => {
                if client.ensure_open().is_err() {
                    return self.fail(error);
                }
                self.search.pause = Some(self.search.backoff.wait(client));
            }
            Some(_) | None => self.fail(error),
        }
    }

    /// Dropping these writes would release claims that may have survived, and repeat finished work.
    fn settle_in_background(&mut self) {
        if !self.settles.is_empty() {
            let settles = std::mem::take(&mut self.settles);
            self.queue.store.client.spawn(|_| settles.for_each(async |_| {}));
        }
    }
}

impl Drop for Slots<'_> {
    fn drop(&mut self) {
        self.settle_in_background();
    }
}
