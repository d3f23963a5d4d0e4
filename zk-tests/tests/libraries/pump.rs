//! Tests of the pump between a machine and non-blocking streams.

use std::{
    cell::RefCell,
    io::{self, ErrorKind, Read, Write},
    pin::pin,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

use bytes::{Buf, BytesMut};
use zk_proto::{
    Action, Config, ConnectString, Instant, LinkId, Links, Machine, Next, Pump, Session, Transmit, Wants,
    code::AddWatchMode,
    request::{AddWatch, Create2, GetData, SetData, Version},
    session::{DisconnectReason, End, Event, State, SubmitOptions},
};
use zk_testing::{
    Server,
    server::{ConnectionId, Options},
};

pub(crate) fn session(servers: &str) -> Session<u32> {
    Session::new(Config::from(servers.parse::<ConnectString>().unwrap()), [7; 32])
}

/// Returns how often the session was connected, and the data that its reads have returned.
fn reported(session: &mut Session<u32>) -> (u32, Vec<Vec<u8>>) {
    let mut connected = 0;
    let mut read = Vec::new();
    while let Some(event) = session.poll_event() {
        match event {
            Event::State(State::Connected { .. }) => connected += 1,
            Event::Reply { tag: 1, result } => {
                read.push(result.unwrap().decode::<GetData>().unwrap().data.unwrap().to_vec());
            }
            Event::Reply { result, .. } => assert!(result.is_ok()),
            _ => {}
        }
    }
    (connected, read)
}

#[test]
fn a_session_runs_over_streams_that_take_and_give_pieces_of_any_size() {
    let large = vec![b'x'; 20_000];
    for piece in [1, 7, 1000, usize::MAX] {
        for (connects_after, needs_flush) in [(0, false), (3, false), (0, true)] {
            let behaviour = StreamBehaviour { piece, connects_after, needs_flush, ..StreamBehaviour::default() };
            let place = Place::new();
            let mut session = session("zk1:2181");
            let mut pump = Pump::default();
            session.submit(&Create2::new("/large", &large), 0, SubmitOptions::default()).unwrap();
            session.submit(&GetData::new("/large"), 1, SubmitOptions::default()).unwrap();

            let (next, dials) = place.run(&mut session, &mut pump, behaviour);

            assert!(
                matches!(next, Next::Wait { timeout: Some(_), read: true, write: false }),
                "{behaviour:?}: {next:?}"
            );
            assert_eq!(dials, 1, "{behaviour:?}");
            let (connected, read) = reported(&mut session);
            assert_eq!(connected, 1, "{behaviour:?}");
            assert!(read == [large.clone()], "{behaviour:?}");

            session.close();
            let (next, _) = place.run(&mut session, &mut pump, behaviour);
            assert!(matches!(next, Next::End(End::Closed)), "{behaviour:?}: {next:?}");
            assert_eq!(pump.streams().count(), 0);
        }
    }
}

#[test]
fn a_slow_loop_with_input_in_every_turn_sends_requests_and_heartbeats() {
    const PASS: Duration = Duration::from_millis(50);
    const PASSES: u32 = 1_000;
    let behaviour = StreamBehaviour { blocks: false, ..StreamBehaviour::default() };
    let place = Place::new();
    let mut writer = session("zk1");
    let mut writers_pump = Pump::default();
    let mut watcher = session("zk1");
    let mut pump = Pump::default();
    let watch = AddWatch { path: "/", mode: AddWatchMode::Persistent };
    watcher.submit_watched(&watch, 0, Default::default(), SubmitOptions::default()).unwrap();
    place.run(&mut watcher, &mut pump, behaviour);
    assert_eq!(reported(&mut watcher).0, 1);
    watcher.submit(&GetData::new("/"), 1, SubmitOptions::default()).unwrap();

    let mut events = 0;
    let mut replied_in = None;
    for pass in 0..PASSES {
        place.pass(PASS);
        let write = SetData { path: "/", data: b"".into(), version: Version::Any };
        writer.submit(&write, 0, SubmitOptions::default()).unwrap();
        place.run(&mut writer, &mut writers_pump, behaviour);
        reported(&mut writer);

        assert!(matches!(pump.turn(&mut watcher, place.now()), Next::Work), "pass {pass}");
        while let Some(event) = watcher.poll_event() {
            match event {
                Event::Watch { .. } => events += 1,
                Event::Reply { result: Ok(_), .. } => replied_in = Some(pass),
                other => panic!("pass {pass}: {other:?}"),
            }
        }
    }

    assert_eq!((events, replied_in), (PASSES, Some(2)));
    assert!(watcher.valid_until().is_some_and(|until| until > place.now()));
}

/// Returns a connected session that has created `/large` of 1 MB and `/small` of 70 kB.
fn with_large_nodes(place: &Place) -> (Session<u32>, Pump<Stream>) {
    let mut session = session("zk1");
    let mut pump = Pump::default();
    for (path, size) in [("/large", 1_000_000), ("/small", 70_000)] {
        session.submit(&Create2::new(path, vec![0; size]), 0, SubmitOptions::default()).unwrap();
    }
    place.run(&mut session, &mut pump, StreamBehaviour { blocks: false, ..StreamBehaviour::default() });
    reported(&mut session);
    (session, pump)
}

#[test]
fn replies_that_arrive_during_a_pause_do_not_time_out() {
    let place = Place::new();
    let (mut session, mut pump) = with_large_nodes(&place);
    let options = SubmitOptions { timeout: Some(Duration::from_secs(2)), ..SubmitOptions::default() };
    for path in ["/large", "/small"] {
        session.submit(&GetData::new(path), 1, options.clone()).unwrap();
    }
    while session.in_flight_len() == 0 {
        pump.turn(&mut session, place.now());
    }

    place.pass(Duration::from_secs(3));
    place.run(&mut session, &mut pump, StreamBehaviour::default());

    assert_eq!(reported(&mut session).1.len(), 2);
}

#[test]
fn a_kept_value_does_not_pin_the_large_reply_before_it() {
    let place = Place::new();
    with_large_nodes(&place);
    let (client, mut driver) = zk_proto::client::Builder::new("zk1").unwrap().build([8; 32]);
    let mut pump = Pump::default();
    let mut kept = Vec::new();
    for _ in 0..15 {
        let _large = client.get_data("/large").send();
        let small = pin!(client.get_data("/small").send());
        place.run(&mut driver, &mut pump, StreamBehaviour { blocks: false, ..StreamBehaviour::default() });
        let Poll::Ready(read) = small.poll(&mut Context::from_waker(Waker::noop())) else { panic!("no reply") };
        kept.push(read.unwrap().0);
    }
    drop((client, driver, pump));

    let freed = -allocation_counter::measure(|| drop(kept)).bytes_current;

    assert!((15 * 70_000..4 * 15 * 70_000).contains(&freed), "{freed}");
}

#[test]
fn a_pump_calls_an_overridden_poll_action() {
    /// Only its `poll_action` says that it has ended.
    struct Ended;
    impl Machine for Ended {
        fn poll_action(&mut self, _: &mut Links, _: Instant) -> Action {
            Action::End(End::Closed)
        }
        fn handle_connected(&mut self, _: LinkId, _: Instant) {}
        fn handle_input(&mut self, _: LinkId, _: &mut BytesMut, _: Instant) {}
        fn handle_disconnected(&mut self, _: LinkId, _: Instant) {}
        fn handle_timeout(&mut self, _: Instant) {}
        fn wants(&self) -> Wants {
            Wants::Offline
        }
        fn wants_probe(&self) -> Option<(LinkId, zk_proto::Server)> {
            None
        }
        fn wants_input(&self) -> bool {
            true
        }
        fn poll_timeout(&self) -> Option<Instant> {
            None
        }
        fn poll_transmit(&mut self, _: LinkId, _: Instant) -> Option<Transmit> {
            None
        }
    }

    let next = Pump::<Stream>::default().turn(&mut Ended, Instant::ORIGIN);

    assert!(matches!(next, Next::End(End::Closed)), "{next:?}");
}

#[test]
fn a_stream_that_cannot_connect_is_told_in_its_own_words() {
    let place = Place::new();
    let mut session = session("zk1:2181");
    let behaviour = StreamBehaviour {
        connects_after: 2,
        refuses: Some(ErrorKind::ConnectionRefused),
        ..StreamBehaviour::default()
    };

    let (next, dials) = place.run(&mut session, &mut Pump::default(), behaviour);

    assert!(matches!(next, Next::Wait { timeout: Some(_), .. }), "{next:?}");
    assert!(dials >= 1);
    let Some(Event::LinkFailed { cause, .. }) = session.poll_event() else { panic!("it has failed") };
    assert_eq!(cause, DisconnectReason::Transport("connection refused".into()));
}

#[test]
fn a_loop_that_cannot_open_streams_gets_the_verdict_of_its_error() {
    for (servers, error, expected) in [
        ("127.0.0.1:2181", Some("Connection refused (os error 111)"), ("servers-down", true)),
        ("zk1", Some("Connection refused (os error 111)"), ("servers-down", true)),
        ("zk1", Some("failed to lookup address information: Name or service not known"), ("lookup-failed", true)),
        ("zk1", Some("connector: Connection refused (os error 111)"), ("connection-failed", true)),
        ("10.0.0.1,10.0.0.2", None, ("network-lost", true)),
        // The loop does not say whether it waits for a name server.
        ("zk1,zk2", None, ("network-lost", false)),
    ] {
        let place = Place::new();
        let mut session = session(servers);
        let mut pump = Pump::default();
        place.run(&mut session, &mut pump, StreamBehaviour::default());
        let (link, _) = pump.streams().next().unwrap();
        session.handle_disconnected(link, place.now());

        while place.now().saturating_since(Instant::ORIGIN) < Duration::from_secs(9) {
            match (pump.turn(&mut session, place.now()), error) {
                (Next::Dial { link, .. }, Some(error)) => session.handle_failure(link, &error, place.now()),
                (Next::Wait { timeout, .. }, _) => place.pass(timeout.unwrap()),
                _ => {}
            }
        }

        let report = session.last_loss().unwrap();
        assert_eq!((report.cause.name(), report.is_certain), expected, "{report:#}");
    }
}

#[test]
fn a_server_that_does_not_answer_is_left_in_time_and_its_late_stream_is_closed() {
    let place = Place::new();
    let mut session = session("zk1:2181,zk2:2181");
    let mut pump = Pump::default();
    let Next::Work = pump.turn(&mut session, place.now()) else { panic!("the session is due at once") };
    let Next::Dial { link, server: first, timeout } = pump.turn(&mut session, place.now()) else {
        panic!("a new session wants a link")
    };
    assert!(timeout < Duration::from_secs(15), "{timeout:?}");

    // A non-blocking loop need not give up the attempt.
    let Next::Wait { timeout: Some(wait), .. } = pump.turn(&mut session, place.now()) else { panic!("it waits") };
    assert!(wait <= timeout);
    place.pass(timeout);

    place.run_until_dialled(&mut session, &mut pump);
    assert_eq!(reported(&mut session).0, 1, "it is connected");
    assert!(session.server().is_some_and(|server| *server != first));

    pump.open(link, place.dial(StreamBehaviour::default()));
    place.run(&mut session, &mut pump, StreamBehaviour::default());

    assert!(pump.streams().all(|(open, _)| open != link));
    assert_eq!(pump.streams().count(), 1);
}

#[test]
fn a_driver_wakes_the_loop_for_requests_it_cannot_know_of_and_does_its_work() {
    #[derive(Default)]
    struct Count(AtomicU32);
    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, SeqCst);
        }
    }

    let place = Place::new();
    let woken = Arc::new(Count::default());
    let (client, mut driver) = zk_proto::client::Builder::new("zk1:2181").unwrap().build([7; 32]);
    let mut pump = Pump::new(woken.clone().into());
    place.run(&mut driver, &mut pump, StreamBehaviour::default());
    assert!(client.session_ticket().is_some(), "it is connected");
    let before = woken.0.load(SeqCst);

    let mut created = pin!(client.create("/a", b"").send());
    assert!(woken.0.load(SeqCst) > before, "the loop's wait has ended");
    place.run(&mut driver, &mut pump, StreamBehaviour::default());

    let outcome = created.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    assert!(matches!(outcome, Poll::Ready(Ok(_))), "{outcome:?}");
}

#[test]
fn only_a_driver_without_a_waker_shortens_the_wait() {
    fn wait(mut machine: impl Machine, mut pump: Pump<Stream>) -> Duration {
        match Place::new().run(&mut machine, &mut pump, StreamBehaviour::default()) {
            (Next::Wait { timeout: Some(timeout), .. }, _) => timeout,
            other => panic!("{other:?}"),
        }
    }
    let build = || zk_proto::client::Builder::new("zk1").unwrap().build([7; 32]);
    let (_first, polled) = build();
    let (_second, woken) = build();

    assert_eq!(wait(polled, Pump::default()), Duration::from_millis(10));
    assert!(wait(woken, Pump::new(Waker::noop().clone())) > Duration::from_secs(1));
    assert!(wait(session("zk1"), Pump::default()) > Duration::from_secs(1));
}

/// The server, shared by all streams to it.
#[derive(Clone)]
pub(crate) struct Place {
    server: Rc<RefCell<Server>>,
    now: Rc<RefCell<Instant>>,
}

/// The behaviour of a stream.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StreamBehaviour {
    /// How many calls fail because the stream is not connected yet.
    connects_after: u32,
    /// The error with which connecting fails.
    refuses: Option<ErrorKind>,
    /// The most bytes of one read or write.
    piece: usize,
    /// Whether written bytes stay in a buffer until they are flushed, as with TLS.
    needs_flush: bool,
    /// Whether about every other call would block.
    blocks: bool,
}

impl Default for StreamBehaviour {
    fn default() -> Self {
        Self { connects_after: 0, refuses: None, piece: usize::MAX, needs_flush: false, blocks: true }
    }
}

/// A stream to the server, which can be as awkward as a real socket.
pub(crate) struct Stream {
    place: Place,
    connection: ConnectionId,
    behaviour: StreamBehaviour,
    /// Decides which calls would block: about every other one, in an irregular order.
    chance: u32,
    unflushed: BytesMut,
    heard: BytesMut,
    to_client: BytesMut,
}

impl Place {
    pub(crate) fn new() -> Self {
        let server = Rc::new(RefCell::new(Server::new(Options::default(), 1)));
        Self { server, now: Rc::new(RefCell::new(Instant::ORIGIN)) }
    }

    pub(crate) fn now(&self) -> Instant {
        *self.now.borrow()
    }

    pub(crate) fn pass(&self, time: Duration) {
        let now = self.now() + time;
        *self.now.borrow_mut() = now;
        self.server.borrow_mut().handle_timeout(now);
    }

    /// As [`run`](Self::run), and lets time pass until a link was dialled.
    fn run_until_dialled<M: Machine>(&self, machine: &mut M, pump: &mut Pump<Stream>) {
        for _ in 0..10 {
            match self.run(machine, pump, StreamBehaviour::default()) {
                (Next::Wait { timeout: Some(timeout), .. }, 0) => self.pass(timeout),
                _ => return,
            }
        }
        panic!("no link is dialled");
    }

    pub(crate) fn dial(&self, behaviour: StreamBehaviour) -> Stream {
        let connection = self.server.borrow_mut().connect(([127, 0, 0, 1], 50_000).into(), self.now());
        Stream {
            place: self.clone(),
            connection,
            behaviour,
            chance: 1,
            unflushed: BytesMut::new(),
            heard: BytesMut::new(),
            to_client: BytesMut::new(),
        }
    }

    /// Takes turns until the machine wants to wait. Returns the last answer and the number of
    /// dials.
    fn run<M: Machine>(&self, machine: &mut M, pump: &mut Pump<Stream>, behaviour: StreamBehaviour) -> (Next, u32) {
        let mut dials = 0;
        let mut waits = 0;
        loop {
            match pump.turn(machine, self.now()) {
                Next::Work => waits = 0,
                Next::Dial { link, .. } => {
                    dials += 1;
                    pump.open(link, self.dial(behaviour));
                }
                // A stream that would have blocked is ready the next time.
                Next::Wait { write: true, .. } => {}
                Next::Wait { .. } if waits < 30 => waits += 1,
                next => return (next, dials),
            }
        }
    }
}

impl Stream {
    /// Returns an error if this call has to fail or block.
    fn check(&mut self) -> io::Result<()> {
        if self.behaviour.connects_after > 0 {
            self.behaviour.connects_after -= 1;
            return Err(ErrorKind::NotConnected.into());
        }
        if let Some(refused) = self.behaviour.refuses {
            return Err(refused.into());
        }
        self.chance = self.chance.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        if !self.behaviour.blocks || self.chance >> 31 == 0 { Ok(()) } else { Err(ErrorKind::WouldBlock.into()) }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.check()?;
        let mut server = self.place.server.borrow_mut();
        server.handle_input(self.connection, &mut self.heard, self.place.now());
        while let Some(bytes) = server.poll_transmit(self.connection) {
            self.to_client.extend_from_slice(&bytes);
        }
        if self.to_client.is_empty() {
            return if server.wants_close(self.connection) { Ok(0) } else { Err(ErrorKind::WouldBlock.into()) };
        }
        let count = self.to_client.len().min(buffer.len()).min(self.behaviour.piece);
        self.to_client.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.check()?;
        let count = bytes.len().min(self.behaviour.piece);
        let buffer = if self.behaviour.needs_flush { &mut self.unflushed } else { &mut self.heard };
        buffer.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        while !self.unflushed.is_empty() {
            self.check()?;
            let count = self.unflushed.len().min(self.behaviour.piece);
            self.heard.extend_from_slice(&self.unflushed.split_to(count));
        }
        Ok(())
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.place.server.borrow_mut().handle_disconnected(self.connection);
    }
}
