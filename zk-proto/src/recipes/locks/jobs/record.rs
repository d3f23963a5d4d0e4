//! The node of a periodic job, and what the lock's holder does next. All times are Unix seconds on
//! the servers' clock.
//!
//! The guide of version 0.2 has a program with the same lock and node. It reads the first word of
//! each format here, so both can run during a deploy.

use core::fmt;

/// Later times count as invalid, so that no `SystemTime` overflows. This is in the year 4147.
const MAX_TIME: u64 = 1 << 36;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Record {
    Empty,
    /// The period with this start has succeeded.
    Done(u64),
    /// An attempt is running, has failed, or was interrupted.
    Begun(Attempt),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Attempt {
    /// The start of the period.
    pub(super) start: u64,
    /// From 1 in each period.
    pub(super) number: u32,
    /// The next attempt in this period begins no earlier.
    retry_at: u64,
    /// The start of the last period that has succeeded.
    pub(super) last_done: Option<u64>,
    /// The holder's fencing token, by which it recognizes its write after a lost reply.
    token: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum JobStep {
    WaitUntil(u64),
    Begin(Attempt),
}

impl Record {
    pub(super) fn parse(data: &[u8]) -> Option<Self> {
        let time = |text: &str| text.parse().ok().filter(|time| *time < MAX_TIME);
        Some(match Vec::from_iter(str::from_utf8(data).ok()?.split_whitespace())[..] {
            [] => Self::Empty,
            // The program of 0.2 writes `begun`. It may still be running that period without the lock.
            [start, "done"] | [start, "begun", "by", _] => Self::Done(time(start)?),
            [start, "attempt", number, "retry", retry_at, "last", last_done, "by", token] => Self::Begun(Attempt {
                start: time(start)?,
                number: number.parse().ok()?,
                retry_at: time(retry_at)?,
                last_done: unless_zero(time(last_done)?),
                token: token.parse().ok()?,
            }),
            _ => return None,
        })
    }

    /// Returns the start of the latest period that has begun.
    pub(super) fn start(self) -> Option<u64> {
        match self {
            Self::Empty => None,
            Self::Done(start) | Self::Begun(Attempt { start, .. }) => Some(start),
        }
    }

    /// Decides what the holder with this `token` does. The record may date from another `period`.
    pub(super) fn next_step(self, now: u64, period: u64, token: u64) -> JobStep {
        let start = now - now % period;
        let next_start = self.start().map_or(0, |last| (last - last % period).saturating_add(period));
        let (due, number, last_done) = match self {
            Self::Empty => (next_start, 1, None),
            Self::Done(done) => (next_start, 1, unless_zero(done)),
            Self::Begun(last) if last.start == start => {
                (last.retry_at.min(next_start), last.number.saturating_add(1), last.last_done)
            }
            Self::Begun(last) => (next_start, 1, last.last_done),
        };
        if now < due {
            return JobStep::WaitUntil(due);
        }
        // The delay doubles from 2 s. The limit, 34 years, only prevents an overflow.
        let retry_at = now + (1 << number.min(30));
        JobStep::Begin(Attempt { start, number, retry_at, last_done, token })
    }
}

/// The format has 0 for "never".
fn unless_zero(time: u64) -> Option<u64> {
    (time != 0).then_some(time)
}

impl Attempt {
    /// Returns how many periods lie between the last success and this attempt's.
    pub(super) fn missed_periods(self, period: u64) -> u64 {
        self.last_done.map_or(0, |done| (self.start.saturating_sub(done) / period).saturating_sub(1))
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => Ok(()),
            Self::Done(start) => write!(f, "{start} done"),
            Self::Begun(Attempt { start, number, retry_at, last_done, token }) => {
                write!(f, "{start} attempt {number} retry {retry_at} last {} by {token}", last_done.unwrap_or(0))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    /// Returns the step at second 1050, with a period of 100 s.
    fn step_after(record: &str) -> String {
        match Record::parse(record.as_bytes()).unwrap().next_step(1050, 100, 9) {
            JobStep::WaitUntil(due) => format!("wait until {due}"),
            JobStep::Begin(attempt) => Record::Begun(attempt).to_string(),
        }
    }

    #[test]
    fn an_attempt_begins_in_a_new_period_or_after_its_delay() {
        for (record, expected) in [
            ("", "1000 attempt 1 retry 1052 last 0 by 9"),
            ("0 done", "1000 attempt 1 retry 1052 last 0 by 9"),
            ("700 done", "1000 attempt 1 retry 1052 last 700 by 9"),
            ("1000 done", "wait until 1100"),
            ("1000 begun by 7", "wait until 1100"),
            ("1000 attempt 2 retry 1050 last 900 by 7", "1000 attempt 3 retry 1058 last 900 by 9"),
            ("1000 attempt 2 retry 1051 last 900 by 7", "wait until 1051"),
            ("1000 attempt 7 retry 1170 last 900 by 7", "wait until 1100"),
            ("900 attempt 7 retry 1070 last 800 by 7", "1000 attempt 1 retry 1052 last 800 by 9"),
            // The period was shorter before.
            ("1040 done", "wait until 1100"),
            // The clock has gone back.
            ("5000 done", "wait until 5100"),
        ] {
            assert_eq!(step_after(record), expected, "{record:?}");
        }
    }

    #[test]
    fn a_period_longer_than_unix_time_runs_once() {
        assert_matches!(Record::Empty.next_step(1050, u64::MAX, 9), JobStep::Begin(Attempt { start: 0, .. }));
        assert_eq!(Record::Done(0).next_step(1050, u64::MAX, 9), JobStep::WaitUntil(u64::MAX));
    }

    #[test]
    fn other_data_is_no_record() {
        for data in [&b"rubbish"[..], b"\xff", b"-1 done", b"99999999999999 done", b"1000 attempt 1"] {
            assert_eq!(Record::parse(data), None, "{data:?}");
        }
    }
}
