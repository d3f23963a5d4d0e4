//! Withdraws the waiters of a program that hangs.
//!
//! The standby keeps the session of a blocked runtime, and with it every node. A *waiter* owns nodes
//! that the program has not been given, such as a place in a lock's queue. If nothing runs it, it
//! would win and block all other clients.
//!
//! So during a takeover, the standby also probes each waiter: it wakes the waiter's task, and a poll
//! is the answer. A waiter that another thread polls therefore keeps its place.

use core::{
    fmt,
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
    /// Runs on the standby's thread, outside the client's lock. `since_takeover` counts the probes
    /// of this takeover. One last call, with zero, says that the runtime has returned.
    fn handle_probe(&self, since_takeover: u32);
}

/// How many probes of the current takeover a waiter has not answered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnansweredProbes(u32);

impl UnansweredProbes {
    pub(crate) const NONE: Self = Self(0);

    pub(crate) fn add(&mut self, since_takeover: u32) {
        self.0 = self.0.saturating_add(1).min(since_takeover);
    }

    /// Returns whether the session would have expired without the standby.
    pub(crate) fn is_hung(self) -> bool {
        self.0 >= PROBES_PER_TIMEOUT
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
        waiters.iter().for_each(|waiter| waiter.handle_probe(since_takeover));
    }
}

impl Client {
    pub(crate) fn register_waiter(&self, waiter: Arc<dyn Waiter>) -> WaiterRegistration {
        let shared = self.session_ref.shared.clone();
        let key = shared.lock().recipes.waiters.0.get_or_insert_default().insert(waiter);
        WaiterRegistration { shared, key }
    }

    /// Runs `call`, which deletes its nodes when it is dropped. If the caller hangs, the standby
    /// drops it. The result is then `None`, and the caller should start again.
    pub(crate) fn unless_hung<T: 'static>(&self, call: impl Future<Output = T> + Send + 'static) -> UnlessHung<T> {
        let state = CallState { future: Some(Box::pin(call)), waker: None, unanswered: UnansweredProbes::NONE };
        let call = Arc::new(SharedCall(Mutex::new(state)));
        UnlessHung { _registration: self.register_waiter(call.clone()), call }
    }
}

/// The future of [`Client::unless_hung`].
pub(crate) struct UnlessHung<T> {
    call: Arc<SharedCall<T>>,
    _registration: WaiterRegistration,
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
    fn handle_probe(&self, since_takeover: u32) {
        let mut state = match self.0.try_lock() {
            Ok(state) => state,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            // The caller is polling it right now.
            Err(TryLockError::WouldBlock) => return,
        };
        state.unanswered.add(since_takeover);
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
        state.unanswered = UnansweredProbes::NONE;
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
