//! Queues: Curator's `SimpleDistributedQueue`, `DistributedQueue` and its variants without a lock
//! path, and kazoo's `Queue`.
//!
//! A peer answers with an empty text if there is no item. For Curator, `open` starts a queue that
//! only produces, `consume` starts a consumer, `next` returns the item that the consumer is working
//! on, and `done` ends that work.

use std::time::{Duration, SystemTime};

use zk_blocking::recipes::{DelayQueue, PriorityLayout, PriorityQueue, Queue, QueueLayout, Taken};

use super::prelude::*;

/// Returns the text of a taken item. A lost reply can leave it uncertain which client has taken an
/// item, but these tests lose no replies.
#[track_caller]
fn text(taken: Taken) -> String {
    assert!(taken.is_certain(), "{taken:?}");
    String::from_utf8(taken.into_item().data().to_vec()).unwrap()
}

#[test]
fn a_simple_queue_is_filled_and_emptied_by_either_side() {
    let (context, client) = context_and_client();
    let curator = context.curator();
    let queue = Queue::new(&client, "/queue").unwrap().layout(QueueLayout::Simple);
    block_on(queue.put(b"one")).unwrap();
    curator.request("simple offer /queue two");
    block_on(queue.put(b"three")).unwrap();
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
    block_on(queue.put(b"five")).unwrap();
    assert_eq!(waiting.answer(), "five");
    let our_consumer = queue.clone();
    let mut waiting = PolledFuture::new(&client, async move { our_consumer.take().await.unwrap() });
    waiting.assert_waiting();
    curator.request("simple offer /queue six");
    assert_eq!(text(waiting.finish()), "six");
}

#[test]
fn competing_consumers_take_each_item_exactly_once() {
    const ITEMS: usize = 60;
    let (context, client) = context_and_client();
    let first_peer = context.curator();
    let second_peer = context.curator();
    let queue = Queue::new(&client, "/queue").unwrap().layout(QueueLayout::Simple);
    for item in 0..ITEMS {
        block_on(queue.put(item.to_string().as_bytes())).unwrap();
    }
    // Each of the three consumers polls often enough to empty the queue alone.
    let theirs: Vec<_> = (0..ITEMS)
        .flat_map(|_| [first_peer.start_request("simple poll /queue"), second_peer.start_request("simple poll /queue")])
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
    let (context, client) = context_and_client();
    let kazoo = context.kazoo();
    let queue = Queue::new(&client, "/queue").unwrap().layout(QueueLayout::Kazoo);
    let priority_queue = PriorityQueue::new(&client, "/queue").unwrap().layout(PriorityLayout::Kazoo);
    // Lower numbers are taken first. `one` and `two` get kazoo's default priority of 100, so they
    // come after the items with the priorities 0, 5 and 6.
    block_on(queue.put(b"one")).unwrap();
    kazoo.request("queue put /queue two");
    kazoo.request("queue put /queue urgent 5");
    block_on(priority_queue.put(6, b"less urgent")).unwrap();
    block_on(priority_queue.put(0, b"fire")).unwrap();
    assert_eq!(kazoo.request("queue length /queue"), "5");

    assert_eq!(kazoo.request("queue get /queue"), "fire");
    let first = block_on(priority_queue.take()).unwrap().into_item();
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
    let (context, client) = context_and_client();
    let producer = context.curator();
    let consumer = context.curator();
    let queue = Queue::new(&client, "/queue").unwrap().layout(QueueLayout::Curator);
    producer.request("queue open /queue");
    producer.request("queue put /queue one");
    block_on(queue.put(b"two")).unwrap();
    assert_eq!(text(block_on(queue.take()).unwrap()), "one");
    consumer.request("queue consume /queue");
    assert_eq!(consumer.request("queue next /queue"), "two");
    consumer.request("queue done /queue");

    block_on(queue.put(b"three")).unwrap();
    assert_eq!(consumer.request("queue next /queue"), "three");
    // The consumer works on that item, and takes no other meanwhile.
    producer.request("queue put /queue four");
    assert_eq!(text(block_on(queue.take()).unwrap()), "four");
    consumer.request("queue done /queue");
}

#[test]
fn curators_priorities_order_items_for_either_side() {
    let (context, client) = context_and_client();
    let producer = context.curator();
    let consumer = context.curator();
    let queue = PriorityQueue::new(&client, "/queue").unwrap().layout(PriorityLayout::Curator);
    producer.request("priority open /queue");
    let put_by_our_client = |priority: i32| {
        block_on(queue.put(priority, priority.to_string().as_bytes())).unwrap();
    };
    // The arguments are the item's text and its priority.
    let put_by_curator = |priority: i32| producer.request(&format!("priority put /queue {priority} {priority}"));
    put_by_our_client(5);
    put_by_curator(-1);
    put_by_our_client(i32::MIN);
    put_by_curator(1000);
    put_by_our_client(0);
    put_by_our_client(-300);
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
    let (context, client) = context_and_client();
    let producer = context.curator();
    let consumer = context.curator();
    let now = SystemTime::now();
    let millis = |time: SystemTime| time.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis();
    let past = now - Duration::from_secs(9);
    let soon_due = now + Duration::from_millis(300);
    let late = now + Duration::from_hours(1);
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
    block_on(queue.put(due, b"ours")).unwrap();
    consumer.request("delay consume /queue");
    assert_eq!(consumer.request("delay next /queue"), "ours");
    assert!(SystemTime::now() >= due - Duration::from_millis(1));
    consumer.request("delay done /queue");
}
