//! The part of ZooKeeper's protocol that is needed to control servers without a client library.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::time::Duration;

use bytes::BytesMut;
use zk_proto::{
    code::OpCode,
    record::{Acl, RequestHeader},
    wire::Encoder,
};

const NO_NODE: i32 = -101;
const NODE_EXISTS: i32 = -110;

/// A reply header consists of xid, zxid and error code.
const REPLY_HEADER_BYTES: usize = 16;
const ERROR_FIELD: Range<usize> = 12..16;
/// The negotiated timeout in a connect response.
const TIMEOUT_FIELD: Range<usize> = 4..8;

/// Larger than any reply to the requests below.
const FRAME_LIMIT: usize = 1 << 16;

/// Sends a four-letter word, and returns the answer. `time_limit` applies to each step.
pub(super) fn four_letter(address: SocketAddr, word: &str, time_limit: Duration) -> io::Result<String> {
    let mut stream = connect(address, time_limit)?;
    stream.write_all(word.as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

/// A session of a few requests, one at a time.
pub(super) struct Session {
    stream: TcpStream,
    last_xid: i32,
}

impl Session {
    pub(super) fn open(address: SocketAddr, time_limit: Duration) -> io::Result<Self> {
        let mut stream = connect(address, time_limit)?;
        let response = exchange(&mut stream, |request| {
            request.int(0); // protocol version
            request.long(0); // last zxid seen
            request.int(10_000); // timeout in ms
            request.long(0); // a new session
            request.buffer(Some(&[0; 16])); // with no password yet
            request.boolean(false); // not on a read-only server
        })?;
        // A server refuses with a timeout of zero, or with a bare reply header if it is read-only.
        let is_refused = response.len() <= REPLY_HEADER_BYTES || response[TIMEOUT_FIELD] == [0; 4];
        if is_refused {
            return Err(io::Error::new(io::ErrorKind::ConnectionRefused, format!("{address} refused a session")));
        }
        Ok(Self { stream, last_xid: 0 })
    }

    /// Creates an empty persistent node that is open to all clients, unless it exists.
    pub(super) fn create(&mut self, path: &str) -> io::Result<()> {
        let code = self.call(OpCode::Create, |request| {
            request.text(path);
            request.text(""); // no data
            request.put(&Some(Acl::open()));
            request.int(0); // persistent
        })?;
        match code {
            0 | NODE_EXISTS => Ok(()),
            code => Err(io::Error::other(format!("error {code} on creating {path}"))),
        }
    }

    pub(super) fn exists(&mut self, path: &str) -> io::Result<bool> {
        let code = self.call(OpCode::Exists, |request| {
            request.text(path);
            request.boolean(false); // no watch
        })?;
        match code {
            0 => Ok(true),
            NO_NODE => Ok(false),
            code => Err(io::Error::other(format!("error {code} on looking for {path}"))),
        }
    }

    pub(super) fn close(mut self) -> io::Result<()> {
        self.call(OpCode::CloseSession, |_| {}).map(drop)
    }

    /// Returns the error code of the reply, or zero for success.
    fn call(&mut self, op: OpCode, body: impl FnOnce(&mut Encoder<'_>)) -> io::Result<i32> {
        self.last_xid += 1;
        let reply = exchange(&mut self.stream, |request| {
            request.put(&RequestHeader { xid: self.last_xid, op });
            body(request);
        })?;
        match reply.get(ERROR_FIELD) {
            Some(code) => Ok(i32::from_be_bytes(code.try_into().expect("the range is four bytes long"))),
            None => Err(io::Error::new(io::ErrorKind::InvalidData, "a reply without a header")),
        }
    }
}

/// Sends a frame, and returns the next frame of the server.
fn exchange(stream: &mut TcpStream, write: impl FnOnce(&mut Encoder<'_>)) -> io::Result<Vec<u8>> {
    let mut body = BytesMut::new();
    let mut frame = BytesMut::new();
    write(&mut Encoder::new(&mut body));
    // A frame is encoded like a buffer: a 4-byte length, then the bytes.
    Encoder::new(&mut frame).buffer(Some(&body));
    stream.write_all(&frame)?;
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let length = usize::try_from(i32::from_be_bytes(length)).unwrap_or(usize::MAX);
    if length > FRAME_LIMIT {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("a frame of {length} bytes")));
    }
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn connect(address: SocketAddr, time_limit: Duration) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, time_limit)?;
    stream.set_read_timeout(Some(time_limit))?;
    stream.set_write_timeout(Some(time_limit))?;
    stream.set_nodelay(true)?;
    Ok(stream)
}
