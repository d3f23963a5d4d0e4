//! Which writes of a burst fail when the connection is lost, and how `close` counts them.
//!
//! The *window* is the limit on requests in flight. It bounds how many outcomes become unknown.
//!
//! Each test runs in a [`Scene`]: clients and an in-memory server, in virtual time.
//!
//! `scene.client` is under test, and `scene.other` is a client without faults. A *put* adds an item
//! to a `Queue`. By default it is not retried; with `exact` or `put_again` it is.

use crate::prelude::*;

const BURST: usize = 800;

/// The minimum window for writes that a recipe does not retry.
const MIN_WINDOW: usize = 64;

type Spawned<T> = Vec<smol::Task<T>>;

/// Creates `/q` and `/t`, and waits until the window of `scene.client` is back at its minimum.
/// Returns the empty queue at `/q`.
async fn idle_queue(scene: &Scene) -> Queue {
    scene.other.multi().create("/q", b"").create("/t", b"").await.unwrap();
    // The session learns which operations its server supports.
    scene.client.create("/first", b"").await.unwrap();
    scene.client.multi().check("/first", None).await.unwrap();
    scene.sleep_ms(2_000).await;
    Queue::new(&scene.client, "/q").unwrap()
}

fn inject_at_next_write(scene: &Scene, fault: Fault) {
    let mut pending = Some(fault);
    scene.set_fault_filter(move |_, request| if request.op.is_write() { pending.take() } else { None });
}

/// Lets the server fall silent at the next write, until the client connects again.
fn stall_at_next_write(scene: &Scene) {
    inject_at_next_write(scene, Fault::Stall);
}

/// Starts puts, and returns when they are queued or in flight.
async fn spawn_puts(scene: &Scene, queue: &Queue, puts: usize) -> Spawned<Result<Put, Error>> {
    let spawn = |queue: Queue| scene.spawn(async move { queue.put(b"item").await });
    let tasks = vec![queue.clone(); puts].into_iter().map(spawn).collect();
    scene.sleep_ms(1).await;
    tasks
}

async fn count_done(puts: Spawned<Result<Put, Error>>) -> usize {
    let mut done = 0;
    for put in puts {
        done += usize::from(put.await.unwrap() == Put::Done);
    }
    done
}

#[test]
fn a_silent_server_fails_only_the_64_puts_in_flight() {
    run_with_short_session(async |scene| {
        let queue = idle_queue(&scene).await;
        stall_at_next_write(&scene);

        let done = count_done(spawn_puts(&scene, &queue, BURST).await).await;

        assert_eq!(done, BURST - MIN_WINDOW);
        assert_eq!(scene.children("/q").len(), done);
    });
}

#[test]
fn puts_that_are_retried_use_the_whole_window_and_all_arrive() {
    for setting in [Queue::exact, Queue::put_again] {
        run_with_short_session(async |scene| {
            let queue = setting(idle_queue(&scene).await);
            // An `exact` put also creates a node below this one, which proves that it was applied.
            scene.other.create("/q-receipts", b"").await.unwrap();
            stall_at_next_write(&scene);

            let puts = spawn_puts(&scene, &queue, BURST).await;

            // 512 is the minimum window for ordinary writes.
            assert_eq!(scene.client.metrics().in_flight, 512);
            assert_eq!(count_done(puts).await, BURST);
            assert_eq!(scene.children("/q").len(), BURST);
        });
    }
}

/// Creates a node by a recipe that reads it first. Returns whether that has succeeded.
async fn create_after_read(client: Client, path: String, is_transaction: bool) -> bool {
    if !is_transaction {
        return matches!(update(&client, &path, |_| Change::set("new")).await, Ok(Outcome::Applied(_)));
    }
    let create = async |nodes: &mut Transaction| nodes.write(&path, Bytes::from("new"));
    matches!(transact(&client, RetryPolicy::default(), create).await, Ok(Outcome::Applied(())))
}

#[test]
fn a_disconnect_fails_only_the_updates_and_transactions_in_flight() {
    const CALLS: usize = 300;
    for is_transaction in [false, true] {
        run_with_short_session(async |scene| {
            idle_queue(&scene).await;
            // The replies to the reads come slowly, so that they hardly widen the window.
            scene.limit_replies_per_second(20);
            // Let the first write through, and stall at the second. The parent has then changed, so
            // a missing node does not prove that its create failed: it might have been deleted
            // since.
            let mut faults = [None, Some(Fault::Stall)].into_iter();
            scene.set_fault_filter(move |_, request| if request.op.is_write() { faults.next()? } else { None });
            let create = |number| create_after_read(scene.client.clone(), format!("/t/{number}"), is_transaction);
            let calls = Vec::from_iter((0..CALLS).map(|number| scene.spawn(create(number))));

            let mut applied = 0;
            for call in calls {
                applied += usize::from(call.await);
            }

            let given_up = CALLS - applied;
            assert!((MIN_WINDOW..2 * MIN_WINDOW).contains(&given_up), "{given_up} were given up");
            assert_eq!(scene.children("/t").len(), applied);
        });
    }
}

/// A disconnect fails a queued write of the application, and all writes behind it, to preserve
/// their order. The unsent puts ahead of it are sent on the next connection.
#[test]
fn queued_puts_survive_a_disconnect_only_ahead_of_a_plain_write() {
    for kind in ["plain", "fenced", "bulk", "batcher"] {
        run(async |scene| {
            let guard = Lock::new(&scene.client, "/lock").unwrap().acquire().await.unwrap();
            let queue = idle_queue(&scene).await;
            scene.settle().await;
            stall_at_next_write(&scene);
            let before = spawn_puts(&scene, &queue, 100).await;
            let lost = scene.client.metrics().in_flight;
            let client = scene.client.clone();
            let plain_write = scene.spawn(async move {
                let create = Op::create("/own", b"");
                match kind {
                    "plain" => client.create("/own", b"").await.err(),
                    "fenced" => guard.transaction().op(create).await.err(),
                    "bulk" => BulkWrites::new(&client, [create]).next().await.unwrap().result.err(),
                    _ => WriteBatcher::new(&client).write(create).await.err(),
                }
            });
            scene.sleep_ms(10).await;
            let behind = spawn_puts(&scene, &queue, 10).await;

            scene.drop_connection().await;

            assert_eq!(plain_write.await, Some(Error::Lost), "{kind}");
            assert_eq!(count_done(before).await, 100 - lost, "{kind}");
            assert_eq!(count_done(behind).await, 0, "{kind}");
            assert_eq!(scene.children("/q").len(), 100 - lost, "{kind}");
            assert_eq!(scene.data("/own"), None, "{kind}");
            assert!(lost < 100);
        });
    }
}

#[test]
fn a_put_is_not_stored_behind_a_plain_write_that_was_lost_in_flight() {
    run_with_short_session(async |scene| {
        let queue = idle_queue(&scene).await;
        stall_at_next_write(&scene);
        let data = scene.client.create("/t/data", b"").send();

        let done = count_done(spawn_puts(&scene, &queue, 100).await).await;

        assert_eq!(data.await.err(), Some(Error::Lost));
        assert_eq!(done, 0);
        assert_eq!(scene.children("/q").len(), 0);
    });
}

/// Starts puts that the server applies, and cuts the connection before most of their replies.
async fn lose_replies(scene: &Scene, puts: usize) -> Spawned<Result<Put, Error>> {
    scene.limit_replies_per_second(1);
    let mut tasks = Vec::new();
    for _ in 0..puts {
        tasks.extend(spawn_puts(scene, &Queue::new(&scene.client, "/q").unwrap(), 1).await);
    }
    scene.drop_connection().await;
    tasks
}

/// After a lost reply, a put lists the queue's children to find out whether it was applied.
#[test]
fn puts_that_were_lost_together_share_one_child_list() {
    run(async |scene| {
        idle_queue(&scene).await;

        for losses in 1..=2 {
            let done = count_done(lose_replies(&scene, 50).await).await;

            assert_eq!(done, 50);
            assert_eq!(scene.children("/q").len(), 50 * losses);
            assert_eq!(scene.sent_count(OpCode::GetChildren2), losses);
        }
    });
}

#[test]
fn an_unpolled_put_neither_delays_others_nor_shares_a_stale_child_list() {
    run(async |scene| {
        let queue = idle_queue(&scene).await;
        stall_at_next_write(&scene);
        let mut stuck = Box::pin(queue.put(b"stuck"));
        let mut same_loss = Box::pin(queue.put(b"not applied"));
        assert!(poll_once(zip(&mut stuck, &mut same_loss)).await.is_none());
        scene.sleep_ms(1).await;
        // `stuck` requests the child list to look for its entry, and is never polled again.
        assert!(scene.offline(poll_once(&mut stuck)).await.is_none());

        assert_eq!(same_loss.await, Ok(Put::Unknown));

        // A put that is lost later needs a new child list, though `stuck` still holds the old one.
        let mut fault = Some(Fault::Lose(Lost::Reply));
        scene.set_fault_filter(move |_, _| fault.take());
        assert_eq!(queue.put(b"applied").await, Ok(Put::Done));
        assert_eq!(scene.sent_count(OpCode::GetChildren2), 2);
    });
}

#[test]
fn close_counts_the_writes_that_a_lost_connection_fails() {
    run_with_short_session(async |scene| {
        idle_queue(&scene).await;
        let lost_at = scene.requests().len() + 50;
        scene.set_fault_filter(move |position, _| (position == lost_at).then_some(Fault::Lose(Lost::Request)));
        (0..2_000).for_each(|number| scene.client.create(&format!("/t/{number}"), b"").send().detach());

        scene.client.close().await;

        assert_eq!(scene.children("/t").len(), 50);
        assert_eq!(scene.client.metrics().abandoned_writes, 1_950);
    });
}

#[test]
fn close_counts_lost_puts_that_it_leaves_no_time_to_retry() {
    for configure in [WorkQueue::exact, WorkQueue::put_again] {
        run_with_short_session(async |scene| {
            let queue = configure(WorkQueue::new(&scene.client, "/q").unwrap());
            assert_eq!(queue.put(b"first").await, Ok(Put::Done));
            scene.settle().await;
            inject_at_next_write(&scene, Fault::Lose(Lost::Request));
            let mut put = Box::pin(queue.put(b"second"));
            assert_eq!(poll_once(&mut put).await, None);

            scene.client.close().await;

            assert_eq!(put.await, Ok(Put::Unknown));
            assert_eq!(scene.client.metrics().abandoned_writes, 1);
        });
    }
}

#[test]
fn close_counts_a_queued_write_that_times_out() {
    run_with_short_session(async |scene| {
        let write = scene.offline(async {
            let write = scene.client.create("/a", b"").timeout(SECOND).send();
            scene.client.close().await;
            write.await
        });

        assert_eq!(write.await, Err(Error::TimedOut { sent: Sent::No }));
        assert_eq!(scene.client.metrics().abandoned_writes, 1);
    });
}

#[test]
fn close_counts_neither_earlier_losses_nor_writes_that_a_recipe_retries() {
    run_with_short_session(async |scene| {
        let guard = Lock::new(&scene.client, "/lock").unwrap().acquire().await.unwrap();
        let mut faults = std::iter::repeat_n(Fault::Lose(Lost::Request), 2);
        scene.set_fault_filter(move |_, request| if request.op.is_write() { faults.next() } else { None });
        assert_eq!(scene.client.create("/a", b"").await, Err(Error::Lost));
        scene.sleep_ms(1_000).await;

        drop(guard);
        scene.client.close().await;

        assert_eq!(scene.faults().len(), 2);
        assert_eq!(scene.client.metrics().abandoned_writes, 0);
    });
}

#[test]
fn puts_that_closing_keeps_from_creating_a_parent_count_as_abandoned() {
    run_with_short_session(async |scene| {
        // `exact` puts need the parent `/q-receipts`, which does not exist yet.
        let queue = idle_queue(&scene).await.exact();
        let mut puts = Box::pin(futures_util::future::join_all((0..20).map(|_| queue.put(b"item"))));
        assert!(poll_once(&mut puts).await.is_none());

        let (results, ()) = zip(puts, scene.client.close()).await;

        assert!(results.iter().all(|result| matches!(result, Err(Error::Ended { .. }))), "{results:?}");
        assert!(scene.children("/q").is_empty());
        assert_eq!(scene.client.metrics().abandoned_writes, 20);
    });
}
