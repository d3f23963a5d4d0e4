//! Which writes of a burst fail when the connection is lost, and how `close` counts them.
//!
//! A disconnect leaves the outcome of all writes in flight unknown. The window grows as replies
//! arrive, and returns to its minimum when the client is idle. The minimum is 64 for writes that a
//! recipe does not retry, such as a default `Queue::put`, and 512 for all other writes.
//!
//! For example, an idle client that starts 800 puts sends only 64 at first. If the server goes
//! silent, the other 736 succeed on the next connection.
//!
//! A *plain* write is one that the application builds itself, such as a `client.create` of `/a/b`.
//! It may depend on an earlier write, such as the create of `/a`. So when any write is lost, the
//! oldest unanswered plain write fails too, even if it was never sent. So do all writes after it.

use crate::prelude::*;

const BURST: usize = 800;

/// The minimum window for writes that a recipe does not retry.
const UNRETRIED_WRITE_WINDOW: usize = 64;

/// The minimum window for all other writes.
const ORDINARY_WRITE_WINDOW: usize = 512;

type Spawned<T> = Vec<smol::Task<T>>;

/// Creates `/q` and `/t`, and waits until the window of `env.client` is back at its minimum.
/// Returns the empty queue at `/q`.
async fn prepare_idle_queue(env: &TestEnv) -> Queue {
    env.other_client.multi().create("/q", b"").create("/t", b"").await.unwrap();
    // The session learns now which operations its server supports, rather than during the burst.
    env.client.create("/first", b"").await.unwrap();
    env.client.multi().check("/first", None).await.unwrap();
    // Any idle time that resets the window would do.
    env.sleep_ms(2_000).await;
    Queue::new(&env.client, "/q").unwrap()
}

fn inject_at_next_write(env: &TestEnv, fault: Fault) {
    let mut pending = Some(fault);
    env.set_fault_filter(move |_, request| if request.op.is_write() { pending.take() } else { None });
}

/// The server neither applies nor answers the next write, or anything after it on that connection.
/// The client eventually drops that connection as silent, which is sooner with a short session.
fn stop_answering_at_next_write(env: &TestEnv) {
    inject_at_next_write(env, Fault::StopAnswering);
}

/// Starts puts, and returns when they are queued or in flight.
async fn spawn_puts(env: &TestEnv, queue: &Queue, puts: usize) -> Spawned<Result<Put, Error>> {
    let spawn = |queue: Queue| env.spawn(async move { queue.put(b"item").await });
    let tasks = vec![queue.clone(); puts].into_iter().map(spawn).collect();
    env.sleep_ms(1).await;
    tasks
}

/// Counts the puts that report success. The others return `Put::Unknown`, not an error.
async fn count_done(puts: Spawned<Result<Put, Error>>) -> usize {
    let mut done = 0;
    for put in puts {
        done += usize::from(put.await.unwrap() == Put::Done);
    }
    done
}

#[test]
fn a_silent_server_fails_only_the_64_puts_in_flight() {
    run_with_short_session(async |env| {
        let queue = prepare_idle_queue(&env).await;
        stop_answering_at_next_write(&env);

        let done = count_done(spawn_puts(&env, &queue, BURST).await).await;

        assert_eq!(done, BURST - UNRETRIED_WRITE_WINDOW);
        assert_eq!(env.children("/q").len(), done);
    });
}

/// The queue options `exact` and `put_again` both retry a lost put, so the window of 512 applies.
#[test]
fn puts_that_are_retried_use_the_whole_window_and_all_arrive() {
    for with_retries in [Queue::exact, Queue::put_again] {
        run_with_short_session(async |env| {
            let queue = with_retries(prepare_idle_queue(&env).await);
            // An `exact` put also creates a receipt here, as proof that the put was applied.
            env.other_client.create("/q-receipts", b"").await.unwrap();
            stop_answering_at_next_write(&env);

            let puts = spawn_puts(&env, &queue, BURST).await;

            assert_eq!(env.client.metrics().in_flight, ORDINARY_WRITE_WINDOW);
            assert_eq!(count_done(puts).await, BURST);
            assert_eq!(env.children("/q").len(), BURST);
        });
    }
}

/// The recipes that read a node before they write it.
#[derive(Clone, Copy, PartialEq)]
enum Recipe {
    Update,
    Transact,
}

/// Creates `path` with `recipe`. Returns whether the recipe reports the write as applied.
async fn create_after_read(client: Client, path: String, recipe: Recipe) -> bool {
    if recipe == Recipe::Update {
        return matches!(update(&client, &path, |_| Change::set("new")).await, Ok(Outcome::Applied(_)));
    }
    let create = async |nodes: &mut Transaction| nodes.write(&path, Bytes::from("new"));
    matches!(transact(&client, RetryPolicy::default(), create).await, Ok(Outcome::Applied(())))
}

/// Makes the server apply one create below `/t`, and then go silent.
///
/// The applied create keeps the recipes from retrying the lost ones. If `/t` were unchanged, that
/// would prove a retry safe. Once `/t` has changed, a recipe cannot tell whether its node was never
/// created, or was created and deleted again.
fn stop_answering_at_second_write(env: &TestEnv) {
    let mut faults = [None, Some(Fault::StopAnswering)].into_iter();
    env.set_fault_filter(move |_, request| if request.op.is_write() { faults.next()? } else { None });
}

#[test]
fn a_disconnect_fails_only_the_updates_and_transactions_in_flight() {
    const CALLS: usize = 300;
    for recipe in [Recipe::Update, Recipe::Transact] {
        run_with_short_session(async |env| {
            prepare_idle_queue(&env).await;
            // The replies to the reads come slowly, so that they hardly widen the window.
            env.limit_replies_per_second(20);
            stop_answering_at_second_write(&env);
            let create = |number| create_after_read(env.client.clone(), format!("/t/{number}"), recipe);
            let calls = Vec::from_iter((0..CALLS).map(|number| env.spawn(create(number))));

            let mut applied = 0;
            for call in calls {
                applied += usize::from(call.await);
            }

            let given_up = CALLS - applied;
            // One window of writes is lost. The reads may have widened it a little beyond its
            // minimum. An update that creates its node also reads it, and that read takes twice as
            // much of the window as the write.
            let least = if recipe == Recipe::Update { UNRETRIED_WRITE_WINDOW / 3 } else { UNRETRIED_WRITE_WINDOW };
            assert!((least..2 * UNRETRIED_WRITE_WINDOW).contains(&given_up), "{given_up} were given up");
            assert_eq!(env.children("/t").len(), applied);
        });
    }
}

/// The unsent plain write must fail, because it may depend on a lost put. So must the last 10 puts,
/// which may depend on that write.
#[test]
fn queued_puts_survive_a_disconnect_only_ahead_of_a_plain_write() {
    #[derive(Clone, Copy, Debug)]
    enum Write {
        Create,
        GuardTransaction,
        Bulk,
        Batched,
    }
    for kind in [Write::Create, Write::GuardTransaction, Write::Bulk, Write::Batched] {
        run(async |env| {
            let guard = Lock::new(&env.client, "/lock").unwrap().acquire().await.unwrap();
            let queue = prepare_idle_queue(&env).await;
            // Lets the lock's background requests finish, so that only puts are in flight below.
            env.wait_for_retries().await;
            stop_answering_at_next_write(&env);
            let before = spawn_puts(&env, &queue, 100).await;
            let in_flight = env.client.metrics().in_flight;
            assert!(in_flight < 100, "some puts must still be queued");
            let client = env.client.clone();
            let plain_write = env.spawn(async move {
                let create = Op::create("/own", b"");
                match kind {
                    Write::Create => client.create("/own", b"").await.err(),
                    Write::GuardTransaction => guard.transaction().op(create).await.err(),
                    Write::Bulk => BulkWrites::new(&client, [create]).next().await.unwrap().result.err(),
                    Write::Batched => WriteBatcher::new(&client).write(create).await.err(),
                }
            });
            env.sleep_ms(10).await;
            let after = spawn_puts(&env, &queue, 10).await;

            env.drop_connection().await;

            assert_eq!(plain_write.await, Some(Error::Lost), "{kind:?}");
            assert_eq!(count_done(before).await, 100 - in_flight, "{kind:?}");
            assert_eq!(count_done(after).await, 0, "{kind:?}");
            assert_eq!(env.children("/q").len(), 100 - in_flight, "{kind:?}");
            assert_eq!(env.data("/own"), None, "{kind:?}");
        });
    }
}

#[test]
fn a_plain_write_lost_in_flight_fails_all_later_puts() {
    run_with_short_session(async |env| {
        let queue = prepare_idle_queue(&env).await;
        stop_answering_at_next_write(&env);
        let plain_write = env.client.create("/t/data", b"").send();

        let done = count_done(spawn_puts(&env, &queue, 100).await).await;

        assert_eq!(plain_write.await.err(), Some(Error::Lost));
        assert_eq!(done, 0);
        assert_eq!(env.children("/q").len(), 0);
    });
}

/// Starts puts that the server applies, and cuts the connection before most of their replies.
async fn spawn_puts_and_lose_replies(env: &TestEnv, puts: usize) -> Spawned<Result<Put, Error>> {
    // The puts start 1 ms apart, so at this rate their replies pile up undelivered.
    env.limit_replies_per_second(1);
    let mut tasks = Vec::new();
    // Separate `Queue` handles show that puts cooperate through their client, not through a handle.
    for _ in 0..puts {
        tasks.extend(spawn_puts(env, &Queue::new(&env.client, "/q").unwrap(), 1).await);
    }
    env.drop_connection().await;
    tasks
}

/// After a lost reply, a put lists the queue's children to find out whether it was applied.
#[test]
fn puts_that_were_lost_together_share_one_child_list() {
    run(async |env| {
        prepare_idle_queue(&env).await;

        for disconnects in 1..=2 {
            let done = count_done(spawn_puts_and_lose_replies(&env, 50).await).await;

            assert_eq!(done, 50);
            assert_eq!(env.children("/q").len(), 50 * disconnects);
            assert_eq!(env.sent_count(OpCode::GetChildren2), disconnects);
        }
    });
}

/// Puts that were lost together share one request for the child list, in which each looks for its
/// item. The others must get the reply even if the put that sent the request is no longer polled.
#[test]
fn an_unpolled_put_neither_delays_others_nor_shares_a_stale_child_list() {
    run(async |env| {
        let queue = prepare_idle_queue(&env).await;
        stop_answering_at_next_write(&env);
        let mut stuck = Box::pin(queue.put(b"stuck"));
        let mut also_lost = Box::pin(queue.put(b"not applied"));
        // One poll submits both creates. The silent server applies neither.
        assert!(poll_once(zip(&mut stuck, &mut also_lost)).await.is_none());
        env.sleep_ms(1).await;
        // `stuck` requests the child list to look for its item, and is never polled again.
        assert!(env.while_disconnected(poll_once(&mut stuck)).await.is_none());

        // `also_lost` uses that list too. It does not find its item there, but that proves
        // nothing: a consumer could have taken it.
        assert_eq!(also_lost.await, Ok(Put::Unknown));

        // A put that is lost later needs a new child list, though `stuck` still holds the old one.
        let mut fault = Some(Fault::Disconnect(Lost::Reply));
        env.set_fault_filter(move |_, _| fault.take());
        assert_eq!(queue.put(b"applied").await, Ok(Put::Done));
        assert_eq!(env.sent_count(OpCode::GetChildren2), 2);
    });
}

#[test]
fn close_counts_the_writes_that_a_lost_connection_fails() {
    run_with_short_session(async |env| {
        prepare_idle_queue(&env).await;
        // `position` also counts the requests of the setup, so skip those, and then 50 creates.
        let lost_at = env.requests().len() + 50;
        env.set_fault_filter(move |position, _| (position == lost_at).then_some(Fault::Disconnect(Lost::Request)));
        (0..2_000).for_each(|number| env.client.create(&format!("/t/{number}"), b"").send().detach());

        env.client.close().await;

        // The 51st create is lost. These are plain writes, so all later ones fail with it, even
        // those that were never sent.
        assert_eq!(env.children("/t").len(), 50);
        assert_eq!(env.client.metrics().abandoned_writes, 1_950);
    });
}

#[test]
fn a_put_lost_during_close_is_counted_as_abandoned_and_not_retried() {
    for with_retries in [WorkQueue::exact, WorkQueue::put_again] {
        run_with_short_session(async |env| {
            let queue = with_retries(WorkQueue::new(&env.client, "/q").unwrap());
            assert_eq!(queue.put(b"first").await, Ok(Put::Done));
            // Lets the first put's cleanup finish, so that the fault hits the second put.
            env.wait_for_retries().await;
            inject_at_next_write(&env, Fault::Disconnect(Lost::Request));
            let mut put = Box::pin(queue.put(b"second"));
            assert_eq!(poll_once(&mut put).await, None);

            env.client.close().await;

            assert_eq!(put.await, Ok(Put::Unknown));
            assert_eq!(env.client.metrics().abandoned_writes, 1);
        });
    }
}

#[test]
fn close_counts_a_queued_write_that_times_out() {
    run_with_short_session(async |env| {
        let write = env.while_disconnected(async {
            let write = env.client.create("/a", b"").timeout(SECOND).send();
            env.client.close().await;
            write.await
        });

        assert_eq!(write.await, Err(Error::TimedOut { sent: Sent::No }));
        assert_eq!(env.client.metrics().abandoned_writes, 1);
    });
}

#[test]
fn close_counts_neither_earlier_losses_nor_writes_that_a_recipe_retries() {
    run_with_short_session(async |env| {
        let guard = Lock::new(&env.client, "/lock").unwrap().acquire().await.unwrap();
        // The first fault hits the create, before `close`. The second hits the delete of the lock's
        // node. Unlike a put, a recipe's cleanup is retried even while the client closes.
        let mut faults = std::iter::repeat_n(Fault::Disconnect(Lost::Request), 2);
        env.set_fault_filter(move |_, request| if request.op.is_write() { faults.next() } else { None });
        assert_eq!(env.client.create("/a", b"").await, Err(Error::Lost));
        env.sleep_ms(1_000).await;

        drop(guard);
        env.client.close().await;

        assert_eq!(env.faults().len(), 2);
        assert_eq!(env.client.metrics().abandoned_writes, 0);
    });
}

#[test]
fn close_counts_puts_that_need_a_retry_because_a_parent_is_missing() {
    run_with_short_session(async |env| {
        // `exact` puts need the parent `/q-receipts`, which does not exist yet. The server refuses
        // them, and `close` prevents them from creating the parent and retrying.
        let queue = prepare_idle_queue(&env).await.exact();
        let mut puts = Box::pin(futures_util::future::join_all((0..20).map(|_| queue.put(b"item"))));
        assert!(poll_once(&mut puts).await.is_none());

        let (results, ()) = zip(puts, env.client.close()).await;

        assert!(results.iter().all(|result| matches!(result, Err(Error::Ended { .. }))), "{results:?}");
        assert!(env.children("/q").is_empty());
        assert_eq!(env.client.metrics().abandoned_writes, 20);
    });
}
