//! A call that has timed out or was dropped never changes a node that another client creates
//! afterwards.
//!
//! Each run cuts our client off at the next request of a call, and abandons the call. An operator
//! deletes the recipe's nodes, and the other client uses the recipe, which often gives its nodes
//! the same names. Then our client reconnects, and finishes its background work.

use std::any::Any;

use zk_proto::Zxid;
use zk_testing::size::sized;

use super::{
    PrintOnPanic,
    kinds::{CountedWrite, Recipe},
    single_calls::{Call, calls_of, prepare},
};
use crate::prelude::*;

/// How the call is abandoned.
#[derive(Clone, Copy, Debug)]
struct Case {
    /// The position of the request, among those of the call, at which the outage begins.
    position: usize,
    loss: Lost,
    /// Whether the client has a `request_timeout`. A call that outlasts it is dropped too.
    times_out: bool,
}

pub(super) fn check(name: &str, recipe: &Recipe) {
    for &call in calls_of(recipe) {
        let mut position = 0;
        while check_position(name, recipe, call, position) {
            position += 1;
        }
        assert!(position > 0, "{call:?} sends no request");
    }
}

/// Returns false if the call has no request at `position`.
fn check_position(name: &str, recipe: &Recipe, call: Call, position: usize) -> bool {
    let losses = [Lost::Request, Lost::ReplyAndSession, Lost::Reply, Lost::RequestAndSession];
    let cases = [true, false].into_iter().flat_map(|times_out| losses.map(|loss| Case { position, loss, times_out }));
    // A quick run tests one case at each position, and a full run all eight. The stride is odd, so
    // that it reaches every case.
    cases.cycle().skip(3 * position).take(sized(1, 8)).all(|case| {
        let _label = PrintOnPanic(format!("{call:?}, {case:?}"));
        let configure = |builder: Builder| if case.times_out { builder.request_timeout(SECOND) } else { builder };
        run_with(configure, async |env| check_case(&env, name, recipe, call, case).await)
    })
}

/// Returns false if the call has no request at the position of `case`.
async fn check_case(env: &TestEnv, name: &str, recipe: &Recipe, call: Call, case: Case) -> bool {
    let (_handle, start) = prepare(env, recipe, call).await;
    env.wait_for_retries().await;
    let outage_begins_at = env.requests().len() + case.position;
    let network = env.clone();
    env.set_fault_filter(move |position, _| {
        (position == outage_begins_at).then(|| {
            network.cut_network();
            Fault::Disconnect(case.loss)
        })
    });
    let task = env.spawn(start());
    env.sleep_ms(2_000).await;
    drop(task);
    env.clear_fault_filter();
    if !env.has_lost_connection() {
        return false;
    }

    for name in env.children("/").iter().filter(|name| name.starts_with('a')) {
        delete_recursive(&env.other_client, &format!("/{name}")).await.unwrap();
    }
    let _successor = run_successor(env, recipe, call).await;
    // Lets the server delete the successor's empty containers, which can be nested.
    env.sleep_ms(31_000).await;
    let theirs = revisions(env);

    env.connect().await;
    // Outlasts the wait for late writes, and a retry after it.
    env.sleep_ms(30_000).await;

    if name == "leader_with_a_prefix" && has_queued_delete_during_outage(env, outage_begins_at) {
        return true;
    }
    let now = revisions(env);
    for (path, revision) in &theirs {
        assert_eq!(now.get(path), Some(revision), "the abandoned call has changed {path}");
    }
    true
}

/// Returns whether the outage began between the check of a node and its delete. That is a
/// documented limit of `node_prefix`: no server can make a delete depend on a `czxid`, so the
/// delete waits in the send queue, and hits any node with the same name.
fn has_queued_delete_during_outage(env: &TestEnv, outage_begins_at: usize) -> bool {
    let ops: Vec<_> =
        env.requests().iter().skip(outage_begins_at.saturating_sub(1)).map(|request| request.op).collect();
    ops.starts_with(&[OpCode::Exists, OpCode::RemoveWatches, OpCode::Delete])
}

/// Lets the other client create the nodes that `call` would change. The result keeps them alive.
async fn run_successor(env: &TestEnv, recipe: &Recipe, call: Call) -> Option<Box<dyn Any>> {
    let other = &env.other_client;
    match recipe {
        Recipe::Exclusive(recipe) => {
            (recipe.prepare)(other).await.unwrap();
            return Some(Box::new((recipe.acquire)(other).await.unwrap()));
        }
        Recipe::KeptNode(keep) => return Some(Box::new(keep(other))),
        Recipe::Waiting(recipe) if matches!(call, Call::Wait) => (recipe.unblock)(other).await.unwrap(),
        Recipe::Waiting(recipe) => (recipe.block)(other).await.unwrap(),
        Recipe::OneShot(new) | Recipe::CountedWrite(CountedWrite { new, .. }) => new(other)().await.unwrap(),
        Recipe::Watching(_) => unreachable!("a view makes no call"),
    }
    None
}

/// Returns the `czxid` and `mzxid` of each node.
fn revisions(env: &TestEnv) -> BTreeMap<String, (Zxid, Zxid)> {
    let nodes = env.server().dump("/").into_iter();
    nodes.map(|node| (node.path, (node.stat.czxid, node.stat.mzxid))).collect()
}
