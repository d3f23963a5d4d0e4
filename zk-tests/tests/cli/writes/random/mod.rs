//! Random commands that write, on random trees, interrupted at any request.
//!
//! A [`relay()`] checks the nodes after each request, which is all that a kill at this moment would
//! leave. Then the case runs again with signals and lost connections. `SEED=0..500` chooses the
//! cases, and interrupts each of them at every request.

mod case;
mod checks;

use std::{
    env,
    ops::Range,
    sync::{Mutex, OnceLock},
};

use rustix::process::{Pid, Signal, kill_process};

use self::case::{Case, Random};
use super::{Reply, relay};
use crate::prelude::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Interruption {
    Terminate,
    Kill,
    Cut,
    /// The servers stay unreachable, so this takes as long as the command's timeouts.
    Outage,
}

/// What the relays of a run share.
#[derive(Default)]
struct Seen {
    requests: u64,
    violation: Option<String>,
}

/// Runs a case and checks it. Returns the number of requests, the exit code, and the command line.
fn run(seed: u64, interruption: Option<(u64, Interruption)>) -> (u64, Option<i32>, String) {
    let case = Arc::new(Case::new(seed));
    let seen = Arc::new(Mutex::new(Seen::default()));
    let process = Arc::new(OnceLock::<Pid>::new());
    let relays = [&case.source_server, &case.target_server].map(|server| {
        let case = case.clone();
        let seen = seen.clone();
        let process = process.clone();
        relay(server.address(), move |_| {
            let mut seen = seen.lock().unwrap();
            seen.requests += 1;
            seen.violation = seen.violation.take().or_else(|| case.check_at_any_time().err());
            let signal = |signal| {
                while process.get().is_none() {
                    thread::yield_now();
                }
                _ = kill_process(*process.get().unwrap(), signal);
                Reply::Pass
            };
            match interruption.filter(|(at, _)| *at == seen.requests) {
                None => Reply::Pass,
                Some((_, Interruption::Terminate)) => signal(Signal::TERM),
                Some((_, Interruption::Kill)) => signal(Signal::KILL),
                Some((_, Interruption::Cut)) => Reply::Cut,
                Some((_, Interruption::Outage)) => Reply::CutForGood,
            }
        })
    });
    let kind = interruption.map(|(_, kind)| kind);
    let timeout = if kind == Some(Interruption::Outage) { "500ms" } else { "30s" };
    let line = format!("--timeout {timeout} {}", case.line(relays.each_ref().map(|relay| relay.address()), false));
    let mut command = Zk::on("").command(&line.split_whitespace().collect::<Vec<_>>());
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    process.set(Pid::from_child(&child)).unwrap();
    let outcome = Outcome::of(child.wait_with_output().unwrap());

    let expect = |checked: Result<(), String>, outcome: &Outcome| {
        if let Err(violation) = checked {
            panic!("SEED={seed}..{} {interruption:?}: {violation}\nzk {line}\n{outcome}\n{case}", seed + 1);
        }
    };
    let Seen { requests, violation } = std::mem::take(&mut *seen.lock().unwrap());
    expect(violation.map_or(Ok(()), Err), &outcome);
    expect(case.check_at_end(&outcome), &outcome);
    if interruption.is_none() {
        expect(case.check_undisturbed(&outcome), &outcome);
    }
    if interruption.is_some() && case.is_repeatable() {
        let addresses = [&case.source_server, &case.target_server].map(|server| server.address());
        let repaired = Zk::on("").run(&case.line(addresses, true));
        expect(case.check_at_end(&repaired), &repaired);
    }
    (requests, outcome.code, line)
}

/// Runs each case undisturbed, and then interrupted at one request or at each. Returns the exit
/// codes and the command lines of the undisturbed runs.
fn run_cases(seeds: Range<u64>, at_each_request: bool) -> Vec<(Option<i32>, String)> {
    const KINDS: [Interruption; 3] = [Interruption::Terminate, Interruption::Kill, Interruption::Cut];
    let mut results = Vec::new();
    for seed in seeds {
        let (requests, code, line) = run(seed, None);
        results.push((code, line));
        let mut random = Random(zk_testing::sim::Rng::new(seed));
        let sample = 1 + random.below(requests.max(1));
        for at in (1..=requests).filter(|at| at_each_request || *at == sample) {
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
        run_cases(first.parse().unwrap()..end.parse().unwrap(), true);
    } else {
        assert!(run_cases(0..sized(10, 40), false).iter().any(|(code, _)| *code == Some(0)), "no command succeeds");
    }
}

#[test]
#[ignore = "nightly"]
fn random_cases_have_each_command_and_each_outcome() {
    let results = run_cases(0..130, false);

    let count = |code: i32| results.iter().filter(|(other, _)| *other == Some(code)).count();
    assert!(count(0) >= 30 && [2, 4, 5].map(count).iter().all(|count| *count >= 3), "too uniform: {results:?}");
    for command in [" mirror ", " cp ", " mv ", " import ", " upload ", " download "] {
        let succeeded = results.iter().filter(|(code, line)| *code == Some(0) && line.contains(command));
        assert!(succeeded.count() >= 3, "{command} hardly succeeds");
    }
}
