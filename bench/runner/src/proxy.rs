//! Makes a [`Proxy`] delay what a server sends, and count the traffic of its clients.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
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

/// Counters of the traffic through one or more proxies.
#[derive(Default)]
pub(crate) struct Traffic {
    requests: AtomicU64,
    client_frames: AtomicU64,
    bytes: AtomicU64,
}

impl Traffic {
    /// Returns the number of requests, excluding handshakes and heartbeats. A transaction is one
    /// request.
    pub(crate) fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    /// Returns the number of requests, including handshakes, heartbeats and four-letter words.
    pub(crate) fn client_frames(&self) -> u64 {
        self.client_frames.load(Ordering::Relaxed)
    }

    /// Returns the bytes of both directions.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    fn count_bytes(&self, length: usize) {
        self.bytes.fetch_add(length as u64, Ordering::Relaxed);
    }
}

/// Starts a proxy that adds the whole `round_trip` to replies and events. To a client, that looks
/// the same as half the delay in each direction.
pub(crate) fn start(server: SocketAddr, round_trip: Duration, traffic: Arc<Traffic>) -> io::Result<Proxy> {
    // The closure serves one connection. It gets the sockets to the client and to the server.
    Proxy::start_reserved_with(server, move |client, server| {
        if round_trip.is_zero() {
            forward_replies(server.try_clone()?, client.try_clone()?, Arc::clone(&traffic));
        } else {
            delay_replies(server.try_clone()?, client.try_clone()?, round_trip, Arc::clone(&traffic));
        }
        // Reading from `input` also forwards the bytes, so the code below only has to count.
        let mut input = BufReader::with_capacity(READ_BYTES, ForwardingReader { client, server, traffic: &traffic });
        // Counts the first message as soon as any of it arrives. It may be a four-letter word
        // instead of a handshake, and then `read_frame` never succeeds.
        if !input.fill_buf()?.is_empty() {
            traffic.client_frames.fetch_add(1, Ordering::Relaxed);
        }
        let _handshake = read_frame(&mut input)?;
        loop {
            let frame = read_frame(&mut input)?;
            traffic.client_frames.fetch_add(1, Ordering::Relaxed);
            // The opcode follows the length and the xid.
            if frame[8..12] != i32::from(OpCode::Ping).to_be_bytes() {
                traffic.requests.fetch_add(1, Ordering::Relaxed);
            }
        }
    })
}

fn forward_replies(mut server: TcpStream, mut client: TcpStream, traffic: Arc<Traffic>) {
    thread::spawn(move || {
        let mut buffer = vec![0; READ_BYTES];
        while let Ok(length @ 1..) = server.read(&mut buffer) {
            traffic.count_bytes(length);
            client.write_all(&buffer[..length])?;
        }
        client.shutdown(Shutdown::Both)
    });
}

fn delay_replies(mut server: TcpStream, mut client: TcpStream, delay: Duration, traffic: Arc<Traffic>) {
    let (sender, delayed) = mpsc::channel();
    thread::spawn(move || {
        let mut buffer = vec![0; READ_BYTES];
        while let Ok(length @ 1..) = server.read(&mut buffer) {
            traffic.count_bytes(length);
            _ = sender.send((Instant::now() + delay, buffer[..length].to_vec()));
        }
    });
    thread::spawn(move || {
        for (time, bytes) in delayed {
            thread::sleep(time.saturating_duration_since(Instant::now()));
            client.write_all(&bytes)?;
        }
        client.shutdown(Shutdown::Both)
    });
}

/// Reads from a client, and forwards each read to the server in one write to keep batches intact.
struct ForwardingReader<'a> {
    client: &'a TcpStream,
    server: &'a TcpStream,
    traffic: &'a Traffic,
}

impl Read for ForwardingReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.client.read(buffer)?;
        self.traffic.count_bytes(length);
        self.server.write_all(&buffer[..length])?;
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A reader at end of file that records the size of the buffer it is given.
    struct Eof {
        buffer_len: usize,
    }

    impl Read for Eof {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.buffer_len = buffer.len();
            Ok(0)
        }
    }

    #[test]
    fn reading_a_four_letter_word_as_a_frame_allocates_no_large_buffer() {
        let mut eof = Eof { buffer_len: 0 };

        // Read as a length prefix, `srvr` announces a frame of almost 2 GB.
        let error = read_frame(b"srvr".chain(&mut eof)).unwrap_err();

        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
        assert!(eof.buffer_len <= READ_BYTES, "{} bytes", eof.buffer_len);
    }
}
