//! Imitates a stalled member of an ensemble, which applies a write late.
//!
//! The stalled server receives a write, and then the handshake with which the client tries to
//! reconnect. It answers neither. The client's later handshakes are answered, as if by another
//! server. When the stall ends, the old handshake moves the session back, which is why the old
//! write is still accepted.

use std::collections::VecDeque;

use zk_proto::{Instant, record::ConnectRequest, wire::Decoder};

use super::{CLIENT_ADDRESS, Frame, Network};
use crate::server::Sender;

/// The stalls that have not ended, oldest first.
#[derive(Default)]
pub(super) struct Stalls(VecDeque<Stall>);

struct Stall {
    sender: Sender,
    /// `None` if the write was applied before the stall.
    write: Option<Frame>,
    /// The session's first attempt to reconnect, once it has made one.
    handshake: Option<Frame>,
}

impl Stalls {
    pub(super) fn begin(&mut self, sender: Sender, write: Option<Frame>) {
        self.0.push_back(Stall { sender, write, handshake: None });
    }

    /// Keeps a frame if it is the first handshake of a stalled session. Returns whether it did.
    pub(super) fn hold_if_first_reconnect(&mut self, frame: &Frame) -> bool {
        let Frame::Handshake(body) = frame else { return false };
        let Ok(request) = Decoder::new(body.clone()).get::<ConnectRequest>() else { return false };
        let awaits_it = |stall: &&mut Stall| stall.sender.session == request.session_id && stall.handshake.is_none();
        let Some(stall) = self.0.iter_mut().find(awaits_it) else { return false };
        stall.handshake = Some(frame.clone());
        true
    }
}

impl Network {
    /// Ends the oldest stall: the server handles the handshake, and then the write.
    ///
    /// # Panics
    ///
    /// If there is no stall, or its client has not tried to reconnect.
    pub fn end_stall(&mut self, now: Instant) {
        assert!(self.try_end_stall(now), "no stalled server holds a handshake");
    }

    /// As [`end_stall`](Self::end_stall), but returns false instead of panicking. Without a
    /// handshake, the write is lost.
    pub fn try_end_stall(&mut self, now: Instant) -> bool {
        let Some(Stall { sender, write, handshake: Some(handshake) }) = self.stalls.0.pop_front() else { return false };
        let id = self.server.connect(CLIENT_ADDRESS, now);
        self.handle_frame(id, &handshake, now);
        if let Some(write) = write {
            self.server.authenticate_as(id, sender);
            self.handle_frame(id, &write, now);
        }
        self.server.handle_disconnected(id);
        true
    }
}
