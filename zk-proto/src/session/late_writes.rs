//! Detects when a write can still be applied after its connection was lost.
//!
//! The leader refuses writes from a server that no longer owns the session. So after a `sync` on
//! the next link, a lost write normally has either been applied, or never will be. The exception:
//!
//! 1. The client sends a `create` to server A, which has stalled.
//! 2. It reconnects to A, abandons the unanswered handshake, and moves to server B.
//! 3. A recovers, and forwards both the `create` and the handshake.
//! 4. The leader queues the `create`, but handles the handshake at once. So A owns the session
//!    again when the `create` is checked, and the `create` is applied.
//!
//! This file records steps 1 and 2. Behind a balancer, any address may lead to A, so every
//! abandoned handshake counts. `recipes::lost_write` has the remedies.

use alloc::boxed::Box;
use core::time::Duration;

use super::{Session, error::DisconnectReason, link::phase::Phase};
use crate::Instant;

/// How long the background clean-up of lost writes assumes that a stall can last. A large
/// `late_write_wait` extends this time.
///
/// A leader drops a follower that stalls for `syncLimit` ticks, but servers do not report that
/// setting. This is four times its usual value.
const LONGEST_STALL: Duration = Duration::from_secs(40);

/// If the peer closes the connection this soon after a handshake, it has rejected the handshake, as
/// a server without a leader does. A later close may be the timeout of a balancer.
const MAX_REJECTION_DELAY: Duration = Duration::from_secs(1);

/// Records when a write was submitted, for [`Session::stall_since`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteMark {
    links_lost: u64,
}

/// Two estimates of when a stalled server can no longer deliver a lost write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stall {
    /// [`late_write_wait`](crate::Config::late_write_wait) after the disconnect. A caller waits
    /// only this long, because it may block other clients meanwhile.
    pub usual_end: Instant,
    /// Twice as long after the disconnect, and at least 40 s. For a clean-up in the background.
    pub latest_end: Instant,
}

#[derive(Debug)]
pub(super) struct LateWrites {
    /// The latest link that was lost with writes in flight.
    last: LostLink,
    /// The latest such link after which the client abandoned a handshake. Its writes may be late.
    may_land: Option<LostLink>,
}

#[derive(Clone, Copy, Debug)]
struct LostLink {
    mark: WriteMark,
    at: Instant,
}

impl<T, W: Clone> Session<T, W> {
    /// Returns the mark of the writes that are submitted from now on. If one of them is lost, pass
    /// the mark to [`stall_since`](Self::stall_since).
    pub fn write_mark(&self) -> WriteMark {
        WriteMark { links_lost: self.stats.links_lost }
    }

    /// Returns until when a stalled server could deliver a write that was submitted since `mark`.
    /// These times may be in the past. Returns `None` if no such write can arrive late.
    ///
    /// After a reconnect and a `sync`, a lost write has normally either been applied, or never will
    /// be. Ask then: until the stall's end, a read that does not show the write proves nothing.
    pub fn stall_since(&self, mark: WriteMark) -> Option<Stall> {
        let link = self.late_writes.as_ref()?.may_land?;
        let was_lost_before_write = link.mark < mark;
        if was_lost_before_write {
            return None;
        }
        Some(Stall { usual_end: link.at + self.config.late_write_wait, latest_end: link.at + self.longest_stall() })
    }

    /// Returns the stall that the background clean-up assumes. It delays no caller, so it can
    /// afford twice `late_write_wait`.
    fn longest_stall(&self) -> Duration {
        LONGEST_STALL.max(self.config.late_write_wait.saturating_mul(2))
    }

    /// Records what the current link leaves unanswered, just before it is dropped.
    pub(super) fn track_late_writes(&mut self, cause: &DisconnectReason) {
        if matches!(&self.phase, Phase::Ready(ready) if ready.in_flight.iter().any(|entry| entry.is_write())) {
            self.record_lost_writes();
        } else if self.abandons_handshake(cause) {
            self.record_abandoned_handshake();
        }
    }

    fn record_lost_writes(&mut self) {
        let last = LostLink { mark: self.write_mark(), at: self.now };
        match &mut self.late_writes {
            Some(late) => late.last = last,
            None => self.late_writes = Some(Box::new(LateWrites { last, may_land: None })),
        }
    }

    fn record_abandoned_handshake(&mut self) {
        let longest_stall = self.longest_stall();
        let Some(late) = &mut self.late_writes else { return };
        let may_still_be_stalled = self.now < late.last.at + longest_stall;
        if may_still_be_stalled {
            late.may_land = Some(late.last);
        }
    }

    /// Returns whether the link ends with a connect request that the server may still process.
    fn abandons_handshake(&self, cause: &DisconnectReason) -> bool {
        let Phase::Handshake { sent: Some(sent), .. } = self.phase else { return false };
        match cause {
            // The client has closed the connection.
            DisconnectReason::Silence | DisconnectReason::Left => true,
            DisconnectReason::Hangup | DisconnectReason::Transport(_) => sent + MAX_REJECTION_DELAY <= self.now,
            _ => false,
        }
    }
}
