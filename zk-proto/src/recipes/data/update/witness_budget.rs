//! Limits the [witnesses](super::witness) that a client has at a time.
//!
//! Witnesses are ephemeral, and must leave room for the session's locks. The session counts a node
//! only after its reply, so thousands of concurrent updates would all pass its check.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use crate::client::Client;

/// The total size of the witnesses' paths: an eighth of what a session may have.
const MAX_BYTES: usize = 256 << 10;

#[derive(Default)]
struct ReservedBytes(AtomicUsize);

/// Room for one node's witnesses, until it is dropped.
pub(super) struct Reservation {
    total: Arc<ReservedBytes>,
    bytes: usize,
}

impl Reservation {
    /// Returns `None` if the client has no room.
    pub(super) fn new(client: &Client, bytes: usize) -> Option<Self> {
        let total = client.shared_value::<ReservedBytes>();
        let reserved = total.0.fetch_add(bytes, Relaxed) + bytes;
        let reservation = Self { total, bytes };
        (reserved <= MAX_BYTES && !client.has_many_ephemerals()).then_some(reservation)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.total.0.fetch_sub(self.bytes, Relaxed);
    }
}
