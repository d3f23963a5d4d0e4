//! Resolves and dials servers for a program's own event loop, as [`drive`](super::drive()) does.
//!
//! In each *turn* of such a loop, a [`Pump`] moves bytes between open streams and the sans-IO
//! client, the [`Machine`]. The pump cannot open streams, so a [`PumpDialer`] does that for it.
//!
//! Not part of the API: the `Dialer` of `zk-blocking` adds threads and sockets to this.

use core::{
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};
use std::{
    io::{self, Read, Write},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use super::{
    connection::{DialOutcome, Stage},
    connections::Connections,
    dial::{DialError, Dialled, race},
    dialer::Dialer,
    service::listed_servers,
};
use crate::{
    Instant, LinkId, Machine, Next, Pump, Security, Server, Servers, client::adapter::no_service_lookup,
    session::earliest,
};

/// How far the timeout of `Network::connect` exceeds the machine's deadline for the link. The
/// machine must give up first, because only then is the address tried last in future.
const CONNECT_MARGIN: Duration = Duration::from_secs(1);

const NOT_ENCRYPTED: &str = "TLS: the server requires TLS, but the loop does not encrypt: drive a `Driver` or a \
                             `tls::Secured`";

type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Lookups and connections for a [`PumpDialer`].
pub trait Network: Clone + Send + Sync + 'static {
    /// An open connection.
    type Stream: Send;

    /// As [`Io::resolve`](crate::client::Io::resolve).
    fn resolve(self, server: Server) -> impl Future<Output = io::Result<Vec<SocketAddr>>> + Send + 'static;

    /// As [`Io::resolve_service`](crate::client::Io::resolve_service).
    fn resolve_service(self, service: Server) -> impl Future<Output = io::Result<Vec<Server>>> + Send + 'static {
        core::future::ready(Err(no_service_lookup(&service.host)))
    }

    /// Opens a connection. Dropping the future normally cancels the attempt. An implementation that
    /// cannot cancel it must give up after `timeout`.
    fn connect(
        self,
        address: SocketAddr,
        timeout: Duration,
    ) -> impl Future<Output = io::Result<Self::Stream>> + Send + 'static;
}

/// Looks up and dials the servers that the machine of a pump wants.
pub struct PumpDialer<N: Network> {
    /// The session's connection (`link`), and a short-lived one that checks a server (`probe`).
    /// Once they are open, the pump owns their streams.
    connections: Connections<NetworkDialer<N>>,
    /// Whether the loop adds TLS to the streams.
    pub has_own_tls: bool,
}

impl<N: Network> PumpDialer<N> {
    /// Begins without known addresses.
    pub fn new(network: N) -> Self {
        Self { connections: Connections::new(NetworkDialer { network, clock: Clock::default() }), has_own_tls: false }
    }

    /// As [`Pump::turn`], but opens the streams, and passes each through `prepare`.
    pub fn turn<S: Read + Write>(
        &mut self,
        pump: &mut Pump<S>,
        machine: &mut impl Machine,
        now: Instant,
        prepare: impl FnMut(LinkId, &Server, N::Stream) -> io::Result<S>,
    ) -> Next {
        let next = pump.turn_reporting_input(machine, now, |link| self.mark_address_answered(link));
        self.connections.dialer.clock.begin_turn(now, &next);

        // Start no link while the pump has work, because it must close the old stream first.
        let mut has_work = matches!(next, Next::Work) || self.start_wanted_links(machine, now);
        has_work |= self.refuse_plain_text(machine, now);
        let lookups = self.connections.poll_lookups(machine, &mut Context::from_waker(pump.waker()), now);
        has_work |= lookups.is_busy;
        has_work |= self.poll_dials(pump, machine, now, prepare);

        match next {
            Next::Wait { timeout, read, write } if !has_work => {
                let until_deadline = self.next_deadline(lookups.deadline).map(|due| due.saturating_since(now));
                // Without a waker, the loop must poll to notice that a lookup or dial has ended.
                let polling_interval = if self.is_opening() { pump.links().polling_interval() } else { None };
                let timeout = [timeout, until_deadline, polling_interval].into_iter().flatten().min();
                Next::Wait { timeout, read, write }
            }
            Next::Wait { .. } | Next::Work | Next::Dial { .. } => Next::Work,
            Next::End(end) => {
                self.connections = Connections::new(self.connections.dialer.clone());
                Next::End(end)
            }
        }
    }

    /// Starts the links that the machine wants. Returns whether the loop needs another turn.
    fn start_wanted_links(&mut self, machine: &mut impl Machine, now: Instant) -> bool {
        let Ok(is_opening) = self.connections.reconcile(machine, now, |_| {}) else {
            // The session has ended, which the next turn reports.
            return true;
        };
        is_opening
    }

    fn next_deadline(&self, lookup_deadline: Option<Instant>) -> Option<Instant> {
        let next_address_at = self.connections.dialer.clock.times().next_address_at;
        earliest([lookup_deadline, next_address_at, self.connections.srv_refresh_at()])
    }

    fn mark_address_answered(&mut self, answered: LinkId) {
        let Connections { link, probe, silent_addresses, .. } = &mut self.connections;
        for connection in link.iter().chain(probe.as_deref()).filter(|connection| connection.id == answered) {
            if let Stage::InPump(address) = connection.stage {
                silent_addresses.forget(address);
            }
        }
    }

    /// Fails the links that require TLS and would not get it. Returns whether there was one.
    fn refuse_plain_text(&mut self, machine: &mut impl Machine, now: Instant) -> bool {
        if self.has_own_tls || machine.has_tls_layer() {
            return false;
        }
        let Connections { link, probe, .. } = &mut self.connections;
        let mut has_refused = false;
        for connection in link.iter_mut().chain(probe.as_deref_mut()) {
            if matches!(&connection.stage, Stage::Resolving(server) if server.security == Security::Tls) {
                connection.fail(machine, &NOT_ENCRYPTED, now);
                has_refused = true;
            }
        }
        has_refused
    }

    /// Passes the streams that have opened to the pump. Returns whether a dial has ended.
    fn poll_dials<S>(
        &mut self,
        pump: &mut Pump<S>,
        machine: &mut impl Machine,
        now: Instant,
        mut prepare: impl FnMut(LinkId, &Server, N::Stream) -> io::Result<S>,
    ) -> bool {
        let Connections { link, probe, silent_addresses, .. } = &mut self.connections;
        let mut has_ended = false;
        for connection in link.iter_mut().chain(probe.as_deref_mut()) {
            // The pump registers only one new link per turn, and closes a stream whose link it does
            // not know yet. So this dial has to wait for a later turn.
            if !pump.links().contains(connection.id) {
                continue;
            }
            let polled = connection.poll_dial(machine, silent_addresses, &mut Context::from_waker(pump.waker()), now);
            has_ended |= polled.is_ready();
            let Poll::Ready(DialOutcome::Connected { stream: (server, stream), address }) = polled else { continue };
            connection.stage = Stage::InPump(address);
            match prepare(connection.id, &server, stream) {
                Ok(stream) => pump.open(connection.id, stream),
                Err(error) => connection.fail(machine, &error, now),
            }
        }
        has_ended
    }

    fn is_opening(&self) -> bool {
        let mut connections = self.connections.link.iter().chain(self.connections.probe.as_deref());
        connections.any(|connection| matches!(connection.stage, Stage::Resolving(_) | Stage::Dialing { .. }))
    }
}

/// Stands in for a runtime's timers: the dial futures read the loop's time here, and leave their
/// next deadline.
#[derive(Clone, Default)]
struct Clock(Arc<Mutex<Times>>);

#[derive(Default)]
struct Times {
    now: Instant,
    /// When a dial is to try its server's next address. Recomputed in each turn.
    next_address_at: Option<Instant>,
    /// When the machine will have given up all links that are being opened.
    links_deadline: Instant,
}

impl Clock {
    fn times(&self) -> MutexGuard<'_, Times> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn begin_turn(&self, now: Instant, next: &Next) {
        let mut times = self.times();
        times.now = now;
        times.next_address_at = None;
        if let Next::Dial { timeout, .. } = next {
            times.links_deadline = times.links_deadline.max(now + *timeout);
        }
    }

    fn connect_timeout(&self) -> Duration {
        let times = self.times();
        times.links_deadline.saturating_since(times.now) + CONNECT_MARGIN
    }

    /// Needs no waker: `PumpDialer::turn` limits the loop's wait to the recorded deadline.
    fn poll_timer(&self, deadline: Instant) -> Poll<()> {
        let mut times = self.times();
        if deadline <= times.now {
            return Poll::Ready(());
        }
        times.next_address_at = earliest([times.next_address_at, Some(deadline)]);
        Poll::Pending
    }
}

#[derive(Clone)]
struct NetworkDialer<N> {
    network: N,
    clock: Clock,
}

impl<N: Network> Dialer for NetworkDialer<N> {
    type Stream = (Server, N::Stream);
    type LookUp = Boxed<io::Result<Vec<SocketAddr>>>;
    type LookUpService = Boxed<io::Result<Servers>>;
    type Dial = Boxed<Result<Dialled<Self::Stream>, DialError>>;

    fn look_up(&self, server: Server) -> Self::LookUp {
        Box::pin(self.network.clone().resolve(server))
    }

    fn look_up_service(&self, service: Server) -> Self::LookUpService {
        let records = self.network.clone().resolve_service(service);
        Box::pin(async { listed_servers(records.await?) })
    }

    fn dial(&self, server: Server, addresses: Vec<SocketAddr>) -> Self::Dial {
        let Self { network, clock } = self.clone();
        Box::pin(async move {
            let connect = |address| network.clone().connect(address, clock.connect_timeout());
            // Dials the addresses with staggered starts. The first to connect wins.
            let Dialled { stream, address, silent } =
                race(addresses, connect, || clock.times().now, |_, deadline| clock.poll_timer(deadline)).await?;
            Ok(Dialled { stream: (server, stream), address, silent })
        })
    }
}
