//! The two templates of a loop around `poll_action`: in its API docs, and in the `no_std` example.

use std::{
    assert_matches,
    cell::Cell,
    io::{self, ErrorKind, Read},
    net::TcpStream,
    time::{Duration, Instant as SystemInstant},
};

use rustix::event::{PollFd, PollFlags, poll};
use zk_blocking::Wait;
use zk_proto::{
    Buf, Config, ConnectString, End, Instant, Machine, Next, Preference, Pump, Server, Session, State, Wants,
    WatchedEventKind,
    request::{Create2, GetChildren, GetData},
    session::{Event, SubmitOptions},
};
use zk_testing::{TestServer, ensemble::Proxy};

use super::{bare_loop, no_std};
use crate::virtual_server::{self, StreamBehaviour, VirtualServer};

#[derive(Clone, Copy, Debug)]
enum Template {
    ApiDocs,
    NoStd,
}

impl Template {
    const ALL: [Self; 2] = [Self::ApiDocs, Self::NoStd];

    /// Runs a session until `handle` has closed it.
    fn run(self, config: Config, clock: &Clock, handle: impl FnMut(Event<(), ()>, &mut Session<(), ()>)) {
        let mut session = Session::new(config, [7; 32]);
        let end = match self {
            Self::ApiDocs => bare_loop::drive(&mut session, || clock.now(), handle),
            Self::NoStd => no_std::drive(&mut session, &mut Tcp(clock), handle),
        };
        assert_eq!(end, End::Closed, "{self:?}");
    }
}

/// The system's clock, plus the time that the test has skipped.
pub(super) struct Clock {
    began: SystemInstant,
    skipped: Cell<Duration>,
}

impl Clock {
    pub(super) fn new() -> Self {
        Self { began: SystemInstant::now(), skipped: Cell::default() }
    }

    pub(super) fn now(&self) -> Instant {
        assert!(self.began.elapsed() < Duration::from_mins(2), "the loop hangs");
        Instant::ORIGIN + self.began.elapsed() + self.skipped.get()
    }

    /// Skips some seconds unless a probe is running. Returns whether that has started one.
    fn skip_towards_probe(&self, session: &mut Session<(), ()>) -> bool {
        if session.wants_probe().is_some() {
            return false;
        }
        self.skipped.set(self.skipped.get() + Duration::from_secs(5));
        session.handle_timeout(self.now());
        session.wants_probe().is_some()
    }
}

/// The IO for the `no_std` example.
pub(super) struct Tcp<'a>(pub(super) &'a Clock);

impl no_std::Target for Tcp<'_> {
    type Error = io::Error;
    type Socket = TcpStream;

    fn now(&self) -> Instant {
        self.0.now()
    }

    fn open(&mut self, server: &Server, _: Duration) -> io::Result<TcpStream> {
        TcpStream::connect((&*server.host, server.port))
    }

    fn write_all(&mut self, socket: &mut TcpStream, bytes: impl Buf) -> io::Result<()> {
        socket.set_nonblocking(false)?;
        io::copy(&mut bytes.reader(), socket).map(drop)
    }

    fn read(&mut self, socket: &mut TcpStream, buffer: &mut [u8]) -> io::Result<usize> {
        socket.set_nonblocking(true)?;
        match socket.read(buffer) {
            Ok(0) => Err(ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(0),
            outcome => outcome,
        }
    }

    fn wait(&mut self, sockets: &mut dyn Iterator<Item = &TcpStream>, timeout: Option<Duration>) {
        let mut sockets: Vec<_> = sockets.map(|socket| PollFd::new(socket, PollFlags::IN)).collect();
        _ = poll(&mut sockets, timeout.map(|timeout| timeout.try_into().unwrap()).as_ref());
    }
}

fn config(servers: &str) -> Config {
    let mut config = Config::from(servers.parse::<ConnectString>().unwrap());
    // Outlasts both skipped time and a busy machine.
    config.session_timeout = Duration::from_secs(40);
    config
}

fn preferring(port: u16, other: &TestServer) -> Config {
    let mut config = config(&format!("127.0.0.1:{port},{}", other.connect_string()));
    config.preferred = Some(Preference::new(move |server| server.port == port));
    config
}

fn list_root(session: &mut Session<(), ()>) {
    session.submit(&GetChildren::new("/"), (), SubmitOptions::default()).unwrap();
}

fn assert_connection_outlives_probes(template: Template, config: Config) {
    let clock = Clock::new();
    let mut probes = 0;

    template.run(config, &clock, |event, session| match event {
        Event::State(State::Connected { .. }) => list_root(session),
        Event::State(State::Suspended { cause, .. }) => panic!("{template:?} lost its connection: {cause}"),
        Event::Reply { result: Err(error), .. } => panic!("{template:?}: {error}"),
        Event::Reply { .. } if probes == 3 => session.close(),
        Event::Reply { .. } => {
            probes += u32::from(clock.skip_towards_probe(session));
            list_root(session);
        }
        _ => {}
    });
}

#[test]
fn a_connection_stays_while_the_preferred_server_is_down() {
    let server = TestServer::start().unwrap();
    let preferred = Proxy::start(server.address()).unwrap();
    preferred.refuse();

    for template in Template::ALL {
        assert_connection_outlives_probes(template, preferring(preferred.port(), &server));
    }
}

#[test]
fn a_connection_stays_while_the_preferred_server_accepts_and_closes() {
    let server = TestServer::start().unwrap();
    let preferred = TestServer::start().unwrap();
    preferred.refuse_connections(true);

    for template in Template::ALL {
        assert_connection_outlives_probes(template, preferring(preferred.port(), &server));
    }
}

#[test]
fn a_session_moves_to_the_preferred_server_when_it_is_back() {
    for template in Template::ALL {
        let server = TestServer::start().unwrap();
        let preferred = Proxy::start(server.address()).unwrap();
        preferred.refuse();
        let clock = Clock::new();

        template.run(preferring(preferred.port(), &server), &clock, |event, session| match event {
            Event::State(State::Connected { resumed: false, .. }) => {
                preferred.allow().unwrap();
                list_root(session);
            }
            Event::Reply { result, .. } => {
                result.unwrap();
                if matches!(session.wants(), Wants::Link { server, .. } if server.port == preferred.port()) {
                    return session.close();
                }
                clock.skip_towards_probe(session);
                list_root(session);
            }
            _ => {}
        });
    }
}

#[test]
fn the_documented_handler_watches_again_after_a_restart_and_an_expiry() {
    for template in Template::ALL {
        let server = TestServer::start().unwrap();
        let mut resumptions = Vec::new();

        template.run(config(&server.connect_string()), &Clock::new(), |event, session| {
            if let Event::State(State::Connected { resumed, .. }) = event {
                resumptions.push(resumed);
            }
            match (&event, resumptions.len()) {
                (Event::Reply { .. }, 1) => server.restart(),
                (Event::State(State::Connected { .. }), 2) => server.expire_sessions(),
                (Event::Reply { .. }, 3) => {
                    let other = zk_blocking::connect(&server.connect_string()).unwrap();
                    other.create("/config", b"").wait().unwrap();
                }
                (Event::Watch { event: Ok(event), .. }, 3) if event.kind == WatchedEventKind::NodeCreated => {
                    session.close()
                }
                _ => {}
            }
            bare_loop::watch_config(event, session);
        });

        assert_eq!(resumptions, [false, true, false], "{template:?}");
    }
}

#[test]
fn large_frames_and_a_full_event_queue_do_not_stall_a_loop() {
    const LISTS: usize = 200;
    for template in Template::ALL {
        let server = TestServer::start().unwrap();
        let mut config = config(&server.connect_string());
        config.limits.events = 2;
        let mut replies = 0;

        template.run(config, &Clock::new(), |event, session| match event {
            Event::State(State::Connected { .. }) => {
                session.submit(&Create2::new("/large", vec![0; 1_000_000]), (), SubmitOptions::default()).unwrap();
                session.submit(&GetData::new("/large"), (), SubmitOptions::default()).unwrap();
                (0..LISTS).for_each(|_| list_root(session));
            }
            Event::Reply { result, .. } => {
                result.unwrap();
                replies += 1;
                if replies == LISTS + 2 {
                    session.close();
                }
            }
            _ => {}
        });
    }
}

#[test]
fn a_loop_that_got_the_end_continues_after_a_renewal() {
    let server = VirtualServer::new();
    let mut session = virtual_server::session("zk");
    let mut pump = Pump::default();
    server.run_until_dialled_and_idle(&mut session, &mut pump);
    server.advance(Duration::from_secs(60));
    server.run_until_dialled_and_idle(&mut session, &mut pump);
    let ended = server.run_until_idle(&mut session, &mut pump, StreamBehaviour::default());
    assert_matches!(ended.next, Next::End(End::Expired), "{ended:?}");

    assert!(session.renew());
    server.run_until_dialled_and_idle(&mut session, &mut pump);

    assert_matches!(session.state(), State::Connected { resumed: false, .. });
}
