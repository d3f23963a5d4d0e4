//! Checks that each queue item is consumed at most once, and is not lost.
//!
//! A plain queue deletes items when a client takes them. It may lose one item for each take whose
//! outcome is unknown, and delivers none twice. A work queue may deliver an item
//! several times, and deletes it once, when a client has acknowledged it.

use std::collections::{BTreeMap, BTreeSet};

use super::Violation;
use crate::chaos::history::{Call, History, Op, OpId, Returned};

/// The operations on one queue. An item is identified by the id of the operation that put it.
#[derive(Default)]
struct QueueHistory<'a> {
    puts: BTreeMap<OpId, &'a Op>,
    /// The operations that certainly took each item.
    taken: BTreeMap<OpId, Vec<&'a Op>>,
    /// Items that a take returned without knowing whether it had deleted them itself, as after a
    /// lost reply.
    maybe_taken: BTreeSet<OpId>,
    /// The operations that certainly acknowledged each item.
    acked: BTreeMap<OpId, Vec<&'a Op>>,
    maybe_acked: BTreeSet<OpId>,
    /// The number of takes that may have taken an item, without learning which.
    unknown_takes: usize,
    /// Set if the history has an `Ack` for this queue, because only work queues have that call.
    is_work_queue: bool,
}

impl<'a> QueueHistory<'a> {
    /// Returns the operations that certainly removed each item from the queue.
    fn consumed(&self) -> &BTreeMap<OpId, Vec<&'a Op>> {
        if self.is_work_queue { &self.acked } else { &self.taken }
    }

    /// Returns the items that an operation may have removed from the queue.
    fn maybe_consumed(&self) -> &BTreeSet<OpId> {
        if self.is_work_queue { &self.maybe_acked } else { &self.maybe_taken }
    }
}

/// Checks all queues, and returns the number of puts.
pub(super) fn check(history: &History, violations: &mut Vec<Violation>) -> usize {
    let mut put_count = 0;
    for (queue, queue_ops) in group_by_queue(history) {
        put_count += queue_ops.puts.len();
        check_deliveries(history, queue, &queue_ops, violations);
        check_final_items(history, queue, &queue_ops, violations);
    }
    put_count
}

fn group_by_queue(history: &History) -> BTreeMap<&str, QueueHistory<'_>> {
    let mut queues: BTreeMap<&str, QueueHistory<'_>> = BTreeMap::new();
    for op in history.ops.values() {
        match (&op.call, op.returned()) {
            (Call::Put { queue }, _) => {
                queues.entry(queue).or_default().puts.insert(op.id, op);
            }
            (Call::Take { queue }, Some(Returned::Item { item, is_certain: true })) => {
                queues.entry(queue).or_default().taken.entry(*item).or_default().push(op);
            }
            (Call::Take { queue }, Some(Returned::Item { item, is_certain: false })) => {
                queues.entry(queue).or_default().maybe_taken.insert(*item);
            }
            (Call::Take { queue }, None) if op.has_unknown_outcome() => {
                queues.entry(queue).or_default().unknown_takes += 1;
            }
            (Call::Ack { queue, item }, returned) => {
                let queue_ops = queues.entry(queue).or_default();
                queue_ops.is_work_queue = true;
                if returned.is_some() {
                    queue_ops.acked.entry(*item).or_default().push(op);
                } else if op.has_unknown_outcome() {
                    queue_ops.maybe_acked.insert(*item);
                }
            }
            _ => {}
        }
    }
    queues
}

/// Checks that no item was consumed twice, or taken without having been put.
fn check_deliveries(history: &History, queue: &str, queue_ops: &QueueHistory<'_>, violations: &mut Vec<Violation>) {
    let consumed = queue_ops.consumed();
    for (item, ops) in consumed.iter().filter(|(_, ops)| ops.len() > 1) {
        let what = format!("item {item} of {queue} was consumed {} times", ops.len());
        violations.push(Violation::new("queues", what, queue_ops.puts.get(item).into_iter().chain(ops).copied()));
    }
    for (item, ops) in &queue_ops.taken {
        let put = queue_ops.puts.get(item);
        let was_never_put = match put {
            Some(put) => put.is_refused(),
            // In an unfinished history, the put's record may not have arrived yet.
            None => history.final_state.is_some(),
        };
        if was_never_put {
            let what = format!("item {item} of {queue} was taken, but never put");
            violations.push(Violation::new("queues", what, put.into_iter().chain(ops).copied()));
        }
    }
}

/// Checks that at the end each item was either consumed or is still in the queue, once.
fn check_final_items(history: &History, queue: &str, queue_ops: &QueueHistory<'_>, violations: &mut Vec<Violation>) {
    let consumed = queue_ops.consumed();
    let Some(final_state) = &history.final_state else { return };
    let mut remaining = BTreeMap::<OpId, usize>::new();
    for item in final_state.queue_items.get(queue).into_iter().flatten() {
        *remaining.entry(*item).or_default() += 1;
    }
    let mut lost: Vec<&Op> = Vec::new();
    for (item, &put) in &queue_ops.puts {
        let was_stored = put.returned().is_some();
        let may_be_consumed = consumed.contains_key(item) || queue_ops.maybe_consumed().contains(item);
        if was_stored && !may_be_consumed && !remaining.contains_key(item) {
            lost.push(put);
        }
    }
    let max_lost = if queue_ops.is_work_queue { 0 } else { queue_ops.unknown_takes };
    if lost.len() > max_lost {
        let what = format!("{} items of {queue} are lost, but at most {max_lost} may be", lost.len());
        violations.push(Violation::new("queues", what, lost));
    }
    for (item, count) in remaining {
        if count > 1 || consumed.contains_key(&item) {
            let what = format!(
                "item {item} of {queue} is duplicated: it is still queued {count} times, and was consumed by {:?}",
                consumed.get(&item)
            );
            violations.push(Violation::new("queues", what, queue_ops.puts.get(&item).copied()));
        }
    }
}
