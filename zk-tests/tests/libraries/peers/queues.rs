//! Queues: Curator's `SimpleDistributedQueue`, and `DistributedQueue` and its variants, with and
//! without a lock path; kazoo's `Queue` and `LockingQueue`.
//!
//! A *peer* is a session of Curator or kazoo in another process. It takes text requests of the form
//! `RECIPE OPERATION PATH ARGUMENTS`, and answers with an empty text if there is no item. For
//! Curator, `consume` starts a consumer, `next` returns the item that the consumer is working on,
//! and `done` or `fail` ends that work.
//!
//! In a work queue, a worker reserves an item with an ephemeral node, its *claim*. Curator calls
//! the parent of the claims the lock path.

use std::time::{Duration, SystemTime};

use zk_blocking::{
    Client,
    recipes::{
        DelayQueue, Delivery, IdQueue, PriorityLayout, PriorityQueue, Put, Queue, QueueLayout, Settled, Taken,
        WorkLayout, WorkQueue,
    },
};

use super::prelude::*;

/// Returns the text of what was taken.
#[track_caller]
fn text(taken: Taken) -> String {
    assert!(taken.is_certain(), "{taken:?}");
    String::from_utf8(taken.into_item().data().to_vec()).unwrap()
}

#[test]
fn a_simple_queue_is_filled_and_emptied_by_either_side() {
    let (context, client) = connected();
    let curator = context.curator();
    let queue = Queue::new(&client, "/queue").unwrap().layout(QueueLayout::Simple);
    assert_eq!(block_on(queue.put(b"one")).unwrap(), Put::Done);
    curator.request("simple offer /queue two");
    assert_eq!(block_on(queue.put(b"three")).unwrap(), Put::Done);
    curator.request("simple offer /queue four");
    assert_eq!(curator.request("simple peek /queue"), "one");
    assert_eq!(block_on(queue.peek()).unwrap().unwrap().data(), "one");

    assert_eq!(curator.request("simple take /queue"), "one");
    assert_eq!(text(block_on(queue.take()).unwrap()), "two");
    assert_eq!(text(block_on(queue.take()).unwrap()), "three");
    assert_eq!(curator.request("simple poll /queue"), "four");
    assert_eq!(curator.request("simple poll /queue"), "");
    assert!(block_on(queue.try_take()).unwrap().is_none());

    let waiting = curator.start_request("simple take /queue");
    waiting.assert_waiting();
    assert_eq!(block_on(queue.put(b"five")).unwrap(), Put::Done);
    assert_eq!(waiting.answer(), "five");
    let our_consumer = queue.clone();
    let mut waiting = PolledFuture::new(&client, async move { our_consumer.take().await.unwrap() });
    waiting.assert_waiting();
    curator.request("simple offer /queue six");
    assert_eq!(text(waiting.finish()), "six");
}

#[test]
fn each_item_is_taken_by_one_of_many() {
    const ITEMS: usize = 60;
    let (context, client) = connected();
    let one = context.curator();
    let two = context.curator();
    let queue = Queue::new(&client, "/queue").unwrap().layout(QueueLayout::Simple);
    for item in 0..ITEMS {
        assert_eq!(block_on(queue.put(item.to_string().as_bytes())).unwrap(), Put::Done);
    }
    let theirs: Vec<_> = (0..ITEMS)
        .flat_map(|_| [one.start_request("simple poll /queue"), two.start_request("simple poll /queue")])
        .collect();
    let mut taken = Vec::new();
    while let Some(item) = block_on(queue.try_take()).unwrap() {
        taken.push(text(item));
    }
    taken.extend(theirs.into_iter().map(|request| request.answer()).filter(|item| !item.is_empty()));
    let mut taken: Vec<usize> = taken.iter().map(|item| item.parse().unwrap()).collect();
    taken.sort_unstable();
    assert_eq!(taken, (0..ITEMS).collect::<Vec<_>>());
}

#[test]
fn kazoos_queue_is_filled_and_emptied_by_either_side() {
    let (context, client) = connected();
    let kazoo = context.kazoo();
    let queue = Queue::new(&client, "/queue").unwrap().layout(QueueLayout::Kazoo);
    let urgent = PriorityQueue::new(&client, "/queue").unwrap().layout(PriorityLayout::Kazoo);
    assert_eq!(block_on(queue.put(b"one")).unwrap(), Put::Done);
    kazoo.request("queue put /queue two");
    kazoo.request("queue put /queue urgent 5");
    assert_eq!(block_on(urgent.put(6, b"less urgent")).unwrap(), Put::Done);
    assert_eq!(block_on(urgent.put(0, b"fire")).unwrap(), Put::Done);
    assert_eq!(kazoo.request("queue length /queue"), "5");

    assert_eq!(kazoo.request("queue get /queue"), "fire");
    let first = block_on(urgent.take()).unwrap().into_item();
    assert_eq!(first.data().as_ref(), &b"urgent"[..]);
    assert_eq!(first.priority(), Some(5));
    assert_eq!(text(block_on(queue.take()).unwrap()), "less urgent");
    assert_eq!(text(block_on(queue.take()).unwrap()), "one");
    assert_eq!(kazoo.request("queue get /queue"), "two");
    assert_eq!(kazoo.request("queue get /queue"), "");

    let mut waiting = PolledFuture::new(&client, async move { queue.take().await.unwrap() });
    waiting.assert_waiting();
    kazoo.request("queue put /queue three");
    assert_eq!(text(waiting.finish()), "three");
}

#[test]
fn curators_queue_is_filled_and_emptied_by_either_side() {
    let (context, client) = connected();
    let producer = context.curator();
    let consumer = context.curator();
    let queue = Queue::new(&client, "/queue").unwrap().layout(QueueLayout::Curator);
    producer.request("queue open /queue");
    producer.request("queue put /queue one");
    assert_eq!(block_on(queue.put(b"two")).unwrap(), Put::Done);
    assert_eq!(text(block_on(queue.take()).unwrap()), "one");
    consumer.request("queue consume /queue");
    assert_eq!(consumer.request("queue next /queue"), "two");
    consumer.request("queue done /queue");

    assert_eq!(block_on(queue.put(b"three")).unwrap(), Put::Done);
    assert_eq!(consumer.request("queue next /queue"), "three");
    // The consumer works on that item, and takes no other meanwhile.
    producer.request("queue put /queue four");
    assert_eq!(text(block_on(queue.take()).unwrap()), "four");
    consumer.request("queue done /queue");
}

#[test]
fn curators_priorities_order_items_for_either_side() {
    let (context, client) = connected();
    let producer = context.curator();
    let consumer = context.curator();
    let queue = PriorityQueue::new(&client, "/queue").unwrap().layout(PriorityLayout::Curator);
    producer.request("priority open /queue");
    for (priority, by_ours) in [(5, true), (-1, false), (i32::MIN, true), (1000, false), (0, true), (-300, true)] {
        match by_ours {
            true => assert_eq!(block_on(queue.put(priority, priority.to_string().as_bytes())).unwrap(), Put::Done),
            // The arguments are the item's text and its priority.
            false => _ = producer.request(&format!("priority put /queue {priority} {priority}")),
        }
    }
    for priority in [i32::MIN, -300, -1] {
        let item = block_on(queue.take()).unwrap().into_item();
        assert_eq!(item.data(), priority.to_string());
        assert_eq!(item.priority(), Some(priority));
    }
    consumer.request("priority consume /queue");
    for priority in ["0", "5", "1000"] {
        assert_eq!(consumer.request("priority next /queue"), priority);
        consumer.request("priority done /queue");
    }
}

#[test]
fn items_are_delayed_for_either_side() {
    let (context, client) = connected();
    let producer = context.curator();
    let consumer = context.curator();
    let now = SystemTime::now();
    let millis = |time: SystemTime| time.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis();
    let past = now - Duration::from_secs(9);
    let soon_due = now + Duration::from_millis(300);
    let late = now + Duration::from_secs(3_600);
    let queue = DelayQueue::new(&client, "/queue", SystemTime::now).unwrap();
    producer.request("delay open /queue");
    producer.request(&format!("delay put /queue late {}", millis(late)));
    assert!(block_on(queue.try_take()).unwrap().is_none());
    producer.request(&format!("delay put /queue soon {}", millis(soon_due)));
    assert_eq!(text(block_on(queue.take()).unwrap()), "soon");
    // Due times are stored in whole milliseconds, so an item can be up to 1 ms early.
    assert!(SystemTime::now() >= soon_due - Duration::from_millis(1));
    producer.request(&format!("delay put /queue past {}", millis(past)));
    assert_eq!(text(block_on(queue.take()).unwrap()), "past");

    let due = SystemTime::now() + Duration::from_millis(300);
    assert_eq!(block_on(queue.put(due, b"ours")).unwrap(), Put::Done);
    consumer.request("delay consume /queue");
    assert_eq!(consumer.request("delay next /queue"), "ours");
    assert!(SystemTime::now() >= due - Duration::from_millis(1));
    consumer.request("delay done /queue");
}

fn kazoo_work_queue(client: &Client) -> WorkQueue {
    WorkQueue::new(client, "/queue").unwrap().layout(WorkLayout::Kazoo)
}

fn curator_work_queue(client: &Client) -> WorkQueue {
    WorkQueue::new(client, "/queue").unwrap().layout(WorkLayout::Curator).claims_below("/claims").unwrap()
}

/// Returns the text of the item.
fn item_text(delivery: &Delivery) -> String {
    String::from_utf8(delivery.item().data().to_vec()).unwrap()
}

/// Starts a take without blocking. The test can then call `assert_waiting` or `finish` on it.
fn take(client: &Client, queue: WorkQueue) -> PolledFuture<Delivery> {
    PolledFuture::new(client, async move { queue.take().await.unwrap() })
}

#[test]
fn our_client_and_kazoo_respect_each_others_claims() {
    let (context, client) = connected();
    let kazoo = context.kazoo();
    let other = context.kazoo();
    let queue = kazoo_work_queue(&client);
    assert_eq!(block_on(queue.put(b"one")).unwrap(), Put::Done);
    kazoo.request("locking put /queue two");
    assert_eq!(block_on(queue.put_with_priority(7, b"urgent")).unwrap(), Put::Done);

    assert_eq!(kazoo.request("locking get /queue"), "urgent");
    let one = block_on(queue.take()).unwrap();
    assert_eq!(item_text(&one), "one");
    assert_eq!(other.request("locking get /queue"), "two");
    assert!(block_on(queue.try_take()).unwrap().is_none());

    // A waiting consumer takes a returned item, whichever library it uses.
    let mut waiting = take(&client, queue.clone());
    waiting.assert_waiting();
    assert_eq!(other.request("locking release /queue"), "yes");
    let two = waiting.finish();
    assert_eq!(item_text(&two), "two");
    let waiting = other.start_request("locking get /queue");
    waiting.assert_waiting();
    block_on(one.nack()).unwrap();
    assert_eq!(waiting.answer(), "one");

    assert_eq!(block_on(two.ack()).unwrap(), Settled::Done);
    // Unlike Curator's `consume`, kazoo's acknowledges the item that the peer holds.
    assert_eq!(kazoo.request("locking holds /queue"), "yes");
    assert_eq!(kazoo.request("locking consume /queue"), "yes");
    assert_eq!(other.request("locking consume /queue"), "yes");
    assert!(block_on(queue.is_empty()).unwrap());
}

/// A competing worker briefly creates a marker node among the claims. In this test the marker
/// stays.
#[test]
fn kazoo_and_curator_ignore_the_marker_of_a_worker() {
    let (context, client) = connected();
    let kazoo = context.kazoo();
    let curator = context.curator();
    assert_eq!(block_on(kazoo_work_queue(&client).put(b"one")).unwrap(), Put::Done);
    let curator_queue = WorkQueue::new(&client, "/other").unwrap().layout(WorkLayout::Curator);
    assert_eq!(block_on(curator_queue.put(b"two")).unwrap(), Put::Done);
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
    for_each(&Library::ALL, |library, context, client| {
        let killable_peer = context.killable_peer(library);
        let queue = if library == Library::Kazoo { kazoo_work_queue(&client) } else { curator_work_queue(&client) };
        assert_eq!(block_on(queue.put(b"item")).unwrap(), Put::Done);
        if library == Library::Kazoo {
            assert_eq!(killable_peer.request("locking get /queue"), "item");
        } else {
            killable_peer.request("queue consume /queue /claims");
            assert_eq!(killable_peer.request("queue next /queue"), "item");
        }
        let mut waiting = take(&client, queue);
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
    // kazoo creates the queue, because its parent nodes are persistent. kazoo would not recover if
    // the parent of the claims were deleted with the last claim.
    kazoo.request("locking put /queue item");
    let delivery = block_on(kazoo_work_queue(&proxied_client.client).take()).unwrap();
    let waiting = kazoo.start_request("locking get /queue");
    waiting.assert_waiting();
    proxied_client.cut_off();
    assert_eq!(waiting.answer(), "item");
    block_on(delivery.lost());
}

#[test]
fn our_client_and_curator_respect_each_others_claims() {
    let (context, client) = connected();
    let producer = context.curator();
    let consumer = context.curator();
    let queue = curator_work_queue(&client);
    producer.request("queue open /queue /claims");
    producer.request("queue put /queue one");
    assert_eq!(block_on(queue.put(b"two")).unwrap(), Put::Done);
    let one = block_on(queue.take()).unwrap();
    assert_eq!(item_text(&one), "one");
    consumer.request("queue consume /queue /claims");
    assert_eq!(consumer.request("queue next /queue"), "two");
    assert!(block_on(queue.try_take()).unwrap().is_none());

    // Both items are claimed, so our client has to wait.
    let mut waiting = take(&client, queue.clone());
    waiting.assert_waiting();
    // Curator is still busy with "two", so our client gets the new item.
    assert_eq!(block_on(queue.put(b"three")).unwrap(), Put::Done);
    let three = waiting.finish();
    assert_eq!(item_text(&three), "three");
    // Curator moves a failed item to the end of the queue, and then takes it again.
    consumer.request("queue fail /queue");
    assert_eq!(consumer.request("queue next /queue"), "two");
    consumer.request("queue done /queue");

    assert_eq!(block_on(three.ack()).unwrap(), Settled::Done);
    assert_eq!(block_on(one.ack()).unwrap(), Settled::Done);
    // Wait until Curator has deleted its finished item too.
    while !block_on(queue.is_empty()).unwrap() {}
}

/// Curator checks claims again only when the queue changes.
#[test]
fn curator_takes_returned_items_when_the_next_one_comes() {
    let (context, client) = connected();
    let consumer = context.curator();
    let queue = curator_work_queue(&client);
    // `put_all` stores both parts in one node, so one claim covers both.
    assert_eq!(block_on(queue.put_all(&[b"one", b"two"])).unwrap(), Put::Done);
    let both = block_on(queue.take()).unwrap();
    assert_eq!(both.item().parts(), ["one", "two"]);
    consumer.request("queue consume /queue /claims");
    assert_eq!(block_on(queue.put(b"three")).unwrap(), Put::Done);
    assert_eq!(consumer.request("queue next /queue"), "three", "it has seen that the first is claimed");

    block_on(both.nack()).unwrap();
    consumer.request("queue done /queue");
    for item in ["one", "two"] {
        assert_eq!(consumer.request("queue next /queue"), item);
        consumer.request("queue done /queue");
    }
}

#[test]
fn items_with_ids_are_removed_by_either_side_unless_they_are_worked_on() {
    let (context, client) = connected();
    let curator = context.curator();
    let queue = IdQueue::new(&client, "/queue").unwrap().claims_below("/claims").unwrap();
    curator.request("id open /queue /claims");
    curator.request("id put /queue one first/id");
    assert_eq!(block_on(queue.put("second/id", b"two")).unwrap(), Put::Done);
    curator.request("id put /queue three third");
    assert_eq!(block_on(queue.remove("third")).unwrap(), 1);

    let one = block_on(queue.take()).unwrap();
    assert_eq!(item_text(&one).as_str(), "one");
    assert_eq!(one.item().key(), Some("first_id"));
    // Curator writes slashes as underscores when it puts, but not when it searches.
    assert_eq!(curator.request("id remove /queue first_id"), "0", "it is worked on");
    // The answer is the number of removed items.
    assert_eq!(curator.request("id remove /queue second_id"), "1");
    assert_eq!(block_on(one.ack()).unwrap(), Settled::Done);
    assert!(block_on(queue.is_empty()).unwrap());
}
