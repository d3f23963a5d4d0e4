//! Checks that clients keep and close their sessions, and checks the final state of a run: all
//! trees agree with the committed history, and nothing is left behind.

use std::time::Duration;

use zk_proto::{Instant, SessionId, internal::Inspection};

use crate::sim::{
    ensemble::Ensemble,
    net::Net,
    oracle::Oracle,
    report::{Violation, ensure},
};

/// Checks that a client no longer relies on `session`, which the servers have expired by `now`.
///
/// `valid_until` is the time up to which the client believes that the session cannot expire. With
/// `None`, it does not rely on the session at all.
pub(crate) fn check_validity(
    process: u32,
    session: SessionId,
    valid_until: Option<Instant>,
    now: Instant,
) -> Result<(), Violation> {
    let Some(valid_until) = valid_until else { return Ok(()) };
    let excess = valid_until.saturating_since(now);
    ensure(excess.is_zero(), "validity", || {
        format!("client P{process} relies on {session} for {excess:?} more, but it has expired")
    })
}

/// The facts about a session that has expired.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Expired {
    pub(crate) session: SessionId,
    pub(crate) timeout: Duration,
    /// How long no server had received anything from the client.
    pub(crate) silent_for: Duration,
    /// How long the client could have reached a server, without a break.
    pub(crate) reachable_for: Duration,
    /// The longest unanswered dial during `reachable_for`.
    pub(crate) longest_dial: Duration,
    /// Whether the client had taken over the session from another process, and never connected.
    pub(crate) is_taken_over: bool,
}

/// A disconnected client dials in *rounds*, of one dial to each server. Its pace scales with the
/// session timeout. With a timeout of 10 s:
///
/// * Shortly before the session expires, it starts a round every 0.5 s.
/// * After a takeover, it does not know when the session expires. It starts a round every 2.5 s.
/// * After 15 s of silence (the timeout, plus up to 5 s for a server tick), it assumes expiry. But
///   a restarted ensemble keeps old sessions for another 10 s, so the client continues with *slow
///   rounds* that usually fit into that time.
///
/// Keep these times in step with `timeout_fractions.rs` of `zk-proto`.
impl Expired {
    /// Returns how long the client may take to dial a server that has become reachable: one slow
    /// round, or two of the others.
    fn allowed_dial_delay(&self) -> Duration {
        // The check is lenient: it accepts slow rounds from 14 s on, a little before they are due.
        let accepts_slow_round = self.silent_for > self.timeout * 14 / 10;
        if accepts_slow_round {
            self.slow_round()
        } else if self.is_taken_over {
            // Two rounds, which start a quarter of the timeout apart.
            self.timeout / 2
        } else {
            // Two rounds, which start a twentieth of the timeout apart.
            self.timeout / 10
        }
    }

    /// Returns how long a slow round may take.
    ///
    /// In each round, one server gets a long dial, in case it is slow to answer. With a timeout of
    /// 10 s, that dial takes 5 s, the others share 2.5 s, and back-offs bring the total to just
    /// under 9 s. Sometimes the client extends the long dial to reach a very slow server. That
    /// delays the other dials, so the check allows for the extension.
    fn slow_round(&self) -> Duration {
        let usual_round = self.timeout * 9 / 10;
        let usual_long_dial = self.timeout / 2;
        let extension = self.longest_dial.saturating_sub(usual_long_dial);
        usual_round + extension
    }
}

/// Checks that a client did not lose a session that it could have saved by reconnecting.
pub(crate) fn check_expiry_was_unavoidable(process: u32, expired: Expired) -> Result<(), Violation> {
    /// The time of a dial and the handshake.
    const LATENCY: Duration = Duration::from_millis(50);
    let Expired { session, reachable_for, .. } = expired;
    ensure(reachable_for <= expired.allowed_dial_delay() + LATENCY, "saved", || {
        format!("client P{process} let {session} expire although a server was reachable for {reachable_for:?}")
    })
}

/// Checks that the tree of every server equals the one that results from the history.
pub(crate) fn check_tree(oracle: &Oracle, ensemble: &Ensemble) -> Result<(), Violation> {
    let violation = |what: String| Violation::new("history", what);
    // Each server must be serving, and agree with the committed tree that `ensemble` keeps. The
    // rest compares that tree with `oracle`, which is built independently of the server's code.
    if let Some(server) = ensemble.diverged_server() {
        return Err(violation(format!("server S{server} does not serve the committed state")));
    }
    if let Some(path) = oracle.paths().find(|path| ensemble.node(path).is_none()) {
        return Err(violation(format!("{path} was created and never deleted, but is missing")));
    }
    for path in ensemble.paths() {
        let node = ensemble.node(&path);
        let state = oracle.node(&path);
        let is_same = match (&node, state) {
            (Some(node), Some(state)) => state.is_shown_by(&node.stat) && state.data == node.data,
            (None, None) => true,
            (Some(_), None) | (None, Some(_)) => false,
        };
        ensure(is_same, "history", || format!("{path} is {node:?}, but the history implies {state:?}"))?;
    }
    Ok(())
}

/// Checks that an idle client has no requests left.
pub(crate) fn check_idle(process: u32, inspection: &Inspection) -> Result<(), Violation> {
    let Inspection { backlog: unsent, in_flight, slots, .. } = *inspection;
    let [stored_requests, _watchers, _timers, _state_streams] = slots;
    ensure(unsent == 0 && in_flight == 0 && stored_requests == 0, "rest", || {
        format!("idle client P{process} has requests: {unsent} unsent, {in_flight} in flight, {stored_requests} stored")
    })
}

/// Checks that sessions were closed. `exited` has the process and the session of each client that
/// shut down while it was connected.
pub(crate) fn check_closed(exited: &[(u32, SessionId)], oracle: &Oracle) -> Result<(), Violation> {
    exited.iter().try_for_each(|(process, session)| {
        ensure(!oracle.is_alive(*session), "close", || format!("client P{process} shut down without closing {session}"))
    })
}

/// Checks that clients that have ended leave nothing behind.
pub(crate) fn check_nothing_left(ensemble: &Ensemble, net: &Net) -> Result<(), Violation> {
    let violation = |what: String| Err(Violation::new("rest", what));
    if let Some(session) = ensemble.sessions().first() {
        return violation(format!("session {} is left after its clients have ended", session.id));
    }
    let oracle = &net.checker.oracle;
    if let Some((session, life)) = oracle.sessions().find(|(_, life)| life.ended.is_none()) {
        return violation(format!("session {session}, created at zxid {}, has never ended", life.began));
    }
    if let Some(path) = oracle.paths().find(|path| oracle.node(path).is_some_and(|node| node.owner != SessionId(0))) {
        return violation(format!("the ephemeral node {path} is left when all sessions are over"));
    }
    for server in 0..ensemble.len() {
        if let Some(watch) = ensemble.watches(server).first() {
            return violation(format!("server S{server} has a watch left: {watch:?}"));
        }
        if let Some(connection) = ensemble.connections(server).first() {
            return violation(format!("server S{server} has a connection left: {connection:?}"));
        }
    }
    match net.connections.keys().next() {
        Some(connection) => violation(format!("connection C{connection} is left when its client has gone")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::ensemble::{Effect, Transaction};
    use zk_proto::Zxid;

    const SESSION: SessionId = SessionId(7);

    fn at(seconds: u64) -> Instant {
        Instant::ORIGIN + Duration::from_secs(seconds)
    }

    #[test]
    fn a_client_must_not_rely_on_an_expired_session() {
        // The session has expired at 5 s, so only a later `valid_until` is a violation.
        for (valid_until, passes) in [(None, true), (Some(at(4)), true), (Some(at(5)), true), (Some(at(6)), false)] {
            assert_eq!(check_validity(1, SESSION, valid_until, at(5)).is_ok(), passes, "{valid_until:?}");
        }
    }

    /// An expiry is the client's fault if a server was reachable for longer than the client needs
    /// to dial it. `passes` means that the check accepts the expiry as unavoidable.
    #[test]
    fn a_session_that_could_have_been_saved_must_not_expire() {
        let millis = Duration::from_millis;
        struct Case {
            silent_ms: u64,
            reachable_ms: u64,
            is_taken_over: bool,
            passes: bool,
        }
        // Each pair of cases lies on both sides of a limit, which includes 50 ms of latency.
        let cases = [
            // An ordinary expiry, just after the 10 s timeout: the client has 1 s to dial.
            Case { silent_ms: 10_200, reachable_ms: 1_050, is_taken_over: false, passes: true },
            Case { silent_ms: 10_200, reachable_ms: 1_051, is_taken_over: false, passes: false },
            // After a takeover, it has 5 s.
            Case { silent_ms: 10_200, reachable_ms: 5_050, is_taken_over: true, passes: true },
            Case { silent_ms: 10_200, reachable_ms: 5_051, is_taken_over: true, passes: false },
            // Once it assumes expiry, it has 9 s, with or without a takeover.
            Case { silent_ms: 15_000, reachable_ms: 9_050, is_taken_over: true, passes: true },
            Case { silent_ms: 15_000, reachable_ms: 9_051, is_taken_over: false, passes: false },
        ];
        for Case { silent_ms, reachable_ms, is_taken_over, passes } in cases {
            let expired = Expired {
                session: SESSION,
                timeout: millis(10_000),
                silent_for: millis(silent_ms),
                reachable_for: millis(reachable_ms),
                // Half the timeout, which adds no extra dial time.
                longest_dial: millis(5_000),
                is_taken_over,
            };
            assert_eq!(check_expiry_was_unavoidable(1, expired).is_ok(), passes, "{expired:?}");
        }
    }

    #[test]
    fn a_client_that_ends_closes_its_session() {
        let mut oracle = Oracle::default();
        let transaction = |zxid, effect| Transaction {
            zxid: Zxid(zxid),
            at: at(1),
            session: SESSION,
            effects: vec![effect],
            is_late: false,
        };
        oracle.commit(&transaction(1, Effect::Began { timeout_ms: 5_000 })).unwrap();
        assert_eq!(check_closed(&[(1, SESSION)], &oracle).unwrap_err().check, "close");

        oracle.commit(&transaction(2, Effect::Ended)).unwrap();

        assert_eq!(check_closed(&[(1, SESSION)], &oracle), Ok(()));
    }
}
