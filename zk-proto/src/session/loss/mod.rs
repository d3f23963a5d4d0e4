//! Finds out why connections and sessions are lost.
//!
//! [`History`] records a few facts around an incident: whether the driver ran late or the wall
//! clock jumped, and how each connection and each attempt ended. `obstacle.rs` interprets a single
//! failed connection or attempt, `judge.rs` derives the cause from all facts, and `report.rs`
//! contains the texts.

mod history;
mod judge;
mod obstacle;
mod report;

use core::time::Duration;

use super::DisconnectReason;
use crate::{Delivery, Instant, LinkId, Server, Stage};

pub(super) use history::{History, LATE};
#[cfg(feature = "recipes")]
pub(super) use judge::is_program_stalled;
pub use report::{LossCause, Observation, SessionReport};

/// What a session records for its reports on losses.
#[derive(Clone, Debug)]
struct Fact {
    at: Instant,
    what: FactKind,
}

#[derive(Clone, Debug)]
enum FactKind {
    /// The driver ran later than the requested time by this duration.
    DriverLate(Duration),
    /// The wall clock advanced more than the driver's clock, by this duration.
    ClockJumped(Duration),
    /// A connection was lost that had served the session.
    Lost { server: Server, reason: DisconnectReason, silent: Duration },
    /// Several attempts to connect failed in the same way. The last one took `took`, and all of
    /// them together `spent`.
    Failed {
        server: Server,
        stage: Option<Stage>,
        reason: DisconnectReason,
        took: Duration,
        spent: Duration,
        times: u32,
    },
    /// A server that closes connections was asked whether it serves clients.
    Asked { server: Server, status: ServerStatus },
}

/// The result of a `srvr` probe, which asks a server whether it serves clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServerStatus {
    NoLeader,
    Serving,
    /// The server serves clients, but its last zxid is older than that of the session.
    Behind,
    /// This connection was closed without an answer too. A server without a leader does answer.
    Closed,
}

/// A connection that was lost.
#[derive(Clone, Debug)]
pub(super) struct Lost {
    pub(super) link: LinkId,
    pub(super) server: Server,
    pub(super) reason: DisconnectReason,
    pub(super) at: Instant,
    /// When the server last sent something.
    pub(super) heard: Instant,
    /// The send time of the latest message that a server is known to have received.
    pub(super) last_confirmed: Instant,
    /// The session timeout.
    pub(super) timeout: Duration,
    /// The number of servers.
    pub(super) servers: usize,
    /// Whether the server's TCP stack had acknowledged the sent bytes, if this is known.
    pub(super) delivery: Option<Delivery>,
    /// Whether a server's host has acknowledged all bytes (TCP) while the server answered nothing.
    /// Not set once an attempt to connect has found a host unreachable.
    pub(super) is_server_silent: bool,
    /// Whether the client has reconnected or the session has ended.
    pub(super) is_outage_over: bool,
}
