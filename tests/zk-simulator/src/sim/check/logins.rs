//! Tracks failed SASL logins, which renew a session although its client stays disconnected.
//!
//! On the wire, a login has *failed* if a server has accepted the session, and the client closes
//! the connection at once, without a request. A connection that ends before the server has answered
//! its credentials renews the session in the same way, but never makes the client stay away.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use zk_proto::{Instant, SessionId};

#[derive(Clone, Copy, Debug, Default)]
struct Record {
    may_own_ephemerals: bool,
    /// When the last connection ended on which the client had logged in.
    disconnected_at: Instant,
    /// The times of the first and the last failure of the current series.
    series: Option<(Instant, Instant)>,
    /// Whether a connection has ended since then with unanswered credentials.
    has_unanswered_auth: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Logins {
    sessions: BTreeMap<SessionId, Record>,
    /// The processes that have asked for an ephemeral node, by the word of their workload.
    asking_processes: BTreeSet<u32>,
}

impl Logins {
    /// Records that a session has sent an ephemeral create, or has gone to another process.
    pub(crate) fn record_possible_ephemeral(&mut self, session: SessionId) {
        self.sessions.entry(session).or_default().may_own_ephemerals = true;
    }

    /// Records a call that asks for an ephemeral node. The client counts it even if it is never sent.
    pub(crate) fn record_ephemeral_call(&mut self, process: u32) {
        self.asking_processes.insert(process);
    }

    /// Records the end of a connection on which the client had logged in.
    pub(crate) fn record_disconnect(&mut self, session: SessionId, now: Instant) {
        let record = self.sessions.entry(session).or_default();
        *record = Record { disconnected_at: now, series: None, has_unanswered_auth: false, ..*record };
    }

    /// Records the failure of a login whose connect request was written at `began`. A gap of more
    /// than a session timeout was an outage, and begins a new series.
    pub(crate) fn record_failure(&mut self, session: SessionId, timeout: Duration, began: Instant, now: Instant) {
        let record = self.sessions.entry(session).or_default();
        // The client's clock may be 10 % slow.
        let continued = record.series.filter(|&(_, last)| began.saturating_since(last) <= timeout * 10 / 9);
        record.series = Some((continued.map_or(now, |(first, _)| first), now));
    }

    /// Records the end of a connection whose credentials the server had not answered yet.
    pub(crate) fn record_unanswered_auth(&mut self, session: SessionId) {
        self.sessions.entry(session).or_default().has_unanswered_auth = true;
    }

    /// Returns when the client was disconnected, if a login has failed or was cut short since then.
    pub(crate) fn failing_since(&self, session: SessionId) -> Option<Instant> {
        let record = self.sessions.get(&session)?;
        (record.series.is_some() || record.has_unanswered_auth).then_some(record.disconnected_at)
    }

    /// Returns whether the session may own ephemeral nodes, and its client has retried for 2.5
    /// session timeouts, with a series of failures that spans at least one.
    pub(crate) fn allow_expiry(&self, process: u32, session: SessionId, timeout: Duration) -> bool {
        let Some(record) = self.sessions.get(&session) else { return false };
        let Some((first, last)) = record.series else { return false };
        if !record.may_own_ephemerals && !self.asking_processes.contains(&process) {
            return false;
        }
        // The client's clock may be 10 % fast.
        let timeout = timeout * 9 / 10;
        last.saturating_since(first) >= timeout && last.saturating_since(record.disconnected_at) >= timeout * 5 / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROCESS: u32 = 3;
    const SESSION: SessionId = SessionId(7);
    const TIMEOUT: Duration = Duration::from_secs(5);
    const LONG_SERIES: &[u64] = &[6_110, 9_738, 11_631, 13_079, 15_661, 19_125];

    fn at(ms: u64) -> Instant {
        Instant::ORIGIN + Duration::from_millis(ms)
    }

    /// Returns the logins of a session that was disconnected at 3 s.
    fn failed_at(times_ms: &[u64]) -> Logins {
        let mut logins = Logins::default();
        logins.record_disconnect(SESSION, at(3_000));
        for &ms in times_ms {
            logins.record_failure(SESSION, TIMEOUT, at(ms), at(ms));
        }
        logins
    }

    #[test]
    fn only_a_long_series_of_failures_allows_an_expiry() {
        let cases: [(&[u64], bool); 8] = [
            (LONG_SERIES, true),
            (&[], false),
            // Each pair lies on both sides of a limit: 11.25 s of retries, a span of 4.5 s, and a
            // gap of 5.555 s.
            (&[9_000, 14_250], true),
            (&[9_000, 14_249], false),
            (&[20_000, 24_500], true),
            (&[20_000, 24_499], false),
            (&[20_000, 25_555], true),
            (&[20_000, 25_556], false),
        ];
        for (times_ms, is_allowed) in cases {
            let mut logins = failed_at(times_ms);
            logins.record_possible_ephemeral(SESSION);
            assert_eq!(logins.allow_expiry(PROCESS, SESSION, TIMEOUT), is_allowed, "{times_ms:?}");
        }
    }

    #[test]
    fn a_session_must_be_kept_until_its_process_has_asked_for_an_ephemeral_node() {
        let mut logins = failed_at(LONG_SERIES);
        logins.record_ephemeral_call(PROCESS + 1);
        assert!(!logins.allow_expiry(PROCESS, SESSION, TIMEOUT));

        logins.record_ephemeral_call(PROCESS);

        assert!(logins.allow_expiry(PROCESS, SESSION, TIMEOUT));
    }

    #[test]
    fn unanswered_credentials_keep_the_time_of_the_disconnect_but_allow_no_expiry() {
        let mut logins = failed_at(&[]);
        logins.record_possible_ephemeral(SESSION);
        assert_eq!(logins.failing_since(SESSION), None);

        logins.record_unanswered_auth(SESSION);

        assert_eq!(logins.failing_since(SESSION), Some(at(3_000)));
        assert!(!logins.allow_expiry(PROCESS, SESSION, TIMEOUT));
        logins.record_disconnect(SESSION, at(21_000));
        assert_eq!(logins.failing_since(SESSION), None);
    }

    #[test]
    fn a_successful_login_ends_the_series() {
        let mut logins = failed_at(LONG_SERIES);
        logins.record_possible_ephemeral(SESSION);
        assert_eq!(logins.failing_since(SESSION), Some(at(3_000)));

        logins.record_disconnect(SESSION, at(21_000));

        assert_eq!(logins.failing_since(SESSION), None);
        assert!(!logins.allow_expiry(PROCESS, SESSION, TIMEOUT));
    }
}
