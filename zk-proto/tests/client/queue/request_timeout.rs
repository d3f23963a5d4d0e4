//! Which calls of queues the [default timeout](crate::support::request_timeout) limits.

use std::assert_matches;

use crate::{
    prelude::*,
    support::request_timeout::{LIMIT, NOT_APPLIED, assert_duration, assert_time_out, with_request_timeout},
};

#[test]
fn calls_of_queues_time_out_by_default_and_lose_no_item() {
    run_with(with_request_timeout, async |env| {
        let client = &env.client;
        let session = env.client.session();
        let queue = Queue::new(client, "/queue").unwrap();
        let work = WorkQueue::new(client, "/work").unwrap();
        let ids = IdQueue::new(client, "/ids").unwrap();
        queue.put(b"").await.unwrap();
        work.put_all(&[b"", b""]).await.unwrap();
        let first = work.take().await.unwrap();
        let second = work.take().await.unwrap();

        let calls = async {
            // The capacity of 9 is arbitrary, and never reached.
            for queue in [queue.clone(), queue.clone().exact(), queue.clone().limit(9, WhenFull::Wait).put_again()] {
                assert_eq!(assert_duration(&env, LIMIT, queue.put(b"")).await, Err(NOT_APPLIED.into()));
            }
            assert_eq!(assert_duration(&env, LIMIT, work.put_all(&[b"", b""])).await, Err(NOT_APPLIED.into()));
            assert_eq!(assert_duration(&env, LIMIT, queue.try_take()).await, Err(NOT_APPLIED.into()));
            assert_time_out!(&env, queue.len(), queue.peek(), work.try_take(), ids.remove("a"));
            assert_time_out!(&env, first.ack(), second.requeue_at_tail());
        };
        env.while_disconnected(calls).await;
        env.wait_for_retries().await;

        assert_eq!(queue.len().await, Ok(1));
        // The ack and the requeue have continued in the background.
        assert_eq!(work.len().await, Ok(1));
        assert_eq!(env.ephemerals(), [""; 0]);
        assert_eq!(client.session(), session);
    });
}

/// Loses the reply to the next request of this operation, and throttles all requests after it.
/// The request is applied, but the client cannot find that out.
fn lose_reply_and_throttle(env: &TestEnv, op: OpCode) {
    let mut is_lost = false;
    env.set_fault_filter(move |_, request| {
        if is_lost {
            return Some(Fault::Refuse(ErrorCode::ThrottledOp));
        }
        is_lost = request.op == op;
        is_lost.then_some(Fault::Disconnect(Lost::Reply))
    });
}

/// Reporting "not applied" would make the caller duplicate or lose an item.
#[test]
fn a_put_or_take_that_times_out_after_its_write_is_unknown() {
    run_with(with_request_timeout, async |env| {
        let queue = Queue::new(&env.client, "/queue").unwrap();
        assert_eq!(queue.put(b"").await, Ok(()));

        lose_reply_and_throttle(&env, OpCode::Create2);
        assert_eq!(assert_duration(&env, LIMIT, queue.put(b"")).await, Err(ErrorKind::Lost.into()));
        // The server still throttles every request, so it refuses this put until the timeout.
        assert_eq!(
            assert_duration(&env, LIMIT, queue.put(b"")).await,
            Err(NOT_APPLIED.into()),
            "a throttled put was not applied"
        );
        // The items of the first put and of the lost one.
        assert_eq!(env.children("/queue").len(), 2);

        // This replaces the filter, so the take's reads succeed until it sends its delete.
        lose_reply_and_throttle(&env, OpCode::Delete);
        assert_matches!(assert_duration(&env, LIMIT, queue.try_take()).await, Ok(Some(Taken::Unknown(_))));
        assert_eq!(env.children("/queue").len(), 1);
    });
}

#[test]
fn a_put_to_a_full_queue_waits_beyond_the_default_timeout() {
    run_with(with_request_timeout, async |env| {
        let queue = Queue::new(&env.client, "/queue").unwrap().limit(1, WhenFull::Wait);
        assert_eq!(queue.put(b"").await, Ok(()));
        let make_room = async {
            env.sleep_ms(5_000).await;
            Queue::new(&env.other_client, "/queue").unwrap().take().await
        };

        assert_eq!(zip(queue.put(b""), make_room).await.0, Ok(()));
    });
}
