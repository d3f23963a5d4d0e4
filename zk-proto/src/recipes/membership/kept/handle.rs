//! [`Kept`], the handle through which a program controls a running [`KeptNode`](super::KeptNode).

use std::{fmt, mem::DropGuard, sync::Arc};

use bytes::Bytes;

use super::{
    KeptSpec,
    at_drop::NodeAtDrop,
    reconciler::{self, needs_intervention},
    status::{EndReason, KeptState, Presence, SharedStatus},
    turn::{Turn, already_kept},
};
use crate::{
    client::{Client, Error, ErrorKind, for_recipes::UnsentWrite},
    recipes::{
        requests::retry_trigger::delay_error,
        tasks::{
            futures::HandleFuture,
            observable::{Observable, Subscription, status_channel},
        },
    },
    session::{End, Sent, State},
};

/// A node that the client keeps in place, until the caller [removes](Self::remove) it,
/// [detaches](Self::detach) it or drops this handle.
///
/// Awaiting the handle waits as [`established`](Self::established) does, and returns it. An error
/// or a cancellation drops it.
///
/// When the handle is dropped, the client deletes an ephemeral node in the background. Any other
/// node stays, and still gets its [latest data](Self::set_data). The handle keeps the session open.
#[must_use = "dropping it removes the node"]
pub struct Kept {
    status: Subscription<SharedStatus>,
    spec: Arc<KeptSpec>,
    /// Whether the path was free among the client's handles when this one was made.
    is_first: bool,
    /// Dropped last, because it may be what keeps the session open.
    client: Client,
}

impl Kept {
    pub(super) fn new(client: Client, spec: KeptSpec, data: Bytes) -> Self {
        let (publisher, status) = status_channel(&client, SharedStatus::new(data, unsent_write(&client, &spec)));
        let spec = Arc::new(spec);
        let mut turn = Turn::new(&client, &spec, &status);
        let is_first = turn.is_first();
        let own_spec = spec.clone();
        client.for_recipe().spawn(|client| async move {
            if turn.wait(&client, &own_spec, &publisher).await {
                reconciler::keep(client, own_spec, publisher).await;
            }
        });
        Self { status, spec, is_first, client }
    }

    /// Fails, and drops the handle, if another handle of the client kept the path before it.
    pub(in crate::recipes) fn unless_kept_twice(self) -> Result<Self, Error> {
        if self.is_first { Ok(self) } else { Err(already_kept()) }
    }

    /// Returns the current state.
    pub fn state(&self) -> KeptState {
        self.status.get().state
    }

    pub(in crate::recipes) fn observer(&self) -> KeptObserver {
        KeptObserver(Observable::clone(&self.status))
    }

    pub(in crate::recipes) fn at(&self, operation: &'static str) -> impl FnOnce(Error) -> Error {
        self.client.at(operation, &self.spec.path)
    }

    /// Returns the client that keeps the node.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the node's path and creation zxid, or `None` if the node is not known to exist.
    pub fn presence(&self) -> Option<Presence> {
        match self.state() {
            KeptState::Present(presence) => Some(presence),
            KeptState::Pending | KeptState::Blocked { .. } | KeptState::Failed(_) | KeptState::Ended => None,
        }
    }

    /// Waits until the state differs from `known`, and returns the new state. Cancel safe.
    pub async fn changed(&self, known: &KeptState) -> KeptState {
        self.status.wait_for(|status| (status.state != *known).then(|| status.state.clone())).await
    }

    /// Waits until the node exists with the latest data. Cancel safe.
    ///
    /// The result reflects what this client knows. If the server has just deleted the node, this
    /// may still return the old [`Presence`]. To wait for the next node, call
    /// [`changed`](Self::changed) until [`Presence::created`] differs.
    ///
    /// This is for a handle that is already in a variable. Otherwise, await the handle itself.
    ///
    /// # Errors
    ///
    /// * A [failure](KeptState::Failed) that an operator or another program has to fix, such as
    ///   `NoAuth`. The client may keep retrying in the background.
    /// * [`ErrorKind::Ended`] when the client has ended. It names [`End::AuthFailed`], or else
    ///   [`End::Closed`], even after an expiry. [`Client::state`] has the exact cause.
    #[doc(alias = "waitForInitialCreate")]
    pub async fn established(&self) -> Result<Presence, Error> {
        let outcome = |status: &mut SharedStatus| match &status.state {
            KeptState::Present(presence) if presence.is_current => Some(Ok(presence.clone())),
            KeptState::Failed(error) if needs_intervention(error) => {
                // The caller learns that the data is not stored, so `close` need not report it.
                status.unsent = None;
                Some(Err(error.clone()))
            }
            KeptState::Present(_)
            | KeptState::Pending
            | KeptState::Blocked { .. }
            | KeptState::Failed(_)
            | KeptState::Ended => None,
        };
        // Delay a stored error briefly, unless the state changes. If it were returned at once, a
        // caller's retry loop would never yield, and could starve the client's driver.
        if let failed @ KeptState::Failed(_) = self.state() {
            delay_error(&self.client, self.changed(&failed)).await;
        }
        if let Some(result) = self.status.wait_for_or_end(outcome).await {
            return result.map_err(self.at("Kept::established"));
        }
        self.client.spend_budget().await;
        Err(self.at("Kept::established")(self.ended_error(Sent::No)))
    }

    /// Returns the error for a call after the background task has ended. A final expiry counts as
    /// `Closed`, because `Expired` is [transient](Error::is_transient), and no retry can succeed.
    fn ended_error(&self, sent: Sent) -> Error {
        let has_auth_failed = matches!(self.client.state(), State::Ended(End::AuthFailed));
        ErrorKind::Ended { end: if has_auth_failed { End::AuthFailed } else { End::Closed }, sent }.into()
    }

    /// Returns the data that the node should have: what the caller set last, or what the client
    /// [accepted](super::OnChange::Accept) from another client.
    pub fn data(&self) -> Bytes {
        self.status.get().data
    }

    /// Sets the data. The client writes it in the background, at once or when it has a connection.
    /// After several calls it may write only the last data.
    ///
    /// A node that outlives the session gets this data even after a drop or
    /// [`close`](Client::close), but only within the current session. The client skips that last
    /// write if the node was written or deleted since this handle last wrote it, because a
    /// successor may be using the node. If the handle has never written, only changes after the
    /// drop count.
    ///
    /// If the client gives the data up, it logs a warning, and counts an
    /// [abandoned write](crate::metrics::Metrics::abandoned_writes), which makes `close` fail.
    /// To write in any case, and to get the error, first await [`detach`](Self::detach) or
    /// [`established`](Self::established).
    pub fn set_data(&self, data: impl AsRef<[u8]>) {
        let data = Bytes::copy_from_slice(data.as_ref());
        let unsent = unsent_write(&self.client, &self.spec);
        self.status.update(|status| status.set_data(data, unsent));
    }

    /// Retries now after a [failure](KeptState::Failed), for instance when missing permissions
    /// were granted.
    pub fn retry(&self) {
        self.status.update(|status| {
            status.retry_requests += 1;
            status.forget_failure();
            true
        });
    }

    /// Deletes the node, and stops keeping it. Cancels any pending change, and waits until the
    /// server has deleted the node. Retries after a lost connection.
    ///
    /// An ephemeral node is deleted only if this session owns it; another session's node stays. A
    /// persistent node is deleted even if another client created it. If a stalled server may still
    /// deliver a lost write, the deletion waits for up to [12 s](crate::Config::late_write_wait).
    ///
    /// # Errors
    ///
    /// * Server errors, such as [`NoAuth`](crate::code::ErrorCode::NoAuth).
    /// * [`ErrorKind::TimedOut`] after the
    ///   [`request_timeout`](crate::client::Builder::request_timeout), and in an outage, once the
    ///   session is [presumed lost](crate::session::State::PresumedLost). Other clients may still
    ///   see the node then.
    /// * [`ErrorKind::Ended`] if the client had already ended.
    ///
    /// After an error, the client keeps trying to delete an ephemeral node in the background, until
    /// its session ends. A persistent node stays if the server has refused the delete.
    ///
    /// If the call times out or is cancelled, the client still deletes a persistent node, even in a
    /// later session. But it spares a node that was replaced or written since the handle last saw
    /// it, unless that write was the handle's own. If the handle has seen no node, the client
    /// deletes the one that it finds.
    pub async fn remove(self) -> Result<(), Error> {
        self.withdraw().await.map_err(self.at("Kept::remove"))
    }

    /// As [`remove`](Self::remove), for a handle that several tasks share.
    ///
    /// The client never keeps the node again, even if the call fails or is cancelled: the state
    /// becomes [`Ended`](KeptState::Ended), new data is ignored, and
    /// [`established`](Self::established) then fails with [`ErrorKind::Ended`]. Further calls wait
    /// for the same removal, and return its result. So after a call has timed out or was cancelled,
    /// the next one also returns `Ok` if the removal has [spared](Self::remove) a persistent node.
    ///
    /// # Errors
    ///
    /// As [`remove`](Self::remove).
    pub async fn withdraw(&self) -> Result<(), Error> {
        // Tells the background task when the caller has stopped waiting, although a shared handle
        // outlives the call. The task then spares the node of a successor.
        let _unsubscribe = DropGuard::new(&self.status, |status| status.cancel());
        // If the client ends, the error must say whether the delete was sent. The background task
        // sends it, so the answer is `No` only if that task has already ended.
        let sent = if self.state() == KeptState::Ended { Sent::No } else { Sent::Perhaps };
        self.end(EndReason::Remove);
        let outcome = async {
            let removed = self.status.wait_for_or_end(|status| status.removed.clone()).await;
            removed.unwrap_or_else(|| Err(self.ended_error(sent)))
        };
        self.client
            .unless_cut_off(outcome)
            .await
            .unwrap_or_else(|| Err(ErrorKind::TimedOut { sent }.into()))
            .map_err(self.at("Kept::withdraw"))
    }

    /// Waits until the node has the latest data, and then stops keeping it. The server deletes an
    /// ephemeral node when its session ends.
    ///
    /// # Errors
    ///
    /// As [`established`](Self::established). Also [`ErrorKind::TimedOut`] after the
    /// [`request_timeout`](crate::client::Builder::request_timeout), and in an outage, once the
    /// session is [presumed lost](crate::session::State::PresumedLost).
    ///
    /// An error or a cancellation drops the handle. So the client deletes an ephemeral node, and
    /// any other node still gets its [latest data](Self::set_data) if the session survives.
    #[doc(alias = "leave")]
    pub async fn detach(self) -> Result<(), Error> {
        if let Err(error) = self.client.fail_if_cut_off(self.established()).await {
            self.status.with(|status| status.has_detach_failed = true);
            return Err(self.at("Kept::detach")(error));
        }
        self.end(EndReason::Leave);
        Ok(())
    }

    /// Tells the background task to stop keeping the node. Only the first reason counts, so `drop`
    /// does not override `remove` or `detach`.
    fn end(&self, ending: EndReason) {
        self.status.update(|status| {
            let is_first = status.ending.is_none();
            if is_first {
                status.ending = Some(ending);
                status.unsent.take_if(|_| ending == EndReason::Remove);
            }
            is_first
        });
    }
}

/// Only the data of a node that outlives the session can be lost by closing.
fn unsent_write(client: &Client, spec: &KeptSpec) -> Option<Arc<UnsentWrite>> {
    (!spec.mode.is_ephemeral()).then(|| Arc::new(client.unsent_write()))
}

impl IntoFuture for Kept {
    type Output = Result<Self, Error>;
    type IntoFuture = HandleFuture<Self>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.established().await.map(|_| self) })
    }
}

impl fmt::Debug for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Kept").field("path", &self.spec.path).field("state", &self.state()).finish_non_exhaustive()
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        if self.status.with(|status| status.unsent.is_some() && status.own_mzxid.is_none()) {
            let at_drop = NodeAtDrop::read(&self.client.for_recipe().for_background(), &self.spec.path);
            self.status.with(|status| status.at_drop = Some(Arc::new(at_drop)));
        }
        self.end(if self.spec.mode.is_ephemeral() { EndReason::Remove } else { EndReason::Leave });
    }
}

/// Read access to the state of a kept node. Unlike `Kept`, dropping it does not affect the node.
#[derive(Clone, Debug)]
pub(in crate::recipes) struct KeptObserver(Observable<SharedStatus>);

impl KeptObserver {
    pub(in crate::recipes) fn state(&self) -> KeptState {
        self.0.get().state
    }

    pub(in crate::recipes) async fn changed(&self, known: &KeptState) {
        self.0.wait_for(|status| (status.state != *known).then_some(())).await;
    }

    pub(in crate::recipes) fn data(&self) -> Bytes {
        self.0.get().data
    }

    /// Returns whether the node is no longer kept, or is about to be given up.
    pub(in crate::recipes) fn is_ending(&self) -> bool {
        self.0.with(|status| status.is_ending())
    }
}
