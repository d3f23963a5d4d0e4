//! Shares a status between a recipe's background task and the recipe's handles, like a `watch`
//! channel.
//!
//! The task holds the [`Publisher`], and a handle holds the [`Subscription`]. Both dereference to
//! an [`Observable`], which reads and changes the value.
//!
//! A task cannot announce its own end: it may panic, and the driver drops it at any await point
//! when the client ends. So a status [ends](Status::end) automatically when its publisher is
//! dropped, or when the client ends if that comes first.

use std::{
    future::poll_fn,
    ops::Deref,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Wake, Waker},
};

use super::wakers::{Wait, Wakers};
use crate::client::{Client, EndHook};

/// What a background task knows about the server.
pub(crate) trait Status {
    /// Updates the status once no task maintains it. For example, a lock becomes lost, and a view
    /// becomes stale.
    fn end(&mut self);
}

/// An empty status, which only signals that its publisher was dropped.
impl Status for () {
    fn end(&mut self) {}
}

/// Returns the task's and the handle's side of a new status.
pub(crate) fn publish<T: Status + Send + 'static>(client: &Client, value: T) -> (Publisher<T>, Subscription<T>) {
    let (mut publisher, subscription) = promise(value);
    // `EndHook` wakes a waker when the client ends. Waking this one ends the status: see `impl Wake
    // for Shared`.
    let end_status = Waker::from(publisher.observable.0.clone());
    publisher.end_hook = Some(EndHook::new(client, end_status));
    (publisher, subscription)
}

/// As [`publish`], but the status ends only when its publisher is dropped, not with the client.
pub(crate) fn promise<T: Status>(value: T) -> (Publisher<T>, Subscription<T>) {
    let slot = Slot { value, end: T::end, has_ended: false, is_wanted: true, publisher: None };
    let observable = Observable(Arc::new(Shared { slot: Mutex::new(slot), readers: Arc::default() }));
    (Publisher { observable: observable.clone(), end_hook: None }, Subscription(observable))
}

/// Shared access to a status. Holding or dropping it affects neither the `Publisher` nor the
/// `Subscription`. Readers see the newest value, and may miss earlier ones.
#[derive(Debug)]
pub(crate) struct Observable<T>(Arc<Shared<T>>);

#[derive(Debug)]
struct Shared<T> {
    slot: Mutex<Slot<T>>,
    readers: Arc<Wakers>,
}

/// The waker of the [`EndHook`]: when the client ends, it ends the status.
impl<T> Wake for Shared<T> {
    fn wake(self: Arc<Self>) {
        Observable(self).end();
    }
}

/// The task's side. Dropping it ends the status.
#[derive(Debug)]
pub(crate) struct Publisher<T> {
    observable: Observable<T>,
    /// Ends the status when the client ends. `None` for a [`promise`].
    end_hook: Option<EndHook>,
}

/// The handle's side. Dropping it tells the task that the status is
/// [unwanted](Publisher::unwanted).
#[derive(Debug)]
pub(crate) struct Subscription<T>(Observable<T>);

#[derive(Debug)]
struct Slot<T> {
    value: T,
    /// [`Status::end`] of `T`. As a pointer, it can be called without a `T: Status` bound.
    end: fn(&mut T),
    /// Whether the status has ended.
    has_ended: bool,
    /// Whether the subscription exists.
    is_wanted: bool,
    /// Wakes the task when the subscription is dropped.
    publisher: Option<Waker>,
}

impl<T> Clone for Observable<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Observable<T> {
    fn slot(&self) -> MutexGuard<'_, Slot<T>> {
        self.0.slot.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn get(&self) -> T
    where
        T: Clone,
    {
        self.with(|value| value.clone())
    }

    /// Passes the value to `work`, and wakes no reader.
    pub(crate) fn with<U>(&self, work: impl FnOnce(&mut T) -> U) -> U {
        work(&mut self.slot().value)
    }

    /// Changes the value. If `change` returns true, wakes all waiting readers.
    pub(crate) fn update(&self, change: impl FnOnce(&mut T) -> bool) {
        self.update_slot(|slot| {
            let has_changed = change(&mut slot.value);
            // A task may still run when its client has ended. End the value again, so that `change`
            // cannot revive it, for example by marking a lost lock as held.
            if slot.has_ended {
                (slot.end)(&mut slot.value);
            }
            has_changed
        });
    }

    /// Ends the status. Only the first call wakes the readers.
    fn end(&self) {
        self.update_slot(|slot| {
            (slot.end)(&mut slot.value);
            let is_first_call = !slot.has_ended;
            slot.has_ended = true;
            is_first_call
        });
    }

    /// Runs `change` under the lock. If it returns true, wakes the readers after unlocking.
    fn update_slot(&self, change: impl FnOnce(&mut Slot<T>) -> bool) {
        let has_changed = change(&mut self.slot());
        if has_changed {
            self.0.readers.wake_by_ref();
        }
    }

    /// Waits until `extract` returns `Some` for the value. The end of the status does not stop the
    /// wait: if `extract` returns `None` for the final value, this never completes.
    pub(crate) async fn find<U>(&self, mut extract: impl FnMut(&T) -> Option<U>) -> U {
        let mut wait = self.wait();
        poll_fn(|cx| self.poll_slot(&mut wait, cx, |slot| extract(&slot.value))).await
    }

    /// As [`find`](Self::find), but returns `None` when the status has ended.
    pub(crate) async fn find_or_end<U>(&self, mut extract: impl FnMut(&mut T) -> Option<U>) -> Option<U> {
        let mut wait = self.wait();
        poll_fn(|cx| self.poll_find_or_end(&mut wait, cx, &mut extract)).await
    }

    /// Returns the waker registration for a reader that polls by hand.
    pub(crate) fn wait(&self) -> Wait {
        self.0.readers.wait()
    }

    /// One poll of [`find_or_end`](Self::find_or_end).
    pub(crate) fn poll_find_or_end<U>(
        &self,
        wait: &mut Wait,
        cx: &Context<'_>,
        extract: impl FnOnce(&mut T) -> Option<U>,
    ) -> Poll<Option<U>> {
        self.poll_slot(wait, cx, |slot| {
            let found = extract(&mut slot.value);
            let is_ready = found.is_some() || slot.has_ended;
            is_ready.then_some(found)
        })
    }

    /// Waits until the status has ended.
    pub(crate) async fn ended(&self) {
        self.find_or_end(|_| None::<()>).await;
    }

    /// Returns what `extract` finds, or else registers the reader's waker for the next change.
    fn poll_slot<U>(
        &self,
        wait: &mut Wait,
        cx: &Context<'_>,
        extract: impl FnOnce(&mut Slot<T>) -> Option<U>,
    ) -> Poll<U> {
        let mut slot = self.slot();
        if let Some(found) = extract(&mut slot) {
            return Poll::Ready(found);
        }
        let replaced = wait.register(cx);
        // Release the lock first: dropping a waker may drop a task.
        drop(slot);
        drop(replaced);
        Poll::Pending
    }
}

impl<T> Publisher<T> {
    /// Returns whether the subscription still exists.
    pub(crate) fn is_wanted(&self) -> bool {
        self.slot().is_wanted
    }

    /// Waits until the subscription is dropped. One task at a time may wait.
    pub(crate) async fn unwanted(&self) {
        poll_fn(|cx| self.poll_unwanted(cx)).await;
    }

    /// One poll of [`unwanted`](Self::unwanted).
    pub(crate) fn poll_unwanted(&self, cx: &Context<'_>) -> Poll<()> {
        let mut slot = self.slot();
        if !slot.is_wanted {
            return Poll::Ready(());
        }
        if !slot.publisher.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            slot.publisher = Some(cx.waker().clone());
        }
        Poll::Pending
    }
}

impl<T> Drop for Publisher<T> {
    fn drop(&mut self) {
        self.slot().publisher = None;
        self.end();
    }
}

impl<T> Subscription<T> {
    /// Tells the task that the status is unwanted.
    pub(crate) fn cancel(&self) {
        let publisher = {
            let mut slot = self.slot();
            slot.is_wanted = false;
            slot.publisher.take()
        };
        publisher.into_iter().for_each(Waker::wake);
    }
}

impl<T> Drop for Subscription<T> {
    fn drop(&mut self) {
        self.cancel();
    }
}

impl<T> Deref for Publisher<T> {
    type Target = Observable<T>;

    fn deref(&self) -> &Observable<T> {
        &self.observable
    }
}

impl<T> Deref for Subscription<T> {
    type Target = Observable<T>;

    fn deref(&self) -> &Observable<T> {
        &self.0
    }
}
