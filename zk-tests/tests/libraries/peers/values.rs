//! Shared values: Curator's `SharedCount` and `SharedValue`, kazoo's `Counter` with
//! `support_curator`, and Curator's compressed data.

use std::fmt::Debug;

use zk_blocking::recipes::{Count, Gzip, SharedValue, Utf8, ValueCodec};

use crate::peers::support::{context::TestContext, polled_future::block_on};

/// Waits until our client shows a value.
#[track_caller]
fn wait_for_value<C: ValueCodec>(ours: &SharedValue<C>, value: &C::Value)
where
    C::Value: PartialEq + Debug,
{
    let mut seen = block_on(ours.ready()).unwrap();
    while seen.value() != Some(value) || seen.is_stale() {
        seen = block_on(ours.changed(&seen)).unwrap();
    }
}

#[test]
fn a_count_is_set_and_seen_by_all() {
    let context = TestContext::new();
    let client = context.client();
    let (curator, kazoo) = (context.curator(), context.kazoo());
    curator.request("count start /value 7");
    let ours = SharedValue::new(&client, "/value", Count).unwrap();
    assert!(block_on(ours.set_if_missing(&1)).unwrap().applied().is_none(), "Curator was first");
    wait_for_value(&ours, &7);

    assert!(block_on(ours.set(&-8)).unwrap().applied().is_some());
    assert_eq!(curator.request("count hear /value -8"), "-8");
    curator.request("count set /value 9");
    wait_for_value(&ours, &9);
    assert_eq!(kazoo.request("curator-counter add /value 1"), "10");
    wait_for_value(&ours, &10);

    let seen = ours.current();
    assert_eq!(curator.request("count hear /value 10"), "10");
    assert!(block_on(ours.compare_and_set(&seen, &11)).unwrap().applied().is_some());
    assert!(
        block_on(ours.compare_and_set(&seen, &12)).unwrap().applied().is_none(),
        "it was seen before the last write"
    );
    assert_eq!(curator.request("count hear /value 11"), "11");
    assert_eq!(curator.request("count try /value 12"), "yes");
    wait_for_value(&ours, &12);
}

#[test]
fn a_value_is_set_and_seen_by_all() {
    let context = TestContext::new();
    let client = context.client();
    let curator = context.curator();
    let ours = SharedValue::new(&client, "/value", Utf8).unwrap();
    assert!(block_on(ours.set_if_missing(&"ours".into())).unwrap().applied().is_some());
    curator.request("value start /value theirs");
    assert_eq!(curator.request("value get /value"), "ours");
    assert_eq!(curator.request("value try /value theirs"), "yes");
    wait_for_value(&ours, &"theirs".into());
}

#[test]
fn our_client_follows_a_count_that_was_deleted_and_created_again() {
    let context = TestContext::new();
    let client = context.client();
    let curator = context.curator();
    curator.request("count start /value 7");
    let ours = SharedValue::new(&client, "/value", Count).unwrap();
    wait_for_value(&ours, &7);
    block_on(client.delete("/value").into_future()).unwrap();
    assert!(block_on(ours.set(&8)).unwrap().applied().is_some());
    wait_for_value(&ours, &8);
    // A cache that starts later sees the new node too. One that ran before may not: where there is
    // no node, Curator sets no watch.
    let later = context.curator();
    later.request("count start /value 9");
    assert_eq!(later.request("count get /value"), "8");
}

#[test]
fn compressed_data_is_read_and_written_by_both() {
    let context = TestContext::new();
    let client = context.client();
    let curator = context.curator();
    // Curator has a constant for empty data. The last text is larger than a node may be.
    for times in [0, 1, 200_000] {
        let path = format!("/compressed-{times}");
        curator.request(&format!("compressed create {path} Größe {times}"));
        let ours = SharedValue::new(&client, &path, Gzip::new(Utf8)).unwrap();
        assert_eq!(block_on(ours.ready()).unwrap().value(), Some(&"Größe".repeat(times)));

        assert!(block_on(ours.set(&"Maße".repeat(times))).unwrap().applied().is_some());
        assert_eq!(curator.request(&format!("compressed is {path} Maße {times}")), "yes");
    }
}
