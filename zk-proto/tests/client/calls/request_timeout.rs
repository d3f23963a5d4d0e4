//! The [default timeout](crate::support::request_timeout) and other time limits of plain calls.

use std::assert_matches;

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
            assert_eq!(assert_duration(&env, LIMIT, client.create("/a", b"")).await, Err(NOT_APPLIED.into()));
            assert_eq!(
                assert_duration(&env, LIMIT, client.create("/a/b", b"").parents()).await,
                Err(NOT_APPLIED.into())
            );
            assert_eq!(assert_duration(&env, LIMIT, chrooted.exists("/").send()).await, Err(NOT_APPLIED.into()));
            assert_eq!(
                assert_duration(&env, LIMIT * 3, client.exists("/").timeout(LIMIT * 3)).await,
                Err(NOT_APPLIED.into())
            );
            // This request completes only after the outage, so return it without awaiting it. The
            // `Some` keeps clippy from reporting a forgotten `.await`.
            Some(unlimited)
        });

        let unlimited = outage.await.unwrap();
        unlimited.await.unwrap();
        assert_eq!(env.children("/"), ["waits", "zookeeper"]);
    });
}

/// Sends 50 reads at once, each with a timeout of a second. Returns how many have timed out.
async fn count_timeouts(client: &Client) -> usize {
    let reads: Vec<_> = (0..50).map(|_| client.exists("/").timeout(SECOND).send()).collect();
    let errors = futures_util::future::join_all(reads).await.into_iter().filter_map(Result::err);
    errors.inspect(|error| assert_matches!(error.kind(), ErrorKind::TimedOut { .. }, "{error}")).count()
}

#[test]
fn pipelined_requests_time_out_only_if_the_server_stops_answering() {
    run(async |env| {
        env.limit_replies_per_second(10);
        let pipelined = env.client.pipelined();

        assert_eq!(count_timeouts(&pipelined).await, 0);
        assert!(count_timeouts(&env.client).await >= 39);
        env.set_fault_filter(|_, _| Some(Fault::StopAnswering));
        assert_eq!(count_timeouts(&pipelined).await, 50);
    });
}

#[test]
fn a_limited_future_that_is_cut_short_by_a_close_may_have_written() {
    run(async |env| {
        let write_and_wait = async {
            env.client.create("/a", b"").await.unwrap();
            env.other_client.sleep(5 * SECOND).await
        };
        let close = async {
            env.sleep_ms(1_000).await;
            env.client.close().await.unwrap();
        };

        let (result, ()) = zip(env.client.timeout(9 * SECOND, write_and_wait), close).await;

        assert_eq!(result, Err(ErrorKind::Ended { end: End::Closed, sent: Sent::Perhaps }.into()));
    });
}

#[test]
fn a_limited_future_returns_its_own_error() {
    run(async |env| {
        let error = env.client.timeout(SECOND, env.client.get_data("/a")).await.unwrap_err();

        assert_eq!(error.to_string(), r#"getData "/a": no such node"#);
    });
}

#[test]
fn the_error_of_a_limit_names_the_callers_file_and_line() {
    run(async |env| {
        let expected = format!("the time limit of 1s at {}:{} has passed", file!(), line!() + 1);
        let limited = env.client.timeout(SECOND, env.client.sleep(2 * SECOND));

        let error = limited.await.unwrap_err();

        assert_eq!(*error.kind(), ErrorKind::TimedOut { sent: Sent::Perhaps });
        assert!(error.to_string().starts_with(&expected), "{error}");
    });
}

#[test]
fn a_limit_fails_with_the_error_type_of_its_future() {
    run(async |env| {
        let endless = std::future::pending::<Result<(), Box<dyn std::error::Error>>>();

        let error = env.client.timeout(SECOND, endless).await.unwrap_err();

        assert_eq!(error.downcast_ref().map(Error::kind), Some(&ErrorKind::TimedOut { sent: Sent::Perhaps }));
    });
}

#[test]
fn a_timeout_in_an_outage_says_that_the_client_is_not_connected() {
    run(async |env| {
        let client = &env.client;
        let reads = zip(client.timeout(SECOND, client.exists("/")), client.exists("/").timeout(SECOND).send());

        let (limited, sent) = env.while_disconnected(reads).await;

        for error in [limited.unwrap_err(), sent.unwrap_err()] {
            assert!(error.to_string().contains("; not connected: "), "{error}");
        }
    });
}
