//! Limits how often a request is resent, in case the request itself causes the disconnects.
//!
//! After a disconnect, the session resends the reads that were in flight. Usually that is harmless.
//! But suppose that the network drops large packets, and the program reads a large node. The
//! connection stalls, the session reconnects and resends the read, and the new connection stalls
//! too. Without a limit, the session would never get any other work done. The same happens if the
//! server refuses the size of a request, or runs out of memory for its reply.
//!
//! One such disconnect looks like a server restart. So for each request, the session counts the
//! connection losses while it was in flight. It escalates with the count:
//!
//! | losses of a read | what the session does |
//! |---|---|
//! | 1 | resends the read together with other requests |
//! | 2 to 5 | resends the read alone, with no other request in flight, to isolate the cause |
//! | 6 or more | fails the read with `LostRepeatedly` |
//!
//! The read fails only if the last connection had answered some request, and so was not broken from
//! the start. Otherwise the session resends it after a `sync`, which tests the next connection.
//!
//! # Retried writes
//!
//! A write can cause disconnects too, but the session does not resend it. The write fails, and a
//! recipe may retry it as a new request. So the recipe counts the losses, and marks each retry
//! with its count ([`earlier_losses`](crate::session::SubmitOptions::earlier_losses)). For a marked
//! write, `LostRepeatedly` is not final: it tells the recipe to count another loss. If a write is
//! always lost:
//!
//! | attempt | marked with | sent | fails with | the recipe then |
//! |---|---|---|---|---|
//! | 1 | nothing | with other requests | `Lost` | counts 1 |
//! | 2 | 1 | with other requests | `LostRepeatedly` | counts 2 |
//! | 3 | 2 | with other requests | `LostRepeatedly` | counts 3 |
//! | 4 | 3 | alone | `LostRepeatedly` | gives up |
//!
//! A retry that is unlikely to have caused the disconnect fails with `Lost` instead, which the
//! recipe does not count.

use alloc::{collections::VecDeque, vec::Vec};

use bytes::Bytes;

use super::{
    entry::{Entry, Internal, Owner, RequestId},
    layout::BODY_OFFSET,
    send_queue::SendQueue,
};
use crate::{
    code::OpCode,
    record::{GetDataRequest, MultiHeader, Stat},
    session::{DisconnectReason, RequestError, Session},
    wire::Decoder,
};

/// How many of the oldest requests in flight count as possible causes of a disconnect.
///
/// The cause is not always the very oldest request: a server may close the connection before it has
/// answered the requests in front of the cause.
const MAX_POSSIBLE_CAUSES: usize = 32;

/// The number of losses from which a read is sent alone. One loss is most likely a server restart.
const READ_LOSSES_TO_SEND_ALONE: u8 = 2;

/// The number of losses from which a retried write is sent alone. It is one more than for a read,
/// because a recipe counts the first loss even if the write was still in the send queue.
const WRITE_LOSSES_TO_SEND_ALONE: u8 = READ_LOSSES_TO_SEND_ALONE + 1;

/// The number of losses from which a read fails. A rolling restart of five servers causes at most
/// five losses, and must not fail a read.
const READ_LOSSES_TO_FAIL: u8 = 6;

/// The estimated reply size from which a `multiRead` is not resent. It is a little below the 40 MB
/// that crash a server with a heap of 256 MB.
const FATAL_REPLY_BYTES: u64 = 32 << 20;

/// A `multiRead` of up to this many nodes is resent without measuring. Even with 1 MB in each node,
/// its reply stays below [`FATAL_REPLY_BYTES`].
const MAX_UNMEASURED_NODES: usize = 32;

/// The assumed size of one name in a child list. A `Stat` has only the number of children.
const ASSUMED_CHILD_NAME_BYTES: u64 = 32;

/// Decides which requests in flight may have caused a disconnect, and adds a loss to each read
/// among them. The losses of a write are counted by its recipe.
#[cold]
pub(in crate::session) fn record_connection_loss<T>(in_flight: &mut VecDeque<Entry<T>>, cause: &DisconnectReason) {
    unmark_unlikely_retries(in_flight);
    // If the client chose to disconnect, no read is to blame.
    if *cause == DisconnectReason::Left {
        return;
    }
    count_loss_for_oldest_reads(in_flight);
    if matches!(cause, DisconnectReason::Violation(_)) {
        blame_oldest_for_violation(in_flight);
    }
}

/// Makes the retried writes that are unlikely causes fail with `Lost`, like a first attempt. Only
/// the oldest retries stay marked, and the largest, which may exceed a size limit.
///
/// If every retried write counted the loss, a few disconnects during a burst of writes would make
/// the session send the whole burst alone, one write per round trip.
fn unmark_unlikely_retries<T>(in_flight: &mut VecDeque<Entry<T>>) {
    // In reverse, because `max_by_key` returns the last of equal items, and the oldest should win.
    let newest_first = in_flight.iter().rev().filter(|entry| entry.is_retried_write());
    let largest = newest_first.max_by_key(|entry| entry.frame_bytes).map(|entry| entry.id);

    let oldest_first = in_flight.iter_mut().filter(|entry| entry.is_retried_write());
    for entry in oldest_first.skip(MAX_POSSIBLE_CAUSES) {
        if Some(entry.id) != largest {
            entry.unmark_retry();
        }
    }
}

fn count_loss_for_oldest_reads<T>(in_flight: &mut VecDeque<Entry<T>>) {
    for entry in in_flight.iter_mut().take(MAX_POSSIBLE_CAUSES) {
        // Losses never count against a `sync`. It is too small to be the cause, and the reads
        // behind it could return stale data without it.
        if !entry.resend || entry.op == OpCode::Sync {
            continue;
        }
        entry.losses = entry.losses.saturating_add(1);
        if entry.must_be_sent_alone() {
            entry.never_bundle = true;
        }
    }
}

/// Handles a protocol violation by the server, such as a malformed reply.
///
/// A restart never causes a violation, so the limit is stricter than for other disconnects: the
/// request that was due to be answered is resent once, and not after a second violation.
fn blame_oldest_for_violation<T>(in_flight: &mut VecDeque<Entry<T>>) {
    let Some(oldest) = in_flight.front_mut() else { return };
    // Any read in a bundle may be the cause, so none of them is blamed.
    if oldest.starts_bundle() {
        return;
    }
    if oldest.blamed_for_violation {
        // It then fails with `Lost`.
        oldest.resend = false;
    }
    oldest.blamed_for_violation = true;
}

/// Who has counted [`Entry::losses`]. The entry stores only the number, to stay small.
enum LossHistory {
    /// No loss counts against the request. After a disconnect it is resent, or fails with `Lost`.
    Clean,
    /// The session has counted these losses for a read that it resends.
    ResentRead { losses: u8 },
    /// A recipe has marked this write with the losses of its earlier attempts.
    RetriedWrite { losses: u8 },
}

impl<T> Entry<T> {
    #[inline]
    fn loss_history(&self) -> LossHistory {
        match self.losses {
            0 => LossHistory::Clean,
            // The session counts losses only if `resend` is set, so a recipe has set this count.
            losses if !self.resend && self.is_write() => LossHistory::RetriedWrite { losses },
            losses => LossHistory::ResentRead { losses },
        }
    }

    fn is_retried_write(&self) -> bool {
        matches!(self.loss_history(), LossHistory::RetriedWrite { .. })
    }

    /// Removes the recipe's mark. The recipe keeps its own count.
    fn unmark_retry(&mut self) {
        self.losses = 0;
    }

    /// Returns whether no other request may be in flight together with this one.
    #[inline]
    pub(super) fn must_be_sent_alone(&self) -> bool {
        match self.loss_history() {
            LossHistory::Clean => false,
            LossHistory::RetriedWrite { losses } => losses >= WRITE_LOSSES_TO_SEND_ALONE,
            LossHistory::ResentRead { losses } if losses >= READ_LOSSES_TO_SEND_ALONE => true,
            // The reply to a large `multiRead` can crash a server, so after one loss the session
            // first measures its nodes (`measure_lost_reads`). Sending it alone makes it wait for
            // that.
            LossHistory::ResentRead { .. } => self.is_lost_large_multi_read(),
        }
    }

    /// Returns `LostRepeatedly` if this request has to fail with that error after a disconnect.
    /// Call it after [`record_connection_loss`].
    ///
    /// `has_link_replied` says whether the lost connection had answered any request.
    pub(in crate::session) fn lost_repeatedly_error(&self, has_link_replied: bool) -> Option<RequestError> {
        let connections = match self.loss_history() {
            LossHistory::Clean => return None,
            // A write that was still in the send queue cannot be the cause.
            LossHistory::RetriedWrite { .. } if self.sent.is_none() => return None,
            // Tells the recipe to count this loss. The recipe decides whether to give up.
            LossHistory::RetriedWrite { losses } => u32::from(losses) + 1,
            // The session gives up on the read.
            LossHistory::ResentRead { losses } if losses >= READ_LOSSES_TO_FAIL && has_link_replied => {
                u32::from(losses)
            }
            LossHistory::ResentRead { .. } => return None,
        };
        Some(RequestError::LostRepeatedly { connections })
    }
}

impl<T> SendQueue<T> {
    /// Returns whether a new connection has to begin with a `sync`.
    ///
    /// That is the case if a queued read has enough losses to fail, but was spared because the lost
    /// connection had answered nothing. A load balancer or a failing server may close every
    /// connection, regardless of the requests. A reply to the `sync` rules that out, so the read
    /// can fail if the new connection is lost too.
    pub(in crate::session) fn needs_sync_before_resend(&self) -> bool {
        // Skip prioritized requests: they have jumped to the front, and are never resends.
        let oldest = self.iter().filter(|entry| !entry.is_prioritized);
        oldest.take(MAX_POSSIBLE_CAUSES).any(|entry| entry.losses >= READ_LOSSES_TO_FAIL)
    }
}

/// Estimates the size of the reply to a large `multiRead` before the session resends the request.
///
/// A server builds the whole reply to a `multiRead` in memory. For example, a read of 40 nodes of
/// 1 MB each crashes a server with a heap of 256 MB. The client sees only a disconnect, as after a
/// restart. If it resent the request, it would crash the next server too, and an ensemble of three
/// would lose its quorum.
///
/// So before it resends a lost `multiRead` of many nodes, the session measures those nodes:
///
/// 1. `measure_lost_reads` queues an `exists` for each node, in front of the `multiRead`. The reply
///    to an `exists` is small, and its `Stat` has the size of the node.
/// 2. The `multiRead` waits until all of these are answered, because it `must_be_sent_alone`.
/// 3. `handle_node_size` adds up the sizes. If the sum reaches `FATAL_REPLY_BYTES`, the `multiRead`
///    fails with `LostRepeatedly`. Otherwise the session resends it.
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
    fn is_lost_large_multi_read(&self) -> bool {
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
