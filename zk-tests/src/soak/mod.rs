//! Lets clients on all three adapters come and go for as long as asked, and checks that their
//! resource use does not grow.
//!
//! ```text
//! cargo run --release -p zk-tests --bin soak -- --minutes 30
//! cargo run --release -p zk-tests --bin soak -- --minutes 10 --real
//! cargo run --release -p zk-tests --bin soak -- --seconds 20 --leak memory
//! ```
//!
//! It runs in rounds: a few seconds of everything that can happen to a client, then a pause in
//! which no client is left and the server has forgotten every session. At these quiet points it
//! measures the memory, descriptors and threads of the process, and checks after a warm-up that
//! they do not rise; see `trend.rs` for the limits. The exit code is 1 if something grows. With
//! `--plot FILE` it draws the run.

mod args;
mod measure;
mod plot;
mod rounds;
mod scenarios;
mod trend;

use std::process::ExitCode;

pub use self::{
    args::Args,
    measure::Sample,
    plot::svg,
    rounds::run,
    trend::{Trend, trends},
};

/// Runs the rig as the arguments of this process say, and returns the exit code. `allocated`
/// returns how many bytes the process has allocated, which only its global allocator knows.
pub fn main(allocated: fn() -> usize) -> ExitCode {
    let args = match Args::parse(std::env::args().skip(1)) {
        Ok(args) => args,
        Err(complaint) => {
            eprintln!("{complaint}");
            return ExitCode::from(2);
        }
    };
    let samples = run(&args, allocated);
    if let Some(path) = &args.plot {
        if let Err(error) = std::fs::write(path, svg(&samples)) {
            eprintln!("{}: {error}", path.display());
            return ExitCode::from(2);
        }
    }
    let trends = trends(&samples);
    trends.iter().for_each(|trend| println!("{trend}"));
    if trends.iter().all(|trend| trend.is_flat()) { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
