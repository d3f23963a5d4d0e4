//! Tests of the command-line flags of the `simulate` example.

use std::time::Duration;

use clap::{Parser, error::ErrorKind};
use zk_simulator::sim::{Fault, Locks};

use crate::args::{Args, flags_for};
use crate::runner::run_in_parallel;

fn parse(line: &str) -> Result<Args, clap::Error> {
    Args::try_parse_from(["simulate"].into_iter().chain(line.split_whitespace()))
}

#[test]
fn the_default_is_ten_thousand_seeds() {
    let args = parse("").unwrap();

    assert_eq!(args.seeds(), 0..10_000);
    assert_eq!(args.workload.as_str(), "mixed");
    assert!(args.has_default_config());
}

#[test]
fn each_flag_sets_its_option() {
    let line = "--seed 7 --trace --digests --clients 2 --servers 1..=3 --fault-phase 2.5 --faults 4 --without cut,lag";
    let args = parse(line).unwrap();
    let config = args.config();

    assert_eq!(args.seeds(), 7..8);
    assert!(!args.has_default_config());
    assert!(config.trace);
    assert!(args.prints_digests);
    assert_eq!(config.clients, 2..=2);
    assert_eq!(config.servers, 1..=3);
    assert_eq!(config.fault_phase, Duration::from_millis(2_500));
    assert_eq!(config.fault_limit, Some(4));
    assert!(!config.faults.contains(Fault::Cut) && config.faults.contains(Fault::Reset));
}

/// `.ci/test --simulate` appends its caller's flags to its own.
#[test]
fn the_last_flag_chooses_the_seeds() {
    assert_eq!(parse("--seeds 0..5 --seeds 1..3").unwrap().seeds(), 1..3);
    assert_eq!(parse("--seeds 0..5 --seed 7").unwrap().seeds(), 7..8);
    assert_eq!(parse("--seed 7 --seeds 0..5").unwrap().seeds(), 0..5);
}

#[test]
fn the_flags_printed_for_a_configuration_parse_to_it() {
    let line = "--clients 2..=2 --servers 1..=3 --fault-phase 2.5 --faults 4 --without cut,lag,quota";
    let args = parse(line).unwrap();

    assert_eq!(flags_for(&args.config()).trim(), line);
}

#[test]
fn only_keep_going_runs_the_seeds_after_a_failure() {
    // Each thread takes one seed before it sees a failure.
    let seeds = std::thread::available_parallelism().map_or(1, usize::from) + 2;
    let count_failures = |flag| {
        let args = parse(&format!("--seeds 0..{seeds} --faults 0 {flag}")).unwrap();
        let mut config = args.config();
        // Every run exceeds this budget.
        config.budget.transaction_bytes = 1;
        run_in_parallel(&args, &config, &Locks).failures.len()
    };

    assert_eq!(count_failures("--keep-going"), seeds);
    assert!((1..seeds).contains(&count_failures("")));
}

#[test]
fn wrong_flags_are_reported() {
    for (line, expected) in [
        ("--sed 7", "unexpected argument '--sed'"),
        ("--seed", "a value is required for '--seed <N>'"),
        ("--seed x", "invalid digit"),
        ("--seed 18446744073709551615", "is not in 0..18446744073709551615"),
        ("--seeds 7", "a range is written FIRST..END"),
        ("--seeds 7..7", "no seed in this range"),
        ("--clients 0", "one at least"),
        ("--workload juggling", "invalid value 'juggling'"),
        ("--without gravity", "invalid value 'gravity'"),
        ("--fault-phase -1", "negative"),
    ] {
        let error = parse(line).unwrap_err().to_string();
        assert!(error.contains(expected), "{line}: {error}");
    }
}

#[test]
fn help_names_every_flag() {
    let help = parse("--help").unwrap_err();

    assert_eq!(help.kind(), ErrorKind::DisplayHelp);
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
        assert!(help.to_string().contains(flag), "{flag}");
    }
}
