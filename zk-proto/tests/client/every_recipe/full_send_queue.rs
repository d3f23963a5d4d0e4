//! A recipe keeps working while the program's awaited calls keep the send queue beyond its limits.

use smol::Task;
use zk_proto::Limits;

use super::kinds::{CountedWrite, Exclusive, Keeper, Recipe, ViewState, Waiting, Watching};
use crate::prelude::*;

/// The limit of the send queue, and of the requests in flight.
const MAX_REQUESTS: usize = 4;

pub(super) fn check(recipe: &Recipe) {
    with_full_send_queue(async |env| match recipe {
        Recipe::Exclusive(recipe) => check_holder(env, recipe).await,
        Recipe::Watching(recipe) => check_view(env, recipe).await,
        Recipe::KeptNode(keep) => check_kept_node(env, keep(&env.client)).await,
        Recipe::Waiting(recipe) => check_waiter(env, recipe).await,
        Recipe::OneShot(new) | Recipe::CountedWrite(CountedWrite { new, .. }) => {
            let calls = new(&env.client);
            for _ in 0..2 {
                env.expect_completes(calls()).await.unwrap();
            }
        }
    });
}

/// Runs `script` while tasks read in a loop. There are more tasks than the limits admit requests.
fn with_full_send_queue(script: impl AsyncFnOnce(&TestEnv)) {
    let mut limits = Limits::default();
    limits.backlog_requests = MAX_REQUESTS;
    limits.in_flight_requests = MAX_REQUESTS;
    run_with(
        |builder| builder.limits(limits),
        async |env| {
            env.limit_replies_per_second(50);
            let _load: Vec<_> = (0..3 * MAX_REQUESTS).map(|_| read_for_ever(&env)).collect();
            env.sleep_ms(100).await;
            assert_eq!(env.client.exists("/").send().await, Err(Error::Full));

            script(&env).await;

            assert_eq!(env.client.exists("/").send().await, Err(Error::Full));
        },
    );
}

fn read_for_ever(env: &TestEnv) -> Task<()> {
    let client = env.client.clone();
    env.spawn(async move {
        loop {
            client.exists("/").await.unwrap();
        }
    })
}

async fn check_holder(env: &TestEnv, recipe: &Exclusive) {
    (recipe.prepare)(&env.other_client).await.unwrap();
    let rival = (recipe.acquire_as_rival)(&env.other_client).await.unwrap();
    let acquiring = env.expect_blocked(env.spawn_acquire(&recipe.acquire, &env.client)).await;

    if let Some(release) = rival.release() {
        release.await.unwrap();
    }
    let holder = env.expect_completes(acquiring).await.unwrap();
    assert!(holder.reports_held());

    if let Some(release) = holder.release() {
        env.expect_completes(release).await.unwrap();
    }
    env.expect_completes((recipe.acquire_as_rival)(&env.other_client)).await.unwrap();
}

async fn check_view(env: &TestEnv, recipe: &Watching) {
    (recipe.write)(&env.other_client, "old").await;
    let view = (recipe.follow)(&env.client);
    env.wait_for_retries().await;
    assert_eq!((view.state)(), ViewState::text("old"));

    (recipe.write)(&env.other_client, "new").await;
    env.wait_for_retries().await;
    assert_eq!((view.state)(), ViewState::text("new"));

    env.while_disconnected((recipe.write)(&env.other_client, "missed")).await;
    env.wait_for_retries().await;
    assert_eq!((view.state)(), ViewState::text("missed"));
}

async fn check_kept_node(env: &TestEnv, keeper: Box<dyn Keeper>) {
    let path = env.expect_kept_node(&*keeper).await;

    env.other_client.delete(&path).await.unwrap();
    let path = env.expect_kept_node(&*keeper).await;

    env.expect_completes(keeper.remove()).await.unwrap();
    assert_eq!(env.data(&path), None);
}

async fn check_waiter(env: &TestEnv, recipe: &Waiting) {
    (recipe.block)(&env.other_client).await.unwrap();
    let waiting = env.expect_blocked(env.spawn((recipe.wait)(&env.client))).await;

    (recipe.unblock)(&env.other_client).await.unwrap();

    env.expect_completes(waiting).await.unwrap();
}

/// The padding keeps large transactions from filling the server's heap.
#[test]
fn bulk_writes_send_as_much_padding_as_with_an_empty_send_queue() {
    let count_padding = async |env: &TestEnv| {
        env.other_client.create("/a", b"").await.unwrap();
        let mut writes = BulkWrites::new(&env.client, (0..40).map(|_| Op::set_data("/a", vec![0; 50_000], None)));
        while let Some(written) = writes.next().await {
            written.result.unwrap();
        }
        env.wait_for_retries().await;
        env.requests().iter().filter(|request| request.entries == [OpCode::Check]).count()
    };
    let expected = run(async |env| count_padding(&env).await);
    assert!(expected > 0);

    with_full_send_queue(async |env| assert_eq!(count_padding(env).await, expected));
}
