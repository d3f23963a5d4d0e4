//! Each way in which connections fail, and what the report and the error of `connect` say of it.

use zk_proto::{client::ConnectFailure, session::SessionReport};

use super::{ADDRESSES, Listener, Network, STEP, World, one_host, three_hosts, try_connect};
use crate::prelude::*;

/// A way to fail, the cause, whether that is certain, and the words of the error.
const FAILURES: &[(Listener, &str, bool, &str)] = &[
    (Listener::Refusing, "servers-down", true, "connection refused"),
    (Listener::Failing("Es konnte keine Verbindung … (os error 10061)"), "servers-down", true, "10061"),
    (Listener::Failing("No route to host (os error 113)"), "network-lost", true, "No route"),
    (Listener::Failing("Network is unreachable (os error 101)"), "network-lost", true, "unreachable"),
    (Listener::Failing("Too many open files (os error 24)"), "local-failure", true, "open files"),
    (Listener::Failing("Cannot assign requested address (os error 99)"), "local-failure", true, "assign"),
    (Listener::Failing("No buffer space available (os error 105)"), "local-failure", true, "buffer"),
    (Listener::Failing("Cannot allocate memory (os error 12)"), "local-failure", true, "memory"),
    (Listener::Failing("Operation not permitted (os error 1)"), "local-failure", true, "permitted"),
    (Listener::Failing("Permission denied (os error 13)"), "local-failure", true, "denied"),
    (Listener::Failing("a strange error"), "connection-failed", true, "a strange error"),
    (Listener::Saying("HTTP/1.1 400 Bad Request\r\n\r\n"), "wrong-protocol", true, "the answer is HTTP"),
    (Listener::Saying("<!DOCTYPE html>"), "wrong-protocol", true, "the answer is HTTP"),
    (Listener::Saying("\x15\x03\x03\x00\x02\x02\x46"), "wrong-protocol", true, "the server expects TLS"),
    (Listener::Saying("SSH-2.0-OpenSSH_9.2\r\n"), "wrong-protocol", true, "protocol violation"),
    (Listener::Closing, "handshakes-closed", false, "closed"),
    (Listener::WithoutQuorum, "no-quorum", false, "no leader"),
];

fn connected(config: Config) -> World {
    let mut world = World::new(three_hosts(), config);
    world.run();
    assert!(world.is_connected());
    world
}

fn config() -> Config {
    Config::new("h1,h2,h3".parse().unwrap())
}

/// Closes the connection, lets a third of the session timeout pass, and returns the report.
fn outage(world: &mut World) -> SessionReport {
    world.net.socket(0).borrow_mut().is_closed_by_server = true;
    for _ in 0..TIMEOUT.as_millis() / 3 / STEP.as_millis() {
        world.advance(STEP);
    }
    world.client.last_loss().unwrap()
}

/// Returns the error of a `connect` that may take three seconds.
fn connect_failure(net: &Network, servers: &str) -> ConnectFailure {
    match try_connect(net, Builder::new(servers).unwrap().connect_timeout(Duration::from_secs(3))).0 {
        Err(Error::Connect(failure)) => *failure,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_report_names_each_way_to_fail_and_its_error() {
    for &(listener, cause, is_certain, words) in FAILURES {
        let mut world = connected(config());
        world.net.set(&ADDRESSES, listener);

        let report = outage(&mut world);

        assert_eq!((report.cause.name(), report.is_certain), (cause, is_certain), "{report:#}");
        assert!(report.to_string().contains(words), "{report}");
        assert!(report.timeline.iter().any(|observation| observation.text.contains(words)), "{report:#}");
    }
}

#[test]
fn the_error_of_connect_names_each_way_to_fail_and_its_error() {
    for &(listener, cause, is_certain, words) in FAILURES {
        let net = three_hosts();
        net.set(&ADDRESSES, listener);

        let failure = connect_failure(&net, "h1,h2,h3");

        let named = failure.cause.as_ref().map(|cause| cause.name());
        assert_eq!((named, failure.is_certain), (Some(cause), is_certain), "{failure}");
        assert!(failure.to_string().contains(words), "{failure}");
    }
}

#[test]
fn a_balancer_that_closed_connections_for_most_of_the_timeout_is_no_election() {
    let mut world = connected(config());
    world.net.set(&ADDRESSES, Listener::Closing);
    outage(&mut world);
    for _ in 0..220 {
        world.advance(STEP);
    }

    world.net.set(&ADDRESSES, Listener::Answering);
    world.connect();

    let report = world.client.last_loss().unwrap();
    assert_eq!((report.cause.name(), report.is_certain), ("handshakes-closed", false), "{report:#}");
    let metrics = world.client.metrics();
    assert_eq!(world.net.dialled().len() as u64, metrics.dials + 1, "one question for the whole outage");
}

#[test]
fn the_error_that_ends_a_connection_reaches_the_report() {
    for (error, cause, is_certain) in [
        ("Connection reset by peer (os error 104)", "server-closed", true),
        ("Connection timed out (os error 110)", "server-unreachable", false),
        ("Software caused connection abort (os error 103)", "connection-failed", true),
        ("Cannot allocate memory (os error 12)", "local-failure", true),
    ] {
        let mut world = connected(config());
        let address = world.net.dialled().remove(0);
        world.net.set(&[&address], Listener::Failing(error));

        world.advance(STEP);
        world.connect();

        let report = world.client.last_loss().unwrap();
        assert_eq!((report.cause.name(), report.is_certain), (cause, is_certain), "{report:#}");
        assert_eq!(report.error.as_deref(), Some(error));
        assert!(report.timeline[0].text.contains(error), "{report:#}");
    }
}

#[test]
fn a_name_that_does_not_resolve_is_not_a_slow_step() {
    let failure = connect_failure(&three_hosts(), "nowhere");

    assert!(failure.to_string().ends_with("no such host; cause: the name of nowhere:2181 could not be looked up"));
}

#[test]
fn a_failed_lookup_is_not_certain_where_the_known_addresses_fail_too() {
    let mut world = connected(Config::new("h1".parse().unwrap()));
    world.net.state().names.clear();
    world.net.set(&ADDRESSES, Listener::Refusing);

    let report = outage(&mut world);

    assert_eq!((report.cause.name(), report.is_certain), ("lookup-failed", false));
    let error = report.error.unwrap();
    assert!(error.contains("no such host") && error.contains("connection refused"), "{error}");
}

#[test]
fn no_verdict_is_certain_where_servers_fail_in_different_ways() {
    for (one, first, ..) in FAILURES {
        for (other, ..) in FAILURES.iter().filter(|(_, second, ..)| second != first).step_by(3) {
            let net = three_hosts();
            net.set(&ADDRESSES[..1], *one);
            net.set(&ADDRESSES[1..], *other);

            let failure = connect_failure(&net, "h1,h2,h3");

            assert!(!failure.is_certain, "{failure}");
        }
    }
}

#[test]
fn a_session_that_the_client_gives_up_was_not_ended_by_a_server() {
    let mut config = config();
    config.give_up_after = Some(Duration::from_secs(1));
    let mut world = connected(config);
    world.net.set(&ADDRESSES, Listener::Refusing);

    let report = outage(&mut world);

    assert_eq!((report.end, report.cause.name()), (Some(End::Expired), "servers-down"), "{report:#}");
}

#[test]
fn the_message_says_what_was_slow() {
    type Prepare = fn(&Network);
    let cases: [(&str, Prepare); 3] = [
        ("name lookup", |net| net.slow_down_lookups(Duration::from_secs(100))),
        ("TCP connection", |net| net.set(&ADDRESSES, Listener::Unreachable)),
        ("ZooKeeper handshake", |net| net.set(&ADDRESSES, Listener::Mute)),
    ];
    for (step, slow_down) in cases {
        let net = one_host();
        slow_down(&net);

        let error = connect_failure(&net, "h1").to_string();

        assert!(error.contains(&format!("h1:2181: no answer in time, waiting for the {step}")), "{error}");
    }
}

#[test]
fn the_message_says_why_each_server_cannot_be_reached() {
    let net = Network::new(&[("h1", &ADDRESSES[..2])]);
    net.set(&ADDRESSES[..2], Listener::Refusing);

    let error = connect_failure(&net, "h1,h2").to_string();

    assert!(error.starts_with("no session within 3s: h1:2181: connection refused ("), "{error}");
    assert!(error.contains("; h2:2181: name does not resolve: no such host"), "{error}");
    assert!(error.ends_with("cause: no server accepted connections"), "{error}");
}

fn fail_fast(net: &Network, servers: &str, seed: u8) -> (Result<Client, Error>, Duration) {
    let builder = Builder::new(servers).unwrap().random_seed([seed; 32]);
    try_connect(net, builder.link_timeout(Duration::from_secs(1)).fail_fast())
}

#[test]
fn fail_fast_fails_when_each_server_has_failed_once_and_names_each_cause() {
    let net = three_hosts();
    net.set(&ADDRESSES[..2], Listener::Refusing);
    net.set(&ADDRESSES[2..], Listener::Mute);

    let (result, took) = fail_fast(&net, "h1,h2,h3,unknown", 1);

    let Err(Error::Connect(failure)) = result else { panic!("{result:?}") };
    assert!(failure.servers.iter().all(|(_, cause)| cause.is_some()), "{failure}");
    assert!((Duration::from_secs(1)..Duration::from_millis(1_400)).contains(&took), "{took:?}");
    assert!(failure.waited.abs_diff(took) <= STEP, "{failure} after {took:?}");
}

#[test]
fn fail_fast_connects_to_the_last_server_or_address_of_the_round() {
    for seed in 0..10 {
        let one_name = Network::new(&[("h1", &ADDRESSES)]);
        for (net, servers) in [(three_hosts(), "h1,h2,h3"), (one_name, "h1")] {
            net.set(&ADDRESSES[..1], Listener::Refusing);
            net.set(&ADDRESSES[1..2], Listener::Mute);

            let (result, _) = fail_fast(&net, servers, seed);

            assert!(result.is_ok(), "seed {seed}, {servers}: {result:?}");
        }
    }
}
