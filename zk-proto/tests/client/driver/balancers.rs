//! A lock holder behind one address, when one of the three servers behind it falls silent.

use super::{ADDRESSES, DrivenClient, Listener, TICK, address, one_host, three_hosts, try_connect};
use crate::prelude::*;

const RUNS: u8 = 60;

/// A hung server, and a host that drops all packets.
const SILENCES: [Listener; 2] = [Listener::Silent, Listener::Unreachable];

#[derive(Clone, Copy)]
enum Choice {
    InTurn,
    AtRandom,
}

#[test]
fn every_lock_survives_behind_a_balancer_that_chooses_in_turn() {
    for silence in SILENCES {
        assert_eq!(reports_of_lost_locks(3, Choice::InTurn, silence), [""; 0]);
    }
}

#[test]
fn nearly_every_lock_survives_behind_a_balancer_that_chooses_at_random() {
    for silence in SILENCES {
        let lost = reports_of_lost_locks(3, Choice::AtRandom, silence);

        // Three attempts all reach the silent server in one of 27 runs.
        assert!(lost.len() <= usize::from(RUNS) / 27, "{lost:#?}");
    }
}

#[test]
fn without_the_option_locks_are_lost_and_the_report_names_it() {
    for silence in SILENCES {
        for choice in [Choice::InTurn, Choice::AtRandom] {
            let lost = reports_of_lost_locks(1, choice, silence);

            assert!(lost.len() >= usize::from(RUNS) / 5, "{} were lost", lost.len());
            assert!(lost.iter().all(|report| report.contains("`balanced_servers`")), "{lost:#?}");
        }
    }
}

#[test]
fn the_report_names_the_option_if_the_guard_lapses_before_the_disconnect() {
    let mut driven = DrivenClient::new(one_host(), behind_balancer(1));
    let guard = acquire(&mut driven);
    driven.net.set_listener(&ADDRESSES, Listener::Silent);
    (0..30).for_each(|_| driven.advance(TICK));
    // An event postpones the disconnect, but not the lapse.
    driven.net.socket(0).borrow_mut().connection.send_event(EventType::NodeDataChanged, "/other");

    let report = report_after_session_timeout(&mut driven);

    assert_eq!(guard.status(), LockStatus::Lost(Loss::Presumed));
    assert!(report.contains("`balanced_servers`"), "{report}");
}

#[test]
fn the_report_does_not_name_the_option_where_it_cannot_help() {
    let listed = Config::new("h1,h2,h3".parse().unwrap());
    for (config, has_lock, listener) in [
        (listed, true, Listener::Silent),
        (behind_balancer(3), true, Listener::Silent),
        (behind_balancer(1), false, Listener::Silent),
        (behind_balancer(1), true, Listener::Closing),
    ] {
        let mut driven = DrivenClient::new(three_hosts(), config);
        driven.run_until_connected();
        let guard = has_lock.then(|| acquire(&mut driven));

        driven.net.set_listener(&ADDRESSES, listener);
        let report = report_after_session_timeout(&mut driven);

        assert!(guard.is_none_or(|guard| guard.status() == LockStatus::Lost(Loss::Presumed)));
        assert!(!report.contains("balanced_servers"), "{report}");
    }
}

#[test]
fn the_option_changes_no_timing_for_a_client_without_guards() {
    let [default, balanced] = [1, 3].map(|servers| {
        let mut driven = DrivenClient::new(one_host(), behind_balancer(servers));
        driven.run_until_connected();
        driven.net.set_listener(&ADDRESSES, Listener::Silent);
        report_after_session_timeout(&mut driven);
        driven.net.state().deadlines.clone()
    });

    assert_eq!(default, balanced);
}

#[test]
fn connect_refuses_zero_servers() {
    let builder = |count| Builder::new("h1").unwrap().balanced_servers(count);

    let error = expect_ready(builder(0).with_runtime(ManualRuntime::default()).connect()).unwrap_err();

    assert!(error.to_string().contains("`balanced_servers` must be at least 1"), "{error}");
    assert!(try_connect(&one_host(), builder(usize::MAX)).0.is_ok());
}

fn behind_balancer(servers: usize) -> Config {
    let mut config = Config::new("h1".parse().unwrap());
    config.balanced_servers = servers;
    config
}

fn reports_of_lost_locks(servers: usize, choice: Choice, silence: Listener) -> Vec<String> {
    let run = |seed| {
        let mut driven = DrivenClient::seeded(one_host(), behind_balancer(servers), seed);
        let guard = acquire(&mut driven);
        // The server fails at a different point between two heartbeats in each run.
        (0..seed).for_each(|_| driven.advance(TICK));
        driven.net.set_listener(&ADDRESSES[..1], silence);
        let mut turn = u64::from(seed);
        driven.net.state().balancer = Some(Box::new(move || {
            turn = match choice {
                Choice::InTurn => turn + 1,
                // The rotation moves the product's best-mixed bits to the low end.
                Choice::AtRandom => turn.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1).rotate_right(32),
            };
            address(ADDRESSES[(turn % 3) as usize])
        }));

        let report = report_after_session_timeout(&mut driven);
        let is_lost = guard.status() != LockStatus::Held;
        assert!(is_lost || !report.contains("balanced_servers"), "{report}");
        is_lost.then_some(report)
    };
    (0..RUNS).filter_map(run).collect()
}

fn acquire(driven: &mut DrivenClient) -> LockGuard {
    let lock = Lock::new(&driven.client, "/lock").unwrap();
    let mut acquiring = ManualTask::new(lock.acquire());
    for _ in 0..super::MAX_STEPS {
        driven.advance(TICK);
        if let Poll::Ready(guard) = acquiring.poll() {
            driven.run_until_idle();
            return guard.unwrap();
        }
    }
    panic!("the lock was not acquired");
}

fn report_after_session_timeout(driven: &mut DrivenClient) -> String {
    (0..TIMEOUT.as_millis() / TICK.as_millis()).for_each(|_| driven.advance(TICK));
    format!("{:#}", driven.client.last_loss().unwrap())
}
