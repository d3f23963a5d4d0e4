//! A `sync` that also works on the leader.

use super::{InvalidRequest, Request};
use crate::{
    code::OpCode,
    record::MultiHeader,
    wire::{DecodeError, Decoder, Encoder},
};

/// Waits until the server has applied every write that any client had completed before.
///
/// It is sent as a transaction that changes nothing. Even one whose check fails is committed after
/// all earlier writes. The session treats it as a [`Sync`](super::Sync), and never as a lost write.
/// The errors `NoNode` and `NoAuth` come from the check, and so also mean success.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuorumSync;

impl QuorumSync {
    /// Servers write an audit line for a failed check. This node exists whatever the chroot, and
    /// stays readable when the root's ACL is changed.
    const CHECKED_NODE: &str = "/zookeeper";
}

impl Request for QuorumSync {
    type Reply = ();

    fn op(&self) -> OpCode {
        OpCode::Multi
    }

    fn counts_as_sync(&self) -> bool {
        true
    }

    fn validate(&self) -> Result<(), InvalidRequest> {
        Ok(())
    }

    fn encode(&self, out: &mut Encoder<'_>) {
        out.put(&MultiHeader::of(OpCode::Check));
        // `text` adds no chroot.
        out.text(Self::CHECKED_NODE);
        out.int(super::Version::Any.on_wire());
        out.put(&MultiHeader::END);
    }

    fn decode(_: &mut Decoder) -> Result<(), DecodeError> {
        Ok(())
    }
}
