//! Shared values and numbers: Curator's `SharedCount`, `SharedValue`, `DistributedAtomicLong`,
//! `DistributedAtomicInteger` and compressed data, and kazoo's `Counter`.
//!
//! `hear` waits until Curator has seen a value, and `try` is its compare-and-set. `start` writes
//! its argument only if the node does not exist yet.
//!
//! The recipe `curator-counter` is kazoo's `Counter` in Curator's data format.

use std::fmt::Debug;

use zk_blocking::{
    Client, ErrorKind,
    recipes::{AtomicNumber, Count, Gzip, IdAllocator, NumberLayout, SharedValue, Utf8, ValueCodec},
};

use super::prelude::*;
use Library::{Curator, Kazoo};

/// Waits until our client shows a value.
#[track_caller]
fn wait_for_value<C: ValueCodec>(ours: &SharedValue<C>, value: &C::Value)
where
    C::Value: PartialEq + Debug,
{
    let mut seen = block_on(ours.synced()).unwrap();
    while seen.value() != Some(value) || seen.is_stale() {
        seen = block_on(ours.changed(&seen)).unwrap();
    }
}

#[test]
fn a_count_is_set_and_seen_by_all() {
    let (context, client) = context_and_client();
    let curator = context.curator();
    let kazoo = context.kazoo();
    curator.request("count start /value 7");
    let ours = SharedValue::new(&client, "/value", Count).unwrap();
    assert!(!block_on(ours.set_if_missing(&1)).unwrap(), "Curator has already created the node");
    wait_for_value(&ours, &7);

    block_on(ours.set(&-8)).unwrap();
    assert_eq!(curator.request("count hear /value -8"), "-8");
    curator.request("count set /value 9");
    wait_for_value(&ours, &9);
    assert_eq!(kazoo.request("curator-counter add /value 1"), "10");
    wait_for_value(&ours, &10);

    let seen = ours.current().unwrap();
    assert_eq!(curator.request("count hear /value 10"), "10");
    block_on(ours.compare_and_set(&seen, &11)).unwrap();
    // That write has made `seen` outdated, so a second write based on it is refused.
    assert_eq!(block_on(ours.compare_and_set(&seen, &12)), Err(ErrorKind::Declined.into()));
    assert_eq!(curator.request("count hear /value 11"), "11");
    assert_eq!(curator.request("count try /value 12"), "yes");
    wait_for_value(&ours, &12);
}

#[test]
fn a_value_is_set_and_seen_by_all() {
    let (context, client) = context_and_client();
    let curator = context.curator();
    let ours = SharedValue::new(&client, "/value", Utf8).unwrap();
    assert!(block_on(ours.set_if_missing(&"ours".into())).unwrap());
    curator.request("value start /value theirs");
    assert_eq!(curator.request("value get /value"), "ours");
    assert_eq!(curator.request("value try /value theirs"), "yes");
    wait_for_value(&ours, &"theirs".into());
}

#[test]
fn our_client_follows_a_count_that_was_deleted_and_created_again() {
    let (context, client) = context_and_client();
    let curator = context.curator();
    curator.request("count start /value 7");
    let ours = SharedValue::new(&client, "/value", Count).unwrap();
    wait_for_value(&ours, &7);
    block_on(client.delete("/value").into_future()).unwrap();
    block_on(ours.set(&8)).unwrap();
    wait_for_value(&ours, &8);
    // A `SharedCount` that starts now sees the new node. The `SharedCount` of `curator` may miss
    // it, because Curator sets no watch on a missing node.
    let later = context.curator();
    later.request("count start /value 9");
    assert_eq!(later.request("count get /value"), "8");
}

#[test]
fn compressed_data_is_read_and_written_by_both() {
    let (context, client) = context_and_client();
    let curator = context.curator();
    // `compressed create PATH TEXT N` writes TEXT repeated N times, and `compressed is` compares
    // the node with that. Curator compresses empty data as a special case. With 200,000
    // repetitions, the uncompressed text exceeds the size limit of a node.
    for times in [0, 1, 200_000] {
        let path = format!("/compressed-{times}");
        curator.request(&format!("compressed create {path} Größe {times}"));
        let ours = SharedValue::new(&client, &path, Gzip::new(Utf8)).unwrap();
        assert_eq!(block_on(ours.synced()).unwrap().value(), Some(&"Größe".repeat(times)));

        block_on(ours.set(&"Maße".repeat(times))).unwrap();
        assert_eq!(curator.request(&format!("compressed is {path} Maße {times}")), "yes");
    }
}

fn number(client: &Client, layout: NumberLayout) -> AtomicNumber {
    AtomicNumber::new(client, "/number").unwrap().layout(layout)
}

/// Lets our client and two sessions of `library` add to one number, first in turns and then
/// concurrently. `recipe` names the library's counter in the requests.
fn our_client_and_peers_count_together(library: Library, recipe: &str, layout: NumberLayout) {
    let (context, client) = context_and_client();
    let first_peer = context.peer(library);
    let second_peer = context.peer(library);
    let number = number(&client, layout);

    assert_eq!(block_on(number.add(-7)).unwrap().after, -7);
    assert_eq!(first_peer.request(&format!("{recipe} get /number")), "-7");
    assert_eq!(first_peer.request(&format!("{recipe} add /number 300")), "293");
    assert_eq!(block_on(number.get()).unwrap(), 293);

    // Each of the three sessions adds 1 twenty times: 293 + 60 = 353.
    let add = format!("{recipe} add /number 1");
    let theirs: Vec<_> =
        (0..20).flat_map(|_| [first_peer.start_request(&add), second_peer.start_request(&add)]).collect();
    for _ in 0..20 {
        block_on(number.add(1)).unwrap();
    }
    theirs.into_iter().for_each(|request| _ = request.answer());
    assert_eq!(block_on(number.get()).unwrap(), 353);
    assert_eq!(second_peer.request(&format!("{recipe} get /number")), "353");
}

#[test]
fn our_client_counts_together_with_each_counter_of_the_other_libraries() {
    our_client_and_peers_count_together(Curator, "long", NumberLayout::CuratorLong);
    our_client_and_peers_count_together(Curator, "integer", NumberLayout::CuratorInt);
    our_client_and_peers_count_together(Kazoo, "counter", NumberLayout::Decimal);
    our_client_and_peers_count_together(Kazoo, "curator-counter", NumberLayout::CuratorInt);
}

#[test]
fn a_number_is_set_only_if_it_has_the_expected_value() {
    let (context, client) = context_and_client();
    let curator = context.curator();
    let number = number(&client, NumberLayout::CuratorLong);
    assert_eq!(curator.request(&format!("long set /number {}", i64::MIN)), i64::MIN.to_string());
    assert_eq!(block_on(number.compare_and_set(5, 6)), Err(ErrorKind::Declined.into()));
    block_on(number.compare_and_set(i64::MIN, i64::MAX)).unwrap();
    assert_eq!(curator.request("long cas /number 5 6"), "no");
    assert_eq!(curator.request(&format!("long cas /number {} 6", i64::MAX)), "yes");
    assert_eq!(block_on(number.get()).unwrap(), 6);
}

/// Lets Curator's cached counter and our allocator take four ids each in turns, from blocks of two.
/// Returns all ids, sorted.
fn ids_beside_curator(recipe: &str, layout: NumberLayout) -> Vec<i64> {
    let (context, client) = context_and_client();
    let curator = context.curator();
    let mut ours = IdAllocator::new(number(&client, layout), 2.try_into().unwrap());
    let mut ids = Vec::new();
    for _ in 0..4 {
        ids.push(curator.request(&format!("{recipe} next /number 2")).parse().unwrap());
        ids.push(block_on(ours.take()).unwrap());
    }
    ids.sort_unstable();
    ids
}

#[test]
fn ids_are_unique_beside_curators_cached_counters() {
    for (recipe, layout) in [("long", NumberLayout::CuratorLong), ("integer", NumberLayout::CuratorInt)] {
        assert_eq!(ids_beside_curator(recipe, layout), [1, 2, 3, 4, 6, 7, 8, 9]);
    }
}
