//! Conformance scenarios for [`Queue`], [`PriorityQueue`] and [`DelayQueue`], which delete an item
//! when it is taken.
//!
//! If the reply to its delete is lost, a consumer may not know whether it or another consumer took
//! the item. It still gets the item, but `Taken::is_certain` is false.

use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime},
};

use zk_proto::{
    client::ErrorKind,
    code::ErrorCode,
    recipes::{DelayQueue, PriorityLayout, PriorityQueue, Queue, QueueLayout, Taken, WhenFull, delete_recursive},
    record::Acl,
};

use crate::conformance::{
    TestContext, assert_in_doubt, assert_not_applied, child_names, error_code, losing_replies, poll_once,
    wait_for_children, wait_until, with_timeout,
};

const LAYOUTS: [QueueLayout; 4] = [QueueLayout::Native, QueueLayout::Simple, QueueLayout::Kazoo, QueueLayout::Curator];

/// Returns an item's data, and asserts that the take is certain.
fn text(taken: Taken) -> String {
    assert!(taken.is_certain(), "{taken:?}");
    String::from_utf8(taken.into_item().data().to_vec()).unwrap()
}

pub async fn items_are_taken_in_order(context: TestContext) {
    let client = context.client().await;
    for (number, layout) in LAYOUTS.into_iter().enumerate() {
        let queue = Queue::new(&client, &format!("/queues/order-{number}")).unwrap().layout(layout);
        assert_eq!(with_timeout(queue.try_take()).await.unwrap(), None, "the parent node does not exist yet");
        assert_eq!(queue.len().await.unwrap(), 0);
        assert_eq!(queue.peek().await.unwrap(), None);

        for data in ["one", "two", "three"] {
            with_timeout(queue.put(data.as_bytes())).await.unwrap();
        }
        client.create(&format!("{}/stranger", queue.path()), b"not an item").await.unwrap();
        assert_eq!(queue.len().await.unwrap(), 3, "a node with another name is not an item");
        assert_eq!(queue.peek().await.unwrap().expect("it is not empty").data(), "one");

        assert_eq!(text(with_timeout(queue.take()).await.unwrap()), "one");
        assert_eq!(text(with_timeout(queue.try_take()).await.unwrap().expect("there are two left")), "two");
        let limit = Duration::from_secs(30);
        assert_eq!(text(with_timeout(queue.take_timeout(limit)).await.unwrap().expect("there is one left")), "three");
        assert_eq!(with_timeout(queue.try_take()).await.unwrap(), None, "{layout:?}");
    }
}

pub async fn an_item_with_any_data_is_taken(context: TestContext) {
    let client = context.client().await;
    for (number, layout) in LAYOUTS.into_iter().enumerate() {
        let queue = Queue::new(&client, &format!("/queues/data-{number}")).unwrap().layout(layout);
        for data in [&b""[..], b"\xff\x00\x02", &[7; 100_000]] {
            with_timeout(queue.put(data)).await.unwrap();
            assert_eq!(with_timeout(queue.take()).await.unwrap().into_item().data(), data, "{layout:?}");
        }
    }

    // Curator can store several messages, or *parts*, in one item. Its format is a four-byte
    // version, then `01`, a length and the bytes for each part, and `02` as the end marker. Any
    // other data is returned unchanged, as a single part.
    let curator = Queue::new(&client, "/queues/poison").unwrap().layout(QueueLayout::Curator);
    client.create("/queues/poison", b"").await.unwrap();
    let malformed = [
        &b""[..],
        b"\x00\x01\x00\x01",                              // no end marker
        b"\x00\x01\x00\x01\x01\x7f\xff\xff\xffshort\x02", // a length beyond the data
        b"\x00\x01\x00\x01\x01\xff\xff\xff\xff\x02",      // a negative length
        b"\x00\x01\x00\x09\x02",                          // another version
    ];
    for data in malformed {
        client.create("/queues/poison/queue-", data).sequential().await.unwrap();
        let item = with_timeout(curator.take()).await.unwrap().into_item();
        assert_eq!(item.data(), data);
        assert_eq!(item.parts().len(), 1);
    }

    // An item with a child cannot be deleted, and so cannot be taken.
    let first = client.create("/queues/poison/queue-", b"").sequential().await.unwrap().0;
    client.create(&format!("{first}/child"), b"").await.unwrap();
    assert_eq!(
        error_code(with_timeout(curator.take()).await),
        ErrorCode::NotEmpty,
        "taking an item that has a child must fail"
    );
    client.delete(&format!("{first}/child")).await.unwrap();
    assert_eq!(with_timeout(curator.take()).await.unwrap().into_item().path(), first);
}

/// While a consumer's session expires, the queue may be recreated and an item's name reused. So a
/// take must not rely on what it read in the old session.
pub async fn an_item_read_in_one_session_is_not_taken_in_the_next(context: TestContext) {
    let line = context.line();
    let client = context.connect(&line.through).await;
    let other = context.client().await;
    for (number, layout) in LAYOUTS.into_iter().enumerate() {
        // `try_take` lists the items, reads one, and deletes it. Polling it by hand stops it after
        // the first or the second of these requests. Then its session expires.
        for requests_before_expiry in [1, 2] {
            let path = format!("/queues/next-{number}-{requests_before_expiry}");
            let [ours, theirs] = [&client, &other].map(|client| Queue::new(client, &path).unwrap().layout(layout));
            with_timeout(theirs.put(b"one")).await.unwrap();
            let mut taking = pin!(ours.try_take());
            for _ in 0..requests_before_expiry {
                assert!(poll_once(taking.as_mut()).is_pending());
                // Replies arrive in order, so this waits for the reply to `taking`'s request.
                with_timeout(client.exists(&path)).await.unwrap();
            }

            let session = client.session();
            line.expire(&client).await;
            assert_eq!(text(with_timeout(theirs.take()).await.unwrap()), "one");
            // Resets the sequence numbers, so that "two" can get the name that "one" had.
            with_timeout(delete_recursive(&other, &path)).await.unwrap();
            with_timeout(theirs.put(b"two")).await.unwrap();
            line.mend();
            wait_until(|| client.session().is_some_and(|now| Some(now) != session)).await;

            // The paused take must read the item again. It must not delete "two" and return "one".
            assert_eq!(text(with_timeout(taking).await.unwrap().expect("there is one")), "two", "{layout:?}");
            assert_eq!(with_timeout(theirs.try_take()).await.unwrap(), None, "{layout:?}");
        }
    }
}

pub async fn a_full_queue_refuses_items_or_delays_them(context: TestContext) {
    let client = context.client().await;
    let queue = Queue::new(&client, "/queues/full").unwrap();
    client.create("/queues/full/stranger", b"").parents().await.unwrap();
    assert!(queue.is_empty().await.unwrap());
    let refusing = queue.clone().limit(2, WhenFull::Refuse);
    for _ in 0..2 {
        refusing.put(b"in").await.unwrap();
    }
    assert_not_applied(refusing.put(b"out").await, ErrorKind::QueueFull);
    let waiting = context.spawn({
        let queue = queue.clone().limit(2, WhenFull::Wait);
        async move { queue.put(b"in the end").await.unwrap() }
    });

    assert_eq!(text(queue.take().await.unwrap()), "in");

    with_timeout(waiting).await;
    assert_eq!(queue.len().await.unwrap(), 2);
}

pub async fn urgent_items_overtake_and_equal_ones_keep_their_order(context: TestContext) {
    let client = context.client().await;
    for (number, layout) in
        [PriorityLayout::Native, PriorityLayout::Curator, PriorityLayout::Kazoo].into_iter().enumerate()
    {
        let queue = PriorityQueue::new(&client, &format!("/queues/urgent-{number}")).unwrap().layout(layout);
        // A lower number is more urgent.
        for (priority, data) in [(7, "c"), (5, "a"), (5, "b")] {
            queue.put(priority, data.as_bytes()).await.unwrap();
        }
        let first = queue.take().await.unwrap().into_item();
        assert_eq!(first.data(), "a");
        assert_eq!(first.priority(), Some(5));
        queue.put(0, b"fire").await.unwrap();
        for expected in ["fire", "b", "c"] {
            assert_eq!(text(queue.take().await.unwrap()), expected, "{layout:?}");
        }
    }
}

pub async fn delayed_items_are_taken_when_due_and_earlier_ones_shorten_the_wait(context: TestContext) {
    let client = context.client().await;
    let now = Arc::new(AtomicU64::new(1_000));
    let at = |millis| SystemTime::UNIX_EPOCH + Duration::from_millis(millis);
    let clock = now.clone();
    let queue = DelayQueue::new(&client, "/queues/delay", move || at(clock.load(Ordering::Relaxed))).unwrap();
    queue.put(at(3_600_000), b"in an hour").await.unwrap();
    // The name contains the due time in milliseconds: 3,600,000 is 0x36EE80.
    assert_eq!(child_names(&client, "/queues/delay").await, ["queue-|0036EE80|0000000000"]);
    assert_eq!(queue.try_take().await.unwrap(), None);
    assert_eq!(queue.peek().await.unwrap().expect("it is there").data(), "in an hour");

    let waiting = context.spawn({
        let queue = queue.clone();
        async move { queue.take().await.unwrap() }
    });
    // This item is due in 20 ms, so the consumer must not sleep for the whole hour.
    queue.put(at(1_020), b"at once").await.unwrap();
    now.store(1_020, Ordering::Relaxed);
    assert_eq!(text(with_timeout(waiting).await), "at once");

    now.store(3_600_000, Ordering::Relaxed);
    assert_eq!(text(with_timeout(queue.take()).await.unwrap()), "in an hour");
}

pub async fn numbers_of_existing_entries_are_skipped(context: TestContext) {
    let client = context.client().await;
    client.create("/numbered", b"").await.unwrap();
    // Imitates two items, in Curator's format, that were restored into a recreated queue. These two
    // creates raise the parent's counter to 2, so the next sequential names are already taken.
    for path in ["/numbered/queue-0000000002", "/numbered/queue-0000000003"] {
        client.create(path, b"\0\x01\0\x01\x01\0\0\0\x03old\x02").await.unwrap();
    }
    let queue = Queue::new(&client, "/numbered").unwrap().layout(QueueLayout::Curator);

    with_timeout(queue.put(b"new")).await.unwrap();
    with_timeout(queue.put(b"newer")).await.unwrap();

    let left = child_names(&client, "/numbered").await;
    assert_eq!(left.len(), 4, "{left:?}");
    for expected in ["old", "old", "new", "newer"] {
        assert_eq!(text(with_timeout(queue.take()).await.unwrap()), expected);
    }
}

pub async fn whichever_reply_is_lost_an_item_is_put_once_and_taken_once(context: TestContext) {
    let witness = context.client().await;
    losing_replies(&context, async |client, path, lost_write| {
        let path = format!("{path}/queue");
        // The result is the same in every layout. Vary it from run to run, to cover them all.
        let layout = LAYOUTS[lost_write % LAYOUTS.len()];
        let queue = Queue::new(&client, &path).unwrap().layout(layout).exact();
        for data in ["one", "two"] {
            with_timeout(queue.put(data.as_bytes())).await.unwrap();
        }
        assert_eq!(Queue::new(&witness, &path).unwrap().layout(layout).len().await.unwrap(), 2);
        for data in ["one", "two"] {
            assert_eq!(text(with_timeout(queue.take()).await.unwrap()), data);
        }
        assert_eq!(with_timeout(queue.try_take()).await.unwrap(), None);
        // An `exact` queue writes receipt nodes, to learn the outcome after a lost reply. It
        // deletes them in the background.
        let receipts = format!("{path}-receipts");
        wait_for_children(&witness, &receipts, 0).await;
    })
    .await;
}

pub async fn whichever_reply_is_lost_an_unknown_outcome_is_reported_as_unknown(context: TestContext) {
    struct Case {
        layout: QueueLayout,
        is_put_certain: bool,
        is_take_certain: bool,
    }
    losing_replies(&context, async |client, path, lost_write| {
        // The queue's node exists, so the put and the take are the only writes.
        let case = match lost_write {
            // The put's reply is lost. Names in this layout have no GUID, so the client cannot
            // recognize its item.
            0 => Case { layout: QueueLayout::Simple, is_put_certain: false, is_take_certain: true },
            // The take's reply is lost. The client cannot tell which consumer deleted the item.
            1 => Case { layout: QueueLayout::Native, is_put_certain: true, is_take_certain: false },
            // No reply is lost.
            _ => Case { layout: QueueLayout::Simple, is_put_certain: true, is_take_certain: true },
        };
        let queue = Queue::new(&client, &path).unwrap().layout(case.layout);
        let put = with_timeout(queue.put(b"data")).await;
        if case.is_put_certain {
            put.unwrap();
        } else {
            assert_in_doubt(&put.unwrap_err());
        }
        let taken = with_timeout(queue.take()).await.unwrap();
        assert_eq!(taken.is_certain(), case.is_take_certain);
        assert_eq!(taken.into_item().data(), "data");
        assert_eq!(queue.len().await.unwrap(), 0);
    })
    .await;
}

/// After a lost reply, the native layout finds its item by the GUID in its name. The simple layout
/// has no GUID, so with `put_again` it puts the item a second time.
pub async fn an_item_in_doubt_is_found_by_its_name_or_put_again_on_request(context: TestContext) {
    losing_replies(&context, async |client, path, lost_write| {
        let native = Queue::new(&client, &path).unwrap();
        with_timeout(native.put(b"native")).await.unwrap();
        assert_eq!(native.len().await.unwrap(), 1, "the item must not be duplicated");
        let simple = native.layout(QueueLayout::Simple).put_again();
        with_timeout(simple.put(b"simple")).await.unwrap();
        // Write 1 is the put of `simple`, so losing its reply duplicates that item. The native item
        // is not counted, because its name does not match the simple layout.
        assert_eq!(simple.len().await.unwrap(), if lost_write == 1 { 2 } else { 1 });
    })
    .await;
}

pub async fn the_access_control_list_applies_to_entries_and_created_parents(context: TestContext) {
    let client = context.client().await;
    let acl = Acl::read_only();
    let queue = Queue::new(&client, "/queue-with-acl").unwrap().acl(&acl);
    // The put creates the queue's node with the read-only ACL, which then forbids adding the item.
    assert_not_applied(queue.put(b"refused").await, ErrorKind::Server(ErrorCode::NoAuth));
    assert_eq!(client.get_acl("/queue-with-acl").await.unwrap().0, acl);

    // A parent that exists keeps its open ACL, so it accepts an entry.
    client.create("/open", b"").await.unwrap();
    let queue = Queue::new(&client, "/open").unwrap().acl(&acl);
    queue.put(b"accepted").await.unwrap();
    let entries = child_names(&client, "/open").await;
    assert_eq!(entries.len(), 1);
    assert_eq!(client.get_acl(&format!("/open/{}", entries[0])).await.unwrap().0, acl);
}
