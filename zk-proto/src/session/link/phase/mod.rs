//! The phases of a session's *link*: its connection to one server.
//!
//! A link goes through `Dialing`, `Handshake`, `Sasl` and `Auth` (if configured), and then is
//! `Ready`. When it fails, the session is `Offline` until it dials again.

mod ready;

use alloc::boxed::Box;

use bytes::Bytes;

use super::{handshake::Identity, timing};
use crate::{
    Instant, LinkId, Server, Stage,
    sasl::Mechanism,
    session::{
        error::End,
        liveness::ConfirmedBy,
        requests::entry::{Entry, RequestId},
    },
};
pub(in crate::session) use ready::{Ready, SendState};

/// The phase of the link. The larger fields are boxed to keep the session small.
pub(in crate::session) enum Phase<T> {
    /// There is no link. The session dials at `backoff_until`, or at once if that is `None`.
    Offline {
        backoff_until: Option<Instant>,
    },
    /// The byte stream is being opened.
    Dialing(Box<ConnectAttempt>),
    /// The connect request and its response. `sent` is when the request was sent.
    Handshake {
        attempt: Box<ConnectAttempt>,
        sent: Option<Instant>,
    },
    Sasl {
        attempt: Box<ConnectAttempt>,
        handshake: Accepted,
        exchange: Box<Exchange>,
    },
    /// Credentials are being presented: how many were sent, and how many accepted.
    Auth {
        attempt: Box<ConnectAttempt>,
        handshake: Accepted,
        sent: usize,
        accepted: usize,
    },
    /// The link serves the session.
    Ready(Box<Ready<T>>),
    Ended(End),
}

/// A link that is not ready yet.
#[derive(Clone, Debug)]
pub(in crate::session) struct ConnectAttempt {
    pub(crate) id: LinkId,
    pub(crate) server: Server,
    pub(crate) since: Instant,
    /// When the link must be ready.
    pub(crate) deadline: Instant,
    /// How far dialling has got (name lookup, TCP connect or TLS), if the driver reports it.
    pub(crate) stage: Option<Stage>,
    /// How many addresses the server's host name resolves to, if the driver reports it.
    pub(crate) addresses: usize,
    /// When to give up on a silent address, if the server's name has others to try.
    pub(crate) address_deadline: Option<Instant>,
}

impl ConnectAttempt {
    /// Sets `address_deadline` once the TCP connection is open. The timeout grows with `dials`, the
    /// number of attempts since a link last worked.
    pub(crate) fn start_address_timer(&mut self, now: Instant, dials: u32) {
        self.address_deadline = timing::address_timeout(self.addresses, dials).map(|limit| now + limit);
    }
}

/// The result of the handshake.
#[derive(Clone, Copy, Debug)]
pub(in crate::session) struct Accepted {
    /// When the connect request was sent.
    pub(crate) sent_at: Instant,
    pub(crate) read_only: bool,
    /// Whether the session kept its id.
    pub(crate) resumed: bool,
    /// Whether the response lacked the read-only flag. The server is then another implementation,
    /// such as ClickHouse Keeper, or older than 3.4.
    pub(super) is_keeper_like: bool,
}

impl Accepted {
    /// Returns which replies on this link confirm that the session is alive.
    pub(super) fn confirmation_rule(&self, identity: &Identity) -> ConfirmedBy {
        match self {
            // A read-only server has no leader, so it cannot tell if the others expire the session.
            Self { read_only: true, .. } if identity.is_resumable => ConfirmedBy::Nothing,
            // Only this server knows the session, so no leader can expire it.
            Self { read_only: true, .. } => ConfirmedBy::AnyLocalReply,
            // A Keeper follower answers reads without telling its leader.
            Self { is_keeper_like: true, .. } => ConfirmedBy::PingOrWrite,
            Self { .. } => ConfirmedBy::AnyReply,
        }
    }
}

/// A SASL exchange in progress.
pub(in crate::session) struct Exchange {
    pub(super) mechanism: Box<dyn Mechanism>,
    pub(crate) outgoing: Option<Bytes>,
    /// Whether the mechanism has produced its last token.
    pub(crate) is_last_step: bool,
    /// Whether the session waits for the mechanism's next token.
    pub(crate) deferred: bool,
}

impl<T> Phase<T> {
    pub(crate) fn in_flight_mut(&mut self, request: RequestId) -> Option<&mut Entry<T>> {
        let Self::Ready(ready) = self else { return None };
        ready.position(request).and_then(|index| ready.in_flight.get_mut(index))
    }

    pub(crate) fn link(&self) -> Option<(LinkId, &Server)> {
        match self {
            Self::Ready(ready) => Some((ready.id, &ready.server)),
            _ => self.attempt().map(|attempt| (attempt.id, &attempt.server)),
        }
    }

    // Cold, because the link is `Ready` in nearly every call.
    #[cold]
    pub(crate) fn attempt(&self) -> Option<&ConnectAttempt> {
        match self {
            Self::Dialing(attempt)
            | Self::Handshake { attempt, .. }
            | Self::Sasl { attempt, .. }
            | Self::Auth { attempt, .. } => Some(attempt),
            Self::Offline { .. } | Self::Ready(_) | Self::Ended(_) => None,
        }
    }

    pub(crate) fn stage(&self) -> Option<Stage> {
        match self {
            Self::Dialing(attempt) => attempt.stage,
            Self::Handshake { .. } => Some(Stage::Handshake),
            Self::Sasl { .. } => Some(Stage::Sasl),
            Self::Auth { .. } => Some(Stage::Auth),
            Self::Offline { .. } | Self::Ready(_) | Self::Ended(_) => None,
        }
    }

    /// Returns when an unfinished link is given up.
    pub(crate) fn connect_deadline(&self) -> Option<Instant> {
        let attempt = self.attempt()?;
        // `address_deadline` only skips a silent address, so it ends with the handshake's reply.
        let has_answered = matches!(self, Self::Sasl { .. } | Self::Auth { .. });
        match attempt.address_deadline {
            Some(address_deadline) if !has_answered => Some(address_deadline.min(attempt.deadline)),
            _ => Some(attempt.deadline),
        }
    }

    /// Returns how many addresses need a dial each. One dial tries them all until TCP connects, so
    /// this is 0 up to then. A later failure rules out only the connected address.
    pub(super) fn address_count(&self) -> usize {
        match self {
            // TLS is the only stage of dialling that follows the TCP connect.
            Self::Dialing(attempt) if attempt.stage != Some(Stage::Tls) => 0,
            _ => self.attempt().map_or(0, |attempt| attempt.addresses),
        }
    }

    pub(crate) fn is(&self, link: LinkId) -> bool {
        self.link().is_some_and(|(id, _)| id == link)
    }

    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Offline { .. } => "Offline",
            Self::Dialing(_) => "Dialing",
            Self::Handshake { .. } => "Handshake",
            Self::Sasl { .. } => "Sasl",
            Self::Auth { .. } => "Auth",
            Self::Ready(_) => "Ready",
            Self::Ended(_) => "Ended",
        }
    }
}

/// Every transition between two phases. The diagram in the documentation is drawn from this table,
/// and a test compares them. In debug builds, each transition of a session is checked against it.
pub const TRANSITIONS: &[(&str, &str)] = &[
    ("Offline", "Dialing"),
    ("Offline", "Ended"),
    ("Dialing", "Handshake"),
    ("Dialing", "Offline"),
    ("Dialing", "Ended"),
    ("Handshake", "Sasl"),
    ("Handshake", "Auth"),
    ("Handshake", "Ready"),
    ("Handshake", "Offline"),
    ("Handshake", "Ended"),
    ("Sasl", "Auth"),
    ("Sasl", "Ready"),
    ("Sasl", "Offline"),
    ("Sasl", "Ended"),
    ("Auth", "Ready"),
    ("Auth", "Offline"),
    ("Auth", "Ended"),
    ("Ready", "Offline"),
    ("Ready", "Ended"),
    // A new session replaces the one that has ended.
    ("Ended", "Offline"),
];

#[cfg(test)]
mod tests {
    use alloc::{
        collections::BTreeSet,
        format,
        string::{String, ToString},
    };

    use super::TRANSITIONS;

    const SOURCE: &str = include_str!("../../../../docs/session-phases.dot");
    const PICTURE: &str = include_str!("../../../../docs/session-phases.svg");

    #[test]
    fn the_labelled_edges_are_exactly_the_transitions() {
        let edges: BTreeSet<_> = SOURCE.lines().filter_map(edge).collect();
        let transitions: BTreeSet<_> =
            TRANSITIONS.iter().map(|(from, to)| (from.to_string(), to.to_string())).collect();
        assert_eq!(edges, transitions);
    }

    #[test]
    fn the_picture_is_drawn_from_the_source() {
        for (from, to) in TRANSITIONS {
            assert!(PICTURE.contains(&format!("<title>{from}&#45;&gt;{to}</title>")), "no edge from {from} to {to}");
        }
        assert_eq!(PICTURE.matches("class=\"edge\"").count(), TRANSITIONS.len());
        for label in SOURCE.lines().filter_map(label) {
            assert!(PICTURE.contains(&format!(">{label}</text>")), "no label {label:?}");
        }
    }

    #[test]
    fn the_picture_can_be_embedded_in_a_page() {
        assert!(PICTURE.starts_with("<svg ") && PICTURE.lines().next().is_some_and(|line| line.ends_with('>')));
        assert!(PICTURE.lines().all(|line| !line.trim().is_empty()), "a blank line ends a block of HTML in Markdown");
        assert!(!PICTURE.contains("black"), "the SVG must inherit the page's colours");
    }

    /// Reads `From -> To [taillabel="…"…];`.
    fn edge(line: &str) -> Option<(String, String)> {
        let line = line.trim();
        let (from, rest) = line.split_once("->").filter(|_| !line.starts_with("//"))?;
        assert!(label(line).is_some_and(|label| !label.is_empty()), "no label: {line}");
        let to = rest.split('[').next()?;
        Some((from.trim().into(), to.trim().into()))
    }

    fn label(line: &str) -> Option<&str> {
        line.split_once("taillabel=\"")?.1.split('"').next()
    }
}
