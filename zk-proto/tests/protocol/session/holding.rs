//! What a bare session does for the holder of a lock.
//!
//! The session timeout is 30 s, so a `sync` is due after 3.75 s, and a proof after 10 s.

use std::assert_matches;

use zk_proto::{
    CreateMode, Session, SessionTicket, Zxid, request,
    session::{CloseProgress, Lapse},
};

use crate::session::support::*;

/// A zxid of an ensemble's first epoch.
const IN_ENSEMBLE: i64 = 1 << 32;

/// The reply to a multi without results.
const END_OF_MULTI: [u8; 9] = [0xFF, 0xFF, 0xFF, 0xFF, 1, 0xFF, 0xFF, 0xFF, 0xFF];

fn may_work(pair: &Pair) -> bool {
    pair.session().may_hold(pair.now)
}

fn write() -> SetData<'static> {
    SetData { path: "/a", data: b""[..].into(), version: Version::Any }
}

/// Answers for `seconds` as a server does, but throttles proofs without a quorum. Returns how many
/// `sync`s and proofs have arrived.
fn serve(pair: &mut Pair, seconds: u32, has_quorum: bool) -> (usize, usize) {
    let mut seen = Vec::new();
    for _ in 0..seconds * 4 {
        for request in pair.take_requests() {
            match request.op {
                OpCode::Ping => pair.answer_ping(),
                OpCode::Multi if !has_quorum => pair.refuse(&request, ErrorCode::ThrottledOp),
                OpCode::Multi => pair.answer(&request, &END_OF_MULTI),
                _ => pair.answer(&request, &[0, 0, 0, 1, b'/']),
            }
            seen.push(request.op);
        }
        pair.advance(SECOND / 4);
    }
    let count = |op| seen.iter().filter(|seen| **seen == op).count();
    (count(OpCode::Sync), count(OpCode::Multi))
}

fn on_ensemble() -> Pair {
    let mut pair = Pair::connected();
    pair.zxid = IN_ENSEMBLE;
    pair.submit(&write(), 'a');
    pair.answer_next(&stat_body());
    pair
}

#[test]
fn only_a_holder_sends_syncs_and_proofs() {
    let mut pair = on_ensemble();
    pair.with_session(|session| session.set_holding(true));
    assert_eq!(serve(&mut pair, 31, true), (6, 3));
    assert!(may_work(&pair));

    pair.with_session(|session| session.set_holding(false));

    assert_eq!(serve(&mut pair, 60, true), (0, 0));
    assert!(!may_work(&pair));
}

#[test]
fn a_holder_lapses_while_a_server_without_a_quorum_answers() {
    let mut pair = on_ensemble();
    pair.with_session(|session| session.set_holding(true));

    // The proof ends a twenty-fourth of the timeout early, at 28.75 s.
    serve(&mut pair, 28, false);
    assert!(may_work(&pair));
    serve(&mut pair, 1, false);

    assert!(!may_work(&pair));
    assert!(pair.session().state().is_connected());
    assert_eq!(pair.session().lapse_cause(pair.now), Lapse::Throttled);
}

#[test]
fn after_a_long_wait_a_holder_may_work_only_with_a_new_proof() {
    let mut pair = on_ensemble();
    serve(&mut pair, 60, true);

    pair.with_session(|session| session.set_holding(true));
    assert!(!may_work(&pair) && !pair.session().has_proof(pair.now));
    serve(&mut pair, 1, true);

    assert!(may_work(&pair) && pair.session().has_proof(pair.now));
}

#[test]
fn the_handshake_of_a_resumed_session_is_no_proof() {
    // A ticket that was taken before the session's first reply has no zxid.
    for last_zxid in [Zxid(IN_ENSEMBLE), Zxid(0)] {
        let ticket = SessionTicket { last_zxid, ..on_ensemble().session().session_ticket().unwrap() };
        let mut pair = Pair::new(config_with(|config| config.credentials = Some(ticket)));
        pair.zxid = IN_ENSEMBLE;
        pair.with_session(|session| session.set_holding(true));

        pair.connect(&Handshake::default());
        assert!(!may_work(&pair));
        serve(&mut pair, 5, false);
        assert!(!may_work(&pair));
        serve(&mut pair, 5, true);

        assert!(may_work(&pair));
    }
}

fn keeper() -> Handshake {
    Handshake { read_only: None, ..Handshake::default() }
}

/// Returns a holder that has created an ephemeral node.
fn holder_after(handshake: &Handshake) -> Pair {
    let mut pair = Pair::after_handshake(default_config(), handshake);
    if handshake.read_only.is_none() {
        // The session first reads the feature flags of a Keeper.
        pair.answer_next(&data_body(&[0]));
    }
    pair.submit(&Create2::new("/a", b"").mode(CreateMode::Ephemeral), 'a');
    pair.answer_next(&[&[0, 0, 0, 2, b'/', b'a'], &stat_body()[..]].concat());
    pair.with_session(|session| session.set_holding(true));
    assert!(may_work(&pair) && pair.session().metrics().ephemeral_bytes > 0);
    pair
}

#[test]
fn a_holder_continues_through_a_short_outage_except_on_keeper() {
    for (handshake, continues) in [(Handshake::default(), true), (keeper(), false)] {
        let mut pair = holder_after(&handshake);

        pair.disconnect();
        pair.advance(SECOND);

        assert_eq!(may_work(&pair), continues);
        pair.advance(22 * SECOND);
        assert!(!may_work(&pair));
    }
}

#[test]
fn a_holder_stops_when_its_close_begins() {
    let mut pair = holder_after(&Handshake::default());

    pair.with_session(Session::close);

    assert!(!may_work(&pair));
}

#[test]
fn a_server_that_offers_another_session_does_not_confirm_a_close() {
    let mut pair = holder_after(&keeper());
    pair.disconnect();
    pair.with_session(Session::close);

    pair.connect(&Handshake { session: 0x0DD, ..keeper() });

    assert_matches!(pair.session().state(), State::Ended(_));
    assert_eq!(pair.session().close_progress(), CloseProgress::Requested);
}

/// A client announces its close while its background tasks finish, and counts an expiry as success.
#[test]
fn a_server_that_offers_another_session_does_not_end_an_announced_close_as_an_expiry() {
    let mut pair = holder_after(&keeper());
    pair.with_session(|session| session.begin_close());
    pair.disconnect();

    pair.connect(&Handshake { session: 0x0DD, ..keeper() });

    assert_matches!(pair.session().state(), State::Ended(End::Closed));
    assert_eq!(pair.session().close_progress(), CloseProgress::Requested);
}

#[test]
fn a_read_with_priority_stays_behind_a_sync_with_priority() {
    let mut pair = Pair::connected();
    let urgent = SubmitOptions { priority: true, ..SubmitOptions::default() };

    pair.submit_with(&request::Sync::new("/"), 'a', urgent.clone()).unwrap();
    pair.submit_with(&Exists::new("/a"), 'b', urgent).unwrap();

    assert_eq!(pair.take_ops(), [OpCode::Sync, OpCode::Exists]);
}

#[test]
fn earlier_losses_do_not_affect_a_read() {
    let mut pair = Pair::connected();
    let options = SubmitOptions { earlier_losses: 3, ..SubmitOptions::default() };

    pair.submit_with(&Exists::new("/a"), 'a', options).unwrap();
    pair.submit(&GetData::new("/a"), 'b');

    assert_eq!(pair.take_ops(), [OpCode::Exists, OpCode::GetData]);
}

#[test]
fn a_read_with_priority_overtakes_a_full_queue_but_a_write_does_not() {
    let mut pair = Pair::connected_with(config_with(|config| config.limits.backlog_requests = 1));
    let urgent = SubmitOptions { priority: true, overfill: true, ..SubmitOptions::default() };
    pair.submit(&Exists::new("/a"), 'a');

    let refused = pair.submit_with(&GetData::new("/a"), 'b', SubmitOptions { overfill: false, ..urgent.clone() });
    pair.submit_with(&write(), 'c', urgent.clone()).unwrap();
    pair.submit_with(&GetData::new("/a"), 'd', urgent).unwrap();

    assert_eq!(refused.unwrap_err().reason, SubmitErrorKind::Full);
    assert_eq!(pair.take_ops(), [OpCode::GetData, OpCode::Exists, OpCode::SetData]);
}

#[test]
fn the_loss_of_an_independent_write_fails_no_other_independent_write() {
    for (independent, failed) in [(false, &["a: Lost", "b: Lost"][..]), (true, &["a: Lost"])] {
        let mut pair = Pair::connected();
        let options = SubmitOptions { independent, ..SubmitOptions::default() };
        pair.submit_with(&write(), 'a', options.clone()).unwrap();
        pair.flush();
        pair.submit_with(&write(), 'b', options).unwrap();

        pair.disconnect();

        let lost = Vec::from_iter(pair.take_events().into_iter().filter(|event| event.ends_with("Lost")));
        assert_eq!(lost, failed);
    }
}

#[test]
fn a_lost_write_can_be_late_only_after_an_abandoned_handshake() {
    let mut pair = Pair::connected();
    let mark = pair.session().write_mark();
    pair.submit(&write(), 'a');
    pair.flush();
    pair.disconnect();
    let lost_at = pair.now;
    pair.start_handshake();
    assert_eq!(pair.session().stall_since(mark), None);

    pair.advance(2 * SECOND);
    pair.disconnect();

    let stall = pair.session().stall_since(mark).unwrap();
    assert_eq!((stall.usual_end, stall.latest_end), (lost_at + 12 * SECOND, lost_at + 40 * SECOND));
    assert_eq!(pair.session().stall_since(pair.session().write_mark()), None);
}

#[test]
fn an_announced_close_accepts_requests_and_reports_its_confirmation() {
    let mut pair = Pair::connected();
    let began = pair.now;

    pair.with_session(|session| session.begin_close());
    pair.complete_read("/a", 'a');
    assert_eq!(pair.session().close_progress(), CloseProgress::Requested);
    pair.with_session(|session| session.close_since(began));
    pair.answer_next(&[]);
    pair.with_session(|session| session.begin_close());

    assert_eq!(pair.take_events(), ["a: Ok", "Ended(Closed)"]);
    assert_eq!(pair.session().close_progress(), CloseProgress::Confirmed);
}
