//! The peak sizes of a server's replies and transactions, and the budget for them.

/// The largest reply and the largest transaction of a server.
///
/// The in-memory server survives any size. A real one crashes unless its heap can hold several
/// copies of a reply, and its followers leave the quorum over a transaction that they cannot read.
/// So compare [`Server::peaks`](super::Server::peaks) with a budget:
///
/// ```
/// # use zk_testing_server as zk_testing;
/// use zk_testing::server::{Options, Peaks, Server};
///
/// let server = Server::new(Options::default(), 1);
/// assert!(server.peaks().is_within(Peaks::BUDGET));
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Peaks {
    /// The largest reply, without its length field.
    pub reply_bytes: usize,
    /// The size that the largest transaction would have in a real server's log. It can exceed that
    /// of the request: an `auth` ACL entry expands to every id of the client, and the end of a
    /// session lists its ephemeral nodes.
    pub transaction_bytes: usize,
}

impl Peaks {
    /// What every real server with default settings and a heap of 256 MB can handle: a reply of
    /// sixteen 1 MiB nodes plus overhead, and the largest transaction that followers of 3.4 can
    /// read (the default `jute.maxbuffer` plus 1 KiB).
    pub const BUDGET: Self = Self { reply_bytes: 17 << 20, transaction_bytes: 0xf_ffff + 1024 };

    /// Returns whether neither size exceeds that of the budget.
    pub fn is_within(self, budget: Self) -> bool {
        self.reply_bytes <= budget.reply_bytes && self.transaction_bytes <= budget.transaction_bytes
    }
}
