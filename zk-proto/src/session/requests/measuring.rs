//! Estimates the size of the reply to a large `multiRead` before the session resends the request.
//!
//! A server builds the whole reply to a `multiRead` in memory. For example, a read of 40 nodes of
//! 1 MB each crashes a server with a heap of 256 MB. The client sees only a disconnect, as after a
//! restart. If it resent the request, it would crash the next server too, and an ensemble of three
//! would lose its quorum.
//!
//! So the session *measures* a lost `multiRead` of many nodes first:
//!
//! 1. [`Session::measure_lost_reads`] queues an `exists` for each node, in front of the
//!    `multiRead`. The reply to an `exists` is small, and its `Stat` has the size of the node.
//! 2. The `multiRead` waits until all of these are answered, because it
//!    [must be sent alone](Entry::must_be_sent_alone).
//! 3. [`Session::handle_node_size`] adds up the sizes. If the sum reaches [`FATAL_REPLY_BYTES`],
//!    the `multiRead` fails with `LostRepeatedly`. Otherwise the session resends it.

use alloc::vec::Vec;

use bytes::Bytes;

use super::{
    entry::{Entry, Internal, Owner, RequestId},
    layout::BODY_OFFSET,
};
use crate::{
    code::OpCode,
    record::{GetDataRequest, MultiHeader, Stat},
    session::{RequestError, Session},
    wire::Decoder,
};

/// The estimated reply size from which a `multiRead` is not resent. It is a little below the 40 MB
/// that crash a server with a heap of 256 MB.
const FATAL_REPLY_BYTES: u64 = 32 << 20;

/// A `multiRead` of up to this many nodes is resent without measuring. Even with 1 MB in each node,
/// its reply stays below [`FATAL_REPLY_BYTES`].
const MAX_UNMEASURED_NODES: usize = 32;

/// The assumed size of one name in a child list. A `Stat` has only the number of children.
const ASSUMED_CHILD_NAME_BYTES: u64 = 32;

/// The purpose of one measuring `exists`. It is stored with the `exists` until the reply arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::session) struct MeasuredNode {
    /// The `multiRead` that reads the node.
    multi_read: RequestId,
    /// Whether the `multiRead` reads the node's child list instead of its data.
    reads_children: bool,
}

impl MeasuredNode {
    /// Returns about how many bytes a node with this `Stat` adds to the reply.
    fn reply_bytes(self, stat: &Stat) -> u64 {
        if self.reads_children {
            u64::from(stat.num_children.unsigned_abs()) * ASSUMED_CHILD_NAME_BYTES
        } else {
            u64::from(stat.data_length.unsigned_abs())
        }
    }
}

impl<T> Entry<T> {
    /// Returns whether this is a lost `multiRead` with too many nodes to resend it unmeasured.
    pub(super) fn is_lost_large_multi_read(&self) -> bool {
        let Owner::Caller { extras: Some(extras), .. } = &self.owner else { return false };
        self.op == OpCode::MultiRead
            && self.losses > 0
            && extras.ops.as_ref().is_some_and(|ops| ops.len() > MAX_UNMEASURED_NODES)
    }

    /// If this is a measuring `exists`, returns the id of the `multiRead` that it measures.
    pub(in crate::session) fn measured_request(&self) -> Option<RequestId> {
        match self.owner {
            Owner::Session(Internal::Measure(node)) => Some(node.multi_read),
            _ => None,
        }
    }

    /// Returns the sum of the node sizes that were measured for this `multiRead` so far. Returns
    /// `None` if its caller no longer waits for it.
    fn estimated_bytes_mut(&mut self) -> Option<&mut u64> {
        let Owner::Caller { extras: Some(extras), .. } = &mut self.owner else { return None };
        Some(&mut extras.estimated_bytes)
    }

    /// Decodes the operations of this `multiRead` from its encoded frame.
    ///
    /// `getData` and `getChildren` have the same fields, so both decode as a `GetDataRequest`.
    fn decode_reads(&self) -> Vec<(OpCode, GetDataRequest)> {
        let frame = Bytes::from(self.owned_chunks().concat());
        let mut input = Decoder::new(frame.slice(BODY_OFFSET..));
        let mut reads = Vec::new();
        while let Ok(header) = input.get::<MultiHeader>() {
            // The last header marks the end of the list, and no read follows it.
            let Ok(read) = input.get() else { break };
            reads.push((header.op, read));
        }
        reads
    }
}

impl<T, W: Clone> Session<T, W> {
    /// Queues an `exists` for each node of each `multiRead` that needs measuring. Called after a
    /// disconnect, when the lost requests are back in the send queue.
    #[cold]
    pub(in crate::session) fn measure_lost_reads(&mut self) {
        let to_measure = self.send_queue.iter().filter(|entry| entry.is_lost_large_multi_read());
        let to_measure: Vec<_> = to_measure.map(|entry| (entry.id, entry.decode_reads())).collect();
        for (multi_read, reads) in to_measure {
            // Discard the sum from an earlier connection.
            if let Some(estimated_bytes) = self.send_queue.get_mut(multi_read).and_then(Entry::estimated_bytes_mut) {
                *estimated_bytes = 0;
            }
            for (op, read) in reads {
                let node = MeasuredNode { multi_read, reads_children: op == OpCode::GetChildren };
                // An `exists` has the same fields as the read: a path and a watch flag.
                self.submit_internal(OpCode::Exists, Internal::Measure(node), |out| out.put(&read));
                self.send_queue.prioritize_last();
            }
        }
    }

    /// Handles the reply to a measuring `exists`: adds the node's size to the estimate, and fails
    /// the `multiRead` if its reply would be too large.
    #[cold]
    pub(super) fn handle_node_size(&mut self, node: MeasuredNode, body: Bytes) {
        // An error reply, such as for a missing node, has no `Stat` and adds nothing.
        let Ok(stat) = Decoder::new(body).get::<Stat>() else { return };
        let Some(multi_read) = self.send_queue.get_mut(node.multi_read) else { return };
        let lost_connections = u32::from(multi_read.losses);
        let Some(estimated_bytes) = multi_read.estimated_bytes_mut() else { return };

        *estimated_bytes += node.reply_bytes(&stat);
        if *estimated_bytes >= FATAL_REPLY_BYTES {
            self.fail_queued(node.multi_read, RequestError::LostRepeatedly { connections: lost_connections });
            // The sizes of the remaining nodes no longer matter.
            self.send_queue.remove_where(|entry| entry.measured_request() == Some(node.multi_read));
        }
    }
}
