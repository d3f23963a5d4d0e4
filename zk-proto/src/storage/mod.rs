//! Decodes the files of ZooKeeper's servers: transaction logs and snapshots of the releases 3.4 to
//! 3.9.
//!
//! A server's data folder, `version-2` in its `dataDir`, contains two kinds of files. A
//! **snapshot** (`snapshot.ZXID`) contains the whole tree. A **transaction log** (`log.ZXID`)
//! contains every change with its time and session. Both names end with a transaction id in
//! hexadecimal. A snapshot is named after the last transaction that it certainly contains, and a
//! log after its first one.
//!
//! The server writes a snapshot while it processes requests, so the snapshot may also contain some
//! later changes. To get the tree of one moment, [apply](Tree::apply) the log from the snapshot's
//! transaction on.
//!
//! | type | what it does |
//! |---|---|
//! | [`LogDecoder`] | decodes a log into [`LogRecord`]s |
//! | [`SnapshotDecoder`] | decodes a snapshot into [`SnapshotItem`]s |
//! | [`Tree`] | builds the nodes from these, and returns the changes of each transaction |
//!
//! This module opens no files. Both decoders take pieces of any size, never allocate from an
//! unverified length, and verify all checksums. They report missing or damaged data as an error, or
//! as an item such as [`LogItem::Damaged`].
//!
//! Decompress compressed snapshots (`.gz`, `.snappy`) first.
//!
//! # Example
//! ```
//! use bytes::BytesMut;
//! use zk_proto::storage::{LogDecoder, LogItem, Txn};
//!
//! # fn main() -> Result<(), zk_proto::storage::StorageError> {
//! # let file: &[u8] = b"ZKLG\0\0\0\x02\0\0\0\0\0\0\0\0";
//! let mut decoder = LogDecoder::new();
//! let mut input = BytesMut::new();
//! for piece in file.chunks(4096) {
//!     input.extend_from_slice(piece);
//!     while let Some(item) = decoder.decode(&mut input)? {
//!         match item {
//!             LogItem::Record(record) => match &record.txn {
//!                 Txn::Delete(delete) => println!("deleted: {:?}", delete.path),
//!                 other => println!("{other:?}"),
//!             },
//!             LogItem::Damaged(error) => eprintln!("{error}"),
//!         }
//!     }
//! }
//! decoder.finish(&input)?;
//! # Ok(())
//! # }
//! ```

mod digest;
mod log;
mod node;
mod records;
mod snapshot;
mod tree;
mod txn;

use alloc::string::String;

use crate::wire::DecodeError;

pub use log::{LogDecoder, LogItem};
pub use node::{Node, Owner};
pub use records::*;
pub use snapshot::{AclList, SnapshotDecoder, SnapshotEnd, SnapshotItem, ZxidDigest};
pub use tree::{Before, Change, ChangeKind, Scope, Tree};
pub use txn::{LogRecord, SubTxn, Txn};

/// The maximum length of a record, path or node's data. It is far above the servers' default
/// request limit of 1 MiB, because `jute.maxbuffer` can raise that.
const LIMIT_BYTES: usize = 64 << 20;

/// An error in a log or snapshot, and its position.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("{kind}, at byte {offset}")]
pub struct StorageError {
    /// The position in the uncompressed file, in bytes.
    pub offset: u64,
    /// The kind of error.
    pub kind: StorageErrorKind,
}

/// The kinds of errors in a log or snapshot.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StorageErrorKind {
    /// The file does not begin with the magic number of its kind.
    #[error("this is not a {expected}")]
    Magic {
        /// The expected kind of file.
        expected: &'static str,
    },
    /// An unknown version of the format.
    #[error("unknown version {0} of the format")]
    Version(i32),
    /// The file is truncated.
    #[error("the file ends in the middle of a {inside}")]
    Truncated {
        /// The part in which it ends.
        inside: &'static str,
    },
    /// A length or count that is negative or too large.
    #[error("invalid length of a {of}: {length}")]
    Length {
        /// The part with this length.
        of: &'static str,
        /// The length in the file.
        length: i32,
    },
    /// The bytes differ from those that the server wrote.
    #[error("the checksum does not match")]
    Checksum,
    /// The last record of a log is incomplete: the server stopped while it was writing the record.
    #[error("a record is incomplete")]
    EndMark,
    /// There is data after the end of the file's contents.
    #[error("unexpected data after the end")]
    BehindEnd,
    /// A record that cannot be decoded, although its checksum matches.
    #[error("{0}")]
    Record(#[from] DecodeError),
    /// A snapshot contains a node without its parent before it.
    #[error("the parent of {0:?} is missing")]
    Orphan(String),
}
