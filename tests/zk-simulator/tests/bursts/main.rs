//! Starts each recipe call N and 10 N times at once on one client, and checks how its cost grows.
//! The README beside this file explains the table.

mod burst;
mod calls;
mod row;

use std::{env, iter, num::NonZero, process::ExitCode, sync::Mutex, thread};

use row::Row;

const USAGE: &str = "usage: cargo test -p zk-simulator --all-features --test bursts -- [--large] [CALL...]";

fn main() -> ExitCode {
    let mut prefixes = Vec::from_iter(env::args().skip(1));
    let is_large = prefixes.iter().any(|argument| argument == "--large");
    prefixes.retain(|argument| argument != "--large");

    let mut rows = calls::rows();
    if let Some(unknown) = prefixes.iter().find(|prefix| !rows.iter().any(|row| row.name.starts_with(*prefix))) {
        eprintln!("no call begins with {unknown:?}\n{USAGE}");
        return ExitCode::FAILURE;
    }
    rows.retain(|row| prefixes.is_empty() || prefixes.iter().any(|prefix| row.name.starts_with(prefix)));

    row::print_header();
    let failed = check_all(&rows, is_large);
    println!("{failed} of {} rows failed", rows.len());
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Checks the rows on all processors, with larger bursts if `is_large`, and prints each failure.
/// Returns how many rows have failed.
fn check_all(rows: &[Row], is_large: bool) -> usize {
    let rows = Mutex::new(rows.iter());
    let next_row = || rows.lock().unwrap().next();
    let work = || {
        let mut failed: usize = 0;
        for row in iter::from_fn(next_row) {
            if let Err(error) = row.check(is_large) {
                eprintln!("FAILED {}, {:?}: {error}", row.name, row.paths);
                failed += 1;
            }
        }
        failed
    };
    thread::scope(|scope| {
        let processors = thread::available_parallelism().map_or(1, NonZero::get);
        let threads = Vec::from_iter((0..processors).map(|_| scope.spawn(work)));
        threads.into_iter().map(|thread| thread.join().unwrap()).sum()
    })
}
