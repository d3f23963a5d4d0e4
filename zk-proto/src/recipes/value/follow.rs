//! The background task that decodes a value when its node changes.
//!
//! A `NodeCache` watches the node. The task decodes each new version, stores it in `Published`, and
//! wakes the `SharedValue` handles. `Publisher` and `Observable` work like the sender and the
//! receiver of a watch channel.

use std::sync::Arc;

use super::{CodecError, ValueCodec, view::SharedView};
use crate::{
    client::{Background, Client, Error},
    code::ErrorCode,
    recipes::{
        cache::{NodeCache, NodeView},
        support::{
            futures::first,
            observable::{Observable, Publisher, Status},
            report::Report,
            retry::trigger::RetryTrigger,
            session::client_ended_error,
        },
    },
};

/// State shared by the handles and the background task.
#[derive(Debug)]
pub(in crate::recipes) struct Published<T> {
    pub(in crate::recipes) observed: SharedView<T>,
    /// Whether the first read has completed.
    pub(in crate::recipes) is_initialized: bool,
    /// Why the latest read of the node has failed.
    pub(in crate::recipes) read_error: Option<Error>,
}

impl<T> Default for Published<T> {
    fn default() -> Self {
        Self { observed: SharedView::unread(), is_initialized: false, read_error: None }
    }
}

impl<T> Status for Published<T> {
    fn end(&mut self) {
        self.observed.is_stale = true;
    }
}

impl<T> Observable<Published<T>> {
    pub(in crate::recipes) fn view(&self) -> SharedView<T> {
        self.with(|published| published.observed.clone())
    }

    /// Waits until the node was read, and returns the view. Fails if the first read gets `NoAuth`
    /// or `ReplyTooLarge`, which waiting is unlikely to fix.
    ///
    /// If that error dates from before this call, the cause may be fixed by now. So `retry_trigger`
    /// first gives the cache time to read again.
    pub(in crate::recipes) async fn ready(
        &self,
        client: &Client,
        retry_trigger: &RetryTrigger,
    ) -> Result<SharedView<T>, Error> {
        let found = retry_trigger.wait_for_result(client, self, |published| {
            if published.is_initialized {
                return Some(Ok(published.observed.clone()));
            }
            let error = published.read_error.as_ref()?;
            matches!(error, Error::Server(ErrorCode::NoAuth) | Error::ReplyTooLarge { .. }).then(|| Err(error.clone()))
        });
        found.await
    }

    pub(in crate::recipes) async fn view_when(
        &self,
        client: &Client,
        predicate: impl Fn(&Published<T>) -> bool,
    ) -> Result<SharedView<T>, Error> {
        let found = self.wait_for_or_end(|published| predicate(published).then(|| published.observed.clone()));
        found.await.ok_or_else(|| client_ended_error(client))
    }
}

/// Decodes the node whenever it changes, until all handles were dropped or the client has ended.
/// The task owns the cache, which keeps the session open, so it has to end when the last handle is
/// dropped.
pub(super) async fn follow<C: ValueCodec>(
    client: Background,
    cache: NodeCache,
    codec: Arc<C>,
    publisher: Publisher<Published<C::Value>>,
) {
    let mut view = cache.current();
    loop {
        publish(&view, &*codec, &publisher, || Report::ValueRejected.emit(&client, cache.path()));
        first! {
            // The last handle was dropped.
            () = publisher.unsubscribed() => return,
            newer = cache.changed(&view) => match newer {
                Ok(newer) => view = newer,
                // The client has ended.
                Err(_) => return,
            },
        }
    }
}

enum ValueChange<T> {
    Decoded(T),
    Rejected(CodecError),
    NodeMissing,
    Unchanged,
}

/// Decodes the cached node, and publishes the result. Calls `on_rejected` if the codec fails.
fn publish<C: ValueCodec>(
    view: &NodeView,
    codec: &C,
    publisher: &Observable<Published<C::Value>>,
    on_rejected: impl Fn(),
) {
    let previous = publisher.view();
    let revision = view.revision();
    // The codec runs outside the lock.
    let change = match view.data() {
        None => ValueChange::NodeMissing,
        Some(_) if revision == previous.revision => ValueChange::Unchanged,
        Some(data) => match codec.read(data) {
            Ok(value) => ValueChange::Decoded(value),
            Err(error) => {
                on_rejected();
                ValueChange::Rejected(error)
            }
        },
    };
    publisher.update(|published| {
        let observed = &mut published.observed;
        match change {
            ValueChange::Decoded(value) => {
                observed.value = Some(Arc::new(value));
                observed.rejected = None;
            }
            // Keep the last valid value.
            ValueChange::Rejected(error) => observed.rejected = Some(error),
            ValueChange::NodeMissing => {
                observed.value = None;
                observed.rejected = None;
            }
            ValueChange::Unchanged => {}
        }
        observed.revision = revision;
        observed.is_stale = view.is_stale;
        published.is_initialized |= view.is_initialized();
        published.read_error.clone_from(&view.trouble);
        true // Wake the handles.
    });
}
