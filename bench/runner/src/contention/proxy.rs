//! A proxy that delays what a server sends, and counts the requests of its clients.

use std::{
    io::{self, Read, Write},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc::{self, Receiver, Sender},
    },
    thread,
    time::{Duration, Instant},
};

use zk_blocking::code::OpCode;

/// It runs as long as the process.
pub(crate) struct DelayingProxy {
    address: SocketAddr,
    requests: Arc<AtomicU64>,
}

impl DelayingProxy {
    /// Starts a proxy that adds the whole `round_trip` to replies and events. Clients cannot tell
    /// that from half of it in each direction.
    pub(crate) fn start(server: SocketAddr, round_trip: Duration) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let proxy = Self { address: listener.local_addr()?, requests: Arc::default() };
        let requests = proxy.requests.clone();
        thread::spawn(move || {
            for client in listener.incoming() {
                if let Err(error) = client.and_then(|client| relay(client, server, round_trip, requests.clone())) {
                    eprintln!("the proxy has lost a connection: {error}");
                }
            }
        });
        Ok(proxy)
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the number of requests so far, without handshakes and heartbeats. A transaction is
    /// one request.
    pub(crate) fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }
}

/// Starts the threads of a connection. An error of one closes a socket, which ends the others.
fn relay(client: TcpStream, server: SocketAddr, delay: Duration, requests: Arc<AtomicU64>) -> io::Result<()> {
    let server = TcpStream::connect(server)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (to_client, from_server) = (client.try_clone()?, server.try_clone()?);
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        _ = forward_requests(&client, &server, &requests);
        server.shutdown(Shutdown::Both)
    });
    thread::spawn(move || receive_replies(&from_server, &sender, delay));
    thread::spawn(move || {
        _ = forward_replies(receiver, &to_client);
        to_client.shutdown(Shutdown::Both)
    });
    Ok(())
}

fn forward_requests(mut client: &TcpStream, mut server: &TcpStream, requests: &AtomicU64) -> io::Result<()> {
    let mut buffer = vec![0; 1 << 16];
    let mut frames = Frames::default();
    loop {
        let length = client.read(&mut buffer)?;
        if length == 0 {
            return Ok(());
        }
        server.write_all(&buffer[..length])?;
        requests.fetch_add(frames.count_requests(&buffer[..length]), Ordering::Relaxed);
    }
}

fn receive_replies(mut server: &TcpStream, due: &Sender<(Instant, Vec<u8>)>, delay: Duration) -> io::Result<()> {
    let mut buffer = vec![0; 1 << 16];
    loop {
        let length = server.read(&mut buffer)?;
        if length == 0 || due.send((Instant::now() + delay, buffer[..length].to_vec())).is_err() {
            return Ok(());
        }
    }
}

fn forward_replies(due: Receiver<(Instant, Vec<u8>)>, mut client: &TcpStream) -> io::Result<()> {
    for (time, bytes) in due {
        thread::sleep(time.saturating_duration_since(Instant::now()));
        client.write_all(&bytes)?;
    }
    Ok(())
}

/// Splits the bytes of a client into frames.
#[derive(Default)]
struct Frames {
    incomplete: Vec<u8>,
    is_past_handshake: bool,
}

impl Frames {
    /// Returns how many requests these bytes complete.
    fn count_requests(&mut self, bytes: &[u8]) -> u64 {
        self.incomplete.extend_from_slice(bytes);
        let (mut rest, mut requests) = (&self.incomplete[..], 0);
        while let Some((length, body)) = rest.split_first_chunk() {
            let Some((frame, next)) = body.split_at_checked(u32::from_be_bytes(*length) as usize) else { break };
            // The operation follows the request's number.
            let is_heartbeat = frame.get(4..8) == Some(&i32::from(OpCode::Ping).to_be_bytes()[..]);
            requests += u64::from(self.is_past_handshake && !is_heartbeat);
            self.is_past_handshake = true;
            rest = next;
        }
        let used = self.incomplete.len() - rest.len();
        self.incomplete.drain(..used);
        requests
    }
}
