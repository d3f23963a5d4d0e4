//! [`AcquireCall`], the future of an acquire that gives up if other clients keep it waiting.

use core::{
    fmt,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use crate::{
    client::{Error, ErrorKind},
    recipes::tasks::futures::BoxFuture,
};

/// An attempt to acquire a lock or a lease, or to enter a barrier. Returned by methods such as
/// [`Lock::acquire_now`](super::Lock::acquire_now) and
/// [`acquire_within`](super::Lock::acquire_within). Await it to run it.
///
/// If the attempt gives up, it fails with [`ErrorKind::NotAcquired`], so `?` never continues
/// without the lock. To do something else in that case, add [`or_none`](Self::or_none).
///
/// **Bind the guard, and check every result.** The compiler does not warn of these mistakes:
///
/// * `if lock.acquire_now().await.is_ok() { … }` releases the lock before the block begins. Write
///   `if let Some(guard) = lock.acquire_now().or_none().await? { … }`.
/// * `let _guard = lock.acquire_now().await;` lacks its `?`, and continues after a failure. So does
///   a single `?` after tokio's `timeout`.
#[must_use = "a call does nothing until `.await` or `.wait()`"]
pub struct AcquireCall<'a, T>(BoxFuture<'a, Result<T, Error>>);

impl<'a, T> AcquireCall<'a, T> {
    pub(super) fn new(attempt: impl Future<Output = Result<T, Error>> + Send + Sync + 'a) -> Self {
        Self(Box::pin(attempt))
    }

    /// `attempt` yields `None` if it gives up. It applies `limit` itself, which is only for the
    /// error. `at` names the call in an error.
    pub(super) fn giving_up(
        limit: Option<Duration>,
        at: impl FnOnce(Error) -> Error + Send + Sync + 'a,
        attempt: impl Future<Output = Result<Option<T>, Error>> + Send + Sync + 'a,
    ) -> Self {
        Self::contending(|| false, limit, at, attempt)
    }

    /// As `giving_up`, for a recipe with guards. `is_blocked` says whether the client's own lost
    /// guard has been in the way for too long, so that a retry loop must end.
    pub(super) fn contending(
        is_blocked: impl FnOnce() -> bool + Send + Sync + 'a,
        limit: Option<Duration>,
        at: impl FnOnce(Error) -> Error + Send + Sync + 'a,
        attempt: impl Future<Output = Result<Option<T>, Error>> + Send + Sync + 'a,
    ) -> Self {
        // Boxed, because an `async` block would store the future twice.
        let attempt = Box::pin(attempt);
        let gave_up = move || {
            Error::from(if is_blocked() {
                ErrorKind::LostGuard
            } else {
                ErrorKind::NotAcquired { limit, holder: None, until: None }
            })
        };
        Self(Box::pin(async move { attempt.await.and_then(|acquired| acquired.ok_or_else(gave_up)).map_err(at) }))
    }

    /// Returns `Ok(None)` instead of [`ErrorKind::NotAcquired`]. Other errors stay errors. **Check
    /// the option:** the compiler does not warn if you ignore it.
    ///
    /// ```
    /// # use zk_proto::{client::Error, recipes::Lock};
    /// # async fn example(lock: Lock) -> Result<(), Error> {
    /// // Skips the work if another process is doing it.
    /// let Some(held) = lock.acquire_now().or_none().await? else { return Ok(()) };
    /// // ...
    /// held.release().await
    /// # }
    /// ```
    pub async fn or_none(self) -> Result<Option<T>, Error> {
        match self.await {
            Ok(acquired) => Ok(Some(acquired)),
            Err(error) if matches!(error.kind(), ErrorKind::NotAcquired { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl<T> Future for AcquireCall<'_, T> {
    type Output = Result<T, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.as_mut().poll(cx)
    }
}

impl<T> fmt::Debug for AcquireCall<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AcquireCall").finish_non_exhaustive()
    }
}
