//! The digest of a tree, by which servers since 3.6 notice that their trees differ.
//!
//! The digest is the sum of a CRC-32 over each node's path, data and metadata.

use alloc::vec::Vec;

use bytes::BytesMut;

use super::{Node, StatPersisted, Tree, TxnDigest};
use crate::wire::{Encoder, Jute};

/// The version of the algorithm. All releases since 3.6 write it.
const VERSION: i32 = 2;

/// The highest characters of the single-byte charsets.
const LAST_ASCII: u8 = 0x7F;
const LAST_ISO_8859_1: u8 = 0xFF;

/// Encodes a path in a charset.
type Encode<'a> = &'a dyn Fn(&str) -> Vec<u8>;

impl Tree {
    /// Returns the digest of the whole tree, as a server with the default charset UTF-8 calculates
    /// it. To check a tree, prefer [`matches_digest`](Self::matches_digest).
    ///
    /// Returns `None` for another version of the algorithm, and when not all nodes are known.
    pub fn digest(&self, version: i32) -> Option<i64> {
        (version == VERSION && self.has_all_nodes()).then(|| crc_sum(self.hashed_nodes()))
    }

    /// Returns whether the tree has the digest that a server recorded at the same zxid.
    ///
    /// Servers hash paths in Java's default charset, which the files do not name. Before Java 18,
    /// it depends on the locale, and is ASCII without one. This tries UTF-8, ASCII and ISO 8859-1,
    /// and then `other_charsets`, each of which encodes a path.
    ///
    /// Returns `None` for another version of the algorithm, and when not all nodes are known.
    pub fn matches_digest(&self, expected: TxnDigest, other_charsets: &[Encode<'_>]) -> Option<bool> {
        let in_utf8 = self.digest(expected.version)?;
        if in_utf8 == expected.tree_digest {
            return Some(true);
        }
        // Only non-ASCII paths depend on the charset. Subtract their CRCs from the sum, and add
        // them back as hashed in each candidate charset.
        let not_ascii: Vec<_> = self.hashed_nodes().filter(|(path, _)| !path.is_ascii()).collect();
        let ascii_sum = in_utf8.wrapping_sub(crc_sum(not_ascii.iter().copied()));
        let matches = |encode: Encode<'_>| {
            let rest = crc_sum(not_ascii.iter().map(|(path, node)| (encode(path), *node)));
            ascii_sum.wrapping_add(rest) == expected.tree_digest
        };
        let matches_builtin =
            [LAST_ASCII, LAST_ISO_8859_1].into_iter().any(|last| matches(&|path| encode_single_byte(path, last)));
        Some(matches_builtin || other_charsets.iter().any(|encode| matches(encode)))
    }

    /// Returns the nodes that count, with their paths as servers write them: the root's is empty.
    /// Servers change the nodes below `/zookeeper` by themselves, so the digest excludes them.
    fn hashed_nodes(&self) -> impl Iterator<Item = (&str, &Node)> {
        let nodes = self.nodes().filter(|(path, _)| !path.starts_with("/zookeeper/"));
        nodes.map(|(path, node)| (if &**path == "/" { "" } else { &**path }, node))
    }
}

/// Encodes each character as one byte. As in Java, a character above `last` becomes `?`.
fn encode_single_byte(path: &str, last: u8) -> Vec<u8> {
    path.chars().map(|character| u8::try_from(character).ok().filter(|byte| *byte <= last).unwrap_or(b'?')).collect()
}

fn crc_sum<'a>(nodes: impl Iterator<Item = (impl AsRef<[u8]>, &'a Node)>) -> i64 {
    nodes.fold(0, |sum, (path, node)| sum.wrapping_add(i64::from(node_crc(path.as_ref(), node))))
}

fn node_crc(path: &[u8], node: &Node) -> u32 {
    let StatPersisted { czxid, mzxid, ctime, mtime, version, cversion, aversion, ephemeral_owner, pzxid } = node.stat;
    let mut stat = BytesMut::with_capacity(StatPersisted::MIN_BYTES);
    let mut out = Encoder::new(&mut stat);
    // Servers hash the fields in this order, which is not that of `StatPersisted`.
    [czxid, mzxid, pzxid].iter().for_each(|zxid| out.put(zxid));
    [ctime, mtime].iter().for_each(|time| out.put(time));
    [version, cversion, aversion].iter().for_each(|version| out.put(version));
    out.put(&ephemeral_owner);
    let mut crc = crc32fast::Hasher::new();
    crc.update(path);
    crc.update(node.data.as_deref().unwrap_or_default());
    crc.update(&stat);
    crc.finalize()
}
