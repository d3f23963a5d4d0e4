//! Advances the [counters](crate::tree::counters) of sequential nodes.
//!
//! Each step creates and deletes a child in one transaction, so no client ever lists that child,
//! and no interruption leaves it.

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

/// The size of a transaction in the servers' log, unless one step is larger.
const TRANSACTION_BYTES: usize = 32 << 10;
/// Makes a transaction count as larger, so that at most eight full ones are in flight.
const WEIGHT: usize = 16;
/// From so many steps on, other clients notice the load, so the command announces it.
const MANY_STEPS: u64 = 100_000;

/// A node, and the numbers that it has to skip.
pub(super) type Gap = (String, Range<u32>);

impl WritePlan<'_> {
    /// Returns the counter that each node has once the plan's nodes exist, if none is advanced.
    /// `None` for the servers' own nodes and for missing ones. The paths are the client's.
    pub(crate) fn next_numbers(&mut self, paths: &[&str]) -> Result<Vec<Option<u32>>, Failure> {
        let parents = self.read_places().and_then(|()| self.parents()).map_err(with_nothing_changed_note)?;
        let on_server =
            |path: &&str| (!self.is_reserved(path)).then(|| self.session.client.root().to_server(path).into());
        let paths: Vec<Option<String>> = paths.iter().map(on_server).collect();
        let reached =
            self.reached(paths.iter().filter_map(Option::as_deref), &parents).map_err(with_nothing_changed_note)?;
        Ok(paths.iter().map(|path| reached.get(path.as_deref()?).copied()).collect())
    }

    /// As [`next_numbers`](Self::next_numbers), by the servers' paths.
    fn reached<'p>(
        &self,
        paths: impl Iterator<Item = &'p str>,
        parents: &Parents,
    ) -> Result<HashMap<&'p str, u32>, Failure> {
        let created = |path: &str| parents.get(path).map_or(0, |below| below.created);
        let (new, existing): (Vec<_>, Vec<_>) = paths.partition(|path| self.is_new(path));
        let mut reached: HashMap<_, _> = new.into_iter().map(|path| (path, created(path))).collect();
        let keeper_zxid = if existing.is_empty() { None } else { keeper_zxid(self.session)? };
        let Session { without_chroot: client, request_timeout, .. } = self.session;
        // Unlike `exists`, this also works with only the permission "a".
        for (path, read) in pipelined(existing, |path| client.get_acl(path).resend().timeout(*request_timeout).send()) {
            let now = match read {
                Ok((_, stat)) => Counter::read(self.session, path, &stat, keeper_zxid)?.next_number(),
                // In doubt, a counter rather skips numbers than repeats them.
                Err(Error::Server(ErrorCode::NoAuth)) => 0,
                Err(Error::Server(ErrorCode::NoNode)) => continue,
                Err(error) => return Err(failure_at(self.session, path, ReadError(error))),
            };
            reached.insert(path, now.saturating_add(created(path)));
        }
        Ok(reached)
    }

    /// Returns the numbers that are left to skip once the plan's nodes exist. Refuses more than
    /// `max_steps` in all.
    pub(super) fn gaps(&self, parents: &mut Parents, max_steps: u64) -> Result<Vec<Gap>, Failure> {
        let reached = self.reached(self.counters.iter().map(|(path, _)| path.as_str()), parents)?;
        let gap = |(path, wanted): &(String, u32)| Some((path.clone(), *reached.get(path.as_str())?..*wanted));
        let mut gaps: Vec<Gap> = self.counters.iter().filter_map(gap).collect();
        gaps.retain(|(_, numbers)| !numbers.is_empty());
        for (path, _) in &gaps {
            parents.entry(path.clone()).or_default().skips_numbers = true;
        }
        let steps = total(&gaps);
        match gaps.iter().max_by_key(|(_, numbers)| numbers.len()) {
            Some((path, Range { start, end })) if steps > max_steps => {
                let message = format!(
                    "the next sequential child would get the number {start} instead of {end}, and advancing all \
                     counters takes {steps} steps: raise --max-counter-steps from {max_steps} ({STEP_COST}), or \
                     add --no-counters if no program creates sequential nodes in the copy"
                );
                Err(self.refusal(path, Exit::Other, message))
            }
            _ => Ok(gaps),
        }
    }
}

fn total(gaps: &[Gap]) -> u64 {
    gaps.iter().map(|(_, numbers)| numbers.len() as u64).sum()
}

/// Returns the size of a step in the servers' log, with a margin.
pub(super) fn step_bytes(parent: &str) -> usize {
    128 + 2 * parent.len()
}

/// Returns the operations that skip these numbers.
pub(super) fn steps(parent: &str, numbers: Range<u32>) -> impl Iterator<Item = Op<'_>> {
    let children = numbers.map(move |number| path::join(parent, &format!("zk-skip-{number}")));
    children.flat_map(|child| [trial::create(&child), Op::delete(child, None)])
}

pub(super) fn skip_numbers(session: &Session, gaps: &[Gap]) -> Result<(), Failure> {
    let transactions = gaps.iter().flat_map(|(path, numbers)| {
        let count = (TRANSACTION_BYTES / step_bytes(path)).max(1);
        numbers.clone().step_by(count).map(move |first| (path, first..numbers.end.min(first + count as u32)))
    });
    let send = |(parent, numbers): &(&String, Range<u32>)| {
        let multi = session.without_chroot.multi().ops(steps(parent, numbers.clone()));
        (numbers.len() * step_bytes(parent) * WEIGHT, multi.timeout(session.request_timeout).send())
    };
    if let steps @ MANY_STEPS.. = total(gaps) {
        note(format_args!("zk: advancing counters by {steps} steps (--max-counter-steps); {STEP_COST}"));
    }
    let mut progress = Progress::with_total("advancing counters", total(gaps));
    for ((parent, numbers), result) in pipelined_by_size(transactions, send) {
        interrupt::check()?;
        result.map_err(|error| {
            failure_at(session, parent, error).with_note("its counter stays behind, so sequential numbers may repeat")
        })?;
        progress.advance(numbers.len() as u64);
    }
    Ok(())
}
