//! Lets the waiting calls of one client share one contender for a semaphore's internal lock.
//!
//! A turn at that lock takes several round trips, however many leases are free. If each call had its
//! own turn, a peak of calls with a time limit would all reach the lock too late.
//!
//! So the calls wait here, in order. A background task takes the turns, and in each it gets the
//! leases of all calls that fit. The leases go to the calls that are waiting at that point.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    Maximum, Semaphore,
    acquire::{Attempt, Grant},
};
use crate::{
    SessionId,
    client::Error,
    recipes::{
        locks::contention::{ContenderOptions, WaitReason},
        requests::session::{wait_for_close, wait_for_session_end},
        tasks::{background_poll::BackgroundPoll, futures::first, observable::Observable, registry::PerPath},
    },
};

/// What two calls must have in common for a lease of one to serve the other.
#[derive(PartialEq)]
struct Options {
    /// Includes the layout.
    lock: ContenderOptions,
    max: Maximum,
    data: Arc<[u8]>,
}

/// The calls that wait. Clones share them.
#[derive(Clone)]
pub(super) struct WaitingCalls {
    /// Only the task waits for its changes.
    waiting: Observable<WaitList>,
    wait_reason: WaitReason,
}

#[derive(Default)]
struct WaitList {
    calls: BTreeMap<u64, Request>,
    last_number: u64,
    /// Set while a call starts the task, too.
    has_task: bool,
    task: Option<BackgroundPoll<()>>,
}

struct Request {
    count: usize,
    outcome: Outcome,
}

type Outcome = Observable<Option<Result<Attempt, Error>>>;

impl Default for WaitingCalls {
    fn default() -> Self {
        Self { waiting: Observable::new(WaitList::default()), wait_reason: WaitReason::new() }
    }
}

impl Semaphore {
    /// Waits behind the client's earlier calls, for the outcome of a turn.
    pub(super) async fn wait_for_leases(&self, session: SessionId, count: usize) -> Result<Attempt, Error> {
        let call = Call::begin(self, session, count);
        let mut outcome = first! {
            outcome = call.outcome() => outcome?,
            error = wait_for_session_end(&self.lock_queue.client, session) => return Err(error),
        };
        if let Attempt::Granted(grant) = &mut outcome {
            grant.leases.iter_mut().for_each(|lease| lease.set_client(&self.lock_queue.client));
        }
        Ok(outcome)
    }

    /// Returns whether a call of this client waits. The server may have no node for it right now.
    pub(super) fn has_waiting_call(&self, session: SessionId) -> bool {
        PerPath::<_, WaitingCalls>::get(&self.lock_queue.client, &self.path, &self.options(session))
            .is_some_and(|calls| calls.first_count().is_some())
    }

    fn options(&self, session: SessionId) -> Options {
        Options { lock: self.lock_queue.options(session), max: self.max.clone(), data: self.data.clone() }
    }

    /// The task. It runs until the last call drops it, or the client closes.
    async fn take_turns(self, session: SessionId, calls: WaitingCalls) {
        let turns = async {
            loop {
                calls.wait_for_first().await;
                calls.hand_out(self.take_turn(session, &calls).await);
            }
        };
        first! {
            () = wait_for_close(&self.lock_queue.client) => {},
            _ = turns => {},
        }
    }
}

impl WaitingCalls {
    /// Waits until there is a call, and returns how many leases the first one wants.
    pub(super) async fn wait_for_first(&self) -> usize {
        self.waiting.wait_for(WaitList::first_count).await
    }

    /// Waits until the first call wants another number of leases than `count`.
    pub(super) async fn wait_while_first_wants(&self, count: usize) {
        self.waiting.wait_for(|list| (list.first_count() != Some(count)).then_some(())).await;
    }

    /// Returns how many leases the calls at the front want together, as far as they fit into `room`.
    pub(super) fn count_within(&self, room: usize) -> usize {
        self.waiting.with(|list| {
            let sums = list.calls.values().scan(0, |sum, call| {
                *sum += call.count;
                Some(*sum)
            });
            sums.take_while(|sum| *sum <= room).last().unwrap_or(0)
        })
    }

    fn first_count(&self) -> Option<usize> {
        self.waiting.with(|list| list.first_count())
    }

    /// Gives leases to as many calls as they suffice for, and any other outcome to the first call.
    fn hand_out(&self, outcome: Result<Attempt, Error>) {
        let Ok(Attempt::Granted(Grant { leases, max, room })) = outcome else {
            if let Some((_, call)) = self.waiting.with(|list| list.calls.pop_first()) {
                call.finish(outcome);
            }
            return;
        };
        // The client deletes any leases that are left, because their calls were cancelled.
        let mut leases = leases.into_iter();
        while let Some(call) = self.waiting.with(|list| list.pop_if_within(leases.len())) {
            let leases = leases.by_ref().take(call.count).collect();
            call.finish(Ok(Attempt::Granted(Grant { leases, max, room })));
        }
        // The holders are rivals only of a call that does not fit beside them.
        if self.first_count().is_some_and(|count| count > room) {
            self.wait_reason.record();
        } else {
            self.wait_reason.clear();
        }
    }
}

impl WaitList {
    fn first_count(&self) -> Option<usize> {
        self.calls.first_key_value().map(|(_, call)| call.count)
    }

    fn pop_if_within(&mut self, leases: usize) -> Option<Request> {
        self.calls.first_entry().filter(|call| call.get().count <= leases).map(|call| call.remove())
    }
}

impl Request {
    fn finish(self, outcome: Result<Attempt, Error>) {
        self.outcome.update(|slot| slot.replace(outcome).is_none());
    }
}

/// A call's place in the wait list. Dropping it also drops any leases that the call has not taken.
struct Call<'a> {
    semaphore: &'a Semaphore,
    calls: Arc<PerPath<Options, WaitingCalls>>,
    number: u64,
    outcome: Outcome,
    began_connected: bool,
}

impl<'a> Call<'a> {
    fn begin(semaphore: &'a Semaphore, session: SessionId, count: usize) -> Self {
        let client = &semaphore.lock_queue.client;
        let calls = PerPath::<_, WaitingCalls>::get_or_default(client, &semaphore.path, semaphore.options(session));
        let outcome = Observable::new(None);
        let (mut number, mut has_task) = (0, false);
        calls.waiting.update(|list| {
            list.last_number += 1;
            number = list.last_number;
            list.calls.insert(number, Request { count, outcome: outcome.clone() });
            has_task = core::mem::replace(&mut list.has_task, true);
            list.calls.len() == 1
        });
        if !has_task {
            let turns = semaphore.recording(&calls.wait_reason).take_turns(session, WaitingCalls::clone(&calls));
            let task = BackgroundPoll::start(client, Box::pin(turns));
            calls.waiting.with(|list| list.task = Some(task));
        }
        Self { semaphore, calls, number, outcome, began_connected: client.state().is_connected() }
    }

    async fn outcome(&self) -> Result<Attempt, Error> {
        self.outcome.wait_for(|outcome| outcome.as_ref().map(drop)).await;
        self.outcome.with(Option::take).expect("only this call takes it")
    }
}

impl Drop for Call<'_> {
    fn drop(&mut self) {
        let queue = &self.semaphore.lock_queue;
        queue.copy_wait_reason(&self.calls.wait_reason, self.began_connected);
        // Dropped outside the mutex, which deletes its nodes.
        let mut task = None;
        self.calls.waiting.update(|list| {
            let first_count = list.first_count();
            list.calls.remove(&self.number);
            task = list.task.take_if(|_| list.calls.is_empty());
            list.has_task &= task.is_none();
            list.first_count() != first_count
        });
    }
}
