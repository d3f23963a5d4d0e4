//! Deletes the node of a guard that is lost for good, although its session has survived.
//!
//! Otherwise the node blocks all contenders for as long as the program keeps the guard, even while
//! the program itself waits for the lock again.

use super::{
    super::{
        cleanup::{Leftover, Removable, clean_up, may_delete_shared},
        observable::Publisher,
        session::exists_behind_sync,
    },
    tracking::{Deleter, Node, Published},
};
use crate::{
    Instant, SessionId,
    client::{Client, Error},
};

/// Waits until the program knows of the loss, because it may be working until then, and until the
/// `expiry` that it has had to reckon with. Then deletes the node, unless the guard does.
pub(super) async fn delete_when_known(client: &Client, node: &Node, published: &Publisher<Published>, expiry: Instant) {
    published.find(|published| published.is_loss_known.then_some(())).await;
    if client.sleep_until(expiry).await.is_err() || client.session() != Some(node.session) {
        return;
    }
    if published.with(|published| *published.deleter.get_or_insert(Deleter::Tracker)) == Deleter::Tracker {
        clean_up(client, node.session, node.clone());
    }
}

impl Removable for Node {
    fn path(&self) -> String {
        self.path.clone()
    }

    async fn try_remove(&mut self, client: &Client, session: SessionId) -> Result<(), Error> {
        let is_own = match self.shared_name {
            Some(mark) => may_delete_shared(client, session, &self.path, self.created, mark).await?,
            None => exists_behind_sync(client, session, &self.path).await?.is_some_and(|stat| self.is_shown_by(&stat)),
        };
        if !is_own {
            return Ok(());
        }
        Leftover::Node { path: self.path() }.try_remove(client, session).await
    }
}
