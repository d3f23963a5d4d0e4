//! The phases of a session's *link*: its connection to one server.
//!
//! A link goes through `Dialing`, `Handshake`, `Sasl` and `Auth` (if configured), and then is
//! `Ready`. When it fails, the session is `Offline` until it dials again.

use alloc::{boxed::Box, collections::VecDeque};

use bytes::Bytes;

use super::{probe::Search, timing};
use crate::{
    Instant, LinkId, Server, Stage, Zxid,
    code::OpCode,
    sasl::Mechanism,
    session::{
        error::End,
        liveness::ProofRule,
        requests::{
            capabilities::{Capabilities, OpSet},
            entry::{Entry, RequestId},
            gate::Gate,
            oversize::Skipping,
            window::Window,
        },
        watches::{
            removal::ThrottledRemovals,
            replay::{Replay, Throttled},
        },
    },
    wire::BufferPool,
};

/// The phase of the link. The larger fields are boxed to keep the session small.
pub(in crate::session) enum Phase<T> {
    /// There is no link until this time. `None` means as soon as the time is known.
    Offline { until: Option<Instant> },
    /// The byte stream is being opened.
    Dialing(Box<ConnectAttempt>),
    /// The connect request and its response. `sent` is when the request was sent.
    Handshake { attempt: Box<ConnectAttempt>, sent: Option<Instant> },
    /// A SASL exchange.
    Sasl { attempt: Box<ConnectAttempt>, outcome: Accepted, exchange: Box<Exchange> },
    /// Credentials are being presented: how many were sent, and how many accepted.
    Auth { attempt: Box<ConnectAttempt>, outcome: Accepted, sent: usize, accepted: usize },
    /// The link serves the session.
    Ready(Box<Ready<T>>),
    /// The session has ended.
    Ended(End),
}

/// A link that is not ready yet.
#[derive(Clone, Debug)]
pub(in crate::session) struct ConnectAttempt {
    pub(in crate::session) id: LinkId,
    pub(in crate::session) server: Server,
    pub(in crate::session) since: Instant,
    /// When the link must be ready.
    pub(in crate::session) deadline: Instant,
    /// The step that the byte stream is in, if the driver reports it.
    pub(in crate::session) stage: Option<Stage>,
    /// The number of addresses of the server's name, if the driver reports it.
    pub(in crate::session) addresses: usize,
    /// When to give up on a silent address, if the server's name has others to try.
    pub(in crate::session) address_deadline: Option<Instant>,
}

impl ConnectAttempt {
    /// Sets `address_deadline` once the server has accepted the connection. `dials` counts the
    /// attempts since a link last worked.
    pub(in crate::session) fn start_address_timer(&mut self, now: Instant, dials: u32) {
        self.address_deadline = timing::address_timeout(self.addresses, dials).map(|limit| now + limit);
    }
}

/// The result of the handshake.
#[derive(Clone, Copy, Debug)]
pub(in crate::session) struct Accepted {
    /// When the connect request was sent.
    pub(in crate::session) sent: Instant,
    pub(in crate::session) read_only: bool,
    pub(in crate::session) resumed: bool,
    /// Whether the server is another implementation, such as ClickHouse Keeper, or older than 3.4.
    pub(super) is_keeper_like: bool,
}

impl Accepted {
    /// Returns which replies prove that the session is alive. A read-only server cannot prove that
    /// for a session that the quorum knows (`is_resumable`), only for one that is local to it.
    pub(super) fn proof(&self, is_resumable: bool) -> ProofRule {
        match self {
            Self { read_only: true, .. } if is_resumable => ProofRule::ReadOnly,
            Self { read_only: true, .. } => ProofRule::Local,
            Self { is_keeper_like: true, .. } => ProofRule::PingsAndWrites,
            Self { .. } => ProofRule::Replies,
        }
    }
}

/// A SASL exchange in progress.
pub(in crate::session) struct Exchange {
    pub(super) mechanism: Box<dyn Mechanism>,
    pub(in crate::session) outgoing: Option<Bytes>,
    /// Whether any next answer of the server completes the exchange.
    pub(in crate::session) is_last_step: bool,
    /// Whether the mechanism has deferred its next token, so that the session waits for it.
    pub(in crate::session) deferred: bool,
}

/// Whether a ready link sends requests, or why it has paused them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) enum SendState {
    /// The query for ClickHouse Keeper's feature flags has to be sent.
    FeatureQueryDue,
    AwaitingFeatures,
    /// The server has throttled a `setWatches`, which has to be resent first, after a back-off.
    PausedForBackoff,
    Running,
}

/// A link that serves the session.
pub(in crate::session) struct Ready<T> {
    pub(in crate::session) id: LinkId,
    pub(in crate::session) server: Server,
    /// When the link became ready.
    pub(in crate::session) since: Instant,
    /// Requests that were sent and not answered yet, oldest first.
    pub(in crate::session) in_flight: VecDeque<Entry<T>>,
    /// Decides how many requests may be in flight.
    pub(in crate::session) window: Window,
    /// The indices in `Session::auths` of unanswered credentials. Their replies can overtake
    /// others.
    pub(in crate::session) auths: VecDeque<usize>,
    /// Watches that have to be set again.
    pub(in crate::session) replay: Option<Box<Replay>>,
    /// Watches that the server was too busy to set again.
    pub(in crate::session) throttled_replay: Option<Box<Throttled>>,
    /// Watches that the server was too busy to remove.
    pub(in crate::session) throttled_removals: Option<Box<ThrottledRemovals>>,
    /// The last transaction that the session had seen at the handshake. All watches are set again
    /// from there.
    pub(in crate::session) replay_zxid: Zxid,
    /// Whether to leave the link as soon as all requests are answered.
    pub(in crate::session) leaving: bool,
    /// Whether the session read nothing because the event queue was full. Then the server's silence
    /// proves nothing.
    pub(in crate::session) backpressured: bool,
    /// The number of bytes that the last `handle_input` left in the input buffer.
    pub(in crate::session) unparsed_len: usize,
    /// How many parts (of at least 16 KiB) of the incomplete frame have arrived. Each new part
    /// counts as a sign of life.
    pub(in crate::session) frame_parts: usize,
    /// A reply larger than `Limits::receive_frame_bytes`, which is being discarded.
    pub(in crate::session) skipping: Option<Box<Skipping>>,
    /// Memory for large replies.
    pub(in crate::session) buffer_pool: BufferPool,
    /// The operations that the server does not support, or seems not to support.
    pub(in crate::session) unsupported: OpSet,
    /// The operations that the server has refused as unknown on this link.
    pub(in crate::session) refused_ops: OpSet,
    /// Decides which requests may be in flight together.
    pub(in crate::session) gate: Gate,
    /// Whether reads may be *bundled*: combined into one `multiRead`.
    pub(in crate::session) bundles_reads: bool,
    /// Whether nothing more is sent until all that is in flight has been answered.
    pub(in crate::session) pause_until_drained: bool,
    pub(in crate::session) send_state: SendState,
    /// Whether the server has answered anything since the handshake.
    pub(in crate::session) has_replied: bool,
    /// The search for a writable server, while connected to a read-only one.
    pub(in crate::session) writable_search: Option<Box<Search>>,
    /// The search for a preferred server, while connected to another one.
    pub(in crate::session) preferred_search: Option<Box<Search>>,
}

impl<T> Ready<T> {
    pub(in crate::session) fn new(
        attempt: ConnectAttempt,
        outcome: Accepted,
        learnt: Capabilities,
        last_zxid: Zxid,
        now: Instant,
    ) -> Self {
        Self {
            id: attempt.id,
            server: attempt.server,
            since: now,
            in_flight: VecDeque::new(),
            window: Window::new(outcome.sent, now),
            auths: VecDeque::new(),
            replay: Some(Box::new(Replay::of_all())),
            throttled_replay: None,
            throttled_removals: None,
            replay_zxid: last_zxid,
            leaving: false,
            backpressured: false,
            unparsed_len: 0,
            frame_parts: 0,
            skipping: None,
            buffer_pool: BufferPool::default(),
            unsupported: learnt.unsupported,
            refused_ops: OpSet::EMPTY,
            // `unproven` operations may be unsupported, which only trying them shows. ClickHouse
            // Keeper lists its features instead.
            gate: Gate::new(if outcome.is_keeper_like { OpSet::EMPTY } else { learnt.unproven }),
            bundles_reads: true,
            pause_until_drained: false,
            send_state: if outcome.is_keeper_like { SendState::FeatureQueryDue } else { SendState::Running },
            has_replied: false,
            writable_search: outcome.read_only.then(|| Box::new(Search::for_writable(now))),
            preferred_search: None,
        }
    }

    pub(in crate::session) fn oldest(&self) -> Option<RequestId> {
        self.in_flight.front().map(|entry| entry.id)
    }

    /// Returns what the link has shown about its server.
    pub(in crate::session) fn learnt(&self) -> Capabilities {
        Capabilities { unsupported: self.unsupported, unproven: self.gate.unproven() }
    }

    pub(in crate::session) fn note_unsupported(&mut self, op: OpCode) {
        self.refused_ops = self.refused_ops.union(OpSet::same_release_or_later(op));
        self.unsupported = self.unsupported.union(self.refused_ops);
        self.gate.mark_unsupported(self.unsupported);
    }

    pub(in crate::session) fn is_draining(&self) -> bool {
        self.pause_until_drained && !self.in_flight.is_empty()
    }

    /// Returns the position of a caller's request in flight.
    pub(in crate::session) fn position(&self, request: RequestId) -> Option<usize> {
        let index = self.in_flight.partition_point(|entry| entry.id < request);
        // A request that was sent ahead of older ones (`is_prioritized`) repeats the id of the entry
        // before it, to keep the queue sorted. It is not the caller's request.
        self.in_flight.get(index).is_some_and(|entry| entry.id == request && !entry.is_prioritized).then_some(index)
    }

    /// Returns whether a bundle is in flight. If so, it may have caused the disconnect, so this
    /// marks all reads in flight to be resent one by one.
    pub(super) fn dissolve_bundles(&mut self) -> bool {
        let has_bundle = self.in_flight.iter().any(|entry| entry.starts_bundle());
        if has_bundle {
            self.in_flight.iter_mut().for_each(|entry| entry.never_bundle = true);
        }
        has_bundle
    }

    pub(in crate::session) fn has_unanswered(&self) -> bool {
        !self.in_flight.is_empty() || !self.auths.is_empty()
    }
}

impl<T> Phase<T> {
    pub(in crate::session) fn in_flight_mut(&mut self, request: RequestId) -> Option<&mut Entry<T>> {
        let Self::Ready(ready) = self else { return None };
        ready.position(request).and_then(|index| ready.in_flight.get_mut(index))
    }

    pub(in crate::session) fn link(&self) -> Option<(LinkId, &Server)> {
        match self {
            Self::Ready(ready) => Some((ready.id, &ready.server)),
            _ => self.attempt().map(|attempt| (attempt.id, &attempt.server)),
        }
    }

    // Cold, because the link is `Ready` in nearly every call.
    #[cold]
    pub(in crate::session) fn attempt(&self) -> Option<&ConnectAttempt> {
        match self {
            Self::Dialing(attempt)
            | Self::Handshake { attempt, .. }
            | Self::Sasl { attempt, .. }
            | Self::Auth { attempt, .. } => Some(attempt),
            Self::Offline { .. } | Self::Ready(_) | Self::Ended(_) => None,
        }
    }

    /// Returns the step that an unfinished link waits for, if it is known.
    pub(in crate::session) fn stage(&self) -> Option<Stage> {
        match self {
            Self::Dialing(attempt) => attempt.stage,
            Self::Handshake { .. } => Some(Stage::Handshake),
            Self::Sasl { .. } => Some(Stage::Sasl),
            Self::Auth { .. } => Some(Stage::Auth),
            Self::Offline { .. } | Self::Ready(_) | Self::Ended(_) => None,
        }
    }

    /// Returns when an unfinished link is given up.
    pub(in crate::session) fn connect_deadline(&self) -> Option<Instant> {
        let attempt = self.attempt()?;
        let has_answered = matches!(self, Self::Sasl { .. } | Self::Auth { .. });
        match attempt.address_deadline {
            Some(address_deadline) if !has_answered => Some(address_deadline.min(attempt.deadline)),
            _ => Some(attempt.deadline),
        }
    }

    /// Returns how many addresses the server's name has, or 0 until the TCP connection is open.
    pub(super) fn address_count(&self) -> usize {
        match self {
            Self::Dialing(attempt) if attempt.stage != Some(Stage::Tls) => 0,
            _ => self.attempt().map_or(0, |attempt| attempt.addresses),
        }
    }

    pub(in crate::session) fn is(&self, link: LinkId) -> bool {
        self.link().is_some_and(|(id, _)| id == link)
    }

    pub(in crate::session) fn name(&self) -> &'static str {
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
    ("Ended", "Offline"),
];

/// Checks that the diagram of the phases shows exactly the transitions in the code.
#[cfg(test)]
mod tests {
    use alloc::{
        collections::BTreeSet,
        format,
        string::{String, ToString},
    };

    use super::TRANSITIONS;

    const SOURCE: &str = include_str!("../../../docs/session-phases.dot");
    const PICTURE: &str = include_str!("../../../docs/session-phases.svg");

    #[test]
    fn every_step_is_an_edge_with_a_label_and_every_edge_is_a_step() {
        let edges: BTreeSet<_> = SOURCE.lines().filter_map(edge).collect();
        let steps: BTreeSet<_> = TRANSITIONS.iter().map(|(from, to)| (from.to_string(), to.to_string())).collect();
        assert_eq!(edges, steps);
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
        assert!(!PICTURE.contains("black"), "colours are those of the page");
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
