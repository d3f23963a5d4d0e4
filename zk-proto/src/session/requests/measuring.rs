//! Measures the reply to a large `multiRead` before that is sent again.
//!
//! A server builds the reply in one piece. If it has died of that, the repeat would kill the next
//! one, and with it the quorum. The `Stat`s of its nodes tell this from a restart.

use alloc::vec::Vec;

use bytes::Bytes;

use super::entry::{Entry, Internal, Owner, RequestId};
use crate::{
    code::OpCode,
    record::{GetDataRequest, MultiHeader, RequestHeader, Stat},
    session::{RequestError, Session},
    wire::{Decoder, Jute},
};

/// So many nodes of 1 MB are not fatal, so they are read again without being measured.
const HARMLESS_NODES: usize = 32;

/// A server with a heap of 256 MB dies of a reply of 40 MB.
const FATAL_BYTES: u64 = 32 << 20;

/// The assumed size of a child's name.
const NAME_BYTES: u64 = 32;

/// A node that a lost request reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) struct MeasuredNode {
    request: RequestId,
    is_list: bool,
}

impl<T> Entry<T> {
    /// Returns whether it must wait for the sizes of its nodes.
    pub(super) fn is_measured(&self) -> bool {
        let Owner::Caller { extras: Some(extras), .. } = &self.owner else { return false };
        self.op == OpCode::MultiRead
            && self.losses > 0
            && extras.ops.as_ref().is_some_and(|ops| ops.len() > HARMLESS_NODES)
    }

    /// Returns the request for which this one asks for the size of a node.
    pub(in crate::session) fn measures(&self) -> Option<RequestId> {
        if let Owner::Session(Internal::Measure(node)) = self.owner { Some(node.request) } else { None }
    }

    /// Returns the reads of a `multiRead`. Those of data and of lists have the same fields.
    fn reads(&self) -> Vec<(OpCode, GetDataRequest)> {
        let mut input = Decoder::new(Bytes::from(self.kept_frame().concat()).slice(4 + RequestHeader::MIN_BYTES..));
        core::iter::from_fn(|| Some((input.get::<MultiHeader>().ok()?.op, input.get().ok()?))).collect()
    }
}

impl<T, W: Clone> Session<T, W> {
    /// Queues an `exists` for each node of the large requests of a lost link, in front of them.
    #[cold]
    pub(in crate::session) fn measure_lost_reads(&mut self) {
        let lost: Vec<_> =
            self.send_queue.iter().filter(|entry| entry.is_measured()).map(|entry| (entry.id, entry.reads())).collect();
        for (request, reads) in lost {
            if let Some((bytes, _)) = self.estimate(request) {
                *bytes = 0;
            }
            for (op, read) in reads {
                let node = MeasuredNode { request, is_list: op == OpCode::GetChildren };
                self.submit_internal(OpCode::Exists, Internal::Measure(node), |out| out.put(&read));
                self.send_queue.prioritize_last();
            }
        }
    }

    /// Adds a node to the size of a reply, and fails the request if that is too large.
    #[cold]
    pub(super) fn handle_measured(&mut self, node: MeasuredNode, body: Bytes) {
        let (Ok(stat), Some((bytes, losses))) = (Decoder::new(body).get::<Stat>(), self.estimate(node.request)) else {
            return;
        };
        let (count, unit) = if node.is_list { (stat.num_children, NAME_BYTES) } else { (stat.data_length, 1) };
        *bytes += u64::from(count.unsigned_abs()) * unit;
        if *bytes >= FATAL_BYTES {
            self.fail_queued(node.request, RequestError::LostRepeatedly { connections: losses.into() });
            self.send_queue.remove_where(|entry| entry.measures() == Some(node.request));
        }
    }

    /// Returns the estimated size of a queued request's reply, and the number of its losses.
    fn estimate(&mut self, request: RequestId) -> Option<(&mut u64, u8)> {
        let entry = self.send_queue.get_mut(request)?;
        let Owner::Caller { extras: Some(extras), .. } = &mut entry.owner else { return None };
        Some((&mut extras.estimated_bytes, entry.losses))
    }
}
