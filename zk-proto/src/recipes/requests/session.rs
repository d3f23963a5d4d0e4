//! Helpers for the requests of recipes: waits for a session, retry loops, and reads after a `sync`.
//!
//! [`ErrorClass`] decides which errors a retry can fix. [`retry_throttled`] retries after
//! throttling, [`retry_in_session`] also after a disconnect, and [`retry_in_any_session`] also
//! after an expiry.

use core::{
    future::{Future, IntoFuture, pending},
    time::Duration,
};

use super::backoff::throttling_backoff;
use crate::{
    SessionId,
    client::{Call, Client, Error, ErrorKind},
    code::ErrorCode,
    recipes::tasks::futures::{BoxFuture, first, join},
    record::Stat,
    request::{InvalidRequest, Request},
    session::{End, Sent, State},
};

/// What a recipe can conclude from a failed request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorClass {
    /// The connection broke: the request may or may not have been applied. The session may still be
    /// alive.
    InDoubt,
    /// The session of the request has ended. Its ephemeral nodes are gone, or about to be.
    SessionOver,
    /// The server is overloaded and has not executed the request. It can be sent again, after a
    /// [back-off](throttling_backoff).
    Throttled,
    /// Any other error, such as `NoNode`. The retry loops below return it to their caller.
    Definite,
}

impl ErrorClass {
    pub(crate) fn of(error: &Error) -> Self {
        match error.kind() {
            ErrorKind::Lost | ErrorKind::TimedOut { sent: Sent::Perhaps } => Self::InDoubt,
            ErrorKind::SessionChanged => Self::SessionOver,
            ErrorKind::Server(ErrorCode::ThrottledOp) => Self::Throttled,
            ErrorKind::Ended { end, .. } => match end {
                // The client may start a new session. If it does not, the next request fails.
                End::Expired | End::Rejected => Self::SessionOver,
                End::Closed | End::AuthFailed => Self::Definite,
            },
            _ => Self::Definite,
        }
    }
}

/// Returns whether the server has refused a request for a reason that may be temporary: an ACL, a
/// quota, Keeper's memory limit, or the lack of a quorum. Calls return such an error; background
/// tasks retry.
pub(crate) fn is_temporary_refusal(error: &Error) -> bool {
    matches!(
        error.code(),
        Some(ErrorCode::NoAuth | ErrorCode::QuotaExceeded | ErrorCode::KEEPER_OUT_OF_MEMORY | ErrorCode::NotReadOnly)
    )
}

/// Returns whether the client has refused a create because no ACL was named.
pub(crate) fn is_acl_needed(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Invalid(invalid) if **invalid == InvalidRequest::AclNeeded)
}

/// Waits until there is a session, and returns its id.
///
/// # Errors
///
/// When the client has ended.
pub(crate) async fn wait_for_session(client: &Client) -> Result<SessionId, Error> {
    loop {
        client.connected().await?;
        // The session may have ended again before this task runs.
        if let Some(session) = client.session() {
            return Ok(session);
        }
    }
}

/// Returns what a wait has found, or the error of the ended client if it has found nothing.
pub(crate) async fn or_client_ended<T>(client: &Client, found: Option<T>) -> Result<T, Error> {
    if let Some(found) = found {
        return Ok(found);
    }
    client.spend_budget().await;
    Err(client_ended_error(client))
}

/// Returns why a view has not loaded. `load_error` is the error of its latest read, if that failed.
pub(crate) fn not_loaded_error(client: &Client, load_error: Option<Error>) -> Error {
    match load_error {
        Some(error) => error,
        // `NotLoaded` is transient, but this view will never load.
        None if client.ensure_open().is_err() => client_ended_error(client),
        None => ErrorKind::NotLoaded.into(),
    }
}

pub(crate) fn client_ended_error(client: &Client) -> Error {
    match (client.state(), client.auth_failure()) {
        (State::Ended(End::AuthFailed), Some(failure)) => failure.into(),
        (State::Ended(end), _) => ErrorKind::Ended { end, sent: Sent::No }.into(),
        // The client is being closed.
        (State::Connecting | State::Connected { .. } | State::Suspended { .. } | State::PresumedLost, _) => {
            ErrorKind::Ended { end: End::Closed, sent: Sent::No }.into()
        }
    }
}

/// Waits until the client is asked to close. Background tasks that would otherwise run forever must
/// end then, because closing waits for them.
pub(crate) async fn wait_for_close(client: &Client) {
    let mut states = client.states();
    while states.next_while_open().await.is_some() {}
}

/// Waits until a request in `session` would fail, and returns its error.
pub(crate) async fn wait_for_session_end(client: &Client, session: SessionId) -> Error {
    let mut states = client.states();
    while states.next_while_open().await.is_some() {
        if client.session() != Some(session) {
            return ErrorKind::SessionChanged.into();
        }
    }
    client_ended_error(client)
}

/// Waits for a connection, and returns the session's timeout. Returns `None` if the client has ended.
pub(crate) async fn session_timeout_once_connected(client: &Client) -> Option<Duration> {
    let mut states = client.states();
    loop {
        if let State::Connected { timeout, .. } = states.next().await? {
            return Some(timeout);
        }
    }
}

/// Waits until the client has no connection.
pub(crate) async fn wait_for_disconnect(client: &Client) {
    let mut states = client.states();
    while states.next().await.is_some_and(|state| state.is_connected()) {}
}

impl Client {
    /// Runs `call` within the request timeout, but drops it and returns `None` once the client has
    /// been without a connection for so long that its session may have expired. For calls that give
    /// something up, which a program must be able to finish in an outage. Their work has to
    /// continue in the background.
    pub(in crate::recipes) fn unless_cut_off<T>(
        &self,
        call: impl Future<Output = Result<T, Error>>,
    ) -> impl Future<Output = Option<Result<T, Error>>> {
        // Boxed, to keep the callers' futures small.
        Box::pin(async move {
            first! {
                output = self.with_request_timeout(call) => Some(output),
                () = wait_until_cut_off(self) => None,
            }
        })
    }

    /// As [`unless_cut_off`](Self::unless_cut_off), but fails with `TimedOut` instead.
    pub(in crate::recipes) fn fail_if_cut_off<T>(
        &self,
        call: impl Future<Output = Result<T, Error>>,
    ) -> impl Future<Output = Result<T, Error>> {
        // Outside the block, which would otherwise contain `call` unboxed.
        let call = self.unless_cut_off(call);
        async { call.await.unwrap_or_else(|| Err(ErrorKind::TimedOut { sent: Sent::Perhaps }.into())) }
    }
}

/// Waits until the session is presumed lost, or the client has had none for a session timeout. On
/// ClickHouse Keeper, only the latter shows an outage. Waits for ever if the client has ended.
pub(crate) async fn wait_until_cut_off(client: &Client) {
    let mut states = client.states();
    let mut state = states.next().await;
    loop {
        state = match state {
            // A task that runs late may find that the client has reconnected since.
            Some(State::PresumedLost) if !client.has_left_keeper() && !client.state().is_connected() => return,
            Some(State::Connecting | State::PresumedLost) => {
                match client.limit_time(client.configured_session_timeout(), states.next()).await {
                    Err(error) if matches!(error.kind(), ErrorKind::TimedOut { .. }) => return,
                    next => next.ok().flatten(),
                }
            }
            Some(State::Connected { .. } | State::Suspended { .. } | State::Ended(_)) => states.next().await,
            None => return pending().await,
        };
    }
}

/// Sleeps. Returns false as soon as the client is asked to close.
pub(crate) async fn sleep_while_open(client: &Client, time: Duration) -> bool {
    first! {
        slept = client.sleep(time) => slept.is_ok(),
        () = wait_for_close(client) => false,
    }
}

/// Waits until the client's [connection count](Client::connection_count) exceeds `known`, and
/// updates `known`. Waits for ever if the client has ended.
pub(crate) async fn reconnected(client: &Client, known: &mut u64) {
    let mut states = client.states();
    while client.connection_count() == *known {
        if states.next().await.is_none() {
            return pending().await;
        }
    }
    *known = client.connection_count();
}

/// Sends a request, in any session, until it succeeds. It must do no harm when it is applied twice.
pub(crate) async fn retry_in_any_session<T, F>(client: &Client, mut request: impl FnMut() -> F) -> Result<T, Error>
where
    F: IntoFuture<Output = Result<T, Error>>,
{
    loop {
        match request().await {
            Ok(answer) => return Ok(answer),
            Err(error) => wait_if_retryable(client, error).await?,
        }
    }
}

/// Waits until the caller can try again: for the next connection after an error of a connection or
/// session, and for the back-off after a throttled request. Returns any other error.
pub(crate) fn wait_if_retryable(client: &Client, error: Error) -> BoxFuture<'_, Result<(), Error>> {
    Box::pin(async move {
        match ErrorClass::of(&error) {
            ErrorClass::InDoubt | ErrorClass::SessionOver => client.connected().await,
            ErrorClass::Throttled => throttling_backoff(client).await,
            ErrorClass::Definite => Err(error),
        }
    })
}

/// As [`wait_if_retryable`], for a request that is bound to one session. After a disconnect it
/// returns at once, and the retry waits in the send queue. Fails if the session has ended.
pub(crate) async fn wait_if_retryable_in_session(client: &Client, error: Error) -> Result<(), Error> {
    match ErrorClass::of(&error) {
        ErrorClass::InDoubt => Ok(()),
        ErrorClass::Throttled => throttling_backoff(client).await,
        ErrorClass::SessionOver | ErrorClass::Definite => Err(error),
    }
}

/// Sends a request again, after a back-off, while the server throttles it. Requests that rely on
/// their order must be sent again together, in one call of `request`.
pub(crate) async fn retry_throttled<T, F>(client: &Client, mut request: impl FnMut() -> F) -> Result<T, Error>
where
    F: IntoFuture<Output = Result<T, Error>>,
{
    loop {
        match request().await {
            Err(error) if ErrorClass::of(&error) == ErrorClass::Throttled => throttling_backoff(client).await?,
            answer => return answer,
        }
    }
}

impl<'a, R: Request + Clone, T> Call<'a, R, T> {
    /// Resends the call while it is throttled. Later requests may overtake it during a back-off.
    pub(in crate::recipes) async fn retry_throttled(self) -> Result<T, Error> {
        retry_throttled(self.client(), move || self.clone_for_retry()).await
    }
}

/// Retries a request after a disconnect or throttling. The request must be bound to one session,
/// and do no harm when it is applied twice.
///
/// # Errors
///
/// When the session has ended ([`ErrorClass::SessionOver`]), and those of the server.
pub(crate) async fn retry_in_session<T, F>(client: &Client, mut request: impl FnMut() -> F) -> Result<T, Error>
where
    F: IntoFuture<Output = Result<T, Error>>,
{
    loop {
        match request().await {
            Ok(answer) => return Ok(answer),
            Err(error) => wait_if_retryable_in_session(client, error).await?,
        }
    }
}

/// Sends a sync and a read together. The read then shows what this session wrote before. To see
/// the writes of all sessions, pass a [`Client::quorum_sync`].
///
/// Without a sync, a server may be behind what other clients have written, and also behind this
/// client's own writes over an earlier connection.
///
/// After the sync, the leader refuses writes that are still in transit on that earlier connection.
/// So a write that the read does not show will never be applied. The one exception is a write that
/// a stalled server delivers [late](crate::recipes::lost_write).
pub(crate) async fn sync_then_read<T>(
    sync: Call<'_, impl Request, ()>,
    read: impl IntoFuture<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let (sync, read) = join(sync.into_future(), read.into_future()).await;
    sync?;
    read
}

/// As [`sync_then_read`], but a read-only server, which cannot sync, answers with what it has. For
/// callers that only read: the result proves nothing about a write.
pub(crate) async fn sync_if_possible_then_read<T>(
    sync: Call<'_, impl Request, ()>,
    read: impl IntoFuture<Output = Result<T, Error>>,
) -> Result<T, Error> {
    match join(sync.into_future(), read.into_future()).await {
        (Err(error), _) if !error.is_server_code(ErrorCode::NotReadOnly) => Err(error),
        (_, read) => read,
    }
}

/// Sends a quorum sync, and then waits for `view`, which must be as new as its reply. The request
/// timeout applies to the whole call.
///
/// A reconnect changes nothing, because a server accepts no client that has seen more than itself.
/// That does not hold for a new session, so this starts again then.
pub(crate) async fn sync_then_view<T, F>(client: &Client, view: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, Error>>,
{
    let attempts = async {
        loop {
            let session = wait_for_session(client).await?;
            if let Err(error) = client.quorum_sync().in_session(session).await {
                wait_if_retryable(client, error).await?;
                continue;
            }
            let view = view().await?;
            if client.session() == Some(session) {
                return Ok(view);
            }
        }
    };
    client.with_request_timeout(attempts).await
}

/// Returns a node's `Stat`, in this session and [after a sync](sync_then_read). So `None` shows
/// that an earlier create by this client was not applied.
///
/// # Errors
///
/// When the session has ended ([`ErrorClass::SessionOver`]), and those of the server.
pub(crate) async fn exists_after_sync(client: &Client, session: SessionId, path: &str) -> Result<Option<Stat>, Error> {
    retry_in_session(client, || exists_after_sync_once(client, session, path)).await
}

pub(crate) fn exists_after_sync_once<'a>(
    client: &'a Client,
    session: SessionId,
    path: &'a str,
) -> BoxFuture<'a, Result<Option<Stat>, Error>> {
    Box::pin(async move {
        sync_then_read(client.sync(path).in_session(session), client.exists(path).in_session(session)).await
    })
}
