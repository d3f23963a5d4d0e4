//! Polls futures of this project's client step by step, so that a test can assert that they wait,
//! for example for a lock that Curator holds.

use std::{
    fmt::Debug,
    future::Future,
    pin::Pin,
    task::{Context, Poll, Waker},
};

use zk_blocking::{Client, Wait};

use super::peer::TIMEOUT;

/// An upper bound on the round trips that a recipe makes before it waits for a watch event. A
/// future that is still pending after this many is waiting for another client.
pub(crate) const MAX_ROUND_TRIPS: usize = 12;

/// Waits for a future of our client. Panics if it takes too long.
#[track_caller]
pub(crate) fn block_on<F: Future>(future: F) -> F::Output {
    match future.wait_or_none(TIMEOUT) {
        Some(output) => output,
        None => panic!("our client takes longer than {TIMEOUT:?}"),
    }
}

/// A future of our client that may have to wait for another client. It makes progress only while
/// the test polls it.
pub(crate) struct PolledFuture<T> {
    client: Client,
    state: State<T>,
}

enum State<T> {
    Pending(Pin<Box<dyn Future<Output = T>>>),
    Done(T),
}

impl<T: Debug> PolledFuture<T> {
    /// Wraps `future`. Nothing is polled, so nothing is sent yet.
    pub(crate) fn new(client: &Client, future: impl Future<Output = T> + 'static) -> Self {
        Self { client: client.clone(), state: State::Pending(Box::pin(future)) }
    }

    /// Polls until the future is done or waits for an event. Returns whether it waits.
    #[track_caller]
    pub(crate) fn is_waiting(&mut self) -> bool {
        for _ in 0..MAX_ROUND_TRIPS {
            let State::Pending(future) = &mut self.state else { return false };
            match future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                // Replies arrive in order, so the future's requests are answered before this one.
                Poll::Pending => block_on(self.client.sync("/").into_future()).expect("the server answers"),
                Poll::Ready(output) => self.state = State::Done(output),
            }
        }
        matches!(self.state, State::Pending(_))
    }

    /// Polls until the future waits for an event. Panics if it ends instead.
    #[track_caller]
    pub(crate) fn assert_waiting(&mut self) {
        if !self.is_waiting() {
            let State::Done(output) = &self.state else { unreachable!("a future that is not waiting is done") };
            panic!("expected our client to wait, but it returned {output:?}");
        }
    }

    #[track_caller]
    pub(crate) fn finish(self) -> T {
        match self.state {
            State::Pending(future) => block_on(future),
            State::Done(output) => output,
        }
    }
}
