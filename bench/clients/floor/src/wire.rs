//! A connection that counts replies.

use std::{
    env,
    fs::File,
    io::{self, BufReader, Read, Write},
    net::TcpStream,
    sync::Arc,
};

use bench_harness::requests;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned, pki_types::ServerName};

const ROOM: usize = 4 << 20;
const LITTLE_ROOM: usize = 64;

pub(crate) struct Wire<S> {
    stream: S,
    buffer: Vec<u8>,
    frames: Frames,
}

/// Finds the ends of replies.
#[derive(Default)]
struct Frames {
    /// The number of missing bytes of the current reply, with its length field as far as it is
    /// known.
    missing: usize,
    /// The bytes of an incomplete length field.
    head: Vec<u8>,
}

impl Wire<TcpStream> {
    pub(crate) fn connect(server: &str) -> io::Result<Self> {
        Self::handshake(open(server)?, ROOM)
    }

    /// Connects with small buffers.
    pub(crate) fn connect_small(server: &str) -> io::Result<Self> {
        Self::handshake(open(server)?, LITTLE_ROOM)
    }
}

impl Wire<StreamOwned<ClientConnection, TcpStream>> {
    /// Connects by TLS, and trusts the runner's certificate.
    pub(crate) fn connect_tls(server: &str) -> io::Result<Self> {
        let path = env::var_os("BENCH_CERTIFICATE").ok_or(io::ErrorKind::NotFound)?;
        let mut roots = RootCertStore::empty();
        for certificate in rustls_pemfile::certs(&mut BufReader::new(File::open(path)?)) {
            roots.add(certificate?).map_err(io::Error::other)?;
        }
        let config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
        let name = ServerName::try_from("localhost").map_err(io::Error::other)?;
        let mut connection = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
        connection.set_buffer_limit(None);
        Self::handshake(StreamOwned::new(connection, open(server)?), ROOM)
    }
}

fn open(server: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(server)?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

impl<S: Read + Write> Wire<S> {
    fn handshake(stream: S, room: usize) -> io::Result<Self> {
        let mut wire = Self { stream, buffer: vec![0; room], frames: Frames::default() };
        wire.send(&requests::handshake())?;
        wire.receive(1)?;
        Ok(wire)
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes)?;
        self.stream.flush()
    }

    /// Receives at least this many frames.
    pub(crate) fn receive(&mut self, mut frames: usize) -> io::Result<()> {
        while frames > 0 {
            frames = frames.saturating_sub(self.receive_some()?);
        }
        Ok(())
    }

    /// Makes this many requests, at most `window` of them in flight. Takes them in turn from
    /// `requests`, which have equal lengths.
    pub(crate) fn window(&mut self, requests: &[u8], count: usize, window: usize) -> io::Result<()> {
        let each = requests::first_len(requests);
        let repeated;
        let batch = if window > 1 && each * window < 1 << 20 {
            repeated = requests.repeat((each * window).div_ceil(requests.len()) + 1);
            &repeated[..]
        } else {
            requests
        };
        let mut at = 0;
        let mut to_send = count;
        let mut to_receive = count;
        let mut room = window;
        while to_receive > 0 {
            let mut now = to_send.min(room);
            to_send -= now;
            room -= now;
            while now > 0 {
                let some = now.min((batch.len() - at) / each);
                self.send(&batch[at..at + some * each])?;
                at = (at + some * each) % requests.len();
                now -= some;
            }
            let received = self.receive_some()?;
            to_receive = to_receive.saturating_sub(received);
            room += received;
        }
        Ok(())
    }

    /// Sends requests of equal length, at most `window` of them in flight.
    pub(crate) fn stream_all(&mut self, requests: &[u8], count: usize, window: usize) -> io::Result<()> {
        let batch = requests.len().div_ceil(count.max(1)) * window;
        for chunk in requests.chunks(batch) {
            self.send(chunk)?;
            let each = requests.len().div_ceil(count.max(1));
            self.receive(chunk.len().div_ceil(each))?;
        }
        Ok(())
    }

    /// Reads a node that contains a number. Returns nothing if it does not contain one yet.
    pub(crate) fn number(&mut self, path: &str) -> io::Result<Option<f64>> {
        self.send(&requests::get_data(path, false))?;
        let mut reply = vec![0; 4096];
        let mut end = 0;
        loop {
            end += self.stream.read(&mut reply[end..])?;
            let length = |at: usize| {
                reply[..end]
                    .get(at..at + 4)
                    .map(|bytes| u32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]) as usize)
            };
            if length(0).is_some_and(|frame| end >= 4 + frame) {
                // A reply has a header of 16 bytes after its length.
                let data = length(20).and_then(|bytes| reply.get(24..24 + bytes));
                return Ok(data.and_then(|data| str::from_utf8(data).ok()?.parse().ok()));
            }
        }
    }

    fn receive_some(&mut self) -> io::Result<usize> {
        let count = self.stream.read(&mut self.buffer)?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(self.frames.count(&self.buffer[..count]))
    }
}

impl Frames {
    /// Returns how many replies end in these bytes, which follow the earlier ones.
    fn count(&mut self, bytes: &[u8]) -> usize {
        let mut frames = 0;
        let mut at = 0;
        while at < bytes.len() {
            if self.missing > 0 {
                let step = self.missing.min(bytes.len() - at);
                self.missing -= step;
                at += step;
                frames += usize::from(self.missing == 0);
                continue;
            }
            if let (true, Some(head)) = (self.head.is_empty(), bytes[at..].first_chunk()) {
                self.missing = u32::from_be_bytes(*head) as usize;
                at += 4;
                continue;
            }
            self.head.push(bytes[at]);
            at += 1;
            if let Some(head) = self.head.first_chunk() {
                self.missing = u32::from_be_bytes(*head) as usize;
                self.head.clear();
            }
        }
        frames
    }
}
