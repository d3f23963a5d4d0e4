//! Counts of what happened in a run, which show whether a run has tested what it should.

use std::collections::BTreeMap;
use std::fmt;

/// How often things happened, by class and name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    counts: BTreeMap<(&'static str, &'static str), u64>,
}

impl Coverage {
    /// Counts one occurrence.
    pub fn count(&mut self, class: &'static str, name: &'static str) {
        *self.counts.entry((class, name)).or_default() += 1;
    }

    /// Returns the count of a name in a class.
    pub fn get(&self, class: &str, name: &str) -> u64 {
        self.counts.iter().find(|((a, b), _)| *a == class && *b == name).map_or(0, |(_, count)| *count)
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        for (key, count) in &other.counts {
            *self.counts.entry(*key).or_default() += count;
        }
    }

    /// Returns the expected names that were never counted.
    pub fn missing(
        &self,
        expected: impl IntoIterator<Item = (&'static str, &'static str)>,
    ) -> Vec<(&'static str, &'static str)> {
        expected.into_iter().filter(|key| !self.counts.contains_key(key)).collect()
    }

    /// Returns whether something was counted for which [`expected`](super::expected) has no
    /// decision.
    pub fn has_undecided(&self) -> bool {
        self.counts.keys().any(|(_, name)| *name == super::names::UNDECIDED)
    }

    /// Returns all counts, by class and name.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, &'static str, u64)> {
        self.counts.iter().map(|((class, name), count)| (*class, *name, *count))
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (class, name, count) in self.iter() {
            writeln!(f, "{class:<12} {name:<44} {count:>12}")?;
        }
        Ok(())
    }
}
