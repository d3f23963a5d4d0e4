//! Waits until a stalled server can no longer deliver a write.
//!
//! This is the last resort, for a write that no repeat can make fail. No condition tells a node
//! from a later one of the same name, so that node must not appear while the write can land.

use super::Write;
use crate::{
    client::{Client, Error},
    recipes::support::session::sleep_while_open,
    record::Stat,
};

impl Write {
    /// Waits if the write can land late, but not once the client is asked to close. Returns whether
    /// it has waited, so that earlier reads are out of date.
    pub(crate) async fn wait(self, client: &Client) -> bool {
        let Some(stall) = client.stall_since(self.0) else { return false };
        let left = stall.usual_end.saturating_since(client.driver_time());
        if left.is_zero() {
            return false;
        }
        Box::pin(sleep_while_open(client, left)).await;
        true
    }

    /// Returns a node as soon as the caller may delete it, or `None` if it is gone. `find` reads it
    /// behind a `sync`, and returns it if it is the caller's.
    ///
    /// # Errors
    ///
    /// Those of `find`.
    pub(crate) async fn wait_to_delete<F>(self, client: &Client, find: impl Fn() -> F) -> Result<Option<Stat>, Error>
    where
        F: Future<Output = Result<Option<Stat>, Error>>,
    {
        let Some(before) = find().await? else { return Ok(None) };
        if !self.wait(client).await {
            return Ok(Some(before));
        }
        Ok(find().await?.filter(|now| now.czxid == before.czxid))
    }
}
