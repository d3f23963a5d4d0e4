//! Checks the session's *verdict* on a lost connection: the cause in its `SessionReport`. The
//! tests simulate each cause, alone and in pairs, with random durations, timeouts and numbers of
//! servers.
//!
//! ```text
//! VERDICTS=300 cargo test -p zk-proto --all-features --test protocol verdicts -- --nocapture
//! ```
//!
//! prints how often each cause was reported, in 300 runs for each fault, and every wrong report.

use std::collections::BTreeMap;

use zk_testing::size::sized;

use super::faulty_session::{Fault, FaultySession};

/// Counts of the reports for one combination of faults.
#[derive(Default)]
struct Tally {
    /// How often each cause was reported.
    causes: BTreeMap<&'static str, u32>,
    right: u32,
    /// Reports that name a wrong cause although they have `is_certain` set.
    wrong_with_certainty: u32,
    total: u32,
}

/// Returns the number of runs for each fault: by default 10, or 100 in CI. Each pair of faults gets
/// a tenth as many runs.
fn runs_per_fault() -> u64 {
    std::env::var("VERDICTS").map_or(sized(10, 100), |runs| runs.parse().expect("VERDICTS is a number"))
}

/// Tallies one report for each run. A run in which the connection survives has no report.
fn simulate(faults: &[Fault], runs: u64) -> Tally {
    let mut tally = Tally::default();
    for seed in 0..runs {
        let Some(report) = FaultySession::new(faults, seed).run() else { continue };
        let name = report.cause.name();
        let is_right = faults.iter().any(|fault| fault.correct_causes().contains(&name));
        tally.total += 1;
        *tally.causes.entry(name).or_default() += 1;
        if is_right {
            tally.right += 1;
        } else {
            tally.wrong_with_certainty += u32::from(report.is_certain);
            println!("{faults:?}, seed {seed}: {report:#}\n");
        }
    }
    tally
}

fn print_table_row(faults: &[Fault], tally: &Tally) {
    let names: Vec<String> = faults.iter().map(|fault| format!("{fault:?}")).collect();
    let named: Vec<String> = tally.causes.iter().map(|(name, count)| format!("{name} {count}")).collect();
    println!("| {} | {} of {} | {} |", names.join(" + "), tally.right, tally.total, named.join(", "));
}

/// Different faults can look alike to a client, so the tests tolerate 5 % of wrong reports. But a
/// wrong report must never claim to be certain.
#[test]
fn verdicts_name_the_injected_fault() {
    println!("| faults | correct reports | reported causes |\n|---|---|---|");
    for fault in Fault::ALL {
        let tally = simulate(&[fault], runs_per_fault());
        print_table_row(&[fault], &tally);
        // Nearly all runs must yield a report, or the checks below would prove little.
        assert!(
            u64::from(tally.total) * 100 >= runs_per_fault() * 95,
            "{fault:?} caused a disconnect in only {} runs",
            tally.total
        );
        assert!(tally.right * 100 >= tally.total * 95, "{fault:?}");
        assert_eq!(tally.wrong_with_certainty, 0, "{fault:?}");
    }
}

#[test]
fn verdicts_name_one_of_two_causes() {
    println!("| faults | correct reports | reported causes |\n|---|---|---|");
    let mut overall = Tally::default();
    for first in Fault::ALL {
        for second in Fault::ALL.into_iter().filter(|second| *second != first) {
            let tally = simulate(&[first, second], runs_per_fault().div_ceil(10));
            print_table_row(&[first, second], &tally);
            overall.total += tally.total;
            overall.right += tally.right;
            overall.wrong_with_certainty += tally.wrong_with_certainty;
        }
    }
    println!("{} of {}, {} wrong with certainty", overall.right, overall.total, overall.wrong_with_certainty);
    assert!(overall.right * 100 >= overall.total * 95);
    assert_eq!(overall.wrong_with_certainty, 0);
}

/// Unacknowledged bytes may simply be in transit. Only TCP retransmissions show that packets were
/// lost.
#[test]
fn unacknowledged_bytes_without_retransmissions_change_no_verdict() {
    for seed in 0..20 {
        let verdict = |reports_tcp_acks| {
            let mut session = FaultySession::new(&[Fault::NoNetwork], seed);
            session.reports_tcp_acks = reports_tcp_acks;
            session.retransmissions = 0;
            session.run().map(|report| (report.cause.name(), report.is_certain))
        };

        assert_eq!(verdict(true), verdict(false), "seed {seed}");
    }
}

#[test]
fn a_report_says_probably_only_if_it_is_not_certain() {
    // The fault, stopped servers, only serves to obtain a report.
    let mut report = FaultySession::new(&[Fault::Stopped], 0).run().unwrap();
    for is_certain in [true, false] {
        report.is_certain = is_certain;

        assert_eq!(report.to_string().contains("probably"), !is_certain, "{report}");
    }
}
