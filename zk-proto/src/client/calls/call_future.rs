//! The future of an awaited call.
//!
//! Its first poll puts the request into the session's send queue. If that is full, the call lines
//! up for room in the client's wait queue.

use core::{
    mem,
    pin::Pin,
    task::{Context, Poll, ready},
};

use super::{call::Call, request_span::RequestSpan, response::ResponseFuture};
use crate::{
    client::{
        Client, Error,
        priority::Priority,
        sleep::Sleep,
        state::{
            ClientState,
            deferred_wakes::DeferredWakes,
            slots::Key,
            timers::When,
            wait_queue::{Ticket, Turn},
        },
    },
    request::Request,
    session::{Sent, SubmitErrorKind, WriteKind},
};

impl<'a, R: Request, T> IntoFuture for Call<'a, R, T> {
    type Output = Result<T, Error>;
    type IntoFuture = CallFuture<'a, R, T>;

    fn into_future(self) -> CallFuture<'a, R, T> {
        CallFuture(Step::Unsent(Unsent { call: self, place: None, timer: None, span: RequestSpan::default() }))
    }
}

/// The future of an awaited [`Call`]. It waits for room in the send queue, and then for the result.
#[must_use = "futures do nothing unless polled"]
pub struct CallFuture<'a, R, T>(Step<'a, R, T>);

enum Step<'a, R, T> {
    /// The request is not queued yet: the future was never polled, or it waits for room.
    Unsent(Unsent<'a, R, T>),
    Submitted(ResponseFuture<T>),
    Done,
}

struct Unsent<'a, R, T> {
    call: Call<'a, R, T>,
    /// The caller's place in the wait queue, if the send queue was full.
    place: Option<QueuePlace<'a>>,
    /// The time limit, while the caller is in the wait queue.
    timer: Option<Sleep>,
    span: RequestSpan,
}

/// A place in the wait queue, given up on drop.
struct QueuePlace<'a> {
    client: &'a Client,
    ticket: Ticket,
}

impl Drop for QueuePlace<'_> {
    fn drop(&mut self) {
        self.client.session_ref.shared.with(|state, wakes| state.wait_queue.leave(self.ticket, wakes));
    }
}

// No field is structurally pinned, so the future is `Unpin` for any `R` and `T`.
impl<R, T> Unpin for CallFuture<'_, R, T> {}

impl<R: Request, T> Future for CallFuture<'_, R, T> {
    type Output = Result<T, Error>;

    /// # Panics
    ///
    /// When it is polled after it has completed.
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            Step::Unsent(unsent) => {
                unsent.span.begin(&unsent.call.request, unsent.call.client());
                match ready!(unsent.poll_submit(cx)) {
                    Ok(response) => {
                        let span = mem::take(&mut unsent.span);
                        self.0 = Step::Submitted(response.with_span(span));
                        // `poll_submit` has arranged the wake-up, so `response` needs no poll now.
                        Poll::Pending
                    }
                    Err(error) => {
                        let result = Err(error);
                        unsent.span.end(&result);
                        self.0 = Step::Done;
                        Poll::Ready(result)
                    }
                }
            }
            Step::Submitted(response) => Pin::new(response).poll(cx),
            Step::Done => panic!("`CallFuture` polled after completion"),
        }
    }
}

enum QueuedIn {
    SendQueue(Key),
    WaitQueue(Ticket),
}

impl<R: Request, T> Unsent<'_, R, T> {
    /// Waits for room in the send queue, and submits the request.
    #[inline]
    fn poll_submit(&mut self, cx: &mut Context<'_>) -> Poll<Result<ResponseFuture<T>, Error>> {
        if let Some(error) = self.call.options.error.take() {
            return Poll::Ready(Err(*error));
        }
        if let Some(timer) = &mut self.timer {
            match Pin::new(timer).poll(cx) {
                Poll::Ready(Ok(())) => return Poll::Ready(Err(Error::TimedOut { sent: Sent::No })),
                Poll::Ready(Err(client_ended)) => return Poll::Ready(Err(client_ended)),
                Poll::Pending => {}
            }
        }

        let shared = &self.call.client().session_ref.shared;
        let queued: Result<QueuedIn, SubmitErrorKind> =
            shared.enqueue_and_register_waker(cx, |state, wakes| match self.try_submit(state, wakes) {
                Ok(key) => Ok((QueuedIn::SendQueue(key), state.requests.waker_slot(key))),
                Err(SubmitErrorKind::Full) => {
                    let ticket = match &self.place {
                        Some(place) => place.ticket,
                        None => state.wait_queue.join(),
                    };
                    Ok((QueuedIn::WaitQueue(ticket), state.wait_queue.waker_slot(ticket)))
                }
                Err(refusal) => Err(refusal),
            });
        match queued {
            Ok(QueuedIn::SendQueue(key)) => Poll::Ready(Ok(self.call.pending_response(key))),
            Ok(QueuedIn::WaitQueue(ticket)) => self.wait_for_room(ticket, cx),
            Err(refusal) if self.must_yield_before_failing(&refusal) => {
                cx.waker().wake_by_ref();
                Poll::Ready(Ok(self.call.failed_response(refusal.into())))
            }
            Err(refusal) => Poll::Ready(Err(refusal.into())),
        }
    }

    /// Fails with `Full` if the send queue is full, or other callers come first.
    #[inline(always)]
    fn try_submit(&self, state: &mut ClientState, wakes: &mut DeferredWakes) -> Result<Key, SubmitErrorKind> {
        let turn = match &self.place {
            Some(place) => state.wait_queue.turn(place.ticket),
            // A lock holder's check of its node may overtake waiting callers.
            None if state.wait_queue.is_empty() || self.call.client().priority == Priority::LockHolder => Turn::Now,
            None => Turn::Later,
        };
        let time_left = match &self.timer {
            Some(timer) => Some(timer.remaining(state)),
            None => self.call.options.timeout,
        };
        match turn {
            Turn::Now => self.call.submit(state, time_left, wakes),
            Turn::Later => Err(SubmitErrorKind::Full),
            Turn::SessionEnded(end) => Err(SubmitErrorKind::Ended(end)),
        }
    }

    /// If the call has just joined the wait queue, stores its place and starts its timer.
    fn wait_for_room(&mut self, ticket: Ticket, cx: &mut Context<'_>) -> Poll<Result<ResponseFuture<T>, Error>> {
        if self.place.is_some() {
            return Poll::Pending;
        }
        let client = self.call.client();
        self.place = Some(QueuePlace { client, ticket });
        let Some(limit) = self.call.options.timeout else { return Poll::Pending };
        self.timer = Some(Sleep::new(&client.session_ref.shared, When::In(limit)));
        // Poll again, so that the new timer registers the waker.
        self.poll_submit(cx)
    }

    /// Returns whether to delay the error by one poll. That applies to a user's call (not a
    /// recipe's) that is bound to an ended session. Every retry of such a call fails at once, so a
    /// retry loop would never yield, and could not be cancelled when its lock is lost.
    fn must_yield_before_failing(&self, refusal: &SubmitErrorKind) -> bool {
        let options = &self.call.options;
        let has_session_ended = matches!(refusal, SubmitErrorKind::Ended(_) | SubmitErrorKind::SessionChanged);
        let is_user_call = options.write_kind == WriteKind::Program;
        has_session_ended && options.bound_session.is_some() && is_user_call
    }
}
