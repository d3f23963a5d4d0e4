//! The [default timeout](crate::support::request_timeout) and other time limits of plain calls.

use crate::{
    prelude::*,
    support::request_timeout::{LIMIT, NOT_APPLIED, assert_duration, with_request_timeout},
};

#[test]
fn calls_time_out_by_default_unless_they_have_a_limit_of_their_own() {
    run_with(with_request_timeout, async |env| {
        let client = &env.client;
        let chrooted = env.client.chroot("/a").unwrap();
        let outage = env.while_disconnected(async {
            let unlimited = client.create("/waits", b"").timeout(Duration::MAX).send();
            assert_eq!(assert_duration(&env, LIMIT, client.create("/a", b"")).await, Err(NOT_APPLIED));
            assert_eq!(assert_duration(&env, LIMIT, client.create("/a/b", b"").parents()).await, Err(NOT_APPLIED));
            assert_eq!(assert_duration(&env, LIMIT, chrooted.exists("/").send()).await, Err(NOT_APPLIED));
            assert_eq!(assert_duration(&env, LIMIT * 3, client.exists("/").timeout(LIMIT * 3)).await, Err(NOT_APPLIED));
            // This request completes only after the outage, so return it without awaiting it. The
            // `Some` keeps clippy from reporting a forgotten `.await`.
            Some(unlimited)
        });

        let unlimited = outage.await.unwrap();
        unlimited.await.unwrap();
        assert_eq!(env.children("/"), ["waits", "zookeeper"]);
    });
}

#[test]
fn a_limited_future_that_is_cut_short_by_a_close_may_have_written() {
    run(async |env| {
        let write_and_wait = async {
            env.client.create("/a", b"").await.unwrap();
            env.sleep_ms(5_000).await;
        };
        let close = async {
            env.sleep_ms(1_000).await;
            env.client.close().await;
        };

        let (result, ()) = zip(env.client.timeout(9 * SECOND, write_and_wait), close).await;

        assert_eq!(result, Err(Error::Ended { end: End::Closed, sent: Sent::Perhaps }));
    });
}
