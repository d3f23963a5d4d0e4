//! The background task that decodes entries when their nodes change.

use std::{pin::pin, sync::Arc};

use super::{
    super::{
        cache::{CacheView, TreeCache},
        futures::{Either, select},
        observable::{Publisher, Status},
        value::ValueCodec,
    },
    SharedMapView,
};

/// State shared by the handles and the background task.
#[derive(Debug)]
pub(super) struct Published<T> {
    pub(super) observed: SharedMapView<T>,
    pub(super) is_initialized: bool,
}

impl<T> Default for Published<T> {
    fn default() -> Self {
        Self { observed: SharedMapView::nothing(), is_initialized: false }
    }
}

impl<T> Status for Published<T> {
    fn end(&mut self) {
        self.observed = self.observed.when_over();
    }
}

/// Decodes changed nodes until all handles were dropped or the client has ended. The task owns the
/// cache, which keeps the session open, so it has to end when the last handle is dropped.
pub(super) async fn follow<C: ValueCodec>(cache: TreeCache, codec: Arc<C>, published: Publisher<Published<C::Value>>) {
    let mut view = cache.snapshot();
    let mut before: Option<Arc<CacheView>> = None;
    loop {
        // The codec runs outside the lock.
        let known = published.with(|published| published.observed.clone());
        let changed = before.and_then(|before| cache.changes(&before, &view));
        let (next, is_other) = known.next(cache.path(), &view, changed.as_deref(), &*codec);
        published.update(|published| {
            let is_new = is_other || published.is_initialized != view.is_initialized();
            if is_new {
                published.observed = next;
                published.is_initialized = view.is_initialized();
            }
            is_new
        });
        let news = select(pin!(published.unwanted()), pin!(cache.changed(&view))).await;
        match news {
            Either::Second(Ok(newer)) => before = Some(std::mem::replace(&mut view, newer)),
            // All handles were dropped, or the client has ended.
            Either::First(()) | Either::Second(Err(_)) => return,
        }
    }
}
