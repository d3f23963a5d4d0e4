//! A write that `send` has queued does not depend on its future.

use futures_util::future::LocalBoxFuture;

use crate::prelude::*;

#[test]
fn close_sends_a_write_whose_future_was_dropped() {
    run(async |env| {
        drop(env.client.create("/a", b"").send());
        drop(env.client.multi().set_data("/a", b"new", None).send());

        env.client.close().await.unwrap();

        assert_eq!(env.data("/a").unwrap(), "new");
    });
}

#[test]
fn only_withdraw_and_its_own_time_limit_take_a_write_back() {
    run(async |env| {
        env.while_disconnected(async {
            drop(env.client.create("/dropped", b"").send());
            env.client.create("/withdrawn", b"").send().withdraw();
            drop(env.client.create("/timed-out", b"").timeout(SECOND).send());
            env.sleep_ms(2_000).await;
        })
        .await;
        env.wait_for_retries().await;

        assert_eq!(Vec::from_iter(env.acls_by_path().into_keys()), ["/dropped"]);
    });
}

#[test]
fn close_fails_while_the_future_of_an_unanswered_write_holds_its_error() {
    run(async |env| {
        let refused = env.client.create("/a", vec![0; 2 << 20]).send();
        env.disconnect_at_next(OpCode::Create2, Lost::Request);
        let lost = env.client.create("/a", b"").send();
        env.wait_for_retries().await;

        let incomplete = ErrorKind::CloseIncomplete { abandoned_writes: 2, is_confirmed: true };
        assert_eq!(env.client.close().await, Err(incomplete.into()));
        assert!(refused.await.is_err() && lost.await.is_err());
        assert_eq!(env.client.close().await, Ok(()), "the program has seen both errors");
    });
}

#[test]
fn close_fails_after_a_dropped_write_that_no_server_has_answered() {
    type Failure = dyn for<'a> Fn(&'a TestEnv) -> LocalBoxFuture<'a, ()>;
    let failures: [&Failure; 4] = [
        &|env| Box::pin(async { drop(env.client.create("/a", vec![0; 2 << 20]).send()) }),
        &|env| {
            Box::pin(env.while_disconnected(async {
                drop(env.client.create("/a", b"").timeout(SECOND).send());
                env.sleep_ms(2_000).await;
            }))
        },
        // The error arrives before the drop.
        &|env| {
            Box::pin(env.while_disconnected(async {
                let _sent = env.client.create("/a", b"").timeout(SECOND).send();
                env.sleep_ms(2_000).await;
            }))
        },
        &|env| {
            env.disconnect_at_next(OpCode::Create2, Lost::Request);
            Box::pin(async { drop(env.client.create("/a", b"").send()) })
        },
    ];
    for fail in failures {
        run(async |env| {
            fail(&env).await;
            env.wait_for_retries().await;

            let incomplete = Err(ErrorKind::CloseIncomplete { abandoned_writes: 1, is_confirmed: true }.into());
            assert_eq!(env.client.close().await, incomplete);
            assert_eq!(env.client.close().await, incomplete);
            assert_eq!(env.data("/a"), None);
        });
    }
}

#[test]
fn close_succeeds_after_writes_that_the_program_has_given_up_or_seen_fail() {
    run(async |env| {
        env.while_disconnected(async {
            env.client.create("/seen", b"").timeout(SECOND).send().await.unwrap_err();
            env.client.create("/withdrawn", b"").send().withdraw();
            assert!(poll_once(&mut env.client.create("/cancelled", b"").into_future()).await.is_none());
        })
        .await;

        assert_eq!(env.client.close().await, Ok(()));
    });
}
