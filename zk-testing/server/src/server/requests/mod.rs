//! Requests of connections that have a session: from the bytes of a client to the reply.
//!
//! A request passes through three modules:
//!
//! * `input` splits the bytes into requests, and refuses those that are forbidden or unsupported.
//! * `dispatch` routes the rest to `reads`, [`writes`](super::writes) or
//!   [`watches`](super::watches).
//! * `replies` queues the reply, whose body `answer` encodes.
//!
//! `operations` lists what each release supports, `faults` holds the faults that tests inject, and
//! `auth` and `sasl` authenticate clients.
//!
//! A server that is part of an ensemble may keep a request waiting between `input` and `dispatch`:
//! see `replica.rs`.

pub(super) mod answer;
mod auth;
mod dispatch;
mod faults;
mod input;
mod memory_limit;
mod operations;
pub(super) mod reads;
mod replies;
pub(super) mod sasl;

use bytes::Bytes;
use zk_proto::{
    Zxid,
    code::ErrorCode,
    record::{MultiOp, MultiRequest},
    wire::{Decoder, Jute},
};

pub(super) use faults::RequestFaults;
pub(super) use operations::is_write_or_sync;
pub use sasl::Users;

/// The zxid in replies that the server sends as soon as it has decoded the request, such as the
/// reply to an auth packet.
pub(super) const NO_ZXID: Zxid = Zxid(0);

/// Returns whether the body of a multi is that of a client's `quorum_sync`. Injected faults match
/// it as a `sync`, so that it does not use up one that a test has meant for its own transaction.
#[doc(hidden)]
pub fn is_quorum_sync(mut body: Decoder) -> bool {
    /// Two headers, the path and the version. Spares other transactions a second decoding.
    const BYTES: usize = 9 + 14 + 4 + 9;
    body.remaining() == BYTES
        && body.get::<MultiRequest>().is_ok_and(|multi| {
            multi.entries.iter().any(|entry| {
                matches!(&entry.body, MultiOp::Check(check) if check.version == -1 && check.path == Some("/zookeeper".into()))
            })
        })
}

pub(super) fn decode<T: Jute>(body: Bytes) -> Result<T, ErrorCode> {
    Decoder::new(body).get().map_err(|_| ErrorCode::MarshallingError)
}
