//! Random commands that write, on random trees, interrupted at any request.
//!
//! A [`relay()`] checks the nodes after each request, because a kill at that moment would leave
//! them in that state. Then the case runs again with signals and lost connections. `SEED=0..500`
//! chooses the cases, and interrupts each of them at every request.
//!
//! A `Case` is one `zk` command with a source and a target server, generated from a seed. A relay
//! is a proxy in front of one server. The invariants: only the expected nodes change, and no ACL
//! exposes data.

mod case;
mod checks;

use std::{
    env,
    ops::Range,
    sync::{Mutex, OnceLock},
};

use rustix::process::{Pid, Signal, kill_process};

use self::case::{Case, Random};
use super::{Reply, SUPER, relay};
use crate::prelude::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Interruption {
    Terminate,
    Kill,
    /// The connection is closed once, before the reply.
    Cut,
    /// The servers stay unreachable, so this takes as long as the command's timeouts.
    Outage,
}

/// What the relays of a run share.
#[derive(Default)]
struct RelayState {
    requests: u64,
    /// The first violated invariant.
    violation: Option<String>,
}

/// The result of one run of a case.
#[derive(Debug)]
struct Run {
    requests: u64,
    code: Option<i32>,
    line: String,
}

#[derive(Clone, Copy, PartialEq)]
enum InterruptAt {
    OneRequest,
    EachRequest,
}

/// Runs a case and checks it. `interruption` has the number of the request that triggers it.
fn run(seed: u64, interruption: Option<(u64, Interruption)>) -> Run {
    let case = Arc::new(Case::new(seed));
    let state = Arc::new(Mutex::new(RelayState::default()));
    let process = Arc::new(OnceLock::<Pid>::new());
    // After each request, a relay checks the invariants, and interrupts the command if that is due.
    let relays = [&case.source_server, &case.target_server].map(|server| {
        let case = case.clone();
        let state = state.clone();
        let process = process.clone();
        relay(server.address(), move |_| {
            let mut state = state.lock().unwrap();
            state.requests += 1;
            if state.violation.is_none() {
                state.violation = case.check_at_any_time().err();
            }
            match interruption {
                Some((at_request, kind)) if at_request == state.requests => interrupt(kind, &process),
                _ => Reply::Pass,
            }
        })
    });

    // Run the command through the relays.
    let kind = interruption.map(|(_, kind)| kind);
    let timeout = if kind == Some(Interruption::Outage) { "500ms" } else { "30s" };
    let line =
        format!("--timeout {timeout} {}", case.line(relays.each_ref().map(|relay| relay.address()), case.credentials));
    let mut command = Zk::on("").command(&line.split_whitespace().collect::<Vec<_>>());
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    process.set(Pid::from_child(&child)).unwrap();
    let outcome = Outcome::of(child.wait_with_output().unwrap());

    let assert_holds = |checked: Result<(), String>, outcome: &Outcome| {
        if let Err(violation) = checked {
            panic!("SEED={seed}..{} {interruption:?}: {violation}\nzk {line}\n{outcome}\n{case}", seed + 1);
        }
    };
    let RelayState { requests, violation } = std::mem::take(&mut *state.lock().unwrap());
    assert_holds(violation.map_or(Ok(()), Err), &outcome);
    assert_holds(case.check_at_end(&outcome), &outcome);
    if interruption.is_none() {
        assert_holds(case.check_undisturbed(&outcome), &outcome);
    }
    // Run the interrupted command again as the super user, and check that result too.
    if interruption.is_some() && case.is_repeatable() {
        let addresses = [&case.source_server, &case.target_server].map(|server| server.address());
        let repaired = Zk::on("").run(&case.line(addresses, SUPER));
        assert_holds(case.check_at_end(&repaired), &repaired);
    }
    Run { requests, code: outcome.code, line }
}

/// Interrupts the command. Returns what the relay does with the pending reply.
fn interrupt(kind: Interruption, process: &OnceLock<Pid>) -> Reply {
    let signal = match kind {
        Interruption::Terminate => Signal::TERM,
        Interruption::Kill => Signal::KILL,
        Interruption::Cut => return Reply::Cut,
        Interruption::Outage => return Reply::CutPermanently,
    };
    // The request may arrive before the test thread has stored the process id.
    while process.get().is_none() {
        thread::yield_now();
    }
    _ = kill_process(*process.get().unwrap(), signal);
    Reply::Pass
}

/// Runs each case undisturbed, and then interrupted. Returns the undisturbed runs.
fn run_cases(seeds: Range<u64>, interrupt_at: InterruptAt) -> Vec<Run> {
    const KINDS: [Interruption; 3] = [Interruption::Terminate, Interruption::Kill, Interruption::Cut];
    let mut results = Vec::new();
    for seed in seeds {
        let undisturbed = run(seed, None);
        let requests = undisturbed.requests;
        results.push(undisturbed);
        let mut random = Random(zk_testing::sim::Rng::new(seed));
        let sample = 1 + random.below(requests.max(1));
        for at in (1..=requests).filter(|at| interrupt_at == InterruptAt::EachRequest || *at == sample) {
            // Outages are slow, so only one interruption in 40 is an outage.
            let kind = if random.below(40) == 0 { Interruption::Outage } else { *random.pick(&KINDS) };
            run(seed, Some((at, kind)));
        }
    }
    results
}

#[test]
fn random_commands_write_only_what_was_asked_for() {
    if let Ok(seeds) = env::var("SEED") {
        let (first, end) = seeds.split_once("..").expect("SEED=FIRST..END");
        run_cases(first.parse().unwrap()..end.parse().unwrap(), InterruptAt::EachRequest);
    } else {
        // 10 cases in a quick run, and 40 in CI.
        let results = run_cases(0..sized(10, 40), InterruptAt::OneRequest);
        assert!(results.iter().any(|run| run.code == Some(0)), "no command succeeds");
    }
}

#[test]
#[ignore = "nightly"]
fn random_cases_have_each_command_and_each_outcome() {
    let results = run_cases(0..130, InterruptAt::OneRequest);

    let count = |code: i32| results.iter().filter(|run| run.code == Some(code)).count();
    let failures = [exit::USAGE, exit::CONFLICT, exit::NO_AUTH].map(count);
    assert!(count(0) >= 30 && failures.iter().all(|count| *count >= 3), "too uniform: {results:?}");
    for command in [" mirror ", " cp ", " mv ", " import ", " upload ", " download "] {
        let succeeded = results.iter().filter(|run| run.code == Some(0) && run.line.contains(command));
        assert!(succeeded.count() >= 3, "{command} hardly succeeds");
    }
}
