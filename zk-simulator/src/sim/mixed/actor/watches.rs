//! Watches, which the process keeps in its [`WatchSet`](crate::sim::mixed::watch_set::WatchSet).

use zk_proto::{client::Watcher, code::AddWatchMode};

use super::{Actor, calls::KnownBeforeCall};
use crate::sim::mixed::{stream::Stream, watch_set::KnownState};

/// The most watches that a process keeps.
const WATCHES: usize = 12;

impl Actor {
    /// Removes a watch if there are too many.
    fn make_room(&self) {
        while self.watch_set.borrow().len() >= WATCHES {
            self.unwatch();
        }
    }

    pub(super) fn unwatch(&self) {
        let watcher = self.watch_set.borrow_mut().remove_oldest();
        drop(watcher);
    }

    /// Reads a node in one of three ways, and leaves a watch on it.
    pub(super) async fn watch(&self, path: &str) {
        self.make_room();
        let kind = self.process.rng(|rng| rng.below(3));
        let before = self.before();
        match kind {
            0 => {
                let call = self.client.get_data(path).watch();
                if let Some((data, stat, watcher)) = self.ask(&format!("watch data of {path}"), call).await {
                    self.keep(path, watcher, KnownState::Data(stat.mzxid), &before);
                    self.check_shown(path, Some(&stat), Some(&data), &before);
                }
            }
            1 => {
                let call = self.client.exists(path).watch();
                if let Some((stat, watcher)) = self.ask(&format!("watch {path}"), call).await {
                    let known = match &stat {
                        Some(stat) => KnownState::Data(stat.mzxid),
                        None => KnownState::Missing(self.client.last_zxid()),
                    };
                    self.keep(path, watcher, known, &before);
                    self.check_shown(path, stat.as_ref(), None, &before);
                }
            }
            _ => {
                let call = self.client.get_children(path).watch();
                if let Some((_, stat, watcher)) = self.ask(&format!("watch children of {path}"), call).await {
                    self.keep(path, watcher, KnownState::Children(stat.czxid, stat.pzxid), &before);
                    self.check_shown(path, Some(&stat), None, &before);
                }
            }
        }
    }

    fn keep(&self, path: &str, watcher: Watcher, known: KnownState, before: &KnownBeforeCall) {
        self.watch_set.borrow_mut().add(&self.process, &self.client, path, watcher, known, before.zxid);
    }

    pub(super) async fn watch_persistently(&self, path: &str) {
        self.make_room();
        let is_recursive = self.process.rng(|rng| rng.once_in(2));
        let mode = if is_recursive { AddWatchMode::PersistentRecursive } else { AddWatchMode::Persistent };
        let before = self.before();
        let call = self.client.add_watch(path, mode);
        if let Some(watcher) = self.ask(&format!("add watch on {path}"), call).await {
            let (path_there, covered) = (self.server_path(path), self.client.last_zxid());
            let stream = self.process.oracle(|oracle| Stream::new(&path_there, is_recursive, covered, oracle));
            self.keep(path, watcher, KnownState::Everything(stream), &before);
        }
    }
}
