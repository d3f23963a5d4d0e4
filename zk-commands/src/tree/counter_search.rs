//! Measures [counters](super::counters) on ClickHouse Keeper, where a `Stat` gives only an estimate
//! that may be too high.
//!
//! A real sequential create would advance the counter and fire watches, so this uses [`trial`]s. A
//! trial returns no names, but it tells which create fails. It first creates some sequential
//! children, say 10. Then it creates children with every tenth number in their names: 9, 19, 29 and
//! so on. If 29 exists already, the counter is in `20..30`, and the next trial searches that range.

use std::ops::Range;

use zk_proto::{
    code::{CreateMode, ErrorCode},
    path,
    record::Acl,
    request::{Create2, Op},
};

use super::writer::trial::{self, RefusedOp};
use crate::{failure::Failure, note::warn_once, session::Session, text::and_others};

/// The most numbers that one trial covers. That takes 512 creates.
const MAX_RANGE: u32 = 1 << 16;
/// While the search is near its guess, each trial covers this many times more numbers than the last.
const WIDENING: u32 = 16;
/// Limits the trials in flight, because the writes of other clients wait behind them.
const MAX_BYTES_IN_FLIGHT: usize = 256 << 10;

/// The search for the counter of one node.
pub(super) struct CounterSearch {
    server_path: String,
    /// The counter is at least this high.
    floor: u32,
    /// The likeliest value. It does not matter by how much the counter exceeds it.
    guess: u32,
    /// The numbers that the next trial covers. The [`stride`](Self::stride) divides their count.
    range: Range<u32>,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Tries ever wider ranges around the guess.
    Widening,
    /// Tries all ranges from the floor to the guess. Going upwards, it cannot miss a counter that
    /// other clients advance meanwhile.
    Scanning,
    /// The server refuses the creates.
    Refused(ErrorCode),
}

impl CounterSearch {
    /// `guess` is the estimate, or the value that the caller needs if that is lower.
    pub(super) fn new(server_path: String, children: u32, guess: u32) -> Self {
        Self { server_path, floor: children, guess, range: guess..guess + 1, stage: Stage::Widening }
    }

    fn is_finished(&self) -> bool {
        self.floor >= self.guess || matches!(self.stage, Stage::Refused(_))
    }

    /// Returns the number of sequential creates in the next trial.
    fn stride(&self) -> usize {
        self.range.len().isqrt()
    }

    /// Estimates the size of the next trial.
    fn trial_bytes(&self) -> usize {
        let creates = self.stride() + self.range.len() / self.stride();
        // 80 bytes cover the child's name and the other fields of a create.
        creates * (self.server_path.len() + 80)
    }

    fn ops(&self) -> Vec<Op<'static>> {
        let prefix = path::join(&self.server_path, "zk-trial-");
        let acl = Acl::open();
        let create = Create2 { mode: CreateMode::PersistentSequential, acl: Some(&acl), ..Create2::new(&prefix, b"") };
        let stride = self.stride();
        let mut ops = vec![Op::Create(create).into_owned(); stride];
        let last_numbers = self.range.clone().step_by(stride).map(|first| first + stride as u32 - 1);
        ops.extend(last_numbers.map(|number| trial::create(&format!("{prefix}{number:010}"))));
        ops
    }

    fn apply(&mut self, result: Option<RefusedOp>) {
        let stride = self.stride();
        match result {
            Some(RefusedOp { index, error: ErrorCode::NodeExists }) if index >= stride => {
                self.floor = self.range.start + ((index - stride) * stride) as u32;
                self.range = self.floor..self.floor + stride as u32;
                self.guess = self.guess.min(self.range.end - 1);
            }
            Some(RefusedOp { error, .. }) => self.stage = Stage::Refused(error),
            None => self.choose_next_range(),
        }
    }

    /// Continues after a trial has shown that the counter is not in `range`.
    fn choose_next_range(&mut self) {
        let width = self.range.end - self.range.start;
        if self.range.start <= self.floor {
            self.floor = self.range.end;
        }
        if self.stage == Stage::Widening && width < MAX_RANGE {
            let start = self.guess.saturating_sub(width * WIDENING / 2);
            self.range = start..start + width * WIDENING;
        } else {
            self.range = self.floor..self.floor + MAX_RANGE;
            self.stage = Stage::Scanning;
        }
    }
}

/// Returns, for each search, the lower of the counter and the guess. Where the server refuses the
/// trial, warns and returns the guess.
pub(super) fn measure(session: &Session, mut searches: Vec<CounterSearch>) -> Result<Vec<u32>, Failure> {
    loop {
        let mut unfinished: Vec<_> = searches.iter_mut().filter(|search| !search.is_finished()).collect();
        let Some(largest) = unfinished.iter().map(|search| search.trial_bytes()).max() else { break };
        for batch in unfinished.chunks_mut(MAX_BYTES_IN_FLIGHT.div_ceil(largest)) {
            for (search, result) in trial::run_each(session, batch, |search| search.ops())? {
                search.apply(result);
            }
        }
    }
    warn_of_refusals(session, &searches);
    Ok(searches.iter().map(|search| search.guess).collect())
}

fn warn_of_refusals(session: &Session, searches: &[CounterSearch]) {
    let mut refusals = searches.iter().filter_map(|search| match search.stage {
        // A node that was deleted meanwhile has no counter.
        Stage::Refused(ErrorCode::NoNode) | Stage::Widening | Stage::Scanning => None,
        Stage::Refused(error) => Some((&search.server_path, error)),
    });
    let Some((server_path, error)) = refusals.next() else { return };
    let path = session.client.root().to_client(server_path).unwrap_or(server_path);
    warn_once(format_args!(
        "{path}: the counter may stay too low: on ClickHouse Keeper, measuring it takes a create, which is refused \
         ({error}); run the command again when it is allowed{}",
        and_others(refusals.count())
    ));
}
