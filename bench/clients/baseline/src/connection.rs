//! A blocking connection that sends encoded requests, and counts the replies without decoding them.

use std::{
    borrow::Cow,
    env,
    io::{self, Read, Write},
    net::TcpStream,
    sync::Arc,
};

use bench_harness::requests;
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned,
    crypto::ring,
    pki_types::{CertificateDer, ServerName, pem::PemObject},
};

const BUFFER_BYTES: usize = 4 << 20;
const SMALL_BUFFER_BYTES: usize = 64;

/// A whole window of requests is sent in one write if it is smaller than this.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// The offset of a reply's body: after the length prefix and a header of 16 bytes.
const BODY_OFFSET: usize = 20;

pub(crate) struct Connection<S> {
    stream: S,
    buffer: Vec<u8>,
    frames: FrameCounter,
}

/// Finds the ends of replies.
#[derive(Default)]
struct FrameCounter {
    /// How many bytes of the current reply are still missing. Zero until its length is known.
    missing: usize,
    /// The bytes of an incomplete length field.
    prefix: Vec<u8>,
}

impl Connection<TcpStream> {
    pub(crate) fn connect(server: &str) -> io::Result<Self> {
        Self::handshake(open(server)?, BUFFER_BYTES)
    }

    /// Connects with a small read buffer, for idle sessions.
    pub(crate) fn connect_small(server: &str) -> io::Result<Self> {
        Self::handshake(open(server)?, SMALL_BUFFER_BYTES)
    }
}

impl Connection<StreamOwned<ClientConnection, TcpStream>> {
    /// Connects over TLS, and trusts the runner's certificate.
    pub(crate) fn connect_tls(server: &str) -> io::Result<Self> {
        let path = env::var_os("BENCH_CERTIFICATE").ok_or(io::ErrorKind::NotFound)?;
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_file_iter(path).map_err(io::Error::other)? {
            roots.add(certificate.map_err(io::Error::other)?).map_err(io::Error::other)?;
        }
        #[allow(deprecated, reason = "nothing here needs post-quantum algorithms")]
        let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let name = ServerName::try_from("localhost").map_err(io::Error::other)?;
        let mut tls = ClientConnection::new(Arc::new(config), name).map_err(io::Error::other)?;
        // By default, rustls accepts only 64 KiB at a time, which would split large writes.
        tls.set_buffer_limit(None);
        Self::handshake(StreamOwned::new(tls, open(server)?), BUFFER_BYTES)
    }
}

fn open(server: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(server)?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

impl<S: Read + Write> Connection<S> {
    fn handshake(stream: S, buffer_bytes: usize) -> io::Result<Self> {
        let mut connection = Self { stream, buffer: vec![0; buffer_bytes], frames: FrameCounter::default() };
        connection.send(&requests::handshake())?;
        connection.receive(1)?;
        Ok(connection)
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

    /// Makes `count` requests, at most `window` of them in flight.
    ///
    /// `requests` holds one or more encoded requests of equal length. They are sent in a cycle:
    /// `ABC` with a `count` of 5 sends `ABCAB`.
    pub(crate) fn pipeline(&mut self, requests: &[u8], count: usize, window: usize) -> io::Result<()> {
        let request_len = requests::first_len(requests);
        // Each write is a slice of `batch`. For small requests, `batch` repeats the cycle
        // (`ABCABC…`), so that one write can fill the window. Large requests take several writes.
        let batch = repeat_to_cover_window(requests, request_len, window);
        let mut offset = 0;
        let mut to_send = count;
        let mut to_receive = count;
        let mut free_slots = window;
        while to_receive > 0 {
            let mut left_in_round = to_send.min(free_slots);
            to_send -= left_in_round;
            free_slots -= left_in_round;
            while left_in_round > 0 {
                let left_in_batch = (batch.len() - offset) / request_len;
                let in_this_write = left_in_round.min(left_in_batch);
                self.send(&batch[offset..offset + in_this_write * request_len])?;
                // All cycles in `batch` are identical, so wrap around into the first one.
                offset = (offset + in_this_write * request_len) % requests.len();
                left_in_round -= in_this_write;
            }
            let received = self.receive_some()?;
            to_receive = to_receive.saturating_sub(received);
            free_slots += received;
        }
        Ok(())
    }

    /// Sends `count` requests of equal length, `window` at a time, and awaits each batch's replies.
    pub(crate) fn send_in_batches(&mut self, requests: &[u8], count: usize, window: usize) -> io::Result<()> {
        let request_len = requests.len().div_ceil(count.max(1));
        for chunk in requests.chunks(request_len * window) {
            self.send(chunk)?;
            self.receive(chunk.len().div_ceil(request_len))?;
        }
        Ok(())
    }

    /// Reads a node that contains a number. Returns `None` if it does not contain one yet.
    pub(crate) fn read_number(&mut self, path: &str) -> io::Result<Option<f64>> {
        self.send(&requests::get_data(path))?;
        let mut reply = vec![0; 4096];
        let mut end = 0;
        loop {
            let count = self.stream.read(&mut reply[end..])?;
            if count == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            end += count;
            let received = &reply[..end];
            let Some(frame_len) = length_at(received, 0) else { continue };
            if end >= 4 + frame_len {
                let data = length_at(received, BODY_OFFSET).and_then(|len| reply[BODY_OFFSET + 4..].get(..len));
                return Ok(data.and_then(|data| str::from_utf8(data).ok()?.parse().ok()));
            }
        }
    }

    /// Reads once, and returns how many frames that completed.
    fn receive_some(&mut self) -> io::Result<usize> {
        let count = self.stream.read(&mut self.buffer)?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(self.frames.count(&self.buffer[..count]))
    }
}

/// Repeats small requests, so that a whole window is one contiguous slice.
fn repeat_to_cover_window(requests: &[u8], request_len: usize, window: usize) -> Cow<'_, [u8]> {
    let window_bytes = request_len * window;
    if window <= 1 || window_bytes >= MAX_BATCH_BYTES {
        return Cow::Borrowed(requests);
    }
    // The slice can start anywhere in the first copy, hence the extra copy at the end.
    Cow::Owned(requests.repeat(window_bytes.div_ceil(requests.len()) + 1))
}

/// Reads the length field at `offset`, or returns `None` if it has not arrived yet.
fn length_at(received: &[u8], offset: usize) -> Option<usize> {
    let field = received.get(offset..)?.first_chunk::<4>()?;
    Some(u32::from_be_bytes(*field) as usize)
}

impl FrameCounter {
    /// Consumes the next bytes of the stream, and returns how many replies end in them.
    fn count(&mut self, bytes: &[u8]) -> usize {
        let mut frames = 0;
        let mut offset = 0;
        while offset < bytes.len() {
            if self.missing > 0 {
                let skipped = self.missing.min(bytes.len() - offset);
                self.missing -= skipped;
                offset += skipped;
                frames += usize::from(self.missing == 0);
                continue;
            }
            // The usual case: the next length field is complete in `bytes`.
            let whole_prefix = if self.prefix.is_empty() { bytes[offset..].first_chunk() } else { None };
            if let Some(prefix) = whole_prefix {
                self.missing = u32::from_be_bytes(*prefix) as usize;
                offset += 4;
                continue;
            }
            // The length field is split between two reads, so it is collected byte by byte.
            self.prefix.push(bytes[offset]);
            offset += 1;
            if let Some(prefix) = self.prefix.first_chunk() {
                self.missing = u32::from_be_bytes(*prefix) as usize;
                self.prefix.clear();
            }
        }
        frames
    }
}
