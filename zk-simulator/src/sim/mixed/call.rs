//! The ways in which an application makes a call, awaits it or drops it.

use std::future::{Future, IntoFuture, poll_fn};
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use zk_proto::{
    client::{Call, Client, Error},
    request::Request,
};

use crate::sim::Rng;

/// What the application does with a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    /// Awaits it.
    Await,
    /// Sends it, then awaits the response.
    Send,
    /// Sends it, and detaches the response.
    Detach,
    /// Sends it, and drops the response future at once.
    Drop,
    /// Awaits it for some time, then drops it.
    Abandon(Duration),
}

/// How to make a call.
#[derive(Clone, Copy, Debug)]
pub(super) struct CallMode {
    pub(super) style: Style,
    pub(super) timeout: Option<Duration>,
    pub(super) is_pinned: bool,
}

impl CallMode {
    pub(super) fn random(rng: &mut Rng) -> Self {
        let style = match rng.below(12) {
            0 => Style::Detach,
            1 => Style::Drop,
            2 | 3 => Style::Abandon(rng.millis(0, 300)),
            4..=6 => Style::Send,
            _ => Style::Await,
        };
        let timeout = rng.once_in(4).then(|| rng.millis(1, 3_000));
        Self { style, timeout, is_pinned: rng.once_in(8) }
    }
}

/// The outcome of a call.
#[derive(Debug)]
pub(super) enum CallOutcome<T> {
    /// The call returned.
    Returned(Result<T, Error>),
    /// It was dropped before the driver could send it.
    Cancelled,
    /// The application did not wait for the response.
    Ignored,
}

/// Makes a call.
pub(super) async fn make<R: Request, T>(client: &Client, call: Call<'_, R, T>, mode: CallMode) -> CallOutcome<T> {
    let call = match mode.timeout {
        Some(timeout) => call.timeout(timeout),
        None => call,
    };
    let call = match client.session().filter(|_| mode.is_pinned) {
        Some(session) => call.in_session(session),
        None => call,
    };
    match mode.style {
        Style::Await => CallOutcome::Returned(call.await),
        Style::Send => CallOutcome::Returned(call.send().await),
        Style::Detach => {
            call.send().detach();
            CallOutcome::Ignored
        }
        Style::Drop => {
            drop(call.send());
            CallOutcome::Cancelled
        }
        Style::Abandon(time_limit) => {
            let (mut call, mut sleep) = (pin!(call.into_future()), pin!(client.sleep(time_limit)));
            poll_fn(|cx| match call.as_mut().poll(cx) {
                Poll::Ready(result) => Poll::Ready(CallOutcome::Returned(result)),
                Poll::Pending => sleep.as_mut().poll(cx).map(|_| CallOutcome::Ignored),
            })
            .await
        }
    }
}
