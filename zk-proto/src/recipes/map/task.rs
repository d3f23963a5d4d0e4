//! The background task of a `SharedMap`, which turns each view of a cache into a view of the map.

use std::sync::Arc;

use super::SharedMapView;
use crate::{
    client::Background,
    recipes::{
        cache::{CacheView, TreeCache},
        support::{
            futures::first,
            observable::{Publisher, Status},
            report::Report,
        },
        value::ValueCodec,
    },
};

/// What the task publishes to all clones of the `SharedMap`.
#[derive(Debug)]
pub(super) struct Published<T> {
    pub(super) observed: SharedMapView<T>,
    pub(super) is_initialized: bool,
}

impl<T> Default for Published<T> {
    fn default() -> Self {
        Self { observed: SharedMapView::empty(), is_initialized: false }
    }
}

impl<T> Status for Published<T> {
    fn end(&mut self) {
        self.observed = self.observed.to_stale();
    }
}

/// Decodes changed nodes and publishes new views, until the last `SharedMap` clone is dropped or
/// the client ends. The task must not outlive the map, because `cache` keeps the session open.
pub(super) async fn run<C: ValueCodec>(
    client: Background,
    cache: TreeCache,
    codec: Arc<C>,
    publisher: Publisher<Published<C::Value>>,
) {
    let mut view = cache.snapshot();
    let mut previous_view: Option<Arc<CacheView>> = None;
    loop {
        // Clone the map, so that the codec runs without holding the publisher's mutex.
        let old_map = publisher.with(|published| published.observed.clone());
        // `None` means that any path may have changed.
        let changed_paths = previous_view.and_then(|previous| cache.changes(&previous, &view));
        let on_rejected = |path: &str| Report::ValueRejected.emit(&client, path);
        let new_map = old_map.updated(cache.path(), &view, changed_paths.as_deref(), &*codec, on_rejected);
        let has_changed = !new_map.is_same_as(&old_map);
        // Returning true wakes the callers that wait for a new view.
        publisher.update(|published| {
            let is_new = has_changed || published.is_initialized != view.is_initialized();
            if is_new {
                published.observed = new_map;
                published.is_initialized = view.is_initialized();
            }
            is_new
        });
        first! {
            // The last clone of the map was dropped.
            () = publisher.unsubscribed() => return,
            newer = cache.changed(&view) => match newer {
                Ok(newer) => previous_view = Some(std::mem::replace(&mut view, newer)),
                // The client has ended.
                Err(_) => return,
            },
        }
    }
}
