//! The cost tables, with one row for each program and condition: their text format, and the
//! comparison of measured costs with stored ones.

use std::{collections::BTreeMap, fmt, fs};

use crate::{
    conditions::{CONDITIONS, Condition, ROUTINE_EVENTS},
    fleet::FLEET_PROGRAMS,
    programs::{PROGRAMS, Program},
    run::Fallible,
};

/// What a table measures, and where it is stored.
pub(crate) struct Layout {
    file: &'static str,
    pub(crate) programs: &'static [Program],
    pub(crate) conditions: &'static [Condition],
    columns: &'static [Column],
}

/// The name of a column, its slack, and its cost. A cell may exceed the stored value by 25% plus
/// the slack.
type Column = (&'static str, usize, fn(&Costs) -> usize);

pub(crate) const LAYOUTS: [&Layout; 2] = [&FAULTS, &FLEET];

pub(crate) const FAULTS: Layout = Layout {
    file: "table.txt",
    programs: PROGRAMS,
    conditions: &CONDITIONS,
    columns: &[
        ("harm", 0, |costs| costs.harm),
        ("failed", 2, |costs| costs.failed_calls),
        ("missing", 2, |costs| costs.missing_writes),
        ("wait_ms", 50, |costs| costs.longest_wait_ms),
        ("requests", 20, |costs| costs.requests),
        ("writes", 10, |costs| costs.writes),
        ("events", 20, |costs| costs.watch_events),
        ("kB", 20, |costs| costs.traffic_kb),
        ("held_kB", 200, |costs| costs.peak_buffered_kb),
    ],
};

pub(crate) const FLEET: Layout = Layout {
    file: "fleet.txt",
    programs: FLEET_PROGRAMS,
    conditions: &ROUTINE_EVENTS,
    columns: &[
        ("harm", 0, |costs| costs.harm),
        ("diverted", 0, |costs| costs.fleet.diverted_items),
        ("unowned", 200, |costs| costs.fleet.unowned_ms),
        ("busiest", 10, |costs| costs.fleet.busiest_percent),
        ("per_item", 1, |costs| costs.fleet.writes_per_item),
        ("wait_ms", 1_000, |costs| costs.longest_wait_ms),
        ("requests", 20, |costs| costs.requests),
        ("writes", 10, |costs| costs.writes),
    ],
};

impl Layout {
    fn path(&self) -> String {
        format!("{}/tests/costs/{}", env!("CARGO_MANIFEST_DIR"), self.file)
    }
}

/// What one run has cost.
#[derive(Default)]
pub(crate) struct Costs {
    /// 1 after a serious failure, such as a lost lock, a wrong result or a hang.
    pub(crate) harm: usize,
    /// Calls that failed, or whose outcome is unknown.
    pub(crate) failed_calls: usize,
    /// Writes that the server never applied.
    pub(crate) missing_writes: usize,
    pub(crate) longest_wait_ms: usize,
    pub(crate) requests: usize,
    pub(crate) writes: usize,
    pub(crate) watch_events: usize,
    pub(crate) traffic_kb: usize,
    /// The most that the server had sent on one connection, and the client had not yet received.
    pub(crate) peak_buffered_kb: usize,
    pub(crate) fleet: FleetCosts,
}

/// What a routine event has cost the users of a fleet.
#[derive(Clone, Copy, Default)]
pub(crate) struct FleetCosts {
    /// Good items that were moved to the dead letters.
    pub(crate) diverted_items: usize,
    /// How long the average partition, or the leader's job, had no working owner.
    pub(crate) unowned_ms: usize,
    /// The largest share of calls that one instance got.
    pub(crate) busiest_percent: usize,
    /// The writes of all workers for each item, rounded up.
    pub(crate) writes_per_item: usize,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) program: String,
    pub(crate) condition: Condition,
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.program, self.condition.name())
    }
}

pub(crate) struct Table {
    layout: &'static Layout,
    /// The cells of each row, in the order of the layout's columns.
    pub(crate) rows: BTreeMap<Key, Vec<usize>>,
}

impl Table {
    pub(crate) fn new(layout: &'static Layout) -> Self {
        Self { layout, rows: BTreeMap::new() }
    }

    /// Reads the stored table.
    pub(crate) fn read(layout: &'static Layout) -> Fallible<Self> {
        let text = fs::read_to_string(layout.path())?;
        // Numbers the lines for error messages, then skips the header and blank lines.
        let lines = text.lines().zip(1..).skip(1).filter(|(line, _)| !line.trim().is_empty());
        let rows = lines
            .map(|(line, number)| parse_row(layout, line).ok_or(format!("{}:{number}: malformed row", layout.file)));
        Ok(Self { layout, rows: rows.collect::<Result<_, _>>()? })
    }

    pub(crate) fn write(&self) -> Fallible {
        Ok(fs::write(self.layout.path(), self.to_string())?)
    }

    pub(crate) fn insert(&mut self, key: Key, costs: &Costs) {
        self.rows.insert(key, self.layout.columns.iter().map(|(.., cost)| cost(costs)).collect());
    }

    /// Describes each cell that exceeds the stored one by more than the tolerance, and each row
    /// that is new.
    pub(crate) fn regressions(&self, stored: &Self) -> Vec<String> {
        let mut found = Vec::new();
        for (key, costs) in &self.rows {
            let Some(stored) = stored.rows.get(key) else {
                found.push(format!("{key}: the stored table has no such row"));
                continue;
            };
            for ((column, slack, _), (measured, before)) in self.layout.columns.iter().zip(costs.iter().zip(stored)) {
                let allowed = before + before / 4 + slack;
                if *measured > allowed {
                    found.push(format!("{key}: {column} rose from {before} to {measured}"));
                }
            }
        }
        found
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = self.layout.conditions.iter().map(|condition| condition.name().len());
        let width = names.fold("condition".len(), usize::max);
        write!(f, "{:<20}{:<width$}", "program", "condition")?;
        self.layout.columns.iter().try_for_each(|(name, ..)| write!(f, " {name:>8}"))?;
        for (Key { program, condition }, costs) in &self.rows {
            write!(f, "\n{program:<19} {:<width$}", condition.name())?;
            costs.iter().try_for_each(|cell| write!(f, " {cell:>8}"))?;
        }
        writeln!(f)
    }
}

fn parse_row(layout: &Layout, line: &str) -> Option<(Key, Vec<usize>)> {
    let mut words = line.split_whitespace();
    let program = words.next()?.into();
    let name = words.next()?;
    let condition = *layout.conditions.iter().find(|condition| condition.name() == name)?;
    let cells: Vec<usize> = words.map(|word| word.parse().ok()).collect::<Option<_>>()?;
    (cells.len() == layout.columns.len()).then_some((Key { program, condition }, cells))
}
