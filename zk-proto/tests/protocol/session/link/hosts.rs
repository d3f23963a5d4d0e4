//! Which server is dialled, and when.

use std::collections::BTreeSet;

use crate::session::support::*;

#[test]
fn all_addresses_of_one_name_are_tried_before_pauses_grow() {
    let mut pair = Pair::new(config("ensemble"));
    pair.dial();
    for _ in 0..5 {
        let link = pair.link_id();
        let now = pair.now;
        pair.app(|session| session.handle_stage(link, Stage::Connect { addresses: 5 }, now));
        pair.open();

        pair.cut();
        pair.dial();

        assert!(pair.now.saturating_since(now) <= Backoff::default().initial);
    }
}

#[test]
fn every_server_of_a_round_is_dialled_once_and_knows_how_often_it_was() {
    let mut pair = Pair::new(config("a,b,c,d"));
    for round in 0..3 {
        let mut hosts = BTreeSet::new();
        for _ in 0..4 {
            let server = pair.dial();
            assert_eq!(server.attempt, round);
            hosts.insert(server.host);
            pair.cut();
        }
        assert_eq!(hosts.len(), 4);
    }
}

#[test]
fn the_seed_decides_the_order() {
    let first = |seed| Pair::seeded(config("a,b,c,d,e,f,g,h"), seed).dial().host;
    let hosts: BTreeSet<_> = (0..60).map(first).collect();
    assert!(hosts.len() >= 7, "{hosts:?}");
    assert_eq!(first(3), first(3));
}

#[test]
fn the_first_dial_is_made_at_once_and_later_ones_are_spread() {
    let mut waits = Vec::new();
    for seed in 0..20 {
        let mut pair = Pair::seeded(config("a,b,c"), seed);
        pair.dial();
        assert_eq!(pair.now, Default::default());
        pair.cut();
        pair.dial();
        waits.push(pair.now);
    }
    assert!(waits.iter().all(|at| at.as_nanos() < 100_000_000), "{waits:?}");
    assert_eq!(waits.iter().collect::<BTreeSet<_>>().len(), 20, "no herd");
}

#[test]
fn after_a_full_round_the_pauses_grow_to_the_longest() {
    let mut pair = Pair::new(config("a,b"));
    let mut pauses = Vec::new();
    for _ in 0..10 {
        pair.dial();
        pair.cut();
        pair.dial();
        pair.cut();
        let before = pair.now;
        pair.dial();
        pauses.push(pair.now.saturating_since(before).as_millis());
    }
    for (round, pause) in pauses.into_iter().enumerate() {
        let longest = (100 << round).min(2_000);
        assert!((longest / 2..=longest).contains(&pause), "{pause} ms before round {}", round + 2);
    }
}

#[test]
fn a_link_that_worked_is_replaced_at_once_by_one_to_the_next_server() {
    let mut pair = Pair::after_handshake(config("a,b,c"), &Handshake::default());
    pair.complete_read("/a", 'a');
    pair.pass(Duration::from_secs(1));
    let before = pair.now;
    let server = pair.session().server().unwrap().clone();

    pair.cut();

    let next = pair.dial();
    assert_eq!(pair.now, before);
    assert_ne!(next.host, server.host);
}

#[test]
fn a_link_that_was_lost_before_anything_was_answered_did_not_work() {
    let mut config = config("a");
    config.backoff = Backoff { initial: Duration::from_secs(4), max: Duration::from_secs(4) };
    let mut pair = Pair::after_handshake(config, &Handshake::default());
    let before = pair.now;
    pair.cut();
    pair.dial();
    assert!(pair.now.saturating_since(before) >= Duration::from_secs(2));
}

#[test]
fn a_link_may_take_its_share_of_the_timeout() {
    for (list, timeout, limit, expected) in
        [("a,b,c,d,e", 30, None, 6), ("a", 28, None, 7), ("a,b,c,d,e,f,g,h,i,j", 6, None, 1), ("a", 30, Some(2), 2)]
    {
        let mut config = config(list);
        config.session_timeout = Duration::from_secs(timeout);
        config.link_timeout = limit.map(Duration::from_secs);
        let mut pair = Pair::new(config);
        let server = pair.dial();
        pair.pass_quietly(Duration::from_secs(expected));
        assert_eq!(pair.reported(), [format!("LinkFailed {server} Silence")]);
    }
}

#[test]
fn a_session_moves_to_a_new_list_without_its_server_when_all_requests_are_answered() {
    let mut pair = Pair::after_handshake(config("a,b"), &Handshake::default());
    let asked = pair.send_read("/1", '1');

    pair.app(|session| session.set_servers(servers("c,d")));
    pair.submit(&GetData::new("/2"), '2');
    assert_eq!(pair.ops(), []);
    assert_eq!(pair.reported(), ["Connected new"], "nothing is lost");
    pair.answer(&asked, &data(b""));

    assert_eq!(pair.reported(), ["1: Ok", "Suspended(Left)"]);
    assert!(matches!(&*pair.dial().host, "c" | "d"));
    pair.connect(&Handshake::default());
    assert_eq!(pair.ask().path(), "/2");
}

#[test]
fn a_session_moves_when_all_requests_are_answered() {
    let mut pair = Pair::new(config("a,b,c"));
    pair.app(|session| session.move_to_another_server());
    pair.connect(&Handshake::default());
    let before = pair.session().server().unwrap().clone();
    let asked = pair.send_read("/1", '1');

    pair.app(|session| session.move_to_another_server());
    assert_eq!(pair.reported(), ["Connected new"]);
    pair.answer(&asked, &data(b""));

    assert_eq!(pair.reported(), ["1: Ok", "Suspended(Left)"]);
    assert_ne!(pair.dial().host, before.host);
}

#[test]
fn an_idle_session_asks_for_a_turn_to_move_to_a_new_list() {
    let mut pair = Pair::connected();

    pair.app(|session| session.set_servers(servers("c,d")));

    assert_eq!(pair.session().poll_timeout(), Some(pair.now));
}

#[test]
fn a_link_that_is_not_up_yet_is_left_at_once_for_a_new_list() {
    let mut pair = Pair::new(config("a,b"));
    pair.knock();
    let old = pair.link_id();

    pair.app(|session| session.set_servers(servers("c")));
    let before = pair.now;

    assert_eq!(&*pair.dial().host, "c");
    assert_ne!(pair.link_id(), old);
    assert_eq!(pair.now, before);
}

#[test]
fn a_server_of_a_new_list_gets_its_full_time_although_the_clock_was_last_seen_long_ago() {
    let mut pair = Pair::after_handshake(config("a,b"), &Handshake::default());
    pair.pause(Duration::from_secs(8));
    pair.app(|session| session.set_servers(servers("c")));
    pair.tick();
    assert_eq!(&*pair.dial().host, "c");
    pair.reported();

    pair.pass(Duration::from_secs(7));

    pair.assert_quiet();
}

#[test]
fn a_new_list_ends_a_pause() {
    let mut pair = Pair::new(config("a"));
    for _ in 0..5 {
        pair.dial();
        pair.cut();
    }
    let before = pair.now;

    pair.app(|session| session.set_servers(servers("a,b")));

    pair.dial();
    assert_eq!(pair.now, before);
}

#[test]
fn a_server_that_refuses_the_watches_is_not_asked_again_and_again_without_a_pause() {
    let mut pair = Pair::after_handshake(config("a"), &Handshake::default());
    pair.watch(&GetData::new("/a"), 'a', "w");
    pair.answer_next(&data(b""));
    pair.pass(Duration::from_secs(2));
    let before = pair.now;

    pair.cut();
    for _ in 0..20 {
        pair.connect(&Handshake::default());
        let asked = pair.asked().swap_remove(0);
        pair.refuse(&asked, ErrorCode::MarshallingError);
    }

    let took = pair.now.saturating_since(before);
    assert!(took > Duration::from_secs(20), "20 links in {took:?}");
}

#[test]
fn a_server_that_never_answers_what_is_in_flight_does_not_hold_up_a_move_for_ever() {
    let mut pair = Pair::after_handshake(config("a"), &Handshake::default());
    pair.submit(&GetData::new("/1"), '1');
    pair.flush();
    pair.app(|session| session.set_servers(servers("b")));

    pair.pass(Duration::from_secs(20));

    assert_eq!(pair.reported(), ["Connected new", "1: Lost", "Suspended(Silence)"]);
    assert!(pair.session().poll_timeout().is_some());
    assert_eq!(&*pair.dial().host, "b");
}

fn config(list: &str) -> Config {
    settings_with(|config| config.servers = servers(list))
}
