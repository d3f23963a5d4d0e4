//! A holder learns in time that it has lost its guard. Checking for that has no side effects,
//! except that a lock's `lost` method releases the node.
//!
//! For example, a lock holder calls `status` throughout an outage. That [`Query`] must report the
//! loss before the session can expire. And the server must see the same requests as in a run
//! without the calls.
//!
//! The session timeout is 10 s.

use std::{cell::Cell, future::pending};

use smol::future::or;
use zk_testing::size::sized;

use super::{
    PrintOnPanic,
    kinds::{Exclusive, Recipe},
    queries::Query,
};
use crate::prelude::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Cause {
    /// The client cannot reach the server.
    Outage,
    /// The task that runs the client's I/O and timers is not polled, but the holder still runs.
    BlockedDriver,
    /// A holder confirms its session with a periodic `sync`. If the server throttles each one, the
    /// guard is lost although the client stays connected.
    ThrottledSyncs,
    /// Another client deletes the guard's node.
    Removed,
    Expired,
    Closed,
}

impl Cause {
    /// Returns whether the loss is only presumed: the client can no longer be sure that its session
    /// is alive, but the test's server has not expired it.
    fn node_survives(self) -> bool {
        matches!(self, Self::Outage | Self::BlockedDriver | Self::ThrottledSyncs)
    }
}

struct QueryInfo {
    name: &'static str,
    releases_node: bool,
}

/// What the server has seen of a run.
#[derive(Debug, PartialEq)]
struct Effects {
    requests: Vec<OpCode>,
    has_node: bool,
}

/// For each cause, compares the effects on the server of each query with those of a baseline run.
pub(super) fn check(recipe: &Recipe) {
    let Recipe::Exclusive(recipe) = recipe else { panic!("the recipe has no holder") };
    let causes =
        [Cause::Outage, Cause::BlockedDriver, Cause::ThrottledSyncs, Cause::Removed, Cause::Expired, Cause::Closed];
    let queries = list_queries(recipe);
    // A quick run tests two causes, and a full run all of them.
    for cause in causes.into_iter().take(sized(2, causes.len())) {
        let keeps_holding = cause.node_survives() && recipe.is_held_until_expiry;
        let case = Case { recipe, cause, keeps_holding };

        let baseline = case.run(None);
        assert_eq!(baseline.has_node, cause.node_survives(), "{cause:?}");

        for (index, query) in queries.iter().enumerate() {
            let _label = PrintOnPanic(format!("{cause:?}, {}", query.name));
            let effects = case.run(Some(index));
            if query.releases_node && cause.node_survives() {
                // The node survives in the baseline, so its absence shows that `lost` deleted it.
                assert!(!effects.has_node);
            } else {
                assert_eq!(effects, baseline);
            }
        }
    }
}

fn list_queries(recipe: &Exclusive) -> Vec<QueryInfo> {
    run_with_short_session(async |env| {
        let holder = env.acquire_uncontended(recipe, &env.client).await;
        let mut queries = Vec::new();
        for (name, query) in holder.queries() {
            queries.push(QueryInfo { name, releases_node: matches!(query, Query::Lost(_)) });
        }
        queries
    })
}

struct Case<'a> {
    recipe: &'a Exclusive,
    cause: Cause,
    /// Whether queries must report the guard as held in spite of `cause`.
    keeps_holding: bool,
}

impl Case<'_> {
    /// Acquires a guard, and loses it while the query with this index, if any, runs.
    fn run(&self, query_index: Option<usize>) -> Effects {
        run_with_short_session(async |env| {
            let holder = env.acquire_uncontended(self.recipe, &env.client).await;
            let node = holder.node();
            let created = env.czxid(&node);
            // Without a rival, an election candidate would lead again right after its loss.
            let _rival = env.expect_blocked(env.spawn((self.recipe.acquire_as_rival)(&env.other_client))).await;

            let query = query_index.map(|index| holder.queries().swap_remove(index).1);
            match query {
                None => self.lose_without_query(&env, &node).await,
                Some(Query::Getter(is_held)) => self.lose_while_calling(&env, &node, &*is_held).await,
                Some(Query::Wait(loss) | Query::Lost(loss)) => self.lose_while_awaiting(&env, &node, loss).await,
            }

            let requests = env.requests().iter().map(|request| request.op).collect();
            // Compare the `czxid`, because the rival may have created a node at the same path.
            Effects { requests, has_node: env.czxid(&node) == created }
        })
    }

    /// The baseline: the same steps as in `lose_while_awaiting`, with no query.
    async fn lose_without_query(&self, env: &TestEnv, node: &str) {
        cause_loss(env, self.cause, node).await;
        let_driver_run(env).await;
        recover(env).await;
    }

    async fn lose_while_calling(&self, env: &TestEnv, node: &str, is_held: &dyn Fn() -> bool) {
        // Call the getter throughout, so that any side effect shows up in the run's `Effects`.
        let keep_calling = async {
            loop {
                is_held();
                env.sleep_ms(250).await;
            }
        };
        let lose = async {
            assert!(is_held());
            cause_loss(env, self.cause, node).await;
            assert_eq!(is_held(), self.keeps_holding);
            recover(env).await;
        };
        or(keep_calling, lose).await;
    }

    async fn lose_while_awaiting(&self, env: &TestEnv, node: &str, loss: impl Future<Output = ()>) {
        let is_waiting = Cell::new(true);
        let wait = async {
            loss.await;
            is_waiting.set(false);
            // `or` ends with the first future that completes, and that must be `lose`.
            pending::<()>().await;
        };
        let lose = async {
            assert!(is_waiting.get());
            cause_loss(env, self.cause, node).await;
            // Only the driver can wake a waiting task.
            let_driver_run(env).await;
            assert_eq!(is_waiting.get(), self.keeps_holding);
            recover(env).await;
        };
        or(wait, lose).await;
    }
}

async fn let_driver_run(env: &TestEnv) {
    env.unblock_driver();
    env.sleep_ms(1).await;
}

/// Ends all faults, and waits for the client to reconnect and clean up. The client may delay a
/// delete for 12 s (`Config::late_write_wait`), in case a stalled server still applies a lost
/// write. The wait outlasts that delay, and the reconnect back-off.
async fn recover(env: &TestEnv) {
    env.unblock_driver();
    env.heal_network();
    env.clear_fault_filter();
    env.sleep_ms(12_100).await;
}

/// Returns at the first moment at which the holder must know of its loss.
async fn cause_loss(env: &TestEnv, cause: Cause, node: &str) {
    match cause {
        Cause::Outage => env.cut_network(),
        Cause::BlockedDriver => env.block_driver(),
        Cause::ThrottledSyncs => env.refuse_all(&[OpCode::Sync], ErrorCode::ThrottledOp),
        Cause::Removed => {
            env.other_client.delete(node).await.unwrap();
            // Lets the watch event arrive.
            env.sleep_ms(1).await;
        }
        Cause::Expired => {
            env.expire(&env.client);
            // The client learns of the expiry only when it has reconnected.
            env.sleep_ms(1_000).await;
        }
        Cause::Closed => env.client.close().await.unwrap(),
    }
    if cause.node_survives() {
        wait_until_session_may_have_expired(env).await;
    }
}

async fn wait_until_session_may_have_expired(env: &TestEnv) {
    // Loop in case a reply has extended the deadline. Use the other client's timer, because
    // this client's driver may be blocked.
    while let Some(valid_until) = env.client.valid_until().filter(|until| *until > env.now()) {
        env.other_client.sleep_until(valid_until).await.unwrap();
    }
}
