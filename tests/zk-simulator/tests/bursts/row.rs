//! Checks how the traffic of a call grows with the size of a burst.
//!
//! Each [`Row`] of the test's table names a call and its expected [`Growth`]. In a linear row, for
//! example, 200 calls may cost at most 12 times the requests and bytes of 20 calls.

use crate::burst::{Burst, Cost, Fallible, Paths, Setup};

/// How the cost of a burst grows, ordered from best to worst. If a recipe's method is not `Linear`,
/// its API docs must state a bound for concurrent calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Growth {
    Linear,
    /// The traffic is linear, but each call holds an ephemeral node. That limits the size of a
    /// burst: see `MAX_EPHEMERAL_BYTES`.
    NodePerCall,
    Superlinear,
}

/// A row is measured with a *pair* of bursts. The larger has this many times as many calls.
const FACTOR: usize = 10;

/// The servers' default `jute.maxbuffer`. The transaction that ends a session lists the paths of
/// all its ephemeral nodes, and must fit this limit.
const MAX_EPHEMERAL_BYTES: usize = 1 << 20;

/// The size of a pair of bursts.
#[derive(Clone, Copy)]
struct Size {
    /// The calls in the larger burst.
    calls: usize,
    /// In a linear row, the larger burst costs at most this many times as much as the smaller one.
    max_ratio: usize,
    /// A row is `NodePerCall` if the paths of its ephemeral nodes exceed this total size.
    max_ephemeral_bytes: usize,
}

/// Exactly linear growth would give a ratio of `FACTOR`. 12 allows 20 % more.
const SMALL: Size = Size { calls: 200, max_ratio: 12, max_ephemeral_bytes: MAX_EPHEMERAL_BYTES };
/// For superlinear rows, which are slow.
const TINY: Size = Size { calls: 60, ..SMALL };
/// For linear rows with `--large`. The higher ratio allows for costs that only large bursts have,
/// such as extra requests to delete temporary nodes early.
const LARGE: Size = Size { calls: 30_000, max_ratio: 20, ..SMALL };
/// For `NodePerCall` rows with `--large`. `LARGE` would take minutes, because the client scans its
/// send queue for each guard (of a lock, say) that a call creates. The byte limit is scaled down
/// with the calls.
const MEDIUM: Size = Size { calls: LARGE.calls / FACTOR, max_ephemeral_bytes: MAX_EPHEMERAL_BYTES / FACTOR, ..LARGE };

pub(crate) struct Row {
    pub(crate) name: String,
    /// Whether the calls share one path or use separate ones.
    pub(crate) paths: Paths,
    pub(crate) growth: Growth,
    /// Whether a `LARGE` burst would outlast the simulator's time limit, so that `MEDIUM` applies.
    pub(crate) is_in_turn: bool,
    pub(crate) setup: Setup,
}

impl Row {
    /// Prints the row's costs. Fails if they grow faster or slower than the row says.
    pub(crate) fn check(&self, is_large: bool) -> Fallible {
        if self.growth == Growth::Superlinear {
            return self.check_growth(TINY, Growth::Superlinear);
        }
        // Try `SMALL` first: if the call has become superlinear, a large burst would not finish.
        // Expect `Linear` even for a `NodePerCall` row, because `SMALL` creates too few nodes to
        // exceed `max_ephemeral_bytes`.
        self.check_growth(SMALL, Growth::Linear)?;
        if !is_large {
            return Ok(());
        }
        let size = if self.growth == Growth::NodePerCall || self.is_in_turn { MEDIUM } else { LARGE };
        self.check_growth(size, self.growth)
    }

    /// Measures with and without a server stall. The worse of the two results must be `expected`.
    fn check_growth(&self, size: Size, expected: Growth) -> Fallible {
        let measure = |has_stall| self.measure(size, has_stall);
        let without_stall = measure(false)?;
        let with_stall = measure(true)?;
        let measured = without_stall.max(with_stall);
        if measured != expected {
            return Err(format!("expected {expected:?} at {} calls, measured {measured:?}", size.calls).into());
        }
        Ok(())
    }

    /// Runs and prints a pair of bursts.
    fn measure(&self, size: Size, has_stall: bool) -> Fallible<Growth> {
        let calls = size.calls;
        let cost = |calls| Burst { calls, paths: self.paths, has_stall }.measure(self.setup.clone());
        let smaller = cost(calls / FACTOR)?;
        let larger = cost(calls)?;
        let growth = growth(&smaller, &larger, size);
        let pair = |figure: fn(&Cost) -> usize| format!("{}/{}", figure(&smaller), figure(&larger));
        print_line([
            &self.name,
            &format!("{:?}", self.paths),
            if has_stall { "yes" } else { "no" },
            &format!("{}/{calls}", calls / FACTOR),
            &pair(|cost| cost.requests),
            &pair(|cost| cost.bytes),
            &pair(|cost| cost.peak_ephemeral_bytes),
            &format!("{growth:?}"),
        ]);
        Ok(growth)
    }
}

fn growth(smaller: &Cost, larger: &Cost, size: Size) -> Growth {
    if larger.requests > size.max_ratio * smaller.requests || larger.bytes > size.max_ratio * smaller.bytes {
        Growth::Superlinear
    } else if larger.peak_ephemeral_bytes > size.max_ephemeral_bytes {
        Growth::NodePerCall
    } else {
        Growth::Linear
    }
}

pub(crate) fn print_header() {
    print_line(["call", "paths", "stall", "calls", "requests", "bytes", "ephemeral bytes", "growth"]);
}

fn print_line([name, paths, stall, calls, requests, bytes, ephemeral, growth]: [&str; 8]) {
    println!("{name:48} {paths:8} {stall:5} {calls:>10} {requests:>14} {bytes:>19} {ephemeral:>15} {growth}");
}
