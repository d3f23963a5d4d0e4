//! Repeats the removals of watches that a server has throttled.
//!
//! The request cannot be sent again as it was: the path may have new watchers by then, and they
//! would lose their watch. So the registry decides anew what no watcher uses.

use alloc::{boxed::Box, collections::BTreeMap, sync::Arc, vec::Vec};

use super::{Registry, Removal, upkeep::PAUSE};
use crate::{
    Instant,
    record::{RemoveWatchesRequest, RequestHeader},
    session::{Session, link::phase::Phase, requests::entry::Entry},
    wire::{Decoder, Jute},
};

/// The throttled removals of a link.
#[derive(Debug)]
pub(in crate::session) struct RefusedRemovals {
    /// When to repeat the next one. A busy server gets one request for each pause.
    pub(in crate::session) due: Instant,
    /// The server's lists by path, for at most as many paths as the session may have watches.
    lists: BTreeMap<Arc<str>, u8>,
}

impl<T, W: Clone> Session<T, W> {
    /// Notes that the server has throttled the removal of a watch from these lists.
    #[cold]
    pub(in crate::session) fn defer_removal(&mut self, entry: &Entry<T>, lists: u8) {
        let Phase::Ready(ready) = &mut self.phase else { return };
        let record = entry.kept_frame().iter().flatten().skip(4 + RequestHeader::MIN_BYTES).copied().collect();
        let Ok(RemoveWatchesRequest { path: Some(path), .. }) = Decoder::new(record).get() else { return };
        let first = || Box::new(RefusedRemovals { due: self.now + PAUSE, lists: BTreeMap::new() });
        let refused = ready.refused_removals.get_or_insert_with(first);
        if refused.lists.len() < self.config.limits.watches {
            *refused.lists.entry(Arc::from(&*path)).or_default() |= lists;
        }
    }

    /// Repeats the throttled removals of one path: when the pause is over, or at once when the
    /// server has executed another removal.
    pub(in crate::session) fn repeat_removal(&mut self, at_once: bool) {
        let Phase::Ready(ready) = &mut self.phase else { return };
        let Some(refused) = ready.refused_removals.as_mut().filter(|refused| at_once || refused.due <= self.now) else {
            return;
        };
        refused.due = self.now + PAUSE;
        let next = refused.lists.pop_first();
        ready.refused_removals.take_if(|refused| refused.lists.is_empty());
        let Some((path, lists)) = next else { return };
        for removal in self.watches.get_or_create().release_left_over(&path, lists) {
            self.remove_from_server(Some(removal));
        }
    }
}

impl<W: Clone> Registry<W> {
    /// Notes that these lists may still have a watch on the path. Returns the removals that harm no
    /// watcher. The others follow when the watchers have left.
    fn release_left_over(&mut self, server_path: &str, lists: u8) -> Vec<Removal> {
        if self.paths.has_room_for(server_path) {
            let path = self.paths.add(self.paths.locate(server_path), server_path);
            self.paths.get_mut(path).left_over |= lists;
        }
        core::iter::from_fn(|| self.release_unused(self.paths.find(server_path)?)).collect()
    }
}
