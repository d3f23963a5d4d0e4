//! The driver without TLS: passes input, output and time between a loop and the shared state.

use core::{
    fmt,
    task::{Context, Poll, Waker},
    time::Duration,
};
use std::{io, sync::Arc};

use bytes::BytesMut;

use super::tasks::Tasks;
use crate::{
    Delivery, Instant, LinkId, Machine, Server, Servers, Stage, Transmit, Wants,
    client::state::{
        ClientState, deferred_wakes::DeferredWakes, shared::Shared, shutdown::Phase, task_queue::TaskBatch,
    },
    system,
};

/// The part of a `Driver` inside its TLS layer. `Driver` documents the methods that it forwards.
///
/// Each call distributes the session's events to callers and watchers, and wakes them.
pub(crate) struct DriverCore {
    shared: Arc<Shared>,
    tasks: Tasks,
    /// Wakers that are collected under the lock, and called after its release.
    wakes: DeferredWakes,
    /// The loop's waker, while the loop is awake. While it sleeps, the shared state has it.
    waker: Option<Waker>,
}

impl DriverCore {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self { shared, tasks: Tasks::default(), wakes: DeferredWakes::default(), waker: None }
    }

    /// Runs `work` under the lock, distributes the events that result from it, and wakes the
    /// waiting tasks after the release.
    #[inline(always)]
    fn with<T>(&mut self, work: impl FnOnce(&mut ClientState, &mut DeferredWakes) -> T) -> T {
        let Self { shared, wakes, waker, .. } = self;
        let (result, has_leftover_tasks) = {
            let mut inner = shared.lock();
            // The loop is running, so it takes its waker back from the shared state.
            inner.driver_awake(waker, wakes);
            let result = work(&mut inner, wakes);
            inner.distribute_events(wakes);
            (result, inner.final_end().is_some() && !inner.task_queue.is_empty())
        };
        wakes.deliver();
        if has_leftover_tasks {
            self.drop_tasks();
        }
        result
    }

    /// Polls background tasks without holding the lock.
    #[inline(never)]
    fn run_tasks(&mut self, batch: TaskBatch) {
        let finished = self.tasks.run(batch, &self.shared);
        self.with(|inner, _| {
            inner.task_queue.finish(finished);
            // A closing client waits for its last task, so it may be able to close now.
            inner.drain();
        });
    }

    /// Drops the background tasks of a client that has ended. That is how the handles of recipes
    /// learn of the end. This cannot be left to a later poll, because a loop may keep a finished
    /// driver and never poll it again.
    #[cold]
    fn drop_tasks(&mut self) {
        let unstarted = self.shared.lock().task_queue.clear();
        drop(unstarted);
        self.tasks = Tasks::default();
    }

    /// Stores the time of the runtime's clock of type `T` that corresponds to `Instant::ORIGIN`.
    pub(crate) fn set_origin<T: Copy + Send + Sync + 'static>(&self, origin: T) {
        let origins = &mut self.shared.lock().origins;
        origins.retain(|known| !known.is::<T>());
        origins.push(Box::new(origin));
    }

    /// Sets the clock with which the guards of recipes, such as held locks, check that they are
    /// still valid. Nothing else reads it.
    #[cfg_attr(not(feature = "recipes"), expect(unused_variables, reason = "there are no guards"))]
    pub(crate) fn set_clock(&self, clock: Option<Box<dyn Fn() -> Instant + Send + Sync>>) {
        // The former clock is dropped after the lock is released.
        #[cfg(feature = "recipes")]
        let _former = core::mem::replace(&mut self.shared.lock().lapses.clock, clock);
    }

    pub(crate) fn unanswered(&self) -> impl Fn() -> usize + Send + Sync + use<> {
        let shared = Arc::downgrade(&self.shared);
        move || shared.upgrade().map_or(0, |shared| shared.lock().session.in_flight_len())
    }

    pub(crate) fn failure_reporter(&self) -> impl FnOnce(io::Error) + Send + use<> {
        let shared = self.shared.clone();
        move |error| shared.lock().start_failure = Some(format!("the client cannot start: {error}").into())
    }

    #[cfg(feature = "test-hooks")]
    pub(crate) fn idling(&self) -> crate::client::Idling {
        crate::client::Idling(Arc::downgrade(&self.shared))
    }

    fn with_state<T>(&self, read: impl FnOnce(&ClientState) -> T) -> T {
        read(&self.shared.lock())
    }
}

impl Machine for DriverCore {
    fn handle_connected(&mut self, link: LinkId, now: Instant) {
        self.with(|inner, _| {
            inner.advance_time(now);
            inner.session.handle_connected(link, now);
        });
    }

    fn handle_input(&mut self, link: LinkId, input: &mut BytesMut, now: Instant) {
        self.with(|inner, wakes| {
            inner.advance_time(now);
            loop {
                inner.session.handle_input(link, input, now);
                // The session stops when its event queue is full. Empty the queue, so that it can
                // go on with the rest of the input.
                let was_full = !inner.session.wants_input();
                inner.distribute_events(wakes);
                let can_resume = was_full && inner.session.wants_input();
                if !can_resume {
                    break;
                }
            }
        });
    }

    fn handle_disconnected(&mut self, link: LinkId, now: Instant) {
        self.with(|inner, _| {
            inner.advance_time(now);
            inner.session.handle_disconnected(link, now);
        });
    }

    fn handle_failure(&mut self, link: LinkId, error: &dyn fmt::Display, now: Instant) {
        let error = error.to_string();
        self.with(|inner, _| {
            inner.advance_time(now);
            inner.session.handle_hangup(link, &error, now);
        });
    }

    fn handle_stage(&mut self, link: LinkId, stage: Stage, now: Instant) {
        self.with(|inner, _| {
            inner.advance_time(now);
            inner.session.handle_stage(link, stage, now);
        });
    }

    fn handle_wall_clock(&mut self, wall: Duration, now: Instant) {
        self.with(|inner, _| {
            inner.advance_time(now);
            inner.session.handle_wall_clock(wall, now);
        });
    }

    fn handle_timeout(&mut self, now: Instant) {
        self.with(|inner, wakes| {
            inner.advance_time(now);
            // An expired timer may start something that is due at once: a new session, or the
            // closing of this one.
            while inner.deadline().is_some_and(|deadline| deadline <= inner.now()) {
                inner.handle_timeout(wakes);
                inner.distribute_events(wakes);
            }
        });
    }

    fn handle_delivery(&mut self, link: LinkId, delivery: Delivery) {
        self.with(|inner, _| inner.session.handle_delivery(link, delivery));
    }

    fn wants(&self) -> Wants {
        self.with_state(|inner| inner.session.wants())
    }

    fn wants_probe(&self) -> Option<(LinkId, Server)> {
        self.with_state(|inner| inner.session.wants_probe())
    }

    #[inline]
    fn wants_input(&self) -> bool {
        self.with_state(|inner| inner.session.wants_input())
    }

    fn link_deadline(&self, link: LinkId) -> Option<Instant> {
        self.with_state(|inner| inner.session.link_deadline(link))
    }

    #[inline]
    fn links_match(&self, link: Option<LinkId>, probe: Option<LinkId>) -> bool {
        self.shared.lock().links_match(link, probe)
    }

    fn poll_timeout(&self) -> Option<Instant> {
        self.shared.lock().poll_timeout()
    }

    fn service(&self) -> Option<Server> {
        self.shared.lock().session.service()
    }

    fn handle_servers(&mut self, servers: Servers, now: Instant) {
        self.with(|inner, _| {
            inner.advance_time(now);
            inner.session.handle_servers(servers, now);
        });
    }

    fn poll_transmit(&mut self, link: LinkId, now: Instant) -> Option<Transmit> {
        self.with(|inner, wakes| {
            inner.advance_time(now);
            let mut transmit = inner.session.poll_transmit(link, now);
            // Transmitting can produce events: a request that the server does not support fails
            // when it reaches the front of the send queue.
            inner.distribute_events(wakes);
            if let Some(transmit) = &mut transmit {
                // The send queue may have room for a waiting caller now.
                inner.wait_queue.wake_first(wakes);
                transmit.is_last = !inner.session.has_output();
            }
            transmit
        })
    }

    fn wants_waker(&self) -> bool {
        true
    }

    fn poll_work(&mut self, cx: &mut Context<'_>, now: Instant) -> Poll<()> {
        if !self.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            self.waker = Some(cx.waker().clone());
        }
        let Self { shared, waker, .. } = self;
        let batch = {
            let mut inner = shared.lock();
            inner.advance_time(now);
            if !inner.task_queue.is_due() {
                // Stores the waker and sleeps, unless another thread has made a change that the
                // loop has not seen yet.
                return if inner.driver_asleep(waker) { Poll::Pending } else { Poll::Ready(()) };
            }
            inner.task_queue.take()
        };
        self.run_tasks(batch);
        Poll::Ready(())
    }
}

impl Drop for DriverCore {
    fn drop(&mut self) {
        // Without a driver, callers would wait for ever: end the session for them.
        self.with(|inner, wakes| {
            if inner.phase == Phase::Open {
                inner.session.note_driver_stopped(system::is_panicking());
            }
            inner.detach_session(wakes);
        });
        self.drop_tasks();
        // The clock may keep the resources of a runtime alive.
        self.set_clock(None);
    }
}
