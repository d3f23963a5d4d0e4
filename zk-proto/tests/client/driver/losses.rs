//! How the client diagnoses each kind of connection failure: in `Client::last_loss`, its report on
//! the last lost connection, and in the error of `connect`. Also tests when `fail_fast` makes
//! `connect` give up.

use zk_proto::{client::ConnectFailure, session::SessionReport};

use super::{ADDRESSES, DrivenClient, Listener, Network, STEP, one_host, three_hosts, try_connect};
use crate::prelude::*;

struct Failure {
    listener: Listener,
    cause: &'static str,
    /// Whether the client must report that cause as certain, and not as a guess.
    is_certain: bool,
    message: &'static str,
}

const FAILURES: &[Failure] = &[
    Failure { listener: Listener::Refusing, cause: "servers-down", is_certain: true, message: "connection refused" },
    Failure {
        // "Connection refused" on a German Windows: only the error number identifies it.
        listener: Listener::Failing("Es konnte keine Verbindung … (os error 10061)"),
        cause: "servers-down",
        is_certain: true,
        message: "10061",
    },
    Failure {
        listener: Listener::Failing("No route to host (os error 113)"),
        cause: "network-lost",
        is_certain: true,
        message: "No route",
    },
    Failure {
        listener: Listener::Failing("Network is unreachable (os error 101)"),
        cause: "network-lost",
        is_certain: true,
        message: "unreachable",
    },
    Failure {
        listener: Listener::Failing("Too many open files (os error 24)"),
        cause: "local-failure",
        is_certain: true,
        message: "open files",
    },
    Failure {
        listener: Listener::Failing("Cannot assign requested address (os error 99)"),
        cause: "local-failure",
        is_certain: true,
        message: "assign",
    },
    Failure {
        listener: Listener::Failing("No buffer space available (os error 105)"),
        cause: "local-failure",
        is_certain: true,
        message: "buffer",
    },
    Failure {
        listener: Listener::Failing("Cannot allocate memory (os error 12)"),
        cause: "local-failure",
        is_certain: true,
        message: "memory",
    },
    Failure {
        listener: Listener::Failing("Operation not permitted (os error 1)"),
        cause: "local-failure",
        is_certain: true,
        message: "permitted",
    },
    Failure {
        listener: Listener::Failing("Permission denied (os error 13)"),
        cause: "local-failure",
        is_certain: true,
        message: "denied",
    },
    Failure {
        listener: Listener::Failing("a strange error"),
        cause: "connection-failed",
        is_certain: true,
        message: "a strange error",
    },
    Failure {
        listener: Listener::Responding("HTTP/1.1 400 Bad Request\r\n\r\n"),
        cause: "wrong-protocol",
        is_certain: true,
        message: "the answer is HTTP",
    },
    Failure {
        listener: Listener::Responding("<!DOCTYPE html>"),
        cause: "wrong-protocol",
        is_certain: true,
        message: "the answer is HTTP",
    },
    Failure {
        // A TLS alert record.
        listener: Listener::Responding("\x15\x03\x03\x00\x02\x02\x46"),
        cause: "wrong-protocol",
        is_certain: true,
        message: "the server expects TLS",
    },
    Failure {
        listener: Listener::Responding("SSH-2.0-OpenSSH_9.2\r\n"),
        cause: "wrong-protocol",
        is_certain: true,
        message: "protocol violation",
    },
    // Uncertain: a load balancer, `maxClientCnxns` and a TLS port can all close without an answer.
    Failure { listener: Listener::Closing, cause: "handshakes-closed", is_certain: false, message: "closed" },
    // Uncertain: servers that the client does not reach or list may have a leader.
    Failure { listener: Listener::WithoutQuorum, cause: "no-quorum", is_certain: false, message: "no leader" },
];

fn connected(config: Config) -> DrivenClient {
    let mut driven = DrivenClient::new(three_hosts(), config);
    driven.run_until_idle();
    assert!(driven.is_connected());
    driven
}

fn config() -> Config {
    Config::new("h1,h2,h3".parse().unwrap())
}

/// Closes the client's first and only connection. Then lets the client try to reconnect for 3 s, a
/// third of the session timeout.
fn begin_outage(driven: &mut DrivenClient) {
    driven.net.socket(0).borrow_mut().is_closed_by_server = true;
    driven.advance_in_steps(TIMEOUT / 3, STEP);
}

fn report_after_outage(driven: &mut DrivenClient) -> SessionReport {
    begin_outage(driven);
    driven.client.last_loss().unwrap()
}

fn connect_failure(net: &Network, servers: &str) -> ConnectFailure {
    expect_connect_failure(try_connect(net, Builder::new(servers).unwrap().connect_timeout(Duration::from_secs(3))).0)
}

fn expect_connect_failure(result: Result<Client, Error>) -> ConnectFailure {
    let error = result.unwrap_err();
    let ErrorKind::Connect(failure) = error.kind() else { panic!("{error}") };
    ConnectFailure::clone(failure)
}

#[test]
fn last_loss_has_the_cause_and_message_of_each_failure() {
    for &Failure { listener, cause, is_certain, message } in FAILURES {
        let mut driven = connected(config());
        driven.net.set_listener(&ADDRESSES, listener);

        let report = report_after_outage(&mut driven);

        assert_eq!((report.cause.name(), report.is_certain), (cause, is_certain), "{report:#}");
        assert!(report.to_string().contains(message), "{report}");
        assert!(report.timeline.iter().any(|observation| observation.text.contains(message)), "{report:#}");
    }
}

#[test]
fn the_connect_error_has_the_cause_and_message_of_each_failure() {
    for &Failure { listener, cause, is_certain, message } in FAILURES {
        let net = three_hosts();
        net.set_listener(&ADDRESSES, listener);

        let failure = connect_failure(&net, "h1,h2,h3");

        let named = failure.cause.as_ref().map(|cause| cause.name());
        assert_eq!((named, failure.is_certain), (Some(cause), is_certain), "{failure}");
        assert!(failure.to_string().contains(message), "{failure}");
    }
}

/// Servers close connections during an election too. So the client asks for the server's state on
/// an extra connection, a *probe*. A server in an election would answer that it has no leader,
/// while the load balancer says nothing.
#[test]
fn a_load_balancer_that_closes_connections_is_not_reported_as_an_election() {
    let mut driven = connected(config());
    driven.net.set_listener(&ADDRESSES, Listener::Closing);
    begin_outage(&mut driven);
    // Extend the outage from 3 s to 7.4 s, which the session survives. A real election of that
    // length (over three quarters of the 9 s timeout) would be reported as too long.
    driven.advance_in_steps(Duration::from_millis(4_400), STEP);

    driven.net.set_listener(&ADDRESSES, Listener::Answering);
    driven.run_until_connected();

    let report = driven.client.last_loss().unwrap();
    assert_eq!(report.cause.name(), "handshakes-closed", "{report:#}");
    assert!(!report.is_certain, "{report:#}");
    // The network's `dialled` lists every connection attempt. The client's `dials` omits probes.
    let metrics = driven.client.metrics();
    assert_eq!(driven.net.dialled().len() as u64, metrics.dials + 1, "one probe for the whole outage");
}

#[test]
fn the_error_that_ends_a_connection_reaches_the_report() {
    #[derive(Debug)]
    struct Case {
        error: &'static str,
        cause: &'static str,
        is_certain: bool,
    }
    let cases = [
        Case { error: "Connection reset by peer (os error 104)", cause: "server-closed", is_certain: true },
        // Uncertain: a timeout does not show where the packets were lost.
        Case { error: "Connection timed out (os error 110)", cause: "server-unreachable", is_certain: false },
        Case { error: "Software caused connection abort (os error 103)", cause: "connection-failed", is_certain: true },
        Case { error: "Cannot allocate memory (os error 12)", cause: "local-failure", is_certain: true },
    ];
    for case in cases {
        println!("{case:?}");
        let Case { error, cause, is_certain } = case;
        let mut driven = connected(config());
        let address = driven.net.dialled().remove(0);
        // This also fails the next read of the open connection. The other two servers stay up.
        driven.net.set_listener(&[&address], Listener::Failing(error));

        driven.advance(STEP);
        driven.run_until_connected();

        let report = driven.client.last_loss().unwrap();
        assert_eq!((report.cause.name(), report.is_certain), (cause, is_certain), "{report:#}");
        assert_eq!(report.error.as_deref(), Some(error));
        assert!(report.timeline[0].text.contains(error), "{report:#}");
    }
}

#[test]
fn a_name_that_does_not_resolve_is_reported_as_a_failed_lookup() {
    let failure = connect_failure(&three_hosts(), "nowhere");

    assert!(failure.to_string().ends_with("no such host; cause: the name of nowhere:2181 could not be looked up"));
}

#[test]
fn the_cause_is_uncertain_if_both_the_lookup_and_the_cached_address_fail() {
    let mut driven = connected(Config::new("h1".parse().unwrap()));
    // From now on, no name resolves. The client falls back to the address from its last lookup,
    // which refuses. It cannot tell whether the server has moved or is down.
    driven.net.state().names.clear();
    driven.net.set_listener(&ADDRESSES, Listener::Refusing);

    let report = report_after_outage(&mut driven);

    assert_eq!(report.cause.name(), "lookup-failed");
    assert!(!report.is_certain);
    let error = report.error.unwrap();
    assert!(error.contains("no such host") && error.contains("connection refused"), "{error}");
}

#[test]
fn the_cause_is_uncertain_if_servers_fail_in_different_ways() {
    for one in FAILURES {
        // Sample every third of the failures with a different cause.
        for other in FAILURES.iter().filter(|other| other.cause != one.cause).step_by(3) {
            let net = three_hosts();
            net.set_listener(&ADDRESSES[..1], one.listener);
            net.set_listener(&ADDRESSES[1..], other.listener);

            let failure = connect_failure(&net, "h1,h2,h3");

            assert!(!failure.is_certain, "{failure}");
        }
    }
}

#[test]
fn giving_up_a_session_reports_the_outage_as_the_cause() {
    let mut config = config();
    config.give_up_after = Some(Duration::from_secs(1));
    let mut driven = connected(config);
    driven.net.set_listener(&ADDRESSES, Listener::Refusing);

    let report = report_after_outage(&mut driven);

    // `give_up_after` ends the session as `Expired`. No server has declared it expired, so the
    // cause is still the outage.
    assert_eq!((report.end, report.cause.name()), (Some(End::Expired), "servers-down"), "{report:#}");
}

#[test]
fn the_message_says_what_was_slow() {
    type Prepare = fn(&Network);
    let cases: [(&str, Prepare); 3] = [
        ("name lookup", |net| net.slow_down_lookups(Duration::from_secs(100))),
        ("TCP connection", |net| net.set_listener(&ADDRESSES, Listener::Unreachable)),
        ("ZooKeeper handshake", |net| net.set_listener(&ADDRESSES, Listener::Silent)),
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
    // The name `h2` does not resolve.
    let net = Network::new(&[("h1", &ADDRESSES[..2])]);
    net.set_listener(&ADDRESSES[..2], Listener::Refusing);

    let error = connect_failure(&net, "h1,h2").to_string();

    assert!(error.starts_with("no session within 3s: h1:2181: connection refused ("), "{error}");
    assert!(error.contains("; h2:2181: name does not resolve: no such host"), "{error}");
    // The message ends with a single, most likely cause, which here comes from the refusals.
    assert!(error.ends_with("cause: no server accepted connections"), "{error}");
}

/// Connects with one attempt of at most 1 s per address. Returns the result and the time taken.
fn fail_fast(net: &Network, servers: &str, seed: u8) -> (Result<Client, Error>, Duration) {
    let builder = Builder::new(servers).unwrap().random_seed([seed; 32]);
    try_connect(net, builder.link_timeout(Duration::from_secs(1)).fail_fast())
}

#[test]
fn fail_fast_fails_when_each_server_has_failed_once_and_names_each_cause() {
    let net = three_hosts();
    net.set_listener(&ADDRESSES[..2], Listener::Refusing);
    net.set_listener(&ADDRESSES[2..], Listener::Silent);

    let (result, took) = fail_fast(&net, "h1,h2,h3,unknown", 1);

    let failure = expect_connect_failure(result);
    assert!(failure.servers.iter().all(|(_, cause)| cause.is_some()), "{failure}");
    // The silent server takes the whole link timeout of 1 s. The other three fail at once, and the
    // upper bound leaves no time for a second attempt with the silent one.
    assert!((Duration::from_secs(1)..Duration::from_millis(1_400)).contains(&took), "{took:?}");
    assert!(failure.waited.abs_diff(took) <= STEP, "{failure} after {took:?}");
}

#[test]
fn fail_fast_tries_every_server_and_address_before_giving_up() {
    // Only the third address works. The seed varies the order in which the client tries them.
    for seed in 0..10 {
        let one_name = Network::new(&[("h1", &ADDRESSES)]);
        for (net, servers) in [(three_hosts(), "h1,h2,h3"), (one_name, "h1")] {
            net.set_listener(&ADDRESSES[..1], Listener::Refusing);
            net.set_listener(&ADDRESSES[1..2], Listener::Silent);

            let (result, _) = fail_fast(&net, servers, seed);

            assert!(result.is_ok(), "seed {seed}, {servers}: {result:?}");
        }
    }
}

#[test]
fn a_stalled_program_is_advised_to_use_a_dedicated_thread() {
    let mut driven = connected(config());

    driven.net.advance(2 * TIMEOUT);
    driven.net.socket(0).borrow_mut().is_closed_by_server = true;
    driven.run_until_idle();

    let report = format!("{:#}", driven.client.last_loss().unwrap());
    assert!(report.contains("`dedicated_thread`"), "{report}");
}
