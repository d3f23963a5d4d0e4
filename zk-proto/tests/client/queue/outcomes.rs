//! `Ok` from a put or an ack means that it was done.

use futures_util::future::join_all;

use crate::prelude::*;

#[test]
fn a_put_into_a_full_queue_fails_and_stores_nothing() {
    run(async |env| {
        let queue = Queue::new(&env.client, "/a").unwrap().limit(1, WhenFull::Refuse);
        queue.put(b"first").await.unwrap();

        let error = queue.put(b"second").await.unwrap_err();

        assert_eq!(*error.kind(), ErrorKind::QueueFull);
        assert!(error.is_certainly_not_applied() && error.is_transient());
        assert_eq!(queue.len().await, Ok(1));
    });
}

#[test]
fn after_a_reconnect_only_stored_puts_succeed() {
    for loss in [Lost::Request, Lost::Reply, Lost::RequestAndSession, Lost::ReplyAndSession] {
        run(async |env| {
            let queue = Queue::new(&env.client, "/q").unwrap();
            queue.put(b"first").await.unwrap();
            env.disconnect_at_next(OpCode::Create2, loss);
            let items = Vec::from_iter((0..200).map(|number| number.to_string()));

            let puts = join_all(items.iter().map(|item| queue.put(item.as_bytes()))).await;

            let entries = env.children("/q");
            let stored = Vec::from_iter(entries.iter().map(|name| env.data(&format!("/q/{name}")).unwrap()));
            assert!(puts.iter().any(Result::is_err), "{loss:?}");
            for (item, put) in items.iter().zip(puts) {
                let copies = stored.iter().filter(|data| *data == item).count();
                match put {
                    Ok(()) => assert_eq!(copies, 1, "{loss:?}, item {item}"),
                    Err(error) if error.is_certainly_not_applied() => assert_eq!(copies, 0, "{loss:?}: {error}"),
                    Err(error) => assert_eq!(*error.kind(), ErrorKind::Lost, "{loss:?}: {error}"),
                }
            }
        });
    }
}

#[test]
fn a_reconnect_fails_no_put_of_a_work_queue() {
    for loss in [Lost::Request, Lost::Reply] {
        run(async |env| {
            let (work, ids) = (WorkQueue::new(&env.client, "/q").unwrap(), IdQueue::new(&env.client, "/ids").unwrap());
            assert_eq!(zip(work.put(b"first"), ids.put("id", b"first")).await, (Ok(()), Ok(())));
            env.disconnect_at_next(OpCode::Multi, loss);

            let puts = join_all((0..50).map(|_| zip(work.put(b"job"), ids.put("id", b"job")))).await;

            assert_eq!(puts, vec![(Ok(()), Ok(())); 50], "{loss:?}");
            assert_eq!((work.len().await, ids.len().await), (Ok(51), Ok(51)), "{loss:?}");
        });
    }
}

#[test]
fn a_put_that_is_refused_after_a_lost_attempt_may_have_been_applied() {
    run(async |env| {
        let queue = Queue::new(&env.client, "/q").unwrap().layout(QueueLayout::Simple).put_again();
        queue.put(b"first").await.unwrap();
        let mut faults = [Fault::Disconnect(Lost::Reply), Fault::Refuse(ErrorCode::NoAuth)].into_iter();
        env.set_fault_filter(move |_, request| if request.op == OpCode::Create2 { faults.next() } else { None });

        let error = queue.put(b"second").await.unwrap_err();

        assert_eq!(*error.kind(), ErrorKind::Lost);
        assert!(error.to_string().contains(&ErrorCode::NoAuth.to_string()), "{error}");
        assert_eq!(queue.len().await, Ok(2));
    });
}

#[test]
fn an_ack_of_a_lost_claim_fails_and_leaves_the_item() {
    run(async |env| {
        let queue = WorkQueue::new(&env.client, "/q").unwrap();
        queue.put(b"job").await.unwrap();
        let delivery = queue.take().await.unwrap();
        env.other_client.delete(delivery.claim()).await.unwrap();

        let error = delivery.ack().await.unwrap_err();

        assert_eq!(*error.kind(), ErrorKind::NotHeld);
        assert!(error.is_certainly_not_applied() && !error.is_transient());
        assert_eq!(queue.take().await.unwrap().item().data(), "job");
    });
}

#[test]
fn a_nack_of_a_lost_claim_succeeds() {
    run(async |env| {
        let queue = WorkQueue::new(&env.client, "/q").unwrap();
        queue.put(b"job").await.unwrap();
        let delivery = queue.take().await.unwrap();
        env.other_client.delete(delivery.claim()).await.unwrap();

        assert_eq!(delivery.nack().await, Ok(()));
    });
}
