//! A ZooKeeper session on a target without the standard library. `docs/embedding/bare-protocol.md`
//! explains it.
//!
//! A *link* is one connection to a server. In `Session<T, W>`, the caller tags its requests with
//! `T` and its watches with `W`, and gets the tags back in events.
//! `Links` records which links the loop has opened, and whether a write is still in progress.
#![no_std]

extern crate alloc;

use alloc::collections::BTreeMap;
use core::{fmt, time::Duration};

use bytes::{Buf, BytesMut};
use zk_proto::{
    Action, Instant, LinkId, Links, Machine, Server, Session,
    session::{End, Event},
};

/// The clock and the sockets that the embedded platform must provide, besides an allocator.
pub trait Target {
    /// Why the connection failed. The session's events include this text.
    type Error: fmt::Display;
    /// A connection, which is closed when it is dropped.
    type Socket;

    /// Returns [`Instant::ORIGIN`] plus the time since the start, from a monotonic clock.
    fn now(&self) -> Instant;
    /// Opens a connection, or gives up after the timeout. If the server requires TLS, it must
    /// encrypt or fail.
    ///
    /// The session may open a second connection, to probe another server. A target with only one
    /// socket must then fail, and keep the first.
    fn open(&mut self, server: &Server, timeout: Duration) -> Result<Self::Socket, Self::Error>;
    /// Writes all of `bytes`.
    fn write_all(&mut self, socket: &mut Self::Socket, bytes: impl Buf) -> Result<(), Self::Error>;
    /// Reads without waiting, and returns 0 if nothing has arrived. Fails at the end of the stream.
    fn read(&mut self, socket: &mut Self::Socket, buffer: &mut [u8]) -> Result<usize, Self::Error>;
    /// Waits until one of the sockets is readable, or until the timeout. It may return early.
    fn wait(&mut self, sockets: &mut dyn Iterator<Item = &Self::Socket>, timeout: Option<Duration>);
}

// The loop's part.

/// Drives a session until it has ended, and handles its events. To outlive an expiry, `handle`
/// calls [`Session::renew`] on `State::Ended`.
pub fn drive<T, W: Clone>(
    session: &mut Session<T, W>,
    target: &mut impl Target,
    mut handle: impl FnMut(Event<T, W>, &mut Session<T, W>),
) -> End {
    let mut links = Links::default();
    let mut sockets = BTreeMap::<LinkId, (_, BytesMut)>::new();
    let mut buffer = [0; 512];
    loop {
        for (&link, (socket, input)) in &mut sockets {
            session.handle_input(link, input, target.now());
            while session.wants_input() {
                let read = target.read(socket, &mut buffer);
                let read = read.inspect_err(|error| session.handle_failure(link, error, target.now()));
                let Ok(count @ 1..) = read else { break };
                input.extend_from_slice(&buffer[..count]);
                session.handle_input(link, input, target.now());
            }
        }
        while let Some(event) = session.poll_event() {
            handle(event, session);
        }
        match session.poll_action(&mut links, target.now()) {
            Action::Work => {}
            Action::Close(link) => _ = sockets.remove(&link),
            Action::Dial { link, server, timeout } => match target.open(&server, timeout) {
                Ok(socket) => {
                    sockets.insert(link, (socket, BytesMut::new()));
                    session.handle_connected(link, target.now());
                }
                Err(error) => session.handle_failure(link, &error, target.now()),
            },
            Action::Write { link, bytes } => {
                let Some((socket, _)) = sockets.get_mut(&link) else { continue };
                match target.write_all(socket, bytes) {
                    Ok(()) => links.written(link),
                    Err(error) => session.handle_failure(link, &error, target.now()),
                }
            }
            Action::Wait { timeout, .. } => target.wait(&mut sockets.values().map(|(socket, _)| socket), timeout),
            Action::End(end) => return end,
        }
    }
}
