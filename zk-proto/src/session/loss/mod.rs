//! Finds out why connections and sessions are lost.
//!
//! For example, a connection breaks, and every server refuses the next dial. [`History`] records
//! each of these facts. [`obstacle`] classifies each failure, here as a refusal. [`diagnosis`]
//! concludes that the servers are down, and [`report`] has the text for the user.

mod diagnosis;
mod evidence;
mod history;
mod obstacle;
mod outage;
mod report;
#[cfg(test)]
mod tests;

use core::time::Duration;

use super::DisconnectReason;
use crate::{Delivery, Instant, LinkId, Server, Stage};

pub(super) use diagnosis::is_program_stalled;
pub(super) use history::{History, MIN_LATENESS};
pub use report::{LossCause, Observation, SessionReport};

/// What a session records for its reports on losses.
#[derive(Clone, Debug)]
struct Fact {
    at: Instant,
    kind: FactKind,
}

#[derive(Clone, Debug)]
enum FactKind {
    /// The driver missed a deadline by this duration.
    DriverLate(Duration),
    /// The wall clock advanced more than the monotonic clock, by this duration.
    ClockJumped(Duration),
    /// An established connection was lost, after the server had been `silent` for so long.
    Disconnected { server: Server, reason: DisconnectReason, silent: Duration },
    /// `times` dials failed in the same way. `took` is the duration of the last one, and
    /// `total_time` that of all.
    DialsFailed {
        server: Server,
        stage: Option<Stage>,
        reason: DisconnectReason,
        took: Duration,
        total_time: Duration,
        times: u32,
    },
    /// A server that closes connections was asked whether it serves clients.
    Probed { server: Server, status: ServerStatus },
}

/// The result of a `srvr` probe, which asks a server whether it serves clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServerStatus {
    NoLeader,
    Serving,
    /// The server serves clients, but its last zxid is older than that of the session.
    Behind,
    /// The probe was closed unanswered. This is not `NoLeader`: a leaderless server does answer.
    Closed,
}

/// A connection that was lost.
#[derive(Clone, Debug)]
pub(super) struct LostLink {
    pub(super) link: LinkId,
    pub(super) server: Server,
    pub(super) reason: DisconnectReason,
    pub(super) at: Instant,
    /// When the client last heard from the server.
    pub(super) last_heard: Instant,
    /// When the client sent the latest message that a server is known to have received.
    pub(super) last_confirmed: Instant,
    /// The session timeout.
    pub(super) timeout: Duration,
    pub(super) server_count: usize,
    /// Whether the server's handshake was like that of ClickHouse Keeper, which resumes no session.
    pub(super) is_keeper_like: bool,
    /// When guards lapse, if the session had any, and knew of no other server that could save them.
    pub(super) single_server_lapse: Option<Instant>,
    /// Whether the server's TCP stack had acknowledged the sent bytes, if this is known.
    pub(super) delivery: Option<Delivery>,
    /// Whether the host seems up but its server hangs: TCP acknowledged all bytes, without a reply.
    /// Not set once a dial has found a host unreachable.
    pub(super) is_acked_but_unanswered: bool,
    /// Whether the client has reconnected or the session has ended.
    pub(super) is_outage_over: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Verdict {
    pub(super) cause: LossCause,
    /// Whether the facts exclude other causes.
    pub(super) is_certain: bool,
}

impl Verdict {
    fn certain(cause: LossCause) -> Self {
        Self { cause, is_certain: true }
    }

    fn likely(cause: LossCause) -> Self {
        Self { cause, is_certain: false }
    }
}
