//! Simulated runs with faults, on fixed ranges of seeds.

#[path = "../../examples/simulate/args.rs"]
mod args;
mod failed_logins;
mod flags;
#[path = "../../examples/simulate/runner.rs"]
mod runner;
mod runs;
