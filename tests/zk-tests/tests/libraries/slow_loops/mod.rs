//! A property test of every documented way to embed the client in a slow event loop. A *pass* is
//! one iteration of that loop. It drives the session only once, for example with one `Pump::turn`.
//!
//! On a healthy server, the session survives, each result and event arrives within a bounded number
//! of passes, and the code after `close` runs. Each seed gives random [`Conditions`], which are
//! printed on failure. Set `ZK_TEST_ROTATION` to a number to test another range of seeds.
//!
//! Each test pairs a *program*, which uses a raw `Session` or a `Client`, with a loop around one of
//! the embedding APIs.

mod conditions;
mod loops;
mod network;
mod programs;
mod runtimes;

use std::{collections::VecDeque, env, time::Duration};

use zk_proto::tls::Tls;
use zk_testing::{Authority, Rng, size::sized};

use self::{
    conditions::Conditions,
    loops::{ActionLoop, DialerLoop, EventLoop, ManualLoop, NextStep, PumpLoop},
    network::Network,
    programs::{ClientProgram, Program, SessionProgram},
    runtimes::{IoLoop, MioLoop},
};

/// The number of passes with traffic. At the larger values of `Conditions::pass_time`, they cover
/// several session timeouts.
const TRAFFIC_PASSES: usize = 400;

/// The capacity of the session's event queue.
const EVENT_QUEUE_CAPACITY: usize = 16;
/// The number of extra watch events in one random pass: more than the event queue holds. None is
/// lost, because the session stops reading while the queue is full. It must resume afterwards.
const BURST_EVENTS: usize = 40;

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
fn a_session_in_a_manual_loop() {
    check::<SessionProgram, ManualLoop<_>>();
}

#[test]
fn a_client_in_a_manual_loop() {
    check::<ClientProgram, ManualLoop<_>>();
}

#[test]
fn a_client_on_a_custom_async_io() {
    check::<ClientProgram, IoLoop>();
}

#[test]
fn a_client_on_a_mio_driver() {
    check::<ClientProgram, MioLoop>();
}

/// Runs program `P` in loop `L` for several seeds, with and without TLS.
fn check<P: Program, L: EventLoop<P>>() {
    let authority = Authority::new("authority");
    let identity = authority.issue(["127.0.0.1"]);
    let tls = Tls::builder().roots(authority.pem()).build().unwrap();
    let rotation: u64 = env::var("ZK_TEST_ROTATION").map_or(0, |number| number.parse().unwrap());
    let seeds = if L::HAS_VIRTUAL_TIME { sized(8, 16) } else { sized(2, 4) };
    for seed in rotation * seeds..(rotation + 1) * seeds {
        for has_tls in [false, true] {
            let mut rng = Rng::new(seed);
            let mut conditions = Conditions::draw(&mut rng);
            if !L::HAS_VIRTUAL_TIME {
                // This client times its heartbeats by the real clock, but the server uses virtual
                // time. With long passes, the server would run ahead and could expire the session.
                conditions.pass_time = Duration::from_millis(1);
            }
            println!("seed {seed}, TLS {has_tls}: {conditions:?}");
            let network = Network::new(conditions, has_tls.then_some(&identity));
            let (program, state_machine) = P::new(&network, conditions, has_tls.then(|| tls.clone()));
            run(L::new(state_machine, &network), program, &network, conditions, rng);
        }
    }
}

/// Runs the passes with traffic, waits for the last results, closes the session, and waits for the
/// loop to end.
fn run<P: Program, L: EventLoop<P>>(
    mut event_loop: L,
    mut program: P,
    network: &Network,
    conditions: Conditions,
    mut rng: Rng,
) {
    run_until_ready(&mut event_loop, &mut program, network);

    let pause_at = rng.below(TRAFFIC_PASSES);
    let burst_at = rng.below(TRAFFIC_PASSES);
    let close_at = TRAFFIC_PASSES + L::MAX_DELAY_PASSES;
    let mut results = Outstanding::default();
    let mut events = Outstanding::default();
    let mut next_step = NextStep::Again;
    for pass in 0..close_at + L::MAX_DELAY_PASSES {
        if pass < TRAFFIC_PASSES {
            let burst = if pass == burst_at { BURST_EVENTS } else { 0 };
            for _ in 0..conditions.events_per_pass + burst {
                network.change_watched_node();
                events.add(pass);
            }
            let pause = if pass == pause_at { conditions.pause } else { Duration::ZERO };
            network.advance(conditions.pass_time + pause);
            if pass % conditions.call_interval == 0 {
                // A large write exceeds the stream's limits in `Conditions`, if it has any. The
                // loop must then continue a partial write.
                let data_bytes = if rng.once_in(50) { 5_000 } else { 10 };
                program.write(data_bytes);
                results.add(pass);
            }
        } else {
            network.advance(conditions.pass_time);
        }
        if pass == close_at {
            program.close();
        }

        let is_due = match next_step {
            NextStep::Wait(deadline) => network.take_wakeup(deadline),
            NextStep::Again | NextStep::End => true,
        };
        if is_due || !conditions.sleeps_when_idle {
            next_step = event_loop.run_once(&mut program);
        }
        // The program may have scheduled a call from another thread.
        network.run_concurrent_call();

        let progress = program.progress();
        results.set_arrived(progress.results);
        events.set_arrived(progress.events);
        assert!(results.oldest_age(pass) < L::MAX_DELAY_PASSES, "a result is late in pass {pass}");
        assert!(events.oldest_age(pass) < L::MAX_DELAY_PASSES, "an event is late in pass {pass}");
        if matches!(next_step, NextStep::End) {
            assert!(progress.has_closed, "the loop has ended before the code after `close` ran");
            // The first connection has lasted for the whole run, and `close` has reached the
            // server.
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
        event_loop.run_once(program);
        // Even without time passing, this lets the server answer.
        network.advance(Duration::ZERO);
    }
}

/// Results or events that have not arrived yet. They arrive in order.
#[derive(Default)]
struct Outstanding {
    caused_in_pass: VecDeque<usize>,
    arrived: usize,
}

impl Outstanding {
    fn add(&mut self, pass: usize) {
        self.caused_in_pass.push_back(pass);
    }

    /// Records how many have arrived since the start of the run.
    fn set_arrived(&mut self, arrived: usize) {
        self.caused_in_pass.drain(..arrived - self.arrived);
        self.arrived = arrived;
    }

    /// Returns the age in passes of the oldest one that is still missing, or 0 if none is.
    fn oldest_age(&self, pass: usize) -> usize {
        self.caused_in_pass.front().map_or(0, |since| pass - since)
    }
}
