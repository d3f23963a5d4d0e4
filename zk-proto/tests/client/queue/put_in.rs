//! `WorkQueue::put_in`, which puts an item as a part of a transaction.

use crate::prelude::*;

fn mails(client: &Client) -> WorkQueue<Utf8> {
    WorkQueue::new(client, "/mails").unwrap().codec(Utf8)
}

/// Puts the items `a` and `b`. If `writes` is set, the transaction also writes a node.
async fn put_two(env: &TestEnv, writes: bool) -> Result<(), Error> {
    let mails = mails(&env.client);
    transact(&env.client, RetryPolicy::default(), async |nodes| {
        if writes {
            nodes.write("/order", "paid")?;
        }
        mails.put_in(nodes, &"a".into())?;
        mails.put_in(nodes, &"b".into())
    })
    .await
}

async fn drain(queue: &WorkQueue<Utf8>) -> Vec<Bytes> {
    let mut items = Vec::new();
    while let Some(delivery) = queue.try_take().await.unwrap() {
        items.push(delivery.item().data());
        delivery.ack().await.unwrap();
    }
    items
}

#[test]
fn the_items_join_the_tail_together_with_the_writes() {
    run(async |env| {
        mails(&env.client).put(&"first".into()).await.unwrap();

        assert_eq!(put_two(&env, true).await, Ok(()));

        let is_with_order = |name: &&String| env.czxid(&format!("/mails/entries/{name}")) == env.czxid("/order");
        assert_eq!(env.children("/mails/entries").iter().filter(is_with_order).count(), 2);
        assert_eq!(drain(&mails(&env.other_client)).await, ["first", "a", "b"]);
        env.wait_for_retries().await;
        assert!(env.children("/mails-receipts").is_empty());
    });
}

#[test]
fn a_transaction_that_fails_or_conflicts_puts_nothing_for_that_run() {
    run(async |env| {
        let mails = mails(&env.client);
        env.other_client.create("/order", "new").await.unwrap();
        let runs = std::cell::Cell::new(0);

        let conflicting = transact(&env.client, RetryPolicy::default(), async |nodes| {
            runs.update(|runs| runs + 1);
            nodes.read("/order").await?;
            if runs.get() == 1 {
                env.other_client.set_data("/order", "changed").await?;
            }
            mails.put_in(nodes, &runs.get().to_string())
        });
        assert_eq!(conflicting.await, Ok(()));
        let failing = transact(&env.client, RetryPolicy::default(), async |nodes| {
            nodes.write("/missing/child", "")?;
            mails.put_in(nodes, &"failed".into())
        });
        assert_eq!(failing.await.unwrap_err().code(), Some(ErrorCode::NoNode));

        let items = drain(&mails).await;
        assert!(items.len() == 1 && items[0] != "1", "{items:?}");
    });
}

#[test]
fn a_lost_request_or_reply_puts_each_item_once() {
    for loss in [Lost::Request, Lost::Reply, Lost::ReplyThenServerLags] {
        for writes in [false, true] {
            run(async |env| {
                mails(&env.client).put(&"first".into()).await.unwrap();
                env.disconnect_at_next(OpCode::Multi, loss);

                assert_eq!(put_two(&env, writes).await, Ok(()), "{loss:?}");

                assert_eq!(drain(&mails(&env.client)).await, ["first", "a", "b"], "{loss:?}");
            });
        }
    }
}

#[test]
fn a_reply_that_is_lost_with_its_session_leaves_the_result_unknown() {
    run(async |env| {
        mails(&env.client).put(&"first".into()).await.unwrap();
        env.disconnect_at_next(OpCode::Multi, Lost::ReplyAndSession);

        assert_eq!(*put_two(&env, false).await.unwrap_err().kind(), ErrorKind::Lost);

        assert_eq!(drain(&mails(&env.client)).await, ["first", "a", "b"]);
    });
}

#[test]
fn an_ack_can_put_the_next_job() {
    for loss in [None, Some(Lost::Request), Some(Lost::Reply)] {
        run(async |env| {
            let mails = mails(&env.client);
            mails.put(&"first".into()).await.unwrap();
            let delivery = mails.take().await.unwrap();
            loss.inspect(|loss| env.disconnect_at_next(OpCode::Multi, *loss));

            assert_eq!(delivery.ack_with(async |nodes| mails.put_in(nodes, &"next".into())).await, Ok(()));

            assert_eq!(drain(&mails).await, ["next"], "{loss:?}");
        });
    }
}

#[test]
fn a_queue_that_the_transaction_cannot_serve_is_refused() {
    run(async |env| {
        let own = mails(&env.client);
        for queue in [own.clone().layout(WorkLayout::Kazoo), own.limit(5, WhenFull::Refuse), mails(&env.other_client)] {
            let put = transact(&env.client, RetryPolicy::default(), async |nodes| queue.put_in(nodes, &"a".into()));

            assert_matches!(put.await.unwrap_err().kind(), ErrorKind::Invalid(_));
        }
        assert_eq!(env.czxid("/mails"), None);
    });
}
