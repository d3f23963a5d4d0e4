//! SASL, which comes before credentials and requests. A refusal ends the session.
//!
//! Most tests script the mechanism as a list of `Step`s. With `Step::Deferred`, the session emits
//! `Event::Challenge`, and the application supplies the step later through `Session::answer`.
//!
//! `Step::Fail` ends the session, whereas `Step::Abort` only closes the connection.
//! `Step::SendLast` sends a token after which the mechanism expects no further challenge.

use std::{assert_matches, fmt, sync::Arc};

use zk_proto::{
    record::{GetSaslRequest, SetSaslResponse},
    sasl::{DigestMd5, Factory, Mechanism, SaslFailure, Step, digest_md5::Proof},
    wire::Secret,
};

use super::credentials::auth_ok_reply;
use crate::session::support::*;

/// Long enough for an attempt to connect, which includes SASL, to reach its time limit. That limit
/// starts at a quarter of the session timeout.
const PAST_ATTEMPT_LIMIT: Duration = Duration::from_secs(15);

#[test]
fn sasl_comes_before_credentials_and_requests() {
    let mut config = with_sasl(&[Step::Send("hello".into()), Step::Send("secret".into()), Step::Done]);
    config.auth.push(AuthInfo::digest("b", "2"));
    let mut pair = Pair::new(config);
    pair.submit(&GetData::new("/a"), 'a');
    pair.connect(&Handshake::default());

    for token in ["hello", "secret"] {
        let sent = pair.expect_request(OpCode::Sasl);
        // Unlike `auth`, which has a reserved negative xid, SASL uses ordinary xids.
        assert!(sent.xid > 0);
        assert_eq!(sent.record::<GetSaslRequest>().token.as_bytes(), token.as_bytes());
        pair.deliver(&challenge(&sent, Some("go on")));
    }

    assert_eq!(pair.take_ops(), [OpCode::Auth]);
    pair.deliver(&auth_ok_reply());
    assert_eq!(pair.take_ops(), [OpCode::GetData]);
    assert_eq!(pair.take_events(), ["Connected new"]);
}

#[test]
fn a_null_token_before_the_mechanism_is_done_is_a_failure() {
    // A server without SASL support answers like this and continues as if nothing had happened.
    let mut pair = after_first_sasl_step(&[Step::Send("hello".into())]);
    let sent = pair.take_request();
    pair.deliver(&challenge(&sent, None));
    assert_eq!(pair.take_events(), ["LinkFailed a:2181 AuthFailed(NoToken)", "Ended(AuthFailed)"]);
}

#[test]
fn sasl_fails_when_the_server_or_the_mechanism_says_so() {
    let mut pair = after_first_sasl_step(&[Step::Send("hello".into())]);
    pair.refuse_next(ErrorCode::AuthFailed);
    assert_eq!(pair.take_events(), ["LinkFailed a:2181 AuthFailed(Refused(AuthFailed))", "Ended(AuthFailed)"]);

    let mut pair = Pair::new(with_sasl(&[Step::Fail(SaslFailure("no ticket".into()))]));
    pair.submit(&GetData::new("/a"), 'a');
    pair.connect(&Handshake::default());
    let no_ticket = "LinkFailed a:2181 AuthFailed(Mechanism(SaslFailure(\"no ticket\")))";
    assert_eq!(pair.take_events(), [no_ticket, "a: Ended { end: AuthFailed, sent: No }", "Ended(AuthFailed)"]);
}

#[test]
fn a_deferred_step_is_reported_and_answered_later() {
    let steps = [Step::Deferred, Step::Done];
    let mut pair = after_first_sasl_step(&steps);
    let Some(Event::Challenge { link, token: Secret(None), .. }) = pair.next_event() else {
        panic!("expected a challenge")
    };
    assert_eq!(pair.take_ops(), []);

    pair.with_session(|session| session.answer(link, Step::Send("ticket".into())));
    let sent = pair.take_request();
    assert_eq!(sent.record::<GetSaslRequest>().token.as_bytes(), b"ticket");
    pair.with_session(|session| session.answer(link, Step::Send("twice".into())));
    assert_eq!(pair.take_ops(), [], "no step is pending");

    pair.deliver(&challenge(&sent, Some("fine")));
    assert_eq!(pair.take_events(), ["Connected new"]);
}

/// Each connection has its own SASL exchange. A late answer to an earlier connection's challenge
/// must neither send its token on the new connection nor end the session.
#[test]
fn the_answer_for_an_old_link_is_ignored() {
    let mut pair = after_first_sasl_step(&[Step::Deferred]);
    let Some(Event::Challenge { link: old, .. }) = pair.next_event() else { panic!("expected a challenge") };
    pair.reconnect();
    assert_eq!(pair.take_events(), ["LinkFailed a:2181 Hangup", "Challenge a:2181"]);

    pair.with_session(|session| session.answer(old, Step::Send("stale".into())));
    pair.with_session(|session| session.answer(old, Step::Fail(SaslFailure("stale".into()))));

    assert_eq!(pair.take_ops(), []);
    pair.assert_no_events();
}

#[test]
fn a_step_that_fails_later_ends_the_session() {
    let mut pair = after_first_sasl_step(&[Step::Deferred]);
    pair.take_events();
    let link = pair.link_id();
    pair.with_session(|session| session.answer(link, Step::Fail(SaslFailure("no ticket".into()))));
    assert_eq!(pair.take_events().last().map(String::as_str), Some("Ended(AuthFailed)"));
    let no_ticket = AuthFailure::Mechanism(SaslFailure("no ticket".into()));
    assert_eq!(pair.session().auth_failure(), Some(&no_ticket));
}

#[test]
fn a_deferred_step_may_have_any_result() {
    let answers: [(Step, &[&str]); 3] = [
        (Step::Done, &["Connected new"]),
        (Step::Abort(SaslFailure("busy".into())), &["LinkFailed a:2181 Sasl(SaslFailure(\"busy\"))"]),
        // Deferring again keeps the session waiting for the same step.
        (Step::Deferred, &[]),
    ];
    for (answer, reported) in answers {
        let mut pair = after_first_sasl_step(&[Step::Deferred]);
        pair.take_events();
        let link = pair.link_id();

        pair.with_session(|session| session.answer(link, answer.clone()));

        assert_eq!(pair.take_events(), reported);
    }
}

#[test]
fn the_server_may_answer_the_last_token_with_null() {
    let mut pair = after_first_sasl_step(&[Step::Deferred]);
    pair.take_events();
    let link = pair.link_id();
    pair.with_session(|session| session.answer(link, Step::SendLast("last".into())));
    let sent = pair.take_request();
    pair.deliver(&challenge(&sent, None));
    assert_eq!(pair.take_events(), ["Connected new"]);
}

#[test]
fn an_aborted_exchange_starts_again_on_another_link() {
    let mut pair = Pair::new(with_sasl(&[Step::Abort(SaslFailure("no key server".into()))]));
    for _ in 0..2 {
        pair.connect(&Handshake::default());
        assert_eq!(pair.take_events(), ["LinkFailed a:2181 Sasl(SaslFailure(\"no key server\"))"]);
    }
}

#[test]
fn an_unanswered_deferred_step_causes_a_disconnect_and_is_not_blamed_on_the_server() {
    let mut pair = after_first_sasl_step(&[Step::Deferred]);
    pair.take_events();
    pair.advance(PAST_ATTEMPT_LIMIT);
    // The reason would be `Silence` if the session had been waiting for the server.
    assert_eq!(pair.take_events(), ["LinkFailed a:2181 Deferred"]);
}

#[test]
fn tokens_do_not_appear_in_the_debug_output_of_their_event() {
    let mut pair = after_first_sasl_step(&[Step::Send("hello".into()), Step::Deferred]);
    let sent = pair.take_request();
    pair.deliver(&challenge(&sent, Some("abracadabra")));
    let event = pair.next_event().expect("a challenge");
    assert_matches!(&event, Event::Challenge { token, .. } if token.as_bytes() == b"abracadabra");
    assert!(!format!("{event:?}").contains("abracadabra"), "{event:?}");
}

#[test]
fn the_debug_output_of_a_step_shows_only_the_length_of_its_token() {
    let failure = || SaslFailure("no ticket".into());
    for (step, expected) in [
        (Step::Send("abracadabra".into()), "Send(11 bytes)"),
        (Step::SendLast("abracadabra".into()), "SendLast(11 bytes)"),
        (Step::Done, "Done"),
        (Step::Deferred, "Deferred"),
        (Step::Fail(failure()), r#"Fail(SaslFailure("no ticket"))"#),
        (Step::Abort(failure()), r#"Abort(SaslFailure("no ticket"))"#),
    ] {
        assert_eq!(format!("{step:?}"), expected);
    }
}

#[test]
fn the_debug_output_of_a_digest_md5_proof_shows_none_of_its_inputs() {
    let proof = Proof {
        user: b"bob",
        realm: b"zk-sasl-md5",
        password: b"swordfish",
        nonce: b"server",
        cnonce: b"client",
        nonce_count: b"00000001",
        uri: b"zookeeper/zk-sasl-md5",
    };

    assert_eq!(format!("{proof:?}"), "Proof { .. }");
}

#[test]
fn an_oversized_token_causes_a_disconnect() {
    let mut pair = after_first_sasl_step(&[Step::Send("hello".into())]);
    let sent = pair.take_request();
    // During a login, the session accepts only small frames. 200 KiB is above that limit.
    let token = Secret::from(vec![b'x'; 200 << 10]);
    pair.deliver(&reply(sent.xid, 0, ErrorCode::Ok, &record(&SetSaslResponse { token })));
    let reported = pair.take_events();
    assert!(reported.len() == 1 && reported[0].starts_with("LinkFailed a:2181 Violation(Frame("), "{reported:?}");
}

#[test]
fn a_server_that_is_silent_during_sasl_is_noticed() {
    let mut pair = after_first_sasl_step(&[Step::Send("hello".into())]);
    pair.flush();
    pair.advance(PAST_ATTEMPT_LIMIT);
    assert_eq!(pair.take_events(), ["LinkFailed a:2181 Silence"]);
    assert_eq!(pair.session().stalled_at(), Some(Stage::Sasl));
}

#[test]
fn digest_md5_fails_on_invalid_server_tokens() {
    const CHALLENGE: &[u8] = b"realm=\"r\",nonce=\"n\",algorithm=md5-sess";
    // Well-formed, but above the parser's limit of 4,096 bytes.
    let long = [CHALLENGE, b",x=\"", &[b'y'; 8000], b"\""].concat();
    let table: [(&[&[u8]], &str); 8] = [
        (&[b"\0\xff garbage"], "the challenge is malformed"),
        (&[b""], "no nonce"),
        (&[&long], "the challenge is malformed"),
        (&[CHALLENGE, CHALLENGE], "does not prove that it knows the password"),
        (&[CHALLENGE, b"rspauth=00000000000000000000000000000000"], "its proof (rspauth) is wrong"),
        (&[CHALLENGE, b""], "does not prove that it knows the password"),
        (&[CHALLENGE, &[0xFF; 5000]], "the server's proof is malformed"),
        (&[b"nonce=\"n\",algorithm=md5-sess,qop=\"auth-conf\""], "signing or encryption"),
    ];
    for (tokens, reason) in table {
        let mut pair = Pair::new(config_with(|config| config.sasl = Some(Arc::new(DigestMd5::new("bob", "secret")))));
        pair.connect(&Handshake::default());

        for token in tokens {
            let sent = pair.take_request();
            let answer = SetSaslResponse { token: Secret::from(token.to_vec()) };
            // Byte by byte, so that the test also covers the reassembly of the reply.
            for byte in &reply(sent.xid, 0, ErrorCode::Ok, &record(&answer)) {
                pair.deliver(&[*byte]);
            }
        }

        let failure = pair.session().auth_failure().expect("authentication fails").to_string();
        assert!(failure.contains(reason) && !failure.contains("secret"), "{reason}: {failure}");
    }
}

#[test]
fn an_unexpected_token_causes_a_disconnect() {
    let mut pair = Pair::new(config_with(|config| config.sasl = Some(Arc::new(DigestMd5::new("bob", "secret")))));
    pair.connect(&Handshake::default());

    // Before the client has sent anything.
    pair.deliver(&reply(1, 0, ErrorCode::Ok, &record(&SetSaslResponse { token: Secret::from(Vec::new()) })));

    assert_eq!(pair.take_events(), ["LinkFailed a:2181 Violation(Unasked(1))"]);
}

#[test]
fn a_server_that_repeatedly_closes_the_connection_after_a_token_has_refused_it() {
    // ZooKeeper 3.4 does this if the password is wrong. One disconnect may be a network failure, so
    // the session gives up only at the third.
    let mut pair = Pair::new(with_sasl(&[Step::Send("hello".into())]));
    for _ in 0..2 {
        disconnect_after_first_token(&mut pair);
        assert_eq!(pair.take_events(), ["LinkFailed a:2181 Hangup"]);
    }
    disconnect_after_first_token(&mut pair);

    assert_eq!(pair.take_events(), ["LinkFailed a:2181 AuthFailed(HungUp)", "Ended(AuthFailed)"]);
    assert_eq!(pair.session().auth_failure(), Some(&AuthFailure::HungUp));
}

#[test]
fn after_a_successful_login_no_number_of_disconnects_counts_as_a_refusal() {
    let mut pair = Pair::new(with_sasl(&[Step::SendLast("all".into())]));
    for disconnects in [2, 3, 10] {
        for _ in 0..disconnects {
            disconnect_after_first_token(&mut pair);
        }
        // A disconnect before the token does not count. The token is sent only in `take_request`,
        // so it is still unsent when `reconnect` replaces this connection.
        pair.connect(&Handshake::default());
        pair.reconnect();
        let sent = pair.take_request();
        pair.deliver(&challenge(&sent, None));
        assert!(pair.session().state().is_connected());
        pair.disconnect();
    }
    assert!(pair.take_events().iter().all(|reported| !reported.contains("AuthFailed")));
}

/// A server that requires SASL accepts any handshake, and refuses only the first request.
#[test]
fn a_confirmation_is_requested_and_reported_once() {
    let mut pair = Pair::new(default_config());
    pair.with_session(|session| session.confirm('c').unwrap());
    pair.connect(&Handshake::default());
    assert_eq!(pair.take_ops(), [OpCode::Ping]);
    assert_eq!(pair.take_events(), ["Connected new"]);
    pair.reconnect();
    assert_eq!(pair.take_ops(), [OpCode::Ping], "the unanswered ping is repeated");
    pair.answer_ping();
    assert_eq!(pair.take_events(), ["Suspended(Hangup)", "Connected resumed", "c: Ok"]);

    pair.reconnect();
    assert_eq!(pair.take_ops(), []);
}

#[test]
fn a_server_that_requires_authentication_refuses_the_first_request() {
    let mut pair = Pair::new(default_config());
    pair.with_session(|session| session.confirm('c').unwrap());
    pair.connect(&Handshake::default());
    pair.flush();

    pair.deliver(&reply(PING_XID, 0, ErrorCode::SessionClosedRequireSaslAuth, &[]));

    assert_eq!(pair.session().auth_failure(), Some(&AuthFailure::Required));
    let reported = pair.take_events();
    // Skips the events for the connect and the disconnect. `sent` is `No` although a ping went out,
    // because that ping is the session's heartbeat: `confirm` has no request of its own.
    assert_eq!(reported[2..], ["c: Ended { end: AuthFailed, sent: No }", "Ended(AuthFailed)"], "{reported:?}");
    assert!(pair.with_session(|session| session.confirm('d')).is_err());
}

/// A mechanism such as Kerberos may have one outdated ticket cached for each server.
#[test]
fn retry_after_refusal_allows_as_many_refusals_as_there_are_servers() {
    #[derive(Debug)]
    struct Renewing;
    impl Factory for Renewing {
        fn start(&self, _: &Server, _: [u8; 16]) -> Box<dyn Mechanism> {
            Box::new(Self)
        }
    }
    impl Mechanism for Renewing {
        fn step(&mut self, token: Option<Bytes>) -> Step {
            if token.is_some() { Step::Done } else { Step::Send("ticket".into()) }
        }

        fn retry_after_refusal(&mut self) -> bool {
            true
        }
    }
    let mut config = Config::new(servers("a,b,c"));
    config.sasl = Some(Arc::new(Renewing));
    let mut pair = Pair::new(config);

    // Three servers allow three refusals. Here they are an error code, a series of three
    // disconnects (which counts as one refusal), and a null token. Then the login succeeds.
    pair.connect(&Handshake::default());
    pair.refuse_next(ErrorCode::AuthFailed);
    for _ in 0..3 {
        disconnect_after_first_token(&mut pair);
    }
    for token in [None, Some("accepted")] {
        pair.connect(&Handshake::default());
        let sent = pair.take_request();
        pair.deliver(&challenge(&sent, token));
    }

    let reported = pair.take_events();
    assert_eq!(reported.iter().filter(|line| line.contains("new credentials")).count(), 3, "{reported:?}");
    // "Resumed", because the very first handshake created the session, before SASL failed.
    assert_eq!(reported.last().unwrap(), "Connected resumed");

    // The login has reset the count. Only the fourth refusal from now on ends the session.
    pair.disconnect();
    for _ in 0..4 {
        assert_eq!(pair.session().auth_failure(), None);
        pair.connect(&Handshake::default());
        pair.refuse_next(ErrorCode::AuthFailed);
    }
    assert_eq!(pair.take_events().last().unwrap(), "Ended(AuthFailed)");
}

fn disconnect_after_first_token(pair: &mut Pair) {
    pair.connect(&Handshake::default());
    pair.take_request();
    pair.disconnect();
}

/// Returns the server's reply to the SASL request `sent`. `None` is a null token.
fn challenge(sent: &ReceivedRequest, token: Option<&'static str>) -> Bytes {
    let token = Secret(token.map(|token| token.as_bytes().into()));
    reply(sent.xid, 0, ErrorCode::Ok, &record(&SetSaslResponse { token }))
}

/// Returns a session whose mechanism has taken the first of these steps.
fn after_first_sasl_step(steps: &[Step]) -> Pair {
    Pair::after_handshake(with_sasl(steps), &Handshake::default())
}

pub(super) fn with_sasl(steps: &[Step]) -> Config {
    config_with(|config| config.sasl = Some(Arc::new(Script(steps.to_vec()))))
}

/// A mechanism that returns its steps in order, whatever the server sends. It starts from the first
/// step on each connection.
#[derive(Clone)]
struct Script(Vec<Step>);

impl fmt::Debug for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Script")
    }
}

impl Factory for Script {
    fn start(&self, _: &Server, _: [u8; 16]) -> Box<dyn Mechanism> {
        Box::new(self.clone())
    }
}

impl Mechanism for Script {
    fn step(&mut self, _: Option<Bytes>) -> Step {
        self.0.remove(0)
    }
}
