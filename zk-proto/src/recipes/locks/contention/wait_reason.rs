//! Records why a call waits, so that its timeout can distinguish contention from an outage.

use core::time::Duration;
use std::sync::{Arc, Mutex, PoisonError};

use crate::{
    client::{Client, Error, ErrorKind},
    session::{Sent, State},
};

/// Records why a server has last told one call to wait. Clones share the record. The default
/// records nothing, for calls without a time limit.
#[derive(Clone, Debug, Default)]
pub(crate) struct WaitReason(Option<Arc<Mutex<Option<Seen>>>>);

#[derive(Clone, Debug)]
enum Seen {
    Rival,
    /// A contender of another recipe, with the error that names it.
    Foreign(Error),
}

impl WaitReason {
    pub(crate) fn new() -> Self {
        Self(Some(Arc::default()))
    }

    pub(crate) fn record(&self) {
        self.replace(Some(Seen::Rival));
    }

    pub(crate) fn clear(&self) {
        self.replace(None);
    }

    pub(super) fn record_foreign(&self, error: Error) {
        self.replace(Some(Seen::Foreign(error)));
    }

    /// Records what the contender has seen for which this call has waited.
    pub(crate) fn copy_from(&self, shared: &Self) {
        let Some(record) = shared.0.as_ref().filter(|_| self.0.is_some()) else { return };
        let seen = record.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if seen.is_some() {
            self.replace(seen);
        }
    }

    /// Waits for `future` for at most `limit`. Then returns `None` if the call has seen a rival.
    /// Otherwise it fails, with [`ErrorKind::TimedOut`] unless it has seen a foreign contender.
    pub(crate) async fn timeout_or_none<T, E: From<Error>>(
        &self,
        client: &Client,
        limit: Duration,
        future: impl Future<Output = Result<T, E>>,
    ) -> Result<Option<T>, E> {
        let error = match client.limit_time(limit, future).await {
            Ok(result) => return result.map(Some),
            Err(error) => error,
        };
        if !matches!(error.kind(), ErrorKind::TimedOut { .. }) {
            return Err(error.into());
        }
        // After so long an outage, the rival's session may have expired too.
        let is_cut_off = matches!(client.state(), State::PresumedLost | State::Connecting);
        let message = match self.replace(None) {
            Some(_) if is_cut_off => format!("not acquired within {limit:?}: the servers no longer answer"),
            Some(Seen::Rival) => return Ok(None),
            Some(Seen::Foreign(error)) => return Err(error.into()),
            None => format!("not acquired: no server answered within {limit:?}"),
        };
        // The client deletes any node that `future` has created, so the call has no effect.
        Err(Error::from(ErrorKind::TimedOut { sent: Sent::No }).with_message(message).into())
    }

    fn replace(&self, seen: Option<Seen>) -> Option<Seen> {
        core::mem::replace(&mut self.0.as_ref()?.lock().unwrap_or_else(PoisonError::into_inner), seen)
    }
}
