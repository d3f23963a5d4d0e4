//! Knows whether a write that was lost with its link can still be applied.
//!
//! The leader refuses the writes of a server that no longer owns the session. So a `sync` on the
//! next link settles a lost write, with one exception. If the server has stalled, and the client has
//! abandoned a handshake there, that handshake makes it the owner again when the stall ends. The
//! leader handles it before the writes that it has queued. Behind a balancer, any address may be
//! that server.

use alloc::boxed::Box;
use core::time::Duration;

use super::{Session, error::DisconnectReason, link::phase::Phase};
use crate::Instant;

/// For so long at least, a lost write is taken to be able to land. A leader drops a follower that
/// stalls for `syncLimit` ticks, which servers do not tell. This is four times the usual value.
const LONGEST_STALL: Duration = Duration::from_secs(40);

/// A connection that the other end closes sooner was turned away, as by a server without a leader.
/// A later close may be the timeout of a balancer.
const TURNED_AWAY_WITHIN: Duration = Duration::from_secs(1);

/// A point in the life of a client: the number of links that it had lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WriteMark(u64);

/// When the stall of a server ends that may have a lost write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stall {
    /// For callers that wait. Other clients may wait with them, so it has little reserve.
    pub(crate) usual_end: Instant,
    /// For the clean-up in the background.
    pub(crate) latest_end: Instant,
}

/// The links that were lost with writes in flight.
#[derive(Debug)]
pub(super) struct LateWrites {
    last: LostLink,
    /// The last one that an abandoned handshake has followed.
    unsettled: Option<LostLink>,
}

#[derive(Clone, Copy, Debug)]
struct LostLink {
    mark: WriteMark,
    at: Instant,
}

impl<T, W: Clone> Session<T, W> {
    /// Returns the mark of the writes that are submitted from now on.
    pub(crate) fn write_mark(&self) -> WriteMark {
        WriteMark(self.stats.links_lost)
    }

    /// Returns the last stall by which a write since `mark` could land in spite of a `sync`.
    pub(crate) fn stall_since(&self, mark: WriteMark) -> Option<Stall> {
        let lost = self.late_writes.as_ref()?.unsettled.filter(|lost| lost.mark >= mark)?;
        Some(Stall { usual_end: lost.at + self.config.late_write_wait, latest_end: lost.at + self.longest_stall() })
    }

    fn longest_stall(&self) -> Duration {
        LONGEST_STALL.max(self.config.late_write_wait.saturating_mul(2))
    }

    /// Notes what the current link leaves unanswered, just before it is dropped.
    pub(super) fn note_unanswered(&mut self, cause: &DisconnectReason) {
        let last = LostLink { mark: self.write_mark(), at: self.now };
        let longest_stall = self.longest_stall();
        match (&self.phase, &mut self.late_writes) {
            (Phase::Ready(ready), late) if ready.in_flight.iter().any(|entry| entry.is_write()) => {
                late.get_or_insert_with(|| Box::new(LateWrites { last, unsettled: None })).last = last;
            }
            (Phase::Handshake { sent: Some(sent), .. }, Some(late)) => {
                let is_abandoned = match cause {
                    DisconnectReason::Silence | DisconnectReason::Left => true,
                    DisconnectReason::Hangup | DisconnectReason::Transport(_) => *sent + TURNED_AWAY_WITHIN <= self.now,
                    _ => false,
                };
                if is_abandoned && self.now < late.last.at + longest_stall {
                    late.unsettled = Some(late.last);
                }
            }
            _ => {}
        }
    }
}
