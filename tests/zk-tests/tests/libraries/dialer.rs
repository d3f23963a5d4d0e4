//! Tests of the dialers that open streams for a [`Pump`]: lookups and delays in virtual time, and
//! `tls://` servers on real sockets.

use std::{
    future::{pending, poll_fn},
    io, iter,
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::SeqCst},
    },
    task::{Poll, Waker},
    time::Duration,
};

use zk_blocking::Dialer;
use zk_proto::{
    Instant, Machine, Next, Pump, Server, Session, Stage,
    internal::{Network, PumpDialer},
    session::{Event, State},
};

use crate::virtual_server::{Stream, StreamBehaviour, VirtualServer, session};

/// A network in which each name has three addresses. Only the one with port 1 answers.
#[derive(Clone, Default)]
struct FakeNetwork {
    lookups: Arc<AtomicU32>,
    lookup_hangs: Arc<AtomicBool>,
}

impl Network for FakeNetwork {
    type Stream = ();

    async fn resolve(self, _: Server) -> io::Result<Vec<SocketAddr>> {
        self.lookups.fetch_add(1, SeqCst);
        poll_fn(|_| if self.lookup_hangs.load(SeqCst) { Poll::Pending } else { Poll::Ready(()) }).await;
        Ok([3, 1, 2].map(|port| ([127, 0, 0, 1], port).into()).into())
    }

    async fn resolve_service(self, _: Server) -> io::Result<Vec<Server>> {
        Ok(vec![Server::new("listed", 2181)])
    }

    async fn connect(self, address: SocketAddr, _: Duration) -> io::Result<()> {
        if address.port() == 1 { Ok(()) } else { pending().await }
    }
}

/// Drives a session in virtual time, and measures how long its dials take.
struct EventLoop {
    server: VirtualServer,
    network: FakeNetwork,
    session: Session<u32>,
    pump: Pump<Stream>,
    dialer: PumpDialer<FakeNetwork>,
    last_dial: Option<CompletedDial>,
    /// Since when the session has been asking for a connection; `None` while it asks for none.
    dial_started_at: Option<Instant>,
}

struct CompletedDial {
    server: Server,
    /// How long the session waited for the stream.
    delay: Duration,
}

impl EventLoop {
    fn new(servers: &str) -> Self {
        let network = FakeNetwork::default();
        let pump = Pump::new(Waker::noop().clone());
        let dialer = PumpDialer::new(network.clone());
        Self {
            server: VirtualServer::new(),
            network,
            session: session(servers),
            pump,
            dialer,
            last_dial: None,
            dial_started_at: None,
        }
    }

    /// Runs the loop until there is nothing to do. Returns how long it may wait.
    fn run_until_idle(&mut self) -> Duration {
        let now = self.server.now();
        // The test streams return `WouldBlock` on about every other call, so one `Next::Wait` does
        // not mean that the loop is idle. A hundred turns are enough to finish all work.
        for _ in 0..99 {
            _ = self.turn(now);
        }
        match self.turn(now) {
            Next::Wait { timeout: Some(timeout), .. } => timeout,
            other => panic!("{other:?}"),
        }
    }

    /// Runs one turn of the dialer, and records any stream that it opens.
    fn turn(&mut self, now: Instant) -> Next {
        let wants_connection = matches!(self.session.wants(), zk_proto::Wants::Link { .. });
        if !wants_connection {
            self.dial_started_at = None;
        } else if self.dial_started_at.is_none() {
            self.dial_started_at = Some(now);
        }
        let delay = now.saturating_since(self.dial_started_at.unwrap_or(now));
        self.dialer.turn(&mut self.pump, &mut self.session, now, |_, server, ()| {
            self.last_dial = Some(CompletedDial { server: server.clone(), delay });
            Ok(self.server.dial(StreamBehaviour::default()))
        })
    }

    fn run_until(&mut self, is_awaited: fn(&Event<u32, u32>) -> bool) {
        for _ in 0..100 {
            let timeout = self.run_until_idle();
            if iter::from_fn(|| self.session.poll_event()).any(|event| is_awaited(&event)) {
                return;
            }
            self.server.advance(timeout);
        }
        panic!("the awaited event did not occur");
    }

    fn connect(&mut self) -> CompletedDial {
        self.run_until(|event| matches!(event, Event::State(State::Connected { .. })));
        self.last_dial.take().unwrap()
    }

    /// Cuts the connection, and returns how long the next one takes to open.
    fn reconnect(&mut self) -> Duration {
        let (link, _) = self.pump.streams().next().unwrap();
        self.session.handle_disconnected(link, self.server.now());
        self.dial_started_at = None;
        self.connect().delay
    }
}

#[test]
fn dials_share_a_hanging_lookup_and_the_session_reports_the_stall() {
    let mut event_loop = EventLoop::new("zk1");
    event_loop.network.lookup_hangs.store(true, SeqCst);

    for _ in 0..2 {
        event_loop.run_until(|event| matches!(event, Event::LinkFailed { .. }));
    }
    assert_eq!(event_loop.session.stalled_at(), Some(Stage::Lookup));
    event_loop.network.lookup_hangs.store(false, SeqCst);
    event_loop.connect();

    // Two dials timed out and a third succeeded, but all three waited for the same lookup.
    assert_eq!(event_loop.network.lookups.load(SeqCst), 1);
}

#[test]
fn a_silent_address_delays_only_one_dial_and_a_hanging_lookup_adds_100_ms() {
    let mut event_loop = EventLoop::new("zk1");

    let delays = event_loop.connect().delay + (0..4).map(|_| event_loop.reconnect()).sum::<Duration>();
    // The dialer waits 250 ms for an address before it tries the next. Dials start at different
    // addresses, so five dials meet both silent ones. Each causes the delay only once, because
    // later dials try it last.
    assert_eq!(delays, 2 * Duration::from_millis(250));

    event_loop.network.lookup_hangs.store(true, SeqCst);
    // After 100 ms, the dialer uses the addresses of the previous lookup.
    assert_eq!(event_loop.reconnect(), Duration::from_millis(100));
}

#[test]
fn a_loop_without_a_waker_polls_only_while_it_dials() {
    let mut event_loop = EventLoop { pump: Pump::default(), ..EventLoop::new("zk1") };
    event_loop.network.lookup_hangs.store(true, SeqCst);
    // A finished lookup cannot wake this loop, so the dialer asks to be polled every 10 ms.
    assert_eq!(event_loop.run_until_idle(), Duration::from_millis(10));

    event_loop.network.lookup_hangs.store(false, SeqCst);
    event_loop.connect();

    // Polling has stopped. The next timer is the session's heartbeat, which is seconds away.
    assert!(event_loop.run_until_idle() > Duration::from_secs(1));
}

#[test]
fn a_server_listed_in_dns_srv_records_is_dialled() {
    assert_eq!(&*EventLoop::new("dns-srv://_zookeeper._tcp.example.com").connect().server.host, "listed");
}

/// Takes turns until the first link fails, or the machine has written to it. Returns those bytes.
fn first_bytes(listener: &TcpListener, mut turn: impl FnMut() -> Next) -> Vec<u8> {
    listener.set_nonblocking(true).unwrap();
    let began = std::time::Instant::now();
    let mut accepted = None;
    loop {
        assert!(began.elapsed() < Duration::from_secs(30), "the link was neither used nor closed in time");
        turn();
        accepted = accepted.or_else(|| listener.accept().ok());
        let Some((stream, _)) = &mut accepted else { continue };
        stream.set_nonblocking(true).unwrap();
        let mut bytes = [0; 256];
        if let Ok(count) = io::Read::read(stream, &mut bytes) {
            return bytes[..count].to_vec();
        }
    }
}

#[test]
fn a_bare_session_writes_nothing_to_a_tls_server() {
    // A bare `Session` does no TLS. `own_tls` declares that the event loop adds TLS itself, but
    // that takes the callback of `turn_with`. So `turn` must refuse with either dialer.
    for mut dialer in [Dialer::new(), Dialer::new().own_tls()] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut session = session(&format!("tls://{}", listener.local_addr().unwrap()));
        let mut pump = Pump::default();

        let written = first_bytes(&listener, || dialer.turn(&mut pump, &mut session, Instant::ORIGIN));

        assert!(written.is_empty(), "{written:?}");
        let Some(Event::LinkFailed { cause, .. }) = session.poll_event() else { panic!("expected LinkFailed") };
        assert!(cause.to_string().contains("the loop does not encrypt"), "{cause}");
    }
}

#[test]
fn a_bare_session_uses_a_tls_server_if_the_loop_has_tls() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut session = session(&format!("tls://{}", listener.local_addr().unwrap()));
    let mut dialer = Dialer::new().own_tls();
    let mut pump = Pump::<TcpStream>::default();

    // A real loop would wrap the stream here.
    let turn = || dialer.turn_with(&mut pump, &mut session, Instant::ORIGIN, |_, _, stream| Ok(stream));
    let written = first_bytes(&listener, turn);

    assert!(!written.is_empty());
    assert!(pump.streams().next().unwrap().1.nodelay().unwrap());
}
