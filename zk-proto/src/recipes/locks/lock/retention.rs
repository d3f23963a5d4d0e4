//! Keeps a guard's node while a [blocking closure](super::blocking) runs, even if the guard is
//! dropped, released or abandoned meanwhile.

use std::sync::Arc;

use super::{
    LockStatus, Loss, StatusReader,
    guard::{Deleter, SharedState},
};
use crate::{
    client::Client,
    recipes::{
        nodes::own_node::OwnNode,
        tasks::observable::{Observable, Subscription},
    },
};

/// The closures of one guard.
#[derive(Clone, Debug, Default)]
pub(super) struct Closures {
    running: u32,
    /// The node of a guard that was dropped. The last closure deletes it.
    left_node: Option<Arc<OwnNode>>,
}

impl Closures {
    pub(super) fn are_running(&self) -> bool {
        self.running > 0
    }

    /// Returns whether the guard is gone, and only closures keep its node.
    pub(super) fn own_node(&self) -> bool {
        self.left_node.is_some()
    }
}

/// Keeps a guard's node, and the task that tracks it, until it is dropped.
#[derive(Debug)]
pub(crate) struct RetainedNode(Subscription<SharedState>);

impl StatusReader {
    pub(crate) fn retain_node(&self) -> RetainedNode {
        self.shared.with(|shared| shared.closures.running += 1);
        RetainedNode(self.shared.subscribe())
    }

    /// Waits until the guard is lost. Neither logs the loss nor abandons the node.
    pub(crate) async fn wait_for_loss(&self, client: &Client) -> Loss {
        self.shared.wait_for_loss(client).await
    }
}

impl RetainedNode {
    pub(super) fn reader(&self) -> StatusReader {
        StatusReader { shared: Observable::clone(&self.0) }
    }
}

impl Drop for RetainedNode {
    fn drop(&mut self) {
        let mut left_node = None;
        self.0.update(|shared| {
            shared.closures.running -= 1;
            let is_last = !shared.closures.are_running();
            left_node = shared.closures.left_node.take_if(|_| is_last);
            if left_node.is_some() {
                shared.deleter.get_or_insert(Deleter::Guard);
            }
            is_last
        });
        // Outside the lock, because this starts the delete.
        drop(left_node);
    }
}

impl Observable<SharedState> {
    pub(super) async fn wait_for_loss(&self, client: &Client) -> Loss {
        let if_lost = |shared: &SharedState| match shared.current_status(client) {
            LockStatus::Lost(loss) => Some(loss),
            LockStatus::Held | LockStatus::InDoubt { .. } => None,
        };
        self.wait_for(if_lost).await
    }

    pub(super) async fn wait_for_closures(&self) {
        self.wait_for(|shared| (!shared.closures.are_running()).then_some(())).await;
    }

    /// Takes the node out of `own` if a closure is running, and returns whether it did.
    pub(super) fn leave_to_closures(&self, own: &mut Option<OwnNode>) -> bool {
        self.with(|shared| {
            if shared.closures.are_running() {
                shared.closures.left_node = own.take().map(Arc::new);
            }
            shared.closures.are_running()
        })
    }
}
