//! Tests of [`Pump`].
//!
//! A *turn* is one call of `Pump::turn`. It returns `Next::Work` as soon as the loop has something
//! to handle, such as events from new input. The loop must then take another turn.

use std::{
    assert_matches,
    io::ErrorKind,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

use bytes::BytesMut;
use zk_proto::{
    Action, Config, Instant, LinkId, Links, Machine, Next, Pump, Session, Transmit, Wants,
    code::{AddWatchMode, CreateMode},
    request::{AddWatch, Create2, GetData, SetData, Version},
    session::{DisconnectReason, End, Event, State, SubmitOptions},
};

use crate::virtual_server::{RunOutcome, Stream, StreamBehaviour, VirtualServer, session};

/// The tag of the requests whose data [`drain_events`] collects.
const READ_TAG: u32 = 1;
/// The tag of all other requests.
const OTHER_TAG: u32 = 0;

/// An arbitrary seed for a client's random choices.
const SEED: [u8; 32] = [7; 32];

/// The data sizes of the nodes `/large` and `/small` that [`create_large_and_small_node`] creates.
/// Even `/small` exceeds 64 KiB, the size from which a value may stay a slice of the receive buffer
/// instead of being copied.
const LARGE_BYTES: usize = 1_000_000;
const SMALL_BYTES: usize = 70_000;

struct Events {
    /// How often the session has connected.
    connects: u32,
    /// The data of each reply with [`READ_TAG`].
    reads: Vec<Vec<u8>>,
}

/// Takes all of the session's events. Panics if a request has failed.
fn drain_events(session: &mut Session<u32>) -> Events {
    let mut connects = 0;
    let mut reads = Vec::new();
    while let Some(event) = session.poll_event() {
        match event {
            Event::State(State::Connected { .. }) => connects += 1,
            Event::Reply { tag: READ_TAG, result } => {
                reads.push(result.unwrap().decode::<GetData>().unwrap().data.unwrap().to_vec());
            }
            Event::Reply { result, .. } => assert!(result.is_ok()),
            _ => {}
        }
    }
    Events { connects, reads }
}

#[test]
fn a_session_works_with_reads_and_writes_of_any_size() {
    let large = vec![b'x'; 20_000];
    for chunk_size in [1, 7, 1000, usize::MAX] {
        let plain = StreamBehaviour { chunk_size, ..StreamBehaviour::default() };
        let slow_to_connect = StreamBehaviour { calls_until_connected: 3, ..plain };
        let buffered = StreamBehaviour { needs_flush: true, ..plain };
        for behaviour in [plain, slow_to_connect, buffered] {
            let server = VirtualServer::new();
            let mut session = session("zk1:2181");
            let mut pump = Pump::default();
            session.submit(&Create2::new("/large", &large), OTHER_TAG, SubmitOptions::default()).unwrap();
            session.submit(&GetData::new("/large"), READ_TAG, SubmitOptions::default()).unwrap();

            let RunOutcome { next, dials } = server.run_until_idle(&mut session, &mut pump, behaviour);

            assert_matches!(next, Next::Wait { timeout: Some(_), read: true, write: false }, "{behaviour:?}: {next:?}");
            assert_eq!(dials, 1, "{behaviour:?}");
            let Events { connects, reads } = drain_events(&mut session);
            assert_eq!(connects, 1, "{behaviour:?}");
            // `assert_eq!` would print all 20,000 bytes.
            assert!(reads == [large.clone()], "{behaviour:?}");

            session.close();
            let RunOutcome { next, .. } = server.run_until_idle(&mut session, &mut pump, behaviour);
            assert_matches!(next, Next::End(End::Closed), "{behaviour:?}: {next:?}");
            assert_eq!(pump.streams().count(), 0);
        }
    }
}

/// The watcher's loop takes only one turn in each iteration ("pass"), and finds a new watch event
/// every time. That steady input must not starve its writes or its timers.
#[test]
fn a_slow_loop_with_input_in_every_turn_sends_requests_and_heartbeats() {
    const PASS_TIME: Duration = Duration::from_millis(50);
    const PASSES: u32 = 1_000;
    let behaviour = StreamBehaviour { blocks_at_random: false, ..StreamBehaviour::default() };
    let server = VirtualServer::new();
    let mut writer = session("zk1");
    let mut writers_pump = Pump::default();
    let mut watcher = session("zk1");
    let mut pump = Pump::default();
    let watch = AddWatch { path: "/", mode: AddWatchMode::Persistent };
    watcher.submit_watched(&watch, OTHER_TAG, Default::default(), SubmitOptions::default()).unwrap();
    server.run_until_idle(&mut watcher, &mut pump, behaviour);
    assert_eq!(drain_events(&mut watcher).connects, 1);
    watcher.submit(&GetData::new("/"), READ_TAG, SubmitOptions::default()).unwrap();

    let mut watch_events = 0;
    let mut reply_pass = None;
    for pass in 0..PASSES {
        server.advance(PASS_TIME);
        let write = SetData { path: "/", data: b"".into(), version: Version::Any };
        writer.submit(&write, OTHER_TAG, SubmitOptions::default()).unwrap();
        server.run_until_idle(&mut writer, &mut writers_pump, behaviour);
        drain_events(&mut writer);

        assert_matches!(pump.turn(&mut watcher, server.now()), Next::Work, "pass {pass}");
        while let Some(event) = watcher.poll_event() {
            match event {
                Event::Watch { .. } => watch_events += 1,
                Event::Reply { result: Ok(_), .. } => reply_pass = Some(pass),
                other => panic!("pass {pass}: {other:?}"),
            }
        }
    }

    assert_eq!(watch_events, PASSES);
    // Pass 0 returns right after its input, pass 1 writes the `GetData`, and pass 2 reads the
    // reply.
    assert_eq!(reply_pass, Some(2));
    // The passes took 50 s, more than the session timeout, so heartbeats have kept the session
    // valid.
    assert!(watcher.valid_until().is_some_and(|until| until > server.now()));
}

/// Creates `/large` and `/small`. Returns the session that did so, still connected, and its pump.
fn create_large_and_small_node(server: &VirtualServer) -> (Session<u32>, Pump<Stream>) {
    let mut session = session("zk1");
    let mut pump = Pump::default();
    for (path, size) in [("/large", LARGE_BYTES), ("/small", SMALL_BYTES)] {
        session.submit(&Create2::new(path, vec![0; size]), OTHER_TAG, SubmitOptions::default()).unwrap();
    }
    server.run_until_idle(
        &mut session,
        &mut pump,
        StreamBehaviour { blocks_at_random: false, ..StreamBehaviour::default() },
    );
    drain_events(&mut session);
    (session, pump)
}

#[test]
fn replies_that_arrive_during_a_pause_do_not_time_out() {
    let server = VirtualServer::new();
    let (mut session, mut pump) = create_large_and_small_node(&server);
    let options = SubmitOptions { timeout: Some(Duration::from_secs(2)), ..SubmitOptions::default() };
    for path in ["/large", "/small"] {
        session.submit(&GetData::new(path), READ_TAG, options.clone()).unwrap();
    }
    // Send the requests, but do not read their replies yet.
    while session.in_flight_len() == 0 {
        pump.turn(&mut session, server.now());
    }

    // The loop pauses for longer than the request timeout.
    server.advance(Duration::from_secs(3));
    server.run_until_idle(&mut session, &mut pump, StreamBehaviour::default());

    assert_eq!(drain_events(&mut session).reads.len(), 2);
}

/// A reply's data can share the allocation of the receive buffer. A caller that keeps the data of
/// `/small` must not thereby keep the megabyte of `/large` allocated.
#[test]
fn a_kept_value_does_not_pin_the_large_reply_before_it() {
    const ROUNDS: usize = 15;
    let server = VirtualServer::new();
    create_large_and_small_node(&server);
    let (client, driver) = zk_proto::client::Builder::new("zk1").unwrap().build([8; 32]);
    let mut driver = driver.with_clock(server.clock());
    let mut pump = Pump::default();
    let mut kept = Vec::new();
    for _ in 0..ROUNDS {
        let _large = client.get_data("/large").send();
        let small = pin!(client.get_data("/small").send());
        server.run_until_idle(
            &mut driver,
            &mut pump,
            StreamBehaviour { blocks_at_random: false, ..StreamBehaviour::default() },
        );
        let Poll::Ready(read) = small.poll(&mut Context::from_waker(Waker::noop())) else { panic!("no reply") };
        kept.push(read.unwrap().0);
    }
    drop((client, driver, pump));

    // `bytes_current` is the net change of allocated memory, so it is negative here.
    let freed = -allocation_counter::measure(|| drop(kept)).bytes_current;

    // A factor of 4 leaves room for spare buffer capacity. Values that pinned the large replies
    // would free over 14 times their own size (`LARGE_BYTES / SMALL_BYTES`).
    let kept_bytes = i64::try_from(ROUNDS * SMALL_BYTES).unwrap();
    assert!((kept_bytes..4 * kept_bytes).contains(&freed), "{freed}");
}

#[test]
fn a_pump_does_not_wait_after_a_request_has_failed_without_being_sent() {
    let server = VirtualServer::new();
    let mut config = Config::new("zk1".parse().unwrap());
    config.compatible_with_3_4 = true;
    let mut session = Session::<u32>::new(config, SEED);
    let mut pump = Pump::default();
    server.run_until_idle(&mut session, &mut pump, StreamBehaviour::default());
    drain_events(&mut session);
    let container = Create2::new("/a", b"").mode(CreateMode::Container);
    session.submit(&container, OTHER_TAG, SubmitOptions::default()).unwrap();

    assert_matches!(pump.turn(&mut session, server.now()), Next::Work);

    assert_matches!(session.poll_event(), Some(Event::Reply { result: Err(_), .. }));
    assert_matches!(pump.turn(&mut session, server.now()), Next::Wait { .. });
}

#[test]
fn a_pump_calls_an_overridden_poll_action() {
    /// A machine that reports its end only through `poll_action`. A pump that asked `wants` instead
    /// would see `Offline`, and wait.
    struct Ended;
    impl Machine for Ended {
        fn poll_work(&mut self, _: &mut Context<'_>, _: Instant) -> Poll<()> {
            Poll::Pending
        }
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

    assert_matches!(next, Next::End(End::Closed));
}

#[test]
fn a_failed_connect_reports_the_error_of_the_stream() {
    let server = VirtualServer::new();
    let mut session = session("zk1:2181");
    let behaviour = StreamBehaviour {
        calls_until_connected: 2,
        connect_error: Some(ErrorKind::ConnectionRefused),
        ..StreamBehaviour::default()
    };

    let RunOutcome { next, dials } = server.run_until_idle(&mut session, &mut Pump::default(), behaviour);

    assert_matches!(next, Next::Wait { timeout: Some(_), .. });
    assert!(dials >= 1);
    let Some(Event::LinkFailed { cause, .. }) = session.poll_event() else { panic!("expected LinkFailed") };
    assert_eq!(cause, DisconnectReason::Transport("connection refused".into()));
}

/// Connects and disconnects a session. Each later dial fails with `dial_error`, or else hangs.
fn session_after_outage(servers: &str, dial_error: Option<&'static str>) -> Session<u32> {
    let server = VirtualServer::new();
    let mut session = session(servers);
    let mut pump = Pump::default();
    server.run_until_idle(&mut session, &mut pump, StreamBehaviour::default());
    let (link, _) = pump.streams().next().unwrap();
    session.handle_disconnected(link, server.now());

    // Let the session redial for long enough to diagnose the outage.
    while server.now().saturating_since(Instant::ORIGIN) < Duration::from_secs(9) {
        match (pump.turn(&mut session, server.now()), dial_error) {
            (Next::Dial { link, .. }, Some(error)) => session.handle_failure(link, &error, server.now()),
            (Next::Wait { timeout, .. }, _) => server.advance(timeout.unwrap()),
            _ => {}
        }
    }
    session
}

#[test]
fn the_loss_report_classifies_the_dial_error() {
    struct Case {
        servers: &'static str,
        /// The error of every dial, or `None` if dials hang without a result.
        dial_error: Option<&'static str>,
        /// The cause that the report must name.
        cause: &'static str,
        /// Whether the report must state that cause as a fact rather than as a guess.
        is_certain: bool,
    }
    for Case { servers, dial_error, cause, is_certain } in [
        Case {
            servers: "127.0.0.1:2181",
            dial_error: Some("Connection refused (os error 111)"),
            cause: "servers-down",
            is_certain: true,
        },
        Case {
            servers: "zk1",
            dial_error: Some("Connection refused (os error 111)"),
            cause: "servers-down",
            is_certain: true,
        },
        Case {
            servers: "zk1",
            dial_error: Some("failed to lookup address information: Name or service not known"),
            cause: "lookup-failed",
            is_certain: true,
        },
        Case {
            servers: "zk1",
            // With a custom connector, a proxy may have refused, so the servers need not be down.
            dial_error: Some("connector: Connection refused (os error 111)"),
            cause: "connection-failed",
            is_certain: true,
        },
        Case { servers: "10.0.0.1,10.0.0.2", dial_error: None, cause: "network-lost", is_certain: true },
        // With host names, either the DNS lookup or the connect may hang. A pump does not tell the
        // session which, so the cause is uncertain.
        Case { servers: "zk1,zk2", dial_error: None, cause: "network-lost", is_certain: false },
    ] {
        let session = session_after_outage(servers, dial_error);

        let report = session.last_loss().unwrap();
        assert_eq!(report.cause.name(), cause, "{servers}, {dial_error:?}: {report:#}");
        assert_eq!(report.is_certain, is_certain, "{servers}, {dial_error:?}: {report:#}");
    }
}

#[test]
fn a_hanging_dial_times_out_and_its_late_stream_is_closed() {
    let server = VirtualServer::new();
    let mut session = session("zk1:2181,zk2:2181");
    let mut pump = Pump::default();
    // A new session's timer is due at once. The first turn handles it, and the second asks to dial.
    let Next::Work = pump.turn(&mut session, server.now()) else { panic!("expected Next::Work") };
    let Next::Dial { link, server: first_server, timeout } = pump.turn(&mut session, server.now()) else {
        panic!("expected Next::Dial")
    };
    // A loose bound: the first server must not use up the time that the second one needs.
    assert!(timeout < Duration::from_secs(15), "{timeout:?}");

    // The dial hangs: the test neither opens a stream nor reports an error. The session's own timer
    // must end the attempt, and the session must then try the other server.
    let Next::Wait { timeout: Some(wait), .. } = pump.turn(&mut session, server.now()) else {
        panic!("expected Next::Wait with a timeout")
    };
    assert!(wait <= timeout);
    server.advance(timeout);

    // The second server answers at once, so this also completes the handshake.
    server.run_until_dialled_and_idle(&mut session, &mut pump);
    assert_eq!(drain_events(&mut session).connects, 1, "the session should have connected");
    assert!(session.server().is_some_and(|server| *server != first_server));

    // The first dial completes after all, when the session no longer wants its link.
    pump.open(link, server.dial(StreamBehaviour::default()));
    server.run_until_idle(&mut session, &mut pump, StreamBehaviour::default());

    assert!(pump.streams().all(|(open, _)| open != link));
    assert_eq!(pump.streams().count(), 1);
}

#[test]
fn a_new_request_wakes_the_loop_and_completes() {
    #[derive(Default)]
    struct WakeCount(AtomicU32);
    impl Wake for WakeCount {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, SeqCst);
        }
    }

    let server = VirtualServer::new();
    let woken = Arc::new(WakeCount::default());
    let (client, driver) = zk_proto::client::Builder::new("zk1:2181").unwrap().build(SEED);
    let mut driver = driver.with_clock(server.clock());
    let mut pump = Pump::new(woken.clone().into());
    server.run_until_idle(&mut driver, &mut pump, StreamBehaviour::default());
    assert!(client.session_ticket().is_some(), "the client should have connected");
    let before = woken.0.load(SeqCst);

    let mut created = pin!(client.create("/a", b"").send());
    assert!(woken.0.load(SeqCst) > before, "the request should have woken the loop");
    server.run_until_idle(&mut driver, &mut pump, StreamBehaviour::default());

    let outcome = created.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    assert_matches!(outcome, Poll::Ready(Ok(_)));
}

/// Other threads can give a client's driver new requests at any time. Without a waker, the loop has
/// to check for them every 10 ms. A bare `Session` gets requests only from the loop itself.
#[test]
fn only_a_driver_without_a_waker_shortens_the_wait() {
    /// Returns how long the pump lets the loop sleep once the machine is connected and idle.
    fn idle_timeout(mut machine: impl Machine, mut pump: Pump<Stream>) -> Duration {
        match VirtualServer::new().run_until_idle(&mut machine, &mut pump, StreamBehaviour::default()) {
            RunOutcome { next: Next::Wait { timeout: Some(timeout), .. }, .. } => timeout,
            other => panic!("{other:?}"),
        }
    }
    let build = || {
        let (client, driver) = zk_proto::client::Builder::new("zk1").unwrap().build(SEED);
        // `run_until_idle` lets no time pass.
        (client, driver.with_clock(|| Instant::ORIGIN))
    };
    let (_first_client, first_driver) = build();
    let (_second_client, second_driver) = build();

    assert_eq!(idle_timeout(first_driver, Pump::default()), Duration::from_millis(10));
    assert!(idle_timeout(second_driver, Pump::new(Waker::noop().clone())) > Duration::from_secs(1));
    assert!(idle_timeout(session("zk1"), Pump::default()) > Duration::from_secs(1));
}
