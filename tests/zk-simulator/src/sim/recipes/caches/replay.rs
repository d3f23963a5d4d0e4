//! Replays the events of a cache into a tree, and checks that tree against the committed history.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use zk_proto::{
    Zxid,
    client::Error,
    path,
    recipes::{CacheEvent, CachedNode},
};

use crate::sim::check::exceptions::Exception;
use crate::sim::{NodeState, Oracle, Process, Violation};

/// A copy of a cache's tree that is built from the cache's events alone.
#[derive(Debug)]
pub(super) struct Replay {
    root: &'static str,
    /// The depths that the cache includes: 0 is the root, and 1 its children.
    levels: std::ops::RangeInclusive<usize>,
    /// Whether the cache stores the data of nodes, besides their `Stat`.
    has_data: bool,
    nodes: BTreeMap<Arc<str>, Arc<CachedNode>>,
    /// The nodes whose last event was `Unreadable`.
    unreadable: BTreeSet<Arc<str>>,
    /// Whether a `Synced` event has come, and no `Stale` event since.
    is_synced: bool,
}

impl Replay {
    pub(super) fn new(root: &'static str, levels: std::ops::RangeInclusive<usize>, has_data: bool) -> Self {
        Self { root, levels, has_data, nodes: BTreeMap::new(), unreadable: BTreeSet::new(), is_synced: false }
    }

    /// Applies an event, and fails the run if the event is wrong.
    pub(super) fn apply(&mut self, process: &Process, event: CacheEvent) {
        process.note(|| format!("receives {event:?}"));
        process.count(match &event {
            CacheEvent::Added { .. } if self.is_synced => "added",
            CacheEvent::Added { .. } => "added before everything was read",
            CacheEvent::Updated { .. } => "updated",
            CacheEvent::Removed { .. } if self.is_synced => "removed",
            CacheEvent::Removed { .. } => "removed while stale",
            CacheEvent::Unreadable { .. } => "unreadable",
            CacheEvent::Synced { .. } => "synced",
            _ => "stale",
        });
        let checked = process.oracle(|oracle| self.check_and_apply(oracle, event));
        process.expect(checked.map_err(|what| Violation::new("events", what)));
    }

    /// An `Err` describes why the cache should not have sent this event.
    fn check_and_apply(&mut self, oracle: &Oracle, event: CacheEvent) -> Result<(), String> {
        match event {
            CacheEvent::Added { path, node } => self.add_node(oracle, &path, node),
            CacheEvent::Updated { path, old, node } => self.update_node(oracle, &path, &old, node),
            CacheEvent::Removed { path, node } => self.remove_node(&path, &node),
            CacheEvent::Unreadable { path, .. } => {
                self.unreadable.insert(path);
                Ok(())
            }
            CacheEvent::Synced { zxid } => {
                self.is_synced = true;
                self.check_synced(oracle, zxid)
            }
            CacheEvent::Stale => {
                let was_synced = std::mem::replace(&mut self.is_synced, false);
                if was_synced { Ok(()) } else { Err("Stale event while the cache was not synced".to_owned()) }
            }
            other => Err(format!("unknown event {other:?}")),
        }
    }

    fn add_node(&mut self, oracle: &Oracle, path: &Arc<str>, node: Arc<CachedNode>) -> Result<(), String> {
        self.check_node(oracle, path, &node)?;
        self.unreadable.remove(path);
        let parent = path::parent(path).unwrap_or("/");
        let is_top_level = level(self.root, path) == Some(*self.levels.start());
        if !is_top_level && !self.nodes.contains_key(parent) {
            return Err(format!("{path} is added before its parent"));
        }
        match self.nodes.insert(path.clone(), node) {
            None => Ok(()),
            Some(old) => Err(format!("Added event for {path}, which is already present as {old:?}")),
        }
    }

    /// Applies an `Updated` event. `old` must be the state that was last reported, and `node` a
    /// later state of the same node. A node that is readable again may be unchanged. A recreated
    /// node, which has another `czxid`, must not be reported as an update.
    fn update_node(
        &mut self,
        oracle: &Oracle,
        path: &Arc<str>,
        old: &CachedNode,
        node: Arc<CachedNode>,
    ) -> Result<(), String> {
        self.check_node(oracle, path, &node)?;
        let is_recovery = self.unreadable.remove(path) && old.stat.mzxid == node.stat.mzxid;
        let is_later = old.stat.czxid == node.stat.czxid && (old.stat.mzxid < node.stat.mzxid || is_recovery);
        match self.nodes.insert(path.clone(), node) {
            Some(reported) if *reported == *old && is_later => Ok(()),
            reported => {
                Err(format!("Updated event for {path} is not newer than {old:?}, or should start from {reported:?}"))
            }
        }
    }

    /// Applies a `Removed` event. Descendants must have been removed first, and `node` must be the
    /// state that was last reported.
    fn remove_node(&mut self, path: &str, node: &CachedNode) -> Result<(), String> {
        let prefix = format!("{path}/");
        if let Some(below) = self.nodes.keys().find(|other| other.starts_with(&prefix)) {
            return Err(format!("{path} is removed before {below}"));
        }
        match self.nodes.remove(path) {
            Some(reported) if *reported == *node => Ok(()),
            reported => Err(format!("Removed event for {path} has {node:?}, expected {reported:?}")),
        }
    }

    /// Checks that a reported node existed.
    fn check_node(&self, oracle: &Oracle, path: &str, node: &CachedNode) -> Result<(), String> {
        let existed = oracle.node_at(path, node.stat.mzxid).is_some_and(|state| self.matches(state, node));
        if existed { Ok(()) } else { Err(format!("no committed state of {path} matches {node:?}")) }
    }

    /// Returns whether the cache's `node` equals the committed `state`.
    fn matches(&self, state: &NodeState, node: &CachedNode) -> bool {
        (state.czxid, state.mzxid, state.version) == (node.stat.czxid, node.stat.mzxid, node.stat.version)
            && (!self.has_data || state.data.as_deref().unwrap_or_default() == &*node.data)
    }

    /// Checks the promise of `Synced { zxid }`: each node that existed at `zxid`, and still exists,
    /// has been reported in its state at `zxid` or a later one.
    fn check_synced(&self, oracle: &Oracle, zxid: Zxid) -> Result<(), String> {
        // A node may be missing if an ACL denied reading it or an ancestor. The cache reports an
        // error for it instead.
        let was_unreadable = |path| {
            let mut node_and_ancestors = path::ancestors(path).take_while(|node| level(self.root, node).is_some());
            node_and_ancestors.any(|node| oracle.was_hidden_since(node, zxid))
        };
        for path in self.paths(oracle) {
            let (Some(at_sync), Some(now)) = (oracle.node_at(path, zxid), oracle.node(path)) else { continue };
            let is_reported = self.nodes.get(path).is_some_and(|node| node.stat.mzxid >= at_sync.mzxid);
            if !is_reported
                && !oracle.allow_if(at_sync.czxid != now.czxid, Exception::ReplacedAfterSync)
                && !oracle.allow_if(was_unreadable(path), Exception::HiddenFromView)
            {
                return Err(format!(
                    "Synced at {zxid} requires {path} to be {at_sync:?} or newer, but events reported {:?}",
                    self.nodes.get(path)
                ));
            }
        }
        Ok(())
    }

    /// Returns the paths of the existing nodes that the cache should have.
    fn paths<'a>(&'a self, oracle: &'a Oracle) -> impl Iterator<Item = &'a str> {
        oracle.paths().filter(|path| level(self.root, path).is_some_and(|level| self.levels.contains(&level)))
    }

    /// Returns all paths that the cache can have, if nodes have these `names`.
    pub(super) fn possible_paths(&self, names: &[&str]) -> Vec<String> {
        let mut paths = Vec::new();
        let mut of_level = vec![self.root.to_owned()];
        for level in 0..=*self.levels.end() {
            if self.levels.contains(&level) {
                paths.extend_from_slice(&of_level);
            }
            of_level =
                of_level.iter().flat_map(|parent| names.iter().map(move |name| format!("{parent}/{name}"))).collect();
        }
        paths
    }

    /// Checks that the tree equals the committed one, once nothing changes any more.
    pub(super) fn check_at_rest(&self, oracle: &Oracle) -> Result<(), String> {
        if !self.is_synced {
            return Err("the cache is not synced after its last event".to_owned());
        }
        for path in self.paths(oracle) {
            let node = self.nodes.get(path);
            let is_current = match (oracle.node(path), node) {
                (Some(state), Some(node)) => self.matches(state, node),
                _ => false,
            };
            if !is_current {
                return Err(format!("{path} is {:?}, but the events reported {node:?}", oracle.node(path)));
            }
        }
        match self.nodes.keys().find(|path| oracle.node(path).is_none()) {
            Some(path) => Err(format!("{path} was deleted, but no event reported that")),
            None => Ok(()),
        }
    }

    /// Checks that the tree equals the cache's own view, once all events were taken. The view has
    /// an error in place of each node at or below an unreadable one.
    pub(super) fn check_against<'a>(
        &self,
        view: impl Iterator<Item = (String, Result<&'a Arc<CachedNode>, Error>)>,
    ) -> Result<(), Violation> {
        let view: BTreeMap<_, _> = view.collect();
        let is_reported = |(path, node): (&String, &Result<&Arc<CachedNode>, Error>)| match node {
            Ok(node) => self.nodes.get(path.as_str()) == Some(node),
            Err(_) => path::ancestors(path).any(|node| self.unreadable.contains(node)),
        };
        if view.iter().all(is_reported) && self.nodes.keys().all(|path| view.contains_key(&**path)) {
            return Ok(());
        }
        let Self { nodes, unreadable, .. } = self;
        let what = format!("the events give {nodes:?}, and {unreadable:?} as unreadable, but the cache has {view:?}");
        Err(Violation::new("events", what))
    }
}

/// Returns how many levels a node lies below a root. Returns `None` for a node outside that tree.
fn level(root: &str, path: &str) -> Option<usize> {
    match path.strip_prefix(root)? {
        "" => Some(0),
        below if below.starts_with('/') => Some(below.matches('/').count()),
        _ => None,
    }
}
