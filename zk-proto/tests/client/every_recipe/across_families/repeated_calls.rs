//! Retrying a call such as `synced` or `established` while the recipe's background task fails with
//! `NoAuth`.
//!
//! Left alone, the task retries with a growing back-off. A repeated call makes it retry sooner, at
//! most twice a second, and returns the result of that attempt.
//!
//! An ACL change fires no watch, so the task notices it only by retrying.

use std::assert_matches;

use crate::{prelude::*, support::hidden_nodes::run_on_3_8_and_3_9};

fn no_auth() -> Result<(), Error> {
    Err(ErrorKind::Server(ErrorCode::NoAuth).into())
}

/// Calls a method such as `synced`, on the same recipe each time.
type Call = Box<dyn Fn() -> Pin<Box<dyn Future<Output = Result<(), Error>>>>>;

/// Binds a method to its recipe, and erases their types.
fn bind<R: 'static, T>(recipe: R, method: impl AsyncFn(&R) -> Result<T, Error> + Copy + 'static) -> Call {
    let recipe = Rc::new(recipe);
    Box::new(move || {
        let recipe = recipe.clone();
        Box::pin(async move { method(&recipe).await.map(drop) })
    })
}

/// Runs a script for each cache-like recipe, after an ACL has hidden one of its nodes for two
/// minutes. The script gets that node's path, and the call that waits for the recipe's data.
///
/// The two minutes let the task's back-off grow. So an attempt that follows promptly is caused by
/// the script, not by the task's own timer.
fn with_each_denied_recipe(script: impl AsyncFn(&TestEnv, &str, Call)) {
    type Start = fn(&Client) -> Call;
    let follow_release: Start = |client| {
        bind(ConfigReleases::new(client, "/t", RawSettings).unwrap().follow().unwrap(), FollowedRelease::synced)
    };
    let recipes: [(&str, Start); 7] = [
        ("/t", |client| bind(TreeCache::new(client, "/t").unwrap(), TreeCache::synced)),
        ("/t", |client| bind(ChildrenCache::new(client, "/t").unwrap(), ChildrenCache::synced)),
        ("/t", |client| bind(Group::new(client, "/t").unwrap().members().unwrap(), Members::synced)),
        ("/t", |client| bind(SharedMap::new(client, "/t", Utf8).unwrap(), SharedMap::synced)),
        ("/t", |client| bind(SharedValue::new(client, "/t", Utf8).unwrap(), SharedValue::synced)),
        ("/current", follow_release),
        ("/key", follow_release),
    ];
    for (path_suffix, start) in recipes {
        run_on_3_8_and_3_9(async |env| {
            // Creates `/t`, `/t/current`, and a node for the setting `key`.
            let settings = Settings::from([("key".into(), Bytes::new())]);
            ConfigReleases::new(&env.other_client, "/t", RawSettings).unwrap().publish(&settings).await.unwrap();
            let path = env.acls_by_path().into_keys().find(|path| path.ends_with(path_suffix)).unwrap();
            env.hide_by_acl(&path).await;
            let call = start(&env.client);
            assert_eq!(call().await, no_auth());
            env.sleep_ms(120_000).await;
            script(env, &path, call).await;
        });
    }
}

#[test]
fn a_repeated_call_makes_a_new_attempt_twice_a_second() {
    with_each_denied_recipe(async |env, path, call| {
        let began = env.now();
        let requests_before = env.requests().len();

        // Two concurrent calls share one attempt, so ten rounds take 5 s.
        for _ in 0..10 {
            assert_eq!(zip(call(), call()).await, (no_auth(), no_auth()));
        }
        let requests = env.requests().len() - requests_before;
        env.unhide(path).await;

        assert_eq!(call().await, Ok(()));
        // The eleventh call adds at most half a second, which `as_secs` rounds off.
        assert_eq!(env.now().saturating_since(began).as_secs(), 5, "{path}");
        // Each of the ten attempts takes at least one request, and on average fewer than four.
        assert!((10..40).contains(&requests), "{path}: {requests}");
    });
}

#[test]
fn adding_credentials_triggers_an_immediate_retry() {
    with_each_denied_recipe(async |env, path, call| {
        env.unhide(path).await;

        // These credentials grant nothing. But the client cannot know that, so the task retries.
        env.client.add_auth(AuthInfo::digest("new", "secret")).await.unwrap();
        env.sleep_ms(100).await;

        // The call needs no request, so the task had succeeded before the call.
        let requests = env.requests().len();
        assert_eq!(call().await, Ok(()), "{path}");
        assert_eq!(env.requests().len(), requests, "{path}");
    });
}

#[test]
fn a_repeated_call_fails_during_an_outage_and_reports_the_end_of_the_client() {
    with_each_denied_recipe(async |env, path, call| {
        // No attempt can finish without a connection, so the call returns the last error. The
        // exception is a denied setting of `ConfigReleases`: the subscriber clears that error on a
        // disconnect, so its call would wait for the reconnect.
        let is_setting = path.ends_with("/key");
        if !is_setting {
            assert_eq!(env.while_disconnected(call()).await, no_auth());
        }

        env.drop_driver();

        assert_matches!(call().await, Err(error) if matches!(error.kind(), ErrorKind::Ended { .. }));
    });
}

/// The loop awaits nothing but the call. If that returned the stored error without yielding, the
/// background task would never get to retry.
#[test]
fn calling_in_a_loop_lets_a_refused_kept_node_or_candidate_retry() {
    let recipes: [fn(&Client) -> Call; 2] = [
        |client| bind(KeptNode::new(client, "/t/a").unwrap().keep(), Kept::established),
        |client| {
            bind(LeaderLatch::new(client, "/t").unwrap().campaign(), async |candidate| {
                candidate.gained().await.map(drop)
            })
        },
    ];
    for start in recipes {
        run_on_3_8_and_3_9(async |env| {
            env.other_client.create("/t", b"").await.unwrap();
            env.hide_by_acl("/t").await;
            let call = start(&env.client);
            assert_eq!(call().await, no_auth());
            env.unhide("/t").await;

            let mut calls = 0;
            while call().await.is_err() {
                calls += 1;
                assert!(calls < 10, "the task did not run");
            }
        });
    }
}
