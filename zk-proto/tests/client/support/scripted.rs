//! [`ScriptedServer`], with which a test plays the server, and helpers to poll futures by hand.

use std::{
    cell::RefCell,
    collections::VecDeque,
    future::{Future, IntoFuture},
    pin::Pin,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

use bytes::Bytes;
use zk_proto::{
    Config, Instant, Machine, SessionId, Zxid,
    client::{Builder, Client, ClockedDriver, Driver, Runtime},
    code::{ErrorCode, EventType, OpCode},
    record::{ConnectRequest, ConnectResponse, GetDataResponse, ReplyHeader, RequestHeader, Stat},
    wire::{Decoder, Encoder, Jute},
};
use zk_testing::network::{Clock, Frame, Link};

pub(crate) use super::fake_io::TIMEOUT;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReceivedRequest {
    pub(crate) xid: i32,
    pub(crate) op: OpCode,
    /// The first string of the body, which is the path if there is one.
    pub(crate) path: String,
    pub(crate) body: Bytes,
}

impl ReceivedRequest {
    fn decode(frame: &Bytes) -> Self {
        let RequestHeader { xid, op } = Decoder::new(frame.clone()).get().unwrap();
        // The header has 8 bytes: the xid and the opcode.
        let body = frame.slice(8..);
        let path = Decoder::new(body.clone()).text().ok().flatten().map(String::from).unwrap_or_default();
        Self { xid, op, path, body }
    }
}

/// The server's end of one client's connection. It also runs that client's driver, in virtual time.
///
/// The test sees each request, and chooses its reply.
pub(crate) struct ScriptedServer {
    pub(crate) driver: ClockedDriver,
    pub(crate) now: Instant,
    /// What the client reads as the time. It catches up with `now` when the driver runs.
    clock: Clock,
    /// The waker of the driver's task.
    pub(crate) driver_wakes: Arc<WakeCounter>,
    link: Link,
    /// The connect request, while it is unanswered.
    pub(crate) handshake: Option<ConnectRequest>,
    /// The unanswered requests, oldest first.
    pub(crate) requests: VecDeque<ReceivedRequest>,
}

pub(crate) const SESSION: SessionId = SessionId(0x77);
pub(crate) const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn config() -> Config {
    Config::new("h1".parse().unwrap())
}

fn connect_response(session: SessionId, timeout: Duration) -> ConnectResponse {
    ConnectResponse {
        protocol_version: 0,
        timeout_ms: timeout.as_millis().try_into().unwrap(),
        session_id: session,
        passwd: vec![7; 16].into(),
        read_only: Some(false),
    }
}

impl ScriptedServer {
    /// Creates a client and its driver, which has not run yet.
    pub(crate) fn new() -> (Self, Client) {
        Self::with_builder(Builder::from_config(config()))
    }

    pub(crate) fn with_builder(builder: Builder) -> (Self, Client) {
        let random_seed = [7; 32];
        let (client, driver) = builder.build(random_seed);
        let clock = Clock::new(Instant::from_nanos(1));
        let server = Self {
            driver: clock.lend_to(driver),
            now: clock.get(),
            clock,
            driver_wakes: Arc::default(),
            link: Link::default(),
            handshake: None,
            requests: VecDeque::new(),
        };
        (server, client)
    }

    pub(crate) fn connected() -> (Self, Client) {
        Self::connected_with(Builder::from_config(config()))
    }

    pub(crate) fn connected_with(builder: Builder) -> (Self, Client) {
        let (mut server, client) = Self::with_builder(builder);
        server.connect(SESSION);
        (server, client)
    }

    /// Advances the time until the client dials, and grants it `session` with the timeout
    /// `TIMEOUT`.
    pub(crate) fn connect(&mut self, session: SessionId) {
        self.dial();
        self.accept_session(session, TIMEOUT);
    }

    /// Advances the time until the client dials, and stores its connect request in `handshake`.
    pub(crate) fn dial(&mut self) {
        // The bound turns a hang into a panic.
        for _ in 0..100 {
            self.run_until_idle();
            if self.handshake.is_some() {
                return;
            }
            self.now = self.now.max(self.driver.poll_timeout().expect("a reconnect is scheduled"));
        }
        panic!("the client sent no connect request within 100 timers");
    }

    /// Answers the connect request. A timeout of zero means that the session has expired.
    pub(crate) fn accept_session(&mut self, session: SessionId, timeout: Duration) {
        self.answer_handshake(connect_response(session, timeout));
    }

    /// Answers the connect request as a server without a quorum, with the timeout `TIMEOUT`.
    pub(crate) fn accept_read_only(&mut self, session: SessionId) {
        self.answer_handshake(ConnectResponse { read_only: Some(true), ..connect_response(session, TIMEOUT) });
    }

    fn answer_handshake(&mut self, response: ConnectResponse) {
        assert!(self.handshake.take().is_some(), "there was no connect request");
        self.link.connection.send(|out| out.put(&response));
        self.deliver();
        self.run_until_idle();
    }

    /// Runs the driver until it has no work left, and collects its requests. No time passes.
    pub(crate) fn run_until_idle(&mut self) {
        self.clock.set(self.now);
        for _ in 0..1000 {
            self.link.open_or_close_as_wanted(&mut self.driver, self.now);
            self.link.transmit(&mut self.driver, self.now);
            self.receive_requests();
            if self.driver.poll_timeout().is_some_and(|deadline| deadline <= self.now) {
                self.driver.handle_timeout(self.now);
                assert!(
                    self.driver.poll_timeout().is_none_or(|deadline| deadline > self.now),
                    "a timer is still due after `handle_timeout`"
                );
                continue;
            }
            let waker = Waker::from(self.driver_wakes.clone());
            if self.driver.poll_work(&mut Context::from_waker(&waker), self.now).is_pending() {
                // The poll may have changed which connection the driver wants.
                self.link.open_or_close_as_wanted(&mut self.driver, self.now);
                return;
            }
        }
        panic!("the driver never becomes idle");
    }

    /// Polls `future` once, asserts that it is pending, and drives the client.
    pub(crate) fn start<F: IntoFuture>(&mut self, future: F) -> ManualTask<F::IntoFuture> {
        let task = ManualTask::pending(future);
        self.run_until_idle();
        task
    }

    /// Makes a call, answers it with a record, and returns its result.
    pub(crate) fn call<F: IntoFuture>(&mut self, call: F, record: &impl Jute) -> F::Output {
        let mut task = self.start(call);
        self.answer(record);
        task.result()
    }

    fn receive_requests(&mut self) {
        while let Some(frame) = self.link.connection.receive() {
            match frame {
                Frame::Handshake(body) => self.handshake = Some(Decoder::new(body).get().unwrap()),
                Frame::Request(body) => self.requests.push_back(ReceivedRequest::decode(&body)),
            }
        }
    }

    /// Delivers everything that the server has sent, in one read.
    pub(crate) fn deliver(&mut self) {
        self.clock.set(self.now);
        self.link.deliver_all(&mut self.driver, self.now);
    }

    /// Answers the oldest request with a record, and runs the driver.
    pub(crate) fn answer(&mut self, record: &impl Jute) {
        let request = self.requests.pop_front().expect("there is a request to answer");
        self.write_reply(request.xid, ErrorCode::Ok, record);
        self.deliver();
        self.run_until_idle();
    }

    /// Answers the oldest request with an error.
    pub(crate) fn refuse(&mut self, error: ErrorCode) {
        let request = self.requests.pop_front().expect("there is a request to refuse");
        self.write_reply(request.xid, error, &EmptyRecord);
        self.deliver();
        self.run_until_idle();
    }

    /// Writes a reply, which the client gets at the next `deliver`. Every reply has the zxid 100.
    pub(crate) fn write_reply(&mut self, xid: i32, err: ErrorCode, record: &impl Jute) {
        self.link.connection.send(|out| {
            out.put(&ReplyHeader { xid, zxid: Zxid(100), err });
            out.put(record);
        });
    }

    /// Writes a watch event that is not delivered yet.
    pub(crate) fn write_event(&mut self, event_type: EventType, path: &str) {
        self.link.connection.send_event(event_type, path);
    }

    pub(crate) fn fire_watch(&mut self, event_type: EventType, path: &str) {
        self.write_event(event_type, path);
        self.deliver();
        self.run_until_idle();
    }

    /// Cuts the connection, and discards the unanswered requests.
    pub(crate) fn disconnect(&mut self) {
        self.requests.clear();
        self.link.cut(&mut self.driver, self.now);
    }

    /// Closes the connection, and resumes the session on a new one.
    pub(crate) fn reconnect(&mut self) {
        self.disconnect();
        self.connect(SESSION);
    }

    /// Closes the connection, and answers the next handshake with "session expired".
    pub(crate) fn expire(&mut self) {
        self.disconnect();
        self.dial();
        self.accept_session(SessionId(0), Duration::ZERO);
    }

    pub(crate) fn advance(&mut self, duration: Duration) {
        self.now = self.now + duration;
        self.run_until_idle();
    }

    pub(crate) fn pending_paths(&self) -> Vec<&str> {
        self.requests.iter().map(|request| request.path.as_str()).collect()
    }

    pub(crate) fn pending_ops(&self) -> Vec<OpCode> {
        self.requests.iter().map(|request| request.op).collect()
    }
}

/// A runtime that leaves the driver to the test.
#[derive(Clone, Default)]
pub(crate) struct ManualRuntime(Rc<RefCell<Option<Driver>>>);

impl ManualRuntime {
    pub(crate) fn take_driver(&self) -> Driver {
        self.0.take().expect("the client has been built")
    }
}

impl Runtime for ManualRuntime {
    fn seed(&self) -> [u8; 32] {
        [1; 32]
    }

    fn start(&self, driver: Driver) {
        *self.0.borrow_mut() = Some(driver);
    }
}

pub(crate) struct EmptyRecord;

impl Jute for EmptyRecord {
    const MIN_BYTES: usize = 0;

    fn encode(&self, _: &mut Encoder<'_>) {}

    fn decode(_: &mut Decoder) -> Result<Self, zk_proto::wire::DecodeError> {
        Ok(Self)
    }
}

pub(crate) fn data_reply(bytes: &'static str) -> GetDataResponse {
    GetDataResponse { data: Some(bytes.into()), stat: Stat::default() }
}

#[derive(Debug, Default)]
pub(crate) struct WakeCounter(AtomicUsize);

impl Wake for WakeCounter {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

impl WakeCounter {
    pub(crate) fn take_count(&self) -> usize {
        self.0.swap(0, Ordering::SeqCst)
    }
}

/// A future as a task of its own. The test polls it, and sees when it was woken. It advances only
/// when polled, so `assert!(call.is_pending())` is also a step: the call handles its replies and
/// queues its next requests, which `run_until_idle` then sends.
pub(crate) struct ManualTask<F: Future> {
    future: Pin<Box<F>>,
    pub(crate) wakes: Arc<WakeCounter>,
}

impl<F: Future> ManualTask<F> {
    pub(crate) fn new(future: impl IntoFuture<IntoFuture = F>) -> Self {
        Self { future: Box::pin(future.into_future()), wakes: Arc::default() }
    }

    /// Creates a task, polls it once, and asserts that it is pending.
    pub(crate) fn pending(future: impl IntoFuture<IntoFuture = F>) -> Self {
        let mut task = Self::new(future);
        assert!(task.is_pending(), "the task completed on its first poll");
        task
    }

    pub(crate) fn poll(&mut self) -> Poll<F::Output> {
        let waker = Waker::from(self.wakes.clone());
        self.future.as_mut().poll(&mut Context::from_waker(&waker))
    }

    /// Polls a task that must be complete and must have been woken.
    pub(crate) fn result(&mut self) -> F::Output {
        assert!(self.wakes.take_count() > 0, "the task was not woken");
        match self.poll() {
            Poll::Ready(output) => output,
            Poll::Pending => panic!("the task was woken, but is still pending"),
        }
    }

    /// Polls the task once, and returns whether it is still pending.
    pub(crate) fn is_pending(&mut self) -> bool {
        self.poll().is_pending()
    }
}

pub(crate) fn expect_ready<F: IntoFuture>(future: F) -> F::Output {
    match ManualTask::new(future).poll() {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("expected the future to be ready at its first poll"),
    }
}
