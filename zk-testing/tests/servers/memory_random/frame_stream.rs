//! A connection to a real server.

use std::{
    io::{self, Read, Write},
    net::{Shutdown, SocketAddr, TcpStream},
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use zk_proto::{
    record::ReplyHeader,
    wire::{Decoder, split_frame},
};

use crate::memory_client::Frame;

/// Larger than any reply in this test.
const FRAME_LIMIT: usize = 16 << 20;

const HEADER_BYTES: usize = 16;

pub(crate) struct FrameStream {
    socket: TcpStream,
    received: BytesMut,
}

/// The next input of a connection.
pub(crate) enum Received {
    Frame(Bytes),
    Closed,
    /// No input, for longer than allowed.
    Timeout,
}

impl FrameStream {
    pub(crate) fn connect(address: SocketAddr, read_timeout: Duration) -> Self {
        let socket = TcpStream::connect(address).expect("the server listens");
        socket.set_nodelay(true).expect("a socket takes options");
        socket.set_read_timeout(Some(read_timeout)).expect("a socket takes options");
        Self { socket, received: BytesMut::new() }
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) {
        // If the server has closed the connection already, the next read reports that.
        _ = self.socket.write_all(bytes);
    }

    /// Closes the sending direction.
    pub(crate) fn finish(&mut self) {
        _ = self.socket.shutdown(Shutdown::Write);
    }

    pub(crate) fn receive(&mut self) -> Received {
        loop {
            if let Some(frame) = split_frame(&mut self.received, FRAME_LIMIT).expect("a server sends no huge frames") {
                return Received::Frame(frame);
            }
            let mut piece = [0; 1 << 14];
            match self.socket.read(&mut piece) {
                Ok(0) => return Received::Closed,
                Ok(count) => self.received.extend_from_slice(&piece[..count]),
                Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return Received::Closed,
                Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
                    return Received::Timeout;
                }
                Err(error) => panic!("no frame: {error}"),
            }
        }
    }
}

/// Splits a frame into header and body.
pub(crate) fn parse_frame(mut body: Bytes) -> Frame {
    let header = body.split_to(HEADER_BYTES.min(body.len()));
    let header: ReplyHeader = Decoder::new(header).get().expect("a frame has a header");
    Frame { header, body }
}
