//! Waits out a server's stall, during which the server may deliver a write whose reply was lost.
//!
//! Suppose that the client sends `delete /a` to a stalled server, reconnects to another, and finds
//! that `/a` still exists. The first server may yet deliver the delete: the write *lands late*.
//!
//! Resending at once is unsafe. Another client could create a new `/a`, and the late delete would
//! remove that node. So the client leaves its own `/a` in place, and waits before it resends.

use std::sync::{Mutex, MutexGuard, PoisonError};

use super::LateWriteTracker;
use crate::{
    client::{Client, Error},
    recipes::support::session::sleep_while_open,
    record::Stat,
};

impl LateWriteTracker {
    /// If the write may land late, waits until a typical stall is over: `Config::late_write_wait`
    /// after the disconnect. Stops early when the client is asked to close.
    ///
    /// Returns whether it has waited. If so, what the caller read before may be out of date.
    pub(crate) async fn wait_out_stall(self, client: &Client) -> bool {
        let Some(stall) = client.stall_since(self.began) else { return false };
        // Do not wait for the longest possible stall, because this wait may delay a lock's release.
        let left = stall.usual_end.saturating_since(client.driver_time());
        if left.is_zero() {
            return false;
        }
        Box::pin(sleep_while_open(client, left)).await;
        true
    }

    /// Waits out a typical stall after a lost delete, so that the caller may resend it. Returns the
    /// node's `Stat`, or `None` if the node is gone or was replaced during the wait.
    ///
    /// `find` must read the node after a `sync`, and return it only if it is the caller's.
    pub(crate) async fn find_after_late_writes<F>(
        self,
        client: &Client,
        find: impl Fn() -> F,
    ) -> Result<Option<Stat>, Error>
    where
        F: Future<Output = Result<Option<Stat>, Error>>,
    {
        let Some(before) = find().await? else { return Ok(None) };
        if !self.wait_out_stall(client).await {
            return Ok(Some(before));
        }
        Ok(find().await?.filter(|after| after.czxid == before.czxid))
    }
}

/// Keeps successive writes to one node in order, so that a late write does not overwrite a newer
/// one. This covers stalls of up to `Config::late_write_wait`.
///
/// Call [`wait_for_previous`](Self::wait_for_previous), and then [`send`](Self::send). After a lost
/// write, only the next write has to wait.
#[derive(Debug, Default)]
pub(crate) struct WriteSequence {
    /// The latest write. `None` if it has succeeded, and no copy of it can land late.
    previous: Mutex<Option<LateWriteTracker>>,
}

impl WriteSequence {
    /// Waits while the previous write can land late. `is_needed` can return false to skip the wait,
    /// for example if the node is gone anyway.
    ///
    /// # Errors
    ///
    /// When the client has ended.
    pub(crate) async fn wait_for_previous(
        &self,
        client: &Client,
        is_needed: impl FnOnce() -> bool,
    ) -> Result<(), Error> {
        let Some(previous) = *self.lock() else { return Ok(()) };
        if is_needed() {
            // While the client reconnects, it is not yet known whether the write can land late.
            client.connected().await?;
            previous.wait_out_stall(client).await;
        }
        Ok(())
    }

    /// Runs a write, and remembers it for the next call.
    pub(crate) async fn send<T, S>(&self, client: &Client, send: impl FnOnce() -> S) -> Result<T, Error>
    where
        S: Future<Output = Result<T, Error>>,
    {
        let tracker = LateWriteTracker::begin(client);
        // Store the write first, so that it is remembered after an error or a dropped future too.
        *self.lock() = Some(tracker);
        let applied = send().await?;
        // Even after a success, an earlier attempt that was lost may still land late.
        let maybe_late = tracker.may_be_late(client).then_some(tracker);
        *self.lock() = maybe_late;
        Ok(applied)
    }

    fn lock(&self) -> MutexGuard<'_, Option<LateWriteTracker>> {
        self.previous.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
