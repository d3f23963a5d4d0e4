use super::*;

#[test]
fn the_counter_is_exhausted_when_it_would_reach_i32_max() {
    struct Case {
        created: i32,
        children: i32,
        more: usize,
        is_exhausted: bool,
    }
    let stat = |created: i32, num_children: i32| {
        // `cversion` counts creates and deletes: created + (created - num_children).
        let cversion = created.wrapping_mul(2).wrapping_sub(num_children);
        Stat { cversion, num_children, ..Stat::default() }
    };
    let cases = [
        Case { created: 0, children: 0, more: 1 << 30, is_exhausted: false },
        Case { created: 5, children: 3, more: 16, is_exhausted: false },
        // From here on, `2 * created` overflows an `i32`.
        Case { created: 1 << 30, children: 7, more: 16, is_exhausted: false },
        Case { created: i32::MAX - 3, children: 0, more: 2, is_exhausted: false },
        Case { created: i32::MAX - 1, children: 1, more: 0, is_exhausted: false },
        Case { created: i32::MAX - 3, children: 0, more: 3, is_exhausted: true },
        Case { created: i32::MAX - 1, children: 1, more: 1, is_exhausted: true },
        Case { created: i32::MAX, children: 0, more: 0, is_exhausted: true },
        Case { created: i32::MAX, children: 9, more: 1, is_exhausted: true },
    ];
    for Case { created, children, more, is_exhausted } in cases {
        assert_eq!(is_counter_exhausted(&stat(created, children), more), is_exhausted, "{created} + {more}");
    }
}
