//! Queues with items that are claimed before they are deleted: kazoo's `LockingQueue`, and
//! Curator's queues with a lock path.

use zk_blocking::{
    Client,
    recipes::{Delivery, IdQueue, Put, Settled, WorkLayout, WorkQueue},
};

use crate::peers::support::{
    context::TestContext,
    languages::Library,
    polled_future::{PolledFuture, block_on},
};

fn kazoos(client: &Client) -> WorkQueue {
    WorkQueue::new(client, "/queue").unwrap().layout(WorkLayout::Kazoo)
}

fn curators(client: &Client) -> WorkQueue {
    WorkQueue::new(client, "/queue").unwrap().layout(WorkLayout::Curator).claims_below("/claims").unwrap()
}

/// Returns the text of the item.
fn text(delivery: &Delivery) -> String {
    String::from_utf8(delivery.item().data().to_vec()).unwrap()
}

fn take(client: &Client, queue: WorkQueue) -> PolledFuture<Delivery> {
    PolledFuture::new(client, async move { queue.take().await.unwrap() })
}

#[test]
fn our_client_and_kazoo_respect_each_others_claims() {
    let context = TestContext::new();
    let client = context.client();
    let (kazoo, other) = (context.kazoo(), context.kazoo());
    let queue = kazoos(&client);
    assert_eq!(block_on(queue.put(b"one")).unwrap(), Put::Done);
    kazoo.request("locking put /queue two");
    assert_eq!(block_on(queue.put_with_priority(7, b"urgent")).unwrap(), Put::Done);

    assert_eq!(kazoo.request("locking get /queue"), "urgent");
    let one = block_on(queue.take()).unwrap();
    assert_eq!(text(&one), "one");
    assert_eq!(other.request("locking get /queue"), "two");
    assert!(block_on(queue.try_take()).unwrap().is_none());

    // A waiting consumer takes a returned item, whichever library it uses.
    let mut waiting = take(&client, queue.clone());
    waiting.assert_waiting();
    assert_eq!(other.request("locking release /queue"), "yes");
    let two = waiting.finish();
    assert_eq!(text(&two), "two");
    let waiting = other.start_request("locking get /queue");
    waiting.assert_waiting();
    block_on(one.nack()).unwrap();
    assert_eq!(waiting.answer(), "one");

    assert_eq!(block_on(two.ack()).unwrap(), Settled::Done);
    assert_eq!(kazoo.request("locking holds /queue"), "yes");
    assert_eq!(kazoo.request("locking consume /queue"), "yes");
    assert_eq!(other.request("locking consume /queue"), "yes");
    assert!(block_on(queue.is_empty()).unwrap());
}

/// A worker that competes has a marker among the claims for a moment. Here, it stays.
#[test]
fn kazoo_and_curator_ignore_the_marker_of_a_worker() {
    let context = TestContext::new();
    let client = context.client();
    let (kazoo, curator) = (context.kazoo(), context.curator());
    assert_eq!(block_on(kazoos(&client).put(b"one")).unwrap(), Put::Done);
    let theirs = WorkQueue::new(&client, "/other").unwrap().layout(WorkLayout::Curator);
    assert_eq!(block_on(theirs.put(b"two")).unwrap(), Put::Done);
    for claims in ["/queue/taken", "/claims"] {
        block_on(client.create(claims, b"").into_future()).unwrap();
        block_on(client.create(&format!("{claims}/marker-{:032}", 7), b"").ephemeral().into_future()).unwrap();
    }

    assert_eq!(kazoo.request("locking get /queue"), "one");
    assert_eq!(kazoo.request("locking consume /queue"), "yes");
    curator.request("queue consume /other /claims");
    assert_eq!(curator.request("queue next /other"), "two");
    curator.request("queue done /other");
}

#[test]
fn an_item_of_a_killed_kazoo_worker_is_delivered_again() {
    let context = TestContext::new();
    let client = context.client();
    let killable_peer = context.killable_peer(Library::Kazoo);
    let queue = kazoos(&client);
    assert_eq!(block_on(queue.put(b"item")).unwrap(), Put::Done);
    assert_eq!(killable_peer.request("locking get /queue"), "item");
    let mut waiting = take(&client, queue);
    waiting.assert_waiting();
    killable_peer.kill();
    assert_eq!(text(&waiting.finish()), "item");
}

#[test]
fn kazoo_takes_the_item_of_our_expired_session() {
    let context = TestContext::new();
    let proxied_client = context.proxied_client();
    let kazoo = context.kazoo();
    // Its nodes stay when they are empty. It would not get over it if the one with the claims went
    // with the last of them.
    kazoo.request("locking put /queue item");
    let delivery = block_on(kazoos(&proxied_client.client).take()).unwrap();
    let waiting = kazoo.start_request("locking get /queue");
    waiting.assert_waiting();
    proxied_client.cut_off();
    assert_eq!(waiting.answer(), "item");
    block_on(delivery.lost());
}

#[test]
fn our_client_and_curator_respect_each_others_claims() {
    let context = TestContext::new();
    let client = context.client();
    let (putter, taker) = (context.curator(), context.curator());
    let queue = curators(&client);
    putter.request("queue open /queue /claims");
    putter.request("queue put /queue one");
    assert_eq!(block_on(queue.put(b"two")).unwrap(), Put::Done);
    let one = block_on(queue.take()).unwrap();
    assert_eq!(text(&one), "one");
    taker.request("queue consume /queue /claims");
    assert_eq!(taker.request("queue next /queue"), "two");
    assert!(block_on(queue.try_take()).unwrap().is_none());

    // Curator puts a failed item to the end.
    let mut waiting = take(&client, queue.clone());
    waiting.assert_waiting();
    // This item keeps Curator busy, so that our client gets it.
    assert_eq!(block_on(queue.put(b"three")).unwrap(), Put::Done);
    let three = waiting.finish();
    assert_eq!(text(&three), "three");
    taker.request("queue fail /queue");
    assert_eq!(taker.request("queue next /queue"), "two");
    taker.request("queue done /queue");

    assert_eq!(block_on(three.ack()).unwrap(), Settled::Done);
    assert_eq!(block_on(one.ack()).unwrap(), Settled::Done);
    while !block_on(queue.is_empty()).unwrap() {}
}

/// Curator does not look at claims before something else happens to the queue.
#[test]
fn curator_takes_returned_items_when_the_next_one_comes() {
    let context = TestContext::new();
    let client = context.client();
    let taker = context.curator();
    let queue = curators(&client);
    assert_eq!(block_on(queue.put_all(&[b"one", b"two"])).unwrap(), Put::Done);
    let both = block_on(queue.take()).unwrap();
    assert_eq!(both.item().parts(), ["one", "two"]);
    taker.request("queue consume /queue /claims");
    assert_eq!(block_on(queue.put(b"three")).unwrap(), Put::Done);
    assert_eq!(taker.request("queue next /queue"), "three", "it has seen that the first is claimed");

    block_on(both.nack()).unwrap();
    taker.request("queue done /queue");
    for item in ["one", "two"] {
        assert_eq!(taker.request("queue next /queue"), item);
        taker.request("queue done /queue");
    }
}

#[test]
fn an_item_of_a_killed_curator_worker_is_delivered_again() {
    let context = TestContext::new();
    let client = context.client();
    let killable_peer = context.killable_peer(Library::Curator);
    let queue = curators(&client);
    assert_eq!(block_on(queue.put(b"item")).unwrap(), Put::Done);
    killable_peer.request("queue consume /queue /claims");
    assert_eq!(killable_peer.request("queue next /queue"), "item");
    let mut waiting = take(&client, queue);
    waiting.assert_waiting();
    killable_peer.kill();
    assert_eq!(text(&waiting.finish()), "item");
}

#[test]
fn items_with_ids_are_removed_by_either_side_unless_they_are_worked_on() {
    let context = TestContext::new();
    let client = context.client();
    let curator = context.curator();
    let queue = IdQueue::new(&client, "/queue").unwrap().claims_below("/claims").unwrap();
    curator.request("id open /queue /claims");
    curator.request("id put /queue one first/id");
    assert_eq!(block_on(queue.put("second/id", b"two")).unwrap(), Put::Done);
    curator.request("id put /queue three third");
    assert_eq!(block_on(queue.remove("third")).unwrap(), 1);

    let one = block_on(queue.take()).unwrap();
    assert_eq!((text(&one).as_str(), one.item().key()), ("one", Some("first_id")));
    // Curator writes slashes as underscores when it puts, but not when it looks.
    assert_eq!(curator.request("id remove /queue first_id"), "0", "it is worked on");
    assert_eq!(curator.request("id remove /queue second_id"), "1");
    assert_eq!(block_on(one.ack()).unwrap(), Settled::Done);
    assert!(block_on(queue.is_empty()).unwrap());
}
