//! Work queues: Curator's queues with a lock path, and kazoo's `LockingQueue`.
//!
//! Curator calls the parent of the claims the lock path.
//!
//! For Curator, `consume` starts a consumer, `next` returns its current item, and `done` or `fail`
//! ends the work on that.

use zk_blocking::{
    Client,
    recipes::{Delivery, IdQueue, WorkLayout, WorkQueue},
};

use super::prelude::*;

fn kazoo_work_queue(client: &Client) -> WorkQueue {
    WorkQueue::new(client, "/queue").unwrap().layout(WorkLayout::Kazoo)
}

fn curator_work_queue(client: &Client) -> WorkQueue {
    WorkQueue::new(client, "/queue").unwrap().layout(WorkLayout::Curator).claims_below("/claims").unwrap()
}

fn item_text(delivery: &Delivery) -> String {
    String::from_utf8(delivery.item().data().to_vec()).unwrap()
}

fn start_take(client: &Client, queue: WorkQueue) -> PolledFuture<Delivery> {
    PolledFuture::new(client, async move { queue.take().await.unwrap() })
}

#[test]
fn our_client_and_kazoo_respect_each_others_claims() {
    let (context, client) = context_and_client();
    let kazoo = context.kazoo();
    let other = context.kazoo();
    let queue = kazoo_work_queue(&client);
    block_on(queue.put(b"one")).unwrap();
    kazoo.request("locking put /queue two");
    // Lower numbers go first, and kazoo's default priority is 100.
    block_on(queue.put_with_priority(7, b"urgent")).unwrap();

    assert_eq!(kazoo.request("locking get /queue"), "urgent");
    let one = block_on(queue.take()).unwrap();
    assert_eq!(item_text(&one), "one");
    assert_eq!(other.request("locking get /queue"), "two");
    assert!(block_on(queue.try_take()).unwrap().is_none());

    // A waiting consumer takes a returned item, whichever library it uses.
    let mut waiting = start_take(&client, queue.clone());
    waiting.assert_waiting();
    assert_eq!(other.request("locking release /queue"), "yes");
    let two = waiting.finish();
    assert_eq!(item_text(&two), "two");
    let waiting = other.start_request("locking get /queue");
    waiting.assert_waiting();
    block_on(one.nack()).unwrap();
    assert_eq!(waiting.answer(), "one");

    block_on(two.ack()).unwrap();
    assert_eq!(kazoo.request("locking holds /queue"), "yes");
    // Unlike Curator's `consume`, kazoo's acknowledges the item that the peer holds.
    assert_eq!(kazoo.request("locking consume /queue"), "yes");
    assert_eq!(other.request("locking consume /queue"), "yes");
    assert!(block_on(queue.is_empty()).unwrap());
}

/// When one of our workers tries to claim several items at once, it briefly adds a node
/// `marker-<id>` to the claims. This test creates one with an arbitrary id and leaves it there, so
/// that the other libraries are sure to see it.
#[test]
fn kazoo_and_curator_ignore_the_marker_of_a_worker() {
    let (context, client) = context_and_client();
    let kazoo = context.kazoo();
    let curator = context.curator();
    block_on(kazoo_work_queue(&client).put(b"one")).unwrap();
    let curator_queue = WorkQueue::new(&client, "/other").unwrap().layout(WorkLayout::Curator);
    block_on(curator_queue.put(b"two")).unwrap();
    // The parents of kazoo's claims and of Curator's.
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
fn an_item_of_a_killed_worker_is_delivered_again() {
    run_in_parallel(&Library::ALL, |library, context, client| {
        let killable_peer = context.killable_peer(library);
        let queue = if library == Library::Kazoo { kazoo_work_queue(&client) } else { curator_work_queue(&client) };
        block_on(queue.put(b"item")).unwrap();
        if library == Library::Kazoo {
            assert_eq!(killable_peer.request("locking get /queue"), "item");
        } else {
            killable_peer.request("queue consume /queue /claims");
            assert_eq!(killable_peer.request("queue next /queue"), "item");
        }
        let mut waiting = start_take(&client, queue);
        waiting.assert_waiting();
        killable_peer.kill();
        assert_eq!(item_text(&waiting.finish()), "item");
    });
}

#[test]
fn kazoo_takes_the_item_of_our_expired_session() {
    let context = TestContext::new();
    let proxied_client = context.proxied_client();
    let kazoo = context.kazoo();
    // Let kazoo create the queue, because it makes the parent of the claims a persistent node.
    // kazoo would not recover if that parent were deleted with the last claim.
    kazoo.request("locking put /queue item");
    let delivery = block_on(kazoo_work_queue(&proxied_client.client).take()).unwrap();
    let waiting = kazoo.start_request("locking get /queue");
    waiting.assert_waiting();
    proxied_client.disconnect_permanently();
    assert_eq!(waiting.answer(), "item");
    block_on(delivery.lost());
}

#[test]
fn our_client_and_curator_respect_each_others_claims() {
    let (context, client) = context_and_client();
    let producer = context.curator();
    let consumer = context.curator();
    let queue = curator_work_queue(&client);
    producer.request("queue open /queue /claims");
    producer.request("queue put /queue one");
    block_on(queue.put(b"two")).unwrap();
    let one = block_on(queue.take()).unwrap();
    assert_eq!(item_text(&one), "one");
    consumer.request("queue consume /queue /claims");
    assert_eq!(consumer.request("queue next /queue"), "two");
    assert!(block_on(queue.try_take()).unwrap().is_none());

    // Both items are claimed, so our client has to wait.
    let mut waiting = start_take(&client, queue.clone());
    waiting.assert_waiting();
    // Curator is still busy with "two", so our client gets the new item.
    block_on(queue.put(b"three")).unwrap();
    let three = waiting.finish();
    assert_eq!(item_text(&three), "three");
    // Curator moves a failed item to the end of the queue, and then takes it again.
    consumer.request("queue fail /queue");
    assert_eq!(consumer.request("queue next /queue"), "two");
    consumer.request("queue done /queue");

    block_on(three.ack()).unwrap();
    block_on(one.ack()).unwrap();
    // Wait until Curator has deleted its finished item too.
    while !block_on(queue.is_empty()).unwrap() {}
}

/// Curator checks claims again only when an item is added to the queue or removed from it.
#[test]
fn curator_takes_returned_items_when_the_queue_changes() {
    let (context, client) = context_and_client();
    let consumer = context.curator();
    let queue = curator_work_queue(&client);
    // `put_all` stores both parts in one node, so one claim covers both.
    block_on(queue.put_all(&[b"one", b"two"])).unwrap();
    let both = block_on(queue.take()).unwrap();
    assert_eq!(both.item().parts(), ["one", "two"]);
    consumer.request("queue consume /queue /claims");
    block_on(queue.put(b"three")).unwrap();
    assert_eq!(consumer.request("queue next /queue"), "three", "Curator should skip the claimed node");

    // `nack` deletes only the claim. Curator notices that when `done` removes "three" from the
    // queue.
    block_on(both.nack()).unwrap();
    consumer.request("queue done /queue");
    for item in ["one", "two"] {
        assert_eq!(consumer.request("queue next /queue"), item);
        consumer.request("queue done /queue");
    }
}

#[test]
fn items_with_ids_are_removed_by_either_side_unless_they_are_claimed() {
    let (context, client) = context_and_client();
    let curator = context.curator();
    let queue = IdQueue::new(&client, "/queue").unwrap().claims_below("/claims").unwrap();
    curator.request("id open /queue /claims");
    // The last two arguments are the item's data and its id.
    curator.request("id put /queue one first/id");
    block_on(queue.put("second_id", b"two")).unwrap();
    curator.request("id put /queue three third");
    assert_eq!(block_on(queue.remove("third")).unwrap(), 1);

    let one = block_on(queue.take()).unwrap();
    assert_eq!(item_text(&one).as_str(), "one");
    // Curator's put replaces each slash in the id with an underscore. Its `remove` does not, so it
    // must be given the replaced id.
    assert_eq!(one.item().key(), Some("first_id"));
    // The answer is the number of removed items.
    assert_eq!(curator.request("id remove /queue first_id"), "0", "Curator should not remove a claimed item");
    assert_eq!(curator.request("id remove /queue second_id"), "1");
    block_on(one.ack()).unwrap();
    assert!(block_on(queue.is_empty()).unwrap());
}

#[test]
fn our_client_and_curator_share_priorities_and_claims() {
    let (context, client) = context_and_client();
    let producer = context.curator();
    let consumer = context.curator();
    let queue = WorkQueue::new(&client, "/queue").unwrap().layout(WorkLayout::CuratorPriority);
    let queue = queue.claims_below("/claims").unwrap();
    producer.request("priority open /queue /claims");
    block_on(queue.put_with_priority(5, b"later")).unwrap();
    producer.request("priority put /queue urgent -1");

    let urgent = block_on(queue.take()).unwrap();
    consumer.request("priority consume /queue /claims");

    assert_eq!(item_text(&urgent), "urgent");
    assert_eq!(consumer.request("priority next /queue"), "later");
    assert!(block_on(queue.try_take()).unwrap().is_none());
    consumer.request("priority done /queue");
}
