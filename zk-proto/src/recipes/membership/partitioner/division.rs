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
mod tests {
    use super::*;

    fn names(kind: &str, count: usize) -> Vec<Arc<str>> {
        (0..count).map(|number| format!("{kind}-{number:03}").into()).collect()
    }

    fn sizes(owners: &[usize], members: usize) -> Vec<usize> {
        (0..members).map(|member| owners.iter().filter(|owner| **owner == member).count()).collect()
    }

    /// Returns how many partitions change their owner when the last member joins or leaves, and the
    /// unavoidable minimum, which is the size of that member's share.
    fn moved(partitions: &[Arc<str>], members: &[Arc<str>]) -> (usize, usize) {
        let with = divide(partitions, members);
        let without = divide(partitions, &members[..members.len() - 1]);
        let moved = with.iter().zip(&without).filter(|(one, other)| one != other).count();
        (moved, with.iter().filter(|owner| **owner == members.len() - 1).count())
    }

    #[test]
    fn every_partition_has_one_owner_and_shares_differ_by_one_at_most() {
        for count in 0..25 {
            for members in 1..9 {
                let owners = divide(&names("p", count), &names("m", members));
                assert_eq!(owners.len(), count, "{count} among {members}");
                let sizes = sizes(&owners, members);
                let min_share = sizes.iter().min().unwrap();
                let max_share = sizes.iter().max().unwrap();
                assert!(max_share - min_share <= 1, "{count} among {members}: {sizes:?}");
            }
        }
    }

    #[test]
    fn without_members_no_partition_has_an_owner() {
        assert_eq!(divide(&names("p", 3), &names("m", 0)), Vec::<usize>::new());
    }

    /// Members of all versions must agree, so these values must not change.
    #[test]
    fn the_division_never_changes_between_versions() {
        let owners = divide(&["p0", "p1", "p2", "p3", "p4", "p5", "p6"], &["ann", "bob", "cleo"]);
        assert_eq!(owners, [2, 1, 0, 1, 0, 2, 0]);
        assert_eq!(fingerprint(&names("p", 2)), "2 partitions, d8f6495f84d26167");
    }

    #[test]
    fn a_member_that_joins_or_leaves_moves_few_partitions() {
        let mut total_moved = 0;
        let mut total_needed = 0;
        for count in [8, 16, 32, 64, 100, 256] {
            for members in 2..12 {
                let (moved, needed) = moved(&names("partition", count), &names("member", members));
                // The bound for a single case is loose: about three times the minimum.
                assert!(
                    moved >= needed && moved <= 3 * needed + 3,
                    "{count} among {members}: {moved} moves, minimum {needed}"
                );
                total_moved += moved;
                total_needed += needed;
            }
        }
        // Over all cases, the moves exceed the minimum by less than 25 %.
        assert!(4 * total_moved < 5 * total_needed, "{total_moved} moves, minimum {total_needed}");
    }

    #[test]
    fn different_sets_have_different_fingerprints() {
        let table =
            [vec![], vec!["a"], vec!["ab"], vec!["a", "b"], vec!["a", "bc"], vec!["ab", "c"], vec!["a", "b", "c"]];
        let fingerprints = table.map(|set| fingerprint(&set.into_iter().map(Arc::from).collect::<Vec<_>>()));
        for (index, fingerprint) in fingerprints.iter().enumerate() {
            assert!(!fingerprints[..index].contains(fingerprint), "{fingerprints:?}");
        }
    }
}
