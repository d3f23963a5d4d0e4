//! Limits the size of the transactions into which recipes batch their writes.
//!
//! Each transaction must be small enough for the servers to accept. But a server also keeps its
//! last 500 transactions in its heap, and 500 batches of 512 KiB are 250 MiB. So the client follows
//! large batches with *padding*: tiny transactions without effect, which push older ones out of
//! those 500. With seven after each such batch, the average is 64 KiB, and the total 31 MiB.
//!
//! The server keeps several copies of each of those transactions. A batch still has up to 512 KiB,
//! because smaller ones would each cost a round trip. Sending some writes as single requests, in
//! place of padding, would reorder them when the server throttles one.

use std::sync::Arc;

use crate::{
    acl::DefaultAcl,
    client::{Client, IfDropped},
    path::CONFIG_NODE,
    request::Op,
};

/// The maximum size of a transaction in a server's log: half of what the followers of 3.4 accept.
const MAX_TRANSACTION_BYTES: usize = 512 << 10;

/// The maximum average size of the transactions that a server keeps (`commitLogCount`). Each takes
/// several times its size in the heap.
const MAX_AVERAGE_BYTES: usize = 64 << 10;

/// Room for those auth identities that the client cannot know, such as the subject of its
/// certificate or its Kerberos principal.
const UNKNOWN_IDS_BYTES: usize = 4 << 10;

/// Measures the writes of a client as a server logs them.
pub(crate) struct WriteBudget {
    client: Client,
    /// How many bytes one transaction may take.
    pub(crate) limit: usize,
    default_acl: Option<Arc<DefaultAcl>>,
    /// The size of the session's identities, to which the server expands an `auth` ACL entry.
    auth_bytes: usize,
}

impl WriteBudget {
    pub(crate) fn new(client: &Client) -> Self {
        let (frame_bytes, id_bytes) = client.write_sizes();
        Self {
            client: client.clone(),
            // `frame_bytes` is the maximum size of a request. Leave half of it as a margin.
            limit: MAX_TRANSACTION_BYTES.min(frame_bytes / 2),
            default_acl: client.default_acl(),
            auth_bytes: id_bytes + UNKNOWN_IDS_BYTES,
        }
    }

    /// Returns the most that an operation adds to a transaction.
    pub(crate) fn size(&self, op: &Op<'_>) -> usize {
        op.logged_bytes(self.client.root(), self.default_acl.as_deref(), self.auth_bytes)
    }

    /// Sends padding after a server has applied `ops` in `transaction_count` transactions.
    ///
    /// Each transaction has an allowance of [`MAX_AVERAGE_BYTES`], and padding covers the excess.
    /// Unused allowance carries over as `credit`: a batch of 24 KiB leaves 40 KiB for later ones.
    ///
    /// A padding transaction is a `check` of `/zookeeper/config`. Every user may read that node, so
    /// the check causes no failure entry in the audit log. Padding also works without that node,
    /// because a server logs a failed check as a transaction too.
    ///
    /// Sending smaller transactions instead would cost a round trip each. They cannot be pipelined:
    /// if one has to be resent, the next would overtake it. For padding, order does not matter.
    pub(crate) fn send_padding_transactions(&self, ops: &[Op<'_>], transaction_count: usize) {
        let bytes: usize = ops.iter().map(|op| self.size(op)).sum();
        let padding_count = self.client.with_write_credit(|credit| {
            let allowed = *credit as usize + transaction_count * MAX_AVERAGE_BYTES;
            let excess = bytes.saturating_sub(allowed);
            // Never send more transactions than there would be without batching.
            let max_padding = ops.len() - transaction_count;
            // A padding transaction counts as empty, so it offsets `MAX_AVERAGE_BYTES`.
            let padding_count = excess.div_ceil(MAX_AVERAGE_BYTES).min(max_padding);
            let unused = (allowed + padding_count * MAX_AVERAGE_BYTES).saturating_sub(bytes);
            // Without a cap, many small writes would pay for a long run of large ones.
            *credit = unused.min(MAX_TRANSACTION_BYTES) as u32;
            padding_count
        });
        for _ in 0..padding_count {
            drop(self.client.multi().check(CONFIG_NODE, None).enqueue().if_dropped(IfDropped::Continue, &self.client));
        }
    }
}
