//! Sleeps, and timeouts for any future.

use core::{
    fmt,
    future::{Future, poll_fn},
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};
use std::sync::Arc;

use super::{
    Error, ErrorKind,
    budget::Debt,
    state::{
        shared::{Readiness, Shared},
        slots::Key,
        timers::When,
    },
};
use crate::session::Sent;

/// A future that completes after a duration or at a deadline. Returned by
/// [`Client::sleep`](super::Client::sleep) and [`Client::sleep_until`](super::Client::sleep_until).
///
/// It fails with [`ErrorKind::Ended`] if the client has ended permanently, because the driver then
/// stops.
#[must_use = "futures do nothing unless awaited"]
pub struct Sleep {
    shared: Arc<Shared>,
    timer: Key,
    /// Paid before the error of an ended client.
    debt: Debt,
}

impl Sleep {
    pub(super) fn new(shared: &Arc<Shared>, when: When) -> Self {
        let timer = shared.with(|state, wakes| {
            state.wake_driver(wakes);
            let timer = state.timers.start(when);
            // Each held lock has a `When::Lapse` timer, which fires when the session may be about
            // to expire. The session learns from these timers whether any lock is held.
            state.update_session_has_guards();
            timer
        });
        // The end of a `When::Lapse` timer reports a loss, which must not be delayed.
        let debt = if matches!(when, When::In(_) | When::At(_)) { Debt::ONE } else { Debt::Paid };
        Self { shared: shared.clone(), timer, debt }
    }
}

impl Future for Sleep {
    type Output = Result<(), Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let result = ready!(self.shared.poll(cx, |state| {
            let permanent_end = state.permanent_end();
            let Readiness::Pending(waker_slot) = state.timers.poll_fired(self.timer) else {
                return Readiness::Ready(Ok(()));
            };
            match permanent_end {
                Some(end) => Readiness::Ready(Err(ErrorKind::Ended { end, sent: Sent::No }.into())),
                None => Readiness::Pending(waker_slot),
            }
        }));
        if result.is_err() {
            let budget = self.shared.budget();
            ready!(self.debt.poll_pay(budget, cx));
        }
        Poll::Ready(result)
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        self.shared.with(|state, wakes| {
            state.timers.cancel(self.timer, wakes);
            state.update_session_has_guards();
        });
    }
}

impl fmt::Debug for Sleep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sleep").finish_non_exhaustive()
    }
}

/// Runs `future` until `sleep` completes.
pub(super) async fn with_timeout<F: Future>(sleep: Sleep, future: F) -> Result<F::Output, Error> {
    let mut future = pin!(future);
    // Declared last, so that the timer is cancelled before the future is dropped.
    let mut sleep = sleep;
    poll_fn(|cx| {
        if let Poll::Ready(output) = future.as_mut().poll(cx) {
            return Poll::Ready(Ok(output));
        }
        match Pin::new(&mut sleep).poll(cx) {
            Poll::Pending => Poll::Pending,
            // `future` is opaque, so it may have sent a request.
            Poll::Ready(Ok(())) => Poll::Ready(Err(ErrorKind::TimedOut { sent: Sent::Perhaps }.into())),
            // The session may have ended since the future was polled. Poll it again, because its
            // own error may say why.
            Poll::Ready(Err(ended)) => match future.as_mut().poll(cx) {
                Poll::Ready(output) => Poll::Ready(Ok(output)),
                Poll::Pending => Poll::Ready(Err(match *ended.kind() {
                    // The timer has sent nothing, but `future` may have.
                    ErrorKind::Ended { end, .. } => ErrorKind::Ended { end, sent: Sent::Perhaps }.into(),
                    _ => ended,
                })),
            },
        }
    })
    .await
}
