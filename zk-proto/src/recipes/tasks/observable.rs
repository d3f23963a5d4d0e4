//! Shares a status between a recipe's background task and the recipe's handles, like a `watch`
//! channel.
//!
//! The task holds the [`Publisher`], and a handle holds the [`Subscription`]. Both dereference to
//! an [`Observable`], which reads and changes the value.
//!
//! A task cannot announce its own end: it may panic, and the driver drops it at any await point
//! when the client ends. So a status [ends](Status::end) automatically when its publisher is
//! dropped, or when the client ends if that comes first.
//!
//! A handle can also ask the task to catch up: to publish everything that has reached the client
//! so far. These requests are numbered, and confirming one also confirms the earlier ones.

use std::{
    future::poll_fn,
    ops::Deref,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Wake, Waker},
};

use super::wakers::{Wait, Wakers};
use crate::{
    client::{Client, Error, for_recipes::EndHook},
    recipes::requests::session::or_client_ended,
};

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

/// What an update has done to a value, and so which readers it wakes.
#[derive(Clone, Copy)]
pub(crate) enum Change {
    /// Readers can see no difference.
    Invisible,
    /// The value is still incomplete, like a cache that has loaded some more nodes. Readers in
    /// [`Observable::wait_for_result`] are not woken.
    Progress,
    /// Wakes all readers.
    Other,
}

/// What the handles ask of the task.
#[derive(Clone, Copy)]
pub(crate) enum Signal {
    /// The subscription was dropped.
    Stop,
    /// The task should catch up, and then [confirm](Publisher::confirm_catch_up) this request.
    CatchUp(CatchUpId),
}

/// The number of a request to catch up. The default precedes the first request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CatchUpId(u64);

/// Returns the task's and the handle's side of a new status.
pub(crate) fn status_channel<T: Status + Send + 'static>(client: &Client, value: T) -> (Publisher<T>, Subscription<T>) {
    let (mut publisher, subscription) = standalone_channel(value);
    // The client wakes this waker when it ends, which calls `Shared::wake` below.
    let end_status = Waker::from(publisher.observable.0.clone());
    publisher.end_hook = Some(EndHook::new(client, end_status));
    (publisher, subscription)
}

/// As [`status_channel`], but the status ends only when its publisher is dropped, not with the
/// client.
pub(crate) fn standalone_channel<T: Status>(value: T) -> (Publisher<T>, Subscription<T>) {
    let observable = Observable::with_end(value, T::end);
    (Publisher { observable: observable.clone(), end_hook: None }, Subscription(observable))
}

/// Shared access to a status. Holding or dropping it affects neither the `Publisher` nor the
/// `Subscription`. Readers see the newest value, and may miss earlier ones.
#[derive(Debug)]
pub(crate) struct Observable<T>(Arc<Shared<T>>);

/// The task's side. Dropping it ends the status.
#[derive(Debug)]
pub(crate) struct Publisher<T> {
    observable: Observable<T>,
    /// Ends the status when the client ends. `None` for a [`standalone_channel`].
    end_hook: Option<EndHook>,
}

/// The handle's side. Dropping the last one tells the task to [stop](Publisher::unsubscribed).
#[derive(Debug)]
pub(crate) struct Subscription<T>(Observable<T>);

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

#[derive(Debug)]
struct Slot<T> {
    value: T,
    /// [`Status::end`] of `T`. As a pointer, it can be called without a `T: Status` bound.
    end: fn(&mut T),
    has_ended: bool,
    subscribers: u32,
    last_requested: CatchUpId,
    last_confirmed: CatchUpId,
    /// The session's `input_count` at the start of the last completed
    /// [`catch_up_with_replies`](Subscription::catch_up_with_replies).
    caught_up_input: Option<u64>,
    /// Wakes the task at the next [`Signal`].
    task_waker: Option<Waker>,
}

impl<T> Slot<T> {
    fn pending_catch_up(&self) -> Option<CatchUpId> {
        (self.last_requested > self.last_confirmed).then_some(self.last_requested)
    }
}

impl<T> Clone for Observable<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Observable<T> {
    /// Creates a value that has neither a task nor a handle, and so never ends.
    pub(crate) fn new(value: T) -> Self {
        Self::with_end(value, |_| {})
    }

    fn with_end(value: T, end: fn(&mut T)) -> Self {
        let slot = Slot {
            value,
            end,
            has_ended: false,
            subscribers: 1,
            last_requested: CatchUpId::default(),
            last_confirmed: CatchUpId::default(),
            caught_up_input: None,
            task_waker: None,
        };
        Self(Arc::new(Shared { slot: Mutex::new(slot), readers: Arc::default() }))
    }

    /// Returns another subscription, which keeps the task running unless that was told to stop.
    pub(crate) fn subscribe(&self) -> Subscription<T> {
        let mut slot = self.slot();
        slot.subscribers += u32::from(slot.subscribers > 0);
        Subscription(self.clone())
    }

    /// Returns whether both give access to one status.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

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
        self.update_gradually(|value| if change(value) { Change::Other } else { Change::Invisible });
    }

    /// As [`update`](Self::update), for a value that takes many updates to become complete.
    pub(crate) fn update_gradually(&self, change: impl FnOnce(&mut T) -> Change) {
        self.update_slot(|slot| {
            let outcome = change(&mut slot.value);
            // A task may still run when its client has ended. End the value again, so that `change`
            // cannot revive it, for example by marking a lost lock as held.
            if slot.has_ended {
                (slot.end)(&mut slot.value);
            }
            outcome
        });
    }

    /// Ends the status. Only the first call wakes the readers.
    pub(crate) fn end(&self) {
        self.update_slot(|slot| {
            (slot.end)(&mut slot.value);
            let is_first_call = !slot.has_ended;
            slot.has_ended = true;
            if is_first_call { Change::Other } else { Change::Invisible }
        });
    }

    /// Runs `change` under the lock, and wakes the readers after unlocking.
    fn update_slot(&self, change: impl FnOnce(&mut Slot<T>) -> Change) {
        let outcome = change(&mut self.slot());
        match outcome {
            Change::Invisible => {}
            Change::Progress => self.0.readers.wake_for_progress(),
            Change::Other => self.0.readers.wake_by_ref(),
        }
    }

    /// Waits until `extract` returns `Some` for the value. The end of the status does not stop the
    /// wait: if `extract` returns `None` for the final value, this never completes.
    pub(crate) async fn wait_for<U>(&self, mut extract: impl FnMut(&T) -> Option<U>) -> U {
        let mut wait = self.wait();
        poll_fn(|cx| self.poll_slot(&mut wait, cx, |slot| extract(&slot.value))).await
    }

    /// As [`wait_for`](Self::wait_for), but returns `None` when the status has ended.
    pub(crate) async fn wait_for_or_end<U>(&self, mut extract: impl FnMut(&mut T) -> Option<U>) -> Option<U> {
        let mut wait = self.wait();
        poll_fn(|cx| self.poll_wait_for_or_end(&mut wait, cx, &mut extract)).await
    }

    /// As [`wait_for_or_end`](Self::wait_for_or_end), but sleeps through [`Change::Progress`].
    /// Waking a reader on another thread costs more than the update itself.
    pub(crate) async fn wait_for_result<U>(&self, mut extract: impl FnMut(&mut T) -> Option<U>) -> Option<U> {
        let mut wait = self.0.readers.registration_for_result();
        poll_fn(|cx| self.poll_wait_for_or_end(&mut wait, cx, &mut extract)).await
    }

    /// Returns the waker registration for a reader that polls by hand.
    pub(crate) fn wait(&self) -> Wait {
        self.0.readers.registration()
    }

    pub(crate) fn poll_wait_for_or_end<U>(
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

    pub(crate) async fn ended(&self) {
        self.wait_for_or_end(|_| None::<()>).await;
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
        // Unlock first: dropping a waker may drop a task, whose handles take this lock.
        drop(slot);
        drop(replaced);
        Poll::Pending
    }
}

impl<T> Publisher<T> {
    pub(crate) fn has_subscriber(&self) -> bool {
        self.slot().subscribers > 0
    }

    /// Waits until the subscription is dropped. One task at a time may wait.
    pub(crate) async fn unsubscribed(&self) {
        poll_fn(|cx| self.poll_unsubscribed(cx)).await;
    }

    pub(crate) fn poll_unsubscribed(&self, cx: &Context<'_>) -> Poll<()> {
        match self.poll_signal(cx) {
            Poll::Ready(Signal::Stop) => Poll::Ready(()),
            Poll::Ready(Signal::CatchUp(_)) | Poll::Pending => Poll::Pending,
        }
    }

    pub(crate) async fn signal(&self) -> Signal {
        poll_fn(|cx| self.poll_signal(cx)).await
    }

    /// Returns the current signal. A new signal wakes the task even if this returns `Ready`.
    pub(crate) fn poll_signal(&self, cx: &Context<'_>) -> Poll<Signal> {
        let mut slot = self.slot();
        if slot.subscribers == 0 {
            return Poll::Ready(Signal::Stop);
        }
        if !slot.task_waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            slot.task_waker = Some(cx.waker().clone());
        }
        slot.pending_catch_up().map_or(Poll::Pending, |id| Poll::Ready(Signal::CatchUp(id)))
    }

    /// Returns the latest request to catch up, unless it is confirmed.
    pub(crate) fn pending_catch_up(&self) -> Option<CatchUpId> {
        self.slot().pending_catch_up()
    }

    /// Waits until there is a [`pending_catch_up`](Self::pending_catch_up).
    pub(crate) async fn catch_up_requested(&self) -> CatchUpId {
        poll_fn(|cx| match self.poll_signal(cx) {
            Poll::Ready(Signal::CatchUp(id)) => Poll::Ready(id),
            Poll::Ready(Signal::Stop) | Poll::Pending => Poll::Pending,
        })
        .await
    }

    /// Tells the handles that the task has published everything that preceded the request `id`.
    pub(crate) fn confirm_catch_up(&self, id: CatchUpId) {
        self.slot().last_confirmed = id;
        self.observable.0.readers.wake_for_result();
    }
}

impl<T> Drop for Publisher<T> {
    fn drop(&mut self) {
        // The task no longer waits for `unsubscribed`.
        self.slot().task_waker = None;
        self.end();
    }
}

impl<T> Subscription<T> {
    /// As [`catch_up`](Self::catch_up), for a task that follows only the client's replies and events.
    /// If none has arrived since the last call began, this saves the trip to the driver's thread.
    pub(crate) async fn catch_up_with_replies(&self, client: &Client) -> Result<(), Error> {
        let input = Some(client.input_count());
        let is_current = |slot: &Slot<T>| slot.caught_up_input == input && !slot.has_ended;
        if is_current(&self.slot()) {
            // A loop that polls the view must let the driver run, or the view would never change.
            client.spend_budget().await;
            return Ok(());
        }
        self.catch_up(client).await?;
        self.slot().caught_up_input = input;
        Ok(())
    }

    /// Asks the task to catch up, and waits until it has.
    pub(crate) async fn catch_up(&self, client: &Client) -> Result<(), Error> {
        let (id, task_waker) = {
            let mut slot = self.slot();
            slot.last_requested.0 += 1;
            (slot.last_requested, slot.task_waker.take())
        };
        if let Some(waker) = task_waker {
            waker.wake();
        }
        let Self(Observable(shared)) = self;
        let mut wait = shared.readers.registration_for_result();
        let outcome = |slot: &mut Slot<T>| {
            let is_confirmed = slot.last_confirmed >= id;
            (is_confirmed || slot.has_ended).then_some(is_confirmed)
        };
        let is_confirmed = poll_fn(|cx| self.poll_slot(&mut wait, cx, outcome)).await;
        or_client_ended(client, is_confirmed.then_some(())).await
    }

    /// Tells the task to stop, even if there are other subscriptions.
    pub(crate) fn cancel(&self) {
        self.unsubscribe(u32::MAX);
    }

    fn unsubscribe(&self, count: u32) {
        let task_waker = {
            let mut slot = self.slot();
            slot.subscribers = slot.subscribers.saturating_sub(count);
            if slot.subscribers == 0 { slot.task_waker.take() } else { None }
        };
        if let Some(waker) = task_waker {
            waker.wake();
        }
    }
}

impl<T> Drop for Subscription<T> {
    fn drop(&mut self) {
        self.unsubscribe(1);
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
