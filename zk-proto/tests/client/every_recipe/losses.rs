//! Tests each cause of losing a guard with each [`Query`]: a method, such as `status` or `lost`,
//! that reports whether the guard is still held. The query must report the loss in time. Only
//! `lost`, which releases the guard's node, may change anything on the server.
//!
//! A `Scene` has an in-memory server in virtual time. `scene.client` holds the guard, with a
//! session timeout of 10 s, and `scene.other` has a separate session.

use std::{cell::Cell, future::pending};

use smol::future::FutureExt;
use zk_testing::size::sized;

use super::{
    CaseLabel,
    kinds::{Exclusive, Recipe},
    queries::Query,
};
use crate::prelude::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Cause {
    // The session survives these three.
    Outage,
    BlockedDriver,
    ThrottledSyncs,
    // With these three, the guard's node is deleted.
    Removed,
    Expired,
    Closed,
}

/// What the server has seen of a run.
#[derive(Debug, PartialEq)]
struct Effects {
    requests: Vec<OpCode>,
    has_node: bool,
}

/// Runs each cause once without a query and once with each, and compares the effects on the server.
/// Skips recipes that do not have one holder at a time.
pub(super) fn check(name: &str, recipe: &Recipe) {
    let Recipe::Exclusive(recipe) = recipe else { return };
    let causes =
        [Cause::Outage, Cause::BlockedDriver, Cause::ThrottledSyncs, Cause::Removed, Cause::Expired, Cause::Closed];
    // Collect each query's name, and whether it gives up the node.
    let queries = run_with_short_session(async |scene| {
        let holder = scene.hold(recipe, &scene.client).await;
        Vec::from_iter(holder.queries().iter().map(|(name, query)| (*name, matches!(query, Query::Lost(_)))))
    });
    // A quick run tests two causes, and a full run all of them.
    for cause in causes.into_iter().take(sized(2, causes.len())) {
        let node_survives = matches!(cause, Cause::Outage | Cause::BlockedDriver | Cause::ThrottledSyncs);
        // A leader with `OnSuspend::UntilExpired` leads for as long as its session exists.
        let keeps_holding = node_survives && name == "leader_until_expired";
        let run = |query| {
            run_with_short_session(async |scene| lose_while_querying(&scene, recipe, cause, query, keeps_holding).await)
        };
        let without_query = run(None);
        assert_eq!(without_query.has_node, node_survives, "{cause:?}");

        for (index, (query, gives_up_node)) in queries.iter().enumerate() {
            let _label = CaseLabel(format!("{cause:?}, {query}"));
            let with_query = run(Some(index));
            if *gives_up_node && node_survives {
                assert!(!with_query.has_node);
            } else {
                assert_eq!(with_query, without_query);
            }
        }
    }
}

/// Causes a loss while the query with index `query` runs continuously. `None` is the baseline
/// without a query. `keeps_holding` says whether the query must still report the guard as held.
async fn lose_while_querying(
    scene: &Scene,
    recipe: &Exclusive,
    cause: Cause,
    query: Option<usize>,
    keeps_holding: bool,
) -> Effects {
    let holder = scene.hold(recipe, &scene.client).await;
    let node = holder.node();
    let created = scene.czxid(&holder.node());
    // Queue a rival. Without one, an election candidate would lead again right after its loss.
    let _successor = scene.expect_blocked(scene.spawn((recipe.rival)(&scene.other))).await;
    let (getter, wait) = match query.map(|index| holder.queries().swap_remove(index).1) {
        Some(Query::Getter(getter)) => (Some(getter), None),
        Some(Query::Wait(wait) | Query::Lost(wait)) => (None, Some(wait)),
        None => (None, None),
    };
    let has_returned = Cell::new(false);
    let assert_query_reports = |expected: bool| {
        if query.is_none() {
            return;
        }
        let reports_held = match &getter {
            Some(getter) => getter(),
            // A waiting query means "held" until it returns.
            None => !has_returned.get(),
        };
        assert_eq!(reports_held, expected, "holds: {reports_held}");
    };
    let querying = async {
        if let Some(wait) = wait {
            wait.await;
            has_returned.set(true);
        }
        while let Some(getter) = &getter {
            getter();
            scene.sleep_ms(250).await;
        }
        pending().await
    };
    let losing = async {
        let is_held = true;
        assert_query_reports(is_held);
        cause_loss(scene, cause, &node).await;
        // Only the driver can wake a waiting task.
        if getter.is_none() {
            scene.set_driver_blocked(false);
            scene.sleep_ms(1).await;
        }
        assert_query_reports(keeps_holding);

        // End the fault, and let the client recover before recording the effects.
        scene.set_driver_blocked(false);
        scene.set_cut_off(false);
        scene.clear_fault_filter();
        scene.sleep_ms(12_100).await;
        let requests = scene.requests().iter().map(|request| request.op).collect();
        Effects { requests, has_node: scene.czxid(&node) == created }
    };
    querying.or(losing).await
}

/// Returns at the first moment at which the holder must know of its loss.
async fn cause_loss(scene: &Scene, cause: Cause, node: &str) {
    match cause {
        Cause::Outage => scene.set_cut_off(true),
        Cause::BlockedDriver => scene.set_driver_blocked(true),
        Cause::ThrottledSyncs => scene.refuse_all(&[OpCode::Sync], ErrorCode::ThrottledOp),
        Cause::Removed => {
            scene.other.delete(node).await.unwrap();
            return scene.sleep_ms(1).await;
        }
        Cause::Expired => {
            scene.expire(&scene.client);
            return scene.sleep_ms(1_000).await;
        }
        Cause::Closed => return scene.client.close().await,
    }
    // With the first three causes, the guard is lost once the session could have expired.
    while let Some(valid_until) = scene.client.valid_until().filter(|until| *until > scene.now()) {
        scene.other.sleep_until(valid_until).await.unwrap();
    }
}
