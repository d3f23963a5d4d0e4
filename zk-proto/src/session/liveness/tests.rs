//! Tests of [`Liveness`], for a session with a timeout of 12 s whose connect request was sent at
//! time 0. Times are milliseconds.
//!
//! A reply *confirms* that the session was alive when its request was sent. The [`ProofRule`] says
//! which replies count. A *holder* is a client with a lock or another guard. For safety, it loses
//! its guards a *margin* before the session can expire. The default margin is 3 s, so guards are
//! valid for 9 s after the last confirmed message.
//!
//! An idle client pings every 3 s. But only the leader expires sessions, and a follower that is cut
//! off from it keeps answering pings and reads. So a holder also sends a *periodic `sync`*. Such a
//! follower cannot answer that, nor any later request, because replies keep their order.

use super::*;

fn at(millis: u64) -> Instant {
    Instant::ORIGIN + Duration::from_millis(millis)
}

fn connected(proof: ProofRule) -> Liveness {
    let margin = None;
    let connect_duration = 0;
    connected_with(proof, margin, connect_duration)
}

/// Returns a session that took `connect_duration` to connect. That is two round trips, for TCP and
/// for the handshake. So the connect response arrives half of that duration after its request.
fn connected_with(proof: ProofRule, margin: Option<u64>, connect_duration: u64) -> Liveness {
    let mut config = Config::new("a".parse().unwrap());
    config.session_timeout = Duration::from_secs(12);
    config.validity_margin = margin.map(Duration::from_millis);
    let mut liveness = Liveness::new(&config);
    let request_sent = at(0);
    let last_heard = at(connect_duration / 2);
    // Confirm the session at time 0, even if `proof` would not.
    liveness.handle_handshake(request_sent, ProofRule::Replies);
    liveness.handle_ready(Contact::new(proof, request_sent, last_heard), Duration::from_millis(connect_duration));
    liveness
}

#[test]
fn the_proof_rule_decides_which_replies_confirm_the_session() {
    use {ErrorCode::*, Message::*, ProofRule::*};
    #[derive(Clone, Copy, Debug)]
    struct Case {
        before: ProofRule,
        message: Message,
        error: ErrorCode,
        confirms: bool,
        after: ProofRule,
    }
    let table = [
        // Normally every reply counts, unless it rejects the session.
        Case { before: Replies, message: Read, error: NoNode, confirms: true, after: Replies },
        Case { before: Replies, message: Write, error: SessionMoved, confirms: false, after: Replies },
        Case { before: Replies, message: Ping, error: SessionExpired, confirms: false, after: Replies },
        // An overloaded server throttles (refuses) a `sync` without asking its leader. If a caller
        // sent the `sync`, that is an error like any other.
        Case { before: Replies, message: Sync, error: ThrottledOp, confirms: true, after: Replies },
        // But the periodic `sync` is there to check that the server has a leader. If it is
        // throttled, that check is missing, so the rule changes.
        //
        // This last reply still confirms the session: the margin allows the client to trust a
        // server from one periodic `sync` until the next.
        Case { before: Replies, message: PeriodicSync, error: ThrottledOp, confirms: true, after: Throttled },
        // Later replies do not count until a `sync` or a write succeeds, which needs the leader.
        Case { before: Throttled, message: PeriodicSync, error: ThrottledOp, confirms: false, after: Throttled },
        Case { before: Throttled, message: Ping, error: Ok, confirms: false, after: Throttled },
        Case { before: Throttled, message: Read, error: Ok, confirms: false, after: Throttled },
        Case { before: Throttled, message: Sync, error: Ok, confirms: true, after: Replies },
        Case { before: Throttled, message: Write, error: Ok, confirms: true, after: Replies },
        // ClickHouse Keeper answers reads without telling its leader.
        Case { before: PingsAndWrites, message: Read, error: Ok, confirms: false, after: PingsAndWrites },
        Case { before: PingsAndWrites, message: Ping, error: Ok, confirms: true, after: PingsAndWrites },
        Case { before: PingsAndWrites, message: Write, error: Ok, confirms: true, after: PingsAndWrites },
        // A read-only server has no leader, so it cannot confirm an ordinary session.
        Case { before: ReadOnly, message: Ping, error: Ok, confirms: false, after: ReadOnly },
        // A local session exists only on that server, so it needs no leader.
        Case { before: Local, message: Read, error: Ok, confirms: true, after: Local },
    ];
    for row @ Case { before, message, error, confirms, after } in table {
        let mut liveness = connected(before);

        liveness.handle_reply(message, error, at(1_000));

        // Confirming the message sent at 1 s extends the validity by that second.
        let valid_until = if confirms { 10_000 } else { 9_000 };
        assert_eq!(liveness.valid_until(), Some(at(valid_until)), "{row:?}");
        assert_eq!(liveness.contact().unwrap().proof, after, "{row:?}");
    }
}

#[test]
fn a_holder_leaves_a_silent_server_in_time_to_reconnect() {
    #[derive(Clone, Copy, Debug)]
    struct Case {
        has_guards: bool,
        margin: Option<u64>,
        connect_duration: u64,
        leave_at: u64,
    }
    // The server is silent after its connect response, which arrives at `connect_duration / 2`.
    let table = [
        // Without guards, the client tolerates 8 s of silence. That leaves a third of the timeout
        // to reconnect.
        Case { has_guards: false, margin: None, connect_duration: 0, leave_at: 8_000 },
        Case { has_guards: false, margin: None, connect_duration: 600, leave_at: 300 + 8_000 },
        // A holder must have reconnected at 9 s. For that, it reserves a sixth of the timeout
        // (2 s), plus twice the duration of its last connect.
        Case { has_guards: true, margin: None, connect_duration: 0, leave_at: 9_000 - 2_000 },
        Case { has_guards: true, margin: None, connect_duration: 600, leave_at: 9_000 - 2_000 - 2 * 600 },
        // With a slow connect or a large margin, that rule would give the server no time to answer
        // the ping sent at 3 s. So a holder always tolerates 4 s of silence, a third of the
        // timeout.
        Case { has_guards: true, margin: None, connect_duration: 3_000, leave_at: 1_500 + 4_000 },
        Case { has_guards: true, margin: Some(5_000), connect_duration: 600, leave_at: 300 + 4_000 },
        // The limit of 8 s shrinks by as much as the margin exceeds its default, so that it stays
        // within the validity. That applies to every client. This margin is capped at half the
        // timeout (6 s), which is 3 s above the default.
        Case { has_guards: false, margin: Some(11_000), connect_duration: 0, leave_at: 8_000 - 3_000 },
    ];
    for row @ Case { has_guards, margin, connect_duration, leave_at } in table {
        let liveness = Liveness { has_guards, ..connected_with(ProofRule::Replies, margin, connect_duration) };

        assert_eq!(liveness.leave_at(), Some(at(leave_at)), "{row:?}");
    }
}

#[test]
fn a_sync_is_due_only_for_a_holder_or_after_throttling() {
    #[derive(Clone, Copy, Debug)]
    struct Case {
        proof: ProofRule,
        has_guards: bool,
        sync_at: Option<u64>,
    }
    let table = [
        // A client without guards does not need the check.
        Case { proof: ProofRule::Replies, has_guards: false, sync_at: None },
        // The 3 s margin has to cover two intervals, so each is 1.5 s. A follower may be cut off up
        // to one interval after the last `sync`, and may then keep answering for up to one more.
        Case { proof: ProofRule::Replies, has_guards: true, sync_at: Some(1_500) },
        // After throttling, any client needs a successful `sync` to make replies count again.
        Case { proof: ProofRule::Throttled, has_guards: false, sync_at: Some(1_500) },
        // On ClickHouse Keeper, pings already reach the leader.
        Case { proof: ProofRule::PingsAndWrites, has_guards: true, sync_at: None },
        // A read-only server has no leader to ask.
        Case { proof: ProofRule::ReadOnly, has_guards: true, sync_at: None },
    ];
    for row @ Case { proof, has_guards, sync_at } in table {
        let liveness = Liveness { has_guards, ..connected(proof) };

        assert_eq!(liveness.sync_at(), sync_at.map(at), "{row:?}");
        // In every case, a ping is due after a quarter of the timeout.
        assert_eq!(liveness.ping_at(), Some(at(3_000)), "{row:?}");
    }
}

/// A [`Lapse`] says why guards were lost. None is lost here: `why_unconfirmed` returns the
/// reason that the client would report if they were.
#[test]
fn the_reason_for_a_loss_on_an_open_connection_follows_from_the_proof_rule() {
    let table = [
        // Replies confirm the session, so guards can be lost only if the replies come too late.
        (ProofRule::Replies, Lapse::Late),
        (ProofRule::PingsAndWrites, Lapse::Late),
        // Even prompt replies to pings confirm nothing, so the server's state is the reason.
        (ProofRule::Throttled, Lapse::Throttled),
        (ProofRule::ReadOnly, Lapse::ReadOnly),
    ];
    for (proof, lapse) in table {
        for has_guards in [false, true] {
            let liveness = Liveness { has_guards, ..connected(proof) };

            assert_eq!(liveness.why_unconfirmed(), lapse, "{proof:?}, has_guards: {has_guards}");
        }
    }
}

#[test]
fn an_outage_keeps_its_beginning_and_its_cause() {
    let mut liveness = connected(ProofRule::Replies);

    // The client leaves a server that has stopped answering. Then its next connection fails too.
    liveness.handle_disconnected(at(8_000), Lapse::Stalled);
    liveness.handle_disconnected(at(8_500), Lapse::Disconnected);

    assert_eq!(liveness.suspended_at(), Some(at(8_000)));
    assert_eq!(liveness.why_unconfirmed(), Lapse::Stalled);
    // Guards stay valid during the outage, but there is no server to ping or to leave.
    assert_eq!(liveness.valid_until(), Some(at(9_000)));
    assert_eq!(liveness.ping_at(), None);
    assert_eq!(liveness.leave_at(), None);
}
