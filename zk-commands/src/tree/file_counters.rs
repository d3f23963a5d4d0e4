//! Decides how far an import advances the [counters](super::counters) of sequential nodes.
//!
//! Suppose that a file has `/queue` with one child, `item-0000000041`. After a plain import, the
//! counter of `/queue` is 1, because one child was created. New items would get the numbers 1, 2,
//! and so on. They would sort before the old item, and the create that gets 41 would fail with
//! `NodeExists`. So the import must advance the counter to at least 42.
//!
//! The right value is in the file only if it was exported with `--counters`. Otherwise the import
//! [guesses it from the names](super::sequential_names) of the children.
//!
//! Advancing a counter by one is a *step*, and costs a create and a delete. `--max-counter-steps`
//! limits the steps of an import, so some counters may have to be *skipped*.
//!
//! An import uses [`FileCounters`] in this order:
//!
//! 1. [`add_node`](FileCounters::add_node) takes each node of the file.
//! 2. [`read_target`](FileCounters::read_target) finds out where the counters would be without any
//!    steps.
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

/// What is known about the counter of one node. Each number is a value of that counter: the number
/// that the next sequential child would get.
#[derive(Default)]
struct NodeCounter {
    /// The value in the file, if the export has stored it.
    exported: Option<u32>,
    /// The lowest value above all children of the kind [`NameKind::Sequential`].
    above_sequential: u32,
    /// The same for [`NameKind::DoubtfulLow`]. It is separate from `above_doubtful`, so that one
    /// sibling with an unaffordable number does not keep the counter from passing the low ones.
    above_doubtful_low: u32,
    /// The same for [`NameKind::Doubtful`].
    above_doubtful: u32,
    /// Whether a child is of the kind [`NameKind::TimeOrHash`].
    has_time_or_hash: bool,
    /// The value after the import, with the steps that have been allotted so far.
    planned: u32,
    /// Whether any steps have been allotted.
    has_steps: bool,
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
    |counter| counter.above_doubtful_low,
    |counter| counter.above_doubtful,
];

impl NodeCounter {
    fn add_child(&mut self, name: &str) {
        self.planned += 1;
        let Some(number) = path::sequence(name) else { return };
        let kind = match self.exported {
            Some(exported) => NameKind::from_counter(exported, number),
            None => NameKind::from_name(name, number),
        };
        let next = number + 1;
        match kind {
            NameKind::Sequential => self.above_sequential = self.above_sequential.max(next),
            NameKind::DoubtfulLow => self.above_doubtful_low = self.above_doubtful_low.max(next),
            NameKind::Doubtful => self.above_doubtful = self.above_doubtful.max(next),
            NameKind::TimeOrHash => self.has_time_or_hash = true,
            NameKind::Unrelated => {}
        }
    }

    /// Returns the value that the import must reach. Below it, the counter counts as skipped.
    fn required(&self) -> u32 {
        self.exported.unwrap_or(self.above_sequential)
    }

    /// Returns the lowest value above all children that are certainly or possibly sequential.
    fn above_all_children(&self) -> u32 {
        self.above_sequential.max(self.above_doubtful_low).max(self.above_doubtful)
    }

    fn is_skipped(&self) -> bool {
        self.planned < self.required()
    }

    /// Returns whether the counter may need steps or a message.
    fn is_relevant(&self) -> bool {
        self.required() > 0 || self.above_all_children() > 0 || self.has_time_or_hash
    }

    /// Returns whether the counter ignores a child's number: that of a time or a hash, or a
    /// doubtful one for which no steps were left.
    fn ignores_a_name(&self) -> bool {
        self.has_time_or_hash || self.above_all_children() > self.planned.max(self.required())
    }
}

impl FileCounters {
    /// Records a node of the tree at `root`, with its exported counter if the file has one. A
    /// parent must be added before its children.
    pub(crate) fn add_node(&mut self, root: &str, path: &str, exported: Option<u32>) {
        if exported.is_some() {
            self.by_path.entry(path.to_owned()).or_default().exported = exported;
        }
        if path == root {
            return;
        }
        if let Some(parent) = path::parent(path) {
            self.by_path.entry(parent.to_owned()).or_default().add_child(path::name(path));
        }
    }

    /// Reads the value that each counter will have once the plan's nodes exist, without any steps.
    ///
    /// Until this call, the values assume a new tree, in which each counter starts at 0. But a node
    /// that exists in the target has a counter already.
    pub(crate) fn read_target(&mut self, plan: &mut WritePlan<'_>) -> Result<(), Failure> {
        self.by_path.retain(|_, counter| counter.is_relevant());
        let paths: Vec<&str> = self.by_path.keys().map(String::as_str).collect();
        let values = plan.next_numbers(&paths)?;
        for (counter, value) in self.by_path.values_mut().zip(values) {
            // A node that the plan leaves out has no value. With the maximum, it gets no steps.
            counter.planned = value.unwrap_or(u32::MAX);
        }
        Ok(())
    }

    /// Divides `max_steps` among the counters, and adds the steps to the plan.
    pub(crate) fn advance(&mut self, plan: &mut WritePlan<'_>, max_steps: u64) {
        self.allot_steps(max_steps);
        for (path, counter) in self.by_path.iter().filter(|(_, counter)| counter.has_steps) {
            plan.advance_counter(path, counter.planned);
        }
    }

    /// Divides `max_steps` among the counters, for one of the [`GOALS`] after the other.
    ///
    /// Within a goal, the counters that need the fewest steps come first. A counter gets all the
    /// steps that it needs for the goal, or none.
    pub(super) fn allot_steps(&mut self, max_steps: u64) {
        let mut steps_left = max_steps;
        for goal in GOALS {
            let mut behind: Vec<_> =
                self.by_path.values_mut().filter(|counter| counter.planned < goal(counter)).collect();
            behind.sort_by_key(|counter| goal(counter) - counter.planned);
            for counter in behind {
                let steps = u64::from(goal(counter) - counter.planned);
                if steps > steps_left {
                    break;
                }
                steps_left -= steps;
                counter.planned = goal(counter);
                counter.has_steps = true;
            }
        }
    }

    /// Returns the number that the next sequential child of a node gets after the import.
    pub(super) fn planned(&self, path: &str) -> u32 {
        self.by_path.get(path).map_or(0, |counter| counter.planned)
    }

    /// Returns the path of each skipped counter, and the number of steps that it still needs.
    pub(crate) fn skipped(&self) -> impl Iterator<Item = (&str, u64)> {
        let skipped = self.by_path.iter().filter(|(_, counter)| counter.is_skipped());
        skipped.map(|(path, counter)| (path.as_str(), u64::from(counter.required() - counter.planned)))
    }

    /// Returns the number of steps that all skipped counters together still need.
    pub(crate) fn missing_steps(&self) -> u64 {
        self.skipped().map(|(_, steps)| steps).sum()
    }

    /// Prints a note about ignored names, and reports each skipped counter as a failure.
    pub(crate) fn report_skipped(&self, session: &Session) {
        self.note_ignored_names();
        for (path, counter) in self.by_path.iter().filter(|(_, counter)| counter.is_skipped()) {
            let message = format!(
                "counter skipped: the next sequential child gets the number {} instead of {}",
                counter.planned,
                counter.required()
            );
            let mut failure = Failure::new(Exit::CounterSkipped, message).about(path);
            if counter.planned < counter.above_sequential {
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
    /// after all nodes are written.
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
        let colliding = self.by_path.iter().filter(|(_, counter)| counter.planned < counter.above_all_children());
        warn_of_collisions(colliding.map(|(path, _)| path));
    }
}
