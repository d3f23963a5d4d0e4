//! Awaiting the handle of a kept node, a membership or a registration waits for its node.

use zk_proto::recipes::discovery::{Discovery, ServiceInstance};

use crate::prelude::*;

/// Completes with a handle that keeps the node `/a/db/us`.
type Awaited = Pin<Box<dyn Future<Output = Result<Box<dyn Send>, Error>> + Send + Sync>>;

fn awaited<H>(handle: H) -> Awaited
where
    H: IntoFuture<Output = Result<H, Error>, IntoFuture: Send + Sync> + Send + 'static,
{
    let future = handle.into_future();
    Box::pin(async move { Ok(Box::new(future.await?) as Box<dyn Send>) })
}

fn with_each_handle(script: impl AsyncFn(&TestEnv, fn(&Client) -> Awaited)) {
    let handles: [fn(&Client) -> Awaited; 3] = [
        |client| awaited(KeptNode::new(client, "/a/db/us").unwrap().keep()),
        |client| awaited(Group::new(client, "/a/db").unwrap().join("us", "").unwrap()),
        |client| awaited(Discovery::new(client, "/a").unwrap().register(&ServiceInstance::new("db", "us")).unwrap()),
    ];
    for start in handles {
        run(async |env| {
            ensure_path(&env.other_client, "/a/db", None).await.unwrap();
            script(&env, start).await;
        });
    }
}

#[test]
fn an_awaited_handle_has_its_node_and_keeps_it_until_it_is_dropped() {
    with_each_handle(async |env, start| {
        let handle = start(&env.client).await.unwrap();
        assert_eq!(env.ephemerals(), ["/a/db/us"]);

        env.expire(&env.client);
        env.wait_for_retries().await;
        assert_eq!(env.ephemerals(), ["/a/db/us"]);

        drop(handle);
        env.wait_for_retries().await;
        assert_eq!(env.ephemerals(), [""; 0]);
    });
}

#[test]
fn an_awaited_handle_waits_through_an_outage() {
    with_each_handle(async |env, start| {
        env.cut_network();
        let waiting = env.expect_blocked(env.spawn(start(&env.client))).await;

        env.heal_network();
        let _handle = waiting.await.unwrap();

        assert_eq!(env.ephemerals(), ["/a/db/us"]);
    });
}

#[test]
fn an_error_drops_the_handle_so_that_no_node_appears_later() {
    with_each_handle(async |env, start| {
        env.forbid("/a/db", Perms::CREATE).await;
        assert_eq!(start(&env.client).await.err(), Some(ErrorKind::Server(ErrorCode::NoAuth).into()));

        env.allow_everything("/a/db").await;
        env.sleep_ms(120_000).await;

        assert_eq!(env.ephemerals(), [""; 0]);
    });
}

#[test]
fn a_cancellation_drops_the_handle_and_deletes_its_node() {
    with_each_handle(async |env, start| {
        env.limit_replies_per_second(1);
        let waiting = env.spawn(start(&env.client));
        while env.ephemerals().is_empty() {
            env.sleep_ms(100).await;
        }

        drop(waiting);
        env.wait_for_retries().await;

        assert_eq!(env.ephemerals(), [""; 0]);
    });
}
