//! Starts one call of a recipe of any kind, for the suites that interrupt calls.

use super::kinds::{Action, Calls, CountedWrite, LocalFuture, Recipe, Waiting};
use crate::prelude::*;

/// One call of a recipe.
#[derive(Clone, Copy, Debug)]
pub(super) enum Call {
    Acquire,
    Release,
    Remove,
    Block,
    Wait,
    Unblock,
    OneShot,
}

pub(super) fn calls_of(recipe: &Recipe) -> &'static [Call] {
    match recipe {
        Recipe::Exclusive(_) => &[Call::Acquire, Call::Release],
        // A view only reads.
        Recipe::Watching(_) => &[],
        Recipe::KeptNode(_) => &[Call::Remove],
        Recipe::Waiting(_) => &[Call::Block, Call::Wait, Call::Unblock],
        Recipe::OneShot(_) | Recipe::CountedWrite(_) => &[Call::OneShot],
    }
}

/// Starts a call. Its result does not matter.
pub(super) type Start = Box<dyn FnOnce() -> LocalFuture<'static>>;

/// Brings the recipe into the state in which it can make `call`. Also returns the recipe's handle,
/// if that outlives the call.
pub(super) async fn prepare(env: &TestEnv, recipe: &Recipe, call: Call) -> (Option<Calls>, Start) {
    let client = env.client.clone();
    let other = &env.other_client;
    match (recipe, call) {
        (Recipe::Exclusive(recipe), Call::Acquire) => {
            (recipe.prepare)(other).await.unwrap();
            (None, start_action(&recipe.acquire, client))
        }
        (Recipe::Exclusive(recipe), Call::Release) => {
            let holder = env.acquire_uncontended(recipe, &client).await;
            let release = async move {
                if let Some(release) = holder.release() {
                    _ = release.await;
                }
            };
            (None, Box::new(|| Box::pin(release)))
        }
        (Recipe::KeptNode(keep), Call::Remove) => {
            let keeper = keep(&client);
            (None, Box::new(|| Box::pin(async { _ = keeper.remove().await })))
        }
        (Recipe::Waiting(Waiting { block, .. }), Call::Block) => (None, start_action(block, client)),
        (Recipe::Waiting(Waiting { block, wait: action, .. }), Call::Wait)
        | (Recipe::Waiting(Waiting { block, unblock: action, .. }), Call::Unblock) => {
            block(other).await.unwrap();
            (None, start_action(action, client))
        }
        (Recipe::OneShot(new) | Recipe::CountedWrite(CountedWrite { new, .. }), Call::OneShot) => {
            let calls = new(&client);
            // The second call finds nodes that it can change.
            calls().await.unwrap();
            let handle = calls.clone();
            (Some(handle), Box::new(|| Box::pin(async move { _ = calls().await })))
        }
        _ => unreachable!("this kind of recipe has no {call:?}"),
    }
}

fn start_action<T: 'static>(action: &Action<T>, client: Client) -> Start {
    let action = action.clone();
    Box::new(|| Box::pin(async move { _ = action(&client).await }))
}
