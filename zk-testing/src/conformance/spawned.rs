//! A join handle for the tasks that a scenario spawns. It works on any adapter's runtime.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use async_channel::Receiver;
use futures_lite::Stream;

/// The handle of a spawned future. Awaiting this returns its output, or panics if the
/// future has panicked.
pub struct Spawned<T> {
    /// The task owns the sender, so the channel closes when the task ends, even by a panic.
    output: Pin<Box<Receiver<T>>>,
}

impl<T: Send + 'static> Spawned<T> {
    /// Returns a handle, and the task that runs `future`. The caller must spawn that task.
    pub(super) fn new(future: impl Future<Output = T> + Send) -> (Self, impl Future<Output = ()> + Send) {
        let (sender, receiver) = async_channel::bounded(1);
        // The send fails only if the handle was dropped, which detaches the task.
        let task = async move { _ = sender.try_send(future.await) };
        (Self { output: Box::pin(receiver) }, task)
    }

    /// Returns whether the task has ended.
    pub fn is_finished(&self) -> bool {
        self.output.is_closed()
    }
}

impl<T> Future for Spawned<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<T> {
        self.output.as_mut().poll_next(cx).map(|output| output.expect("the spawned task panicked"))
    }
}
