//! The service: greets each *visitor* (a TCP peer), and echoes its messages.

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind, Read, Write},
};

use bytes::{Buf, Bytes, BytesMut};
use mio::{
    Interest, Registry, Token,
    event::Event,
    net::{TcpListener, TcpStream},
};

use super::{FIRST_VISITOR, LISTENER};

/// The maximum number of bytes that wait for a visitor. Above it, the service stops reading from
/// that visitor.
const MAX_OUTPUT_BYTES: usize = 16 * 1024;

pub(crate) struct Greeter {
    listener: TcpListener,
    visitors: BTreeMap<usize, Visitor>,
    next_token: usize,
    greeting: Bytes,
}

struct Visitor {
    stream: TcpStream,
    /// mio's events are edge-triggered, so this and `is_writable` stay set until `WouldBlock`.
    is_readable: bool,
    is_writable: bool,
    is_greeted: bool,
    output: BytesMut,
}

impl Greeter {
    pub(crate) fn new(registry: &Registry, listener: std::net::TcpListener) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        let mut listener = TcpListener::from_std(listener);
        registry.register(&mut listener, LISTENER, Interest::READABLE)?;
        Ok(Self { listener, visitors: BTreeMap::new(), next_token: FIRST_VISITOR, greeting: Bytes::new() })
    }

    /// Accepts all waiting connections.
    pub(crate) fn accept(&mut self, registry: &Registry) -> io::Result<()> {
        loop {
            match self.listener.accept() {
                Ok((mut stream, _)) => {
                    registry.register(&mut stream, Token(self.next_token), Interest::READABLE | Interest::WRITABLE)?;
                    self.visitors.insert(self.next_token, Visitor::new(stream));
                    self.next_token += 1;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::ConnectionAborted) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Records the readiness of a visitor's socket.
    pub(crate) fn handle_event(&mut self, event: &Event) {
        if let Some(visitor) = self.visitors.get_mut(&event.token().0) {
            visitor.is_readable |= event.is_readable();
            visitor.is_writable |= event.is_writable();
        }
    }

    /// Sends a new greeting to all visitors, and echoes their messages. Serves no visitor while the
    /// greeting is empty, and drops those that have disconnected. Returns true if the caller should
    /// call again without waiting for an event.
    pub(crate) fn serve(&mut self, greeting: &Bytes) -> bool {
        if self.greeting != greeting {
            self.greeting = greeting.clone();
            self.visitors.values_mut().for_each(|visitor| visitor.is_greeted = false);
        }
        let mut is_busy = false;
        // The greeting is empty until the client has read its node.
        if !self.greeting.is_empty() {
            self.visitors.retain(|_, visitor| {
                let served = visitor.serve(&self.greeting);
                is_busy |= matches!(served, Ok(true));
                served.is_ok()
            });
        }
        is_busy
    }
}

impl Visitor {
    fn new(stream: TcpStream) -> Self {
        Self { stream, is_readable: true, is_writable: true, is_greeted: false, output: BytesMut::new() }
    }

    /// Reads and writes once. Returns whether there may be more to do. Fails when the visitor has
    /// disconnected.
    fn serve(&mut self, greeting: &[u8]) -> io::Result<bool> {
        let mut buffer = [0; 1024];
        if self.is_readable && self.output.len() < MAX_OUTPUT_BYTES {
            match self.stream.read(&mut buffer) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(count) => self.output.extend_from_slice(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.is_readable = false,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        if !self.is_greeted && self.output.len() < MAX_OUTPUT_BYTES {
            self.output.extend_from_slice(greeting);
            self.output.extend_from_slice(b"\n");
            self.is_greeted = true;
        }
        if self.is_writable && self.output.has_remaining() {
            match self.stream.write(&self.output) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => self.output.advance(count),
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.is_writable = false,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        // While the socket is not writable, more input could not be echoed, so wait for an event.
        Ok(self.is_writable && (self.is_readable || self.output.has_remaining()))
    }
}
