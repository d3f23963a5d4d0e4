//! Sessions that only one server knows (`localSessionsEnabled`).
//!
//! Suppose a client has such a session on server `a`, and reconnects to `b`. `b` does not know the
//! session, and refuses it as expired. Before the client believes that, it asks `a`. These tests
//! call the server of the last connection *home*.

use super::read_only::wait_for_probe;
use crate::session::support::*;

fn three_servers() -> Config {
    config_with(|config| config.servers = servers("a,b,c"))
}

/// Returns a session that has been connected for a while, and its server. The server has answered
/// its pings, so the session is not close to expiry.
fn connected_to_home() -> (Pair, Server) {
    let mut pair = Pair::connected_with(three_servers());
    pair.advance_answering_pings(SECOND * 15);
    let home = pair.session().server().unwrap().clone();
    (pair, home)
}

fn ask_to_move(pair: &mut Pair) {
    pair.with_session(|session| session.move_to_another_server());
}

fn refuse_elsewhere(pair: &mut Pair, home: &Server) {
    assert!(!pair.wait_for_dial().same_place(home));
    pair.connect(&Handshake::session_expired());
}

fn loss_cause(pair: &Pair) -> Option<&'static str> {
    pair.session().last_loss().map(|loss| loss.cause.name())
}

#[test]
fn a_local_session_returns_to_its_server_with_its_watches() {
    assert_returns_home_after(ask_to_move, None);
    assert_returns_home_after(Pair::disconnect, Some("server-closed"));
}

/// A quick, deliberate move has no `expected_loss_cause`.
fn assert_returns_home_after(leave: fn(&mut Pair), expected_loss_cause: Option<&str>) {
    let (mut pair, home) = connected_to_home();
    pair.watch(&Exists::new("/config"), 'e', "w");
    // `exists` sets its watch on a missing node too.
    pair.refuse_next(ErrorCode::NoNode);
    leave(&mut pair);

    refuse_elsewhere(&mut pair, &home);

    assert!(pair.wait_for_dial().same_place(&home));
    assert_eq!(pair.connect(&Handshake::default()).session_id, SessionId(0x5E55));
    assert_eq!(pair.take_events().last().unwrap(), "Connected resumed");
    assert_eq!(pair.take_ops(), [OpCode::SetWatches]);
    assert_eq!(loss_cause(&pair), expected_loss_cause);
}

#[test]
fn a_session_has_expired_unless_its_last_server_resumes_it_at_once() {
    let refuse: Action = |pair| _ = pair.connect(&Handshake::session_expired());
    let read_only: Action = |pair| _ = pair.connect(&Handshake::read_only());
    // Longer than a connection attempt may take, but shorter than the session timeout.
    let silent: Action = |pair| pair.advance(SECOND * 12);
    // Each row has the home server's reaction, and the cause that the client then reports.
    //
    // * "ended-by-server": home refuses the session, or offers only a read-only connection. The
    //   session was probably closed.
    // * "local-session": home does not answer. The session may have existed only there.
    //
    // Both causes are guesses, so `is_certain` is false.
    for (home_reaction, expected_cause) in [
        (refuse, "ended-by-server"),
        (read_only, "ended-by-server"),
        (Pair::disconnect, "local-session"),
        (silent, "local-session"),
    ] {
        let mut pair = Pair::connected_with(config_with(|config| {
            config.servers = servers("a,b,c");
            config.read_only = true;
        }));
        let home = pair.session().server().unwrap().clone();
        ask_to_move(&mut pair);
        refuse_elsewhere(&mut pair, &home);
        assert!(pair.wait_for_dial().same_place(&home));

        home_reaction(&mut pair);

        assert_eq!(pair.session().state(), &State::Ended(End::Expired));
        assert_eq!(loss_cause(&pair), Some(expected_cause));
        assert!(!pair.session().last_loss().unwrap().is_certain);
    }
}

#[test]
fn the_home_server_is_not_asked_if_it_was_silent_or_removed_or_the_timeout_has_passed() {
    // The client leaves a server that is silent for 20 s, two thirds of the timeout. Waiting for
    // that server again would delay the detection of an expiry.
    let silent: Action = |pair| pair.advance(SECOND * 21);
    // The program has taken the home server off the server list.
    let removed: Action = |pair| {
        pair.with_session(|session| session.set_servers(servers("x,y")));
        pair.run_timers();
    };
    // After 30 s without contact, the home server would have expired the session too.
    let disconnected_past_timeout: Action = |pair| {
        pair.disconnect();
        pair.advance_clock_only(SECOND * 31);
        pair.run_timers();
    };
    for leave in [disconnected_past_timeout, silent, removed] {
        let (mut pair, home) = connected_to_home();
        leave(&mut pair);

        refuse_elsewhere(&mut pair, &home);

        assert_eq!(pair.session().state(), &State::Ended(End::Expired));
    }
}

#[test]
fn a_quick_move_is_not_reported_as_a_lost_connection() {
    let pair = after_move_that_took(SECOND);

    assert_eq!(loss_cause(&pair), None);
    assert_eq!(pair.session().metrics().losses.len(), 0);
}

#[test]
fn a_slow_move_is_reported_as_a_lost_connection() {
    let pair = after_move_that_took(SECOND * 4);

    assert_eq!(loss_cause(&pair), Some("moved"));
    assert!(pair.session().last_loss().unwrap().is_certain);
    assert_eq!(pair.session().metrics().losses.len(), 1);
}

/// The session timeout is 9 s here. A move is slow if it takes over a third of that, 3 s.
fn after_move_that_took(handshake_time: Duration) -> Pair {
    let mut pair = Pair::new(config_with(|config| {
        config.servers = servers("a,b");
        // By default, the client would give up on the slow handshake before it completes.
        config.link_timeout = Some(SECOND * 5);
    }));
    let handshake = Handshake { timeout_ms: 9_000, ..Handshake::default() };
    pair.connect(&handshake);
    ask_to_move(&mut pair);
    pair.start_handshake();
    assert_eq!(loss_cause(&pair), None);
    pair.advance(handshake_time);
    pair.deliver(&handshake.frame());
    pair
}

/// Returns a session that has left home for the preferred server `c`, and was refused there.
fn refused_by_the_preferred_server() -> Pair {
    let mut config = three_servers();
    config.preferred = Some(Preference::new(|server| &*server.host == "c"));
    let mut pair = Pair::new(config);
    // The first dial, which fails, goes to `c`.
    pair.connect_after_failed_dial();
    // The session probes `c` with `srvr` on an extra connection, finds it serving, and moves there.
    let (probe, _) = wait_for_probe(&mut pair);
    pair.open_link(probe);
    pair.flush_one_transmit(probe);
    // The high zxid shows that `c` does not lag behind the client.
    pair.deliver_on(probe, b"Zxid: 0x7fffffff\nMode: follower\n");
    assert_eq!(&*pair.wait_for_dial().host, "c");
    pair.connect(&Handshake::session_expired());
    pair
}

#[test]
fn a_local_session_tries_a_preferred_server_once_and_then_stays_at_home() {
    let mut pair = refused_by_the_preferred_server();
    // The home server resumes the session, so the client now knows that it is local.
    pair.connect(&Handshake::default());
    let dials = pair.session().metrics().dials;

    // For five minutes, the client must not probe `c` again: `c` would refuse every further move.
    for _ in 0..600 {
        pair.advance_answering_pings(SECOND / 2);
        assert_eq!(pair.session().wants_probe(), None);
    }

    let metrics = pair.session().metrics();
    assert_eq!(metrics.sessions, 1);
    assert_eq!(metrics.expired, 0);
    assert_eq!(metrics.dials, dials);
}

#[test]
fn the_next_session_begins_at_a_preferred_server() {
    let mut pair = refused_by_the_preferred_server();
    pair.connect(&Handshake::session_expired());

    assert!(pair.with_session(|session| session.renew()));

    assert_eq!(&*pair.wait_for_dial().host, "c");
}

/// Returns a session that another server has refused, and whose successor has a queued read.
fn renewed_after(home_reaction: Action) -> Pair {
    let (mut pair, home) = connected_to_home();
    pair.disconnect();
    refuse_elsewhere(&mut pair, &home);
    assert!(pair.wait_for_dial().same_place(&home));
    home_reaction(&mut pair);
    assert!(pair.with_session(|session| session.renew()));
    pair.submit_with(&GetData::new("/own"), 'r', with_resend()).unwrap();
    pair
}

#[test]
fn the_successor_of_a_local_session_syncs_before_it_reads_until_a_sync_has_succeeded() {
    let mut pair = renewed_after(Pair::disconnect);

    pair.connect(&Handshake::default());
    assert_eq!(pair.take_ops(), [OpCode::Sync, OpCode::GetData]);

    pair.reconnect();
    let requests = pair.take_requests();
    assert_eq!(ops(&requests), [OpCode::Sync, OpCode::GetData]);
    pair.answer(&requests[0], b"\0\0\0\x01/");
    pair.refuse(&requests[1], ErrorCode::NoNode);

    pair.reconnect();
    assert_eq!(pair.take_ops(), []);
}

/// The client cannot always tell that a session was local.
#[test]
fn the_successor_of_any_expired_session_syncs_before_it_reads() {
    let mut pair = renewed_after(|pair| _ = pair.connect(&Handshake::session_expired()));

    pair.connect(&Handshake::default());

    assert_eq!(pair.take_ops(), [OpCode::Sync, OpCode::GetData]);
}
