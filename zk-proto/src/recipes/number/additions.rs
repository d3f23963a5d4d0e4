//! Combines the additions of one client to one number into one write.
//!
//! Callers put their additions into the number's [`Line`]. A background task, the [`Writer`], reads
//! the node, and writes the sum of all that are in the line by then: a batch. It does so by one
//! [`Update`](super::Update), so conflicts, lost replies and refusals are those of a single change,
//! and its outcome is that of each addition. No caller does the work for others, so a future that
//! is dropped or not polled delays no other.
//!
//! * Each attempt takes all additions that wait. Only if the policy counts attempts, a retry takes
//!   no new ones, so that each addition gets all of its own.
//! * The writer has no deadline. An addition that times out or is dropped leaves the line, and with
//!   that every later sum.
//! * An addition that is out of range is left out of the sum, and fails alone.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Poll, Waker},
};

use super::{AtomicNumber, Counted, NumberError};
use crate::{
    client::Error,
    recipes::{
        support::{
            futures::first,
            observable::{Publisher, Status, promise},
        },
        update::{Change, Found, Outcome, Reason},
    },
};

/// The result of an addition. `None` if nothing was written, and the caller has to add alone.
type Verdict = Option<Result<Outcome<Counted>, NumberError>>;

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
    /// The additions with a lower id are in a write that may be applied.
    in_doubt_until: u64,
    /// Woken when the last addition leaves.
    writer: Option<Waker>,
}

struct Addition {
    delta: i64,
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
pub(super) async fn add(number: &AtomicNumber, delta: i64) -> Verdict {
    let (publisher, verdict) = promise(None);
    let place = Place::take(number, Addition { delta, verdict: publisher })?;
    let mut verdict = pin!(verdict.find(Clone::clone));
    let Some(limit) = number.update.time_limit() else { return verdict.await };
    let error = match number.update.client().timeout(limit, verdict.as_mut()).await {
        Ok(verdict) => return verdict,
        Err(error) => error,
    };
    match (place.leave(), error) {
        (Left::TooLate, _) => verdict.await,
        (Left::InDoubt, _) => Some(Ok(Outcome::Unknown)),
        (Left::NotApplied, Error::TimedOut { .. }) => Some(Ok(Outcome::NotApplied(Reason::GaveUp))),
        (Left::NotApplied, ended) => Some(Err(ended.into())),
    }
}

/// What is known of an addition that leaves its line.
enum Left {
    NotApplied,
    InDoubt,
    /// The writer has taken it out, and is about to publish its verdict.
    TooLate,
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
            let new_line =
                || Line { number: number.clone(), additions: BTreeMap::new(), in_doubt_until: 0, writer: None };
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

    fn leave(&self) -> Left {
        let mut state = self.lines.lock();
        let Some(line) = state.lines.get_mut(&self.path) else { return Left::TooLate };
        let Some(_addition) = line.additions.remove(&self.id) else { return Left::TooLate };
        let left = if self.id < line.in_doubt_until { Left::InDoubt } else { Left::NotApplied };
        let writer = line.writer.take_if(|_| line.additions.is_empty());
        // The addition's `Drop` also wakes a task, so both happen outside the mutex.
        drop(state);
        writer.into_iter().for_each(Waker::wake);
        left
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.leave();
    }
}

/// The additions that one update writes.
#[derive(Default)]
struct Batch {
    /// The additions with a lower id belong to it.
    end: u64,
    /// What the latest sum makes of each addition.
    counts: BTreeMap<u64, Result<Counted, NumberError>>,
    has_sum: bool,
}

impl Batch {
    /// Returns the change that applies the batch to the node that was found.
    fn sum(&mut self, state: &mut State, path: &str, found: Option<&Found>) -> Change {
        let Some(line) = state.lines.get_mut(path) else { return Change::None };
        let AtomicNumber { update, layout } = &line.number;
        if !std::mem::replace(&mut self.has_sum, true) || !update.counts_attempts() {
            self.end = state.next_id;
        }
        self.counts.clear();
        let mut number = layout.read_node(found);
        let mut change = Change::None;
        for (&id, addition) in line.additions.range(..self.end) {
            let counted = number.clone().and_then(|before| {
                let after = before.checked_add(addition.delta).ok_or(NumberError::Overflow)?;
                change = Change::Set(layout.write(after).ok_or(NumberError::Overflow)?);
                number = Ok(after);
                line.in_doubt_until = line.in_doubt_until.max(id + 1);
                Ok(Counted { before, after })
            });
            self.counts.insert(id, counted);
        }
        change
    }

    /// Returns what the result of the update means for one addition.
    fn verdict<T>(&self, id: u64, result: &Result<Outcome<T>, Error>) -> Verdict {
        Some(match result {
            // The update is declined if each addition fails.
            Ok(Outcome::Applied(_) | Outcome::NotApplied(Reason::Declined)) => {
                self.counts.get(&id)?.clone().map(Outcome::Applied)
            }
            Ok(Outcome::NotApplied(reason)) => Ok(Outcome::NotApplied(*reason)),
            Ok(Outcome::Unknown) => Ok(Outcome::Unknown),
            Err(error) => Err(error.clone().into()),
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
            let sum = |found: Option<&Found>| batch.sum(&mut lines.lock(), path, found);
            let not_applied = || _ = lines.lock().lines.get_mut(path).map(|line| line.in_doubt_until = 0);
            let update = number.update.run_without_deadline(sum, &not_applied);
            let result = first! {
                result = update => result,
                () = abandoned(lines, path) => continue,
            };
            for (id, addition) in self.take_batch() {
                addition.conclude(self.batch.verdict(id, &result));
            }
        }
    }

    /// Begins a batch with the additions that wait. If there are none, removes the line and returns
    /// false.
    fn begin_batch(&mut self) -> bool {
        let mut state = self.lines.lock();
        self.batch = Batch { end: state.next_id, ..Batch::default() };
        self.is_done = state.lines.get(&self.path).is_none_or(|line| line.additions.is_empty());
        if self.is_done {
            state.lines.remove(&self.path);
        }
        !self.is_done
    }

    /// Removes the additions of the batch from the line.
    fn take_batch(&self) -> BTreeMap<u64, Addition> {
        let mut state = self.lines.lock();
        let Some(line) = state.lines.get_mut(&self.path) else { return BTreeMap::new() };
        let later = line.additions.split_off(&self.batch.end);
        std::mem::replace(&mut line.additions, later)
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
            addition.conclude((id < line.in_doubt_until).then_some(Ok(Outcome::Unknown)));
        }
    }
}

impl Addition {
    /// Wakes the caller. Not under the mutex of the lines, because a waker may add again.
    fn conclude(self, verdict: Verdict) {
        self.verdict.with(|slot| *slot = Some(verdict));
    }
}

/// Waits until all additions of a line have left.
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
