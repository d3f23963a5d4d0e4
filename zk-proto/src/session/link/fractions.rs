//! The parts of the session timeout by which [`remainder`](super::remainder) paces dials.

use core::time::Duration;

/// One part in so many of the session timeout.
#[derive(Clone, Copy)]
pub(super) struct Fraction(u32);

impl Fraction {
    pub(super) fn of(self, timeout: Duration) -> Duration {
        timeout / self.0
    }
}

// While a server may still have the session.

/// Servers expire sessions at the end of a tick, and a timeout is at least two ticks long.
pub(super) const LONGEST_TICK: Fraction = Fraction(2);

/// The end of the time left, which dials do not plan with: clocks differ, and answers take time.
pub(super) const RESERVE: Fraction = Fraction(16);

/// The shortest round over the servers, and the shortest attempt at one that may answer. Two fit
/// into a tenth of the timeout, so the client finds a server that is reachable for only so long.
pub(super) const QUICK: Fraction = Fraction(20);

/// The same shortly before guards end, where a miss costs them. It is the time for connecting that
/// the guarantee for outages assumes.
pub(super) const QUICK_FOR_GUARDS: Fraction = Fraction(40);

/// What the attempts of a round share when no time is certainly left. The session may last until
/// the end of a tick, so they must still be able to succeed.
pub(super) const LEAST_BUDGET: Fraction = Fraction(10);

/// The most that an attempt gets because the last link was slow to connect, so that one slow
/// handshake does not spend the time for other servers.
pub(super) const SLOW_LINK: Fraction = Fraction(10);

/// The least that guards leave to an attempt at the only server: no other could use that time.
pub(super) const ONLY_SERVER: Fraction = Fraction(4);

/// The longest attempt or round for the session of another process, whose time left is unknown.
pub(super) const TAKEN_OVER: Fraction = Fraction(4);

// After that. A restarted ensemble keeps old sessions for one timeout, so the attempts of a round
// and their pauses add up to less than nine tenths of it.

/// The attempt at one server of each round, so that each slow server gets its turn.
pub(super) const FAVOURED_ATTEMPT: Fraction = Fraction(2);

/// What the attempts at all other servers share.
pub(super) const OTHER_ATTEMPTS: Fraction = Fraction(4);

/// What the pauses within a round share.
pub(super) const PAUSES_IN_ROUND: Fraction = Fraction(20);

/// From one round to the next if servers refuse at once, so that two meet a restarted ensemble.
pub(super) const ROUND_AFTER_EXPIRY: Fraction = Fraction(2);

/// The pause after a longer round, so that clients still spread out.
pub(super) const PAUSE_AFTER_ROUND: Fraction = Fraction(16);
