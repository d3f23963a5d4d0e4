//! The workload `fleet`: many clients of an ensemble live through restarts, outages and a burst.
//!
//! In each round, each library gets new [`servers`] and one process with all its clients, the
//! [`members`]. The [`events`] run one after another, and change the [`tree`] that the clients
//! cache. [`report`] writes the table.

pub(crate) mod events;
mod members;
mod report;
mod servers;
mod tree;

use std::{fs, path::Path};

use self::{
    events::{EVENTS, Event},
    members::Fleet,
    report::{Figures, LibraryResults},
};
use crate::{Result, options::Options, programs, round::rotation};

pub(crate) const WORKLOAD: &str = "fleet";

/// This project's client, on tokio's current-thread runtime.
const OURS: &str = "zk-tokio-ct";
/// The same with `with_small_nodes`, so that its caches batch their reads.
const OURS_BATCHED: &str = "zk-tokio-ct-batched";
const LIBRARIES: [&str; 3] = [OURS, OURS_BATCHED, "curator"];

/// Measures the selected events, and prints the table. A run of all events and libraries also
/// replaces the table in `bench/README.md`, unless `--out` names another folder.
pub(crate) fn run(options: &Options, machine: &str) -> Result<()> {
    let events = events::selected(options);
    let mut libraries = LIBRARIES.to_vec();
    libraries.retain(|library| options.selects_client(library));
    if events.is_empty() {
        return Ok(());
    }
    if libraries.is_empty() {
        let was_requested_by_name = !options.workloads.is_empty();
        if !was_requested_by_name {
            return Ok(());
        }
        return Err(format!("the clients of fleet are {}", LIBRARIES.join(", ")).into());
    }

    let measured = measure_rounds(&libraries, &events, options, machine)?;
    let table = report::table(options.fleet_size, machine, &events, &measured);
    println!("{table}{}", report::notes(&events, &measured));
    let is_full_run = events.len() == EVENTS.len() && measured.len() == LIBRARIES.len();
    if is_full_run && options.has_default_out() {
        let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../README.md");
        fs::write(&page, report::replace_table(&fs::read_to_string(&page)?, &table)?)?;
    }
    Ok(())
}

/// Runs all rounds, and returns each library's results. Skips libraries that cannot run here.
fn measure_rounds(
    libraries: &[&'static str],
    events: &[&Event],
    options: &Options,
    machine: &str,
) -> Result<Vec<LibraryResults>> {
    let mut commands = Vec::new();
    let mut measured = Vec::new();
    for &library in libraries {
        match program(library) {
            Ok(command) => {
                commands.push(command);
                measured.push(LibraryResults { library, rounds: Vec::new() });
            }
            Err(why) => println!("not measured: {library} ({why})"),
        }
    }
    for round in 0..options.rounds {
        if round > 0 {
            // A round takes minutes, so show the results so far in case this one fails.
            let table = report::table(options.fleet_size, machine, events, &measured);
            eprintln!("{table}{}", report::notes(events, &measured));
        }
        // The order of the libraries changes from round to round.
        for index in rotation(commands.len(), round) {
            let results = &mut measured[index];
            eprintln!("{WORKLOAD} {} {}/{}", results.library, round + 1, options.rounds);
            results.rounds.push(measure(results.library, &commands[index], options)?);
        }
    }
    Ok(measured)
}

/// Returns the command that runs a library's clients, or why there is none.
fn program(library: &str) -> Result<Vec<String>, String> {
    match library {
        OURS => programs::find_rust("client-fleet"),
        OURS_BATCHED => {
            let mut command = program(OURS)?;
            command.push("--small-nodes".to_owned());
            Ok(command)
        }
        _ => programs::build_java("Fleet", programs::CURATOR_JARS),
    }
}

/// Runs one round for one library. Returns the figures of each selected event.
fn measure(library: &str, program: &[String], options: &Options) -> Result<Vec<Figures>> {
    let mut measured = Vec::new();
    let mut reusable_fleet = None;
    for event in events::selected(options) {
        let mut fleet = match reusable_fleet.take() {
            Some(fleet) => fleet,
            None => Fleet::start(program, options.fleet_size)?,
        };
        let figures = fleet.measure(event.run)?;
        eprintln!("{}", report::row(event.name, library, &[&figures]));
        // A fleet that has not recovered would distort the next event.
        reusable_fleet = figures.has_recovered.then_some(fleet);
        measured.push(figures);
    }
    Ok(measured)
}
