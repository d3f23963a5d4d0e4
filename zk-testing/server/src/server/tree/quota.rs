//! Quotas: the limits of subtrees, and their current size.
//!
//! A client starts a quota by creating `/zookeeper/quota<path>/zookeeper_limits`. It also creates
//! `…/zookeeper_stats`, to which the server writes the usage. These writes fire no watch and leave
//! the `Stat` unchanged. Real servers only log violations of soft limits, so only the hard limits
//! matter here.

use std::collections::{BTreeMap, BTreeSet};

use super::{QUOTA_PATH, Tree, parent};

const LIMITS_NODE: &str = "zookeeper_limits";
const STATS_NODE: &str = "zookeeper_stats";

const COUNT: &str = "count";
const BYTES: &str = "bytes";
const COUNT_HARD_LIMIT: &str = "countHardLimit";
const BYTE_HARD_LIMIT: &str = "byteHardLimit";

/// The paths that have a quota.
#[derive(Clone, Debug, Default)]
pub(crate) struct Quotas(BTreeSet<String>);

impl Quotas {
    /// Returns the nearest path with a quota: `path` itself or an ancestor.
    fn covering<'a>(&self, path: &'a str) -> Option<&'a str> {
        if self.0.is_empty() {
            return None;
        }
        std::iter::successors(Some(path), |path| parent(path))
            .take_while(|path| !path.is_empty())
            .find(|path| self.0.contains(*path))
    }
}

/// The `key=number` pairs in a limits node or a stats node. An absent key reads as −1, which for a
/// limit means "unlimited".
#[derive(Debug, Default, PartialEq, Eq)]
struct QuotaValues(BTreeMap<String, i64>);

impl QuotaValues {
    /// Reads `count=1,bytes=2=;byteHardLimit=3`. Invalid numbers count as absent.
    fn parse(data: Option<&[u8]>) -> Self {
        let text = std::str::from_utf8(data.unwrap_or_default()).unwrap_or_default();
        let pairs = text.split([',', ';']).filter_map(|pair| {
            // The format has an extra `=` after `bytes=2`, so that old servers ignore the hard
            // limits that come after it.
            let mut words = pair.split('=');
            Some((words.next()?.to_owned(), words.next()?.parse().ok()?))
        });
        Self(pairs.collect())
    }

    fn value(&self, key: &str) -> i64 {
        self.0.get(key).copied().unwrap_or(-1)
    }

    fn add(&mut self, key: &str, delta: i64) {
        let value = self.value(key).saturating_add(delta);
        self.0.insert(key.to_owned(), value);
    }

    /// Writes the format that `parse` reads.
    fn to_data(&self) -> Box<[u8]> {
        let mut text = format!("{COUNT}={},{BYTES}={}", self.value(COUNT), self.value(BYTES));
        let others = self.0.iter().filter(|(key, _)| !matches!(key.as_str(), COUNT | BYTES));
        for (position, (key, value)) in others.enumerate() {
            text.push_str(if position == 0 { "=;" } else { ";" });
            text.push_str(&format!("{key}={value}"));
        }
        text.into_bytes().into()
    }
}

impl Tree {
    /// Returns whether adding `bytes` of data and `count` nodes at `path` would exceed a hard
    /// limit.
    pub(crate) fn exceeds_quota(&self, path: &str, bytes: i64, count: i64) -> bool {
        let Some(subtree_root) = self.quotas.covering(path) else { return false };
        let values =
            |node| self.get(&quota_node_path(subtree_root, node)).map(|node| QuotaValues::parse(node.data.as_deref()));
        let (Some(limits), Some(usage)) = (values(LIMITS_NODE), values(STATS_NODE)) else { return false };
        let exceeds =
            |limit: i64, usage: i64, delta: i64| delta != 0 && limit > -1 && usage.saturating_add(delta) > limit;
        exceeds(limits.value(COUNT_HARD_LIMIT), usage.value(COUNT), count)
            || exceeds(limits.value(BYTE_HARD_LIMIT), usage.value(BYTES), bytes)
    }

    /// Accounts for a new node with `len` bytes of data. A new limits node starts its quota, and a
    /// new stats node gets the current usage.
    pub(crate) fn update_quota_on_create(&mut self, path: &str, len: usize) {
        if let Some((subtree_root, node)) = split_quota_path(path) {
            match node {
                LIMITS_NODE if !subtree_root.is_empty() => _ = self.quotas.0.insert(subtree_root.to_owned()),
                STATS_NODE => self.recount(subtree_root),
                _ => {}
            }
        }
        self.add_usage(path, signed(len), 1);
    }

    /// Accounts for a deleted node. Deleting a limits node ends its quota.
    pub(crate) fn update_quota_on_delete(&mut self, path: &str, len: usize) {
        if let Some((subtree_root, LIMITS_NODE)) = split_quota_path(path) {
            self.quotas.0.remove(subtree_root);
        }
        self.add_usage(path, -signed(len), -1);
    }

    /// Accounts for a change in the length of a node's data.
    pub(crate) fn update_quota_on_set_data(&mut self, path: &str, before: usize, after: usize) {
        self.add_usage(path, signed(after) - signed(before), 0);
    }

    /// Finds the quotas of a restored tree, and counts the nodes and bytes that they cover.
    pub(crate) fn restore_quotas(&mut self) {
        let limited = self.subtree(QUOTA_PATH).filter_map(|(path, _)| match split_quota_path(path)? {
            (subtree_root, LIMITS_NODE) if !subtree_root.is_empty() => Some(subtree_root.to_owned()),
            _ => None,
        });
        self.quotas = Quotas(limited.collect());
        for subtree_root in self.quotas.0.clone() {
            self.recount(&subtree_root);
        }
    }

    fn add_usage(&mut self, path: &str, bytes: i64, count: i64) {
        let Some(subtree_root) = self.quotas.covering(path) else { return };
        let Some(node) = self.get_mut(&quota_node_path(subtree_root, STATS_NODE)) else { return };
        let mut values = QuotaValues::parse(node.data.as_deref());
        values.add(COUNT, count);
        values.add(BYTES, bytes);
        node.data = Some(values.to_data());
    }

    /// Counts the nodes and bytes of a subtree, and writes them to its stats node.
    fn recount(&mut self, subtree_root: &str) {
        let mut count = 0;
        let mut bytes = 0;
        if self.get(subtree_root).is_some() && !subtree_root.is_empty() {
            for (_, node) in self.subtree(subtree_root) {
                count += 1;
                bytes += signed(node.data_len());
            }
        }
        let values = QuotaValues([(COUNT.to_owned(), count), (BYTES.to_owned(), bytes)].into());
        if let Some(node) = self.get_mut(&quota_node_path(subtree_root, STATS_NODE)) {
            node.data = Some(values.to_data());
        }
    }
}

/// Splits `/zookeeper/quota/a/zookeeper_stats` into `/a` and `zookeeper_stats`. The first part is
/// empty for a direct child of `/zookeeper/quota`, which belongs to no quota.
fn split_quota_path(path: &str) -> Option<(&str, &str)> {
    path.strip_prefix(QUOTA_PATH)?.rsplit_once('/')
}

fn quota_node_path(subtree_root: &str, node: &str) -> String {
    format!("{QUOTA_PATH}{subtree_root}/{node}")
}

fn signed(len: usize) -> i64 {
    i64::try_from(len).unwrap_or(i64::MAX)
}
