//! Checks on each item that a client has taken.

use std::sync::Arc;

use zk_proto::{
    Zxid,
    recipes::{Item, Put},
};

use super::{DELAY, PRIORITY, history::millis, script::Worker};
use crate::sim::{Oracle, Process, recipes::common::content};

impl Worker {
    /// Notes an item that was taken, and checks that no other process has it.
    pub(super) fn check_taken(&self, item: &Item) {
        let process = &self.base.process;
        process.count("taken");
        process.note(|| format!("has taken {} of {}", item.path(), item.id()));
        let mut history = self.history.borrow_mut();
        history.taken.insert((Arc::from(item.path()), item.id()), process.number());
        let text = content(&item.data());
        let Some(record) = history.items.get_mut(&text).filter(|record| record.queue == self.name) else {
            return process.fail("content", format!("{} has {text:?}, which no process has put there", item.path()));
        };
        record.taken += 1;
        process.ensure(record.taken <= record.puts, "taken twice", || {
            format!("{text} is taken {} times, and was put {} times", record.taken, record.puts)
        });
        let is_due = self.name != DELAY || record.rank <= millis(process.now());
        process.ensure(is_due, "due", || format!("{} is taken before its time, {}", item.path(), record.rank));
        let was_there_before = |oracle: &Oracle| {
            let states = record.paths.first().map(|first| oracle.states(first, Zxid(0), item.id()));
            states.into_iter().flatten().flatten().any(|state| state.czxid < item.id())
        };
        if process.oracle(was_there_before) {
            process.count("put back");
        }
    }

    /// Checks that no more urgent item was left: one that the same client had put before, and that
    /// was there all the time. If another session has put it back, the client must have `seen` that
    /// before the take, because its server may lag.
    pub(super) fn check_urgency(&self, item: &Item, began: Zxid, seen: Zxid, sessions: usize) {
        let process = &self.base.process;
        let Some(priority) = item.priority() else { return };
        if self.session_count() != sessions {
            return;
        }
        let is_kazoo = item.path().contains("/entry-");
        let until = process.oracle(Oracle::last);
        let own_sessions = self.history.borrow().sessions.of(process.number());
        let is_visible = |path: &str| {
            process.oracle(|oracle| {
                let is_own = |created| oracle.deed(created).is_some_and(|deed| own_sessions.contains(&deed.session));
                oracle.node(path).is_some_and(|node| node.czxid <= seen || is_own(node.czxid))
            })
        };
        for (data, record) in &self.history.borrow().items {
            let is_known = record.process == process.number()
                && record.queue == PRIORITY
                && matches!(record.outcome, Some(Ok(Put::Done)))
                && record.sessions == sessions
                && !record.may_repeat;
            // Kazoo's layout has no priorities below zero.
            let written = if is_kazoo { record.rank.max(0) } else { record.rank };
            if !is_known || written >= i64::from(priority) {
                continue;
            }
            let was_there = |path: &Arc<str>| {
                process.oracle(|oracle| oracle.states(path, began, until).iter().all(Option::is_some))
            };
            if record.paths.iter().any(|path| was_there(path) && is_visible(path)) {
                process.fail(
                    "urgency",
                    format!("{} is taken although {data} is more urgent: {:?}", item.path(), record.paths),
                );
            }
        }
    }
}

/// The last item that a task has taken in order: its number, and the transaction that put it.
#[derive(Default)]
pub(super) struct LastTaken(Option<(i64, Zxid)>);

impl LastTaken {
    /// Checks that a single taker gets the items in the order in which they were put, unless one
    /// was put back in between.
    pub(super) fn check(&mut self, process: &Process, item: &Item) {
        let digits = item.path().len() - 10;
        let number: i64 = item.path()[digits..].parse().unwrap_or(-1);
        if let Some((before, created)) = self.0 {
            if number < before && item.id() < created {
                process.fail("order", format!("{} comes behind number {before}, which was put later", item.path()));
            }
        }
        self.0 = Some((number, item.id()));
    }
}
