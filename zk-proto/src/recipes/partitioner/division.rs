//! Computes which member should have which partition. The result depends only on the lists of
//! partitions and members, so all members agree on it.
//!
//! Each pair of a member and a partition has a score, a hash of their names. The algorithm goes
//! through the pairs in the order of the scores. A member gets a partition if that has no owner yet
//! and the member's share is not full. So a member that joins or leaves changes little for the
//! others.
//!
//! Members may run different versions of this crate. So the algorithm and the hash must never
//! change, unless the node layout on the server changes too.

use std::sync::Arc;

/// Returns the owner of each partition, as an index into `members`. All callers must pass both
/// lists in the same order. Without members, the result is empty.
pub(super) fn divide<P: AsRef<str>, M: AsRef<str>>(partitions: &[P], members: &[M]) -> Vec<usize> {
    let min_share = partitions.len() / members.len().max(1);
    // Every member gets `min_share` partitions, and `surplus` members get one more.
    let mut surplus = partitions.len() % members.len().max(1);
    let mut loads = vec![0; members.len()];
    let mut owners = vec![None; partitions.len()];
    for (_, partition, member) in pairs_by_score(partitions, members) {
        let needs_surplus = loads[member] == min_share;
        let has_room = loads[member] < min_share || (needs_surplus && surplus > 0);
        if has_room && owners[partition].is_none() {
            owners[partition] = Some(member);
            loads[member] += 1;
            if needs_surplus {
                surplus -= 1;
            }
        }
    }
    // `flatten` drops nothing if there are members: the shares add up to the number of partitions.
    owners.into_iter().flatten().collect()
}

/// Returns `(score, partition index, member index)` for every pair, lowest score first.
fn pairs_by_score<P: AsRef<str>, M: AsRef<str>>(partitions: &[P], members: &[M]) -> Vec<(u64, usize, usize)> {
    let mut pairs = Vec::with_capacity(members.len() * partitions.len());
    for (member_index, member) in members.iter().enumerate() {
        for (partition_index, partition) in partitions.iter().enumerate() {
            pairs.push((score(member.as_ref(), partition.as_ref()), partition_index, member_index));
        }
    }
    pairs.sort_unstable();
    pairs
}

/// Returns a fingerprint of the set of partitions, by which members see whether they divide the
/// same set. All members must pass it in the same order.
pub(super) fn fingerprint(partitions: &[Arc<str>]) -> String {
    let hash = hash(partitions.iter().map(|name| &**name));
    format!("{} partitions, {hash:016x}", partitions.len())
}

fn score(member: &str, partition: &str) -> u64 {
    hash([member, partition].into_iter())
}

/// FNV-1a of all words. Each is followed by `0xff`, which does not occur in UTF-8, so that
/// `["a", "bc"]` differs from `["ab", "c"]`. The final mixing is that of `MurmurHash3`. It spreads
/// the hashes of words that differ only in the last byte.
fn hash<'a>(words: impl Iterator<Item = &'a str>) -> u64 {
    let bytes = words.flat_map(|word| word.bytes().chain([0xff]));
    let hash = bytes
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3));
    let hash = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    let hash = (hash ^ (hash >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    hash ^ (hash >> 33)
}

#[cfg(test)]
mod tests;
