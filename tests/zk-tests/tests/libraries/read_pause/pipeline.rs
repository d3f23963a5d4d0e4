//! A client with a deep pipeline, whose driver a test can hold in a read pause.
//!
//! A pause lasts a millisecond, which is too short to aim at. But the driver polls background tasks
//! in the turn in which a pause begins. So a task waits for a reply, and asks the kernel whether
//! the socket's input has left the poll. If so, the task blocks the driver while the test acts.

use std::{
    collections::VecDeque,
    net::TcpListener,
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use bytes::Bytes;
use tokio::runtime::{self, Runtime};
use zk_blocking::Wait;
use zk_proto::{
    Limits,
    client::{Builder, Client, Error, ErrorKind, ResponseFuture},
    code::OpCode,
    record::Stat,
    tls::Tls,
};
use zk_testing::Authority;

use super::{
    LIMIT, SESSION_TIMEOUT,
    peer::{ClientSocket, Peer},
};
use crate::tls::pair::{ServerProtocol, tls_server};

/// A pause needs more than 256 requests in flight. Each attempt to cause one uses up a request.
pub(super) const READS: usize = 700;

/// A pause also needs the oldest request to have waited 8 ms longer than a round trip.
pub(super) const QUEUEING_DELAY: Duration = Duration::from_millis(10);

#[derive(Clone, Copy)]
pub(super) enum Adapter {
    /// A multi-thread runtime. With one worker, no timer fires while the driver is held, so its
    /// next turn is still part of the pause.
    Tokio {
        workers: usize,
    },
    DedicatedThread,
    Blocking,
}

pub(super) struct Options {
    pub(super) uses_tls: bool,
    /// The time limit of each read.
    pub(super) timeout: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self { uses_tls: false, timeout: Duration::MAX }
    }
}

pub(super) struct Pipeline {
    pub(super) client: Client,
    pub(super) peer: Peer,
    pub(super) socket: ClientSocket,
    /// The reads that the test has not awaited, oldest first.
    pub(super) reads: VecDeque<ResponseFuture<(Bytes, Stat)>>,
    /// A write behind the reads. Unlike them, it is not resent after a disconnect.
    pub(super) last_write: ResponseFuture<Stat>,
    pub(super) runtime: Option<Runtime>,
    /// Keeps the port, which the client dials again after a disconnect.
    _listener: TcpListener,
}

/// Holds the driver in a pause until it is dropped.
pub(super) struct PauseGuard {
    _release: mpsc::Sender<()>,
}

/// Applies the settings with which no timer wakes the driver, and all requests are sent at once.
pub(super) fn configure<R>(builder: Builder<R>, tls: Option<Tls>) -> Builder<R> {
    let mut limits = Limits::default();
    limits.min_in_flight_requests = usize::MAX;
    let builder = builder.limits(limits).session_timeout(SESSION_TIMEOUT).close_timeout(SESSION_TIMEOUT);
    match tls {
        Some(tls) => builder.tls(tls),
        None => builder,
    }
}

impl Pipeline {
    pub(super) fn new(adapter: Adapter, options: Options) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (client_tls, server_tls) = options.uses_tls.then(tls_configs).unzip();
        let on_tokio = |tls| configure(zk_tokio::builder(&address).unwrap(), tls);
        let (client, runtime) = match adapter {
            Adapter::Tokio { workers } => {
                let runtime =
                    runtime::Builder::new_multi_thread().worker_threads(workers).enable_all().build().unwrap();
                (runtime.block_on(async { on_tokio(client_tls).connect_lazy() }), Some(runtime))
            }
            Adapter::DedicatedThread => (on_tokio(client_tls).dedicated_thread().connect_lazy(), None),
            Adapter::Blocking => (configure(zk_blocking::builder(&address).unwrap(), client_tls).connect_lazy(), None),
        };
        let mut peer = Peer::accept(&listener, server_tls);
        let socket = peer.client_socket();
        client.connected().wait_timeout(LIMIT).unwrap();
        assert!(socket.is_input_polled());
        let reads = (0..READS).map(|_| client.get_data("/a").timeout(options.timeout).send()).collect();
        // A read can time out before it is sent, so the write marks the end of the requests.
        let last_write = client.set_data("/a", b"").send();
        peer.receive(OpCode::SetData, 1);
        Self { client, peer, socket, reads, last_write, runtime, _listener: listener }
    }

    pub(super) fn paused(adapter: Adapter, options: Options) -> (Self, PauseGuard) {
        let mut pipeline = Self::new(adapter, options);
        let pause = pipeline.hold_in_pause().unwrap();
        (pipeline, pause)
    }

    /// Answers reads one by one, until the driver pauses. Fails if one of those reads does.
    pub(super) fn hold_in_pause(&mut self) -> Result<PauseGuard, Error> {
        loop {
            let read = self.reads.pop_front().expect("the driver has never paused");
            let socket = self.socket;
            let (report, reported) = mpsc::channel();
            let (release, released) = mpsc::channel();
            self.client.spawn(|_| async move {
                let is_paused = read.await.map(|_| !socket.is_input_polled());
                let must_hold = is_paused == Ok(true);
                report.send(is_paused).unwrap();
                if must_hold {
                    _ = released.recv();
                }
            });
            thread::sleep(QUEUEING_DELAY);
            if self.peer.has_received(OpCode::GetData) {
                self.peer.answer(OpCode::GetData, b"");
            }
            if reported.recv_timeout(LIMIT).unwrap()? {
                return Ok(PauseGuard { _release: release });
            }
        }
    }

    /// Answers the oldest read, and waits until the reply is in the client's socket.
    pub(super) fn answer_during_pause(&mut self, data: &[u8]) {
        self.peer.answer(OpCode::GetData, data);
        self.socket.wait_for_unread_bytes();
    }

    /// Waits for the result of the oldest read.
    pub(super) fn next_read(&mut self) -> Result<Bytes, Error> {
        let read = self.reads.pop_front().unwrap();
        read.wait_or_none(LIMIT).expect("the read hangs").map(|(data, _)| data)
    }

    /// Answers the remaining reads and `last_write`, and checks that each read gets its own reply.
    pub(super) fn finish_reads(&mut self) {
        let replies: Vec<_> = (0..self.reads.len()).map(|number| number.to_string()).collect();
        replies.iter().for_each(|data| self.peer.answer(OpCode::GetData, data.as_bytes()));
        replies.iter().for_each(|data| assert_eq!(self.next_read().unwrap(), data));
        self.peer.answer(OpCode::SetData, b"");
    }

    pub(super) fn assert_remaining_reads_fail(&mut self, expected: &ErrorKind) {
        assert!(!self.reads.is_empty());
        while !self.reads.is_empty() {
            assert_eq!(self.next_read().unwrap_err().kind(), expected);
        }
    }
}

fn tls_configs() -> (Tls, Arc<rustls::ServerConfig>) {
    let authority = Authority::new("an authority");
    let ServerProtocol::Tls(server) = tls_server(&authority.issue(["127.0.0.1"]), None) else { unreachable!() };
    (Tls::builder().roots(authority.pem()).build().unwrap(), server)
}
