//! When a client ends, every recipe handle reports that, and every pending future returns.
//!
//! Also checks that a guard does not overstate how long its session is valid.
//!
//! `scene.client` is under test, and `scene.other` is a second client that no fault affects.
//! `settle` lets 12 s of virtual time pass. `expect_soon` awaits a future, and panics if it takes
//! longer than that.
//!
//! The kinds of recipes are `Exclusive` (one holder, as of a lock), `Followed` (a view, such as a
//! cache), `Kept` (keeps a node alive), `Waiting` (such as a barrier), `Calls` (one-shot calls),
//! and `Counted` (calls whose writes can be counted on the server).

use super::{
    CaseLabel,
    kinds::{Exclusive, Recipe, ViewState},
};
use crate::prelude::*;

use zk_testing::size::sized;

const THROTTLED: Fault = Fault::Refuse(ErrorCode::ThrottledOp);

/// Why the client ends.
#[derive(Clone, Copy, Debug)]
enum Cause {
    Close,
    Detach,
    /// The driver is dropped, as when its runtime shuts down.
    DropDriver,
    Expire,
    /// The credentials are refused on the next connection.
    FailAuth,
    /// The client stays disconnected for longer than `give_up_after`.
    GiveUp,
}

/// When the client ends.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Moment {
    Connected,
    Disconnected,
    /// Before the driver has seen the handle.
    RightAfterCreation,
    /// Before the handle is made.
    BeforeCreation,
}

fn configure(builder: Builder) -> Builder {
    builder.on_expiry(OnExpiry::End).auth(AuthInfo::digest("user", "word")).give_up_after(Duration::from_secs(50))
}

/// Ends `scene.client` by `cause`, and waits until it reports `Ended`.
async fn end(scene: &Scene, cause: Cause) {
    let client = &scene.client;
    match cause {
        Cause::Close => client.close().await,
        Cause::Detach => drop(client.detach()),
        Cause::DropDriver => scene.drop_driver(),
        Cause::Expire => {
            scene.expire(client);
            scene.set_cut_off(false);
        }
        Cause::FailAuth => {
            scene.refuse_all(&[OpCode::Auth], ErrorCode::AuthFailed);
            scene.drop_connection().await;
        }
        Cause::GiveUp => scene.set_cut_off(true),
    }
    let mut states = client.states();
    while states.next().await.is_some() {}
    assert!(matches!(client.state(), State::Ended(_)));
}

/// Creates a recipe handle with `make`, and ends the client at `moment`. Returns the handle.
async fn end_with<T>(scene: &Scene, cause: Cause, moment: Moment, make: impl FnOnce() -> T) -> T {
    if moment == Moment::BeforeCreation {
        end(scene, cause).await;
        return make();
    }
    let made = make();
    if moment != Moment::RightAfterCreation {
        scene.settle().await;
    }
    if moment == Moment::Disconnected {
        scene.set_cut_off(true);
        scene.sleep_ms(1).await;
    }
    end(scene, cause).await;
    made
}

pub(super) fn check(recipe: &Recipe) {
    if let Recipe::Exclusive(recipe) = recipe {
        check_guard_validity(recipe);
    }
    check_every_end(recipe);
}

fn check_guard_validity(recipe: &Exclusive) {
    // `sized(quick, full)` depends on `ZK_TEST_FULL`.
    for polls in (1..8).step_by(sized(4, 1)) {
        run(async |scene| with_a_slow_caller(&scene, recipe, polls).await);
    }
    for fault in [Fault::Stall, THROTTLED] {
        for step in 0..sized(1, 4) {
            run(async |scene| without_a_leader(&scene, recipe, fault, step * 4_000).await);
        }
    }
    run(async |scene| with_throttled_syncs(&scene, recipe).await);
}

fn check_every_end(recipe: &Recipe) {
    let causes = [Cause::Close, Cause::Detach, Cause::DropDriver, Cause::Expire, Cause::FailAuth, Cause::GiveUp];
    let moments = [Moment::Connected, Moment::Disconnected, Moment::RightAfterCreation, Moment::BeforeCreation];
    for (row, cause) in causes.into_iter().enumerate() {
        // A quick run tests one moment for each cause, and a full run all of them.
        for moment in moments.into_iter().cycle().skip(row).take(sized(1, moments.len())) {
            let _label = CaseLabel(format!("{cause:?}, {moment:?}"));
            run_with(configure, async |scene| check_end_is_reported(&scene, recipe, cause, moment).await);
        }
    }
}

/// Polls an acquire `polls` times, and then expires the session. The acquire may already have all
/// its replies, and so return a guard. That guard must not claim to hold a deleted node.
async fn with_a_slow_caller(scene: &Scene, recipe: &Exclusive, polls: usize) {
    (recipe.prepare)(&scene.other).await.unwrap();
    let mut taking = (recipe.take)(&scene.client);
    for _ in 0..polls {
        if poll_once(&mut taking).await.is_some() {
            return;
        }
        scene.sleep_ms(1).await;
    }
    scene.expire(&scene.client);
    scene.settle().await;

    if let Some(Ok(holder)) = poll_once(&mut taking).await {
        if holder.reports_held() {
            assert!(scene.ephemerals().contains(&holder.node()), "after {polls} polls");
        }
    }
}

/// Simulates a server that has lost its leader: it answers reads, but each `sync` gets `fault`. The
/// leader may expire the session one timeout after the server last reported it as alive. So the
/// holder's successful reads must not keep extending `valid_until`.
async fn without_a_leader(scene: &Scene, recipe: &Exclusive, fault: Fault, after_millis: u64) {
    (recipe.prepare)(&scene.other).await.unwrap();
    let holder = (recipe.take)(&scene.client).await.unwrap();
    scene.sleep_ms(after_millis).await;
    // The session timeout is 60 s. A reply moves `valid_until` to 45 s after its request was sent.
    // Replies to reads do so only until the next `sync`, which is due within 7.5 s. That makes at
    // most 52.5 s from now.
    let latest_valid_until = scene.client.driver_time() + 60 * SECOND * 7 / 8;
    scene.set_fault_filter(move |_, request| (request.op == OpCode::Sync).then_some(fault));

    for _ in 0..30 {
        let _read = scene.client.exists("/").send();
        scene.sleep_ms(1_000).await;
    }

    assert!(
        holder.reports_held() && scene.client.valid_until() <= Some(latest_valid_until),
        "{fault:?} after {after_millis} ms"
    );
}

/// Checks that a 60 s session stays valid through 29 s of throttled syncs, but not through 55 s.
async fn with_throttled_syncs(scene: &Scene, recipe: &Exclusive) {
    (recipe.prepare)(&scene.other).await.unwrap();
    let holder = (recipe.take)(&scene.client).await.unwrap();
    let is_valid = || scene.client.valid_until() > Some(scene.client.driver_time());

    for (millis, survives) in [(29_000, true), (55_000, false)] {
        scene.set_fault_filter(|_, request| (request.op == OpCode::Sync).then_some(THROTTLED));
        scene.sleep_ms(millis).await;
        assert_eq!(is_valid(), survives);
        scene.set_fault_filter(|_, _| None);
        scene.sleep_ms(60_000).await;
        assert!(is_valid(), "replies extend the validity again");
        if survives {
            assert!(holder.reports_held());
        }
    }
}

async fn check_end_is_reported(scene: &Scene, recipe: &Recipe, cause: Cause, moment: Moment) {
    let client = &scene.client;
    match recipe {
        Recipe::Exclusive(recipe) => {
            (recipe.prepare)(&scene.other).await.unwrap();
            let holder = (recipe.take)(client).await.unwrap();
            let waiter = end_with(scene, cause, moment, || scene.spawn((recipe.rival)(client))).await;
            scene.expect_lost(&*holder).await;
            assert!(scene.expect_soon(waiter).await.is_err());
            assert!(scene.expect_soon((recipe.take)(client)).await.is_err());
        }
        Recipe::Followed(recipe) => {
            (recipe.write)(&scene.other, "good").await;
            let follow = || {
                let view = (recipe.follow)(client);
                (scene.spawn((view.wait_for_end)()), view)
            };
            let (ended, view) = end_with(scene, cause, moment, follow).await;
            scene.expect_soon(ended).await;
            assert_eq!((view.state)(), ViewState::Unreliable);
            scene.expect_soon((view.wait_for_end)()).await;
        }
        Recipe::Kept(keep) => {
            let keeper = end_with(scene, cause, moment, || keep(client)).await;
            assert_eq!(keeper.state(), KeptState::Ended);
            scene.expect_soon(keeper.wait_for_end()).await;
        }
        Recipe::Waiting(recipe) => {
            (recipe.block)(&scene.other).await.unwrap();
            let waiter = end_with(scene, cause, moment, || scene.spawn((recipe.wait)(client))).await;
            assert!(scene.expect_soon(waiter).await.is_err());
        }
        Recipe::Calls(new) | Recipe::Counted { new, .. } => {
            let call = new(client);
            scene.set_cut_off(moment != Moment::Connected);
            let first = end_with(scene, cause, moment, || scene.spawn(call())).await;
            assert_eq!(scene.expect_soon(first).await.is_ok(), moment == Moment::Connected);
            assert!(scene.expect_soon(call()).await.is_err());
        }
    }
}
