//! Combines the additions of one client to one number into one write.
//!
//! Callers put their additions into the number's [`Line`]. A background task, the [`Writer`], reads
//! the node, and writes the sum of all that are in the line by then: a batch. It does so by one
//! [`Update`](super::Update), so conflicts, lost replies and refusals are those of a single change,
//! and its outcome is that of each addition. No caller does the work for others, so a future that
//! is dropped or not polled delays no other.
//!
//! * A batch takes no more additions once its first sum is computed. So a retry, which may repeat a
//!   write that was applied, counts against the same additions as the first attempt.
//! * A batch has the deadline of its first addition, so no caller waits beyond its own. If that
//!   passes and nothing was written, additions with time left stay in the line.
//! * A dropped addition leaves the line, and with that every later sum.
//! * If the node contains no number, or any partial sum is out of range, the writer writes nothing
//!   and returns the batch. Each caller then adds alone, and gets the result that is its own.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Poll, Waker},
};

use super::{
    super::{
        futures::{Either, select},
        observable::{Publisher, Status, promise},
        update::{Change, Found, Outcome, Reason},
    },
    AtomicNumber, Counted,
};
use crate::{Instant, client::Error};

/// Deadlines in a batch differ by at most this part of the time limit. An addition that has most of
/// its time left must not get an unknown outcome because another one has none.
const DEADLINE_SPREAD: u32 = 8;

/// The result of an addition. `None` if nothing was written, and the caller has to add alone.
type Verdict = Option<Result<Outcome<Counted>, Error>>;

/// The lines of one client.
#[derive(Default)]
struct Lines(Mutex<State>);

#[derive(Default)]
struct State {
    /// By the path on the server. A line is here as long as its writer runs.
    lines: BTreeMap<Arc<str>, Line>,
    /// The id of the next addition, in any line.
    next_id: u64,
}

/// The additions to one number that have no verdict yet.
struct Line {
    /// The handle with the settings that all of them share.
    number: AtomicNumber,
    /// By id, which is the order of arrival.
    additions: BTreeMap<u64, Addition>,
    /// Woken when the last addition is dropped.
    writer: Option<Waker>,
}

struct Addition {
    delta: i64,
    deadline: Option<Instant>,
    verdict: Publisher<Option<Verdict>>,
}

impl Status for Option<Verdict> {
    fn end(&mut self) {
        self.get_or_insert(Some(Ok(Outcome::Unknown)));
    }
}

impl Lines {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Adds `delta` together with the client's other additions. Returns `None` without a change if the
/// caller has to add alone.
pub(super) async fn add(number: &AtomicNumber, delta: i64, deadline: Option<Instant>) -> Verdict {
    let (publisher, verdict) = promise(None);
    let _place = Place::take(number, Addition { delta, deadline, verdict: publisher })?;
    verdict.find(Clone::clone).await
}

/// The place of an addition in its line. Dropping it withdraws the addition.
struct Place {
    lines: Arc<Lines>,
    path: Arc<str>,
    id: u64,
}

impl Place {
    /// Joins the number's line, and starts a writer if the line is new. `None` if the additions in
    /// it have other settings.
    fn take(number: &AtomicNumber, addition: Addition) -> Option<Self> {
        let client = number.update.client();
        let lines = client.shared_value::<Lines>();
        let path: Arc<str> = client.root().to_server(number.path()).into();
        let (id, is_new) = {
            let mut state = lines.lock();
            let id = state.next_id;
            state.next_id += 1;
            let is_new = !state.lines.contains_key(&path);
            let new_line = || Line { number: number.clone(), additions: BTreeMap::new(), writer: None };
            let line = state.lines.entry(path.clone()).or_insert_with(new_line);
            if line.number.layout != number.layout || !line.number.update.writes_like(&number.update) {
                return None;
            }
            line.additions.insert(id, addition);
            (id, is_new)
        };
        if is_new {
            let writer = Writer { lines: lines.clone(), path: path.clone(), batch: Batch::default(), is_done: false };
            // The writer uses the caller's client, so that closing it refuses further additions.
            client.spawn(|_| writer.run(number.clone()));
        }
        Some(Self { lines, path, id })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        // Both wake a task, so they leave the mutex first.
        let removed = self.lines.lock().lines.get_mut(&self.path).and_then(|line| {
            let addition = line.additions.remove(&self.id)?;
            Some((addition, line.writer.take_if(|_| line.additions.is_empty())))
        });
        if let Some((_addition, Some(writer))) = removed {
            writer.wake();
        }
    }
}

/// The additions that one update writes.
#[derive(Default)]
struct Batch {
    /// The additions with a lower id belong to it.
    end: u64,
    deadline: Option<Instant>,
    /// Whether a sum was computed, and perhaps written.
    is_closed: bool,
    /// What the latest sum makes of each addition.
    counts: BTreeMap<u64, Counted>,
}

impl Batch {
    /// Returns the change that applies the batch to the node that was found. `None` if there is
    /// nothing to write.
    fn sum(&mut self, state: &State, path: &str, found: Option<&Found>) -> Option<Change> {
        let Line { number: AtomicNumber { update, layout }, additions, .. } = state.lines.get(path)?;
        if !self.is_closed {
            let latest = self.deadline.zip(update.time_limit()).map(|(first, limit)| first + limit / DEADLINE_SPREAD);
            let too_late = additions.iter().find(|(_, addition)| addition.deadline > latest);
            self.end = too_late.map_or(state.next_id, |(&id, _)| id);
            self.is_closed = true;
        }
        self.counts.clear();
        let mut before = found.map_or(Some(0), |found| layout.read(&found.data))?;
        let mut change = None;
        for (&id, addition) in additions.range(..self.end) {
            let after = before.checked_add(addition.delta)?;
            change = Some(Change::Set(layout.write(after)?));
            self.counts.insert(id, Counted { before, after });
            before = after;
        }
        change
    }

    /// Returns what the result of the update means for one addition.
    fn verdict<T>(&self, id: u64, result: &Result<Outcome<T>, Error>) -> Verdict {
        Some(match result {
            Ok(Outcome::Applied(_)) => Ok(Outcome::Applied(*self.counts.get(&id)?)),
            Ok(Outcome::NotApplied(Reason::Declined)) => return None,
            Ok(Outcome::NotApplied(reason)) => Ok(Outcome::NotApplied(*reason)),
            Ok(Outcome::Unknown) => Ok(Outcome::Unknown),
            Err(error) => Err(error.clone()),
        })
    }
}

/// The background task of a line.
struct Writer {
    lines: Arc<Lines>,
    path: Arc<str>,
    batch: Batch,
    /// Whether it has removed its line. A line at its path is another writer's then.
    is_done: bool,
}

impl Writer {
    /// Writes one batch after another, until the line is empty.
    async fn run(mut self, number: AtomicNumber) {
        while self.begin_batch() {
            let Self { lines, path, batch, .. } = &mut self;
            let update = number.update.until(batch.deadline);
            let sum = |found: Option<&Found>| batch.sum(&lines.lock(), path, found).unwrap_or(Change::None);
            let result = match select(pin!(update.run(sum)), pin!(abandoned(lines, path))).await {
                Either::First(result) => result,
                Either::Second(()) => continue,
            };
            let now = update.client().driver_time();
            let is_timed_out =
                result == Ok(Outcome::NotApplied(Reason::GaveUp)) && self.batch.deadline.is_some_and(|end| end <= now);
            for (id, addition) in self.take_batch(|addition| is_timed_out && addition.deadline > Some(now)) {
                addition.conclude(self.batch.verdict(id, &result));
            }
        }
    }

    /// Begins a batch with the additions that wait. If there are none, removes the line and returns
    /// false.
    fn begin_batch(&mut self) -> bool {
        let mut state = self.lines.lock();
        let first = state.lines.get(&self.path).and_then(|line| line.additions.values().next());
        self.batch = Batch { end: state.next_id, deadline: first.and_then(|first| first.deadline), ..Batch::default() };
        self.is_done = first.is_none();
        if self.is_done {
            state.lines.remove(&self.path);
        }
        !self.is_done
    }

    /// Removes the additions of the batch from the line, except for those that stay.
    fn take_batch(&self, stays: impl Fn(&Addition) -> bool) -> BTreeMap<u64, Addition> {
        let mut state = self.lines.lock();
        let Some(line) = state.lines.get_mut(&self.path) else { return BTreeMap::new() };
        let all = std::mem::take(&mut line.additions).into_iter();
        let (taken, rest) = all.partition(|(id, addition)| *id < self.batch.end && !stays(addition));
        line.additions = rest;
        taken
    }
}

/// The driver drops its tasks when the client ends.
impl Drop for Writer {
    fn drop(&mut self) {
        if self.is_done {
            return;
        }
        let Some(line) = self.lines.lock().lines.remove(&self.path) else { return };
        for (id, addition) in line.additions {
            let may_be_written = self.batch.is_closed && id < self.batch.end;
            addition.conclude(may_be_written.then_some(Ok(Outcome::Unknown)));
        }
    }
}

impl Addition {
    /// Wakes the caller. Not under the mutex of the lines, because a waker may add again.
    fn conclude(self, verdict: Verdict) {
        self.verdict.with(|slot| *slot = Some(verdict));
    }
}

/// Waits until all additions of a line were dropped.
async fn abandoned(lines: &Lines, path: &str) {
    poll_fn(|cx| match lines.lock().lines.get_mut(path) {
        Some(line) if !line.additions.is_empty() => {
            line.writer = Some(cx.waker().clone());
            Poll::Pending
        }
        Some(_) | None => Poll::Ready(()),
    })
    .await;
}
