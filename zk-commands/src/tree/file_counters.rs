//! Decides how far an import advances the [counters](super::counters) of sequential nodes.
//!
//! A node's *counter* is the number of children ever created under it. Its next sequential child
//! gets that number.
//!
//! Suppose that a file has `/queue` with one child, `item-0000000041`. After a plain import, the
//! counter of `/queue` is 1, because one child was created. New items would get the numbers 1, 2,
//! and so on. They would sort before the old item, and the create that gets 41 would fail with
//! `NodeExists`. So the import must advance the counter to at least 42.
//!
//! Advancing a counter by one is a *step*, and costs a create and a delete. `--max-counter-steps`
//! limits the steps of an import. A counter is *skipped* if too few steps are left for the value
//! that it [must reach](NodeCounter::required).
//!
//! The right value is in the file only if it was exported with `--counters`. Otherwise the import
//! guesses it from the children whose names end with ten digits. Each such name has a [`NameKind`]:
//!
//! | example | kind | why | advance the counter beyond it? |
//! |---|---|---|---|
//! | `job-0000000042` | `Sequential` | exactly ten digits | yes, or it is skipped |
//! | `node10000000042` | `MaybeSequentialLow` | may be `node1` and 42 | if steps are left |
//! | `node10005000000` | `MaybeSequential` | may be `node1` and 5,000,000; the number is 10,000 or more | if steps are still left |
//! | `backup-1700012345` | `TimestampOrHash` | looks like a Unix time | no |
//!
//! If the file has the counter, a number below it is `Sequential`. A number at or slightly above
//! it is `MaybeSequential`, because the child may have been created during the export. A number far
//! above it is `Unrelated`.
//!
//! An import uses [`FileCounters`] in this order:
//!
//! 1. [`add_node`](FileCounters::add_node) takes each node of the file.
//! 2. [`read_baselines`](FileCounters::read_baselines) reads the counters that exist on the server.
//! 3. [`advance`](FileCounters::advance) divides the allowed steps among the counters.
//! 4. [`report_skipped`](FileCounters::report_skipped) tells the user which counters stay too low.

use std::collections::BTreeMap;

use zk_proto::path;

use super::{
    counters::{COLLIDES, STEP_COST, warn_of_collisions},
    sequential_names::NameKind,
    writer::{Obstacle, WritePlan},
};
use crate::{
    failure::{Exit, Failure},
    note::note,
    session::Session,
    text::and_others,
};

/// The counters of the nodes in a file.
#[derive(Default)]
pub(crate) struct FileCounters {
    by_path: BTreeMap<String, NodeCounter>,
}

/// What is known about the counter of one node.
#[derive(Default)]
struct NodeCounter {
    /// The counter's value in the file, if the export has stored it.
    exported: Option<u32>,
    /// The number of children that the node has in the file.
    children: u32,
    /// The highest number of a `Sequential` child plus one, or 0 if there is no such child.
    above_sequential: u32,
    /// The same for `MaybeSequentialLow`. With its own field, the counter can pass 42 even if too
    /// few steps are left to pass a sibling's 5,000,000.
    above_maybe_sequential_low: u32,
    /// The same for `MaybeSequential`.
    above_maybe_sequential: u32,
    /// Whether a child is of the kind `TimestampOrHash`.
    has_timestamp_or_hash: bool,
    baseline: Baseline,
    /// The steps that have been allotted to this counter so far.
    steps: u32,
}

/// The value of a counter after the import has created its nodes, but before any steps.
#[derive(Default)]
enum Baseline {
    /// The server has not been asked. In a new tree, the value is the number of children.
    #[default]
    AssumeNewTree,
    /// The node's counter on the server (0 for a new node), plus the children to be created.
    Predicted(u32),
    /// The node will not exist, or belongs to the server, like `/zookeeper`. Its counter needs no
    /// steps.
    NotImported,
}

/// Returns a value that a counter should reach.
type Goal = fn(&NodeCounter) -> u32;

/// What an import spends its steps on, the most important goal first.
const GOALS: [Goal; 4] = [
    // No sequential create collides with an existing child.
    |counter| counter.above_sequential,
    // No number is used again, not even that of a deleted child.
    NodeCounter::required,
    // No create collides with a child that is only possibly sequential.
    |counter| counter.above_maybe_sequential_low,
    |counter| counter.above_maybe_sequential,
];

impl NodeCounter {
    fn add_child(&mut self, name: &str) {
        self.children += 1;
        let Some(number) = path::sequence(name) else { return };
        let kind = match self.exported {
            Some(exported) => NameKind::from_counter(exported, number),
            None => NameKind::from_name(name, number),
        };
        let next = number + 1;
        match kind {
            NameKind::Sequential => self.above_sequential = self.above_sequential.max(next),
            NameKind::MaybeSequentialLow => self.above_maybe_sequential_low = self.above_maybe_sequential_low.max(next),
            NameKind::MaybeSequential => self.above_maybe_sequential = self.above_maybe_sequential.max(next),
            NameKind::TimestampOrHash => self.has_timestamp_or_hash = true,
            NameKind::Unrelated => {}
        }
    }

    /// Returns the value that the counter must reach: the exported one, or else the guessed one.
    fn required(&self) -> u32 {
        self.exported.unwrap_or(self.above_sequential)
    }

    /// Returns the lowest value above all children that are certainly or possibly sequential.
    fn above_all_children(&self) -> u32 {
        self.above_sequential.max(self.above_maybe_sequential_low).max(self.above_maybe_sequential)
    }

    /// Returns the value after the import, with the steps allotted so far. `None` if the node is
    /// not imported.
    fn final_value(&self) -> Option<u32> {
        match self.baseline {
            Baseline::AssumeNewTree => Some(self.children + self.steps),
            Baseline::Predicted(value) => Some(value + self.steps),
            Baseline::NotImported => None,
        }
    }

    /// Returns how many more steps the counter needs to reach `goal`.
    fn steps_to(&self, goal: u32) -> u32 {
        self.final_value().map_or(0, |value| goal.saturating_sub(value))
    }

    fn stays_below(&self, goal: u32) -> bool {
        self.steps_to(goal) > 0
    }

    fn is_skipped(&self) -> bool {
        self.stays_below(self.required())
    }

    /// Returns whether the counter may need steps or a message.
    fn is_relevant(&self) -> bool {
        self.required() > 0 || self.above_all_children() > 0 || self.has_timestamp_or_hash
    }

    /// Returns whether the import leaves the counter below a child's number because it does not
    /// trust the name: a timestamp, a hash, or a possibly sequential name when steps have run out.
    fn ignores_a_name(&self) -> bool {
        let above_all = self.above_all_children();
        // A number below the required value is not ignored. If the counter stays below that number,
        // it is reported as skipped instead.
        let has_optional_number = above_all > self.required();
        self.has_timestamp_or_hash || (has_optional_number && self.stays_below(above_all))
    }
}

impl FileCounters {
    /// Records a node of the tree at `root`, with its exported counter if the file has one. A
    /// parent must be added before its children.
    pub(crate) fn add_node(&mut self, root: &str, path: &str, exported: Option<u32>) {
        if exported.is_some() {
            self.by_path.entry(path.to_owned()).or_default().exported = exported;
        }
        // The root's parent is not part of the file.
        if path == root {
            return;
        }
        if let Some(parent) = path::parent(path) {
            self.by_path.entry(parent.to_owned()).or_default().add_child(path::name(path));
        }
    }

    /// Sets the [`Baseline`] of each counter from the tree on the server, where a node may exist
    /// and have a counter already. `plan` has the writes of the import.
    pub(crate) fn read_baselines(&mut self, plan: &mut WritePlan<'_>) -> Result<(), Failure> {
        self.by_path.retain(|_, counter| counter.is_relevant());
        let paths: Vec<&str> = self.by_path.keys().map(String::as_str).collect();
        let values = plan.next_numbers(&paths)?;
        for (counter, value) in self.by_path.values_mut().zip(values) {
            counter.baseline = value.map_or(Baseline::NotImported, Baseline::Predicted);
        }
        Ok(())
    }

    /// Divides `max_steps` among the counters, and adds the steps to the plan.
    pub(crate) fn advance(&mut self, plan: &mut WritePlan<'_>, max_steps: u64) {
        self.allot_steps(max_steps);
        for (path, counter) in self.by_path.iter().filter(|(_, counter)| counter.steps > 0) {
            if let Some(value) = counter.final_value() {
                plan.advance_counter(path, value);
            }
        }
    }

    /// Divides `max_steps` among the counters, goal by goal in the order of [`GOALS`].
    ///
    /// Within a goal, the counters that need the fewest steps come first. A counter gets all the
    /// steps that it needs for the goal, or none.
    pub(super) fn allot_steps(&mut self, max_steps: u64) {
        let mut steps_left = max_steps;
        for goal in GOALS {
            let mut behind: Vec<_> =
                self.by_path.values_mut().filter(|counter| counter.stays_below(goal(counter))).collect();
            behind.sort_by_key(|counter| counter.steps_to(goal(counter)));
            for counter in behind {
                let steps = counter.steps_to(goal(counter));
                if u64::from(steps) > steps_left {
                    break;
                }
                steps_left -= u64::from(steps);
                counter.steps += steps;
            }
        }
    }

    /// Returns the number that the next sequential child of a node gets after the import.
    pub(super) fn final_value(&self, path: &str) -> u32 {
        self.by_path.get(path).and_then(NodeCounter::final_value).unwrap_or(0)
    }

    /// Returns the path of each skipped counter, and the number of steps that it still needs.
    pub(crate) fn skipped(&self) -> impl Iterator<Item = (&str, u64)> {
        let skipped = self.by_path.iter().filter(|(_, counter)| counter.is_skipped());
        skipped.map(|(path, counter)| (path.as_str(), u64::from(counter.steps_to(counter.required()))))
    }

    /// Returns the number of steps that all skipped counters together still need.
    pub(crate) fn missing_steps(&self) -> u64 {
        self.skipped().map(|(_, steps)| steps).sum()
    }

    /// Prints a note about ignored names, and reports each skipped counter as a failure.
    pub(crate) fn report_skipped(&self, session: &Session) {
        self.note_ignored_names();
        for (path, counter) in self.by_path.iter().filter(|(_, counter)| counter.is_skipped()) {
            let Some(value) = counter.final_value() else { continue };
            let required = counter.required();
            let message =
                format!("counter skipped: the next sequential child gets the number {value} instead of {required}");
            let mut failure = Failure::new(Exit::CounterSkipped, message).about(path);
            if counter.stays_below(counter.above_sequential) {
                failure = failure.with_note(COLLIDES);
            }
            session.failures.report(failure);
        }
    }

    fn note_ignored_names(&self) {
        let mut ignoring = self.by_path.iter().filter(|(_, counter)| counter.ignores_a_name());
        let Some((path, _)) = ignoring.next() else { return };
        let others = and_others(ignoring.count());
        // The guess can be wrong: a prefix such as `node` makes a sequential name end like a hash.
        let risk = "if they are sequential after all, creates there may fail";
        note(format_args!("zk: {path}: names with numbers from times or hashes advance no counter ({risk}){others}"));
    }

    /// Tells the user how a second import can finish the skipped counters, if there are any. Called
    /// after all nodes are written. `obstacle` is set if the imported or existing ACLs would stop a
    /// second import with the same credentials.
    pub(crate) fn advise_second_run(&self, session: &Session, obstacle: Option<&Obstacle>) {
        let steps = self.missing_steps();
        if steps == 0 {
            return;
        }
        let credentials = obstacle.map(|obstacle| format!(" and {}", obstacle.needed_credentials)).unwrap_or_default();
        let advice = format!(
            "all else is restored; to finish, import again with --overwrite --max-counter-steps {steps}{credentials} \
             before programs use the tree: {STEP_COST}"
        );
        session.failures.report(Failure::new(Exit::CounterSkipped, advice));
    }

    /// Warns if a sequential create could collide with an existing child. For `upload` and
    /// `import --no-counters`, which advance no counter.
    pub(crate) fn warn_of_collisions(&self) {
        let colliding = self.by_path.iter().filter(|(_, counter)| counter.stays_below(counter.above_all_children()));
        warn_of_collisions(colliding.map(|(path, _)| path));
    }
}
