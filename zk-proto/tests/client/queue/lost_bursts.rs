//! Which puts of a [burst](crate::support::lost_bursts) fail when the connection is lost.

use std::assert_matches;

use crate::{
    prelude::*,
    support::lost_bursts::{UNRETRIED_WRITE_WINDOW, prepare_idle_queue},
};

const BURST: usize = 800;

/// The minimum window for all other writes.
const ORDINARY_WRITE_WINDOW: usize = 512;

type Spawned<T> = Vec<smol::Task<T>>;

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
async fn spawn_puts(env: &TestEnv, queue: &Queue, puts: usize) -> Spawned<Result<(), Error>> {
    let spawn = |queue: Queue| env.spawn(async move { queue.put(b"item").await });
    let tasks = vec![queue.clone(); puts].into_iter().map(spawn).collect();
    env.sleep_ms(1).await;
    tasks
}

/// Counts the puts that report success. The others must fail with `Lost`.
async fn count_done(puts: Spawned<Result<(), Error>>) -> usize {
    let mut done = 0;
    for put in puts {
        match put.await {
            Ok(()) => done += 1,
            Err(error) => assert_eq!(*error.kind(), ErrorKind::Lost, "{error}"),
        }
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

            assert_eq!(plain_write.await, Some(ErrorKind::Lost.into()), "{kind:?}");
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

        assert_eq!(plain_write.await.err(), Some(ErrorKind::Lost.into()));
        assert_eq!(done, 0);
        assert_eq!(env.children("/q").len(), 0);
    });
}

/// Starts puts that the server applies, and cuts the connection before most of their replies.
async fn spawn_puts_and_lose_replies(env: &TestEnv, puts: usize) -> Spawned<Result<(), Error>> {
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
        assert_eq!(also_lost.await, Err(ErrorKind::Lost.into()));

        // A put that is lost later needs a new child list, though `stuck` still holds the old one.
        let mut fault = Some(Fault::Disconnect(Lost::Reply));
        env.set_fault_filter(move |_, _| fault.take());
        assert_eq!(queue.put(b"applied").await, Ok(()));
        assert_eq!(env.sent_count(OpCode::GetChildren2), 2);
    });
}

#[test]
fn a_put_lost_during_close_is_counted_as_abandoned_and_not_retried() {
    // Only the receipt of an exact put, an ephemeral node, makes `close` reconnect.
    for (with_retries, is_confirmed) in [(Queue::exact as fn(_) -> _, true), (Queue::put_again, false)] {
        run_with_short_session(async |env| {
            let queue = with_retries(Queue::new(&env.client, "/q").unwrap());
            assert_eq!(queue.put(b"first").await, Ok(()));
            // Lets the first put's cleanup finish, so that the fault hits the second put.
            env.wait_for_retries().await;
            inject_at_next_write(&env, Fault::Disconnect(Lost::Request));
            let mut put = Box::pin(queue.put(b"second"));
            assert_eq!(poll_once(&mut put).await, None);

            let incomplete = ErrorKind::CloseIncomplete { abandoned_writes: 1, is_confirmed };
            assert_eq!(env.client.close().await, Err(incomplete.into()));

            assert_eq!(put.await, Err(ErrorKind::Lost.into()));
            assert_eq!(env.client.metrics().abandoned_writes, 1);
        });
    }
}

#[test]
fn close_counts_puts_that_need_a_retry_because_a_parent_is_missing() {
    run_with_short_session(async |env| {
        // `exact` puts need the parent `/q-receipts`, which does not exist yet. The server refuses
        // them, and `close` prevents them from creating the parent and retrying.
        let queue = prepare_idle_queue(&env).await.exact();
        let mut puts = Box::pin(futures_util::future::join_all((0..20).map(|_| queue.put(b"item"))));
        assert!(poll_once(&mut puts).await.is_none());

        let (results, closed) = zip(puts, env.client.close()).await;

        assert_eq!(closed, Err(ErrorKind::CloseIncomplete { abandoned_writes: 20, is_confirmed: true }.into()));
        for error in results.into_iter().map(Result::unwrap_err) {
            assert_matches!(error.kind(), ErrorKind::Ended { .. }, "{error}");
        }
        assert!(env.children("/q").is_empty());
        assert_eq!(env.client.metrics().abandoned_writes, 20);
    });
}
