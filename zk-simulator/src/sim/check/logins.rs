//! Tracks failed SASL logins, after which a client may let its session expire.
//!
//! On the wire, a login has *failed* if a server has accepted the session, and the client closes
//! the connection at once, without a request.

use std::collections::BTreeMap;
use std::time::Duration;

use zk_proto::{Instant, SessionId};

/// What has happened since a session's last request.
#[derive(Clone, Copy, Debug, Default)]
struct Series {
    last_request: Instant,
    /// The times of the first and the last failed login.
    failures: Option<(Instant, Instant)>,
}

#[derive(Debug, Default)]
pub(crate) struct Logins(BTreeMap<SessionId, Series>);

impl Logins {
    pub(crate) fn record_request(&mut self, session: SessionId, now: Instant) {
        self.0.insert(session, Series { last_request: now, failures: None });
    }

    pub(crate) fn record_failure(&mut self, session: SessionId, now: Instant) {
        let series = self.0.entry(session).or_insert(Series { last_request: now, failures: None });
        let first = series.failures.map_or(now, |(first, _)| first);
        series.failures = Some((first, now));
    }

    /// Returns whether the client has retried for 2.5 session timeouts, with failures that span at
    /// least one.
    pub(crate) fn have_kept_failing(&self, session: SessionId, timeout: Duration) -> bool {
        let Some(&Series { last_request, failures: Some((first, last)) }) = self.0.get(&session) else { return false };
        // The client's clock may be 10 % fast.
        let timeout = timeout * 9 / 10;
        last.saturating_since(first) >= timeout && last.saturating_since(last_request) >= timeout * 5 / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: SessionId = SessionId(7);
    const TIMEOUT: Duration = Duration::from_secs(5);

    fn at(ms: u64) -> Instant {
        Instant::ORIGIN + Duration::from_millis(ms)
    }

    /// Returns the logins of a session whose last request was at 3 s.
    fn failed_at(times_ms: &[u64]) -> Logins {
        let mut logins = Logins::default();
        logins.record_request(SESSION, at(3_000));
        for &ms in times_ms {
            logins.record_failure(SESSION, at(ms));
        }
        logins
    }

    #[test]
    fn only_a_long_series_of_failures_excuses_an_expiry() {
        let cases: [(&[u64], bool); 6] = [
            (&[6_110, 9_738, 11_631, 13_079, 15_661, 19_125], true),
            (&[], false),
            // Each pair lies on both sides of a limit: 11.25 s of retries, and a span of 4.5 s.
            (&[4_000, 14_250], true),
            (&[4_000, 14_249], false),
            (&[20_000, 24_500], true),
            (&[20_000, 24_499], false),
        ];
        for (times_ms, is_excused) in cases {
            assert_eq!(failed_at(times_ms).have_kept_failing(SESSION, TIMEOUT), is_excused, "{times_ms:?}");
        }
    }

    #[test]
    fn a_request_ends_the_series() {
        let mut logins = failed_at(&[4_000, 20_000]);

        logins.record_request(SESSION, at(21_000));

        assert!(!logins.have_kept_failing(SESSION, TIMEOUT));
    }
}
