//! The network steps of a [`RandomRun`], which move bytes between the session and a model ensemble.
//!
//! A request passes through `send_some_output` and `serve_some_frames`, and its reply through
//! `receive_some_bytes`. Each moves a random amount. `open_link` and `serve_and_receive_all` inject
//! no faults.

use bytes::{Buf, BytesMut};
use zk_proto::{Instant, LinkId, Machine, Transmit, Wants, wire::split_frame};

use super::{
    ensemble::Connection,
    run::{RandomRun, ServerBehaviour},
};

#[derive(Default)]
pub(crate) struct Link {
    is_open: bool,
    pub(crate) connection: Connection,
    /// Sent, and not yet at the server.
    sent: BytesMut,
    /// Arrived at the client, and not yet consumed by the session.
    input: BytesMut,
}

impl RandomRun {
    /// Completes a pending dial, which fails one time in five.
    pub(crate) fn complete_dial(&mut self) {
        let Some(id) = self.wanted_link() else { return };
        let link = self.links.entry(id).or_default();
        if !link.is_open {
            link.is_open = !self.rng.once_in(5);
            if link.is_open {
                self.session.handle_connected(id, self.now);
            } else {
                self.session.handle_disconnected(id, self.now);
            }
        }
    }

    pub(crate) fn send_some_output(&mut self) {
        let Some(id) = self.wanted_link() else { return };
        for _ in 0..self.rng.choose(&[1, 10]) {
            let Some(transmit) = self.session.poll_transmit(id, self.now) else { break };
            self.send(id, transmit);
        }
    }

    pub(crate) fn send(&mut self, id: LinkId, mut transmit: Transmit) {
        let bytes = transmit.copy_to_bytes(transmit.remaining());
        self.add_to_transcript(format_args!("{id:?} {bytes:?}"));
        self.links.entry(id).or_default().sent.extend_from_slice(&bytes);
    }

    /// Passes in the bytes that have already arrived. Returns how many the session has taken.
    pub(crate) fn pass_buffered_input(&mut self) -> usize {
        let Some(id) = self.wanted_link() else { return 0 };
        let link = self.links.entry(id).or_default();
        if !link.is_open || !self.session.wants_input() {
            return 0;
        }
        let bytes_before = link.input.len();
        self.session.handle_input(id, &mut link.input, self.now);
        bytes_before - link.input.len()
    }

    pub(crate) fn serve_some_frames(&mut self) {
        let Some(id) = self.wanted_link() else { return };
        let link = self.links.entry(id).or_default();
        for _ in 0..self.rng.choose(&[1, 3, 100]) {
            let Some(frame) = split_frame(&mut link.sent, usize::MAX).expect("a valid length") else {
                break;
            };
            self.ensemble.handle_frame(&mut link.connection, frame);
        }
    }

    /// Delivers some of the server's output, which may end in the middle of a frame. With a hostile
    /// server, sometimes flips one bit of it.
    pub(crate) fn receive_some_bytes(&mut self) {
        let Some(id) = self.wanted_link() else { return };
        let link = self.links.entry(id).or_default();
        let piece_len = self.rng.choose(&[1, 20, 100, 10_000]).min(link.connection.outgoing.len());
        let mut piece = link.connection.outgoing.split_to(piece_len);
        if self.behaviour == ServerBehaviour::Hostile && !piece.is_empty() && self.rng.once_in(8) {
            let at = self.rng.below(piece.len());
            piece[at] ^= 1 << self.rng.below(8);
        }
        link.input.extend_from_slice(&piece);
        // `link.input` may still hold bytes that the ledger has seen. That is harmless, because the
        // ledger only notes whether the bytes contain an `Unimplemented` reply.
        self.ledger.on_input(&link.input);
        // Sometimes ignore `wants_input`, as a careless driver would.
        if link.is_open && (self.session.wants_input() || self.rng.once_in(4)) {
            self.session.handle_input(id, &mut link.input, self.now);
        }
        // The client notices the server's close only after a random delay.
        if link.connection.is_closed() && link.connection.outgoing.is_empty() && self.rng.once_in(3) {
            self.session.handle_disconnected(id, self.now);
        }
    }

    pub(crate) fn open_link(&mut self) {
        let Some(id) = self.wanted_link() else { return };
        let link = self.links.entry(id).or_default();
        if !link.is_open {
            link.is_open = true;
            self.session.handle_connected(id, self.now);
        }
    }

    pub(crate) fn serve_and_receive_all(&mut self) {
        let Some(id) = self.wanted_link() else { return };
        let link = self.links.entry(id).or_default();
        while let Some(frame) = split_frame(&mut link.sent, usize::MAX).expect("a valid length") {
            self.ensemble.handle_frame(&mut link.connection, frame);
        }
        let outgoing = link.connection.outgoing.split();
        link.input.extend_from_slice(&outgoing);
        self.ledger.on_input(&link.input);
        self.session.handle_input(id, &mut link.input, self.now);
        // As with TCP, the close comes after all bytes that the server has sent.
        if link.connection.is_closed() && link.input.is_empty() {
            self.session.handle_disconnected(id, self.now);
        }
    }

    /// Answers the `isro` probe with which a read-only session looks for a writable server. Half of
    /// the probes end the ensemble's partition, so that the answer is "rw".
    pub(crate) fn answer_probe(&mut self) {
        let Some((probe, _)) = self.session.wants_probe() else { return };
        self.session.handle_connected(probe, self.now);
        if self.session.poll_transmit(probe, self.now).is_some() {
            let partition_heals = !self.rng.once_in(2);
            if partition_heals {
                self.ensemble.is_partitioned = false;
            }
            let answer = if self.ensemble.is_partitioned { "ro" } else { "rw" };
            self.session.handle_input(probe, &mut BytesMut::from(answer), self.now);
        }
    }

    pub(crate) fn break_link(&mut self) {
        let Some(id) = self.wanted_link() else { return };
        self.session.handle_disconnected(id, self.now);
    }

    pub(crate) fn wanted_link(&self) -> Option<LinkId> {
        match self.session.wants() {
            Wants::Link { id, .. } => Some(id),
            Wants::Offline | Wants::Nothing(_) => None,
        }
    }

    pub(crate) fn receive_garbage(&mut self, id: LinkId, at: Instant) {
        let garbage: Vec<u8> = (0..self.rng.below(40)).map(|_| self.rng.below(256) as u8).collect();
        // A plausible length field, which the garbage may fall short of or exceed.
        let mut input = BytesMut::from(&[&[0, 0, 0, 30][..], &garbage].concat()[..]);
        self.ledger.on_input(&input);
        self.session.handle_input(id, &mut input, at);
    }
}
