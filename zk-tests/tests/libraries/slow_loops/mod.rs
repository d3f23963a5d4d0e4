//! A property test of every documented way to embed the client in a slow event loop. A *pass* is
//! one iteration of that loop. It drives the session only once, for example with one `Pump::turn`.
//!
//! On a healthy server, the session survives, each result and event arrives within a bounded number
//! of passes, and the code after `close` runs. A seed draws the [`Conditions`], which a failure
//! prints. `ZK_TEST_ROTATION` shifts the seeds.
//!
//! Each test pairs a *program*, which uses a raw `Session` or a `Client`, with a loop around one of
//! the embedding APIs. `L::MAX_DELAY` is that loop's bound, in passes.

mod loops;
mod network;
mod programs;
mod runtimes;

use std::{collections::VecDeque, env, time::Duration};

use zk_proto::tls::Tls;
use zk_testing::{Authority, sim::Rng, size::sized};

use self::{
    loops::{ActionLoop, DialerLoop, EventLoop, NextStep, PumpLoop, StepLoop},
    network::Network,
    programs::{ClientProgram, Program, SessionProgram},
    runtimes::{IoLoop, MioLoop},
};

/// The number of passes with traffic. At the larger values of `Conditions::pass_time`, they cover
/// several session timeouts.
const PASSES: usize = 400;

/// The capacity of the session's event queue.
const EVENT_QUEUE: usize = 16;
/// The number of extra watch events in one random pass. They overflow the event queue.
const BURST: usize = 40;

/// The longest pause. It is below a third of the session timeout, even with a pass added.
const MAX_PAUSE: Duration = Duration::from_millis(2_500);

#[test]
fn a_session_on_a_pump() {
    check::<SessionProgram, PumpLoop<_>>();
}

#[test]
fn a_client_on_a_pump() {
    check::<ClientProgram, PumpLoop<_>>();
}

#[test]
fn a_session_on_a_dialer() {
    check::<SessionProgram, DialerLoop<_>>();
}

#[test]
fn a_client_on_a_dialer() {
    check::<ClientProgram, DialerLoop<_>>();
}

#[test]
fn a_session_on_poll_action() {
    check::<SessionProgram, ActionLoop<_>>();
}

#[test]
fn a_client_on_poll_action() {
    check::<ClientProgram, ActionLoop<_>>();
}

#[test]
fn a_session_on_single_steps() {
    check::<SessionProgram, StepLoop<_>>();
}

#[test]
fn a_client_on_single_steps() {
    check::<ClientProgram, StepLoop<_>>();
}

#[test]
fn a_client_on_an_io() {
    check::<ClientProgram, IoLoop>();
}

#[test]
fn a_client_on_a_mio_driver() {
    check::<ClientProgram, MioLoop>();
}

/// The load and the timing of one run.
#[derive(Clone, Copy, Debug)]
struct Conditions {
    /// The virtual time that each pass takes.
    pass_time: Duration,
    /// How often another session changes the watched node in each pass.
    events_per_pass: usize,
    /// The program makes a call in one of this many passes.
    call_interval: usize,
    request_timeout: Option<Duration>,
    /// Whether a client has a timer that is due in each pass.
    has_ticker: bool,
    /// Whether a client's calls come from another thread, in the middle of a turn.
    calls_from_thread: bool,
    /// The most bytes that the stream accepts in one write.
    write_bytes: usize,
    /// The most bytes that the stream accepts in one pass.
    pass_bytes: usize,
    /// The extra time that one random pass takes.
    pause: Duration,
    /// Whether the loop skips passes after [`NextStep::Wait`], until that wait is over.
    obeys_waits: bool,
}

impl Conditions {
    fn draw(rng: &mut Rng) -> Self {
        Self {
            pass_time: Duration::from_millis(rng.choose(&[1, 16, 50, 100])),
            events_per_pass: rng.choose(&[0, 0, 1, 3]),
            call_interval: rng.choose(&[1, 1, 7, PASSES]),
            request_timeout: rng.choose(&[None, Some(Duration::from_secs(8))]),
            has_ticker: rng.once_in(2),
            calls_from_thread: rng.once_in(2),
            write_bytes: rng.choose(&[64, 1_000, usize::MAX]),
            pass_bytes: rng.choose(&[2_000, usize::MAX]),
            pause: if rng.once_in(2) { rng.duration(Duration::ZERO, MAX_PAUSE) } else { Duration::ZERO },
            obeys_waits: rng.once_in(2),
        }
    }
}

/// Runs program `P` in loop `L` for several seeds, with and without TLS.
fn check<P: Program, L: EventLoop<P>>() {
    let authority = Authority::new("authority");
    let identity = authority.issue(["127.0.0.1"]);
    let tls = Tls::builder().roots(authority.pem()).build().unwrap();
    let rotation: u64 = env::var("ZK_TEST_ROTATION").map_or(0, |number| number.parse().unwrap());
    // `sized` picks the first count in a quick test run, and the second in a full one.
    let seeds = if L::HAS_VIRTUAL_TIME { sized(8, 16) } else { sized(2, 4) };
    for seed in rotation * seeds..(rotation + 1) * seeds {
        for has_tls in [false, true] {
            let mut rng = Rng::new(seed);
            let mut conditions = Conditions::draw(&mut rng);
            if !L::HAS_VIRTUAL_TIME {
                conditions.pass_time = Duration::from_millis(1);
            }
            println!("seed {seed}, TLS {has_tls}: {conditions:?}");
            let network = Network::new(conditions, has_tls.then_some(&identity));
            let (program, machine) = P::new(&network, conditions, has_tls.then(|| tls.clone()));
            run(L::new(machine, &network), program, &network, conditions, rng);
        }
    }
}

/// Runs [`PASSES`] passes with traffic. Then allows `MAX_DELAY` passes for the last results, closes
/// the session, and allows as many again for the loop to end.
fn run<P: Program, L: EventLoop<P>>(
    mut event_loop: L,
    mut program: P,
    network: &Network,
    conditions: Conditions,
    mut rng: Rng,
) {
    run_until_ready(&mut event_loop, &mut program, network);

    let pause_at = rng.below(PASSES);
    let burst_at = rng.below(PASSES);
    let close_at = PASSES + L::MAX_DELAY;
    let mut results = Expected::default();
    let mut events = Expected::default();
    let mut next_step = NextStep::Again;
    for pass in 0..close_at + L::MAX_DELAY {
        // Cause this pass's watch events and calls.
        let burst = if pass == burst_at { BURST } else { 0 };
        let changes = if pass < PASSES { conditions.events_per_pass + burst } else { 0 };
        for _ in 0..changes {
            network.change_watched_node();
            events.add(pass);
        }
        let pause = if pass == pause_at { conditions.pause } else { Duration::ZERO };
        network.advance(conditions.pass_time + pause);
        if pass < PASSES && pass % conditions.call_interval == 0 {
            let data_bytes = if rng.once_in(50) { 5_000 } else { 10 };
            program.write(data_bytes);
            results.add(pass);
        }
        if pass == close_at {
            program.close();
        }

        // Run the pass, unless the loop is asleep. After `Wait`, it sleeps until its waker is
        // called, the stream is ready, or the deadline has passed.
        let is_waiting = matches!(next_step, NextStep::Wait(deadline) if !network.take_wakeup(deadline));
        let is_asleep = is_waiting && conditions.obeys_waits;
        if !is_asleep {
            next_step = event_loop.pass(&mut program);
        }
        network.run_concurrent_call();

        // Check that nothing is overdue.
        let progress = program.progress();
        results.set_arrived(progress.results);
        events.set_arrived(progress.events);
        assert!(results.longest_wait(pass) < L::MAX_DELAY, "a result is late in pass {pass}");
        assert!(events.longest_wait(pass) < L::MAX_DELAY, "an event is late in pass {pass}");
        if matches!(next_step, NextStep::End) {
            assert!(progress.has_closed, "the loop has ended before the code after `close` ran");
            assert_eq!(network.dials(), 1);
            assert!(!network.has_client_session());
            return;
        }
    }
    panic!("the loop does not end after `close`");
}

fn run_until_ready<P: Program, L: EventLoop<P>>(event_loop: &mut L, program: &mut P, network: &Network) {
    // Virtual time does not advance here, because a `Dialer` connects in a real thread.
    let start = std::time::Instant::now();
    while !program.progress().is_ready {
        assert!(start.elapsed() < Duration::from_secs(60), "the program does not start");
        event_loop.pass(program);
        network.advance(Duration::ZERO);
    }
}

/// Results or events that have not arrived yet. They arrive in order.
#[derive(Default)]
struct Expected {
    /// The pass in which each was caused.
    since: VecDeque<usize>,
    arrived: usize,
}

impl Expected {
    fn add(&mut self, pass: usize) {
        self.since.push_back(pass);
    }

    /// Records how many have arrived since the start of the run.
    fn set_arrived(&mut self, arrived: usize) {
        self.since.drain(..arrived - self.arrived);
        self.arrived = arrived;
    }

    /// Returns the age in passes of the oldest one that is still missing, or 0 if none is.
    fn longest_wait(&self, pass: usize) -> usize {
        self.since.front().map_or(0, |since| pass - since)
    }
}
