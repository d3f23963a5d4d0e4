//! The status that a background task publishes, and its handles read.
//!
//! The driver drops its tasks when the client ends, at any point of their work, and a panic ends a
//! task too. So no task announces its own end. [`publish`] is the only way to make a status, and
//! dropping its [`Publisher`] [ends](Status::end) it.

use std::{
    future::poll_fn,
    ops::Deref,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
};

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
pub(crate) fn publish<T: Status>(value: T) -> (Publisher<T>, Subscription<T>) {
    let slot = Slot { value, is_over: false, is_wanted: true, readers: Vec::new(), publisher: None };
    let observable = Observable(Arc::new(Mutex::new(slot)));
    (Publisher(observable.clone()), Subscription(observable))
}

/// Access to a status that keeps neither side alive. Readers see the newest value, and may miss
/// earlier ones.
#[derive(Debug)]
pub(crate) struct Observable<T>(Arc<Mutex<Slot<T>>>);

/// The task's side. Dropping it ends the status.
#[derive(Debug)]
pub(crate) struct Publisher<T: Status>(Observable<T>);

/// The handle's side. Dropping it tells the task that the status is
/// [unwanted](Publisher::unwanted).
#[derive(Debug)]
pub(crate) struct Subscription<T>(Observable<T>);

#[derive(Debug)]
struct Slot<T> {
    value: T,
    /// Whether the publisher is gone.
    is_over: bool,
    /// Whether the subscription exists.
    is_wanted: bool,
    readers: Vec<Waker>,
    publisher: Option<Waker>,
}

impl<T> Clone for Observable<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Observable<T> {
    fn slot(&self) -> MutexGuard<'_, Slot<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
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
        self.update_slot(|slot| change(&mut slot.value));
    }

    fn update_slot(&self, change: impl FnOnce(&mut Slot<T>) -> bool) {
        let readers = {
            let mut slot = self.slot();
            if !change(&mut slot) {
                return;
            }
            std::mem::take(&mut slot.readers)
        };
        readers.into_iter().for_each(Waker::wake);
    }

    /// Waits until `look` returns something for the value. Use it only where the value after
    /// [`Status::end`] gives `look` an answer, or the wait is meant to last.
    pub(crate) async fn find<U>(&self, mut look: impl FnMut(&T) -> Option<U>) -> U {
        poll_fn(|cx| self.poll_slot(cx, |slot| look(&slot.value))).await
    }

    /// As [`find`](Self::find), but returns `None` when the publisher is gone.
    pub(crate) async fn find_or_end<U>(&self, mut look: impl FnMut(&mut T) -> Option<U>) -> Option<U> {
        poll_fn(|cx| self.poll_find_or_end(cx, &mut look)).await
    }

    /// One poll of [`find_or_end`](Self::find_or_end).
    pub(crate) fn poll_find_or_end<U>(
        &self,
        cx: &Context<'_>,
        look: impl FnOnce(&mut T) -> Option<U>,
    ) -> Poll<Option<U>> {
        self.poll_slot(cx, |slot| Some(look(&mut slot.value)).filter(|found| found.is_some() || slot.is_over))
    }

    /// Waits until the publisher is gone.
    pub(crate) async fn ended(&self) {
        self.find_or_end(|_| None::<()>).await;
    }

    fn poll_slot<U>(&self, cx: &Context<'_>, look: impl FnOnce(&mut Slot<T>) -> Option<U>) -> Poll<U> {
        let mut slot = self.slot();
        if let Some(found) = look(&mut slot) {
            return Poll::Ready(found);
        }
        if !slot.readers.iter().any(|waker| waker.will_wake(cx.waker())) {
            slot.readers.push(cx.waker().clone());
        }
        Poll::Pending
    }
}

impl<T: Status> Publisher<T> {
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

impl<T: Status> Drop for Publisher<T> {
    fn drop(&mut self) {
        self.update_slot(|slot| {
            slot.value.end();
            slot.is_over = true;
            slot.publisher = None;
            true
        });
    }
}

impl<T> Drop for Subscription<T> {
    fn drop(&mut self) {
        let publisher = {
            let mut slot = self.slot();
            slot.is_wanted = false;
            slot.publisher.take()
        };
        publisher.into_iter().for_each(Waker::wake);
    }
}

impl<T: Status> Deref for Publisher<T> {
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
