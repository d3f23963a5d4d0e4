//! Which updates and transactions of a [burst](crate::support::lost_bursts) fail when the
//! connection is lost.

use crate::{
    prelude::*,
    support::lost_bursts::{UNRETRIED_WRITE_WINDOW, prepare_idle_queue},
};

/// The recipes that read a node before they write it.
#[derive(Clone, Copy, PartialEq)]
enum Recipe {
    Update,
    Transact,
}

/// Creates `path` with `recipe`. Returns whether the recipe reports the write as applied.
async fn create_after_read(client: Client, path: String, recipe: Recipe) -> bool {
    if recipe == Recipe::Update {
        return update(&client, &path, |_| Change::set("new")).await.is_ok();
    }
    let create = async |nodes: &mut Transaction| nodes.write(&path, Bytes::from("new"));
    transact(&client, RetryPolicy::default(), create).await.is_ok()
}

/// Makes the server apply one create below `/t`, and then go silent.
///
/// The applied create keeps the recipes from retrying the lost ones. If `/t` were unchanged, that
/// would prove a retry safe. Once `/t` has changed, a recipe cannot tell whether its node was never
/// created, or was created and deleted again.
fn stop_answering_at_second_write(env: &TestEnv) {
    let mut faults = [None, Some(Fault::StopAnswering)].into_iter();
    env.set_fault_filter(move |_, request| if request.op.is_write() { faults.next()? } else { None });
}

#[test]
fn a_disconnect_fails_only_the_updates_and_transactions_in_flight() {
    const CALLS: usize = 300;
    for recipe in [Recipe::Update, Recipe::Transact] {
        run_with_short_session(async |env| {
            prepare_idle_queue(&env).await;
            // The replies to the reads come slowly, so that they hardly widen the window.
            env.limit_replies_per_second(20);
            stop_answering_at_second_write(&env);
            let create = |number| create_after_read(env.client.clone(), format!("/t/{number}"), recipe);
            let calls = Vec::from_iter((0..CALLS).map(|number| env.spawn(create(number))));

            let mut applied = 0;
            for call in calls {
                applied += usize::from(call.await);
            }

            let given_up = CALLS - applied;
            // One window of writes is lost. The reads may have widened it a little beyond its
            // minimum. An update that creates its node also reads it, and that read takes twice as
            // much of the window as the write.
            let least = if recipe == Recipe::Update { UNRETRIED_WRITE_WINDOW / 3 } else { UNRETRIED_WRITE_WINDOW };
            assert!((least..2 * UNRETRIED_WRITE_WINDOW).contains(&given_up), "{given_up} were given up");
            assert_eq!(env.children("/t").len(), applied);
        });
    }
}
