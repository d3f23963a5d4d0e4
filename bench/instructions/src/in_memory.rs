//! Cases that run whole calls through a `Session` or a `Client`, without a network. The replies are
//! encoded in advance; only their xids are filled in.
//!
//! The benchmark counts the CPU instructions of each case. Time stays at `Instant::ORIGIN`.

use std::{
    collections::VecDeque,
    future::Future,
    hint::black_box,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
};

use bytes::{Buf, BytesMut};
use zk_proto::{
    Config, ConnectString, Instant, LinkId, Machine, Session, Wants,
    client::{Builder, Client, ResponseFuture},
    request::{GetData, Request, SetData, Version},
    session::{Event, SubmitOptions},
};

use crate::codec::{DATA, PATH, connect_response, event, get_data_reply, set_data_reply};

/// A fixed seed, so that each run executes the same instructions.
pub(crate) const SEED: [u8; 32] = [7; 32];

/// The number of requests in flight.
const WINDOW: usize = 1000;

/// The position of the xid in a reply frame, after the length prefix.
const XID_RANGE: std::ops::Range<usize> = 4..8;

/// The xid with which replies are encoded. `Server` overwrites it.
const PLACEHOLDER_XID: i32 = 1;

pub(crate) fn session_one_by_one(iterations: usize) {
    session(iterations, 1, &GetData::new(PATH), &get_data_reply(PLACEHOLDER_XID));
}

pub(crate) fn session_batch(iterations: usize) {
    session(iterations, WINDOW, &GetData::new(PATH), &get_data_reply(PLACEHOLDER_XID));
}

pub(crate) fn session_writes(iterations: usize) {
    let request = SetData { path: PATH, data: (&DATA).into(), version: Version::Any };
    session(iterations, WINDOW, &request, &set_data_reply(PLACEHOLDER_XID));
}

/// Sets a watch and receives its event.
pub(crate) fn session_watches(iterations: usize) {
    let (mut session, link) = connected();
    let mut server = Server::new(&get_data_reply(PLACEHOLDER_XID));
    let mut input = BytesMut::new();
    let paths: Vec<String> = (0..WINDOW).map(|number| format!("/watched/{number:09}")).collect();
    for _ in 0..iterations.div_ceil(WINDOW) {
        for (number, path) in paths.iter().enumerate() {
            // `number` is the tag of both the request and its watch.
            let request = GetData::new(path);
            session
                .submit_watched(&request, number, number, SubmitOptions::default())
                .expect("the send queue has room");
        }
        server.exchange(&mut session, link, WINDOW, &mut input);
        paths.iter().for_each(|path| input.extend_from_slice(&event(path)));
        session.handle_input(link, &mut input, Instant::ORIGIN);
        let mut events = 0;
        while let Some(event) = session.poll_event() {
            events += usize::from(matches!(black_box(event), Event::Watch { .. }));
        }
        assert_eq!(events, WINDOW);
    }
}

/// Submits `request` in batches of `window`, and decodes each reply.
fn session<R: Request>(iterations: usize, window: usize, request: &R, reply: &[u8]) {
    let (mut session, link) = connected();
    let mut server = Server::new(reply);
    let mut input = BytesMut::new();
    for _ in 0..iterations.div_ceil(window) {
        for number in 0..window {
            session.submit(black_box(request), number, SubmitOptions::default()).expect("the send queue has room");
        }
        server.exchange(&mut session, link, window, &mut input);
        for number in 0..window {
            let Some(Event::Reply { tag, result: Ok(reply) }) = session.poll_event() else {
                panic!("expected a successful reply")
            };
            assert_eq!(tag, number);
            assert!(black_box(reply.decode::<R>()).is_ok(), "the reply failed to decode");
        }
    }
}

/// Returns settings that allow `WINDOW` requests in flight from the start, because `Server` answers
/// a whole batch at once. The session's flow control still runs, so its instructions are counted.
fn config() -> Config {
    let mut config = Config::from("server".parse::<ConnectString>().expect("the host name is valid"));
    config.limits.min_in_flight_requests = WINDOW;
    config
}

fn connected() -> (Session<usize>, LinkId) {
    let mut session = Session::new(config(), SEED);
    let link = handshake(&mut session);
    while session.poll_event().is_some() {}
    (session, link)
}

pub(crate) fn client_one_by_one(iterations: usize) {
    client(iterations, 1, &get_data_reply(PLACEHOLDER_XID), |client| client.get_data(PATH).send());
}

pub(crate) fn client_batch(iterations: usize) {
    client(iterations, WINDOW, &get_data_reply(PLACEHOLDER_XID), |client| client.get_data(PATH).send());
}

pub(crate) fn client_writes(iterations: usize) {
    client(iterations, WINDOW, &set_data_reply(PLACEHOLDER_XID), |client| client.set_data(PATH, &DATA).send());
}

/// Makes `call` in batches of `window`. Polls the futures and the driver by hand, without an
/// executor.
fn client<T>(iterations: usize, window: usize, reply: &[u8], call: impl Fn(&Client) -> ResponseFuture<T>) {
    struct NoopWaker;

    #[expect(clippy::manual_noop_waker, reason = "its clones must cost as much as those of a task")]
    impl Wake for NoopWaker {
        fn wake(self: Arc<Self>) {}
    }

    let (client, driver) = Builder::from_config(config()).build(SEED);
    let mut driver = driver.with_clock(|| Instant::ORIGIN);
    let link = handshake(&mut driver);
    let mut server = Server::new(reply);
    let mut input = BytesMut::new();
    let waker = Waker::from(Arc::new(NoopWaker));
    let cx = &mut Context::from_waker(&waker);
    let mut calls = VecDeque::with_capacity(window);
    for _ in 0..iterations.div_ceil(window) {
        for _ in 0..window {
            calls.push_back(call(black_box(&client)));
        }
        // A caller that awaits the batch in order polls only the first call before replies arrive.
        let first = calls.front_mut().expect("the window is not empty");
        assert!(Pin::new(first).poll(cx).is_pending(), "nothing was sent yet");
        server.exchange(&mut driver, link, window, &mut input);
        // Runs background work, as a real I/O loop does before it waits.
        while driver.poll_work(cx, Instant::ORIGIN).is_ready() {}
        for mut call in calls.drain(..) {
            let Poll::Ready(Ok(reply)) = Pin::new(&mut call).poll(cx) else { panic!("expected a successful reply") };
            black_box(reply);
        }
    }
}

/// Connects a new session, and returns the id of its connection.
pub(crate) fn handshake(machine: &mut impl Machine) -> LinkId {
    machine.handle_timeout(Instant::ORIGIN);
    let Wants::Link { id, .. } = machine.wants() else { panic!("a new session wants a link") };
    machine.handle_connected(id, Instant::ORIGIN);
    machine.poll_transmit(id, Instant::ORIGIN).expect("a connect request is queued");
    machine.handle_input(id, &mut BytesMut::from(&connect_response()[..]), Instant::ORIGIN);
    id
}

/// Replies to requests in order. Only the xids of the replies differ.
struct Server {
    replies: Vec<u8>,
    reply_bytes: usize,
    next_xid: i32,
}

impl Server {
    fn new(reply: &[u8]) -> Self {
        Self { replies: reply.repeat(WINDOW), reply_bytes: reply.len(), next_xid: 1 }
    }

    /// Discards what `machine` (a session or a driver) has to send, and feeds it `count` replies.
    fn exchange(&mut self, machine: &mut impl Machine, link: LinkId, count: usize, input: &mut BytesMut) {
        while let Some(sent) = machine.poll_transmit(link, Instant::ORIGIN) {
            assert!(black_box(sent).has_remaining());
        }
        for reply in self.replies.chunks_mut(self.reply_bytes).take(count) {
            reply[XID_RANGE].copy_from_slice(&self.next_xid.to_be_bytes());
            self.next_xid += 1;
        }
        input.extend_from_slice(&self.replies[..count * self.reply_bytes]);
        machine.handle_input(link, input, Instant::ORIGIN);
    }
}
