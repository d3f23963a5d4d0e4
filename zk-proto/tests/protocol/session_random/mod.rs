//! Randomized tests of the session: requests, watches, disconnects, partial reads and timeouts in
//! any order. [`model`] drives the session and checks its guarantees.
//!
//! Each seed runs twice, and both runs must produce the same output. A failure prints its seed. The
//! environment variable `SEED` selects a single seed, or a range such as `0..30000`. `.ci/nightly`
//! runs other ranges than CI.

#[allow(dead_code, unused_imports, reason = "only the fuzz checks use some parts")]
pub(crate) mod model;

use std::{
    env,
    ops::Range,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
};

use zk_testing::size::sized;

use model::{RandomRun, Rng, ServerBehaviour};

#[test]
fn a_session_keeps_its_guarantees_with_honest_servers() {
    seeds(sized(30, 1_000)).for_each(|seed| run(seed, ServerBehaviour::Honest, |_| {}));
}

#[test]
fn a_session_keeps_its_guarantees_with_servers_that_send_garbage() {
    seeds(sized(15, 500)).for_each(|seed| run(seed, ServerBehaviour::Hostile, |_| {}));
}

/// These are runs of their own, because each check empties the event queue and sends all output.
#[test]
fn after_wait_another_turn_without_input_or_time_does_nothing() {
    for behaviour in [ServerBehaviour::Honest, ServerBehaviour::Hostile] {
        seeds(sized(15, 500)).for_each(|seed| run(seed, behaviour, |run| run.checks_waits = true));
    }
}

/// Returns the seeds that `SEED` selects, or else the first `count`.
fn seeds(count: u64) -> Range<u64> {
    let Ok(chosen) = env::var("SEED") else { return 0..count };
    let number = |text: &str| text.parse::<u64>().expect("SEED is a number or a range of them");
    match chosen.split_once("..") {
        Some((first, end)) => number(first)..number(end),
        None => number(&chosen)..number(&chosen) + 1,
    }
}

fn run(seed: u64, behaviour: ServerBehaviour, configure: fn(&mut RandomRun)) {
    let once = || {
        let mut run = RandomRun::new(Rng::new(seed), behaviour);
        configure(&mut run);
        catch_unwind(AssertUnwindSafe(|| run.run()))
    };
    let transcripts = [once(), once()].map(|outcome| {
        outcome.unwrap_or_else(|panic| {
            eprintln!("seed {seed}, {behaviour:?}");
            resume_unwind(panic)
        })
    });
    let [first, second] = &transcripts;
    let differs = first.lines().zip(second.lines()).find(|(first, second)| first != second);
    assert_eq!(differs, None, "seed {seed}, {behaviour:?}: the two runs differ");
    assert_eq!(first.len(), second.len(), "seed {seed}, {behaviour:?}: the two runs differ in length");
}
