//! Tests of [`Pump`], which moves bytes between a [`Machine`] and non-blocking streams.

use std::{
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
    Action, Instant, LinkId, Links, Machine, Next, Pump, Session, Transmit, Wants,
    code::AddWatchMode,
    request::{AddWatch, Create2, GetData, SetData, Version},
    session::{DisconnectReason, End, Event, State, SubmitOptions},
};

use crate::virtual_server::{Stream, StreamBehaviour, VirtualServer, session};

/// The tag of the requests whose data [`drain_events`] collects.
const READ_TAG: u32 = 1;

/// A summary of a session's events.
struct Events {
    connects: u32,
    reads: Vec<Vec<u8>>,
}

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
        for (connects_after, needs_flush) in [(0, false), (3, false), (0, true)] {
            let behaviour = StreamBehaviour { chunk_size, connects_after, needs_flush, ..StreamBehaviour::default() };
            let server = VirtualServer::new();
            let mut session = session("zk1:2181");
            let mut pump = Pump::default();
            session.submit(&Create2::new("/large", &large), 0, SubmitOptions::default()).unwrap();
            session.submit(&GetData::new("/large"), READ_TAG, SubmitOptions::default()).unwrap();

            let (next, dials) = server.run(&mut session, &mut pump, behaviour);

            assert!(
                matches!(next, Next::Wait { timeout: Some(_), read: true, write: false }),
                "{behaviour:?}: {next:?}"
            );
            assert_eq!(dials, 1, "{behaviour:?}");
            let Events { connects, reads } = drain_events(&mut session);
            assert_eq!(connects, 1, "{behaviour:?}");
            assert!(reads == [large.clone()], "{behaviour:?}");

            session.close();
            let (next, _) = server.run(&mut session, &mut pump, behaviour);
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
    let server = VirtualServer::new();
    let mut writer = session("zk1");
    let mut writers_pump = Pump::default();
    let mut watcher = session("zk1");
    let mut pump = Pump::default();
    let watch = AddWatch { path: "/", mode: AddWatchMode::Persistent };
    watcher.submit_watched(&watch, 0, Default::default(), SubmitOptions::default()).unwrap();
    server.run(&mut watcher, &mut pump, behaviour);
    assert_eq!(drain_events(&mut watcher).connects, 1);
    watcher.submit(&GetData::new("/"), READ_TAG, SubmitOptions::default()).unwrap();

    let mut events = 0;
    let mut replied_in = None;
    for pass in 0..PASSES {
        server.advance(PASS);
        let write = SetData { path: "/", data: b"".into(), version: Version::Any };
        writer.submit(&write, 0, SubmitOptions::default()).unwrap();
        server.run(&mut writer, &mut writers_pump, behaviour);
        drain_events(&mut writer);

        assert!(matches!(pump.turn(&mut watcher, server.now()), Next::Work), "pass {pass}");
        while let Some(event) = watcher.poll_event() {
            match event {
                Event::Watch { .. } => events += 1,
                Event::Reply { result: Ok(_), .. } => replied_in = Some(pass),
                other => panic!("pass {pass}: {other:?}"),
            }
        }
    }

    assert_eq!(events, PASSES);
    assert_eq!(replied_in, Some(2));
    assert!(watcher.valid_until().is_some_and(|until| until > server.now()));
}

/// Returns a connected session that has created `/large` of 1 MB and `/small` of 70 kB.
fn with_large_nodes(server: &VirtualServer) -> (Session<u32>, Pump<Stream>) {
    let mut session = session("zk1");
    let mut pump = Pump::default();
    for (path, size) in [("/large", 1_000_000), ("/small", 70_000)] {
        session.submit(&Create2::new(path, vec![0; size]), 0, SubmitOptions::default()).unwrap();
    }
    server.run(&mut session, &mut pump, StreamBehaviour { blocks: false, ..StreamBehaviour::default() });
    drain_events(&mut session);
    (session, pump)
}

#[test]
fn replies_that_arrive_during_a_pause_do_not_time_out() {
    let server = VirtualServer::new();
    let (mut session, mut pump) = with_large_nodes(&server);
    let options = SubmitOptions { timeout: Some(Duration::from_secs(2)), ..SubmitOptions::default() };
    for path in ["/large", "/small"] {
        session.submit(&GetData::new(path), READ_TAG, options.clone()).unwrap();
    }
    while session.in_flight_len() == 0 {
        pump.turn(&mut session, server.now());
    }

    server.advance(Duration::from_secs(3));
    server.run(&mut session, &mut pump, StreamBehaviour::default());

    assert_eq!(drain_events(&mut session).reads.len(), 2);
}

#[test]
fn a_kept_value_does_not_pin_the_large_reply_before_it() {
    let server = VirtualServer::new();
    with_large_nodes(&server);
    let (client, mut driver) = zk_proto::client::Builder::new("zk1").unwrap().build([8; 32]);
    let mut pump = Pump::default();
    let mut kept = Vec::new();
    for _ in 0..15 {
        let _large = client.get_data("/large").send();
        let small = pin!(client.get_data("/small").send());
        server.run(&mut driver, &mut pump, StreamBehaviour { blocks: false, ..StreamBehaviour::default() });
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
fn a_failed_connect_reports_the_error_of_the_stream() {
    let server = VirtualServer::new();
    let mut session = session("zk1:2181");
    let behaviour = StreamBehaviour {
        connects_after: 2,
        connect_error: Some(ErrorKind::ConnectionRefused),
        ..StreamBehaviour::default()
    };

    let (next, dials) = server.run(&mut session, &mut Pump::default(), behaviour);

    assert!(matches!(next, Next::Wait { timeout: Some(_), .. }), "{next:?}");
    assert!(dials >= 1);
    let Some(Event::LinkFailed { cause, .. }) = session.poll_event() else { panic!("it has failed") };
    assert_eq!(cause, DisconnectReason::Transport("connection refused".into()));
}

#[test]
fn the_loss_report_classifies_the_dial_error() {
    struct Case {
        servers: &'static str,
        error: Option<&'static str>,
        cause: &'static str,
        is_certain: bool,
    }
    for Case { servers, error, cause, is_certain } in [
        Case {
            servers: "127.0.0.1:2181",
            error: Some("Connection refused (os error 111)"),
            cause: "servers-down",
            is_certain: true,
        },
        Case {
            servers: "zk1",
            error: Some("Connection refused (os error 111)"),
            cause: "servers-down",
            is_certain: true,
        },
        Case {
            servers: "zk1",
            error: Some("failed to lookup address information: Name or service not known"),
            cause: "lookup-failed",
            is_certain: true,
        },
        Case {
            servers: "zk1",
            error: Some("connector: Connection refused (os error 111)"),
            cause: "connection-failed",
            is_certain: true,
        },
        Case { servers: "10.0.0.1,10.0.0.2", error: None, cause: "network-lost", is_certain: true },
        // The loop does not say whether it waits for a name server.
        Case { servers: "zk1,zk2", error: None, cause: "network-lost", is_certain: false },
    ] {
        let server = VirtualServer::new();
        let mut session = session(servers);
        let mut pump = Pump::default();
        server.run(&mut session, &mut pump, StreamBehaviour::default());
        let (link, _) = pump.streams().next().unwrap();
        session.handle_disconnected(link, server.now());

        while server.now().saturating_since(Instant::ORIGIN) < Duration::from_secs(9) {
            match (pump.turn(&mut session, server.now()), error) {
                (Next::Dial { link, .. }, Some(error)) => session.handle_failure(link, &error, server.now()),
                (Next::Wait { timeout, .. }, _) => server.advance(timeout.unwrap()),
                _ => {}
            }
        }

        let report = session.last_loss().unwrap();
        assert_eq!(report.cause.name(), cause, "{servers}, {error:?}: {report:#}");
        assert_eq!(report.is_certain, is_certain, "{servers}, {error:?}: {report:#}");
    }
}

#[test]
fn a_hanging_dial_times_out_and_its_late_stream_is_closed() {
    let server = VirtualServer::new();
    let mut session = session("zk1:2181,zk2:2181");
    let mut pump = Pump::default();
    let Next::Work = pump.turn(&mut session, server.now()) else { panic!("the session is due at once") };
    let Next::Dial { link, server: first, timeout } = pump.turn(&mut session, server.now()) else {
        panic!("a new session wants a link")
    };
    assert!(timeout < Duration::from_secs(15), "{timeout:?}");

    // A non-blocking loop need not give up the attempt.
    let Next::Wait { timeout: Some(wait), .. } = pump.turn(&mut session, server.now()) else { panic!("it waits") };
    assert!(wait <= timeout);
    server.advance(timeout);

    server.run_until_dialled(&mut session, &mut pump);
    assert_eq!(drain_events(&mut session).connects, 1, "it is connected");
    assert!(session.server().is_some_and(|server| *server != first));

    pump.open(link, server.dial(StreamBehaviour::default()));
    server.run(&mut session, &mut pump, StreamBehaviour::default());

    assert!(pump.streams().all(|(open, _)| open != link));
    assert_eq!(pump.streams().count(), 1);
}

#[test]
fn a_new_request_wakes_the_loop_and_completes() {
    #[derive(Default)]
    struct Count(AtomicU32);
    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, SeqCst);
        }
    }

    let server = VirtualServer::new();
    let woken = Arc::new(Count::default());
    let (client, mut driver) = zk_proto::client::Builder::new("zk1:2181").unwrap().build([7; 32]);
    let mut pump = Pump::new(woken.clone().into());
    server.run(&mut driver, &mut pump, StreamBehaviour::default());
    assert!(client.session_ticket().is_some(), "it is connected");
    let before = woken.0.load(SeqCst);

    let mut created = pin!(client.create("/a", b"").send());
    assert!(woken.0.load(SeqCst) > before, "the loop's wait has ended");
    server.run(&mut driver, &mut pump, StreamBehaviour::default());

    let outcome = created.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    assert!(matches!(outcome, Poll::Ready(Ok(_))), "{outcome:?}");
}

#[test]
fn only_a_driver_without_a_waker_shortens_the_wait() {
    fn wait(mut machine: impl Machine, mut pump: Pump<Stream>) -> Duration {
        match VirtualServer::new().run(&mut machine, &mut pump, StreamBehaviour::default()) {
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
