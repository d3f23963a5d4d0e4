//! Reads, which are checked against the committed history, and watches, which the process keeps in
//! its [`WatchSet`](crate::sim::mixed::watch_set::WatchSet).

use zk_proto::{
    client::ErrorKind,
    code::{AddWatchMode, ErrorCode},
    request::ReadResult,
};

use super::{
    Actor,
    calls::{CallOutcome, KnownBeforeCall, Observed},
};
use crate::sim::mixed::{
    stream::EventSequenceChecker,
    watch_set::{AnyWatcher, KnownState},
};

/// The most watches that a process keeps.
const MAX_WATCHES: usize = 12;

impl Actor {
    pub(super) async fn get_data(&self, path: &str) {
        let before = self.known_before_call();
        let call = self.client.get_data(path);
        match self.call(&format!("get {path}"), call, self.draw_call_mode()).await {
            CallOutcome::Returned(Ok((data, stat))) => {
                self.check_against_history(path, Observed::Data(&data, &stat), &before)
            }
            CallOutcome::Returned(Err(error)) if *error.kind() == ErrorKind::Server(ErrorCode::NoNode) => {
                self.check_against_history(path, Observed::Missing, &before)
            }
            CallOutcome::Returned(Err(_)) | CallOutcome::Cancelled | CallOutcome::Ignored => {}
        }
    }

    pub(super) async fn exists(&self, path: &str) {
        let before = self.known_before_call();
        let call = self.client.exists(path);
        if let Some(stat) = self.call_in_random_mode(&format!("exists {path}"), call).await {
            self.check_against_history(path, Observed::from_exists(stat.as_ref()), &before);
        }
    }

    pub(super) async fn get_children(&self, path: &str) {
        let before = self.known_before_call();
        if let Some((children, stat)) =
            self.call_in_random_mode(&format!("list {path}"), self.client.get_children(path)).await
        {
            self.check_against_history(path, Observed::Stat(&stat), &before);
            if usize::try_from(stat.num_children) != Ok(children.len()) {
                self.process
                    .fail("reads", format!("{path} lists {} children, which contradicts {stat:?}", children.len()));
            }
        }
    }

    /// Reads `path`, a random child list and a node that never exists in one request. The first
    /// result is checked against the history, and the last must be an error.
    pub(super) async fn multi_read(&self, path: &str) {
        let before = self.known_before_call();
        let other = self.random_path();
        let scope = self.process.call_scope(&[&self.server_path(path)]);
        let call = self.client.multi_read().get_data(path).get_children(&other).get_data("/none");
        let Some(results) = self.call_in_random_mode(&format!("multi read {path}"), call).await else { return };
        let [first, _, ReadResult::Error(_)] = &results[..] else {
            self.process.fail("reads", format!("expected three results, the last an error, but got {results:?}"));
            return;
        };
        match first {
            ReadResult::Data(node) => {
                let data = node.data.clone().unwrap_or_default();
                self.check_against_history(path, Observed::Data(&data, &node.stat), &before);
            }
            // An injected fault, such as an ACL change, explains the error.
            ReadResult::Error(code) if self.process.is_injected_refusal(&scope, &ErrorKind::Server(*code).into()) => {}
            // Any other error must mean that the node is missing.
            ReadResult::Error(_) => self.check_against_history(path, Observed::Missing, &before),
            ReadResult::Children(_) => self.process.fail("reads", "a multi read returned a child list for `get_data`"),
            // `ReadResult` is non-exhaustive.
            _ => {}
        }
    }

    /// Checks that a read after a sync sees everything that was committed before the sync. If the
    /// leader can lag, that takes a quorum sync.
    pub(super) async fn read_after_sync(&self, path: &str) {
        let committed = self.process.oracle(|oracle| oracle.last());
        let session = self.client.session();
        let sync = if self.process.run_state.has_lagging_leader {
            self.client.quorum_sync().send()
        } else {
            self.client.sync(path).send()
        };
        let read = self.client.exists(path).send();
        match self.track_pending("sync and read", async { (sync.await, read.await) }).await {
            // A sync orders only the later requests of its own session.
            (Ok(()), Ok(stat)) if session.is_some() && session == self.client.session() => {
                self.process.count("read behind a sync");
                self.check_against_history(
                    path,
                    Observed::from_exists(stat.as_ref()),
                    &KnownBeforeCall { session, zxid: committed },
                );
            }
            (sync, read) => {
                sync.err().into_iter().chain(read.err()).for_each(|error| self.count_error(&error));
            }
        }
    }

    fn make_room_for_watch(&self) {
        while self.watch_set.borrow().len() >= MAX_WATCHES {
            self.unwatch();
        }
    }

    /// Drops the oldest watch.
    pub(super) fn unwatch(&self) {
        let watcher = self.watch_set.borrow_mut().remove_oldest();
        drop(watcher);
    }

    pub(super) async fn watch(&self, path: &str) {
        self.make_room_for_watch();
        let kind = self.process.random_below(3);
        let before = self.known_before_call();
        match kind {
            0 => self.watch_data(path, &before).await,
            1 => self.watch_existence(path, &before).await,
            _ => self.watch_children(path, &before).await,
        }
    }

    async fn watch_data(&self, path: &str, before: &KnownBeforeCall) {
        let call = self.client.get_data(path).watch();
        if let Some((data, stat, watcher)) = self.call_in_random_mode(&format!("watch data of {path}"), call).await {
            self.track_watch(path, watcher, KnownState::Data(stat.mzxid), before);
            self.check_against_history(path, Observed::Data(&data, &stat), before);
        }
    }

    async fn watch_existence(&self, path: &str, before: &KnownBeforeCall) {
        let call = self.client.exists(path).watch();
        if let Some((stat, watcher)) = self.call_in_random_mode(&format!("watch {path}"), call).await {
            // A missing node has no `mzxid`, so record its absence at the client's last seen zxid.
            let known = match &stat {
                Some(stat) => KnownState::Data(stat.mzxid),
                None => KnownState::Missing(self.client.last_zxid()),
            };
            self.track_watch(path, watcher, known, before);
            self.check_against_history(path, Observed::from_exists(stat.as_ref()), before);
        }
    }

    async fn watch_children(&self, path: &str, before: &KnownBeforeCall) {
        let call = self.client.get_children(path).watch();
        if let Some((_, stat, watcher)) = self.call_in_random_mode(&format!("watch children of {path}"), call).await {
            self.track_watch(path, watcher, KnownState::Children(stat.czxid, stat.pzxid), before);
            self.check_against_history(path, Observed::Stat(&stat), before);
        }
    }

    /// Hands a watcher to the `WatchSet`, which checks its events against `known`.
    fn track_watch(&self, path: &str, watcher: impl Into<AnyWatcher>, known: KnownState, before: &KnownBeforeCall) {
        self.watch_set.borrow_mut().add(&self.process, &self.client, path, watcher.into(), known, before.zxid);
    }

    pub(super) async fn watch_persistently(&self, path: &str) {
        self.make_room_for_watch();
        let is_recursive = self.process.once_in(2);
        let watch_mode = if is_recursive { AddWatchMode::PersistentRecursive } else { AddWatchMode::Persistent };
        let before = self.known_before_call();
        let call = self.client.add_watch(path, watch_mode);
        if let Some(watcher) = self.call_in_random_mode(&format!("add watch on {path}"), call).await {
            let server_path = self.server_path(path);
            // The `EventSequenceChecker` expects events for the changes after this zxid.
            let known_up_to = self.client.last_zxid();
            let stream = self
                .process
                .oracle(|oracle| EventSequenceChecker::new(&server_path, is_recursive, known_up_to, oracle));
            self.track_watch(path, watcher, KnownState::Persistent(stream), &before);
        }
    }
}
