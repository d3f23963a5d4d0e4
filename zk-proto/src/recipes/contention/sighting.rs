//! Lets a call with a time limit tell a busy recipe from an outage.

use core::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};
use std::sync::Arc;

use crate::{
    client::{Client, Error},
    session::State,
};

/// Records whether a server has told one call that it has to wait for other clients. Clones share
/// the record. The default records nothing, for calls without a time limit.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sighting(Option<Arc<AtomicBool>>);

impl Sighting {
    pub(crate) fn new() -> Self {
        Self(Some(Arc::default()))
    }

    pub(crate) fn record(&self) {
        if let Some(is_seen) = &self.0 {
            is_seen.store(true, Relaxed);
        }
    }

    /// Returns whether the call has had to wait for other clients, and that may still be so. It
    /// says nothing once the client has been cut off for so long that sessions may have expired.
    pub(crate) fn is_valid(&self, client: &Client) -> bool {
        let is_seen = self.0.as_ref().is_some_and(|is_seen| is_seen.load(Relaxed));
        is_seen && !matches!(client.state(), State::PresumedLost | State::Connecting)
    }

    /// Waits for `future` for at most `limit`. Then returns `None` if the sighting is valid, and
    /// otherwise fails with [`Error::TimedOut`].
    pub(crate) async fn timeout_or_none<T, E: From<Error>>(
        &self,
        client: &Client,
        limit: Duration,
        future: impl Future<Output = Result<T, E>>,
    ) -> Result<Option<T>, E> {
        match client.timeout(limit, future).await {
            Ok(result) => result.map(Some),
            Err(Error::TimedOut { .. }) if self.is_valid(client) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}
