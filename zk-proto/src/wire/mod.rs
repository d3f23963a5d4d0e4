//! Bytes on the wire: jute primitives and frames.
//!
//! ZooKeeper's records are encoded in jute: big-endian integers, one-byte booleans, strings,
//! buffers and vectors with a 32-bit length in front, where a length of −1 is null. Null and empty
//! are different values and are kept apart here.
//!
//! Encoding cannot fail. Decoding returns a value or a [`DecodeError`] for any input. It never
//! panics, and checks each length against the input before it allocates.

mod buffer_pool;
mod decoder;
mod encoder;
mod frame;
mod jute;
mod payload_copies;
mod text;

pub(crate) use buffer_pool::BufferPool;
#[cfg(feature = "tls")]
pub(crate) use buffer_pool::LARGE_BYTES;
pub use decoder::{DecodeError, DecodeErrorKind, Decoder};
pub use encoder::{Encoder, Payload, Splice};
pub use frame::{FrameError, reserve_frame, split_frame};
pub use jute::{Jute, Secret};
pub(crate) use payload_copies::PayloadCopies;
pub use text::Text;
