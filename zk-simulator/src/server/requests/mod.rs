//! Requests of connections that have a session: from the bytes of a client to the reply.
//!
//! Begin with `input`. It splits the bytes into requests and refuses those that the server must not
//! or cannot carry out; `operations` says which ones each release supports. `dispatch` carries out
//! the others: `reads`, [`writes`](super::writes), and requests about [`watches`](super::watches).
//! `replies` sends the result, an `answer` with a header, unless a test has asked for one
//! of the `faults`. `auth` and `sasl` authenticate clients.
//!
//! A server that is part of an ensemble may keep a request waiting between `input` and `dispatch`:
//! see `replica.rs`.

pub(super) mod answer;
mod auth;
mod dispatch;
mod faults;
mod input;
mod operations;
pub(super) mod reads;
mod replies;
pub(super) mod sasl;

use bytes::Bytes;
use zk_proto::{
    Zxid,
    code::ErrorCode,
    wire::{Decoder, Jute},
};

pub(super) use faults::RequestFaults;
pub(super) use operations::is_write_or_sync;
pub use sasl::Users;

/// The zxid in replies that the server sends as soon as it has decoded the request, such as the
/// reply to an auth packet.
pub(super) const NO_ZXID: Zxid = Zxid(0);

pub(super) fn decode<T: Jute>(body: Bytes) -> Result<T, ErrorCode> {
    Decoder::new(body).get().map_err(|_| ErrorCode::MarshallingError)
}
