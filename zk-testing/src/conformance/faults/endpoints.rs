//! Unusual endpoints for connection tests: closed ports, silent listeners, black holes, and an IPv6
//! proxy.

use std::{
    io,
    mem::ManuallyDrop,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream},
    thread,
    time::Duration,
};

use socket2::{Domain, SockRef, Socket, Type};

use crate::ensemble::Proxy;

/// A port that refuses connections until this is dropped. It is the local end of a connection,
/// because macOS does not answer at all for a socket that is only bound.
pub(crate) struct ClosedPort {
    socket: Socket,
    _peer: TcpListener,
}

impl ClosedPort {
    pub(crate) fn new() -> Self {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into()).unwrap();
        let (peer, address) = listen();
        socket.connect(&address.into()).unwrap();
        Self { socket, _peer: peer }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.socket.local_addr().unwrap().as_socket().unwrap()
    }
}

fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

/// Starts a listener that closes every connection at once.
pub(crate) fn closing_listener() -> SocketAddr {
    let (listener, address) = listen();
    thread::spawn(move || listener.incoming().for_each(drop));
    address
}

/// A listener that never reads from its connections or writes to them.
pub(crate) struct SilentListener(TcpListener);

impl SilentListener {
    pub(crate) fn new() -> Self {
        // The system completes connections without an `accept`.
        Self(listen().0)
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.0.local_addr().unwrap()
    }
}

/// An address that does not answer, so that only a timeout detects it: a listener with a full
/// queue. Linux drops further connection attempts.
pub(crate) struct BlackHole {
    listener: TcpListener,
    _queued: Vec<TcpStream>,
}

impl BlackHole {
    const MAX_QUEUED: usize = 64;
    const PROBE_TIMEOUT: Duration = Duration::from_millis(100);

    pub(crate) fn new() -> Self {
        let (listener, address) = listen();
        SockRef::from(&listener).listen(0).unwrap();
        // Fills the accept queue: connects until an attempt times out.
        let mut queued = Vec::new();
        loop {
            assert!(queued.len() < Self::MAX_QUEUED, "the accept queue does not fill despite a backlog of 0");
            match TcpStream::connect_timeout(&address, Self::PROBE_TIMEOUT) {
                Ok(stream) => queued.push(stream),
                Err(error) if error.kind() == io::ErrorKind::TimedOut => break,
                Err(error) => panic!("cannot fill the accept queue: {error}"),
            }
        }
        Self { listener, _queued: queued }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.listener.local_addr().unwrap()
    }
}

/// Listens at the IPv6 loopback address, and forwards all connections to a server.
///
/// Fails on a machine without IPv6, unless the environment variable `ZK_TESTING_NO_IPV6` is set.
/// Then it prints a note and listens at the IPv4 loopback address.
pub(crate) fn ipv6_proxy_to(server: SocketAddr) -> SocketAddr {
    let proxy = match Proxy::start_at((Ipv6Addr::LOCALHOST, 0).into(), server) {
        Ok(proxy) => proxy,
        Err(_) if std::env::var_os("ZK_TESTING_NO_IPV6").is_some() => {
            eprintln!("there is no IPv6 here, as ZK_TESTING_NO_IPV6 says: this is IPv4");
            Proxy::start(server).unwrap()
        }
        Err(error) => panic!("[::1] cannot be bound ({error}); on a machine without IPv6, set ZK_TESTING_NO_IPV6"),
    };
    // The proxy is leaked, so that the client can close its session after the scenario.
    ManuallyDrop::new(proxy).address()
}
