//! Looks for the *entry* (the item's node) of a put whose reply was lost.
//!
//! The put searches the queue's child list for its unique name prefix. Suppose that one disconnect
//! loses the replies to 60 puts. Listing a long queue 60 times would burden the ensemble just as it
//! recovers. But any list that was requested after the disconnect is recent enough for all of them.
//! So the first put requests the list, and the others share the result.

use std::sync::Arc;

use super::store::Store;
use crate::{
    SessionId,
    recipes::support::{
        futures::first,
        lost_write::LateWriteTracker,
        observable::{Status, Subscription, status_channel},
        registry::Registry,
        session::{retry_in_any_session, sync_then_read},
    },
    request::Children,
};

/// A request for the queue's child list. Other puts find it in the client's [`Registry`], under the
/// queue's path.
#[derive(Clone)]
struct ListRequest {
    requested_in: Period,
    /// When the last put drops this, the request is cancelled.
    children: Arc<Subscription<ListResult>>,
}

/// The time between two disconnects, within one session.
#[derive(Clone, PartialEq)]
struct Period {
    session: Option<SessionId>,
    /// Two trackers are equal if no connection was lost between their creation.
    tracker: LateWriteTracker,
}

/// The child list. It is `None` until the reply arrives, and stays `None` if the request fails.
struct ListResult(Option<Arc<Children>>);

impl Status for ListResult {
    /// Called when the listing task ends. Does nothing, as the puts still need the list.
    fn end(&mut self) {}
}

impl Store {
    /// Returns whether the queue has an entry whose name begins with `prefix`. Call it after the
    /// put of that entry was lost.
    ///
    /// False proves nothing: a consumer may have taken the entry, or listing the queue has failed.
    pub(crate) async fn has_entry_with_prefix(&self, prefix: &str) -> bool {
        let list = self.list_since_last_disconnect();
        // Other puts can find the request for as long as any put waits for it.
        let _registered = Registry::add(&self.client, &self.path, list.clone());
        let names = list.children.wait_for_or_end(|result| result.0.clone()).await;
        names.is_some_and(|names| names.iter().any(|name| name.starts_with(prefix)))
    }

    /// Returns the request that another put has made since the last disconnect, or starts one.
    fn list_since_last_disconnect(&self) -> ListRequest {
        let current = Period { session: self.client.session(), tracker: LateWriteTracker::begin(&self.client) };
        Registry::<ListRequest>::values_at(&self.client, &self.path)
            .find(|list| list.requested_in == current)
            .unwrap_or_else(|| ListRequest { requested_in: current, children: Arc::new(self.spawn_list()) })
    }

    /// Lists the entries after a `sync`, in a background task. If one of the puts made the request
    /// itself, the others would hang whenever its caller stopped polling it.
    fn spawn_list(&self) -> Subscription<ListResult> {
        let (publisher, subscription) = status_channel(&self.client, ListResult(None));
        let path = self.path.clone();
        self.client.spawn(|client| async move {
            let listed = first! {
                () = publisher.unsubscribed() => return,
                listed = retry_in_any_session(&client, || {
                    sync_then_read(client.sync(&path), client.get_children(&path))
                }) => listed,
            };
            if let Ok((children, _)) = listed {
                publisher.with(|result| result.0 = Some(Arc::new(children)));
            }
            // Dropping the publisher wakes the puts.
        });
        subscription
    }
}
