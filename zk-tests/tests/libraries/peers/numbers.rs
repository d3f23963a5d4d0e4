//! Numbers: Curator's `DistributedAtomicLong`, `DistributedAtomicInteger` and `SharedCount`,
//! kazoo's `Counter`.

use zk_blocking::{
    Client,
    recipes::{AtomicNumber, NumberLayout, Outcome, Reason},
};

use crate::peers::support::{
    context::TestContext,
    languages::{
        Library,
        Library::{Curator, Kazoo},
    },
    polled_future::block_on,
};

fn number(client: &Client, layout: NumberLayout) -> AtomicNumber {
    AtomicNumber::new(client, "/number").unwrap().layout(layout)
}

/// Lets both libraries count, by turns and at the same time. `recipe` has a `get` and an `add`.
fn our_client_and_peers_count_together(library: Library, recipe: &str, layout: NumberLayout) {
    let context = TestContext::new();
    let client = context.client();
    let (one, two) = (context.peer(library), context.peer(library));
    let number = number(&client, layout);
    let applied = |outcome: Outcome<_>| outcome.applied().expect("nothing was lost");

    assert_eq!(applied(block_on(number.add(-7)).unwrap()).after, -7);
    assert_eq!(one.request(&format!("{recipe} get /number")), "-7");
    assert_eq!(one.request(&format!("{recipe} add /number 300")), "293");
    assert_eq!(block_on(number.get()).unwrap(), 293);

    let add = format!("{recipe} add /number 1");
    let theirs: Vec<_> = (0..20).flat_map(|_| [one.start_request(&add), two.start_request(&add)]).collect();
    for _ in 0..20 {
        applied(block_on(number.add(1)).unwrap());
    }
    theirs.into_iter().for_each(|theirs| _ = theirs.answer());
    assert_eq!(block_on(number.get()).unwrap(), 353);
    assert_eq!(two.request(&format!("{recipe} get /number")), "353");
}

#[test]
fn our_client_and_curators_long_count_together() {
    our_client_and_peers_count_together(Curator, "long", NumberLayout::CuratorLong);
}

#[test]
fn our_client_and_curators_integer_count_together() {
    our_client_and_peers_count_together(Curator, "integer", NumberLayout::CuratorInt);
}

#[test]
fn our_client_and_kazoos_counter_count_together() {
    our_client_and_peers_count_together(Kazoo, "counter", NumberLayout::Decimal);
}

#[test]
fn our_client_and_kazoos_counter_with_curators_format_count_together() {
    our_client_and_peers_count_together(Kazoo, "curator-counter", NumberLayout::CuratorInt);
}

#[test]
fn a_number_is_set_only_if_it_has_the_expected_value() {
    let context = TestContext::new();
    let client = context.client();
    let curator = context.curator();
    let number = number(&client, NumberLayout::CuratorLong);
    assert_eq!(curator.request(&format!("long set /number {}", i64::MIN)), i64::MIN.to_string());
    let outcome = block_on(number.compare_and_set(5, 6)).unwrap();
    assert_eq!(outcome, Outcome::NotApplied(Reason::Declined));
    assert!(block_on(number.compare_and_set(i64::MIN, i64::MAX)).unwrap().applied().is_some());
    assert_eq!(curator.request("long cas /number 5 6"), "no");
    assert_eq!(curator.request(&format!("long cas /number {} 6", i64::MAX)), "yes");
    assert_eq!(block_on(number.get()).unwrap(), 6);
}

#[test]
fn curators_shared_count_sees_our_additions() {
    let context = TestContext::new();
    let client = context.client();
    let (curator, kazoo) = (context.curator(), context.kazoo());
    let number = number(&client, NumberLayout::CuratorInt);
    curator.request("count start /number 7");
    assert_eq!(block_on(number.get()).unwrap(), 7);
    assert!(block_on(number.add(1)).unwrap().applied().is_some());
    assert_eq!(curator.request("count hear /number 8"), "8");
    assert_eq!(kazoo.request("curator-counter add /number 1"), "9");
    assert_eq!(curator.request("count hear /number 9"), "9");
    assert_eq!(curator.request("count try /number 10"), "yes");
    assert_eq!(block_on(number.get()).unwrap(), 10);
}
