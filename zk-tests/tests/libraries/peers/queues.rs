//! Queues: Curator's `SimpleDistributedQueue`, `DistributedQueue` and its variants; kazoo's
//! `Queue`.

mod work;

use std::time::{Duration, SystemTime};

use zk_blocking::recipes::{DelayQueue, PriorityLayout, PriorityQueue, Put, Queue, QueueLayout, Taken};

use crate::peers::support::{
    context::TestContext,
    polled_future::{PolledFuture, block_on},
};

/// Returns the text of what was taken.
#[track_caller]
fn text(taken: Taken) -> String {
    assert!(taken.is_certain(), "{taken:?}");
    String::from_utf8(taken.into_item().data().to_vec()).unwrap()
}

#[test]
fn a_simple_queue_is_filled_and_emptied_by_either_side() {
    let context = TestContext::new();
    let client = context.client();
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
    let own = queue.clone();
    let mut waiting = PolledFuture::new(&client, async move { own.take().await.unwrap() });
    waiting.assert_waiting();
    curator.request("simple offer /queue six");
    assert_eq!(text(waiting.finish()), "six");
}

#[test]
fn each_item_is_taken_by_one_of_many() {
    const ITEMS: usize = 60;
    let context = TestContext::new();
    let client = context.client();
    let (one, two) = (context.curator(), context.curator());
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
    taken.extend(theirs.into_iter().map(|theirs| theirs.answer()).filter(|item| !item.is_empty()));
    let mut taken: Vec<usize> = taken.iter().map(|item| item.parse().unwrap()).collect();
    taken.sort_unstable();
    assert_eq!(taken, (0..ITEMS).collect::<Vec<_>>());
}

#[test]
fn kazoos_queue_is_filled_and_emptied_by_either_side() {
    let context = TestContext::new();
    let client = context.client();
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
    assert_eq!((first.data().as_ref(), first.priority()), (&b"urgent"[..], Some(5)));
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
    let context = TestContext::new();
    let client = context.client();
    let (putter, taker) = (context.curator(), context.curator());
    let queue = Queue::new(&client, "/queue").unwrap().layout(QueueLayout::Curator);
    putter.request("queue open /queue");
    putter.request("queue put /queue one");
    assert_eq!(block_on(queue.put(b"two")).unwrap(), Put::Done);
    assert_eq!(text(block_on(queue.take()).unwrap()), "one");
    taker.request("queue consume /queue");
    assert_eq!(taker.request("queue next /queue"), "two");
    taker.request("queue done /queue");

    assert_eq!(block_on(queue.put(b"three")).unwrap(), Put::Done);
    assert_eq!(taker.request("queue next /queue"), "three");
    // The consumer works on that item, and takes no other meanwhile.
    putter.request("queue put /queue four");
    assert_eq!(text(block_on(queue.take()).unwrap()), "four");
    taker.request("queue done /queue");
}

#[test]
fn curators_priorities_order_items_for_either_side() {
    let context = TestContext::new();
    let client = context.client();
    let (putter, taker) = (context.curator(), context.curator());
    let queue = PriorityQueue::new(&client, "/queue").unwrap().layout(PriorityLayout::Curator);
    putter.request("priority open /queue");
    for (priority, by_ours) in [(5, true), (-1, false), (i32::MIN, true), (1000, false), (0, true), (-300, true)] {
        match by_ours {
            true => assert_eq!(block_on(queue.put(priority, priority.to_string().as_bytes())).unwrap(), Put::Done),
            false => _ = putter.request(&format!("priority put /queue {priority} {priority}")),
        }
    }
    for priority in [i32::MIN, -300, -1] {
        let item = block_on(queue.take()).unwrap().into_item();
        assert_eq!((item.data(), item.priority()), (priority.to_string().into(), Some(priority)));
    }
    taker.request("priority consume /queue");
    for priority in ["0", "5", "1000"] {
        assert_eq!(taker.request("priority next /queue"), priority);
        taker.request("priority done /queue");
    }
}

#[test]
fn items_are_delayed_for_either_side() {
    let context = TestContext::new();
    let client = context.client();
    let (putter, taker) = (context.curator(), context.curator());
    let now = SystemTime::now();
    let millis = |time: SystemTime| time.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_millis();
    let (past, soon_due, late) =
        (now - Duration::from_secs(9), now + Duration::from_millis(300), now + Duration::from_secs(3_600));
    let queue = DelayQueue::new(&client, "/queue", SystemTime::now).unwrap();
    putter.request("delay open /queue");
    putter.request(&format!("delay put /queue late {}", millis(late)));
    assert!(block_on(queue.try_take()).unwrap().is_none());
    putter.request(&format!("delay put /queue soon {}", millis(soon_due)));
    assert_eq!(text(block_on(queue.take()).unwrap()), "soon");
    assert!(SystemTime::now() >= soon_due - Duration::from_millis(1));
    putter.request(&format!("delay put /queue past {}", millis(past)));
    assert_eq!(text(block_on(queue.take()).unwrap()), "past");

    let due = SystemTime::now() + Duration::from_millis(300);
    assert_eq!(block_on(queue.put(due, b"ours")).unwrap(), Put::Done);
    taker.request("delay consume /queue");
    assert_eq!(taker.request("delay next /queue"), "ours");
    assert!(SystemTime::now() >= due - Duration::from_millis(1));
    taker.request("delay done /queue");
}
