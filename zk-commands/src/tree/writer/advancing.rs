//! Advances the [counters](crate::tree::counters) from which sequential nodes get their numbers.
//!
//! No request sets a counter. A *step* raises it by one: it creates and deletes a child in one
//! transaction, so no client ever lists that child, and no interruption leaves it behind.
//!
//! The `WritePlan` methods here predict each counter and the steps that it lacks.
//! `advance_counters` then takes these steps.

use std::{collections::HashMap, ops::Range};

use zk_proto::{client::Error, code::ErrorCode, path, request::Op};

use super::{
    check::Parents,
    failure_at,
    plan::{WritePlan, with_nothing_changed_note},
    trial,
};
use crate::{
    failure::{Exit, Failure, ReadError},
    interrupt,
    note::note,
    session::Session,
    tree::{
        counters::{Counter, STEP_COST, keeper_zxid},
        progress::Progress,
        window::{pipelined, pipelined_by_size},
    },
};

/// The target size of a transaction in the servers' log. A transaction has at least one step.
const TRANSACTION_BYTES: usize = 32 << 10;
/// Limits the full transactions in flight to eight. `pipelined_by_size` allows 4 MiB in flight, and
/// with this factor, a full transaction counts as 512 KiB.
const WINDOW_WEIGHT: usize = 16;
/// From so many steps on, other clients notice the load, so the command announces it.
const MANY_STEPS: u64 = 100_000;

/// A node's server path, and the range from its counter's predicted value to the wanted one.
pub(super) type CounterGap = (String, Range<u32>);

impl WritePlan<'_> {
    /// Predicts each node's counter after the plan's creates, but before any steps. Returns `None`
    /// for missing nodes and for the servers' own, such as `/zookeeper`. `paths` are relative to
    /// the chroot.
    pub(crate) fn next_numbers(&mut self, paths: &[&str]) -> Result<Vec<Option<u32>>, Failure> {
        // Read which planned nodes exist already, and count the creates below each parent.
        let parents = self.resolve_pending().and_then(|()| self.parents()).map_err(with_nothing_changed_note)?;
        let on_server =
            |path: &&str| (!self.is_reserved(path)).then(|| self.session.client.root().to_server(path).into());
        let server_paths: Vec<Option<String>> = paths.iter().map(on_server).collect();
        let predicted = self
            .predict_counters(server_paths.iter().filter_map(Option::as_deref), &parents)
            .map_err(with_nothing_changed_note)?;
        Ok(server_paths.iter().map(|path| predicted.get(path.as_deref()?).copied()).collect())
    }

    /// Like [`next_numbers`](Self::next_numbers), but takes server paths, which include the chroot.
    /// The result omits missing nodes.
    fn predict_counters<'p>(
        &self,
        paths: impl Iterator<Item = &'p str>,
        parents: &Parents,
    ) -> Result<HashMap<&'p str, u32>, Failure> {
        let planned_creates = |path: &str| parents.get(path).map_or(0, |changes| changes.created);
        let (new, existing): (Vec<_>, Vec<_>) = paths.partition(|path| self.is_new(path));
        let mut predicted: HashMap<_, _> = new.into_iter().map(|path| (path, planned_creates(path))).collect();
        // The last zxid if the server is ClickHouse Keeper, else `None`. `Counter::read` needs it
        // to be taken before the `Stat`.
        let keeper_zxid = if existing.is_empty() { None } else { keeper_zxid(self.session)? };
        let Session { without_chroot: client, request_timeout, .. } = self.session;
        // Only the `Stat` is needed. Unlike `exists`, `getACL` also works with only the `ADMIN`
        // permission.
        for (path, read) in pipelined(existing, |path| client.get_acl(path).resend().timeout(*request_timeout).send()) {
            let current = match read {
                Ok((_, stat)) => Counter::read(self.session, path, &stat, keeper_zxid)?.next_number(),
                // Assume the lowest value: skipping numbers is safer than repeating them.
                Err(Error::Server(ErrorCode::NoAuth)) => 0,
                Err(Error::Server(ErrorCode::NoNode)) => continue,
                Err(error) => return Err(failure_at(self.session, path, ReadError(error))),
            };
            predicted.insert(path, current.saturating_add(planned_creates(path)));
        }
        Ok(predicted)
    }

    /// Returns a gap for each counter that is still too low once the plan's nodes exist, and sets
    /// `advances_counter` for its node in `parents`. Fails if all gaps together take more than
    /// `max_steps`; the message names the largest gap.
    pub(super) fn counter_gaps(&self, parents: &mut Parents, max_steps: u64) -> Result<Vec<CounterGap>, Failure> {
        let predicted = self.predict_counters(self.counters.iter().map(|(path, _)| path.as_str()), parents)?;
        let mut counter_gaps: Vec<CounterGap> = Vec::new();
        for (path, wanted) in &self.counters {
            let Some(&next_number) = predicted.get(path.as_str()) else { continue };
            if next_number < *wanted {
                counter_gaps.push((path.clone(), next_number..*wanted));
                parents.entry(path.clone()).or_default().advances_counter = true;
            }
        }
        self.check_step_limit(&counter_gaps, max_steps)?;
        Ok(counter_gaps)
    }

    fn check_step_limit(&self, counter_gaps: &[CounterGap], max_steps: u64) -> Result<(), Failure> {
        let steps = total_steps(counter_gaps);
        if steps <= max_steps {
            return Ok(());
        }
        let largest_gap = counter_gaps.iter().max_by_key(|(_, numbers)| numbers.len());
        let Some((path, Range { start, end })) = largest_gap else { return Ok(()) };
        let message = format!(
            "the next sequential child would get the number {start} instead of {end}, and advancing all \
             counters takes {steps} steps: raise --max-counter-steps from {max_steps} ({STEP_COST}), or \
             add --no-counters if no program creates sequential nodes in the copy"
        );
        Err(self.refusal(path, Exit::Other, message))
    }
}

fn total_steps(counter_gaps: &[CounterGap]) -> u64 {
    counter_gaps.iter().map(|(_, numbers)| numbers.len() as u64).sum()
}

/// Estimates the size of a step in the servers' log. The create and the delete each contain the
/// path. 128 bytes cover their other fields, with a margin.
pub(super) fn step_bytes(parent: &str) -> usize {
    128 + 2 * parent.len()
}

/// Returns one step, a create and a delete below `parent`, for each of `numbers`.
pub(super) fn steps(parent: &str, numbers: Range<u32>) -> impl Iterator<Item = Op<'_>> {
    let children = numbers.map(move |number| path::join(parent, &format!("zk-skip-{number}")));
    children.flat_map(|child| [trial::create(&child), Op::delete(child, None)])
}

/// Splits a gap into ranges whose steps fit into one transaction.
fn split_into_transactions((parent, numbers): &CounterGap) -> impl Iterator<Item = (&String, Range<u32>)> {
    let steps_per_transaction = (TRANSACTION_BYTES / step_bytes(parent)).max(1);
    numbers.clone().step_by(steps_per_transaction).map(move |start| {
        let end = numbers.end.min(start + steps_per_transaction as u32);
        (parent, start..end)
    })
}

/// Takes the steps for all gaps, in pipelined transactions.
pub(super) fn advance_counters(session: &Session, counter_gaps: &[CounterGap]) -> Result<(), Failure> {
    let transactions = counter_gaps.iter().flat_map(split_into_transactions);
    let send = |(parent, numbers): &(&String, Range<u32>)| {
        let multi = session.without_chroot.multi().ops(steps(parent, numbers.clone()));
        let weighted_bytes = numbers.len() * step_bytes(parent) * WINDOW_WEIGHT;
        (weighted_bytes, multi.timeout(session.request_timeout).send())
    };
    let step_count = total_steps(counter_gaps);
    if step_count >= MANY_STEPS {
        note(format_args!("zk: advancing counters by {step_count} steps (--max-counter-steps); {STEP_COST}"));
    }
    let mut progress = Progress::with_total("advancing counters", step_count);
    for ((parent, numbers), result) in pipelined_by_size(transactions, send) {
        interrupt::check()?;
        result.map_err(|error| {
            failure_at(session, parent, error).with_note("its counter stays behind, so sequential numbers may repeat")
        })?;
        progress.advance(numbers.len() as u64);
    }
    Ok(())
}
