//! The test harness, in which the test plays both the application and the server.
//!
//! It makes the same calls on two sessions with the same configuration and seed. The first gets its
//! input whole, and the second gets it byte by byte. All outputs must be equal. So each test also
//! shows that the size of the pieces does not matter, and that the same calls give the same
//! outputs. After each call of `handle_timeout`, the harness checks that the next deadline is in
//! the future.
//!
//! The *wanted* link is the one that `Session::wants` currently asks its driver to keep open.
//!
//! A submitted request stays queued until `flush`, `take_requests` or a similar call collects the
//! session's output. From then on, it counts as sent. `take_request`, `expect_request` and
//! `answer_next` assert that exactly one request was sent, so they also prove that any others were
//! held back.
//!
//! Unless a test sets others, the only server is `a:2181`, the session timeout is 30 s, and the
//! session has the id `0x5E55` and the password `session-password`.

use std::{collections::BTreeMap, fmt::Debug, thread, time::Duration};

use bytes::{Buf, Bytes, BytesMut};
use zk_proto::{
    Config, Instant, LinkId, Machine, Server, Servers, Session, Wants,
    code::{ErrorCode, OpCode},
    record::ConnectRequest,
    request::{GetData, Request, Watched},
    session::{Event, RequestId, State, SubmitError, SubmitOptions, WatchId},
    wire::{Decoder, split_frame},
};

use super::{Handshake, NANOSECOND, PING_XID, ReceivedRequest, data_body, reply};

/// The usual harness: requests are tagged with letters, and watches with words.
pub(crate) type Pair = Harness<char, &'static str>;
/// A step of a test.
pub(crate) type Action = fn(&mut Pair);
/// A harness for many requests and watches, which are numbered.
pub(crate) type NumberedPair = Harness<u32, u32>;

/// Two copies of a session, and the server's side of their links. `T` tags requests, and `W` tags
/// watches.
pub(crate) struct Harness<T, W> {
    /// Receives each delivery in one read.
    whole: Session<T, W>,
    /// Receives each delivery one byte at a time.
    bytewise: Session<T, W>,
    seed: u8,
    pub(crate) now: Instant,
    links: BTreeMap<LinkId, LinkBuffers>,
    /// The latest transaction id. `answer` and `refuse` increment it before they reply.
    pub(crate) zxid: i64,
}

/// The buffered bytes of one link, in both directions.
#[derive(Default)]
struct LinkBuffers {
    /// What `Harness::whole` has received and not consumed yet.
    whole_input: BytesMut,
    /// What `Harness::bytewise` has received and not consumed yet.
    bytewise_input: BytesMut,
    /// What the sessions have sent and the test has not read yet.
    sent: BytesMut,
}

impl<T: Clone + Debug, W: Clone + Debug> Harness<T, W> {
    /// Makes a session that was not driven yet.
    pub(crate) fn new(config: Config) -> Self {
        Self::seeded(config, 7)
    }

    pub(crate) fn seeded(config: Config, seed: u8) -> Self {
        Self {
            whole: Session::new(config.clone(), [seed; 32]),
            bytewise: Session::new(config, [seed; 32]),
            seed,
            now: Instant::ORIGIN,
            links: BTreeMap::new(),
            zxid: 100,
        }
    }

    /// Makes a connected session without pending events.
    pub(crate) fn connected() -> Self {
        Self::connected_with(default_config())
    }

    pub(crate) fn connected_with(config: Config) -> Self {
        let mut pair = Self::after_handshake(config, &Handshake::default());
        assert_eq!(pair.take_events(), ["Connected new"]);
        pair
    }

    /// Makes a session whose first connect request got this answer. Its events are still pending.
    pub(crate) fn after_handshake(config: Config, handshake: &Handshake) -> Self {
        let mut pair = Self::new(config);
        pair.connect(handshake);
        pair
    }

    // The application's side.

    /// Makes a call on both sessions, and asserts that their results and states are equal.
    pub(crate) fn with_session<R: Debug>(&mut self, call: impl Fn(&mut Session<T, W>) -> R) -> R {
        let left = call(&mut self.whole);
        let right = call(&mut self.bytewise);
        self.assert_same_state();
        self.assert_same_result(&left, &right);
        left
    }

    /// Returns one of the sessions, to read its state.
    pub(crate) fn session(&self) -> &Session<T, W> {
        &self.whole
    }

    pub(crate) fn submit(&mut self, request: &impl Request, tag: T) -> RequestId {
        self.submit_with(request, tag, SubmitOptions::default()).expect("the request is accepted")
    }

    pub(crate) fn submit_with(
        &mut self,
        request: &impl Request,
        tag: T,
        options: SubmitOptions,
    ) -> Result<RequestId, SubmitError<T>> {
        self.with_session(|session| session.submit(request, tag.clone(), options.clone()))
    }

    pub(crate) fn watch(&mut self, request: &impl Watched, tag: T, watch: W) -> WatchId {
        self.watch_with(request, tag, watch, SubmitOptions::default()).1
    }

    pub(crate) fn watch_with(
        &mut self,
        request: &impl Watched,
        tag: T,
        watch: W,
        options: SubmitOptions,
    ) -> (RequestId, WatchId) {
        let submit =
            |session: &mut Session<T, W>| session.submit_watched(request, tag.clone(), watch.clone(), options.clone());
        self.with_session(submit).expect("the request is accepted")
    }

    pub(crate) fn take_raw_events(&mut self) -> Vec<Event<T, W>> {
        let mut events = Vec::new();
        while let Some(event) = self.next_event() {
            events.push(event);
        }
        events
    }

    pub(crate) fn next_event(&mut self) -> Option<Event<T, W>> {
        self.with_session(Session::poll_event)
    }

    /// Fetches all events, each formatted by [`format_event`].
    pub(crate) fn take_events(&mut self) -> Vec<String> {
        self.take_raw_events().iter().map(format_event).collect()
    }

    pub(crate) fn assert_no_events(&mut self) {
        assert_eq!(self.take_events(), [""; 0]);
    }

    // Time.

    /// Lets time pass, and handles timeouts when they are due. Nothing is written or answered in
    /// the meantime.
    pub(crate) fn advance(&mut self, duration: Duration) {
        let end = self.now + duration;
        while let Some(at) = self.whole.poll_timeout().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            self.run_timers();
        }
        self.now = end;
        self.run_timers();
    }

    /// Advances the clock by `duration`, and asserts that no event occurs before all of it has
    /// passed.
    pub(crate) fn advance_expecting_no_early_event(&mut self, duration: Duration) {
        self.advance(duration - NANOSECOND);
        self.assert_no_events();
        self.advance(NANOSECOND);
    }

    /// Advances the clock without calling the session, as if the process were paused.
    pub(crate) fn advance_clock_only(&mut self, duration: Duration) {
        self.now = self.now + duration;
    }

    /// Lets time pass and answers every ping. Returns the other requests.
    pub(crate) fn advance_answering_pings(&mut self, duration: Duration) -> Vec<ReceivedRequest> {
        let end = self.now + duration;
        let mut requests = Vec::new();
        loop {
            for request in self.take_requests() {
                if request.op == OpCode::Ping { self.answer_ping() } else { requests.push(request) }
            }
            let Some(at) = self.whole.poll_timeout().filter(|at| *at <= end) else { break };
            self.now = self.now.max(at);
            self.run_timers();
        }
        self.now = end;
        self.run_timers();
        requests
    }

    /// Calls `handle_timeout` with the current time, as every iteration of an event loop does.
    pub(crate) fn run_timers(&mut self) {
        let now = self.now;
        self.with_session(|session| session.handle_timeout(now));
        if let Some(next) = self.whole.poll_timeout() {
            assert!(next > now, "the next deadline {next:?} is not after the current time {now:?}");
        }
    }

    // The network's and the server's side.

    /// Returns the link that the session wants.
    pub(crate) fn link(&self) -> Option<(LinkId, Server)> {
        match self.whole.wants() {
            Wants::Link { id, server } => Some((id, server)),
            Wants::Offline | Wants::Nothing(_) => None,
        }
    }

    pub(crate) fn link_id(&self) -> LinkId {
        self.link().expect("a link is wanted").0
    }

    /// Advances the clock from timer to timer until the session wants a link. Returns that link's
    /// server. A `disconnect` right after this makes the dial fail.
    pub(crate) fn wait_for_dial(&mut self) -> Server {
        loop {
            match self.link() {
                Some((_, server)) => return server,
                None => {
                    let due = self.whole.poll_timeout().expect("a reconnect is scheduled");
                    self.now = self.now.max(due);
                    self.run_timers();
                }
            }
        }
    }

    /// Opens the byte stream of the wanted link.
    pub(crate) fn open(&mut self) {
        self.open_link(self.link_id());
    }

    pub(crate) fn open_link(&mut self, link: LinkId) {
        let now = self.now;
        self.with_session(|session| session.handle_connected(link, now));
        self.run_timers();
    }

    /// Ends the wanted link, or lets it fail to open.
    pub(crate) fn disconnect(&mut self) {
        self.disconnect_link(self.link_id());
    }

    pub(crate) fn disconnect_link(&mut self, link: LinkId) {
        let now = self.now;
        self.with_session(|session| session.handle_disconnected(link, now));
        self.run_timers();
    }

    pub(crate) fn deliver(&mut self, bytes: &[u8]) {
        self.deliver_on(self.link_id(), bytes);
    }

    pub(crate) fn deliver_on(&mut self, link: LinkId, bytes: &[u8]) {
        let now = self.now;
        let buffers = self.links.entry(link).or_default();
        buffers.whole_input.extend_from_slice(bytes);
        self.whole.handle_input(link, &mut buffers.whole_input, now);
        // `chunks` yields nothing for an empty delivery. `bytewise` must still get a call, as
        // `whole` did, because it may consume frames that are left in its buffer.
        let pieces = if bytes.is_empty() { vec![bytes] } else { bytes.chunks(1).collect() };
        for piece in pieces {
            buffers.bytewise_input.extend_from_slice(piece);
            self.bytewise.handle_input(link, &mut buffers.bytewise_input, now);
        }
        self.assert_same_state();
        self.run_timers();
    }

    /// Returns how many received bytes the session has not taken.
    pub(crate) fn unread_bytes(&self) -> usize {
        self.links.get(&self.link_id()).map_or(0, |buffers| buffers.whole_input.len())
    }

    /// Moves the session's output for the wanted link into `LinkBuffers::sent`, where the test can
    /// still read it. From now on, the session counts those requests as sent.
    pub(crate) fn flush(&mut self) {
        if let Some((link, _)) = self.link() {
            while self.flush_one_transmit(link).is_some() {}
        }
    }

    /// As `flush`, but calls `poll_transmit` only once. Returns the number of bytes.
    pub(crate) fn flush_one_transmit(&mut self, link: LinkId) -> Option<usize> {
        let now = self.now;
        let written = self.with_session(|session| session.poll_transmit(link, now).map(bytes_of))?;
        self.links.entry(link).or_default().sent.extend_from_slice(&written);
        Some(written.len())
    }

    /// Flushes, and returns the next frame that the session has sent.
    pub(crate) fn next_frame(&mut self) -> Option<Bytes> {
        self.flush();
        let link = self.link()?.0;
        let sent = &mut self.links.entry(link).or_default().sent;
        split_frame(sent, usize::MAX).expect("the session must write valid frame lengths")
    }

    /// Flushes, and returns all requests that the test has not read yet.
    pub(crate) fn take_requests(&mut self) -> Vec<ReceivedRequest> {
        std::iter::from_fn(|| self.next_frame().map(ReceivedRequest::read)).collect()
    }

    /// As `take_requests`, but asserts that there is exactly one request.
    pub(crate) fn take_request(&mut self) -> ReceivedRequest {
        let mut requests = self.take_requests();
        assert_eq!(requests.len(), 1, "requests: {requests:?}");
        requests.remove(0)
    }

    /// Returns the only request, and asserts its operation.
    #[track_caller]
    pub(crate) fn expect_request(&mut self, op: OpCode) -> ReceivedRequest {
        let request = self.take_request();
        assert_eq!(request.op, op);
        request
    }

    /// Submits a read, and returns it as the server receives it.
    pub(crate) fn send_read(&mut self, path: &str, tag: T) -> ReceivedRequest {
        self.submit(&GetData::new(path), tag);
        self.take_request()
    }

    /// Submits a read, and answers it with an empty node.
    pub(crate) fn complete_read(&mut self, path: &str, tag: T) {
        let request = self.send_read(path, tag);
        self.answer(&request, &data_body(b""));
    }

    pub(crate) fn take_ops(&mut self) -> Vec<OpCode> {
        ops(&self.take_requests())
    }

    pub(crate) fn answer(&mut self, request: &ReceivedRequest, body: &[u8]) {
        self.zxid += 1;
        self.deliver(&reply(request.xid, self.zxid, ErrorCode::Ok, body));
    }

    pub(crate) fn refuse(&mut self, request: &ReceivedRequest, error: ErrorCode) {
        self.zxid += 1;
        self.deliver(&reply(request.xid, self.zxid, error, &[]));
    }

    /// Answers an operation that the server does not know, as ZooKeeper does before it closes the
    /// connection.
    pub(crate) fn refuse_as_unimplemented(&mut self, request: &ReceivedRequest) {
        let no_zxid = -1;
        self.deliver(&reply(request.xid, no_zxid, ErrorCode::Unimplemented, &[]));
    }

    pub(crate) fn answer_next(&mut self, body: &[u8]) {
        let request = self.take_request();
        self.answer(&request, body);
    }

    pub(crate) fn refuse_next(&mut self, error: ErrorCode) {
        let request = self.take_request();
        self.refuse(&request, error);
    }

    pub(crate) fn refuse_next_as_unimplemented(&mut self) {
        let request = self.take_request();
        self.refuse_as_unimplemented(&request);
    }

    pub(crate) fn answer_ping(&mut self) {
        self.deliver(&reply(PING_XID, self.zxid, ErrorCode::Ok, &[]));
    }

    /// Waits for a link and opens it. Returns the session's connect request.
    pub(crate) fn start_handshake(&mut self) -> ConnectRequest {
        if self.wait_for_dial().security == zk_proto::Security::Tls {
            let (link, now) = (self.link_id(), self.now);
            self.with_session(|session| session.handle_stage(link, zk_proto::Stage::Tls, now));
        }
        self.open();
        let frame = self.next_frame().expect("the session sends a connect request");
        let mut input = Decoder::new(frame);
        let request = input.get().expect("the first frame is a handshake");
        assert_eq!(input.remaining(), 0, "trailing bytes");
        assert_eq!(self.next_frame(), None, "a second frame before the response");
        request
    }

    /// Waits for a link, opens it, and answers the connect request.
    pub(crate) fn connect(&mut self, handshake: &Handshake) -> ConnectRequest {
        let request = self.start_handshake();
        self.deliver(&handshake.frame());
        request
    }

    /// Ends the link, advances the clock to the next dial, and resumes the session at the server
    /// that the session picks. Leaves the resulting events and requests for the test to take.
    /// Returns the session's connect request.
    pub(crate) fn reconnect(&mut self) -> ConnectRequest {
        self.disconnect();
        self.connect(&Handshake::default())
    }

    /// Lets the next dial fail, and completes the handshake of the one after it.
    pub(crate) fn connect_after_failed_dial(&mut self) {
        self.wait_for_dial();
        // The link is not open yet, so the disconnect in `reconnect` is a failed dial.
        self.reconnect();
    }

    /// Ends the link, and answers the next handshake with "session expired".
    pub(crate) fn expire(&mut self) {
        self.disconnect();
        self.connect(&Handshake::session_expired());
    }

    fn assert_same_state(&self) {
        let view = |session: &Session<T, W>| {
            (
                (session.wants(), session.wants_probe(), session.wants_input(), session.poll_timeout()),
                (session.has_output(), session.backlog_len(), session.in_flight_len(), session.watch_count()),
                (session.valid_until(), session.last_zxid(), session.id(), session.state().clone()),
            )
        };
        assert_eq!(view(&self.whole), view(&self.bytewise), "whole and bytewise input differ, seed {}", self.seed);
    }

    fn assert_same_result<R: Debug>(&self, left: &R, right: &R) {
        let left = format!("{left:?}");
        let right = format!("{right:?}");
        assert_eq!(left, right, "whole and bytewise input differ, seed {}", self.seed);
    }
}

impl<T, W> Drop for Harness<T, W> {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("seed {}, at {:?}", self.seed, self.now);
        }
    }
}

/// Returns a configuration for one server and a timeout of 30 s: a ping is due after 7.5 s, and a
/// silent server is given up after 20 s.
pub(crate) fn default_config() -> Config {
    let mut config = Config::new(servers("a"));
    config.session_timeout = Duration::from_secs(30);
    config
}

pub(crate) fn config_with(change: impl FnOnce(&mut Config)) -> Config {
    let mut config = default_config();
    change(&mut config);
    config
}

/// Returns a configuration without the adaptive window, for tests that send many requests before
/// they answer any.
pub(crate) fn without_adaptive_window() -> Config {
    config_with(|config| config.limits.min_in_flight_requests = usize::MAX)
}

/// Returns the options of a read that is sent again if its link is lost.
pub(crate) fn with_resend() -> SubmitOptions {
    SubmitOptions { resend: true, ..SubmitOptions::default() }
}

pub(crate) fn with_timeout(timeout: Duration) -> SubmitOptions {
    SubmitOptions { timeout: Some(timeout), ..SubmitOptions::default() }
}

pub(crate) fn ops(requests: &[ReceivedRequest]) -> Vec<OpCode> {
    requests.iter().map(|request| request.op).collect()
}

pub(crate) fn servers(list: &str) -> Servers {
    list.parse().expect("a list of servers")
}

pub(crate) fn bytes_of(mut buffer: impl Buf) -> Bytes {
    buffer.copy_to_bytes(buffer.remaining())
}

/// Formats an event: `a: Ok`, `a: Lost`, `w: NodeCreated /a`, `Connected resumed`,
/// `Suspended(Hangup)`. The result of a request and the event of a watch begin with their tag.
///
/// `Hangup` reports a connection that was closed, and `Left` one that the session has closed
/// itself. `TurnedAway` is a refused handshake, and `Unasked(xid)` a reply that matches no request.
fn format_event<T: Debug, W: Debug>(event: &Event<T, W>) -> String {
    match event {
        Event::Reply { tag, result: Ok(_) } => format!("{}: Ok", format_tag(tag)),
        Event::Reply { tag, result: Err(error) } => format!("{}: {error:?}", format_tag(tag)),
        Event::Watch { watch, event: Ok(event) } => format!("{}: {:?} {}", format_tag(watch), event.kind, event.path),
        Event::Watch { watch, event: Err(gap) } => format!("{}: {gap:?}", format_tag(watch)),
        Event::State(State::Connected { resumed, read_only, .. }) => {
            let which = if *resumed { "resumed" } else { "new" };
            let mode = if *read_only { " read-only" } else { "" };
            format!("Connected {which}{mode}")
        }
        Event::State(State::Suspended { cause, .. }) => format!("Suspended({cause:?})"),
        Event::State(state) => format!("{state:?}"),
        Event::LinkFailed { server, cause } => format!("LinkFailed {server} {cause:?}"),
        Event::Challenge { server, .. } => format!("Challenge {server}"),
        other => format!("{other:?}"),
    }
}

/// Returns a tag without quotation marks.
fn format_tag(tag: &impl Debug) -> String {
    format!("{tag:?}").trim_matches(['\'', '"']).to_owned()
}
