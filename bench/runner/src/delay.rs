//! Makes a [`Proxy`] delay what a server sends, and count the requests of its clients.

use std::{
    io::{self, BufReader, Read, Write},
    net::{Shutdown, SocketAddr, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use zk_blocking::code::OpCode;
use zk_testing::ensemble::{Proxy, read_frame};

const READ_BYTES: usize = 1 << 16;

/// Starts a proxy that adds the whole `round_trip` to replies and events. Clients cannot tell that
/// from half of it in each direction.
///
/// It counts `requests` without handshakes and heartbeats. A transaction is one request.
pub(crate) fn proxy(server: SocketAddr, round_trip: Duration, requests: Arc<AtomicU64>) -> io::Result<Proxy> {
    Proxy::start_with(server, move |client, server| {
        delay_replies(server.try_clone()?, client.try_clone()?, round_trip);
        let mut input = BufReader::with_capacity(READ_BYTES, Forwarded { client, server });
        let _handshake = read_frame(&mut input)?;
        loop {
            // The operation follows the length and the request's number.
            if read_frame(&mut input)?[8..12] != i32::from(OpCode::Ping).to_be_bytes() {
                requests.fetch_add(1, Ordering::Relaxed);
            }
        }
    })
}

fn delay_replies(mut server: TcpStream, mut client: TcpStream, delay: Duration) {
    let (sender, due) = mpsc::channel();
    thread::spawn(move || {
        let mut buffer = vec![0; READ_BYTES];
        while let Ok(length @ 1..) = server.read(&mut buffer) {
            _ = sender.send((Instant::now() + delay, buffer[..length].to_vec()));
        }
    });
    thread::spawn(move || {
        for (time, bytes) in due {
            thread::sleep(time.saturating_duration_since(Instant::now()));
            client.write_all(&bytes)?;
        }
        client.shutdown(Shutdown::Both)
    });
}

/// The bytes of a client. Each read goes to the server in one write, so batches stay together.
struct Forwarded<'a> {
    client: &'a TcpStream,
    server: &'a TcpStream,
}

impl Read for Forwarded<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.client.read(buffer)?;
        self.server.write_all(&buffer[..length])?;
        Ok(length)
    }
}
