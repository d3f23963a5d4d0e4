//! The tuned numbers that pace reconnecting, as fractions of the session timeout.
//!
//! After a disconnect, the client has to reach a server before the session expires. Fixed time
//! limits do not work for that. For example, waiting 5 s for a silent server is harmless with a
//! session timeout of 60 s, but loses a session with a timeout of 4 s.
//!
//! So [`remainder`](super::remainder) divides the time that the session has left among the servers.
//! This file has the lower and upper bounds of that calculation. Each bound is a fraction of the
//! session timeout, so that it scales with the timeout. The times in parentheses are for the
//! default timeout of 10 s.
//!
//! Terms:
//!
//! * An *attempt* is one try to connect to one server. Its time limit includes the handshake.
//! * A *back-off* is the delay between two attempts.
//! * A *round* is one attempt at each server, with the back-offs that follow the attempts.
//! * A *guard* represents a lock or leadership. Guards expire earlier than the session, so a client
//!   with guards has less time to reconnect.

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

    /// Returns this fraction of `timeout`.
    pub(super) fn of(self, timeout: Duration) -> Duration {
        timeout / self.denominator
    }
}

// Before expiry: the servers may still have the session.

/// How long a session can outlive its timeout (5 s).
///
/// Servers expire sessions only at the end of a tick (`tickTime`). A session timeout is at least
/// two ticks, so a tick is at most half the timeout.
pub(super) const MAX_SERVER_TICK: Fraction = Fraction::one_over(2);

/// The time that is subtracted from the session's remaining time before the rest is divided among
/// the servers (625 ms). It allows for differences between clocks, and for the delay of replies.
pub(super) const SAFETY_RESERVE: Fraction = Fraction::one_over(16);

/// The lower bound for the time that the attempts of one round share (1 s).
///
/// It applies when the session's remaining time is nearly or completely used up. The session may
/// still last until the end of a tick, so attempts need enough time to succeed.
pub(super) const MIN_ROUND_BUDGET: Fraction = Fraction::one_over(10);

/// The lower bound for two time limits (500 ms): that of a round, and that of an attempt at a
/// server that is likely to answer.
///
/// Both limits shrink as the session runs out of time. At this bound, two rounds fit into a tenth
/// of the timeout, so the client finds a server that is reachable for only that long.
pub(super) const MIN_DIAL_TIME: Fraction = Fraction::one_over(20);

/// The lower bound for two time limits while guards are about to expire (250 ms): that of a round,
/// and that of an attempt at a server that was silent the last time.
///
/// It is shorter than [`MIN_DIAL_TIME`], because missing a reachable server now loses the guards.
/// The section "Outages" of `docs/guarantees.md` assumes that connecting takes at most this long.
pub(super) const MIN_DIAL_TIME_WITH_GUARDS: Fraction = Fraction::one_over(40);

/// The lower bound to which expiring guards can shorten an attempt if there is only one server
/// (2.5 s). The bound is high, because there is no other server that could use the saved time.
pub(super) const MIN_SINGLE_SERVER_ATTEMPT_WITH_GUARDS: Fraction = Fraction::one_over(4);

/// The upper bound to which an attempt is extended on a slow network (1 s).
///
/// An attempt gets at least twice the time that the previous connection took to become ready.
/// Without this bound, one slow handshake would use up the time for the other servers.
pub(super) const MAX_EXTENDED_ATTEMPT: Fraction = Fraction::one_over(10);

/// The upper bound for a round, and for an attempt at the only server, if the session was taken
/// over from another process (2.5 s). The client does not know how much time such a session has
/// left, so it must not spend the whole timeout on one attempt.
pub(super) const MAX_DIAL_TIME_AFTER_TAKEOVER: Fraction = Fraction::one_over(4);

// After expiry: the session is gone, unless the whole ensemble was down.
//
// A restarted ensemble keeps its old sessions for one more timeout. To resume the session then, the
// client has to complete a round within that time. The attempts and back-offs below add up to
// 1/2 + 1/4 + 1/20 + 1/16 of the timeout, which is less than nine tenths.

/// The time limit for the attempt at one favoured server in each round (5 s). The servers take
/// turns at being favoured, so that the client eventually reaches a slow one.
pub(super) const FAVOURED_ATTEMPT: Fraction = Fraction::one_over(2);

/// The total time for the attempts at all other servers in a round (2.5 s).
pub(super) const ALL_OTHER_ATTEMPTS: Fraction = Fraction::one_over(4);

/// The total time for the back-offs between the attempts of a round (500 ms).
pub(super) const ALL_BACKOFFS_IN_ROUND: Fraction = Fraction::one_over(20);

/// The longest time from the start of one round to the start of the next, if the attempts fail
/// quickly (5 s). Two rounds then fit into the time for which a restarted ensemble keeps the
/// session.
pub(super) const ROUND_INTERVAL: Fraction = Fraction::one_over(2);

/// The longest back-off after a round that has used up the [`ROUND_INTERVAL`] (625 ms). Each client
/// waits for a random part of it, so that clients do not all reconnect at the same moment.
pub(super) const BACKOFF_AFTER_SLOW_ROUND: Fraction = Fraction::one_over(16);
