//! Counters lose no update, and ids are unique.

use std::collections::BTreeSet;

use zk_blocking::{Client, recipes::*};

use super::{ROUNDS, paced_rounds, with_each_side_distant};
use crate::peers::prelude::*;

fn in_each_round(mut next: impl FnMut() -> i64) -> Vec<i64> {
    paced_rounds().map(|_| next()).collect()
}

#[track_caller]
fn assert_each_count_once(counts: [Vec<i64>; 2]) {
    let mut counts = counts.concat();
    counts.sort_unstable();
    assert_eq!(counts, Vec::from_iter((1..).take(2 * ROUNDS)));
}

#[test]
#[ignore = "runs in real time: .ci/nightly distant-peers"]
fn an_atomic_number_loses_no_addition() {
    for (library, layout, add) in [
        (Library::Curator, NumberLayout::CuratorLong, "long add /n 1"),
        (Library::Curator, NumberLayout::CuratorInt, "integer add /n 1"),
        (Library::Kazoo, NumberLayout::Decimal, "counter add /n 1"),
        (Library::Kazoo, NumberLayout::CuratorInt, "curator-counter add /n 1"),
    ] {
        let ours = |client: &Client| {
            let number = AtomicNumber::new(client, "/n").unwrap().layout(layout);
            in_each_round(|| block_on(number.add(1)).unwrap().after)
        };
        let theirs = |peer: &Peer| in_each_round(|| peer.request(add).parse().unwrap());

        with_each_side_distant(library, |run| assert_each_count_once(run.race(ours, theirs)));
    }
}

#[test]
#[ignore = "runs in real time: .ci/nightly distant-peers"]
fn a_shared_count_loses_no_update() {
    let ours = |client: &Client| {
        let count = SharedValue::new(client, "/n", Count).unwrap();
        in_each_round(|| {
            let mut written = 0;
            let increment = count.update(|old| {
                written = old.unwrap_or(0) + 1;
                Some(written)
            });
            block_on(increment).unwrap();
            written.into()
        })
    };
    let theirs = |peer: &Peer| {
        peer.request("count start /n 0");
        in_each_round(|| peer.request("count increment /n").parse().unwrap())
    };

    with_each_side_distant(Library::Curator, |run| assert_each_count_once(run.race(ours, theirs)));
}

#[test]
#[ignore = "runs in real time: .ci/nightly distant-peers"]
fn no_id_is_allocated_twice() {
    let ours = |client: &Client| {
        let number = AtomicNumber::new(client, "/n").unwrap().layout(NumberLayout::CuratorLong);
        let mut ids = IdAllocator::new(number, 3.try_into().unwrap());
        in_each_round(|| block_on(ids.take()).unwrap())
    };
    let theirs = |peer: &Peer| in_each_round(|| peer.request("long next /n 3").parse().unwrap());

    with_each_side_distant(Library::Curator, |run| {
        let ids = run.race(ours, theirs).concat();
        assert_eq!(BTreeSet::from_iter(&ids).len(), ids.len(), "{ids:?}");
    });
}
