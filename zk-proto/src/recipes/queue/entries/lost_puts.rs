//! Looks for the entries of puts whose replies were lost.
//!
//! Any child list that was requested after the loss shows them. So the puts that one connection has
//! lost share one list, instead of each reading the whole queue just when the ensemble recovers.

use std::sync::Arc;

use super::store::Store;
use crate::{
    SessionId,
    recipes::support::{
        futures::first,
        lost_write::Write,
        observable::{Status, Subscription, publish},
        registry::Registry,
        session::{behind_sync, retry_in_any_session},
    },
    request::Children,
};

/// A child list that is being read. Each put that waits for it keeps it in the [`Registry`].
#[derive(Clone)]
struct SharedList {
    /// The client's session when the list was requested.
    session: Option<SessionId>,
    /// Changes with each lost connection, so an equal mark means that none was lost since.
    mark: Write,
    names: Arc<Subscription<Names>>,
}

/// `None` until the list has arrived, and if it cannot be read.
struct Names(Option<Arc<Children>>);

impl Status for Names {
    fn end(&mut self) {}
}

impl Store {
    /// Returns whether the queue has an entry whose name begins with `prefix`, after its put was
    /// lost. Also returns false if the queue cannot be listed.
    pub(crate) async fn has_lost_put(&self, prefix: &str) -> bool {
        let list = self.list_since_last_loss();
        let _registered = Registry::add(&self.client, &self.path, list.clone());
        let names = list.names.find_or_end(|names| names.0.clone()).await;
        names.is_some_and(|names| names.iter().any(|name| name.starts_with(prefix)))
    }

    /// Returns the list that another put has requested since the last loss, or else a new one.
    fn list_since_last_loss(&self) -> SharedList {
        let session = self.client.session();
        let mark = Write::begin(&self.client);
        Registry::<SharedList>::at(&self.client, &self.path)
            .find(|list| list.session == session && list.mark == mark)
            .unwrap_or_else(|| SharedList { session, mark, names: Arc::new(self.spawn_list()) })
    }

    /// Lists the entries behind a `sync`. A task does that, because any put may stop being polled.
    fn spawn_list(&self) -> Subscription<Names> {
        let (publisher, subscription) = publish(&self.client, Names(None));
        let path = self.path.clone();
        self.client.spawn(|client| async move {
            let listed = first! {
                () = publisher.unwanted() => return,
                listed = retry_in_any_session(&client, || behind_sync(client.sync(&path), client.get_children(&path))) => listed,
            };
            if let Ok((children, _)) = listed {
                publisher.with(|names| names.0 = Some(Arc::new(children)));
            }
            // Dropping the publisher wakes the puts.
        });
        subscription
    }
}
