//! How the client picks one of a host name's addresses, when lookups are slow or addresses do not
//! respond.
//!
//! Addresses answer unless a test sets another `Listener`. There are two ways not to respond:
//!
//! * An `Unreachable` address drops all packets. After its *head start* of 250 ms, the client dials
//!   the next address in parallel.
//! * A `Silent` address accepts the TCP connection, which ends that race, but never answers. If the
//!   name has other addresses, the client gives up on it after 500 ms.
//!
//! The client remembers both kinds, and dials them last from then on. Otherwise its seed decides
//! which address comes first.
//!
//! `config()` names one host, `h1`. Time is virtual, and is measured in `TICK`s of 50 ms.

use std::{assert_matches, collections::BTreeMap, net::SocketAddr, task::Poll, time::Duration};

use zk_proto::{Server, client::dial, session::State};

use super::{ADDRESSES, DrivenClient, Listener, Network, TICK, address, one_host, three_hosts};
use crate::support::scripted::{ManualTask, config, expect_ready};

fn advance_in_steps(driven: &mut DrivenClient, total: Duration, step: Duration) {
    for _ in 0..total.as_millis() / step.as_millis() {
        driven.advance(step);
    }
}

/// Lets the server close a socket. `index` counts the connections that were accepted, from 0.
///
/// The connection first serves a request and lasts a second. The client then considers it stable,
/// and redials without a back-off.
fn disconnect(driven: &mut DrivenClient, index: usize) {
    let _read = driven.client.get_data("/").send();
    driven.run_until_idle();
    driven.advance(Duration::from_secs(1));
    driven.net.socket(index).borrow_mut().is_closed_by_server = true;
    driven.run_until_idle();
    assert!(driven.net.socket(index).borrow().is_closed_by_client);
}

#[test]
fn clients_spread_evenly_over_the_addresses_of_a_name() {
    let mut counts = BTreeMap::new();
    for seed in 0..240 {
        let mut driven = DrivenClient::seeded(Network::new(&[("h1", &ADDRESSES)]), config(), seed);
        driven.run_until_connected();
        *counts.entry(driven.net.dialled().remove(0)).or_insert(0) += 1;
    }
    // An even share is 80 of the 240 clients.
    assert!(counts.len() == 3 && counts.values().all(|count| (60..=100).contains(count)), "{counts:?}");
}

#[test]
fn a_silent_address_delays_only_one_connect_by_half_a_second() {
    for seed in 0..20 {
        let mut driven = DrivenClient::seeded(Network::new(&[("h1", &ADDRESSES[..2])]), config(), seed);
        driven.net.set_listener(&ADDRESSES[..1], Listener::Silent);

        let took = driven.run_until_connected();
        // 500 ms of silence, and three ticks of slack for the second attempt.
        assert!(took <= Duration::from_millis(650), "seed {seed}: {took:?}");
        for _ in 0..5 {
            // Both addresses accept connections, so each dial has opened a socket.
            let last = driven.net.dialled().len() - 1;
            disconnect(&mut driven, last);
            driven.run_until_connected();
        }

        let silent = driven.net.dialled().iter().filter(|address| *address == ADDRESSES[0]).count();
        assert!(silent <= 1, "seed {seed}: dialled {silent} times");
    }
}

#[test]
fn an_unreachable_address_delays_only_one_connect_by_a_quarter_second() {
    for seed in 0..20 {
        let mut driven = DrivenClient::seeded(Network::new(&[("h1", &ADDRESSES[..2])]), config(), seed);
        driven.net.set_listener(&ADDRESSES[..1], Listener::Unreachable);

        let mut took = driven.run_until_connected();
        // The unreachable address opens no socket, so there is one socket per connect.
        for index in 0..5 {
            disconnect(&mut driven, index);
            took += driven.run_until_connected();
        }

        // All six connects together take one head start and one tick at most.
        assert!(took <= Duration::from_millis(300), "seed {seed}: {took:?}");
    }
}

#[test]
fn a_formerly_silent_address_is_used_if_no_other_works() {
    let mut driven = DrivenClient::new(Network::new(&[("h1", &ADDRESSES[..2])]), config());
    driven.net.set_listener(&ADDRESSES[..1], Listener::Silent);
    driven.run_until_connected();

    driven.net.set_listener(&ADDRESSES[..1], Listener::Answering);
    driven.net.set_listener(&ADDRESSES[1..2], Listener::Refusing);
    let last = driven.net.dialled().len() - 1;
    disconnect(&mut driven, last);

    // Only the first address works now. Earlier silence may put it last in the order, but must not
    // exclude it. The other address refuses at once, so a second is ample.
    assert!(driven.run_until_connected() < Duration::from_secs(1));
}

/// The attempt timeout is so short that each attempt dials only one address. Both addresses fail at
/// first, so the client prefers neither. It must vary the address between attempts, or it might
/// never find the one that recovers.
#[test]
fn short_attempts_find_an_address_that_has_recovered() {
    for seed in 0..20 {
        let mut config = config();
        // Shorter than the head start of an address.
        config.link_timeout = Some(Duration::from_millis(200));
        let mut driven = DrivenClient::seeded(Network::new(&[("h1", &ADDRESSES[..2])]), config, seed);
        driven.net.set_listener(&ADDRESSES[..1], Listener::Silent);
        driven.net.set_listener(&ADDRESSES[1..2], Listener::Unreachable);
        advance_in_steps(&mut driven, Duration::from_secs(2), TICK);

        driven.net.set_listener(&ADDRESSES[..1], Listener::Answering);

        let took = driven.run_until_connected();
        // A generous bound, which allows for the back-off after the failed attempts.
        assert!(took <= Duration::from_secs(10), "seed {seed}: {took:?}");
    }
}

#[test]
fn a_client_of_a_read_only_server_moves_to_a_writable_address_of_the_same_name() {
    // Every four seeds cover two and three addresses, each with and without round-robin DNS.
    for seed in 0..40 {
        let count = if seed % 4 < 2 { 2 } else { 3 };
        let mut config = config();
        config.read_only = true;
        let mut driven = DrivenClient::seeded(Network::new(&[("h1", &ADDRESSES[..count])]), config, seed);
        driven.net.state().rotates_addresses = seed % 2 == 0;
        // The first address closes each connection, so the client settles for a read-only one.
        driven.net.set_listener(&ADDRESSES[..1], Listener::WithoutQuorum);
        driven.net.set_listener(&ADDRESSES[1..], Listener::ReadOnly);
        driven.run_until_connected();

        // The client keeps probing for a writable server, on separate connections.
        driven.net.set_listener(&ADDRESSES[..1], Listener::Answering);
        advance_in_steps(&mut driven, Duration::from_secs(5), TICK);

        let state = driven.client.state();
        assert_matches!(
            state,
            State::Connected { read_only: false, .. },
            "seed {seed}: {state:?} after {:?}",
            driven.net.dialled()
        );
        let open = driven.net.state().sockets.iter().filter(|socket| !socket.borrow().is_closed_by_client).count();
        assert_eq!(open, 1, "the old connection and the probes are closed");
    }
}

#[test]
fn a_read_only_client_finds_a_writable_address_added_to_dns_later() {
    let mut config = config();
    config.read_only = true;
    let mut driven = DrivenClient::new(one_host(), config);
    driven.net.set_listener(&ADDRESSES[..1], Listener::ReadOnly);
    driven.run_until_connected();

    driven.net.state().names.insert("h1".to_owned(), ADDRESSES.map(address).into());
    advance_in_steps(&mut driven, Duration::from_secs(5), TICK);

    assert_matches!(driven.client.state(), State::Connected { read_only: false, .. });
}

/// A server is *behind* if it has lost transactions that the client has already seen. The client
/// may give up its session only if every address is behind. Judging the whole name by one address
/// would discard a session that another server could resume.
#[test]
fn a_session_is_rejected_only_when_all_addresses_of_the_name_are_behind() {
    for seed in 0..6 {
        let mut driven = DrivenClient::seeded(Network::new(&[("h1", &ADDRESSES)]), config(), seed);
        driven.net.state().rotates_addresses = seed % 2 == 0;
        driven.run_until_connected();
        let session = driven.client.session().unwrap();
        disconnect(&mut driven, 0);

        // Only one server is known to be behind. The other two have no quorum, so the client cannot
        // tell whether they have its transactions, and must keep the session. 100 s is enough to
        // try every address many times.
        driven.net.set_listener(&ADDRESSES[..1], Listener::Behind);
        driven.net.set_listener(&ADDRESSES[1..], Listener::WithoutQuorum);
        advance_in_steps(&mut driven, Duration::from_secs(100), 4 * TICK);
        assert_eq!(driven.client.session(), Some(session), "seed {seed}: two servers may still have the session");

        driven.net.set_listener(&ADDRESSES, Listener::Behind);
        advance_in_steps(&mut driven, Duration::from_secs(100), 4 * TICK);
        assert_eq!(driven.client.session(), None, "seed {seed}");
    }
}

/// A DNS lookup must outlive the connection attempt that started it. If each attempt restarted the
/// lookup and timed out first, the client would never connect.
#[test]
fn a_lookup_that_takes_longer_than_an_attempt_is_not_thrown_away() {
    // A lookup takes 5 s or more if the first name server is down.
    for seconds in [5, 20] {
        let mut driven = DrivenClient::new(one_host(), config());
        driven.net.slow_down_lookups(Duration::from_secs(seconds));

        let took = driven.run_until_connected();

        // The extra 5 s allow for a back-off between the end of the lookup and the next attempt.
        assert!(took <= Duration::from_secs(seconds + 5), "a lookup of {seconds} s: {took:?}");
        assert_eq!(driven.net.state().lookups, 1, "one lookup is enough");
    }
}

#[test]
fn a_session_survives_a_dns_outage() {
    let mut driven = DrivenClient::new(one_host(), config());
    driven.run_until_connected();

    driven.net.slow_down_lookups(Duration::from_secs(1_000));
    // Each dial waits 100 ms for the lookup before it uses the cached address. The bound adds one
    // tick.
    for index in 0..5 {
        disconnect(&mut driven, index);
        assert!(driven.run_until_connected() <= Duration::from_millis(150), "the cached address is used");
    }

    // One lookup for the first connect, and one that all five reconnects share.
    assert_eq!(driven.net.state().lookups, 2, "the hanging lookup is not restarted");
}

/// A cached address may belong to another ensemble by now, and a new session would silently start
/// there. So without a session to resume, the client waits for the lookup.
#[test]
fn a_new_session_does_not_use_the_addresses_found_earlier() {
    let mut config = config();
    // Makes the client abandon its session right after the disconnect.
    config.give_up_after = Some(TICK);
    let mut driven = DrivenClient::new(one_host(), config);
    driven.run_until_connected();

    driven.net.slow_down_lookups(Duration::from_secs(5));
    disconnect(&mut driven, 0);

    assert!(driven.run_until_connected() >= Duration::from_secs(5));
}

/// A slow server looks silent at first. The client must keep some attempt open for 3 s, instead of
/// always redialling sooner.
#[test]
fn a_server_that_answers_after_three_seconds_is_reached() {
    for (list, net) in [("h1", one_host()), ("h1,h2,h3", three_hosts())] {
        let config = zk_proto::Config::new(list.parse().unwrap());
        let mut driven = DrivenClient::new(net, config);
        driven.net.set_listener(&ADDRESSES, Listener::Silent);
        let mut known_dials = 0;
        let mut dialled_at = Duration::ZERO;
        let mut elapsed = Duration::ZERO;
        while !driven.is_connected() {
            driven.advance(TICK);
            elapsed += TICK;
            let dials = driven.net.dialled().len();
            if dials != known_dials {
                known_dials = dials;
                dialled_at = elapsed;
            }
            // Imitate a response time of 3 s: once the latest dial is that old, let the servers
            // answer, and then silence them again. A redial restarts the wait.
            if elapsed == dialled_at + Duration::from_secs(3) {
                driven.net.set_listener(&ADDRESSES, Listener::Answering);
                driven.run_until_idle();
                driven.net.set_listener(&ADDRESSES, Listener::Silent);
            }
            // By default, `connect` gives up after 30 s.
            assert!(elapsed < Duration::from_secs(30), "{list}: not reached within the default limit");
        }
    }
}

/// Dials `h1`, which must succeed or fail without waiting. Returns the address that was reached.
fn dial_now(net: &Network, attempt: u32) -> Result<SocketAddr, String> {
    let mut server = Server::new("h1", 1);
    server.attempt = attempt;
    expect_ready(dial(net, &server)).map(|stream| stream.0.borrow().address.unwrap()).map_err(|error| error.to_string())
}

#[test]
fn each_attempt_begins_with_another_address() {
    for (attempt, first) in [(0, "10.0.0.1:1"), (1, "10.0.0.2:1"), (2, "10.0.0.3:1"), (3, "10.0.0.1:1")] {
        let net = Network::new(&[("h1", &ADDRESSES)]);
        assert_eq!(dial_now(&net, attempt), Ok(address(first)));
        assert_eq!(net.dialled(), [first]);
    }
}

#[test]
fn a_refusal_leads_to_the_next_address_at_once() {
    let net = Network::new(&[("h1", &ADDRESSES)]);
    net.set_listener(&ADDRESSES[..2], Listener::Refusing);

    assert_eq!(dial_now(&net, 0), Ok(address("10.0.0.3:1")));
    assert_eq!(net.dialled().len(), 3);
}

#[test]
fn a_slow_address_gets_a_head_start_and_may_still_win() {
    let net = Network::new(&[("h1", &ADDRESSES)]);
    net.set_listener(&ADDRESSES, Listener::Unreachable);
    let server = Server::new("h1", 1);
    let mut task = ManualTask::new(dial(&net, &server));
    // One more address is dialled after each head start, until all three dials are pending. The
    // remaining steps, whose number is arbitrary, show that no dial is abandoned or repeated.
    for step in 1..=11 {
        assert!(task.is_pending());
        assert_eq!(net.dialled().len(), step.min(3));
        net.advance(Duration::from_millis(250));
    }

    net.set_listener(&ADDRESSES[..1], Listener::Answering);

    let Poll::Ready(Ok(stream)) = task.poll() else { panic!("expected the first dial to succeed") };
    assert_eq!(stream.0.borrow().address, Some(address("10.0.0.1:1")));
}

#[test]
fn a_failure_names_every_address() {
    let net = Network::new(&[("h1", &ADDRESSES[..2])]);
    net.set_listener(&ADDRESSES[..2], Listener::Refusing);
    let both = "connection refused (10.0.0.1:1), connection refused (10.0.0.2:1)";
    assert_eq!(dial_now(&net, 0), Err(both.into()));

    assert_eq!(dial_now(&Network::new(&[]), 0), Err("name does not resolve: no such host".into()));
    assert_eq!(dial_now(&Network::new(&[("h1", &[])]), 0), Err("name has no address".into()));
}
