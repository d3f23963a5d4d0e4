//! Tests of the dialer of a pump: its rules in virtual time, and TLS on sockets.

use std::{
    future::{pending, poll_fn},
    io, iter,
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, Ordering::SeqCst},
    },
    task::{Poll, Waker},
    thread,
    time::Duration,
};

use zk_blocking::Dialer;
use zk_proto::{
    Instant, Machine, Next, Pump, Server, Session, Stage,
    client::{Builder, Network, PumpDialer},
    session::{Event, State},
};

use crate::pump::{Place, Stream, StreamBehaviour, session};

/// A network in which each name has three addresses. Only the one with port 1 answers.
#[derive(Clone, Default)]
struct Scripted {
    lookups: Arc<AtomicU32>,
    is_slow: Arc<AtomicBool>,
}

impl Network for Scripted {
    type Stream = ();

    async fn resolve(self, _: Server) -> io::Result<Vec<SocketAddr>> {
        self.lookups.fetch_add(1, SeqCst);
        poll_fn(|_| if self.is_slow.load(SeqCst) { Poll::Pending } else { Poll::Ready(()) }).await;
        Ok([3, 1, 2].map(|port| ([127, 0, 0, 1], port).into()).into())
    }

    async fn resolve_service(self, _: Server) -> io::Result<Vec<Server>> {
        Ok(vec![Server::new("listed", 2181)])
    }

    async fn connect(self, address: SocketAddr, _: Duration) -> io::Result<()> {
        if address.port() == 1 { Ok(()) } else { pending().await }
    }
}

struct Loop {
    place: Place,
    network: Scripted,
    session: Session<u32>,
    pump: Pump<Stream>,
    dialer: PumpDialer<Scripted>,
    /// The last server to which a stream was opened, and how long after it was wanted.
    opened: Option<(Server, Duration)>,
    wanted_since: Option<Instant>,
}

impl Loop {
    fn new(servers: &str) -> Self {
        let network = Scripted::default();
        let pump = Pump::new(Waker::noop().clone());
        let dialer = PumpDialer::new(network.clone());
        Self { place: Place::new(), network, session: session(servers), pump, dialer, opened: None, wanted_since: None }
    }

    /// Takes turns until there is nothing to do. Returns how long the loop may wait.
    fn settle(&mut self) -> Duration {
        let now = self.place.now();
        let turns = iter::repeat_with(|| {
            let is_wanted = matches!(self.session.wants(), zk_proto::Wants::Link { .. });
            self.wanted_since = self.wanted_since.or(Some(now)).filter(|_| is_wanted);
            self.dialer.turn(&mut self.pump, &mut self.session, now, |_, server, ()| {
                self.opened = Some((server.clone(), now.saturating_since(self.wanted_since.unwrap_or(now))));
                Ok(self.place.dial(StreamBehaviour::default()))
            })
        });
        // The streams block at about every other call.
        match turns.take(100).last() {
            Some(Next::Wait { timeout: Some(timeout), .. }) => timeout,
            other => panic!("{other:?}"),
        }
    }

    fn run_until(&mut self, is_awaited: fn(&Event<u32, u32>) -> bool) {
        for _ in 0..100 {
            let timeout = self.settle();
            if iter::from_fn(|| self.session.poll_event()).any(|event| is_awaited(&event)) {
                return;
            }
            self.place.pass(timeout);
        }
        panic!("the event does not come");
    }

    fn connect(&mut self) -> (Server, Duration) {
        self.run_until(|event| matches!(event, Event::State(State::Connected { .. })));
        self.opened.take().unwrap()
    }

    /// Cuts the connection, and returns how long the next one takes to open.
    fn reconnect(&mut self) -> Duration {
        let (link, _) = self.pump.streams().next().unwrap();
        self.session.handle_disconnected(link, self.place.now());
        self.wanted_since = None;
        self.connect().1
    }
}

#[test]
fn a_lookup_outlasts_its_dials_and_is_named_as_the_slow_stage() {
    let mut own = Loop::new("zk1");
    own.network.is_slow.store(true, SeqCst);

    for _ in 0..2 {
        own.run_until(|event| matches!(event, Event::LinkFailed { .. }));
    }
    assert_eq!(own.session.stalled_at(), Some(Stage::Lookup));
    own.network.is_slow.store(false, SeqCst);
    own.connect();

    assert_eq!(own.network.lookups.load(SeqCst), 1);
}

#[test]
fn silent_addresses_delay_once_and_a_hanging_lookup_delays_by_100_ms() {
    let mut own = Loop::new("zk1");

    let delays = own.connect().1 + (0..4).map(|_| own.reconnect()).sum::<Duration>();
    assert_eq!(delays, 2 * Duration::from_millis(250));

    own.network.is_slow.store(true, SeqCst);
    assert_eq!(own.reconnect(), Duration::from_millis(100));
}

#[test]
fn a_loop_without_a_waker_polls_only_while_it_dials() {
    let mut own = Loop { pump: Pump::default(), ..Loop::new("zk1") };
    own.network.is_slow.store(true, SeqCst);
    assert_eq!(own.settle(), Duration::from_millis(10));

    own.network.is_slow.store(false, SeqCst);
    own.connect();

    assert!(own.settle() > Duration::from_secs(1));
}

#[test]
fn the_servers_of_a_service_are_dialled() {
    assert_eq!(&*Loop::new("dns-srv://_zookeeper._tcp.example.com").connect().0.host, "listed");
}

#[test]
fn a_tls_server_is_not_dialled_for_a_bare_session() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    // `turn` cannot wrap a stream, whatever the loop has said.
    for mut dialer in [Dialer::new(), Dialer::new().own_tls()] {
        let mut session = session(&format!("tls://{}", listener.local_addr().unwrap()));
        let mut pump = Pump::default();

        while matches!(dialer.turn(&mut pump, &mut session, Instant::ORIGIN), Next::Work) {}

        let Some(Event::LinkFailed { cause, .. }) = session.poll_event() else { panic!("the link has failed") };
        assert!(cause.to_string().contains("the loop does not encrypt"), "{cause}");
        assert_eq!(listener.accept().unwrap_err().kind(), io::ErrorKind::WouldBlock);
    }
}

#[test]
fn a_tls_server_is_dialled_if_the_machine_or_the_loop_has_tls() {
    fn dial(mut dialer: Dialer, mut machine: impl Machine) -> TcpStream {
        let mut pump = Pump::<TcpStream>::default();
        let began = std::time::Instant::now();
        while pump.streams().next().is_none() {
            assert!(began.elapsed() < Duration::from_secs(30), "no stream is opened");
            dialer.turn_with(&mut pump, &mut machine, Instant::ORIGIN, |_, _, stream| Ok(stream));
            thread::yield_now();
        }
        pump.streams().next().unwrap().1.try_clone().unwrap()
    }
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let servers = format!("tls://{address}");
    let (_client, driver) = Builder::new(&servers).unwrap().build([7; 32]);

    for stream in [dial(Dialer::new(), driver), dial(Dialer::new().own_tls(), session(&servers))] {
        assert_eq!(stream.peer_addr().unwrap(), address);
        assert!(stream.nodelay().unwrap());
    }
}
