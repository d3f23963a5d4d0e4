//! Tests of the command-line flags of the `simulate` example.

use std::time::Duration;

use zk_simulator::sim::{Fault, Locks};

use crate::args::{Args, HELP, flags_for};
use crate::runner::run_in_parallel;

/// Parses a command line. Returns `Ok(None)` for `--help`.
fn parse(line: &str) -> Result<Option<Args>, String> {
    Args::parse(line.split_whitespace().map(str::to_owned))
}

#[test]
fn the_default_is_ten_thousand_seeds() {
    let args = parse("").unwrap().unwrap();

    assert_eq!(args.seeds, 0..10_000);
    assert_eq!(args.workload.as_str(), "mixed");
    assert!(args.has_default_config);
}

#[test]
fn each_flag_sets_its_option() {
    let line = "--seed 7 --trace --digests --clients 2 --servers 1..=3 --fault-phase 2.5 --faults 4 --without cut,lag";
    let args = parse(line).unwrap().unwrap();

    assert_eq!(args.seeds, 7..8);
    assert!(!args.has_default_config);
    assert!(args.config.trace);
    assert!(args.prints_digests);
    assert_eq!(args.config.clients, 2..=2);
    assert_eq!(args.config.servers, 1..=3);
    assert_eq!(args.config.fault_phase, Duration::from_millis(2_500));
    assert_eq!(args.config.fault_limit, Some(4));
    assert!(!args.config.faults.contains(Fault::Cut) && args.config.faults.contains(Fault::Reset));
}

#[test]
fn the_flags_printed_for_a_configuration_parse_to_it() {
    let line = "--clients 2..=2 --servers 1..=3 --fault-phase 2.5 --faults 4 --without cut,lag,quota";
    let args = parse(line).unwrap().unwrap();

    assert_eq!(flags_for(&args.config).trim(), line);
}

#[test]
fn only_keep_going_runs_the_seeds_after_a_failure() {
    // Each thread takes one seed before it sees a failure.
    let seeds = std::thread::available_parallelism().map_or(1, usize::from) + 2;
    let count_failures = |flag| {
        let mut args = parse(&format!("--seeds 0..{seeds} --faults 0 {flag}")).unwrap().unwrap();
        // Every run exceeds this budget.
        args.config.budget.transaction_bytes = 1;
        run_in_parallel(&args, &Locks).failures.len()
    };

    assert_eq!(count_failures("--keep-going"), seeds);
    assert!((1..seeds).contains(&count_failures("")));
}

#[test]
fn wrong_flags_are_reported() {
    for (line, expected) in [
        ("--sed 7", "no flag --sed"),
        ("--seed", "wants a value"),
        ("--seed x", "not such a number"),
        ("--seeds 7", "FIRST..END"),
        ("--seeds 7..7", "no seed in this range"),
        ("--clients 0", "one at least"),
        ("--workload juggling", "no such workload"),
        ("--without gravity", "no fault gravity"),
        ("--fault-phase -1", "negative"),
    ] {
        let error = parse(line).unwrap_err();
        assert!(error.contains(expected), "{line}: {error}");
    }
}

#[test]
fn help_names_every_flag() {
    assert!(parse("--help").unwrap().is_none());
    for flag in [
        "--seeds",
        "--seed",
        "--workload",
        "--keep-going",
        "--trace",
        "--digests",
        "--clients",
        "--servers",
        "--fault-phase",
        "--faults",
        "--without",
    ] {
        assert!(HELP.contains(flag), "{flag}");
    }
}
