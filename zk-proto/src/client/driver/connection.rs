//! One connection of the driver: completes its dial, and moves bytes between its stream and the
//! `Machine`.

use core::{
    fmt,
    future::Future,
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll, ready},
};
use std::io::{self, IoSlice};

use bytes::{Buf, BytesMut};

use super::{
    addresses::{DialOrder, SilentAddresses},
    dial::{DialError, Dialled},
    read_buffer::ReadBufferSizer,
    read_pause::FULL_READ_BYTES,
};
use crate::{Instant, LinkId, Machine, Server, Transmit, client::Io};

/// The maximum number of reads and of writes in one turn of the driver's loop, so that a busy
/// stream cannot starve the timers.
const MAX_READS_PER_TURN: usize = 8;
const MAX_WRITES_PER_TURN: usize = 8;

/// A read of this size probably contains several replies, so the driver yields to their callers
/// (`should_yield`). After a single reply, it is faster to sleep and be woken by the caller's next
/// request, because a multi-threaded runtime is slow to resume a task that has yielded.
const LARGE_READ_BYTES: usize = 1024;

const MAX_CHUNKS_PER_WRITE: usize = 32;

/// A connection in any stage.
///
/// `S` is the stream, and `F` the future of a dial.
pub(super) struct Connection<S, F> {
    pub(super) id: LinkId,
    pub(super) stage: Stage<S, F>,
}

pub(super) enum Stage<S, F> {
    /// The server's addresses are being looked up.
    Resolving(Server),
    /// The addresses are being dialled, in this `order`. After a failed lookup, the driver dials
    /// the addresses from an earlier one. If that fails too, it reports both errors.
    Dialing {
        dial: F,
        order: DialOrder,
        lookup_error: Option<Box<DialError>>,
    },
    Open(Open<S>),
    /// The stream to this address was passed to a [`Pump`](crate::Pump), which does its IO.
    InPump(SocketAddr),
    /// The connection failed, and the failure was reported to the machine.
    Failed,
}

pub(super) struct Open<S> {
    pub(super) stream: S,
    /// The server's address, until the server has sent something.
    unconfirmed_address: Option<SocketAddr>,
    has_answered: bool,
    input: BytesMut,
    sizer: ReadBufferSizer,
    pub(super) reading: Reading,
    /// The machine has stopped accepting input, so `input` may hold complete frames. They are
    /// passed to it before the next read.
    is_input_paused: bool,
    /// Whether a read has returned `LARGE_READ_BYTES` or more since the last `should_yield`.
    had_large_read: bool,
    /// Whether the last call of `should_yield` returned true.
    has_yielded: bool,
    /// The unwritten rest of a transmit. Boxed, because it is rare.
    unwritten: Option<Box<Transmit>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reading {
    Active,
    /// The last turn has emptied the stream, which held less than `FULL_READ_BYTES`.
    Trickling,
    /// The loop lets replies accumulate in the stream. See `read_pause.rs`.
    Paused,
}

pub(super) enum DialOutcome<S> {
    /// The caller sets the connection's next stage.
    Connected { stream: S, address: SocketAddr },
    /// The error was reported to the machine.
    Failed,
}

impl<S, F: Future<Output = Result<Dialled<S>, DialError>> + Unpin> Connection<S, F> {
    #[cold]
    pub(super) fn poll_dial(
        &mut self,
        machine: &mut impl Machine,
        silent_addresses: &mut SilentAddresses,
        cx: &mut Context<'_>,
        now: Instant,
    ) -> Poll<DialOutcome<S>> {
        let Stage::Dialing { dial, lookup_error, .. } = &mut self.stage else { return Poll::Pending };
        match ready!(Pin::new(dial).poll(cx)) {
            Ok(dialled) => {
                for address in dialled.silent {
                    silent_addresses.insert(address, now);
                }
                // The connected address also counts as silent, until the server has sent something.
                silent_addresses.insert(dialled.address, now);
                Poll::Ready(DialOutcome::Connected { stream: dialled.stream, address: dialled.address })
            }
            Err(error) => {
                match lookup_error.take() {
                    Some(lookup) => {
                        self.fail(machine, &format_args!("{lookup}; at its earlier addresses: {error}"), now);
                    }
                    None => self.fail(machine, &error, now),
                }
                Poll::Ready(DialOutcome::Failed)
            }
        }
    }

    /// Reads what has arrived. Returns whether the loop needs another turn.
    #[inline]
    pub(super) fn receive<M, I>(
        &mut self,
        machine: &mut M,
        io: &I,
        silent_addresses: &mut SilentAddresses,
        cx: &mut Context<'_>,
        now: Instant,
    ) -> bool
    where
        M: Machine,
        I: Io<Stream = S>,
    {
        match &mut self.stage {
            Stage::Failed | Stage::Resolving(_) | Stage::InPump(_) => false,
            Stage::Dialing { .. } => {
                let Poll::Ready(dialled) = self.poll_dial(machine, silent_addresses, cx, now) else { return false };
                if let DialOutcome::Connected { stream, address } = dialled {
                    self.stage = Stage::Open(Open::new(stream, address));
                    machine.handle_connected(self.id, now);
                }
                true
            }
            Stage::Open(Open { reading: Reading::Paused, .. }) => false,
            Stage::Open(open) => {
                let received = open.receive(self.id, machine, io, cx, now);
                // Do this even if the read ended with an error: a server closes the connection
                // right after it has answered a four-letter word.
                if open.has_answered
                    && let Some(address) = open.unconfirmed_address.take()
                {
                    silent_addresses.forget(address);
                }
                received.unwrap_or_else(|error| {
                    self.fail(machine, &error, now);
                    true
                })
            }
        }
    }

    /// Writes what the machine has to send. Returns whether the loop needs another turn.
    #[inline]
    pub(super) fn send<M, I>(&mut self, machine: &mut M, io: &I, cx: &mut Context<'_>, now: Instant) -> bool
    where
        M: Machine,
        I: Io<Stream = S>,
    {
        let Stage::Open(open) = &mut self.stage else { return false };
        match open.send(self.id, machine, io, cx, now) {
            Ok(needs_another_turn) => needs_another_turn,
            Err(error) => {
                // Otherwise, writes that were answered during the pause would count as lost.
                if open.reading == Reading::Paused {
                    _ = open.receive(self.id, machine, io, cx, now);
                }
                self.fail(machine, &error, now);
                true
            }
        }
    }

    /// Returns whether the driver should yield before it writes, so that the callers that just got
    /// replies can queue their next requests. Clears `had_large_read`.
    ///
    /// Never returns true twice in a row, or a steady stream of replies would starve the writes.
    pub(super) fn should_yield(&mut self) -> bool {
        let Stage::Open(open) = &mut self.stage else { return false };
        let should_yield = open.had_large_read && !open.has_yielded;
        open.had_large_read = false;
        open.has_yielded = should_yield;
        should_yield
    }

    /// Shrinks the read buffer if little has arrived since the driver's timer last fired.
    pub(super) fn shrink_if_quiet(&mut self) {
        if let Stage::Open(open) = &mut self.stage {
            open.sizer.shrink_if_quiet(&mut open.input);
        }
    }

    /// Makes the next turn pass the unparsed bytes to the machine again, even without new ones. A
    /// wrapper can empty a full event queue within `handle_input`, so `wants_input` never shows it.
    #[inline]
    pub(super) fn resume_unparsed_input(&mut self) {
        if let Stage::Open(open) = &mut self.stage {
            open.is_input_paused |= !open.input.is_empty();
        }
    }

    /// Returns whether the connection waits for a lookup of DNS SRV records.
    pub(super) fn waits_for_service(&self) -> bool {
        matches!(&self.stage, Stage::Resolving(server) if server.is_service())
    }

    /// Closes the connection and reports `error` to the machine.
    #[cold]
    pub(super) fn fail(&mut self, machine: &mut impl Machine, error: &dyn fmt::Display, now: Instant) {
        self.stage = Stage::Failed;
        machine.handle_failure(self.id, error, now);
    }
}

impl<S> Open<S> {
    fn new(stream: S, address: SocketAddr) -> Self {
        Self {
            stream,
            unconfirmed_address: Some(address),
            has_answered: false,
            input: BytesMut::new(),
            sizer: ReadBufferSizer::default(),
            reading: Reading::Active,
            is_input_paused: false,
            had_large_read: false,
            has_yielded: false,
            unwritten: None,
        }
    }

    /// Passes received bytes to the machine. Returns true if it stopped at `MAX_READS_PER_TURN`.
    #[inline]
    fn receive<M, I>(
        &mut self,
        link: LinkId,
        machine: &mut M,
        io: &I,
        cx: &mut Context<'_>,
        now: Instant,
    ) -> io::Result<bool>
    where
        M: Machine,
        I: Io<Stream = S>,
    {
        self.reading = Reading::Active;
        let mut bytes_read = 0;
        for _ in 0..MAX_READS_PER_TURN {
            if !machine.wants_input() {
                self.is_input_paused = true;
                return Ok(false);
            }
            if self.is_input_paused {
                self.is_input_paused = false;
                machine.handle_input(link, &mut self.input, now);
                continue;
            }
            let room = self.sizer.make_room(&mut self.input);
            match io.poll_read(&mut self.stream, cx, &mut self.input) {
                Poll::Pending => {
                    self.sizer.free_if_idle(&mut self.input);
                    if (1..FULL_READ_BYTES).contains(&bytes_read) {
                        self.reading = Reading::Trickling;
                    }
                    return Ok(false);
                }
                Poll::Ready(Ok(0)) => return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "connection closed")),
                Poll::Ready(Ok(count)) => {
                    self.sizer.record_read(count, room);
                    bytes_read += count;
                    self.has_answered = true;
                    self.had_large_read |= count >= LARGE_READ_BYTES;
                    machine.handle_input(link, &mut self.input, now);
                }
                Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::Interrupted => {}
                Poll::Ready(Err(error)) => return Err(error),
            }
        }
        // The last read may have filled the event queue, which can be empty again by the next turn.
        self.is_input_paused = !machine.wants_input();
        Ok(true)
    }

    /// Writes the machine's output. Returns true if it stopped at `MAX_WRITES_PER_TURN`.
    #[inline]
    fn send<M, I>(
        &mut self,
        link: LinkId,
        machine: &mut M,
        io: &I,
        cx: &mut Context<'_>,
        now: Instant,
    ) -> io::Result<bool>
    where
        M: Machine,
        I: Io<Stream = S>,
    {
        for _ in 0..MAX_WRITES_PER_TURN {
            let rest = self.unwritten.take().map(|rest| *rest);
            let Some(mut transmit) = rest.or_else(|| machine.poll_transmit(link, now)) else { return Ok(false) };
            let is_blocked = match poll_write(io, &mut self.stream, cx, &transmit) {
                Poll::Pending => true,
                Poll::Ready(Ok(0)) => return Err(io::ErrorKind::WriteZero.into()),
                Poll::Ready(Ok(count)) => {
                    transmit.advance(count);
                    false
                }
                Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::Interrupted => false,
                Poll::Ready(Err(error)) => return Err(error),
            };
            // `is_last` means that the machine had no further bytes to send after this transmit.
            let is_last = transmit.is_last;
            let is_written = !transmit.has_remaining();
            if !is_written {
                self.unwritten = Some(Box::new(transmit));
            }
            if is_blocked || (is_written && is_last) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Writes the beginning of a transmit, and returns the number of bytes written.
#[inline]
fn poll_write<I: Io>(
    io: &I,
    stream: &mut I::Stream,
    cx: &mut Context<'_>,
    transmit: &Transmit,
) -> Poll<io::Result<usize>> {
    // Fast path: a single chunk needs no array of slices.
    if transmit.chunk().len() == transmit.remaining() {
        return io.poll_write(stream, cx, &[IoSlice::new(transmit.chunk())]);
    }
    let mut chunks = [IoSlice::new(&[]); MAX_CHUNKS_PER_WRITE];
    let count = transmit.chunks_vectored(&mut chunks);
    io.poll_write(stream, cx, &chunks[..count])
}
