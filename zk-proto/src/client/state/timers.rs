//! The timers of callers and recipes. The driver fires them when it handles a timeout.
//!
//! The client reads no clock. A timer is made with a duration, which starts when the driver next
//! passes in the time; until then, the driver's deadline is immediate.
//!
//! Recipes use two special kinds of timers:
//!
//! * Timers that take *turns* run one after another, which limits the rate of the recipes' periodic
//!   checks. Caches wait in a second queue, and *share* one position in the first. So a lock that
//!   comes after 100 caches waits for one turn, not for 100. See `client/recheck_timers.rs`.
//! * *Lapse* timers fire when no server has confirmed the session for so long that held locks and
//!   other guards count as lost.

use core::{task::Waker, time::Duration};
use std::collections::{BTreeMap, BTreeSet};

use super::{
    deferred_wakes::DeferredWakes,
    slots::{Key, Slots},
};
use crate::Instant;

/// All timers. `None` while there is none.
#[derive(Debug, Default)]
pub(crate) struct Timers(Option<Box<Table>>);

#[derive(Debug, Default)]
struct Table {
    slots: Slots<Timer>,
    /// The started timers, ordered by deadline.
    running: BTreeSet<(Instant, Key)>,
    /// Timers to start when the driver next passes in the time. May include cancelled ones.
    unstarted: Vec<Key>,
    /// The queue of timers that take turns, by position. Only the first one runs.
    turns: BTreeMap<u64, Key>,
    /// The queue of `InSharedTurn` timers, by position. Only the first one is also in `turns`.
    sharing: BTreeMap<u64, Key>,
    /// The timers that wait for the session to lapse.
    lapsing: BTreeSet<Key>,
}

#[derive(Debug)]
struct Timer {
    when: When,
    /// Its key in `turns`, until it fires.
    turn: Option<u64>,
    /// Its key in `sharing`, until it fires.
    share: Option<u64>,
    waker: Option<Waker>,
}

/// When a timer fires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum When {
    /// This long after the driver next passes in the time.
    In(Duration),
    /// This long after all earlier timers of this kind have fired or were cancelled.
    #[cfg_attr(not(feature = "recipes"), expect(dead_code, reason = "only recipes take turns"))]
    InTurn(Duration),
    /// As `InTurn`, but it joins the queue of turns only after all earlier timers of this kind have
    /// ended.
    #[cfg_attr(not(feature = "recipes"), expect(dead_code, reason = "only recipes take turns"))]
    InSharedTurn(Duration),
    /// Suspended by a test cluster. Fires this long after [`release`](Timers::release).
    #[cfg_attr(
        not(all(feature = "recipes", feature = "test-hooks")),
        expect(dead_code, reason = "only test clusters hold rechecks")
    )]
    Held(Duration),
    /// When the session [lapses](crate::Session::lapses_at), which each reply postpones.
    #[cfg_attr(not(feature = "recipes"), expect(dead_code, reason = "only guards of recipes wait for it"))]
    Lapse,
    /// At this time.
    At(Instant),
    /// It has fired.
    Fired,
}

impl Timers {
    /// Returns the number of timers.
    pub(crate) fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |table| table.slots.len())
    }

    /// Adds a timer.
    pub(crate) fn start(&mut self, when: When) -> Key {
        let table = self.0.get_or_insert_default();
        let share = matches!(when, When::InSharedTurn(_)).then(|| next_position(&table.sharing));
        let key = table.slots.insert(Timer { when, turn: None, share, waker: None });
        if let Some(position) = share {
            table.sharing.insert(position, key);
        }
        match when {
            When::In(_) => table.unstarted.push(key),
            When::InTurn(_) => table.enqueue_turn(key),
            When::InSharedTurn(_) => table.promote_first_shared(),
            When::At(at) => _ = table.running.insert((at, key)),
            When::Lapse => _ = table.lapsing.insert(key),
            When::Held(_) | When::Fired => {}
        }
        key
    }

    /// Returns whether a timer waits for the session to lapse.
    pub(crate) fn awaits_lapse(&self) -> bool {
        self.0.as_ref().is_some_and(|table| !table.lapsing.is_empty())
    }

    /// Makes all `Lapse` timers due, so that the next call of `handle` fires them.
    pub(crate) fn fire_lapse_timers(&mut self, now: Instant) {
        let Some(table) = &mut self.0 else { return };
        table.running.extend(core::mem::take(&mut table.lapsing).into_iter().map(|key| (now, key)));
    }

    /// Starts the timers that are held.
    #[cfg(feature = "test-hooks")]
    pub(crate) fn release(&mut self) {
        let Some(table) = &mut self.0 else { return };
        for (key, timer) in table.slots.iter_mut() {
            if let When::Held(duration) = timer.when {
                timer.when = When::In(duration);
                table.unstarted.push(key);
            }
        }
    }

    /// Returns how long it takes until a timer fires: its full duration if it has not started, and
    /// zero for a `Lapse` timer.
    pub(crate) fn remaining(&self, key: Key, now: Instant) -> Duration {
        match self.0.as_ref().and_then(|table| table.slots.get(key)).map(|timer| timer.when) {
            Some(When::In(duration) | When::InTurn(duration) | When::InSharedTurn(duration) | When::Held(duration)) => {
                duration
            }
            Some(When::At(at)) => at.saturating_since(now),
            Some(When::Lapse | When::Fired) | None => Duration::ZERO,
        }
    }

    /// Returns `None` if the timer has fired, or else the place for the waker.
    pub(crate) fn waker_slot(&mut self, key: Key) -> Option<&mut Option<Waker>> {
        match self.0.as_mut()?.slots.get_mut(key)? {
            Timer { when: When::Fired, .. } => None,
            timer => Some(&mut timer.waker),
        }
    }

    pub(crate) fn cancel(&mut self, key: Key, wakes: &mut DeferredWakes) {
        let Some(table) = &mut self.0 else { return };
        let Some(timer) = table.slots.remove(key) else { return };
        if let When::At(at) = timer.when {
            table.running.remove(&(at, key));
        }
        table.lapsing.remove(&key);
        table.end_turn(timer.turn, timer.share);
        wakes.discard(timer.waker);
        if table.slots.len() == 0 {
            self.0 = None;
        }
    }

    /// Returns when to call [`handle`](Self::handle) next. `now` is the latest time that the driver
    /// has passed in.
    pub(crate) fn deadline(&self, now: Instant) -> Option<Instant> {
        let table = self.0.as_ref()?;
        if table.unstarted.is_empty() { table.running.first().map(|(at, _)| *at) } else { Some(now) }
    }

    /// Starts the new timers and fires those that are due.
    pub(crate) fn handle(&mut self, now: Instant, wakes: &mut DeferredWakes) {
        let Some(table) = &mut self.0 else { return };
        table.start_unstarted(now);
        table.fire_due(now, wakes);
    }

    /// Wakes all waiting tasks, because the client has ended and their timers will never fire.
    pub(crate) fn stop(&mut self, wakes: &mut DeferredWakes) {
        let Some(table) = &mut self.0 else { return };
        table.slots.values_mut().for_each(|timer| wakes.wake(timer.waker.take()));
    }
}

impl Table {
    fn start_unstarted(&mut self, now: Instant) {
        for key in self.unstarted.drain(..) {
            let Some(timer) = self.slots.get_mut(key) else { continue };
            let When::In(duration) = timer.when else { continue };
            timer.when = When::At(now + duration);
            self.running.insert((now + duration, key));
        }
    }

    fn fire_due(&mut self, now: Instant, wakes: &mut DeferredWakes) {
        while let Some((at, key)) = self.running.first().copied() {
            if at > now {
                break;
            }
            self.running.remove(&(at, key));
            if let Some(timer) = self.slots.get_mut(key) {
                timer.when = When::Fired;
                wakes.wake(timer.waker.take());
                let turn = timer.turn.take();
                let share = timer.share.take();
                self.end_turn(turn, share);
            }
        }
    }

    /// Starts the timer whose turn it is, unless it runs.
    fn start_turn(&mut self) {
        let Some((_, &key)) = self.turns.first_key_value() else { return };
        let Some(timer) = self.slots.get_mut(key) else { return };
        if let When::InTurn(duration) | When::InSharedTurn(duration) = timer.when {
            timer.when = When::In(duration);
            self.unstarted.push(key);
        }
    }

    /// Appends a timer to `turns`, unless it is already there.
    fn enqueue_turn(&mut self, key: Key) {
        let Some(timer) = self.slots.get_mut(key) else { return };
        let turn = *timer.turn.get_or_insert(next_position(&self.turns));
        self.turns.insert(turn, key);
        self.start_turn();
    }

    /// Gives the shared position in `turns` to the first timer in `sharing`.
    fn promote_first_shared(&mut self) {
        if let Some((_, &key)) = self.sharing.first_key_value() {
            self.enqueue_turn(key);
        }
    }

    /// Removes a fired or cancelled timer from both queues, and starts the next one.
    fn end_turn(&mut self, turn: Option<u64>, share: Option<u64>) {
        if let Some(turn) = turn {
            self.turns.remove(&turn);
            self.start_turn();
        }
        if let Some(share) = share {
            self.sharing.remove(&share);
            self.promote_first_shared();
        }
    }
}

fn next_position(queue: &BTreeMap<u64, Key>) -> u64 {
    queue.last_key_value().map_or(0, |(last, _)| last + 1)
}
