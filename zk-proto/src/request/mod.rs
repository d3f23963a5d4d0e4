//! Requests as a caller makes them: one type for each operation, and its reply.
//!
//! A request borrows its path and data from the caller and is encoded once, when it is submitted.
//! Paths are the caller's: the chroot is added when a request is encoded, and removed from its
//! reply. [`Request::validate`] refuses an invalid request before anything is sent.

mod children;
mod create;
mod invalid;
mod multi;
mod node;
mod server;
mod watch;

use alloc::boxed::Box;

use crate::{
    code::OpCode,
    wire::{DecodeError, Decoder, Encoder},
};

pub use children::Children;
pub use create::{Create, Create2, Created};
pub use invalid::{InvalidRequest, MAX_TTL};
pub use multi::{Multi, MultiFailure, MultiRead, Op, OpResult, OwnedOp, ReadOp, ReadResult};
pub use node::{
    Delete, Exists, GetAcl, GetAllChildrenNumber, GetChildren, GetChildren2, GetData, GetEphemerals, NodeData, SetAcl,
    SetData, Sync, Version,
};
pub use server::{GetConfig, Reconfig, WhoAmI};
pub use watch::{AddWatch, CheckWatches, RemoveWatches, WatchKind};

/// An operation that a client can request.
pub trait Request {
    /// The reply to a successful request.
    type Reply;

    /// Returns the operation.
    fn op(&self) -> OpCode;

    /// Returns the newest operation that the server must support: this one, or one inside it.
    #[doc(hidden)]
    fn latest_op(&self) -> OpCode {
        self.op()
    }

    /// Returns the operations inside it, if it is a list of them.
    #[doc(hidden)]
    #[inline]
    fn inner_ops(&self) -> Option<Box<[OpCode]>> {
        None
    }

    /// Returns whether a reply has a fitting result for each of the request's `inner_ops`.
    #[doc(hidden)]
    fn answers(_: &Self::Reply, _: &[OpCode]) -> bool {
        true
    }

    /// Returns whether it consists of what a `multiRead` contains of such an operation.
    #[doc(hidden)]
    fn can_be_bundled(&self) -> bool {
        false
    }

    /// Passes on each ephemeral node that it creates, and each node that it deletes.
    #[doc(hidden)]
    #[inline]
    fn ephemeral_changes(&self, _: &mut dyn FnMut(EphemeralChange<'_>)) {}

    /// Passes on the operation and the caller's path of each node that it names, for messages.
    #[doc(hidden)]
    fn named_nodes(&self, _: &mut dyn FnMut(OpCode, &str)) {}

    /// Checks what can be checked without the server.
    ///
    /// # Errors
    ///
    /// When the request cannot succeed, or would do harm. The error says why.
    fn validate(&self) -> Result<(), InvalidRequest>;

    /// Encodes the request's record, without the header.
    fn encode(&self, out: &mut Encoder<'_>);

    /// Decodes the record of a successful reply.
    ///
    /// # Errors
    ///
    /// When the bytes are not such a record. The server has processed the request nevertheless.
    fn decode(body: &mut Decoder) -> Result<Self::Reply, DecodeError>;
}

/// A request that can leave a watch.
pub trait Watched: Request {
    /// Returns the kind of watch that it leaves. An [`Exists`] leaves `Data` if the node exists,
    /// and `Exist` if it does not.
    fn kind(&self) -> WatchKind;

    /// Returns the watched path, as the caller names it.
    fn path(&self) -> &str;
}

/// How a request may change the ephemeral nodes of its session.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum EphemeralChange<'a> {
    /// The operation with this index creates one.
    Create { index: usize },
    /// An operation deletes a node, which may be one.
    Delete { path: &'a str },
}
