//! Random paths and ACLs for the comparison of the in-memory server with a real one: mostly usual
//! ones, and some that are strange or invalid.

use bytes::Bytes;
use zk_proto::{
    acl::Perms,
    record::{Acl, Id},
    wire::Text,
};
use zk_testing::{Rng, Server};

/// Extends [`Rng`] with more kinds of random choice.
pub(crate) trait Choose {
    /// Returns true `percent` times out of a hundred.
    fn chance(&mut self, percent: usize) -> bool;

    /// Returns one of the items, of which there must be some.
    fn pick<T: Clone>(&mut self, items: &[T]) -> T;

    /// Returns one of the items, with a probability proportional to its weight.
    fn weighted<T: Clone>(&mut self, items: &[(usize, T)]) -> T;
}

impl Choose for Rng {
    fn chance(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }

    fn weighted<T: Clone>(&mut self, items: &[(usize, T)]) -> T {
        let mut position = self.below(items.iter().map(|(weight, _)| weight).sum());
        for (weight, item) in items {
            if position < *weight {
                return item.clone();
            }
            position -= weight;
        }
        unreachable!("the position is below the sum of the weights")
    }
}

/// The parent of all quotas.
pub(crate) const QUOTA_DEFINITION_ROOT: &str = "/zookeeper/quota";

/// The node with the configuration of an ensemble.
pub(crate) const CONFIG: &str = "/zookeeper/config";

/// A node with a quota.
pub(crate) const QUOTA_TARGET: &str = "/q";

/// Valid paths. In this list and the others, a repeated item is drawn more often.
const USUAL_PATHS: [&str; 22] = [
    "/a", "/a", "/b", "/b", "/c", "/d", "/a/a", "/a/b", "/a/c", "/b/a", "/b/b", "/c/a", "/a/a/a", "/a/a/b", "/a/b/a",
    "/b/a/a", "/a/a/a/a", "/q", "/q/a", "/q/b", "/q/a/a", "/ab",
];

/// The nodes in which a server stores the limits and the usage of `/q` and `/q/a`.
const QUOTA_DEFINITIONS: [&str; 6] = [
    "/zookeeper/quota/q",
    "/zookeeper/quota/q/zookeeper_limits",
    "/zookeeper/quota/q/zookeeper_stats",
    "/zookeeper/quota/q/a",
    "/zookeeper/quota/q/a/zookeeper_limits",
    "/zookeeper/quota/q/a/zookeeper_stats",
];

const STRANGE_PATHS: [&str; 24] = [
    "/",
    "/",
    "/",
    "",
    "a",
    "a/b",
    "/a/",
    "//",
    "/a//a",
    "/a/./a",
    "/a/..",
    "/.",
    "/...",
    "/a\0a",
    "/é",
    "/😀",
    "/a/\u{1}",
    "/a/\u{7f}",
    "/a/\u{e000}",
    "/a/\u{fff0}",
    "/zookeeper",
    CONFIG,
    QUOTA_DEFINITION_ROOT,
    "/zookeeper/",
];

const PATHS_WITH_QUOTA: [&str; 8] = ["/q", "/q/a", "/q/b", "/q/c", "/q/d", "/q/e", "/q/a/a", "/q/a/b"];

/// Draws any path, or null.
pub(crate) fn path(rng: &mut Rng, server: &Server) -> Option<Text> {
    // If quotas are enforced, most requests go to the nodes that define or use one, so that some
    // writes exceed a limit.
    if server.options().enforce_quota && rng.chance(65) {
        let paths: &[&str] = if rng.chance(20) { &QUOTA_DEFINITIONS } else { &PATHS_WITH_QUOTA };
        return Some(Text::from(rng.pick(paths)));
    }
    match rng.below(100) {
        0..60 => Some(Text::from(rng.pick(&USUAL_PATHS))),
        60..80 => existing(rng, server),
        80..86 => Some(Text::from(rng.pick(&QUOTA_DEFINITIONS))),
        86..88 => None,
        // Invalid UTF-8: a stray byte, and an encoded surrogate pair.
        88 => Some(Text::from_wire(Bytes::from_static(b"/a\xFF"))),
        89 => Some(Text::from_wire(Bytes::from_static(b"/\xED\xA0\xBD\xED\xB8\x80"))),
        _ => Some(Text::from(rng.pick(&STRANGE_PATHS))),
    }
}

pub(crate) fn existing(rng: &mut Rng, server: &Server) -> Option<Text> {
    walk(rng, server, 30)
}

/// Draws the path of a node without children.
pub(crate) fn leaf(rng: &mut Rng, server: &Server) -> Option<Text> {
    walk(rng, server, 0)
}

/// Walks down from the root through random children, avoiding `/zookeeper`. At each node below the
/// root, it stops with a probability of `stop_percent`.
/// The result is always `Some`, to fit the nullable path of a request.
fn walk(rng: &mut Rng, server: &Server, stop_percent: usize) -> Option<Text> {
    let mut top_level = server.children("/").unwrap_or_default();
    top_level.retain(|child| child != "zookeeper");
    if top_level.is_empty() {
        return Some(Text::from("/"));
    }
    let mut path = format!("/{}", rng.pick(&top_level));
    loop {
        let children = server.children(&path).unwrap_or_default();
        if children.is_empty() || rng.chance(stop_percent) {
            return Some(Text::from(path.as_str()));
        }
        path = format!("{path}/{}", rng.pick(&children));
    }
}

/// `alice:secret`, as access control lists contain it.
const ALICE: &str = "alice:aYXlLOpEooaV1cRAvUL1fp9Qt7E=";

/// Draws an access control list, or null.
pub(crate) fn random_acl(rng: &mut Rng) -> Option<Vec<Acl>> {
    match rng.below(100) {
        0..75 => Some(Acl::open()),
        75..79 => Some(Acl::read_only()),
        79..83 => Some(Acl::creator_all()),
        83 => None,
        84 => Some(vec![]),
        _ => {
            let len = 1 + rng.below(3);
            Some((0..len).map(|_| random_acl_entry(rng)).collect())
        }
    }
}

fn random_acl_entry(rng: &mut Rng) -> Acl {
    // No permission, each single one, combinations (31 is all), and values with undefined bits.
    let perms = rng.pick(&[0, 1, 2, 4, 8, 16, 15, 31, 31, 31, 30, 255, -1]);
    let (scheme, id) = rng.weighted(&[
        (30, ("world", "anyone")),
        (20, ("digest", ALICE)),
        (10, ("digest", "bob:hash")),
        (10, ("auth", "ignored")),
        (5, ("ip", "127.0.0.1")),
        (5, ("ip", "127.0.0.0/8")),
        (5, ("ip", "10.0.0.0/8")),
        (1, ("ip", "1::1::1")),
        (1, ("digest", "a:")),
        (1, ("world", "nobody")),
        (1, ("nosuch", "x")),
        (1, ("super", "")),
        (1, ("", "")),
    ]);
    if rng.chance(1) {
        return Acl { perms: Perms(perms), id: Id { scheme: Some(Text::from(scheme)), id: None } };
    }
    Acl::new(Perms(perms), scheme, id)
}
