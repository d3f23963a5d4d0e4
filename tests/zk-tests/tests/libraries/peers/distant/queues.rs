//! Each item of a shared queue goes to exactly one consumer.

use std::{iter, sync::Mutex, thread, time::SystemTime};

use zk_blocking::{Client, Error, recipes::*};
use zk_tests::program::wait_until;

use super::{ROUNDS, Run, Side, paced_rounds, with_each_side_distant};
use crate::peers::prelude::*;

/// The item that ends a consumer.
const STOP: &str = "stop";

type Producer<'a> = Box<dyn Fn(&str) + Send + 'a>;
type Consumer<'a> = Box<dyn Fn() -> String + Send + 'a>;

/// The other library's queue at `/q`.
#[derive(Clone, Copy)]
enum TheirQueue {
    Kazoo,
    KazooLocking,
    CuratorSimple,
    /// A queue of Curator's `QueueBuilder`. `paths` can add the parent of the claims, and `key` is
    /// the priority, time or id of each item.
    Curator {
        recipe: &'static str,
        paths: &'static str,
        key: &'static str,
    },
}

impl TheirQueue {
    fn library(self) -> Library {
        match self {
            Self::Kazoo | Self::KazooLocking => Library::Kazoo,
            Self::CuratorSimple | Self::Curator { .. } => Library::Curator,
        }
    }

    fn put(self, peer: &Peer, item: &str) {
        match self {
            Self::Kazoo => peer.request(&format!("queue put /q {item}")),
            Self::KazooLocking => peer.request(&format!("locking put /q {item}")),
            Self::CuratorSimple => peer.request(&format!("simple offer /q {item}")),
            Self::Curator { recipe, paths, key } => {
                // Only the first `open` has an effect.
                peer.request(&format!("{recipe} open {paths}"));
                peer.request(&format!("{recipe} put /q {item} {key}"))
            }
        };
    }

    fn take(self, peer: &Peer) -> String {
        match self {
            Self::Kazoo => {
                let mut item = String::new();
                wait_until("kazoo finds an item", || {
                    item = peer.request("queue get /q");
                    !item.is_empty()
                });
                item
            }
            Self::KazooLocking => {
                let item = peer.request("locking get /q");
                assert_eq!(peer.request("locking consume /q"), "yes");
                item
            }
            Self::CuratorSimple => peer.request("simple take /q"),
            Self::Curator { recipe, paths, .. } => {
                peer.request(&format!("{recipe} consume {paths}"));
                let item = peer.request(&format!("{recipe} next /q"));
                // After `done`, Curator would also take the other consumer's `STOP`.
                if item != STOP {
                    peer.request(&format!("{recipe} done /q"));
                }
                item
            }
        }
    }
}

/// Sends items in each direction alone, because a near consumer leaves few to a distant one, and
/// then in both at once. `open`, `put` and `take` use our queue.
fn assert_shares_items<Q: Send>(
    theirs: TheirQueue,
    open: impl Fn(&Client) -> Result<Q, Error>,
    put: fn(&Q, &[u8]) -> Result<(), Error>,
    take: fn(&Q) -> String,
) {
    let producer = |run: &Run, side| -> Producer<'_> {
        if side == Side::Theirs {
            let peer = run.peer();
            return Box::new(move |item| theirs.put(&peer, item));
        }
        let queue = open(&run.client()).unwrap();
        Box::new(move |item| put(&queue, item.as_bytes()).unwrap())
    };
    let consumer = |run: &Run, side| -> Consumer<'_> {
        if side == Side::Theirs {
            let peer = run.peer();
            return Box::new(move || theirs.take(&peer));
        }
        let queue = open(&run.client()).unwrap();
        Box::new(move || take(&queue))
    };
    let to_theirs = (Side::Ours, Side::Theirs);
    let to_ours = (Side::Theirs, Side::Ours);
    for directions in [vec![to_theirs], vec![to_ours], vec![to_theirs, to_ours]] {
        println!("producers and consumers: {directions:?}");
        with_each_side_distant(theirs.library(), |run| {
            // In a container, item names could repeat.
            block_on(ensure_path(&run.context.client(), "/q", None)).unwrap();
            let pairs = directions.iter().map(|&(from, to)| (producer(run, from), consumer(run, to)));
            assert_each_item_is_taken_once(pairs.collect());
        });
    }
}

fn assert_each_item_is_taken_once(pairs: Vec<(Producer<'_>, Consumer<'_>)>) {
    let item_count = pairs.len() * ROUNDS;
    let taken = &Mutex::new(Vec::<usize>::new());
    thread::scope(|scope| {
        for (index, (put, take)) in pairs.into_iter().enumerate() {
            scope.spawn(move || {
                paced_rounds().for_each(|round| put(&(index * ROUNDS + round).to_string()));
                wait_until("all items are taken", || taken.lock().unwrap().len() >= item_count);
                put(STOP);
            });
            scope.spawn(move || {
                for item in iter::repeat_with(take).take_while(|item| item != STOP) {
                    taken.lock().unwrap().push(item.parse().unwrap());
                }
            });
        }
    });
    let mut taken = taken.lock().unwrap();
    taken.sort_unstable();
    assert_eq!(*taken, Vec::from_iter(0..item_count));
}

fn text_of(take: impl Future<Output = Result<Taken, Error>>) -> String {
    block_on(take).unwrap().into_item().data().escape_ascii().to_string()
}

fn acked_text_of(take: impl Future<Output = Result<Delivery, Error>>) -> String {
    let delivery = block_on(take).unwrap();
    let text = delivery.item().data().escape_ascii().to_string();
    block_on(delivery.ack()).unwrap();
    text
}

#[test]
#[ignore = "runs in real time: .ci/nightly distant-peers"]
fn a_queue_delivers_each_item_once() {
    for (theirs, layout) in [
        (TheirQueue::Kazoo, QueueLayout::Kazoo),
        (TheirQueue::CuratorSimple, QueueLayout::Simple),
        (TheirQueue::Curator { recipe: "queue", paths: "/q", key: "" }, QueueLayout::Curator),
    ] {
        assert_shares_items(
            theirs,
            |client| Ok(Queue::new(client, "/q")?.layout(layout)),
            |queue, item| block_on(queue.put(item)),
            |queue| text_of(queue.take()),
        );
    }
}

#[test]
#[ignore = "runs in real time: .ci/nightly distant-peers"]
fn a_priority_queue_delivers_each_item_once() {
    for (theirs, layout) in [
        (TheirQueue::Kazoo, PriorityLayout::Kazoo),
        (TheirQueue::Curator { recipe: "priority", paths: "/q", key: "2" }, PriorityLayout::Curator),
    ] {
        assert_shares_items(
            theirs,
            |client| Ok(PriorityQueue::new(client, "/q")?.layout(layout)),
            |queue, item| block_on(queue.put(1, item)),
            |queue| text_of(queue.take()),
        );
    }
}

#[test]
#[ignore = "runs in real time: .ci/nightly distant-peers"]
fn a_delay_queue_delivers_each_item_once() {
    assert_shares_items(
        TheirQueue::Curator { recipe: "delay", paths: "/q", key: "1" },
        |client| DelayQueue::new(client, "/q", SystemTime::now),
        |queue, item| block_on(queue.put(SystemTime::now(), item)),
        |queue| text_of(queue.take()),
    );
}

#[test]
#[ignore = "runs in real time: .ci/nightly distant-peers"]
fn a_work_queue_delivers_each_item_once_beside_kazoo() {
    assert_shares_items(
        TheirQueue::KazooLocking,
        |client| Ok(WorkQueue::new(client, "/q")?.layout(WorkLayout::Kazoo)),
        |queue, item| block_on(queue.put(item)),
        |queue| acked_text_of(queue.take()),
    );
}

#[test]
#[ignore = "runs in real time: .ci/nightly distant-peers"]
fn a_work_queue_delivers_each_item_once_beside_curator() {
    for (recipe, key, layout) in [("queue", "", WorkLayout::Curator), ("priority", "2", WorkLayout::CuratorPriority)] {
        assert_shares_items(
            TheirQueue::Curator { recipe, paths: "/q /claims", key },
            |client| WorkQueue::new(client, "/q")?.layout(layout).claims_below("/claims"),
            |queue, item| block_on(queue.put(item)),
            |queue| acked_text_of(queue.take()),
        );
    }
}

#[test]
#[ignore = "runs in real time: .ci/nightly distant-peers"]
fn an_id_queue_delivers_each_item_once() {
    assert_shares_items(
        TheirQueue::Curator { recipe: "id", paths: "/q /claims", key: "theirs" },
        |client| IdQueue::new(client, "/q")?.claims_below("/claims"),
        |queue, item| block_on(queue.put("ours", item)),
        |queue| acked_text_of(queue.take()),
    );
}
