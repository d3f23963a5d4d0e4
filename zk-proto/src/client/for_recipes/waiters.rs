//! Withdraws the waiters of a program that hangs.
//!
//! The standby keeps the session of a blocked runtime alive, and with it every ephemeral node. That
//! includes the nodes of pending calls, such as a waiter's node in a lock's queue. A waiter that is
//! never polled would get the lock, and block all other clients.
//!
//! So during a takeover, the standby also probes each waiter: it wakes the waiter's task, and a poll
//! is the answer. A waiter that another thread polls therefore keeps its place.
//!
//! A waiter that answers after its withdrawal shows that the program is slow rather than hung. If
//! every long stall withdrew its waiters, the program would never get a lock. So from then on, the
//! client waits twice as long for an answer.

use core::{
    fmt, mem,
    pin::Pin,
    task::{Context, Poll, Waker},
};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, TryLockError};

use crate::client::{
    Client,
    state::{
        shared::Shared,
        slots::{Key, Slots},
        standby::PROBES_PER_TIMEOUT,
    },
};

pub(crate) trait Waiter: Send + Sync {
    /// Runs on the standby's thread, outside the client's lock.
    fn handle_probe(&self, probe: Probe);
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Probe {
    /// Counts the probes of this takeover. One last probe, with zero, says that the runtime has
    /// returned.
    since_takeover: u32,
    /// After how many unanswered probes a waiter counts as hung.
    limit: u32,
}

/// The probes that a waiter has missed since its last answer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnansweredProbes {
    in_this_takeover: u32,
    is_hung: bool,
    /// The highest count at which the waiter was hung, or zero.
    longest_hang: u32,
}

impl UnansweredProbes {
    pub(crate) const NONE: Self = Self { in_this_takeover: 0, is_hung: false, longest_hang: 0 };

    pub(crate) fn add(&mut self, probe: Probe) {
        self.in_this_takeover = self.in_this_takeover.saturating_add(1).min(probe.since_takeover);
        // Another waiter may raise the limit, but this one has not returned yet.
        self.is_hung = self.in_this_takeover >= probe.limit || (self.is_hung && probe.since_takeover > 0);
        if self.is_hung {
            self.longest_hang = self.longest_hang.max(self.in_this_takeover);
        }
    }

    pub(crate) fn is_hung(self) -> bool {
        self.is_hung
    }
}

/// The waiters of a client. Boxed, because most clients have none.
#[derive(Default)]
pub(super) struct Waiters(Option<Box<Slots<Arc<dyn Waiter>>>>);

impl fmt::Debug for Waiters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Waiters").finish_non_exhaustive()
    }
}

/// Has the standby probe a waiter, until this is dropped.
pub(crate) struct WaiterRegistration {
    shared: Arc<Shared>,
    key: Key,
}

impl Drop for WaiterRegistration {
    fn drop(&mut self) {
        // The waiter is dropped after the lock is released.
        let _waiter = self.shared.lock().recipes.waiters.0.as_mut().and_then(|waiters| waiters.remove(self.key));
    }
}

impl Shared {
    pub(in crate::client) fn probe_waiters(&self, since_takeover: u32) {
        let waiters =
            Vec::from_iter(self.lock().recipes.waiters.0.iter().flat_map(|waiters| waiters.values().cloned()));
        // After one session timeout, the session would have expired without the standby.
        let limit = PROBES_PER_TIMEOUT.max(self.standby.longest_hang().saturating_mul(2));
        waiters.iter().for_each(|waiter| waiter.handle_probe(Probe { since_takeover, limit }));
    }

    fn handle_answer(&self, missed: UnansweredProbes) {
        if missed.longest_hang > 0 {
            self.standby.record_hang(missed.longest_hang);
        }
    }
}

impl Client {
    pub(crate) fn register_waiter(&self, waiter: Arc<dyn Waiter>) -> WaiterRegistration {
        let shared = self.session_ref.shared.clone();
        let key = shared.lock().recipes.waiters.0.get_or_insert_default().insert(waiter);
        WaiterRegistration { shared, key }
    }

    /// Notes that the program has run a waiter, after it `missed` these probes.
    pub(crate) fn handle_probe_answer(&self, missed: UnansweredProbes) {
        self.session_ref.shared.handle_answer(missed);
    }

    /// Runs `call`, which deletes its nodes when it is dropped. If the caller hangs, the standby
    /// drops it. The result is then `None`, and the caller should start again.
    pub(crate) fn unless_hung<T: 'static>(&self, call: impl Future<Output = T> + Send + 'static) -> UnlessHung<T> {
        let state = CallState { future: Some(Box::pin(call)), waker: None, unanswered: UnansweredProbes::NONE };
        let call = Arc::new(SharedCall(Mutex::new(state)));
        UnlessHung { registration: self.register_waiter(call.clone()), call }
    }
}

/// The future of [`Client::unless_hung`].
pub(crate) struct UnlessHung<T> {
    call: Arc<SharedCall<T>>,
    registration: WaiterRegistration,
}

/// Locked during a poll. Futures and wakers are dropped after the release, because the last waker
/// of a task can drop that task.
struct SharedCall<T>(Mutex<CallState<T>>);

struct CallState<T> {
    future: Option<Pin<Box<dyn Future<Output = T> + Send>>>,
    waker: Option<Waker>,
    unanswered: UnansweredProbes,
}

impl<T> SharedCall<T> {
    fn lock(&self) -> MutexGuard<'_, CallState<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Waiter for SharedCall<T> {
    fn handle_probe(&self, probe: Probe) {
        let mut state = match self.0.try_lock() {
            Ok(state) => state,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            // The caller is polling it right now.
            Err(TryLockError::WouldBlock) => return,
        };
        state.unanswered.add(probe);
        let withdrawn = if state.unanswered.is_hung() { state.future.take() } else { None };
        let waker = state.waker.take();
        drop(state);
        drop(withdrawn);
        waker.into_iter().for_each(Waker::wake);
    }
}

impl<T> Future for UnlessHung<T> {
    type Output = Option<T>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        let mut state = self.call.lock();
        self.registration.shared.handle_answer(mem::replace(&mut state.unanswered, UnansweredProbes::NONE));
        let Some(future) = &mut state.future else { return Poll::Ready(None) };
        let polled = future.as_mut().poll(cx);
        if polled.is_pending() && !state.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            let replaced = state.waker.replace(cx.waker().clone());
            drop(state);
            drop(replaced);
        }
        polled.map(Some)
    }
}

impl<T> Drop for UnlessHung<T> {
    fn drop(&mut self) {
        // A probe may hold another reference, but the call must be cancelled now.
        let _future = self.call.lock().future.take();
    }
}
