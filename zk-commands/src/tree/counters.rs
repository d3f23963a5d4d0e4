//! The counters from which sequential nodes get their numbers.
//!
//! A node counts all children that were ever created below it. A copy has counted only those that
//! still exist, so it would give out numbers again. No request sets a counter: only creating and
//! deleting children advances it.

use std::fmt::Display;

use clap::Args;
use zk_proto::{Zxid, path, record::Stat};

use super::{
    compare::Compared,
    rebase::{join_path, relative_path},
    reserved::is_keeper,
    walk::{walk_tree, walked_nodes},
};
use crate::{failure::Failure, note::warn_once, session::Session, text::and_others};

/// The default of `--max-counter-steps`.
pub(crate) const DEFAULT_STEPS: u64 = 1_000_000;
/// What advancing a counter costs other clients.
pub(crate) const STEP_COST: &str = "each step sends two events to every recursive watcher of the node";
/// The harm of a counter that is too low.
pub(crate) const COLLIDES: &str = "the counter stays below the number of a child, so sequential creates may fail";

/// How a copy gets the counters of its source.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct CounterOptions {
    /// Do not copy the counters of sequential nodes: numbers then repeat, and creates may fail
    #[arg(long)]
    pub(crate) no_counters: bool,

    /// Advance counters by at most this much in all. Each step creates and deletes a node, so the
    /// server sends two events to every client that watches the tree recursively
    #[arg(long, value_name = "N", default_value_t = DEFAULT_STEPS, conflicts_with = "no_counters")]
    pub(crate) max_counter_steps: u64,
}

impl CounterOptions {
    /// Returns the counters to advance, whose paths are relative to `root`.
    pub(crate) fn lags(self, lags: Lags, root: &str) -> Vec<Lag> {
        let lags = lags.finish();
        if !self.no_counters {
            return lags;
        }
        warn_of_collisions(lags.iter().filter(|lag| lag.collides()).map(|lag| join_path(root, &lag.path)));
        Vec::new()
    }
}

/// Says that the counters of these nodes stay below the numbers of their children.
pub(crate) fn warn_of_collisions(mut paths: impl Iterator<Item = impl Display>) {
    if let Some(first) = paths.next() {
        warn_once(format_args!("{first}: {COLLIDES}{}", and_others(paths.count())));
    }
}

/// The counter of a node, as far as clients can see it.
///
/// On ClickHouse Keeper, `cversion` also counts each change of a child's data. Those of existing
/// children can be taken off. Those of deleted ones make the counter look higher than it is.
#[derive(Clone, Copy)]
pub(crate) struct Counter {
    /// Twice the counter: servers send that less the children, and it wraps at 32 bits.
    doubled: i32,
    /// On Keeper, a transaction that the `Stat` includes. It has not counted later changes.
    keeper_zxid: Option<Zxid>,
}

impl Counter {
    pub(crate) fn new(stat: &Stat, keeper_zxid: Option<Zxid>) -> Self {
        Self { doubled: stat.cversion.wrapping_add(stat.num_children), keeper_zxid }
    }

    /// Returns the counter of a node, by its path on the server. On Keeper, reads its children.
    pub(crate) fn read(session: &Session, path: &str, stat: &Stat, keeper_zxid: Option<Zxid>) -> Result<Self, Failure> {
        let mut counter = Self::new(stat, keeper_zxid);
        if keeper_zxid.is_some() && stat.num_children > 0 && stat.cversion != stat.num_children {
            let children = walk_tree(&session.without_chroot, session, path)?.stats_only().max_depth(1);
            for child in walked_nodes(children, path).skip(1) {
                child?.1.iter().for_each(|stat| counter.add_child(stat));
            }
        }
        Ok(counter)
    }

    pub(crate) fn add_child(&mut self, child: &Stat) {
        if self.keeper_zxid.is_some_and(|seen| child.mzxid <= seen) && (0..=self.doubled).contains(&child.version) {
            self.doubled -= child.version;
        }
    }

    /// Returns the number that the next sequential child gets.
    pub(crate) fn next_number(self) -> u32 {
        u32::from_ne_bytes(self.doubled.to_ne_bytes()) / 2
    }
}

/// Returns the last transaction if the servers are ClickHouse Keeper.
pub(crate) fn keeper_zxid(session: &Session) -> Result<Option<Zxid>, Failure> {
    Ok(is_keeper(session)?.then(|| session.client.last_zxid()))
}

/// A counter that is lower in the copy than in the source.
pub(crate) struct Lag {
    pub(crate) path: String,
    /// The counter of the source.
    pub(crate) wanted: u32,
    /// The least that the copy has counted once all its children exist.
    pub(crate) reached: u32,
    /// The highest number below `wanted` in the name of a child.
    highest_used: Option<u32>,
}

impl Lag {
    /// Returns whether the copy would give out the number of an existing child.
    pub(crate) fn collides(&self) -> bool {
        self.highest_used.is_some_and(|used| used >= self.reached)
    }
}

/// A node whose children the walk has not finished.
struct Open {
    path: String,
    source: Counter,
    copy: Option<Counter>,
    missing_children: u32,
    highest_used: Option<u32>,
}

/// Finds the counters that a copy must advance, during a walk of the source.
#[derive(Default)]
pub(crate) struct Lags {
    /// Of the source and of the copy.
    keeper_zxids: [Option<Zxid>; 2],
    /// The last node and those above it.
    open: Vec<Open>,
    found: Vec<Lag>,
}

impl Lags {
    /// Begins before the walk.
    pub(crate) fn new(source: &Session, copy: &Session) -> Result<Self, Failure> {
        Ok(Self { keeper_zxids: [keeper_zxid(source)?, keeper_zxid(copy)?], open: Vec::new(), found: Vec::new() })
    }

    /// Begins before the walk, for a copy that does not exist yet.
    pub(crate) fn of_source(keeper_zxid: Option<Zxid>) -> Self {
        Self { keeper_zxids: [keeper_zxid, None], ..Self::default() }
    }

    /// Takes the next node of the walk, with its copy if that exists already.
    pub(crate) fn visit(&mut self, path: &str, source: &Stat, copy: Option<&Stat>) {
        while self.open.last().is_some_and(|open| relative_path(path, &open.path).is_none()) {
            self.close_last();
        }
        if let Some(parent) = self.open.last_mut() {
            let used = path::sequence(path).filter(|used| *used < parent.source.next_number());
            parent.highest_used = parent.highest_used.max(used);
            parent.source.add_child(source);
            match parent.copy.as_mut().zip(copy) {
                Some((counter, copy)) => counter.add_child(copy),
                None => parent.missing_children += 1,
            }
        }
        self.open.push(Open {
            path: path.to_owned(),
            source: Counter::new(source, self.keeper_zxids[0]),
            copy: copy.map(|copy| Counter::new(copy, self.keeper_zxids[1])),
            missing_children: 0,
            highest_used: None,
        });
    }

    /// Takes the next node of a comparison in which the first tree is the source.
    pub(crate) fn visit_compared(&mut self, compared: &Compared) {
        match compared {
            Compared::Equal { path, first, second } => self.visit(path, &first.node.stat, Some(&second.node.stat)),
            Compared::MissingOrChanged { path, first, second } => {
                self.visit(path, &first.node.stat, second.as_ref().map(|second| &second.node.stat));
            }
            Compared::OnlyInSecond { .. } | Compared::Ephemeral | Compared::Occupied => {}
        }
    }

    pub(crate) fn finish(mut self) -> Vec<Lag> {
        while !self.open.is_empty() {
            self.close_last();
        }
        self.found
    }

    fn close_last(&mut self) {
        let Some(Open { path, source, copy, missing_children, highest_used }) = self.open.pop() else { return };
        let (wanted, reached) = (source.next_number(), copy.map_or(0, Counter::next_number) + missing_children);
        if reached < wanted {
            self.found.push(Lag { path, wanted, reached, highest_used });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counter_is_found_up_to_its_end() {
        for (counter, num_children) in [(0, 1), (6, 3), (1 << 30, 0), (i32::MAX, 5)] {
            let cversion = i32::wrapping_mul(counter, 2).wrapping_sub(num_children);
            let stat = Stat { cversion, num_children, ..Stat::default() };
            assert_eq!(Counter::new(&stat, None).next_number(), counter.unsigned_abs());
        }
    }
}
