//! Records the frames of a connection in a run of `explore`, and injects the run's faults.
//!
//! A [`Tap`] sits between a [`Link`] and the server. It reports each frame to the run's
//! [`Recording`], which returns the fault that is planned for that frame, if any. `Fault` documents
//! what each fault imitates. Most faults *sever* the connection: the tap then drops the server's
//! frames, and the cluster closes the link.
//!
//! `explore` runs a test many times, with different faults. A *step* is an entry in the recording.
//! An `Injection` is a planned fault; with `is_after`, it begins after the request was applied.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::{Buf, Bytes, BytesMut};
use zk_proto::{
    Instant, SessionId,
    code::OpCode,
    record::{ConnectRequest, ConnectResponse, RequestHeader},
    wire::Decoder,
};

use super::link::{Link, Outage, Peer};
use crate::{
    server::{ConnectionId, Server},
    tokio::recording::{Fault, Injection, Recording, Situation, StepId},
};

/// The length field of a frame.
const LENGTH_BYTES: usize = 4;

/// Where the password begins in the frame of a connect request: after the protocol version (4
/// bytes), zxid (8), timeout (4), session id (8) and the password's length (4).
const PASSWORD_OFFSET: usize = LENGTH_BYTES + 28;

const EVENT_XID: i32 = -1;

/// How many requests are remembered to detect a polling loop.
const RECENT_REQUESTS: usize = 8;

/// How many session timeouts a client is isolated.
const ISOLATED_TIMEOUTS: u32 = 4;

/// The length of a pause or an outage, in session timeouts. Two are enough to expire the session:
/// expiry is at most a tick late, and a tick is at most half a timeout.
const PAUSED_TIMEOUTS: u32 = 2;

/// Within how many session timeouts a client has recovered from any fault.
const RECOVERY_TIMEOUTS: u32 = 6;

/// The fraction of the session timeout for which a slow server is silent. Clients disconnect at two
/// thirds.
const SLOW_FRACTION: f64 = 0.6;

/// A request that the server has not answered yet.
#[derive(Clone, Copy)]
struct PendingRequest {
    xid: i32,
    op: OpCode,
    step: StepId,
}

pub(super) struct Tap {
    recording: Arc<Recording>,
    pub(super) peer: Arc<Peer>,
    id: ConnectionId,
    /// The session that the client has asked for, once it has.
    requested_session: Option<SessionId>,
    requested_timeout_ms: i32,
    /// The session and its timeout, once the server has answered.
    granted: Option<(SessionId, Duration)>,
    /// The request whose reply comes next. The server answers each before it gets another.
    pending: Option<PendingRequest>,
    /// A request that `Fault::Slow` holds back, and when the server gets it.
    slow_request: Option<(Instant, BytesMut)>,
    /// The last requests, without their xids.
    recent: VecDeque<Bytes>,
    /// The beginning of the server's next frame.
    output: BytesMut,
    /// Whether a fault has ended the connection, so that the server's frames are lost.
    pub(super) is_severed: bool,
    /// When a newly injected `Fault::Outage` ends. The cluster takes this value, and disconnects
    /// the other clients.
    pub(super) outage_until: Option<Instant>,
}

impl Tap {
    pub(super) fn new(recording: Arc<Recording>, peer: Arc<Peer>, id: ConnectionId) -> Self {
        // Makes the client note its recipes' periodic `exists` requests, for `detect_periodic`.
        peer.idling.note_checks();
        Self {
            recording,
            peer,
            id,
            requested_session: None,
            requested_timeout_ms: 0,
            granted: None,
            pending: None,
            slow_request: None,
            recent: VecDeque::new(),
            output: BytesMut::new(),
            is_severed: false,
            outage_until: None,
        }
    }

    /// Returns when a slow request arrives. Later ones wait behind it.
    pub(super) fn slow_request_due(&self) -> Option<Instant> {
        self.slow_request.as_ref().map(|(due, _)| *due)
    }

    /// Passes the next frame of the client to the server, unless a fault prevents that. Returns
    /// whether there was one.
    pub(super) fn handle_input(&mut self, server: &mut Server, link: &mut Link, now: Instant) -> bool {
        if self.slow_request.is_some() {
            return self.release_slow_request(server, now);
        }
        let Some(mut frame) = take_frame(&mut link.input) else { return false };
        let request = Bytes::copy_from_slice(&frame[LENGTH_BYTES..]);
        let is_repeated = self.remember_request(&request);
        let fault = self.record_request(server, &mut frame, Decoder::new(request), is_repeated);
        let zxid_before = server.zxid();
        match fault {
            Some(injection) => self.inject_at_request(injection, frame, server, link, now),
            None => server.handle_input(self.id, &mut frame, now),
        }
        // `news` lists the changes to nodes since a zxid.
        let has_changed_nodes = server.news(zxid_before).next().is_some();
        let is_polling = is_repeated && !has_changed_nodes;
        link.repeated_requests = if is_polling { link.repeated_requests.saturating_add(1) } else { 0 };
        true
    }

    /// Passes the held-back request to the server if it is due. Returns whether it was.
    fn release_slow_request(&mut self, server: &mut Server, now: Instant) -> bool {
        let Some((_, mut frame)) = self.slow_request.take_if(|(due, _)| *due <= now) else { return false };
        if let Some(request) = self.pending {
            let arrival_step = self.recording.arrival(request.step);
            self.pending = arrival_step.map(|step| PendingRequest { step, ..request });
        }
        server.handle_input(self.id, &mut frame, now);
        true
    }

    /// Applies a fault, and then holds back, forwards or drops the request in `frame`.
    fn inject_at_request(
        &mut self,
        injection: Injection,
        mut frame: BytesMut,
        server: &mut Server,
        link: &mut Link,
        now: Instant,
    ) {
        let zxid_before = server.zxid();
        self.inject(injection, server, link, now);
        let delays_request = injection.fault == Fault::Slow && !injection.is_after;
        if delays_request {
            self.slow_request = Some((link.slow_until, frame));
        } else if injection.passes_request() {
            server.handle_input(self.id, &mut frame, now);
        }
        if let (Fault::LateCommit, Some((session, _))) = (injection.fault, self.granted) {
            // Hides the write that was just applied from its own session.
            server.fall_behind(session, zxid_before);
        }
    }

    /// Passes bytes of the server to the client, unless a fault prevents that. Returns when they
    /// arrive, if that is not now.
    pub(super) fn handle_output(
        &mut self,
        bytes: &[u8],
        server: &mut Server,
        link: &mut Link,
        delay: Duration,
        now: Instant,
    ) -> Option<Instant> {
        self.output.extend_from_slice(bytes);
        let mut forwarded = BytesMut::new();
        let mut last_arrival = None;
        while let Some(frame) = take_frame(&mut self.output) {
            let frame = frame.freeze();
            if let Some(injection) = self.record_output(server, frame.slice(LENGTH_BYTES..), now) {
                // The fault must not affect the frames before this one.
                last_arrival = last_arrival.max(link.send(forwarded.split().freeze(), delay, now));
                self.inject(injection, server, link, now);
            }
            if !self.is_severed {
                forwarded.extend_from_slice(&frame);
            }
        }
        last_arrival.max(link.send(forwarded.freeze(), delay, now))
    }

    /// Applies a fault. The arms that return early leave the connection open; all others sever it.
    fn inject(&mut self, injection: Injection, server: &mut Server, link: &mut Link, now: Instant) {
        if injection.fault == Fault::Outage {
            return self.begin_outage(server, now);
        }
        // `Fault::Outage` is the only fault that can be injected before a session is granted.
        let Some((session, timeout)) = self.granted else {
            return self.begin_outage(server, now);
        };
        let expired_at = now + timeout + server.options().tick_time;
        self.recording.heals_within(timeout * RECOVERY_TIMEOUTS);
        self.record_duration(
            injection.fault,
            timeout,
            server.options().tick_time,
            now.saturating_since(link.last_received),
        );
        let mut fault_state = self.peer.fault_state();
        match injection.fault {
            Fault::Paused => return self.peer.lifecycle.pause(timeout * PAUSED_TIMEOUTS),
            Fault::Throttled => {
                if let Some(request) = self.pending {
                    server.throttle_request(request.op);
                }
                return;
            }
            Fault::Slow => return link.slow_down(timeout.mul_f64(SLOW_FRACTION)),
            Fault::Lagging => {
                // `news` lists the changes that the client has not seen, newest first. The server
                // hides all of them, or with `is_after` only the newest.
                let last_seen = fault_state.last_seen_zxid;
                let second_newest = server.news(last_seen).nth(1).unwrap_or(last_seen);
                let visible_zxid = if injection.is_after { second_newest } else { last_seen };
                return server.fall_behind(session, visible_zxid);
            }
            Fault::Cut | Fault::Lost | Fault::LateCommit | Fault::Outage => {}
            Fault::Expired => fault_state.outage = Some(Outage { until: expired_at, is_silent: false }),
            Fault::Isolated => {
                fault_state.outage = Some(Outage { until: now + timeout * ISOLATED_TIMEOUTS, is_silent: true });
                link.is_silent = true;
            }
            Fault::Leftover => {
                fault_state.outage = Some(Outage { until: expired_at, is_silent: false });
                fault_state.leftover = Some(session);
                // Keeps the old session alive through the client's reconnect back-off.
                // `record_handshake` renews it once more when the client gets a new session.
                server.renew_session(session, expired_at + timeout);
            }
            Fault::Crashed => self.peer.lifecycle.end(),
        }
        self.is_severed = true;
    }

    /// Begins `Fault::Outage`, which lasts long enough to expire the session with the longest
    /// timeout.
    fn begin_outage(&mut self, server: &Server, now: Instant) {
        let requested = self.granted.is_none().then_some(self.requested_timeout_ms);
        let longest = server.sessions().iter().map(|session| session.timeout_ms).chain(requested).max();
        let timeout = Duration::from_millis(longest.and_then(|millis| u64::try_from(millis).ok()).unwrap_or(0));
        self.recording.heals_within(timeout * RECOVERY_TIMEOUTS);
        self.record_duration(Fault::Outage, timeout, server.options().tick_time, Duration::ZERO);
        self.outage_until = Some(now + timeout * PAUSED_TIMEOUTS);
        self.is_severed = true;
    }

    /// Records how long a fault lasts, and how long the client then needs to recover, for the
    /// advice in failure reports. `silence` is how long the client has received nothing.
    fn record_duration(&self, fault: Fault, timeout: Duration, tick: Duration, silence: Duration) {
        let (duration, recovery) = match fault {
            Fault::Slow => (timeout.mul_f64(SLOW_FRACTION).saturating_sub(silence), Duration::ZERO),
            // The former session of a crashed process keeps its nodes.
            Fault::Crashed => (timeout + tick, Duration::ZERO),
            Fault::Expired => (timeout + tick, timeout),
            Fault::Paused | Fault::Outage => (timeout * PAUSED_TIMEOUTS, timeout),
            // The client is cut off for one expiry period, and its old nodes stay for another.
            Fault::Leftover => ((timeout + tick) * 2, timeout),
            Fault::Isolated => (timeout * ISOLATED_TIMEOUTS, timeout),
            // These end at once, or as soon as the client syncs.
            Fault::Cut | Fault::Lost | Fault::Throttled | Fault::LateCommit | Fault::Lagging => return,
        };
        self.recording.add_lasting_fault(fault, duration, recovery);
    }

    /// Collects the facts that decide which faults apply to a frame.
    fn situation(&self, server: &Server, op: Option<OpCode>, is_repeated: bool) -> Situation {
        let is_write = op.is_some_and(OpCode::is_write);
        let is_read = !is_write && !matches!(op, None | Some(OpCode::Ping | OpCode::Sync));
        Situation {
            is_reliable: self.peer.is_reliable,
            is_in_process: self.peer.lifecycle.name.is_some(),
            is_closing: op == Some(OpCode::CloseSession),
            is_write,
            is_poll: is_repeated && !is_write,
            unseen_changes: if is_read {
                // `Fault::Lagging` only distinguishes none, one and several.
                server.news(self.peer.fault_state().last_seen_zxid).take(2).count()
            } else {
                0
            },
            has_ephemerals: self.granted.is_some_and(|(session, _)| server.has_ephemerals(session)),
        }
    }

    fn situation_without_request(&self, server: &Server) -> Situation {
        let is_repeated = false;
        self.situation(server, None, is_repeated)
    }

    /// Remembers a request. Returns whether it repeats a recent one, apart from its xid.
    fn remember_request(&mut self, request: &Bytes) -> bool {
        let request = request.slice(size_of::<i32>().min(request.len())..);
        let is_repeated = self.recent.contains(&request);
        self.recent.push_front(request);
        self.recent.truncate(RECENT_REQUESTS);
        is_repeated
    }

    /// Records a frame of the client, and returns the fault to inject there.
    fn record_request(
        &mut self,
        server: &Server,
        frame: &mut BytesMut,
        mut body: Decoder,
        is_repeated: bool,
    ) -> Option<Injection> {
        if self.granted.is_none() {
            let request = body.get::<ConnectRequest>().ok()?;
            self.requested_session = Some(request.session_id);
            self.requested_timeout_ms = request.timeout_ms;
            if self.requested_session == self.peer.fault_state().leftover {
                // `Fault::Leftover`: corrupt the password. The server then tells the client that
                // the session has expired, but keeps the session and its nodes.
                *frame.get_mut(PASSWORD_OFFSET)? ^= 1;
            }
            return self.recording.start(self.peer.number, self.situation_without_request(server));
        }
        let RequestHeader { xid, op } = body.get().ok()?;
        let op = if self.detect_periodic(xid, op, body.clone()) { OpCode::Ping } else { op };
        let situation = self.situation(server, Some(op), is_repeated);
        let recorded = self.recording.request(self.peer.number, situation, op, body);
        self.pending = match recorded {
            Some((step, _)) if op != OpCode::Ping => Some(PendingRequest { xid, op, step }),
            _ => None,
        };
        recorded.and_then(|(_, fault)| fault)
    }

    /// Returns whether the library sends this request on a timer: a lock holder's `sync`, or a
    /// recipe's periodic `exists`. For an `exists`, also removes the client's note of it.
    ///
    /// Such requests are recorded as heartbeats. They continue until the test ends, so a fault at
    /// the last one would leave the test no time to recover.
    fn detect_periodic(&self, xid: i32, op: OpCode, mut body: Decoder) -> bool {
        match op {
            OpCode::Sync => self.peer.idling.is_holders_sync(xid),
            OpCode::Exists => body.required_text().is_ok_and(|path| self.peer.idling.take_check(&path)),
            _ => false,
        }
    }

    /// Records a frame of the server, and returns the fault to inject there.
    fn record_output(&mut self, server: &mut Server, frame: Bytes, now: Instant) -> Option<Injection> {
        if self.granted.is_none() {
            self.record_handshake(server, frame, now);
            return None;
        }
        let xid = (&frame[..]).try_get_i32().ok()?;
        if !self.is_severed {
            self.peer.fault_state().last_seen_zxid = server.zxid();
        }
        if xid == EVENT_XID && !self.is_severed {
            return self.recording.event(self.peer.number, self.situation_without_request(server), Decoder::new(frame));
        }
        let PendingRequest { op, step, .. } = self.pending.take_if(|request| request.xid == xid)?;
        self.recording.reply(step, op, Decoder::new(frame), self.is_severed);
        None
    }

    fn record_handshake(&mut self, server: &mut Server, frame: Bytes, now: Instant) {
        let Ok(response) = Decoder::new(frame).get::<ConnectResponse>() else { return };
        let timeout = Duration::from_millis(u64::try_from(response.timeout_ms).unwrap_or(0));
        self.granted = Some((response.session_id, timeout));
        let outcome = match response.session_id {
            SessionId(0) => "the session has expired",
            session if Some(session) == self.requested_session => "the session continues",
            _ => {
                let mut fault_state = self.peer.fault_state();
                // Creating a session is a transaction, so the client cannot see an older state
                // afterwards.
                fault_state.last_seen_zxid = server.zxid();
                if let Some(former) = fault_state.leftover.take() {
                    server.renew_session(former, now);
                }
                "a new session"
            }
        };
        self.recording.handshake(self.peer.number, outcome);
    }
}

/// Removes the first frame with its length field, if it is complete.
fn take_frame(bytes: &mut BytesMut) -> Option<BytesMut> {
    let body_length = u32::from_be_bytes(*bytes.first_chunk()?);
    let length = LENGTH_BYTES.saturating_add(usize::try_from(body_length).ok()?);
    (bytes.len() >= length).then(|| bytes.split_to(length))
}
