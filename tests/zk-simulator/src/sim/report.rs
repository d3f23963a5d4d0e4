//! The results of a simulated run: its report or failure, its trace, and its coverage counters.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use zk_proto::{Instant, Zxid};

// The digest is a variant of the 64-bit FNV-1a hash.
const FNV_OFFSET_BASIS: u64 = 0xCBF2_9CE4_8422_2325;
const FNV_PRIME: u64 = 0x0000_0100_0000_01B3;

// Each event is hashed as one of these tags and three numbers. A write also adds its bytes.
const WRITE_TAG: u64 = 1;
const READ_TAG: u64 = 2;
const TRANSACTION_TAG: u64 = 3;

/// The result of a run without a violation.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Report {
    /// How much simulated time has passed.
    pub simulated: Duration,
    /// What has happened, in counts.
    pub coverage: Coverage,
    /// A hash of the bytes that clients have written, of the sizes and times of their writes and
    /// reads, and of the transactions. It is the same for each run of one seed.
    pub digest: u64,
    /// The trace of all events, if one was kept.
    pub trace: Vec<String>,
}

/// The violation that ended a run.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Failure {
    /// The seed of the run.
    pub seed: u64,
    /// The violation.
    pub violation: Violation,
    /// When it was found, in simulated time.
    pub at: Duration,
    /// How many faults had happened until then.
    pub faults: usize,
    /// The trace of all events, if one was kept.
    pub trace: Vec<String>,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, violation, at, faults, trace: _ } = self;
        write!(f, "seed {seed}, after {:.3} s and {faults} faults: {violation}", at.as_secs_f64())
    }
}

impl std::error::Error for Failure {}

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The check that failed.
    pub check: &'static str,
    /// What is wrong, and with which client, session or node.
    pub what: String,
}

impl Violation {
    /// Creates a violation.
    pub fn new(check: &'static str, what: impl Into<String>) -> Self {
        Self { check, what: what.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.check, self.what)
    }
}

impl std::error::Error for Violation {}

/// Returns a violation unless a condition holds.
pub(crate) fn ensure(holds: bool, check: &'static str, what: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation::new(check, what())) }
}

/// A record of all events. The lines are only kept if the caller wants to read them.
#[derive(Debug, Default)]
pub(crate) struct Trace {
    lines: Option<Vec<String>>,
    /// The hash of all events, so that two runs can be compared without keeping lines.
    digest: u64,
}

impl Trace {
    pub(crate) fn new(is_kept: bool) -> Self {
        Self { lines: is_kept.then(Vec::new), digest: FNV_OFFSET_BASIS }
    }

    pub(crate) fn add_line(&mut self, at: Instant, line: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.lines {
            lines.push(format!("{:>12.6} {}", at.as_nanos() as f64 / 1e9, line()));
        }
    }

    pub(crate) fn hash_write(&mut self, connection: u32, bytes: &[u8], at: Instant) {
        self.mix([WRITE_TAG, u64::from(connection), bytes.len() as u64, at.as_nanos()]);
        self.mix_bytes(bytes);
    }

    pub(crate) fn hash_read(&mut self, connection: u32, len: usize, at: Instant) {
        self.mix([READ_TAG, u64::from(connection), len as u64, at.as_nanos()]);
    }

    pub(crate) fn hash_transaction(&mut self, zxid: Zxid, effect_count: usize) {
        let padding = 0;
        self.mix([TRANSACTION_TAG, u64::try_from(zxid.0).unwrap_or_default(), effect_count as u64, padding]);
    }

    fn mix(&mut self, numbers: impl IntoIterator<Item = u64>) {
        for number in numbers {
            // Multiplying only carries upwards. The rotation lets high bits affect low ones too.
            self.digest = (self.digest ^ number).wrapping_mul(FNV_PRIME).rotate_left(17);
        }
    }

    /// Mixes bytes into the digest, eight at a time.
    fn mix_bytes(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        self.mix(words.iter().copied().map(u64::from_le_bytes));
        self.mix(rest.iter().copied().map(u64::from));
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    pub(crate) fn take(&mut self) -> Vec<String> {
        self.lines.take().unwrap_or_default()
    }
}

/// Event counters, by class and name: `("operation", "create")`, for instance. They show whether a
/// run has tested what it should. The class `exception` counts the results that a check has accepted
/// only as a documented exception to a guarantee, or as a known fault.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    counts: BTreeMap<(&'static str, &'static str), u64>,
}

impl Coverage {
    /// Counts one occurrence.
    pub fn count(&mut self, class: &'static str, name: &'static str) {
        self.count_many(class, name, 1);
    }

    pub(crate) fn count_many(&mut self, class: &'static str, name: &'static str, count: u64) {
        *self.counts.entry((class, name)).or_default() += count;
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
        expected.into_iter().filter(|key| self.counts.get(key).is_none_or(|count| *count == 0)).collect()
    }

    /// Returns whether the run met an operation, error or event for which the simulator has no name
    /// yet, so that [`expected`](super::expected) cannot list it.
    pub fn has_undecided(&self) -> bool {
        self.counts.keys().any(|(_, name)| *name == super::names::UNCLASSIFIED)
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
