//! A session and a scripted server, in virtual time.

mod pair;
mod wire;

pub(crate) use pair::{Act, NumberedPair, Pair, bytes_of, ops, resent, servers, settings, settings_with};
pub(crate) use wire::{Handshake, ReceivedRequest, data, event, frame, paths_of, record, reply, stat};
