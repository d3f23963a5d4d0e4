//! Runs small client programs in the simulator, under conditions such as a slow disk or a server
//! restart. Compares their costs, such as requests and waiting time, with `table.txt`. Does the
//! same for fleets under routine events, with `fleet.txt`. The README beside this file explains
//! the tables.

mod conditions;
mod fleet;
// Checks that the table detects injected bugs, which only a `zk_broken` build has.
#[cfg(zk_broken)]
mod injected_bugs;
mod programs;
mod round_trips;
mod run;
mod table;

use std::{env, num::NonZero, process::ExitCode, sync::Mutex, thread};

use conditions::Condition;
use programs::Program;
use run::{Fallible, Measured};
use table::{Key, LAYOUTS, Layout, Table};

const USAGE: &str =
    "usage: cargo test -p zk-simulator --all-features --test costs -- [--write | --scale 1..1.5] [PROGRAM...]";

/// What to do with the measured costs. In every mode, the test fails on harm.
#[derive(Clone, Copy)]
enum Mode {
    /// Compares them with the stored table, and fails on a regression.
    Compare,
    /// Stores them in the table.
    Write,
    /// Prints them, with programs made larger and conditions harder by this factor.
    Scale(f64),
}

fn main() -> ExitCode {
    let problems = find_problems().unwrap_or_else(|error| vec![error.to_string()]);
    problems.iter().for_each(|problem| eprintln!("{problem}"));
    if problems.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn find_problems() -> Fallible<Vec<String>> {
    let arguments = Vec::from_iter(env::args().skip(1));
    let (mode, prefixes) = match &arguments[..] {
        [flag, rest @ ..] if flag == "--write" => (Mode::Write, rest),
        [flag, scale, rest @ ..] if flag == "--scale" => (Mode::Scale(parse_scale(scale)?), rest),
        #[cfg(zk_broken)]
        [flag] if flag == "--injected-bugs" => return injected_bugs::missed(),
        all => (Mode::Compare, all),
    };
    measure_and_report(mode, prefixes)
}

fn parse_scale(text: &str) -> Fallible<f64> {
    match text.parse::<f64>() {
        Ok(scale) if (1.0..=1.5).contains(&scale) => Ok(scale),
        _ => Err(USAGE.into()),
    }
}

/// Measures the programs that `prefixes` select, and returns the problems found.
fn measure_and_report(mode: Mode, prefixes: &[String]) -> Fallible<Vec<String>> {
    let all_programs = || LAYOUTS.iter().flat_map(|layout| layout.programs);
    if let Some(unknown) = prefixes.iter().find(|prefix| !all_programs().any(|it| it.name.starts_with(*prefix))) {
        return Err(format!("no program begins with {unknown:?}\n{USAGE}").into());
    }
    let mut problems = Vec::new();
    for layout in LAYOUTS {
        problems.extend(measure_table(layout, mode, prefixes)?);
    }
    // The exact round-trip counts of single calls have their own file, `round-trips.txt`.
    match mode {
        Mode::Scale(_) => {}
        Mode::Write => round_trips::write()?,
        Mode::Compare => problems.extend(round_trips::differences()?),
    }
    problems.sort();
    Ok(problems)
}

/// Measures the selected programs of one table, and returns the problems found.
fn measure_table(layout: &'static Layout, mode: Mode, prefixes: &[String]) -> Fallible<Vec<String>> {
    let programs = select_programs(layout, prefixes);
    if programs.is_empty() {
        return Ok(Vec::new());
    }
    // When all rows are rewritten, skip parsing the old file, which may have a merge conflict.
    let mut stored = match (mode, prefixes) {
        (Mode::Write, []) => Table::new(layout),
        _ => Table::read(layout)?,
    };

    let mut table = Table::new(layout);
    let mut problems = Vec::new();
    let scale = if let Mode::Scale(scale) = mode { scale } else { 1.0 };
    for (key, Measured { costs, harm }) in measure_all(&programs, layout.conditions, scale) {
        problems.extend(harm.map(|harm| format!("{key}: harm: {harm}")));
        table.insert(key, &costs);
    }

    match mode {
        Mode::Scale(_) => print!("{table}"),
        Mode::Write => {
            stored.rows.extend(table.rows);
            stored.write()?;
        }
        Mode::Compare => {
            let changed = table.rows.iter().filter(|(key, costs)| stored.rows.get(key) != Some(costs)).count();
            println!("{changed} of {} rows differ from the stored table; --write stores them", table.rows.len());
            problems.extend(table.regressions(&stored));
        }
    }
    Ok(problems)
}

/// Returns the programs whose names begin with one of the prefixes, or all programs if `prefixes`
/// is empty.
fn select_programs(layout: &Layout, prefixes: &[String]) -> Vec<Program> {
    let is_chosen =
        |program: &Program| prefixes.is_empty() || prefixes.iter().any(|prefix| program.name.starts_with(prefix));
    layout.programs.iter().copied().filter(is_chosen).collect()
}

/// Measures each program under each condition, on all processors.
fn measure_all(programs: &[Program], conditions: &[Condition], scale: f64) -> Vec<(Key, Measured)> {
    let pairs = programs.iter().flat_map(|program| conditions.iter().map(|condition| (*program, *condition)));
    let pairs = Mutex::new(pairs);
    let measure = |(program, condition): (Program, Condition)| {
        (Key { program: program.name.into(), condition }, run::measure(program, condition, scale))
    };
    let next_pair = || pairs.lock().unwrap().next();
    let work = || Vec::from_iter(std::iter::from_fn(next_pair).map(measure));
    thread::scope(|scope| {
        let processors = thread::available_parallelism().map_or(1, NonZero::get);
        let threads = Vec::from_iter((0..processors).map(|_| scope.spawn(work)));
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    })
}
