//! The status that a background task publishes, and its handles read.
//!
//! The driver drops its tasks when the client ends, at any point of their work, and a panic ends a
//! task too. So no task announces its own end. Every status has a [`Publisher`], and
//! [ends](Status::end) when that is dropped, or when the client ends if that comes first.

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
    /// Withdraws what only a running task can vouch for: a lock is lost, and a view is stale.
    fn end(&mut self);
}

/// A status without content, for a signal that dropping the publisher gives.
impl Status for () {
    fn end(&mut self) {}
}

/// Returns the task's and the handle's side of a new status.
pub(crate) fn publish<T: Status + Send + 'static>(client: &Client, value: T) -> (Publisher<T>, Subscription<T>) {
    let (mut publisher, subscription) = promise(value);
    publisher.1 = Some(EndHook::new(client, Waker::from(publisher.0.0.clone())));
    (publisher, subscription)
}

/// As [`publish`], for a status that only the end of its publisher ends.
pub(crate) fn promise<T: Status>(value: T) -> (Publisher<T>, Subscription<T>) {
    let slot = Slot { value, end: T::end, is_over: false, is_wanted: true, publisher: None };
    let observable = Observable(Arc::new(Shared { slot: Mutex::new(slot), readers: Arc::default() }));
    (Publisher(observable.clone(), None), Subscription(observable))
}

/// Access to a status that keeps neither side alive. Readers see the newest value, and may miss
/// earlier ones.
#[derive(Debug)]
pub(crate) struct Observable<T>(Arc<Shared<T>>);

#[derive(Debug)]
struct Shared<T> {
    slot: Mutex<Slot<T>>,
    readers: Arc<Wakers>,
}

/// The client wakes it when it ends.
impl<T> Wake for Shared<T> {
    fn wake(self: Arc<Self>) {
        Observable(self).end();
    }
}

/// The task's side. Dropping it ends the status.
#[derive(Debug)]
pub(crate) struct Publisher<T>(Observable<T>, Option<EndHook>);

/// The handle's side. Dropping it tells the task that the status is
/// [unwanted](Publisher::unwanted).
#[derive(Debug)]
pub(crate) struct Subscription<T>(Observable<T>);

#[derive(Debug)]
struct Slot<T> {
    value: T,
    end: fn(&mut T),
    /// Whether the status has ended.
    is_over: bool,
    /// Whether the subscription exists.
    is_wanted: bool,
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
            // A task may still run when its client has ended.
            if slot.is_over {
                (slot.end)(&mut slot.value);
            }
            has_changed
        });
    }

    fn end(&self) {
        self.update_slot(|slot| {
            (slot.end)(&mut slot.value);
            !std::mem::replace(&mut slot.is_over, true)
        });
    }

    fn update_slot(&self, change: impl FnOnce(&mut Slot<T>) -> bool) {
        let has_changed = change(&mut self.slot());
        if has_changed {
            self.0.readers.wake_by_ref();
        }
    }

    /// Waits until `look` returns something for the value. Use it only where the value after
    /// [`Status::end`] gives `look` an answer, or the wait is meant to last.
    pub(crate) async fn find<U>(&self, mut look: impl FnMut(&T) -> Option<U>) -> U {
        let mut wait = self.wait();
        poll_fn(|cx| self.poll_slot(&mut wait, cx, |slot| look(&slot.value))).await
    }

    /// As [`find`](Self::find), but returns `None` when the status has ended.
    pub(crate) async fn find_or_end<U>(&self, mut look: impl FnMut(&mut T) -> Option<U>) -> Option<U> {
        let mut wait = self.wait();
        poll_fn(|cx| self.poll_find_or_end(&mut wait, cx, &mut look)).await
    }

    /// Returns the place of a reader that polls.
    pub(crate) fn wait(&self) -> Wait {
        self.0.readers.wait()
    }

    /// One poll of [`find_or_end`](Self::find_or_end).
    pub(crate) fn poll_find_or_end<U>(
        &self,
        wait: &mut Wait,
        cx: &Context<'_>,
        look: impl FnOnce(&mut T) -> Option<U>,
    ) -> Poll<Option<U>> {
        self.poll_slot(wait, cx, |slot| Some(look(&mut slot.value)).filter(|found| found.is_some() || slot.is_over))
    }

    /// Waits until the status has ended.
    pub(crate) async fn ended(&self) {
        self.find_or_end(|_| None::<()>).await;
    }

    fn poll_slot<U>(&self, wait: &mut Wait, cx: &Context<'_>, look: impl FnOnce(&mut Slot<T>) -> Option<U>) -> Poll<U> {
        let mut slot = self.slot();
        if let Some(found) = look(&mut slot) {
            return Poll::Ready(found);
        }
        let replaced = wait.register(cx);
        drop((slot, replaced));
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
        &self.0
    }
}

impl<T> Deref for Subscription<T> {
    type Target = Observable<T>;

    fn deref(&self) -> &Observable<T> {
        &self.0
    }
}
