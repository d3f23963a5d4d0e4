//! A take that is dropped at any step loses no item, and exposes none.

use crate::{prelude::*, support::created_nodes::marked_acl};

const ITEMS: [&str; 3] = ["a", "b", "c"];

/// More than the requests of any take.
const STEPS: usize = 8;

async fn fill(queue: Queue) {
    for item in ITEMS {
        queue.put(item.as_bytes()).await.unwrap();
    }
}

async fn drain(queue: &Queue) -> Vec<Bytes> {
    let mut items = Vec::new();
    while let Some(taken) = queue.try_take().await.unwrap() {
        items.push(taken.into_item().data().clone());
    }
    items
}

/// Polls a take until the server has got its delete, and drops it before it sees the reply.
async fn drop_take_after_its_delete(env: &TestEnv, queue: &Queue) {
    let mut take = Box::pin(queue.take());
    while env.children("/q").len() == ITEMS.len() {
        assert!(poll_once(&mut take).await.is_none());
        env.sleep_ms(1).await;
    }
}

#[test]
fn the_next_take_gets_the_item_in_its_order() {
    for steps in 0..STEPS {
        run(async |env| {
            fill(Queue::new(&env.other_client, "/q").unwrap()).await;
            let queue = Queue::new(&env.client, "/q").unwrap();
            let mut items = Vec::new();

            let mut take = Box::pin(queue.take());
            for _ in 0..steps {
                if let Some(taken) = poll_once(&mut take).await {
                    items.push(taken.unwrap().into_item().data().clone());
                    break;
                }
                env.sleep_ms(1).await;
            }
            drop(take);

            // A handle that knows nothing of the dropped take.
            items.extend(drain(&Queue::new(&env.client, "/q").unwrap()).await);
            assert_eq!(items, ITEMS, "after {steps} steps");
        });
    }
}

#[test]
fn close_puts_the_item_back_in_its_place() {
    run(async |env| {
        let other = Queue::new(&env.other_client, "/q").unwrap();
        fill(other.clone()).await;
        drop_take_after_its_delete(&env, &Queue::new(&env.client, "/q").unwrap()).await;

        env.client.close().await.unwrap();

        assert_eq!(drain(&other).await, ITEMS);
    });
}

#[test]
fn an_item_that_may_not_be_put_back_waits_for_the_next_take() {
    run(async |env| {
        fill(Queue::new(&env.other_client, "/q").unwrap()).await;
        env.other_client.set_acl("/q", &[Acl::anyone(Perms::READ | Perms::DELETE)]).await.unwrap();
        let queue = Queue::new(&env.client, "/q").unwrap();

        drop_take_after_its_delete(&env, &queue).await;
        env.wait_for_retries().await;

        assert_eq!(drain(&queue).await, ITEMS);
    });
}

#[test]
fn an_item_that_is_put_back_keeps_its_acl() {
    let defaults: [fn(Builder) -> Builder; 4] = [
        |builder| builder,
        |builder| builder.default_acl(&Acl::open()),
        |builder| builder.default_acl(&marked_acl(0)),
        |builder| builder.acl_rule(|_| Some(Acl::open())),
    ];
    for (configure, is_exact) in defaults.into_iter().flat_map(|configure| [(configure, false), (configure, true)]) {
        run_with(configure, async |env| {
            fill(Queue::new(&env.other_client, "/q").unwrap().acl(&marked_acl(1))).await;
            let items = || Vec::from_iter(env.acls_by_path().into_iter().filter(|(path, _)| path.starts_with("/q/")));
            let before = items();
            let queue = Queue::new(&env.client, "/q").unwrap();

            drop_take_after_its_delete(&env, &if is_exact { queue.exact() } else { queue }).await;
            env.wait_for_retries().await;

            assert_eq!(items(), before, "exact: {is_exact}");
        });
    }
}

#[test]
fn a_default_acl_does_not_open_an_item_that_a_worker_moves() {
    let private = vec![Acl::ip(Perms::ALL, "127.0.0.1")];
    let readable_by_all = [private.clone(), Acl::read_only()].concat();
    run_with(
        |builder| builder.default_acl(&readable_by_all),
        async |env| {
            let producer = WorkQueue::new(&env.other_client, "/q").unwrap().acl(&private);
            producer.put(b"secret").await.unwrap();

            let delivery = WorkQueue::new(&env.client, "/q").unwrap().take().await.unwrap();
            delivery.requeue_at_tail().await.unwrap();

            let [name] = &env.children("/q/entries")[..] else { panic!("the queue must have one item") };
            assert_eq!(env.acls_by_path()[&format!("/q/entries/{name}")], private);
        },
    );
}

#[test]
fn a_consumer_that_cannot_copy_the_digests_puts_an_item_back_with_its_private_default() {
    let entry = |user| {
        Acl::digest(
            Perms::CREATE | Perms::DELETE | Perms::READ | Perms::WRITE,
            &zk_proto::acl::digest_id(user, "secret"),
        )
    };
    let team = [entry("first"), entry("second")];
    let log_in = |builder: Builder, user| builder.auth(AuthInfo::digest(user, "secret")).default_acl(&team);
    run_with(
        |builder| log_in(builder, "first"),
        async |env| {
            let second = Queue::new(&env.new_client_with(|builder| log_in(builder, "second")), "/q").unwrap();
            fill(second.clone()).await;

            drop_take_after_its_delete(&env, &Queue::new(&env.client, "/q").unwrap()).await;
            env.wait_for_retries().await;

            assert_eq!(drain(&second).await, ITEMS);
        },
    );
}
