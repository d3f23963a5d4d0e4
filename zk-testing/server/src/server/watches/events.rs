//! Sends watch events, and handles the requests that restore, add, check and remove watches.
//!
//! From ZooKeeper 3.8 on, a connection gets an event only if it may read the node. For a deletion,
//! the node's last ACL decides. A one-shot watch is used up even if its event is withheld.
//!
//! When a client restores its watches after a reconnect, the server replays the events that the
//! client has missed. It checks the ACL for those only if `withhold_replayed_events` is set.
//!
//! A real server replies with `MarshallingError` whenever handling a request throws an unexpected
//! exception. So that code also stands for null fields and unsupported kinds of watch.

use std::collections::BTreeSet;

use zk_proto::{
    Zxid,
    acl::Perms,
    code::{AddWatchMode, ErrorCode, EventType, KeeperState, WatcherType},
    record::{AddWatchRequest, CheckWatchesRequest, SetWatches2},
    wire::Text,
};

use super::WatchMode;
use crate::server::{
    Server, WatchList,
    connections::ConnectionSlot,
    java,
    options::Version,
    requests::answer::encode_header,
    tree::{acls::allows, node::AclList},
};

/// The xid of every event.
const EVENT_XID: i32 = -1;

/// Sent in place of a zxid: before 3.9, by ClickHouse Keeper, and in replayed events.
const NO_ZXID: Zxid = Zxid(-1);

impl Server {
    /// Sends an event to all connections that watch a path.
    pub(crate) fn fire(&mut self, list: WatchList, path: &str, event: EventType, acl: &AclList, zxid: Zxid) {
        if self.options.version == Version::Keeper26 {
            // ClickHouse Keeper 26 checks no ACL, and sends one event per matching watch, with the
            // watched path.
            for (watched, slot) in self.watches.fire_per_mode(list, path, event) {
                self.send_event(slot, &Text::from(watched), event, NO_ZXID);
            }
        } else {
            let watchers = self.watches.fire(list, path, event);
            self.notify_watchers(watchers, path, event, acl, zxid);
        }
    }

    /// Sends `NodeDeleted` for the data watches and the child watches on a node. If a connection
    /// has both, ZooKeeper sends it one event, and ClickHouse Keeper one per watch.
    pub(crate) fn fire_deleted(&mut self, path: &str, acl: &AclList, zxid: Zxid) {
        let event = EventType::NodeDeleted;
        if self.options.version.is_keeper() {
            self.fire(WatchList::Data, path, event, acl, zxid);
            self.fire(WatchList::Children, path, event, acl, zxid);
        } else {
            let mut watchers = self.watches.fire(WatchList::Data, path, event);
            watchers.extend(self.watches.fire(WatchList::Children, path, event));
            self.notify_watchers(watchers, path, event, acl, zxid);
        }
    }

    /// Sends one event to each of `watchers`, unless the ACL check withholds it.
    fn notify_watchers(
        &mut self,
        watchers: BTreeSet<ConnectionSlot>,
        path: &str,
        event: EventType,
        acl: &AclList,
        zxid: Zxid,
    ) {
        let (checks_acl, zxid) = match self.options.version {
            Version::Keeper | Version::Keeper26 | Version::V3_4 | Version::V3_5 => (false, NO_ZXID),
            Version::V3_8 => (true, NO_ZXID),
            Version::V3_9 | Version::V3_10 => (true, zxid),
        };
        for slot in watchers {
            let is_withheld = checks_acl && !self.may_read(slot, acl);
            if self.connections.get(slot).is_some() && !is_withheld {
                self.send_event(slot, &Text::from(path), event, zxid);
            }
        }
    }

    fn may_read(&self, slot: ConnectionSlot, acl: &AclList) -> bool {
        self.connections.get(slot).is_some_and(|connection| allows(acl, Perms::READ, &connection.identities))
    }

    fn send_event(&mut self, slot: ConnectionSlot, path: &Text, event: EventType, zxid: Zxid) {
        self.statistics.sent += 1;
        self.connections.send(slot, self.options.output_limit_bytes, |out| {
            encode_header(out, EVENT_XID, zxid, ErrorCode::Ok);
            out.put(&event);
            out.put(&KeeperState::SyncConnected);
            out.put(&Some(path.clone()));
        });
    }

    /// Sets a client's watches again, and sends the events that it has missed.
    ///
    /// # Errors
    ///
    /// Returns `MarshallingError`, and keeps the watches that it has set so far, if:
    ///
    /// * a list is null,
    /// * the path of a one-shot watch is null, or
    /// * the request has persistent watches, and the `optimized_watches` option is set.
    pub(crate) fn set_watches(&mut self, slot: ConnectionSlot, request: &SetWatches2) -> Result<(), ErrorCode> {
        self.restore_one_shot_watches(slot, request)?;
        self.restore_persistent_watches(slot, request)
    }

    fn restore_one_shot_watches(&mut self, slot: ConnectionSlot, request: &SetWatches2) -> Result<(), ErrorCode> {
        let since = request.relative_zxid;
        for path in non_null(&request.data_watches)? {
            let path = java::decode_string(non_null(path)?);
            match self.tree.get(&path).map(|node| node.mzxid) {
                None => self.send_missed_event(slot, &path, EventType::NodeDeleted),
                Some(mzxid) if mzxid > since => self.send_missed_event(slot, &path, EventType::NodeDataChanged),
                Some(_) => self.watches.add(WatchList::Data, &path, slot, WatchMode::OneShot),
            }
        }
        // An exist watch was set on a missing node. So if the node exists now, the client has
        // missed its creation.
        for path in non_null(&request.exist_watches)? {
            let path = java::decode_string(non_null(path)?);
            match self.tree.get(&path) {
                Some(_) => self.send_missed_event(slot, &path, EventType::NodeCreated),
                None => self.watches.add(WatchList::Data, &path, slot, WatchMode::OneShot),
            }
        }
        for path in non_null(&request.child_watches)? {
            let path = java::decode_string(non_null(path)?);
            match self.tree.get(&path).map(|node| node.pzxid) {
                None => self.send_missed_event(slot, &path, EventType::NodeDeleted),
                Some(pzxid) if pzxid > since => self.send_missed_event(slot, &path, EventType::NodeChildrenChanged),
                Some(_) => self.watches.add(WatchList::Children, &path, slot, WatchMode::OneShot),
            }
        }
        Ok(())
    }

    fn restore_persistent_watches(&mut self, slot: ConnectionSlot, request: &SetWatches2) -> Result<(), ErrorCode> {
        if self.options.optimized_watches {
            // The option imitates ZooKeeper's `WatchManagerOptimized`, which does not support
            // persistent watches. So the request fails if it has any, as `add_watch` does.
            for list in [&request.persistent_watches, &request.persistent_recursive_watches] {
                if !non_null(list)?.is_empty() {
                    return Err(ErrorCode::MarshallingError);
                }
            }
        }
        // Real servers accept a null path here. No node has that path, so `flatten` skips it.
        for path in non_null(&request.persistent_watches)?.iter().flatten() {
            self.watches.add_persistent(&java::decode_string(path), slot, WatchMode::Persistent);
        }
        for path in non_null(&request.persistent_recursive_watches)?.iter().flatten() {
            self.watches.add_persistent(&java::decode_string(path), slot, WatchMode::PersistentRecursive);
        }
        Ok(())
    }

    fn send_missed_event(&mut self, slot: ConnectionSlot, path: &str, event: EventType) {
        // The option imitates ZooKeeper 3.9.6, which checks the ACL for replayed events too. A
        // deleted node has no ACL left to check, so its event is always sent.
        let checks_acl = self.options.withhold_replayed_events || self.options.version == Version::V3_10;
        if checks_acl && self.tree.get(path).is_some_and(|node| !self.may_read(slot, &node.acl)) {
            return;
        }
        self.send_event(slot, &java::encode_string(path), event, NO_ZXID);
    }

    pub(crate) fn add_watch(&mut self, slot: ConnectionSlot, request: &AddWatchRequest) -> Result<(), ErrorCode> {
        let mode = match request.mode {
            AddWatchMode::Persistent => WatchMode::Persistent,
            AddWatchMode::PersistentRecursive => WatchMode::PersistentRecursive,
            _ => return Err(ErrorCode::MarshallingError),
        };
        if self.options.optimized_watches {
            return Err(ErrorCode::MarshallingError);
        }
        // Real servers accept a null path. No node has that path, so there is nothing to watch.
        if let Some(path) = &request.path {
            self.watches.add_persistent(&java::decode_string(path), slot, mode);
        }
        Ok(())
    }

    pub(crate) fn check_watches(&self, slot: ConnectionSlot, request: &CheckWatchesRequest) -> Result<(), ErrorCode> {
        let kind = request.watcher_type;
        self.validate_watcher_type(kind)?;
        // Before 3.9, the server fails internally on a null path and on some malformed ones.
        let is_before_3_9 = self.options.version < Version::V3_9;
        let Some(path) = &request.path else {
            return Err(if is_before_3_9 { ErrorCode::MarshallingError } else { ErrorCode::NoWatcher });
        };
        let path = java::decode_string(path);
        if is_before_3_9 && self.watches.check_fails_before_3_9(&path, kind) {
            return Err(ErrorCode::MarshallingError);
        }
        if self.watches.contains(&path, slot, kind) { Ok(()) } else { Err(ErrorCode::NoWatcher) }
    }

    /// Handles `removeWatches`, which has the same record as `checkWatches`.
    pub(crate) fn remove_watches(
        &mut self,
        slot: ConnectionSlot,
        request: &CheckWatchesRequest,
    ) -> Result<(), ErrorCode> {
        let kind = request.watcher_type;
        self.validate_watcher_type(kind)?;
        let path = request.path.as_ref().ok_or(ErrorCode::NoWatcher)?;
        if self.watches.remove(&java::decode_string(path), slot, kind) { Ok(()) } else { Err(ErrorCode::NoWatcher) }
    }

    fn validate_watcher_type(&self, kind: WatcherType) -> Result<(), ErrorCode> {
        let is_supported = match kind {
            WatcherType::Children | WatcherType::Data | WatcherType::Any => true,
            WatcherType::Persistent | WatcherType::PersistentRecursive => self.options.version >= Version::V3_9,
            _ => false,
        };
        if is_supported { Ok(()) } else { Err(ErrorCode::MarshallingError) }
    }
}

fn non_null<T>(field: &Option<T>) -> Result<&T, ErrorCode> {
    field.as_ref().ok_or(ErrorCode::MarshallingError)
}

#[cfg(test)]
mod tests {
    use zk_proto::{
        code::{CreateMode, EventType::NodeDataChanged, OpCode},
        record::SetDataRequest,
    };

    use super::*;
    use crate::server::testing::{Harness, text};

    #[test]
    fn a_writer_gets_its_watch_event_before_the_reply_to_its_write() {
        let mut harness = Harness::new();
        let connection = harness.connect();
        harness.create(connection, "/a", CreateMode::Persistent);
        harness.watch(connection, OpCode::GetData, "/a");

        let frames = harness.exchange(connection, OpCode::SetData, &set("/a"));

        assert_eq!(frames[0].event(), (NodeDataChanged, "/a".into()));
        // From 3.9 on, an event carries the zxid of the write that caused it.
        assert_eq!(frames[0].header.zxid, frames[1].header.zxid);
        assert_eq!(frames.len(), 2);
    }

    #[test]
    fn null_is_ignored_in_lists_of_persistent_watches_and_an_error_in_others() {
        let mut harness = Harness::new();
        let connection = harness.connect();
        let empty = || Some(Vec::new());
        let no_watches = SetWatches2 {
            relative_zxid: Zxid(0),
            data_watches: empty(),
            exist_watches: empty(),
            child_watches: empty(),
            persistent_watches: empty(),
            persistent_recursive_watches: empty(),
        };
        let with_null_path = || Some(vec![None, text("/a")]);
        let mut reply_code = |request: &SetWatches2| harness.call(connection, OpCode::SetWatches2, request).header.err;

        let persistent_only = SetWatches2 {
            persistent_watches: with_null_path(),
            persistent_recursive_watches: with_null_path(),
            ..no_watches.clone()
        };
        assert_eq!(reply_code(&persistent_only), ErrorCode::Ok);
        for one_shot in [
            SetWatches2 { data_watches: with_null_path(), ..no_watches.clone() },
            SetWatches2 { exist_watches: with_null_path(), ..no_watches.clone() },
            SetWatches2 { child_watches: with_null_path(), ..no_watches.clone() },
        ] {
            assert_eq!(reply_code(&one_shot), ErrorCode::MarshallingError, "{one_shot:?}");
        }
        // Only the first request set watches on `/a`: a recursive one, and a persistent one that
        // counts twice, as a data watch and as a child watch.
        assert_eq!(harness.server.watches().len(), 3);
    }

    fn set(path: &str) -> SetDataRequest {
        SetDataRequest { path: text(path), data: None, version: -1 }
    }
}
