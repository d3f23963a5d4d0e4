//! The [counters](super::counters) of sequential nodes in the files of `export` and `import`.
//!
//! A file has them only on request. Otherwise an import goes by the names, in which ten digits at
//! the end may also be part of a hash or a time.

use std::collections::BTreeMap;

use zk_proto::path;

use super::{
    counters::{COLLIDES, STEP_COST, warn_of_collisions},
    writer::{Obstacle, Plan},
};
use crate::{
    failure::{Exit, Failure},
    note::note,
    session::Session,
    text::and_others,
};

/// The digits that a server appends.
const DIGITS: usize = 10;
/// Ten digits from here on are a time in seconds (since 2001), and no sequential node's number.
const FIRST_TIME: u32 = 1_000_000_000;
/// Skipping so many numbers is cheap enough to do it in doubt.
const FEW_STEPS: u32 = 10_000;
/// Hashes of 64 bits have at least so many decimal digits, with rare exceptions.
const HASH_DIGITS: usize = 16;
/// A UUID ends with so many hexadecimal digits.
const HEX_DIGITS: usize = 12;

/// What a file shows of the counters, by the paths of their nodes.
#[derive(Default)]
pub(crate) struct FileCounters(BTreeMap<String, Evidence>);

/// What a file shows of one counter. Each number is that of the next sequential child.
#[derive(Default)]
struct Evidence {
    stored: Option<u32>,
    /// By the names below a stored counter, or else by those that end with exactly ten digits.
    certain: u32,
    /// By names with more decimal or hexadecimal digits, as `node1` and `node` get them, and by
    /// names beyond a stored counter.
    doubtful: u32,
    /// By those doubtful names that are cheap, so that a hash beside them does not hide them.
    cheap: u32,
    has_other_numbers: bool,
    /// What the counter of the imported node reaches.
    reached: u32,
    is_advanced: bool,
}

impl Evidence {
    fn wanted(&self) -> u32 {
        self.stored.unwrap_or(self.certain)
    }

    fn add_name(&mut self, name: &str) {
        let Some(number) = path::sequence(name) else { return };
        let is_hex = name.bytes().rev().take_while(u8::is_ascii_hexdigit).count() >= HEX_DIGITS;
        // ClickHouse names a block by the two halves of its hash.
        let is_block = name.rsplit('_').take_while(|half| final_digits(half) >= HASH_DIGITS).count() >= 2;
        match self.stored {
            Some(stored) if number < stored => self.certain = self.certain.max(number + 1),
            Some(stored) if number >= stored + FEW_STEPS => {}
            None if number >= FIRST_TIME || (is_block && number >= FEW_STEPS) => self.has_other_numbers = true,
            None if final_digits(name) == DIGITS && !is_hex => self.certain = self.certain.max(number + 1),
            None if number < FEW_STEPS => self.cheap = self.cheap.max(number + 1),
            // A child may be newer than the counter that the export has read.
            Some(_) | None => self.doubtful = self.doubtful.max(number + 1),
        }
    }

    /// Returns the next number by all names that may be sequential.
    fn by_names(&self) -> u32 {
        self.certain.max(self.cheap).max(self.doubtful)
    }
}

fn final_digits(name: &str) -> usize {
    name.bytes().rev().take_while(u8::is_ascii_digit).count()
}

impl FileCounters {
    /// Takes the next node of the tree at `root`, after its parent.
    pub(crate) fn add(&mut self, root: &str, path: &str, counter: Option<u32>) {
        if counter.is_some() {
            self.0.entry(path.to_owned()).or_default().stored = counter;
        }
        if let Some(parent) = path::parent(path).filter(|_| path != root) {
            let parent = self.0.entry(parent.to_owned()).or_default();
            parent.reached += 1;
            parent.add_name(path::name(path));
        }
    }

    /// Takes the counters that the plan's target reaches by itself, in place of a new tree's.
    pub(crate) fn read_target(&mut self, plan: &mut Plan<'_>) -> Result<(), Failure> {
        self.0.retain(|_, node| node.wanted().max(node.by_names()) > 0 || node.has_other_numbers);
        let numbers = plan.next_numbers(&Vec::from_iter(self.0.keys().map(String::as_str)))?;
        for (node, number) in self.0.values_mut().zip(numbers) {
            // A node that the plan leaves out needs no step.
            node.reached = number.unwrap_or(u32::MAX);
        }
        Ok(())
    }

    /// Divides the steps among the counters: first so that no create meets an existing child, then
    /// so that no number repeats, and then for doubtful names. Each time, the cheapest come first.
    pub(super) fn spend(&mut self, mut steps: u64) {
        let goals: [fn(&Evidence) -> u32; 4] =
            [|node| node.certain, Evidence::wanted, |node| node.cheap, |node| node.doubtful];
        for goal in goals {
            let mut behind: Vec<_> = self.0.values_mut().filter(|node| goal(node) > node.reached).collect();
            behind.sort_by_key(|node| goal(node) - node.reached);
            for node in behind {
                let Some(left) = steps.checked_sub((goal(node) - node.reached).into()) else { break };
                steps = left;
                node.reached = goal(node);
                node.is_advanced = true;
            }
        }
    }

    /// Lets the plan advance the counters that fit into `max_steps`.
    pub(crate) fn advance(&mut self, plan: &mut Plan<'_>, max_steps: u64) {
        self.spend(max_steps);
        for (path, node) in self.0.iter().filter(|(_, node)| node.is_advanced) {
            plan.advance_counter(path, node.reached);
        }
    }

    /// Returns the number that the next sequential child of a node gets after the import.
    pub(super) fn reached(&self, path: &str) -> u32 {
        self.0.get(path).map_or(0, |node| node.reached)
    }

    /// Returns the nodes whose counters stay behind, with the steps that each lacks.
    pub(crate) fn skipped(&self) -> impl Iterator<Item = (&str, u64)> {
        let skipped = self.0.iter().filter(|(_, node)| node.wanted() > node.reached);
        skipped.map(|(path, node)| (path.as_str(), (node.wanted() - node.reached).into()))
    }

    /// Returns the steps that all counters lack.
    pub(crate) fn missing_steps(&self) -> u64 {
        self.skipped().map(|(_, steps)| steps).sum()
    }

    /// Reports what [`advance`](Self::advance) has left out.
    pub(crate) fn report_skipped(&self, session: &Session) {
        let is_ignored = |node: &Evidence| node.has_other_numbers || node.by_names() > node.reached.max(node.wanted());
        let mut ignored = self.0.iter().filter(|(_, node)| is_ignored(node));
        if let Some((path, _)) = ignored.next() {
            let others = and_others(ignored.count());
            // A prefix may end like a hash, as `node` does.
            let risk = "if they are sequential after all, creates there may fail";
            note(format_args!(
                "zk: {path}: names with numbers from times or hashes advance no counter ({risk}){others}"
            ));
        }
        for (path, _) in self.skipped() {
            let node = &self.0[path];
            let message = format!(
                "counter skipped: the next sequential child gets the number {} instead of {}",
                node.reached,
                node.wanted()
            );
            let failure = Failure::new(Exit::CounterSkipped, message).about(path);
            session.failures.report(if node.certain > node.reached { failure.with_note(COLLIDES) } else { failure });
        }
    }

    /// Says how to finish the skipped counters, once all else is written.
    pub(crate) fn advise_second_run(&self, session: &Session, obstacle: Option<&Obstacle>) {
        let steps @ 1.. = self.missing_steps() else { return };
        let credentials = obstacle.map(|obstacle| format!(" and {}", obstacle.needed_credentials)).unwrap_or_default();
        let advice = format!(
            "all else is restored; to finish, import again with --overwrite --max-counter-steps {steps}{credentials} \
             before programs use the tree: {STEP_COST}"
        );
        session.failures.report(Failure::new(Exit::CounterSkipped, advice));
    }

    /// Names the counters that stay below a child, for a command that advances none.
    pub(crate) fn warn_of_collisions(&self) {
        warn_of_collisions(self.0.iter().filter(|(_, node)| node.by_names() > node.reached).map(|(path, _)| path));
    }
}
