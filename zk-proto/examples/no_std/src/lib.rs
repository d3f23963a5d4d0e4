//! A ZooKeeper session on a target without the standard library. `docs/embedding/bare-protocol.md`
//! explains it.
//!
//! A *link* is one connection to a server. In `Session<T, W>`, the caller tags its requests with
//! `T` and its watches with `W`, and gets the tags back in events.
//! `Links` records which links the loop has opened, and whether a write is still in progress.
#![no_std]

use core::{fmt, time::Duration};

use bytes::{Buf, BytesMut};
use zk_proto::{
    Action, Instant, Links, Machine, Server, Session,
    session::{End, Event},
};

/// The clock and the connection that the embedded platform must provide, besides an allocator.
pub trait Target {
    /// Why the connection failed. The session's events include this text.
    type Error: fmt::Display;

    /// Returns [`Instant::ORIGIN`] plus the time since the start, from a monotonic clock.
    fn now(&self) -> Instant;
    /// Opens a connection, or gives up after the timeout.
    fn open(&mut self, server: &Server, timeout: Duration) -> Result<(), Self::Error>;
    /// Closes the connection.
    fn close(&mut self);
    /// Writes some or all of `bytes`. Returns the number of bytes written.
    fn write(&mut self, bytes: &[u8]) -> Result<usize, Self::Error>;
    /// Waits for bytes, and returns how many there are: 0 after the timeout. Fails at the end of
    /// the stream. Without a connection, it waits for the timeout.
    fn read(&mut self, buffer: &mut [u8], timeout: Option<Duration>) -> Result<usize, Self::Error>;
}

// The loop's part.

/// Drives a session until it has ended, and handles its events.
pub fn drive<T, W: Clone>(
    session: &mut Session<T, W>,
    target: &mut impl Target,
    mut handle: impl FnMut(Event<T, W>, &mut Session<T, W>),
) -> End {
    let mut links = Links::default();
    let mut input = BytesMut::new();
    let mut buffer = [0; 512];
    let mut open_link = None;
    loop {
        while let Some(event) = session.poll_event() {
            handle(event, session);
        }
        match session.poll_action(&mut links, target.now()) {
            // Events are ready, and the next iteration handles them. A loop that always has other
            // work may never get `Wait`, so it must also read here, without blocking.
            Action::Work => {}
            Action::Close(_) => target.close(),
            Action::Dial { link, server, timeout } => match target.open(&server, timeout) {
                Ok(()) => {
                    open_link = Some(link);
                    input.clear();
                    session.handle_connected(link, target.now());
                }
                Err(error) => session.handle_failure(link, &error, target.now()),
            },
            Action::Write { link, mut bytes } => {
                while bytes.has_remaining() {
                    match target.write(bytes.chunk()) {
                        Ok(count) => bytes.advance(count),
                        Err(error) => {
                            session.handle_failure(link, &error, target.now());
                            break;
                        }
                    }
                }
                links.written(link);
            }
            Action::Wait { timeout, .. } => match (open_link, target.read(&mut buffer, timeout)) {
                (Some(link), Ok(count)) => {
                    input.extend_from_slice(&buffer[..count]);
                    session.handle_input(link, &mut input, target.now());
                }
                (Some(link), Err(error)) => session.handle_failure(link, &error, target.now()),
                (None, _) => {}
            },
            Action::End(end) => return end,
        }
    }
}
