//! The state of an established connection (a *link*). It is dropped when the connection ends.

use alloc::{boxed::Box, collections::VecDeque};

use super::{Accepted, ConnectAttempt};
use crate::{
    Instant, LinkId, Server, Zxid,
    code::OpCode,
    session::{
        link::probe::Search,
        requests::{
            capabilities::{Capabilities, OpSet, gate::Gate},
            entry::{Entry, RequestId},
            oversize::OversizeReply,
            window::Window,
        },
        watches::{
            removal::ThrottledRemovals,
            replay::{Replay, Throttled},
        },
    },
    wire::BufferPool,
};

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

pub(in crate::session) struct Ready<T> {
    pub(crate) id: LinkId,
    pub(crate) server: Server,
    /// When the link became ready.
    pub(crate) since: Instant,

    // Sending.
    /// Requests that were sent and not answered yet, oldest first.
    pub(crate) in_flight: VecDeque<Entry<T>>,
    /// Decides how many requests may be in flight.
    pub(crate) window: Window,
    /// Keeps writes from being in flight together with an operation that the server may not
    /// support. Such an operation can cause a disconnect.
    pub(crate) gate: Gate,
    /// The unanswered auth requests, as indices into `Session::auths`. They are not in `in_flight`,
    /// because their replies can arrive out of order.
    pub(crate) auths_in_flight: VecDeque<usize>,
    /// Whether reads may be *bundled*: combined into one `multiRead`.
    pub(crate) is_bundling_enabled: bool,
    pub(crate) send_state: SendState,
    /// Extends the pause of `PausedForBackoff` until `in_flight` is empty, because the server may
    /// throttle further `setWatches` in flight.
    pub(crate) pause_until_drained: bool,

    // Watches. To *replay* them is to send them in `setWatches` after a reconnect.
    /// Watches that have yet to be replayed.
    pub(crate) replay: Option<Box<Replay>>,
    /// The replay asks for the events after this zxid.
    pub(crate) replay_zxid: Zxid,
    /// Watches that the server was too busy to replay.
    pub(crate) throttled_replay: Option<Box<Throttled>>,
    /// Watches that the server was too busy to remove.
    pub(crate) throttled_removals: Option<Box<ThrottledRemovals>>,

    // Receiving.
    /// Whether the server has answered anything since the handshake.
    pub(crate) has_replied: bool,
    /// Whether the session read nothing because the event queue was full. Then the server's silence
    /// proves nothing.
    pub(crate) was_backpressured: bool,
    /// The number of bytes that the last `handle_input` left in the input buffer.
    pub(crate) unparsed_len: usize,
    /// A large frame must not time out while it arrives steadily. So it is counted in equal parts,
    /// and each new part restarts the timeout. This is the count at the last restart.
    pub(crate) parts_at_last_restart: usize,
    /// A reply larger than `Limits::receive_frame_bytes`, which is being discarded.
    pub(crate) skipping: Option<Box<OversizeReply>>,
    /// Memory for large replies.
    pub(crate) buffer_pool: BufferPool,

    // The server's capabilities.
    /// The operations that the server seems not to support, as learnt on this or earlier links.
    pub(crate) unsupported: OpSet,
    /// The subset of `unsupported` that is certain: the operations that the server has refused as
    /// unknown on this link, and all others from the same or a later ZooKeeper release.
    pub(crate) refused_ops: OpSet,

    // Moving to another server.
    /// Whether to leave the link as soon as all requests are answered.
    pub(crate) leaving: bool,
    /// The search for a writable server, while connected to a read-only one.
    pub(crate) writable_search: Option<Box<Search>>,
    /// The search for a preferred server, while connected to another one.
    pub(crate) preferred_search: Option<Box<Search>>,
}

impl<T> Ready<T> {
    pub(crate) fn new(
        attempt: ConnectAttempt,
        handshake: Accepted,
        learnt: Capabilities,
        replay_zxid: Zxid,
        now: Instant,
    ) -> Self {
        Self {
            id: attempt.id,
            server: attempt.server,
            since: now,
            in_flight: VecDeque::new(),
            window: Window::new(handshake.sent_at, now),
            auths_in_flight: VecDeque::new(),
            replay: Some(Box::new(Replay::of_all())),
            throttled_replay: None,
            throttled_removals: None,
            replay_zxid,
            leaving: false,
            was_backpressured: false,
            unparsed_len: 0,
            parts_at_last_restart: 0,
            skipping: None,
            buffer_pool: BufferPool::default(),
            unsupported: learnt.unsupported,
            refused_ops: OpSet::EMPTY,
            // With ZooKeeper, only trying an operation shows whether it is supported. Until then,
            // it is `unproven`. ClickHouse Keeper lists its features, so nothing is unproven there.
            gate: Gate::new(if handshake.is_keeper_like { OpSet::EMPTY } else { learnt.unproven }),
            is_bundling_enabled: true,
            pause_until_drained: false,
            send_state: if handshake.is_keeper_like { SendState::FeatureQueryDue } else { SendState::Running },
            has_replied: false,
            writable_search: handshake.read_only.then(|| Box::new(Search::for_writable(now))),
            preferred_search: None,
        }
    }

    pub(crate) fn oldest(&self) -> Option<RequestId> {
        self.in_flight.front().map(|entry| entry.id)
    }

    /// Returns what the link has shown about its server.
    pub(crate) fn learnt(&self) -> Capabilities {
        Capabilities { unsupported: self.unsupported, unproven: self.gate.unproven() }
    }

    pub(crate) fn note_unsupported(&mut self, op: OpCode) {
        self.refused_ops = self.refused_ops.union(OpSet::same_release_or_later(op));
        self.unsupported = self.unsupported.union(self.refused_ops);
        self.gate.mark_unsupported(self.unsupported);
    }

    /// Returns the index of a caller's request in `in_flight`.
    ///
    /// The binary search needs sorted ids. A prioritized request has jumped the send queue, so its
    /// entry repeats the preceding id to keep that order. Such an entry must never match.
    pub(crate) fn position(&self, request: RequestId) -> Option<usize> {
        let index = self.in_flight.partition_point(|entry| entry.id < request);
        let entry = self.in_flight.get(index)?;
        (entry.id == request && !entry.is_prioritized).then_some(index)
    }

    /// After a disconnect with a bundle in flight, marks all reads in flight to be resent
    /// individually: the bundle's size may have been the cause. Returns whether there was a bundle.
    pub(crate) fn dissolve_bundles(&mut self) -> bool {
        let has_bundle = self.in_flight.iter().any(|entry| entry.starts_bundle());
        if has_bundle {
            self.in_flight.iter_mut().for_each(|entry| entry.never_bundle = true);
        }
        has_bundle
    }

    pub(crate) fn has_unanswered(&self) -> bool {
        !self.in_flight.is_empty() || !self.auths_in_flight.is_empty()
    }
}
