//! What a session records for its reports on losses.

use core::time::Duration;

use crate::{Delivery, Instant, LinkId, Server, Stage, session::DisconnectReason};

#[derive(Clone, Debug)]
pub(super) struct Fact {
    pub(super) at: Instant,
    pub(super) what: FactKind,
}

#[derive(Clone, Debug)]
pub(super) enum FactKind {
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
    Asked { server: Server, standing: ServerStatus },
}

/// What came of asking a server whether it serves clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) enum ServerStatus {
    NoLeader,
    Serving,
    /// It serves clients, and is behind what the session has seen.
    Behind,
    /// This connection was closed without an answer too. A server without a leader does answer.
    Closed,
}

/// A connection that was lost.
#[derive(Clone, Debug)]
pub(in crate::session) struct Lost {
    pub(in crate::session) link: LinkId,
    pub(in crate::session) server: Server,
    pub(in crate::session) reason: DisconnectReason,
    pub(in crate::session) at: Instant,
    /// When the server last sent something.
    pub(in crate::session) heard: Instant,
    /// When the client last sent something that a server is known to have received.
    pub(in crate::session) last_confirmed: Instant,
    pub(in crate::session) timeout: Duration,
    /// The number of servers.
    pub(in crate::session) servers: usize,
    /// Whether the server's system had acknowledged what was sent, if this is known.
    pub(in crate::session) delivery: Option<Delivery>,
    /// Whether a server's system acknowledged everything and the server answered nothing, before an
    /// attempt to connect got no answer at all.
    pub(in crate::session) is_server_silent: bool,
    /// Whether there is another connection.
    pub(in crate::session) is_over: bool,
}
