//! `caught_up` returns a view that shows every write that was completed before the call.

use super::{
    PrintOnPanic,
    kinds::{CaughtUp, Recipe, View, ViewState, Watching},
};
use crate::prelude::*;

pub(super) fn check(recipe: &Recipe) {
    let Recipe::Watching(recipe) = recipe else { panic!("the recipe has no view") };
    for version in [Version::V3_4, Version::V3_9] {
        let _label = PrintOnPanic(format!("{version:?}"));
        run_unconnected(version, |builder| builder, |env| shows_a_write_whose_event_is_in_transit(env, recipe));
    }
    run(|env| waits_for_the_load(env, recipe));
    run(|env| costs_one_sync_on_a_quiet_tree(env, recipe));
    run(|env| waits_for_a_throttled_read(env, recipe));
    run(|env| waits_through_an_outage(env, recipe, false));
    run(|env| waits_through_an_outage(env, recipe, true));
    run_with(|builder| builder.request_timeout(SECOND), |env| keeps_the_request_timeout(env, recipe));
    run_unconnected(Version::default(), |builder| builder, |env| fails_on_a_read_only_server(env, recipe));
    run(|env| fails_without_read_permission(env, recipe));
    run(|env| fails_when_the_client_has_ended(env, recipe));
}

/// Returns a view that has loaded the text "old".
async fn loaded(env: &TestEnv, recipe: &Watching) -> (impl Fn() -> ViewState + use<>, CaughtUp) {
    (recipe.write)(&env.other_client, "old").await;
    let View { state, caught_up, .. } = (recipe.follow)(&env.client);
    env.wait_for_retries().await;
    assert_eq!(state(), ViewState::text("old"));
    (state, caught_up.unwrap())
}

/// Writes "new", and calls `caught_up` before the client has received the event. So the reply to
/// the sync precedes those to the view's reads.
async fn catch_up_after_a_write(env: &TestEnv, recipe: &Watching, caught_up: &CaughtUp) -> Result<ViewState, Error> {
    env.limit_replies_per_second(100);
    env.block_driver();
    (recipe.write)(&env.other_client, "new").await;
    let call = env.spawn(caught_up());
    env.sleep_ms(1).await;
    env.unblock_driver();
    call.await
}

async fn shows_a_write_whose_event_is_in_transit(env: TestEnv, recipe: &Watching) {
    env.connect().await;
    let (state, caught_up) = loaded(&env, recipe).await;

    let shown = catch_up_after_a_write(&env, recipe, &caught_up).await;

    assert_eq!(shown, Ok(ViewState::text("new")));
    assert_eq!(state(), ViewState::text("new"));
}

async fn waits_for_the_load(env: TestEnv, recipe: &Watching) {
    (recipe.write)(&env.other_client, "old").await;
    env.limit_replies_per_second(100);

    let caught_up = (recipe.follow)(&env.client).caught_up.unwrap();

    assert_eq!(caught_up().await, Ok(ViewState::text("old")));
}

async fn costs_one_sync_on_a_quiet_tree(env: TestEnv, recipe: &Watching) {
    let (_, caught_up) = loaded(&env, recipe).await;
    let earlier_requests = env.requests().len();

    assert_eq!(caught_up().await, Ok(ViewState::text("old")));

    env.wait_for_retries().await;
    let sent: Vec<_> = env.requests()[earlier_requests..].iter().map(|request| request.op).collect();
    assert_eq!(sent, [OpCode::Multi], "a quorum sync is sent as a multi");
    assert_eq!(env.sent_count(OpCode::Sync), 0, "the view itself must send no sync");
}

async fn waits_for_a_throttled_read(env: TestEnv, recipe: &Watching) {
    let (_, caught_up) = loaded(&env, recipe).await;
    let mut fault = Some(Fault::Refuse(ErrorCode::ThrottledOp));
    env.set_fault_filter(move |_, request| fault.take_if(|_| request.op == OpCode::GetData));

    let shown = catch_up_after_a_write(&env, recipe, &caught_up).await;

    assert_eq!(shown, Ok(ViewState::text("new")));
    assert_eq!(env.faults().len(), 1);
}

async fn waits_through_an_outage(env: TestEnv, recipe: &Watching, expires: bool) {
    let (_, caught_up) = loaded(&env, recipe).await;
    env.limit_replies_per_second(100);
    env.cut_network();
    env.sleep_ms(1).await;
    (recipe.write)(&env.other_client, "new").await;

    let call = env.expect_blocked(env.spawn(caught_up())).await;
    if expires {
        env.expire(&env.client);
    }
    env.heal_network();

    assert_eq!(call.await, Ok(ViewState::text("new")));
}

/// The sync is answered, so the time runs out while the call waits for the view's reads.
async fn keeps_the_request_timeout(env: TestEnv, recipe: &Watching) {
    let (_, caught_up) = loaded(&env, recipe).await;
    env.refuse_all(&[OpCode::GetData], ErrorCode::ThrottledOp);
    let began = env.now();

    let shown = catch_up_after_a_write(&env, recipe, &caught_up).await;

    assert_matches!(&shown, Err(error) if matches!(error.kind(), ErrorKind::TimedOut { .. }));
    assert!(env.now().saturating_since(began) < 2 * SECOND);
    env.clear_fault_filter();
    env.wait_for_retries().await;
    assert_eq!(caught_up().await, Ok(ViewState::text("new")));
}

async fn fails_on_a_read_only_server(env: TestEnv, recipe: &Watching) {
    env.lose_quorum().await;

    let caught_up = (recipe.follow)(&env.client).caught_up.unwrap();

    assert_eq!(caught_up().await, Err(ErrorKind::Server(ErrorCode::NotReadOnly).into()));
}

async fn fails_without_read_permission(env: TestEnv, recipe: &Watching) {
    (recipe.write)(&env.other_client, "old").await;
    for path in env.acls_by_path().keys() {
        env.other_client.set_acl(path, &[Acl::anyone(Perms::WRITE)]).await.unwrap();
    }

    let caught_up = (recipe.follow)(&env.client).caught_up.unwrap();

    assert_eq!(caught_up().await, Err(ErrorKind::Server(ErrorCode::NoAuth).into()));
}

async fn fails_when_the_client_has_ended(env: TestEnv, recipe: &Watching) {
    let (_, caught_up) = loaded(&env, recipe).await;
    env.cut_network();
    let waiting = env.expect_blocked(env.spawn(caught_up())).await;

    env.drop_driver();

    assert_matches!(waiting.await, Err(error) if matches!(error.kind(), ErrorKind::Ended { .. }));
    assert_matches!(caught_up().await, Err(error) if matches!(error.kind(), ErrorKind::Ended { .. }));
}
