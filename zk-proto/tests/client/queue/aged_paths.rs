//! Queues across the end of a sequence counter, after which the names of entries can repeat.

use std::{
    cell::{Cell, RefCell},
    convert::identity,
    future::poll_fn,
    pin::pin,
    task::Poll,
};

use futures_util::future::join_all;

use crate::{
    prelude::*,
    support::aged_paths::{
        NUMBERS_LEFT, assert_exhausted, assert_too_high, create_with_numbers_left, one_slow_and_two_fast_clients,
        run_on_keeper, use_up_numbers,
    },
};

const ITEMS: u8 = 60;

/// The name of each new entry in the simple layout, once the counter is exhausted.
const LAST_ENTRY: &str = "/q/qn-2147483647";

/// Lets one client `put` items while three others `take` them, and checks that each item arrives
/// exactly once. `parent` is the parent of the entries.
fn assert_each_item_arrives_once<Q>(
    case: &str,
    parent: &'static str,
    queue: impl Fn(&Client) -> Q,
    put: impl AsyncFn(&Q, u8) -> Result<(), Error>,
    take: impl AsyncFn(&Q) -> Option<u8>,
) {
    run(async |env| {
        create_with_numbers_left(&env, parent, NUMBERS_LEFT).await;
        let consumers = one_slow_and_two_fast_clients(&env).await;
        let is_all_put = Cell::new(false);
        let taken = RefCell::new(Vec::new());
        let produce = async {
            let queue = queue(&env.other_client);
            for item in 0..ITEMS {
                loop {
                    env.sleep_ms(1).await;
                    match put(&queue, item).await {
                        Ok(()) => break,
                        // The previous item still has the name.
                        Err(error) if error.code() == Some(ErrorCode::NodeExists) => {}
                        other => panic!("{case}: {other:?}"),
                    }
                }
            }
            is_all_put.set(true);
        };
        let consume = async |client: &Client| {
            let queue = queue(client);
            loop {
                match take(&queue).await {
                    Some(item) => taken.borrow_mut().push(item),
                    None if is_all_put.get() => return,
                    None => {}
                }
                env.sleep_ms(7).await;
            }
        };

        zip(produce, join_all(consumers.iter().map(consume))).await;

        let mut taken = taken.take();
        taken.sort_unstable();
        assert_eq!(taken, Vec::from_iter(0..ITEMS), "{case}");
        assert_exhausted(&env, parent).await;
    });
}

fn certain_item(taken: Result<Option<Taken>, Error>) -> Option<u8> {
    let taken = taken.unwrap()?;
    assert!(taken.is_certain());
    Some(taken.into_item().data()[0])
}

async fn acknowledged_item(delivery: Result<Option<Delivery>, Error>) -> Option<u8> {
    let delivery = delivery.unwrap()?;
    let item = delivery.item().data()[0];
    delivery.ack().await.unwrap();
    Some(item)
}

#[test]
fn a_queue_delivers_each_item_once() {
    type Configure = fn(Queue) -> Queue;
    let settings: [(&str, Configure); 4] = [
        ("default", |queue| queue),
        ("exact", Queue::exact),
        ("in turn", Queue::in_turn),
        ("cached list", |queue| queue.keep_list_above(0)),
    ];
    for layout in [QueueLayout::Native, QueueLayout::Simple, QueueLayout::Kazoo, QueueLayout::Curator] {
        for (setting, configure) in settings {
            assert_each_item_arrives_once(
                &format!("{layout:?}, {setting}"),
                "/q",
                |client| configure(Queue::new(client, "/q").unwrap().layout(layout)),
                async |queue, item| queue.put(&[item]).await,
                async |queue| certain_item(queue.take_timeout(SECOND).await),
            );
        }
    }
}

#[test]
fn a_delay_queue_delivers_each_item_once_even_if_the_due_times_are_equal() {
    assert_each_item_arrives_once(
        "delay",
        "/q",
        |client| DelayQueue::new(client, "/q", || SystemTime::UNIX_EPOCH).unwrap(),
        async |queue, item| queue.put(SystemTime::UNIX_EPOCH, &[item]).await,
        async |queue| certain_item(queue.take_timeout(SECOND).await),
    );
}

/// A take guards against a repeated name by writing the queue's node. A UUID makes that needless.
#[test]
fn a_take_writes_the_queues_node_only_if_the_name_can_repeat() {
    for (layout, is_exhausted, writes) in
        [(QueueLayout::Simple, false, 0), (QueueLayout::Simple, true, 1), (QueueLayout::Native, true, 0)]
    {
        run(async |env| {
            create_with_numbers_left(&env, "/q", if is_exhausted { 0 } else { NUMBERS_LEFT }).await;
            let queue = Queue::new(&env.client, "/q").unwrap().layout(layout);
            assert_eq!(queue.put(&[7]).await, Ok(()));
            let version = async || env.other_client.get_data("/q").await.unwrap().1.version;
            let before = version().await;

            assert_eq!(certain_item(queue.try_take().await), Some(7));

            assert_eq!(version().await - before, writes, "{layout:?}, exhausted: {is_exhausted}");
        });
    }
}

#[test]
fn a_priority_queue_delivers_each_item_once() {
    for layout in [PriorityLayout::Native, PriorityLayout::Curator, PriorityLayout::Kazoo] {
        assert_each_item_arrives_once(
            &format!("{layout:?}"),
            "/q",
            |client| PriorityQueue::new(client, "/q").unwrap().layout(layout),
            async |queue, item| queue.put((item % 2).into(), &[item]).await,
            async |queue| certain_item(queue.try_take().await),
        );
    }
}

#[test]
fn a_delay_queue_delivers_each_item_with_its_own_due_time_once() {
    let time = |millis: u8| SystemTime::UNIX_EPOCH + Duration::from_millis(millis.into());
    assert_each_item_arrives_once(
        "delay",
        "/q",
        |client| DelayQueue::new(client, "/q", move || time(ITEMS)).unwrap(),
        async |queue, item| queue.put(time(item), &[item]).await,
        async |queue| certain_item(queue.take_timeout(SECOND).await),
    );
}

#[test]
fn a_work_queue_delivers_each_item_once() {
    let layouts = [
        (WorkLayout::Native, "/q/entries"),
        (WorkLayout::Kazoo, "/q/entries"),
        (WorkLayout::Curator, "/q"),
        (WorkLayout::CuratorPriority, "/q"),
    ];
    for (layout, parent) in layouts {
        for counts_claims in [false, true] {
            let queue = |client: &Client| {
                let queue = WorkQueue::new(client, "/q").unwrap().layout(layout);
                if counts_claims { queue.divert_after(8) } else { queue }
            };
            assert_each_item_arrives_once(
                &format!("{layout:?}, counts claims: {counts_claims}"),
                parent,
                queue,
                async |queue, item| queue.put(&[item]).await,
                async |queue| acknowledged_item(queue.try_take().await).await,
            );
        }
    }
}

#[test]
fn an_id_queue_delivers_each_item_once() {
    for counts_claims in [false, true] {
        let queue = |client: &Client| {
            let queue = IdQueue::new(client, "/q").unwrap();
            if counts_claims { queue.divert_after(8) } else { queue }
        };
        assert_each_item_arrives_once(
            &format!("counts claims: {counts_claims}"),
            "/q",
            queue,
            async |queue, item| queue.put("id", &[item]).await,
            async |queue| acknowledged_item(queue.try_take().await).await,
        );
    }
}

#[test]
fn a_second_put_collides_in_the_simple_layout_but_not_in_the_native_one() {
    run(async |env| {
        create_with_numbers_left(&env, "/q", 0).await;
        let native = Queue::new(&env.client, "/q").unwrap();
        let simple = native.clone().layout(QueueLayout::Simple);
        simple.put(b"simple").await.unwrap();
        native.put(b"native").await.unwrap();

        let error = simple.put(b"refused").await.unwrap_err();
        native.put(b"native").await.unwrap();

        assert_eq!(*error.kind(), ErrorKind::Server(ErrorCode::NodeExists));
        assert!(error.is_certainly_not_applied());
        for (queue, data) in [(&simple, "simple"), (&native, "native"), (&native, "native")] {
            assert_eq!(queue.take().await.unwrap().into_item().data(), data);
        }
    });
}

/// Returns a queue of the first client, with one item that has the number `i32::MAX - left`.
async fn simple_queue_with_one_item(env: &TestEnv, left: i32) -> Queue {
    create_with_numbers_left(env, "/q", left).await;
    env.other_client.create("/q/qn-", b"item").sequential().await.unwrap();
    Queue::new(&env.client, "/q").unwrap().layout(QueueLayout::Simple)
}

#[test]
fn only_a_take_of_the_last_number_rewrites_the_queues_node() {
    let cases = [
        (1, &[OpCode::GetAcl, OpCode::GetData, OpCode::GetData, OpCode::Delete][..], 1),
        (0, &[OpCode::GetData, OpCode::GetAcl, OpCode::GetData, OpCode::GetData, OpCode::Multi], 2),
    ];
    for (left, after_listing, version) in cases {
        run(async |env| {
            let queue = simple_queue_with_one_item(&env, left).await;
            env.other_client.set_data("/q", b"description").await.unwrap();

            assert!(queue.try_take().await.unwrap().is_some());

            let ops: Vec<_> = env.requests().iter().skip(1).map(|request| request.op).collect();
            assert_eq!(ops, after_listing);
            let (data, stat) = env.other_client.get_data("/q").await.unwrap();
            assert_eq!((&data[..], stat.version), (&b"description"[..], version));
        });
    }
}

#[test]
fn a_take_without_the_write_permission_fails_and_leaves_the_item() {
    run(async |env| {
        let queue = simple_queue_with_one_item(&env, 0).await;
        let acl = [Acl::anyone(Perms::READ | Perms::CREATE | Perms::DELETE)];
        env.other_client.set_acl("/q", &acl).await.unwrap();

        for queue in [queue.clone(), queue.exact()] {
            assert_eq!(queue.take().await.unwrap_err().code(), Some(ErrorCode::NoAuth));
            assert_eq!(env.data(LAST_ENTRY).unwrap(), "item");
        }
    });
}

#[test]
fn a_take_whose_delete_is_lost_is_certain_only_if_it_can_know() {
    let cases = [
        (Lost::Request, false, true),
        (Lost::Reply, false, false),
        (Lost::Request, true, true),
        (Lost::Reply, true, true),
        (Lost::RequestHeldByStall, true, true),
    ];
    for (loss, is_exact, is_certain) in cases {
        run(async |env| {
            let queue = simple_queue_with_one_item(&env, 0).await;
            let queue = if is_exact { queue.exact() } else { queue };
            env.disconnect_at_next(OpCode::Multi, loss);

            let taken = queue.take().await.unwrap();

            assert_eq!(taken.is_certain(), is_certain, "{loss:?}, exact: {is_exact}");
            assert_eq!(env.data(LAST_ENTRY), None);
        });
    }
}

#[test]
fn a_late_delete_spares_the_next_item_of_the_same_name() {
    run(async |env| {
        let queue = simple_queue_with_one_item(&env, 0).await;
        let theirs = Queue::new(&env.other_client, "/q").unwrap().layout(QueueLayout::Simple);
        env.disconnect_at_next(OpCode::Multi, Lost::RequestHeldByStall);
        assert!(!queue.take().await.unwrap().is_certain());
        assert_eq!(theirs.take().await.unwrap().into_item().data(), "item");
        theirs.put(b"next").await.unwrap();

        let now = env.now();
        env.server().end_stall(now);

        env.wait_for_retries().await;
        assert_eq!(env.data(LAST_ENTRY).unwrap(), "next");
    });
}

#[test]
fn a_cancelled_take_puts_its_item_back_although_the_next_item_has_its_name() {
    run(async |env| {
        let queue = simple_queue_with_one_item(&env, 0).await.exact();
        let theirs = Queue::new(&env.other_client, "/q").unwrap().layout(QueueLayout::Simple);
        let mut take = Box::pin(queue.take());
        while env.data(LAST_ENTRY).is_some() {
            assert!(poll_once(&mut take).await.is_none());
            env.sleep_ms(1).await;
        }
        theirs.put(b"next").await.unwrap();

        drop(take);

        env.wait_for_retries().await;
        let mut items = Vec::new();
        while let Some(taken) = theirs.try_take().await.unwrap() {
            items.push(taken.into_item().data());
        }
        items.sort();
        assert_eq!(items, ["item", "next"]);
    });
}

#[test]
fn a_put_fails_with_the_remedy_and_leaves_no_entry() {
    for layout in [QueueLayout::Native, QueueLayout::Simple, QueueLayout::Kazoo, QueueLayout::Curator] {
        for configure in [identity, Queue::exact, Queue::put_again] {
            run_on_keeper(async |env| {
                let queue = configure(Queue::new(&env.client, "/q").unwrap().layout(layout));
                ensure_path(&env.client, "/q-receipts", None).await.unwrap();
                create_with_numbers_left(&env, "/q", 0).await;
                assert_eq!(queue.put(b"last").await, Ok(()));

                let error = queue.put(b"too high").await.unwrap_err();

                let expected = "sequence numbers below \"/q\" have passed 2147483647, and cannot be ordered; to \
                                restart them, delete that node while it is empty and idle";
                assert_eq!(error.to_string(), format!("Queue::put \"/q\": {expected}"));
                assert!(!error.is_transient());
                assert_eq!(queue.peek().await.unwrap().unwrap().data(), "last");
                _ = queue.take().await.unwrap();
                env.client.delete("/q").await.unwrap();
                assert_eq!(queue.put(b"first").await, Ok(()));
            });
        }
    }
}

#[test]
fn a_put_of_several_items_across_the_limit_puts_none() {
    run_on_keeper(async |env| {
        create_with_numbers_left(&env, "/q/entries", 0).await;

        let put = WorkQueue::new(&env.client, "/q").unwrap().put_all(&[b"last", b"too high"]).await;

        assert_too_high(&put.unwrap_err(), "/q/entries");
        assert_eq!(env.children("/q/entries"), [""; 0]);
    });
}

#[test]
fn a_put_that_finds_its_entry_after_a_lost_reply_fails_too() {
    for configure in [identity, Queue::exact, Queue::put_again] {
        run_on_keeper(async |env| {
            ensure_path(&env.client, "/q-receipts", None).await.unwrap();
            use_up_numbers(&env, "/q").await;
            let mut fault = Some(Fault::Disconnect(Lost::Reply));
            env.set_fault_filter(move |_, request| {
                fault.take_if(|_| matches!(request.op, OpCode::Create | OpCode::Create2 | OpCode::Multi))
            });

            let put = configure(Queue::new(&env.client, "/q").unwrap()).put(b"item").await;

            assert!(env.has_lost_connection());
            assert_too_high(&put.unwrap_err(), "/q");
            assert_eq!(env.children("/q"), [""; 0]);
        });
    }
}

#[test]
fn a_put_that_may_not_delete_its_entry_still_names_the_remedy() {
    run_on_keeper(async |env| {
        use_up_numbers(&env, "/q").await;
        env.refuse_all(&[OpCode::Delete], ErrorCode::NoAuth);

        let error = Queue::new(&env.client, "/q").unwrap().put(b"item").await.unwrap_err();

        assert_too_high(&error, "/q");
        assert_eq!(env.children("/q").len(), 1);
        assert!(!error.is_certainly_not_applied());
    });
}

#[test]
fn a_requeued_or_diverted_item_keeps_its_place() {
    for parent in ["/q/entries", "/q-dead/entries"] {
        run_on_keeper(async |env| {
            let queue = WorkQueue::new(&env.client, "/q").unwrap();
            assert_eq!(queue.put_all(&[b"first", b"second"]).await, Ok(()));
            let entries = env.children("/q/entries");
            use_up_numbers(&env, parent).await;
            let delivery = queue.take().await.unwrap();

            let moved = if parent == "/q/entries" { delivery.requeue_at_tail().await } else { delivery.divert().await };

            assert_too_high(&moved.unwrap_err(), parent);
            env.wait_for_retries().await;
            assert_eq!(env.children("/q/entries"), entries);
            assert_eq!(env.children("/q-dead/entries"), [""; 0]);
            assert_eq!(queue.take().await.unwrap().item().data(), "first");
        });
    }
}

/// An entry whose name can repeat is claimed first, and counted by a second write.
#[test]
fn a_take_skips_an_item_that_its_former_holder_acks_before_the_count() {
    run(async |env| {
        create_with_numbers_left(&env, "/q", 0).await;
        let queue = |client| WorkQueue::new(client, "/q").unwrap().layout(WorkLayout::Curator).divert_after(8);
        // The slow client learns late that its claim was deleted.
        let [slow, ..] = one_slow_and_two_fast_clients(&env).await;
        let (former, next) = (queue(&slow), queue(&env.other_client));
        former.put(b"job").await.unwrap();
        let old = former.take().await.unwrap();
        env.other_client.delete(old.claim()).await.unwrap();
        let mut take = pin!(next.try_take());
        // Stops polling the take once the server has created its claim.
        poll_fn(|cx| {
            if env.data(old.claim()).is_some() {
                return Poll::Ready(());
            }
            take.as_mut().poll(cx).map(|taken| panic!("{taken:?}"))
        })
        .await;

        assert_eq!(old.ack().await, Ok(()));

        assert_matches!(take.await, Ok(None));
    });
}
