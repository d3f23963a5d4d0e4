//! Tests how the members of a partitioner divide the partitions among themselves.
//!
//! `divide` returns the owner of each partition, as an index into the members. Members compare a
//! `fingerprint` to check that they all divide the same set.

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
    let table = [vec![], vec!["a"], vec!["ab"], vec!["a", "b"], vec!["a", "bc"], vec!["ab", "c"], vec!["a", "b", "c"]];
    let fingerprints = table.map(|set| fingerprint(&set.into_iter().map(Arc::from).collect::<Vec<_>>()));
    for (index, fingerprint) in fingerprints.iter().enumerate() {
        assert!(!fingerprints[..index].contains(fingerprint), "{fingerprints:?}");
    }
}
