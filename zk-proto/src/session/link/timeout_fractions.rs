//! The tuned numbers that pace reconnecting, as fractions of the session timeout.
//!
//! A fixed time limit would not work: waiting 5 s for a dead server is harmless with a session
//! timeout of 60 s, but loses a 4 s session. So the client divides a *budget*: the session's
//! remaining time, minus a reserve. With a budget of 6 s and three servers:
//!
//! * An attempt may take 6 s / 4 = 1.5 s: there is one part for each server, and one for a retry.
//!   (Silent servers share a part.)
//! * The interval between the starts of two rounds is 6 s / 2 = 3 s.
//!
//! [`time_left`](super::time_left) recomputes these times as the budget shrinks. This file has
//! their bounds, in four groups: before expiry, with guards, after a takeover, and after expiry.
//! The times in parentheses are for the default session timeout of 10 s.

use core::time::Duration;

/// A fraction of the session timeout.
#[derive(Clone, Copy)]
pub(super) struct Fraction {
    denominator: u32,
}

impl Fraction {
    const fn one_over(denominator: u32) -> Self {
        Self { denominator }
    }

    pub(super) fn of(self, timeout: Duration) -> Duration {
        timeout / self.denominator
    }
}

// Before expiry: the servers may still have the session.

/// How long a session can outlive its timeout (5 s). After that, the client assumes expiry.
///
/// Servers expire sessions only at the end of a tick (`tickTime`). A session timeout is at least
/// two ticks, so a tick is at most half the timeout.
pub(super) const MAX_SERVER_TICK: Fraction = Fraction::one_over(2);

/// The part of the session's remaining time that the client does not plan with (625 ms). It allows
/// for differences between clocks, and for the delay of replies.
pub(super) const SAFETY_RESERVE: Fraction = Fraction::one_over(16);

/// The minimum budget, before it is divided into parts (1 s).
///
/// The budget shrinks to zero, but the session may live until the end of a tick. So attempts still
/// need enough time to succeed.
pub(super) const MIN_ATTEMPT_BUDGET: Fraction = Fraction::one_over(10);

/// The minimum time limit for an attempt, even if its part of the budget is smaller (500 ms).
/// Silent servers among several get no such minimum, or they could exceed their shared part.
pub(super) const MIN_ATTEMPT: Fraction = Fraction::one_over(20);

/// The maximum to which a slow network raises an attempt's time limit (1 s).
///
/// An attempt gets at least twice the time that the previous connection took to become ready, but
/// one slow handshake must not use up the time for the other servers.
pub(super) const MAX_EXTENDED_ATTEMPT: Fraction = Fraction::one_over(10);

/// The minimum round interval (500 ms). The client shortens back-offs to keep to the interval.
/// Attempts that time out can overrun it.
///
/// The design goal is to save the session even if a server is back only for the last tenth of the
/// timeout (1 s). Two such intervals fit into that time. The test
/// `a_server_that_is_reachable_for_a_tenth_of_the_timeout_saves_the_session` checks the goal.
pub(super) const MIN_ROUND_INTERVAL: Fraction = Fraction::one_over(20);

/// The time in which a client on a read-only server asks each other server whether it is writable
/// (500 ms). A read-only server does not keep the session alive, so this search is as urgent as
/// reconnecting.
pub(super) const WRITABLE_SEARCH_INTERVAL: Fraction = MIN_ROUND_INTERVAL;

// With guards: they expire before the session does. The client also computes limits from the
// guards' remaining time, and uses the shorter ones.

/// The minimum round interval with guards (250 ms). It is shorter than [`MIN_ROUND_INTERVAL`],
/// because missing a reachable server now loses the guards.
pub(super) const MIN_ROUND_INTERVAL_WITH_GUARDS: Fraction = Fraction::one_over(40);

/// Guards never shorten an attempt at a silent server below this (250 ms). They shorten such
/// attempts so that the other servers get their turn. The guarantee for guards in
/// `docs/guarantees.md`, section "Outages", assumes that connecting takes at most this long.
pub(super) const MIN_SILENT_SERVER_ATTEMPT_WITH_GUARDS: Fraction = Fraction::one_over(40);

/// With a single server, an attempt ends this long before the guards expire (500 ms), which leaves
/// time for one more attempt.
pub(super) const SINGLE_SERVER_GUARD_RESERVE: Fraction = MIN_ATTEMPT;

/// Guards never shorten an attempt at a single server below this (2.5 s). The server may just be
/// slow, and there is no other to try.
pub(super) const MIN_SINGLE_SERVER_ATTEMPT_WITH_GUARDS: Fraction = Fraction::one_over(4);

// After a takeover: the client resumes a session of another process. It does not know how much time
// that session has left, so it must not plan with the whole timeout.

/// The maximum round interval after a takeover (2.5 s).
pub(super) const MAX_ROUND_INTERVAL_AFTER_TAKEOVER: Fraction = Fraction::one_over(4);

/// The maximum time limit for an attempt at the only server after a takeover (2.5 s).
pub(super) const MAX_SINGLE_SERVER_ATTEMPT_AFTER_TAKEOVER: Fraction = Fraction::one_over(4);

// After expiry: the session's time has run out. But if the whole ensemble was down, it keeps its
// old sessions for a grace period of one timeout after its restart. To resume the session then,
// the client has to complete a round within that period, even if every attempt times out.

/// The time limit for the attempt at the favoured server in each round (5 s). The servers take
/// turns at being favoured, so that the client eventually reaches a slow one.
///
/// A server that needs even longer must be reachable too. So in every fourth round, a silent
/// favoured server gets 10 s instead (with up to four servers), at the risk of missing the grace
/// period.
pub(super) const FAVOURED_ATTEMPT: Fraction = Fraction::one_over(2);

/// The total time for the attempts at all other servers in a round (2.5 s).
pub(super) const ALL_OTHER_ATTEMPTS: Fraction = Fraction::one_over(4);

/// The total time for the back-offs between the attempts of a round (500 ms).
pub(super) const ALL_BACKOFFS_IN_ROUND: Fraction = Fraction::one_over(20);

/// The round interval after expiry (5 s). If the attempts fail quickly, two rounds fit into the
/// grace period.
pub(super) const ROUND_INTERVAL_AFTER_EXPIRY: Fraction = Fraction::one_over(2);

/// The longest back-off after a round that has overrun its interval (625 ms). Each client waits for
/// a random part of it, so that clients do not all reconnect at the same moment.
///
/// A round's attempts (5 s + 2.5 s) and back-offs (500 ms + 625 ms) fit into the grace period.
pub(super) const BACKOFF_AFTER_SLOW_ROUND: Fraction = Fraction::one_over(16);
