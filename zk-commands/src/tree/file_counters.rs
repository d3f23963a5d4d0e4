//! Decides how far an import advances the [counters](super::counters) of sequential nodes.
//!
//! Suppose that a file has `/queue` with one child, `item-0000000041`. After a plain import, the
//! counter of `/queue` is 1, because one child was created. New items would get the numbers 1, 2,
//! and so on. They would sort before the old item, and the create that gets 41 would fail with
//! `NodeExists`. So the import must advance the counter to at least 42.
//!
//! `--max-counter-steps` limits the steps of the whole import. This module spends them on each
//! [`Goal`] in turn:
//!
//! 1. `AboveSequential`: the counter reaches 42, one above the highest sequential child.
//! 2. `Required`: it reaches the value that `zk export --counters` has stored, say 50 if the last
//!    items had been deleted. Without a stored value, this is the same as the first goal.
//! 3. The optional goals: it also exceeds the numbers in names that may or may not be sequential,
//!    such as `node10000000077`.
//!
//! A counter that misses `Required` is *skipped*, which the import reports as a failure.
//!
//! An import uses [`FileCounters`] in this order:
//!
//! 1. [`add_node`](FileCounters::add_node) takes each node of the file.
//! 2. [`predict_values`](FileCounters::predict_values) reads the counters that exist on the server.
//! 3. [`plan_steps`](FileCounters::plan_steps) divides the allowed steps among the counters.
//! 4. [`report_skipped`](FileCounters::report_skipped) tells the user which counters stay too low.

use std::collections::BTreeMap;

use zk_proto::path;

use super::{
    counters::{COLLISION_WARNING, STEP_COST_NOTE, warn_of_collisions},
    node_counter::{Baseline, Goal, NodeCounter},
    writer::{Obstacle, WritePlan},
};
use crate::{
    failure::{Exit, Failure},
    note::note,
    session::Session,
    text::and_others,
};

#[derive(Default)]
pub(crate) struct FileCounters {
    by_path: BTreeMap<String, NodeCounter>,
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

    /// Sets each counter's [`Baseline`], its value before any steps: the counter on the server (0
    /// for a new node), plus the children that `plan` creates.
    pub(crate) fn predict_values(&mut self, plan: &mut WritePlan<'_>) -> Result<(), Failure> {
        // Keep only the counters that may need steps, or that `note_ignored_names` reports.
        self.by_path.retain(|_, counter| counter.may_need_steps_or_note());
        let paths: Vec<&str> = self.by_path.keys().map(String::as_str).collect();
        let values = plan.next_numbers(&paths)?;
        for (counter, value) in self.by_path.values_mut().zip(values) {
            counter.baseline = value.map_or(Baseline::NotImported, Baseline::Predicted);
        }
        Ok(())
    }

    /// Divides `max_steps` among the counters, and adds the steps to the plan.
    pub(crate) fn plan_steps(&mut self, plan: &mut WritePlan<'_>, max_steps: u64) {
        self.allot_steps(max_steps);
        for (path, counter) in self.by_path.iter().filter(|(_, counter)| counter.steps > 0) {
            if let Some(value) = counter.final_value() {
                plan.advance_counter(path, value);
            }
        }
    }

    /// Divides `max_steps` among the counters, goal by goal in the order of priority.
    ///
    /// Within a goal, the counters that need the fewest steps come first. A counter gets all the
    /// steps that it needs for the goal, or none.
    pub(super) fn allot_steps(&mut self, max_steps: u64) {
        let mut steps_left = max_steps;
        for goal in Goal::BY_PRIORITY {
            let mut behind: Vec<_> = self.by_path.values_mut().filter(|counter| counter.misses(goal)).collect();
            behind.sort_by_key(|counter| counter.steps_to(goal));
            for counter in behind {
                let steps = counter.steps_to(goal);
                if u64::from(steps) > steps_left {
                    break;
                }
                steps_left -= u64::from(steps);
                counter.steps += steps;
            }
        }
    }

    /// Returns the path of each skipped counter, and the number of steps that it still needs.
    pub(crate) fn skipped(&self) -> impl Iterator<Item = (&str, u64)> {
        let skipped = self.by_path.iter().filter(|(_, counter)| counter.misses(Goal::Required));
        skipped.map(|(path, counter)| (path.as_str(), u64::from(counter.steps_to(Goal::Required))))
    }

    /// Returns the number of steps that all skipped counters together still need.
    pub(crate) fn missing_steps(&self) -> u64 {
        self.skipped().map(|(_, steps)| steps).sum()
    }

    /// Prints a note about ignored names, and reports each skipped counter as a failure.
    pub(crate) fn report_skipped(&self, session: &Session) {
        self.note_ignored_names();
        for (path, counter) in self.by_path.iter().filter(|(_, counter)| counter.misses(Goal::Required)) {
            let Some(value) = counter.final_value() else { continue };
            let required = counter.value_of(Goal::Required);
            let message =
                format!("counter skipped: the next sequential child gets the number {value} instead of {required}");
            let mut failure = Failure::new(Exit::CounterSkipped, message).about(path);
            if counter.misses(Goal::AboveSequential) {
                failure = failure.with_note(COLLISION_WARNING);
            }
            session.failures.report(failure);
        }
    }

    /// Prints a note if some child names end with numbers that the import treats as timestamps or
    /// hashes. It does not advance a counter past those.
    fn note_ignored_names(&self) {
        let mut ignoring = self.by_path.iter().filter(|(_, counter)| counter.ignores_a_name());
        let Some((path, _)) = ignoring.next() else { return };
        let others = and_others(ignoring.count());
        // The guess can be wrong: the sequential name `node0000000041` ends like a hash, because
        // `d` and `e` are hexadecimal digits.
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
             before programs use the tree: {STEP_COST_NOTE}"
        );
        session.failures.report(Failure::new(Exit::CounterSkipped, advice));
    }

    /// Warns if a sequential create could collide with an existing child. For `upload` and
    /// `import --no-counters`, which advance no counter.
    pub(crate) fn warn_of_collisions(&self) {
        let colliding = self.by_path.iter().filter(|(_, counter)| counter.may_collide());
        warn_of_collisions(colliding.map(|(path, _)| path));
    }
}
