//! What was sent and heard on the connection that serves the session, and what that proves.

use alloc::collections::VecDeque;

use crate::{Instant, code::ErrorCode};

/// Which replies of a server prove that the session is alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) enum Proof {
    /// All of them.
    Replies,
    /// A follower of ClickHouse Keeper answers reads without telling its leader.
    PingsAndWrites,
    /// None until a `sync` or a write succeeds: the server has throttled a holder's `sync`, which
    /// it does without its leader.
    Throttled,
    /// None: the server is cut off from those that decide whether the session has expired.
    ReadOnly,
    /// All of them, and there is no leader: only this read-only server knows the session.
    Local,
}

/// What a server has answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) enum Message {
    Ping,
    Read,
    Sync,
    HoldersSync,
    Write,
}

#[derive(Debug)]
pub(in crate::session) struct Contact {
    pub(super) proof: Proof,
    /// Whether the session could go to another address.
    pub(super) can_move: bool,
    /// When bytes last arrived.
    pub(super) heard: Instant,
    /// When the incomplete frame started, or when its last part was complete.
    pub(super) frame_since: Option<Instant>,
    /// Until when the server may be silent because the driver was late with a heartbeat.
    pub(super) excused_until: Instant,
    /// When a message that keeps the session alive was last sent.
    pub(super) sent: Instant,
    /// When the server last had to ask its leader: for the handshake, or for a holder's `sync`.
    pub(super) leader_checked: Instant,
    pub(super) is_ping_due: bool,
    pub(super) is_sync_due: bool,
    /// When the unanswered pings were sent.
    pub(super) pings: VecDeque<Instant>,
}

impl Contact {
    pub(in crate::session) fn new(proof: Proof, handshake_sent: Instant, now: Instant) -> Self {
        Self {
            proof,
            can_move: true,
            heard: now,
            frame_since: None,
            excused_until: now,
            sent: handshake_sent,
            leader_checked: handshake_sent,
            is_ping_due: false,
            is_sync_due: false,
            pings: VecDeque::new(),
        }
    }

    /// Says whether the session could go to another address. By default, it could.
    pub(in crate::session) fn with_alternative(self, can_move: bool) -> Self {
        Self { can_move, ..self }
    }

    /// Returns when bytes last arrived.
    #[inline]
    pub(in crate::session) fn heard(&self) -> Instant {
        self.heard
    }

    #[inline]
    pub(in crate::session) fn is_in_frame(&self) -> bool {
        self.frame_since.is_some()
    }

    #[inline]
    pub(in crate::session) fn wants_ping(&self) -> bool {
        self.is_ping_due
    }

    #[inline]
    pub(in crate::session) fn wants_sync(&self) -> bool {
        self.is_sync_due
    }

    pub(in crate::session) fn request_ping(&mut self) {
        self.is_ping_due = true;
    }

    pub(in crate::session) fn request_sync(&mut self) {
        self.is_sync_due = true;
    }

    pub(in crate::session) fn handle_sync_sent(&mut self) {
        self.is_sync_due = false;
    }

    #[inline]
    pub(in crate::session) fn handle_bytes(&mut self, now: Instant) {
        self.heard = now;
    }

    /// Notes that an incomplete frame has begun, or that another part of it is complete.
    #[inline]
    pub(in crate::session) fn handle_frame_progress(&mut self, now: Instant) {
        self.frame_since = Some(now);
    }

    #[inline]
    pub(in crate::session) fn handle_frame_end(&mut self) {
        self.frame_since = None;
    }

    /// Counts the server's silence from now on, because the session has taken no input.
    pub(in crate::session) fn excuse_silence(&mut self, now: Instant) {
        self.heard = now;
        self.frame_since = self.frame_since.map(|_| now);
    }

    /// Returns whether no heartbeat and no frame is under way.
    #[cfg(feature = "test-hooks")]
    pub(in crate::session) fn is_idle(&self) -> bool {
        self.pings.is_empty() && !self.is_in_frame()
    }

    /// Counts the heartbeats from `next` to `until` as sent and answered. Returns their number, and
    /// when the last message was sent.
    #[cfg(feature = "test-hooks")]
    pub(in crate::session) fn skip_heartbeats(&mut self, next: Instant, until: Instant) -> (u64, Instant) {
        let interval = next.nanos_since(self.sent).max(1);
        let count = until.nanos_since(self.sent) / interval;
        if count > 0 {
            self.sent = self.sent.plus_nanos(count * interval);
            self.heard = self.heard.max(self.sent);
        }
        (count, self.sent)
    }

    /// Returns whether a heartbeat is due, and if so counts it as sent.
    pub(in crate::session) fn poll_ping(&mut self, now: Instant) -> bool {
        if self.is_ping_due {
            self.pings.push_back(now);
            self.sent = now;
        }
        core::mem::take(&mut self.is_ping_due)
    }

    /// Returns when the heartbeat was sent that a server has answered, if there is one.
    pub(in crate::session) fn handle_pong(&mut self) -> Option<Instant> {
        let sent = self.pings.pop_front();
        if self.pings.is_empty() {
            // Release the memory: a process may have a thousand sessions that only get heartbeats.
            self.pings = VecDeque::new();
        }
        sent
    }

    /// Notes that requests were sent. Where reads do not count, heartbeats keep a fixed interval.
    pub(in crate::session) fn handle_requests_sent(&mut self, now: Instant) {
        if self.proof != Proof::PingsAndWrites {
            self.sent = now;
        }
    }

    /// Returns whether a reply proves that the session was alive when its request was sent.
    #[inline]
    pub(super) fn handle_reply(&mut self, message: Message, error: ErrorCode) -> bool {
        match (self.proof, message, error) {
            (_, _, ErrorCode::SessionExpired | ErrorCode::SessionMoved) => false,
            (Proof::Replies, Message::HoldersSync, ErrorCode::ThrottledOp) => {
                self.proof = Proof::Throttled;
                // As any other reply before the first `sync` that a cut-off follower leaves open.
                true
            }
            (Proof::Throttled, Message::Sync | Message::HoldersSync | Message::Write, ErrorCode::Ok) => {
                self.proof = Proof::Replies;
                true
            }
            (Proof::Replies | Proof::Local, ..) | (Proof::PingsAndWrites, Message::Ping | Message::Write, _) => true,
            (Proof::PingsAndWrites | Proof::Throttled | Proof::ReadOnly, ..) => false,
        }
    }

    /// Returns when the last byte arrived, or an incomplete frame stopped making progress.
    pub(super) fn silent_since(&self) -> Instant {
        self.frame_since.map_or(self.heard, |since| since.min(self.heard))
    }
}
