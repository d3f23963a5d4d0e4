//! Runs random `zk` write commands on random trees, and interrupts them.
//!
//! A `Case` is one `zk` command with a source and a target server, generated from a seed. After
//! each request, a proxy checks that only the expected nodes have changed, and that no ACL exposes
//! data. These intermediate states matter, because killing the command would make them permanent.
//!
//! Then the case runs again, and a signal or a disconnect interrupts it after one random request.
//! An environment variable such as `SEED=0..500` selects the seeds, and reruns each case once per
//! request, to interrupt it at every point.

mod case;
mod checks;
mod expected;
mod generate;
mod tree;

use std::{
    env,
    ops::Range,
    sync::{Mutex, OnceLock, PoisonError},
};

use rustix::process::{Pid, Signal, kill_process};
use zk_testing::ensemble::Proxy;

use self::{case::Case, generate::Random};
use super::{AUTH_AS_SUPER, ReplyAction, proxy_with_reply_hook};
use crate::prelude::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum InterruptionKind {
    Terminate,
    Kill,
    /// The connection is closed once, before the reply.
    Disconnect,
    /// The servers stay unreachable, so this takes as long as the command's timeouts.
    Outage,
}

#[derive(Clone, Copy, Debug)]
struct Interruption {
    after_request: u64,
    kind: InterruptionKind,
}

#[derive(Default)]
struct ProxyState {
    requests: u64,
    first_violation: Option<String>,
}

/// The result of one run of a case.
#[derive(Debug)]
struct Run {
    requests: u64,
    /// The exit code, or `None` if a signal ended the command.
    code: Option<i32>,
    /// The arguments of `zk`.
    line: String,
}

#[derive(Clone, Copy, PartialEq)]
enum InterruptAt {
    OneRequest,
    EachRequest,
}

#[test]
fn random_commands_write_only_what_was_asked_for() {
    if let Ok(seeds) = env::var("SEED") {
        let (first, end) = seeds.split_once("..").expect("SEED=FIRST..END");
        run_with_interruptions(first.parse().unwrap()..end.parse().unwrap(), InterruptAt::EachRequest);
    } else {
        // 10 cases in a quick run, and 40 in CI.
        let results = run_with_interruptions(0..sized(10, 40), InterruptAt::OneRequest);
        assert!(results.iter().any(|run| run.code == Some(0)), "no command succeeds");
    }
}

#[test]
#[ignore = "nightly"]
fn random_cases_have_each_command_and_each_outcome() {
    let results = run_with_interruptions(0..130, InterruptAt::OneRequest);

    // The minimum counts are rough. They detect a generator whose cases nearly all end alike.
    let count = |code: i32| results.iter().filter(|run| run.code == Some(code)).count();
    let failures = [exit::USAGE, exit::CONFLICT, exit::NO_AUTH].map(count);
    assert!(count(0) >= 30 && failures.iter().all(|count| *count >= 3), "too uniform: {results:?}");
    for command in [" mirror ", " cp ", " mv ", " import ", " upload ", " download "] {
        let succeeded = results.iter().filter(|run| run.code == Some(0) && run.line.contains(command));
        assert!(succeeded.count() >= 3, "{command} succeeds too rarely");
    }
}

/// Runs each case undisturbed, and then interrupted. Returns the undisturbed runs.
fn run_with_interruptions(seeds: Range<u64>, interrupt_at: InterruptAt) -> Vec<Run> {
    const KINDS: [InterruptionKind; 3] =
        [InterruptionKind::Terminate, InterruptionKind::Kill, InterruptionKind::Disconnect];
    // All cases of a process use the same files.
    static FILES: Mutex<()> = Mutex::new(());
    let _files = FILES.lock().unwrap_or_else(PoisonError::into_inner);
    let mut results = Vec::new();
    for seed in seeds {
        let undisturbed = run(seed, None);
        let requests = undisturbed.requests;
        results.push(undisturbed);
        let mut random = Random(zk_testing::Rng::new(seed));
        let sampled_request = 1 + random.below(requests.max(1));
        for after_request in 1..=requests {
            if interrupt_at == InterruptAt::OneRequest && after_request != sampled_request {
                continue;
            }
            // Outages are slow, so only one interruption in 40 is an outage.
            let kind = if random.below(40) == 0 { InterruptionKind::Outage } else { *random.pick(&KINDS) };
            run(seed, Some(Interruption { after_request, kind }));
        }
    }
    results
}

/// Runs the command of a case once, through proxies. Panics if it violates an invariant.
fn run(seed: u64, interruption: Option<Interruption>) -> Run {
    let case = Arc::new(Case::new(seed));
    let state = Arc::new(Mutex::new(ProxyState::default()));
    let process = Arc::new(OnceLock::<Pid>::new());
    let proxies = [&case.source_server, &case.target_server]
        .map(|server| start_checking_proxy(server, case.clone(), state.clone(), process.clone(), interruption));

    let kind = interruption.map(|interruption| interruption.kind);
    let timeout = if kind == Some(InterruptionKind::Outage) { "500ms" } else { "30s" };
    let line = format!(
        "--timeout {timeout} {}",
        case.command_line(proxies.each_ref().map(|proxy| proxy.address()), case.credentials)
    );
    // The command line names the servers, so `Zk` needs no connect string.
    let mut command = Zk::on("").command(&line.split_whitespace().collect::<Vec<_>>());
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    process.set(Pid::from_child(&child)).unwrap();
    let outcome = Outcome::of(child.wait_with_output().unwrap());

    let assert_holds = |checked: Result<(), String>, outcome: &Outcome| {
        if let Err(violation) = checked {
            panic!("SEED={seed}..{} {interruption:?}: {violation}\nzk {line}\n{outcome}\n{case}", seed + 1);
        }
    };
    let ProxyState { requests, first_violation } = std::mem::take(&mut *state.lock().unwrap());
    assert_holds(first_violation.map_or(Ok(()), Err), &outcome);
    assert_holds(case.check_at_end(&outcome), &outcome);
    if interruption.is_none() {
        assert_holds(case.check_failure_changed_nothing(&outcome), &outcome);
    }
    // Run the interrupted command again to complete its work, and check that result too. It runs as
    // the super user, so that the ACLs that the first run has set cannot block it.
    if interruption.is_some() && case.is_repeatable() {
        let addresses = [&case.source_server, &case.target_server].map(|server| server.address());
        let repaired = Zk::on("").run(&case.command_line(addresses, AUTH_AS_SUPER));
        assert_holds(case.check_at_end(&repaired), &repaired);
    }
    Run { requests, code: outcome.code, line }
}

/// Starts a proxy that checks the invariants after each request, and interrupts when that is due.
fn start_checking_proxy(
    server: &TestServer,
    case: Arc<Case>,
    state: Arc<Mutex<ProxyState>>,
    process: Arc<OnceLock<Pid>>,
    interruption: Option<Interruption>,
) -> Proxy {
    proxy_with_reply_hook(server.address(), move |_| {
        let mut state = state.lock().unwrap();
        state.requests += 1;
        if state.first_violation.is_none() {
            state.first_violation = case.check_invariants().err();
        }
        match interruption {
            Some(Interruption { after_request, kind }) if after_request == state.requests => interrupt(kind, &process),
            _ => ReplyAction::Forward,
        }
    })
}

/// Interrupts the command. Returns what the proxy does with the pending reply.
fn interrupt(kind: InterruptionKind, process: &OnceLock<Pid>) -> ReplyAction {
    let signal = match kind {
        InterruptionKind::Terminate => Signal::TERM,
        InterruptionKind::Kill => Signal::KILL,
        InterruptionKind::Disconnect => return ReplyAction::Disconnect,
        InterruptionKind::Outage => return ReplyAction::DisconnectPermanently,
    };
    // The request may arrive before the test thread has stored the process id.
    while process.get().is_none() {
        thread::yield_now();
    }
    _ = kill_process(*process.get().unwrap(), signal);
    ReplyAction::Forward
}
