//! Skips sequence numbers that are in use.
//!
//! An entry that is put back keeps its old name, such as `qn-0000000007`. If the queue's node was
//! deleted and created again meanwhile, its sequence counter has restarted at zero. When the
//! counter reaches 7, every put would fail with `NodeExists` until a consumer takes the old entry.
//! So the client advances the counter past that number.

use crate::{
    client::Call,
    record::Stat,
    request::{Create2, Multi},
};

/// Adds operations to `multi` that advance the sequence counter by `numbers`. For each number, they
/// create and delete the node `temporary_child`, which no client ever sees.
pub(crate) fn skip_numbers<'a, T>(
    multi: Call<'a, Multi<'a>, T>,
    temporary_child: &'a str,
    numbers: usize,
) -> Call<'a, Multi<'a>, T> {
    (0..numbers)
        .fold(multi, |multi, _| multi.create_with(Create2::new(temporary_child, b"")).delete(temporary_child, None))
}

/// Returns whether the sequence counter of `parent` is exhausted, or will be after `more` further
/// numbers. After the last number, the server's numbers are negative or repeat (ZOOKEEPER-3249).
pub(crate) fn is_counter_exhausted(parent: &Stat, more: usize) -> bool {
    // The `cversion` that clients see also counts deletions, and wraps.
    let changes = parent.cversion.wrapping_add(parent.num_children);
    let next = u32::from_be_bytes(changes.to_be_bytes()) / 2;
    usize::try_from(i32::MAX.unsigned_abs() - next.min(i32::MAX.unsigned_abs())).is_ok_and(|left| left <= more)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_skipped_until_the_counter_is_at_its_end() {
        let stat = |created: i32, num_children: i32| {
            let cversion = created.wrapping_mul(2).wrapping_sub(num_children);
            Stat { cversion, num_children, ..Stat::default() }
        };
        for (created, children, most) in
            [(0, 0, usize::MAX >> 1), (5, 3, 16), (1 << 30, 7, 16), (i32::MAX - 3, 0, 2), (i32::MAX - 1, 1, 0)]
        {
            assert!(!is_counter_exhausted(&stat(created, children), most.min(1 << 30)), "{created}");
        }
        for (created, children, more) in
            [(i32::MAX - 3, 0, 3), (i32::MAX - 1, 1, 1), (i32::MAX, 0, 0), (i32::MAX, 9, 1)]
        {
            assert!(is_counter_exhausted(&stat(created, children), more), "{created}");
        }
    }
}
