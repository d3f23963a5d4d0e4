//! The order in which servers are dialled, the back-off between dials, and moves to another server.
//!
//! With the list `a,b,c`, the client dials each of the three once, in random order. That is a
//! *round*. If all three fail, it backs off and starts the next round.

use std::{assert_matches, collections::BTreeSet};

use crate::session::support::*;

/// A name with five addresses gets five dials per round. If the name counted as one server, the
/// back-off would double after each dial, while some addresses were still untried.
#[test]
fn all_addresses_of_one_name_are_tried_before_the_back_off_grows() {
    let mut pair = Pair::new(config("ensemble"));
    pair.wait_for_dial();
    for _ in 0..5 {
        let link = pair.link_id();
        let now = pair.now;
        pair.with_session(|session| session.handle_stage(link, Stage::Connect { addresses: 5 }, now));
        pair.open();

        pair.disconnect();
        pair.wait_for_dial();

        // The five dials are one round. Even the back-off that ends it is at most `initial`.
        assert!(pair.now.saturating_since(now) <= Backoff::default().initial);
    }
}

#[test]
fn each_round_dials_every_server_once_and_counts_the_attempt() {
    let mut pair = Pair::new(config("a,b,c,d"));
    for round in 0..3 {
        let mut hosts = BTreeSet::new();
        for _ in 0..4 {
            let server = pair.wait_for_dial();
            assert_eq!(server.attempt, round, "`attempt` counts the earlier dials of this server");
            hosts.insert(server.host);
            pair.disconnect();
        }
        assert_eq!(hosts.len(), 4);
    }
}

#[test]
fn the_seed_decides_the_order() {
    let first = |seed| Pair::seeded(config("a,b,c,d,e,f,g,h"), seed).wait_for_dial().host;
    let hosts: BTreeSet<_> = (0..60).map(first).collect();
    // By chance, 60 seeds may miss one of the eight servers.
    assert!(hosts.len() >= 7, "{hosts:?}");
    assert_eq!(first(3), first(3));
}

#[test]
fn the_first_dial_is_made_at_once_and_later_ones_are_spread() {
    let mut waits = Vec::new();
    for seed in 0..20 {
        let mut pair = Pair::seeded(config("a,b,c"), seed);
        pair.wait_for_dial();
        assert_eq!(pair.now, Default::default());
        pair.disconnect();
        pair.wait_for_dial();
        waits.push(pair.now);
    }
    // The second dial comes within the initial back-off of 100 ms.
    assert!(waits.iter().all(|at| at.as_nanos() < 100_000_000), "{waits:?}");
    assert_eq!(waits.iter().collect::<BTreeSet<_>>().len(), 20, "each client has its own jitter");
}

#[test]
fn the_back_off_doubles_each_round_up_to_its_maximum() {
    let mut pair = Pair::new(config("a,b"));
    let mut pauses = Vec::new();
    for _ in 0..10 {
        pair.wait_for_dial();
        pair.disconnect();
        pair.wait_for_dial();
        pair.disconnect();
        let before = pair.now;
        pair.wait_for_dial();
        pauses.push(pair.now.saturating_since(before).as_millis());
    }
    for (round, pause) in pauses.into_iter().enumerate() {
        // The default back-off grows from 100 ms to 2 s. Jitter shortens it by up to half.
        let longest = (100 << round).min(2_000);
        assert!((longest / 2..=longest).contains(&pause), "{pause} ms after round {round}");
    }
}

#[test]
fn a_link_that_worked_is_replaced_at_once_by_one_to_the_next_server() {
    let mut pair = Pair::after_handshake(config("a,b,c"), &Handshake::default());
    // A link counts as having worked once it has delivered a reply and lasted a second.
    pair.complete_read("/a", 'a');
    pair.advance(Duration::from_secs(1));
    let before = pair.now;
    let server = pair.session().server().unwrap().clone();

    pair.disconnect();

    let next = pair.wait_for_dial();
    assert_eq!(pair.now, before);
    assert_ne!(next.host, server.host);
}

#[test]
fn a_disconnect_before_any_reply_causes_a_back_off() {
    let mut config = config("a");
    config.backoff = Backoff { initial: Duration::from_secs(4), max: Duration::from_secs(4) };
    let mut pair = Pair::after_handshake(config, &Handshake::default());
    let before = pair.now;
    pair.disconnect();
    pair.wait_for_dial();
    // Jitter shortens the back-off of 4 s by up to half.
    assert!(pair.now.saturating_since(before) >= Duration::from_secs(2));
}

#[test]
fn the_dial_timeout_is_a_share_of_the_session_timeout() {
    #[derive(Debug)]
    struct Case {
        list: &'static str,
        session_timeout_secs: u64,
        link_timeout_secs: Option<u64>,
        fails_after_secs: u64,
    }
    // A dial gets the session timeout divided by the number of servers, but at most a quarter of
    // the session timeout and at least 1 s. `link_timeout` overrides this.
    let cases = [
        Case { list: "a,b,c,d,e", session_timeout_secs: 30, link_timeout_secs: None, fails_after_secs: 6 },
        Case { list: "a", session_timeout_secs: 28, link_timeout_secs: None, fails_after_secs: 7 },
        Case { list: "a,b,c,d,e,f,g,h,i,j", session_timeout_secs: 6, link_timeout_secs: None, fails_after_secs: 1 },
        Case { list: "a", session_timeout_secs: 30, link_timeout_secs: Some(2), fails_after_secs: 2 },
    ];
    for case in cases {
        println!("{case:?}");
        let Case { list, session_timeout_secs, link_timeout_secs, fails_after_secs } = case;
        let mut config = config(list);
        config.session_timeout = Duration::from_secs(session_timeout_secs);
        config.link_timeout = link_timeout_secs.map(Duration::from_secs);
        let mut pair = Pair::new(config);
        let server = pair.wait_for_dial();
        pair.advance_expecting_no_early_event(Duration::from_secs(fails_after_secs));
        assert_eq!(pair.take_events(), [format!("LinkFailed {server} Silence")]);
    }
}

#[test]
fn a_session_leaves_a_removed_server_when_all_requests_are_answered() {
    let mut pair = Pair::after_handshake(config("a,b"), &Handshake::default());
    let sent = pair.send_read("/1", '1');

    pair.with_session(|session| session.set_servers(servers("c,d")));
    pair.submit(&GetData::new("/2"), '2');
    // The session holds `/2` back for the next server.
    assert_eq!(pair.take_ops(), []);
    assert_eq!(pair.take_events(), ["Connected new"], "the link stays open while `/1` is in flight");
    pair.answer(&sent, &data_body(b""));

    assert_eq!(pair.take_events(), ["1: Ok", "Suspended(Left)"]);
    assert_matches!(&*pair.wait_for_dial().host, "c" | "d");
    pair.connect(&Handshake::default());
    assert_eq!(pair.take_request().path(), "/2");
}

#[test]
fn a_session_moves_when_all_requests_are_answered() {
    let mut pair = Pair::new(config("a,b,c"));
    // Before the session is connected, the call has no effect.
    pair.with_session(|session| session.move_to_another_server());
    pair.connect(&Handshake::default());
    let before = pair.session().server().unwrap().clone();
    let sent = pair.send_read("/1", '1');

    pair.with_session(|session| session.move_to_another_server());
    assert_eq!(pair.take_events(), ["Connected new"]);
    pair.answer(&sent, &data_body(b""));

    assert_eq!(pair.take_events(), ["1: Ok", "Suspended(Left)"]);
    assert_ne!(pair.wait_for_dial().host, before.host);
}

#[test]
fn removing_the_server_of_an_idle_session_sets_its_timer_to_now() {
    let mut pair = Pair::connected();

    pair.with_session(|session| session.set_servers(servers("c,d")));

    // An idle session leaves the removed server when its timer fires, so it sets the timer to now.
    assert_eq!(pair.session().poll_timeout(), Some(pair.now));
}

#[cfg(feature = "tls")]
#[test]
fn no_request_is_sent_in_plain_text_after_the_server_is_marked_for_tls() {
    let mut pair = Pair::connected_with(config("tcp://a"));
    let sent = pair.send_read("/1", '1');

    pair.with_session(|session| session.set_servers(servers("tls://a")));
    pair.submit(&GetData::new("/2"), '2');

    assert_eq!(pair.take_ops(), []);
    pair.answer(&sent, &data_body(b""));
    assert_eq!(pair.take_events(), ["1: Ok", "Suspended(Left)"]);
    assert_eq!(pair.wait_for_dial().to_string(), "tls://a:2181");
}

#[cfg(feature = "tls")]
#[test]
fn nothing_is_written_to_a_tls_server_unless_the_loop_reports_tls() {
    let mut pair = Pair::new(config("tls://a"));
    pair.wait_for_dial();
    let (link, now) = (pair.link_id(), pair.now);

    pair.with_session(|session| session.handle_connected(link, now));

    assert!(pair.with_session(|session| session.poll_transmit(link, now).is_none()));
    assert!(!matches!(pair.session().wants(), Wants::Link { id, .. } if id == link));
}

#[cfg(feature = "tls")]
#[test]
fn other_changes_of_the_scheme_keep_the_connection() {
    for (old, new) in [("tcp://a", "a"), ("a", "tcp://a"), ("a", "tls://a"), ("tls://a", "tls://a")] {
        let mut pair = Pair::connected_with(config(old));

        pair.with_session(|session| session.set_servers(servers(new)));
        pair.complete_read("/1", '1');

        assert_eq!(pair.take_events(), ["1: Ok"], "from {old} to {new}");
    }
}

#[test]
fn set_servers_abandons_a_handshake_with_a_removed_server() {
    let mut pair = Pair::new(config("a,b"));
    pair.start_handshake();
    let old = pair.link_id();

    pair.with_session(|session| session.set_servers(servers("c")));
    let before = pair.now;

    assert_eq!(&*pair.wait_for_dial().host, "c");
    assert_ne!(pair.link_id(), old);
    assert_eq!(pair.now, before);
}

#[test]
fn a_dial_after_set_servers_gets_its_full_timeout_despite_a_stale_clock() {
    let mut pair = Pair::after_handshake(config("a,b"), &Handshake::default());
    // The session is not called during these 8 s, and `set_servers` takes no time argument. So the
    // session's own clock is 8 s behind when it gets the new list.
    pair.advance_clock_only(Duration::from_secs(8));
    pair.with_session(|session| session.set_servers(servers("c")));
    pair.run_timers();
    assert_eq!(&*pair.wait_for_dial().host, "c");
    pair.take_events();

    // Just under the dial timeout of 30 s / 4, which must not include the 8 s above.
    pair.advance(Duration::from_secs(7));

    pair.assert_no_events();
}

#[test]
fn set_servers_ends_the_back_off() {
    let mut pair = Pair::new(config("a"));
    // Five failed rounds leave the session waiting in a back-off.
    for _ in 0..5 {
        pair.wait_for_dial();
        pair.disconnect();
    }
    let before = pair.now;

    pair.with_session(|session| session.set_servers(servers("a,b")));

    pair.wait_for_dial();
    assert_eq!(pair.now, before);
}

/// A successful handshake alone must not reset the back-off. Otherwise the client would keep
/// redialling quickly when a server refuses to restore its watches.
#[test]
fn a_refused_set_watches_causes_a_back_off() {
    let mut pair = Pair::after_handshake(config("a"), &Handshake::default());
    pair.watch(&GetData::new("/a"), 'a', "w");
    pair.answer_next(&data_body(b""));
    // The first link lasts over a second, so the back-off starts from its initial value.
    pair.advance(Duration::from_secs(2));
    let before = pair.now;

    pair.disconnect();
    // Each new link begins with a `setWatches`. When that is refused, the session closes the link,
    // and the next `connect` advances the clock through the back-off.
    for _ in 0..20 {
        pair.connect(&Handshake::default());
        let set_watches = pair.take_requests().swap_remove(0);
        pair.refuse(&set_watches, ErrorCode::MarshallingError);
    }

    // After about five links, the back-off reaches its maximum of 1 to 2 s, depending on jitter. If
    // each handshake reset it to 100 ms, all 20 links would take at most 2 s.
    let took = pair.now.saturating_since(before);
    assert!(took > Duration::from_secs(20), "20 links in {took:?}");
}

#[test]
fn a_silent_server_does_not_block_a_move() {
    let mut pair = Pair::after_handshake(config("a"), &Handshake::default());
    pair.submit(&GetData::new("/1"), '1');
    pair.flush();
    pair.with_session(|session| session.set_servers(servers("b")));

    // The move waits for the reply to `/1`, which never comes. The session gives up on a link that
    // is silent for two thirds of the session timeout.
    pair.advance(Duration::from_secs(20));

    assert_eq!(pair.take_events(), ["Connected new", "1: Lost", "Suspended(Silence)"]);
    // Without a timer, nothing would wake the session to reach the new server.
    assert!(pair.session().poll_timeout().is_some());
    assert_eq!(&*pair.wait_for_dial().host, "b");
}

fn config(list: &str) -> Config {
    config_with(|config| config.servers = servers(list))
}

/// The next handshake carries the session's password, so it must go to a configured server.
#[test]
fn a_lookup_result_does_not_replace_servers_that_were_given_by_name() {
    let mut pair = Pair::connected();
    let now = pair.now;

    pair.with_session(|session| session.handle_servers(servers("b"), now));

    pair.disconnect();
    assert_eq!(pair.wait_for_dial().to_string(), "a:2181");
}
