//! How a client's sessions start, are renewed and end, and which cause it reports for a loss. Also
//! covers what a session is set up with: the builder, credentials, the runtime and its clock.
//!
//! The server grants a session timeout of 9 s (`TIMEOUT`).
//!
//! A stream from `states()` begins with the current state, which most tests skip.

use zk_proto::{
    client::{Driver, Runtime},
    session::LossCause,
};

use crate::prelude::*;

const NEXT_SESSION: SessionId = SessionId(0x99);

fn ended(end: End, sent: Sent) -> Error {
    ErrorKind::Ended { end, sent }.into()
}

#[test]
fn a_new_validity_margin_applies_at_once_to_all_clones_and_to_the_next_session() {
    run_with_short_session(async |env| {
        let clone = env.client.clone();
        let time_left = async || {
            clone.sync("/").await.unwrap();
            clone.valid_until().unwrap().saturating_since(env.now())
        };
        assert_eq!(time_left().await, Duration::from_millis(7_500));
        let before = clone.valid_until().unwrap();

        env.client.set_validity_margin(4 * SECOND);

        assert_eq!(before.saturating_since(clone.valid_until().unwrap()), Duration::from_millis(1_500));
        env.expire(&env.client);
        env.wait_for_retries().await;
        assert_eq!(time_left().await, 6 * SECOND);
    });
}

#[test]
fn a_slow_reader_of_states_sees_the_newest() {
    let (mut server, client) = ScriptedServer::connected();
    let mut states = client.states();
    for _ in 0..100 {
        server.reconnect();
    }
    server.disconnect();

    let mut seen = Vec::new();
    while let Poll::Ready(state) = ManualTask::new(states.next()).poll() {
        seen.push(state.unwrap());
    }

    // Of about 200 state changes, the stream keeps only the newest 64 (`MAX_STATES`).
    assert!(seen.len() <= 64, "{} states were kept", seen.len());
    assert_matches!(seen.last(), Some(State::Suspended { .. }));
}

#[test]
fn an_expired_session_is_followed_by_a_new_one() {
    let (mut server, client) = ScriptedServer::connected();
    let mut states = client.states();
    expect_ready(states.next());
    let chrooted = client.chroot("/below").unwrap();
    let mut sent = server.start(client.get_data("/sent"));
    server.disconnect();
    let mut unsent = ManualTask::pending(client.get_data("/unsent"));

    server.dial();
    server.accept_session(SessionId(0), Duration::ZERO);

    // A read is resent on a new connection, but not in a new session.
    assert_eq!(sent.result(), Err(ended(End::Expired, Sent::Perhaps)));
    assert_eq!(unsent.result(), Err(ended(End::Expired, Sent::No)));
    let mut later = ManualTask::pending(chrooted.get_data("/later"));
    server.connect(NEXT_SESSION);
    assert_eq!(server.pending_ops(), [OpCode::Sync, OpCode::GetData]);
    assert_eq!(server.pending_paths(), ["/", "/below/later"]);
    server.answer(&zk_proto::record::SyncResponse { path: Some("/".into()) });
    server.answer(&data_reply("x"));
    assert!(later.result().is_ok());

    let reported: Vec<State> = (0..4).map(|_| expect_ready(states.next()).unwrap()).collect();
    assert_matches!(
        &reported[..],
        [
            State::Suspended { .. },
            State::Ended(End::Expired),
            State::Connecting,
            State::Connected { session: NEXT_SESSION, resumed: false, .. },
        ]
    );
}

#[test]
fn accepted_credentials_complete_their_request() {
    let (mut server, client) = ScriptedServer::connected();
    let mut added = ManualTask::new(client.add_auth(AuthInfo::digest("user", "password")));
    let dropped = client.add_auth(AuthInfo::new("other", b"x"));
    assert!(added.is_pending());
    server.run_until_idle();
    drop(dropped);

    // Both requests were sent, so both get a reply. The one whose future is gone must do no harm.
    server.answer(&EmptyRecord);
    server.answer(&EmptyRecord);

    assert_eq!(added.result(), Ok(()));
}

/// By default, a client replaces an expired session. But if the connection breaks before the reply
/// to `closeSession`, the client must stop for good.
#[test]
fn a_session_that_is_being_closed_is_not_renewed() {
    let (mut server, client) = ScriptedServer::connected();
    let mut closed = server.start(client.close());

    server.disconnect();
    server.run_until_idle();

    assert_eq!(closed.result(), Ok(()));
    assert_matches!(server.driver.wants(), Wants::Nothing(_));
}

#[test]
fn the_last_handle_closes_the_session() {
    let (mut server, client) = ScriptedServer::connected();
    let chrooted = client.chroot("/below").unwrap();
    let mut states = client.states();
    expect_ready(states.next());

    drop(client);
    server.run_until_idle();
    assert!(server.requests.is_empty(), "`chrooted` should keep the session open");
    server.driver_wakes.take_count();
    drop(chrooted);
    assert_eq!(server.driver_wakes.take_count(), 1);
    server.run_until_idle();

    assert_eq!(server.pending_ops(), [OpCode::CloseSession]);
    server.answer(&EmptyRecord);
    assert_eq!(expect_ready(states.next()), Some(State::Ended(End::Closed)));
    assert_eq!(expect_ready(states.next()), None);
}

#[test]
fn an_unfinished_request_or_a_watcher_keeps_the_session_open() {
    let (mut server, client) = ScriptedServer::connected();
    let mut request = ManualTask::pending(client.get_data("/a").watch().send());
    drop(client);
    server.run_until_idle();
    assert_eq!(server.pending_ops(), [OpCode::GetData]);

    server.answer(&data_reply("x"));
    let (_, _, watcher) = request.result().unwrap();
    drop(request);
    server.run_until_idle();
    assert!(server.requests.is_empty(), "the watcher should keep the session open");
    drop(watcher);
    server.run_until_idle();

    assert_eq!(server.pending_ops(), [OpCode::CloseSession]);
}

#[test]
fn no_caller_waits_for_ever_after_the_driver_was_dropped() {
    let (mut server, client) = ScriptedServer::connected();
    let mut request = ManualTask::new(client.get_data("/a"));
    let mut sleep = ManualTask::new(client.sleep(Duration::from_secs(1)));
    let mut states = client.states();
    expect_ready(states.next());
    let mut next = ManualTask::new(states.next());
    assert!(request.is_pending() && sleep.is_pending() && next.is_pending());
    server.run_until_idle();
    let ScriptedServer { driver, .. } = server;

    drop(driver);

    assert_eq!(request.result(), Err(ended(End::Closed, Sent::Perhaps)));
    assert_eq!(sleep.result(), Err(ended(End::Closed, Sent::No)));
    assert_eq!(next.result(), Some(State::Ended(End::Closed)));
    assert_eq!(expect_ready(client.get_data("/a")), Err(ended(End::Closed, Sent::No)));
}

#[test]
fn failing_to_connect_names_the_cause_for_each_server() {
    let runtime = ManualRuntime::default();
    let mut config = Config::new("h1,h2,h3".parse().unwrap());
    // Longer than `connect_timeout`, so that no single attempt times out first.
    config.link_timeout = Some(Duration::from_secs(100));
    let builder = Builder::from_config(config).with_runtime(runtime.clone()).connect_timeout(Duration::from_secs(5));
    let mut connecting = ManualTask::pending(builder.connect());
    // Only guards read the clock.
    let mut driver = runtime.take_driver().with_clock(|| zk_proto::Instant::ORIGIN);
    let mut time = zk_proto::Instant::ORIGIN;
    let mut refused = Vec::new();

    // Two servers refuse the connection. The third is still silent at the connect timeout.
    while refused.len() < 2 {
        driver.handle_timeout(time);
        if let Wants::Link { id, server } = driver.wants() {
            driver.handle_failure(id, &format_args!("connection refused by {server}"), time);
            refused.push(server);
        }
        time = driver.poll_timeout().unwrap().max(time);
    }
    // Start the third attempt, and then pass the connect timeout of 5 s.
    driver.handle_timeout(time);
    driver.handle_timeout(zk_proto::Instant::ORIGIN + Duration::from_secs(6));

    let error = connecting.result().unwrap_err();
    let ErrorKind::Connect(failure) = error.kind() else { panic!("{error}") };
    assert_eq!(failure.servers.len(), 3);
    for (server, cause) in &failure.servers {
        let was_refused = refused.iter().any(|refused| refused.same_place(server));
        // The attempt at the silent server has not failed, so it has no cause.
        assert_eq!(*cause, was_refused.then(|| format!("connection refused by {server}")));
    }
    // No client is left, so the driver is done.
    assert_matches!(driver.wants(), Wants::Nothing(End::Closed));
}

#[test]
fn a_change_to_one_client_does_not_affect_others_of_the_same_builder() {
    let builder = Builder::from_config(config());
    let (mut changed_server, changed) = ScriptedServer::with_builder(builder.clone());
    let (mut untouched_server, untouched) = ScriptedServer::with_builder(builder);
    changed_server.connect(SESSION);

    drop(changed.add_auth(AuthInfo::digest("user", "pass-word")));
    changed_server.run_until_idle();
    changed_server.answer(&EmptyRecord);
    // The builder's only server is `h1`. The new list lacks it, so `changed` has to move.
    changed.set_servers("other".parse().unwrap());
    changed_server.run_until_idle();
    untouched_server.connect(SESSION);

    let servers = [changed, untouched].map(|client| client.server().map(|server| server.to_string()));
    assert_eq!(servers, [Some("other:2181".into()), Some("h1:2181".into())]);
    assert!(untouched_server.pending_ops().is_empty(), "the other client sends no credentials");
}

#[test]
fn debug_shows_no_secrets() {
    let builder = Builder::from_config(config()).auth(AuthInfo::digest("user", "pass-word"));
    let shown = format!("{builder:?}");
    let (server, client): (ScriptedServer, Client) = ScriptedServer::with_builder(builder);

    let shown = format!("{shown} {client:?} {:?} {:?}", server.driver, client.states());

    assert!(!shown.contains("pass-word"));
}

#[test]
fn a_state_prints_in_words_and_says_whether_it_is_connected() {
    let (mut server, client) = ScriptedServer::new();
    let state = || (client.state().to_string(), client.state().is_connected());
    assert_eq!(state(), ("connecting".into(), false));
    server.connect(SESSION);
    assert_eq!(state(), ("connected".into(), true));
    server.disconnect();
    assert_eq!(state(), ("suspended: connection closed or refused".into(), false));
    server.advance(TIMEOUT);
    assert_eq!(state(), ("presumed lost".into(), false));
    // `server` owns the client's driver.
    drop(server);
    assert_eq!(state(), ("closed".into(), false));
}

/// The driver's clock starts at zero. To convert its times to another clock, the client needs an
/// *origin*: the time on that other clock when the driver's clock was zero.
#[test]
fn times_convert_once_the_driver_has_an_origin() {
    let (client, mut driver) = Builder::from_config(config()).build([7; 32]);
    let time = zk_proto::Instant::ORIGIN + SECOND;
    let origin = std::time::Instant::now();
    assert_eq!(client.to_clock::<std::time::Instant>(time), None);

    driver.set_origin(origin);

    assert_eq!(client.to_clock(time), Some(origin + SECOND));
    // Each clock type needs its own origin, and `SystemTime` has none.
    assert_eq!(client.to_clock::<SystemTime>(time), None);
}

#[test]
fn each_client_reports_the_cause_of_its_own_expiry() {
    // The server ends the first client's session, although the client has kept running.
    let (mut server, client) = ScriptedServer::connected_with(Builder::from_config(config()).on_expiry(OnExpiry::End));
    server.expire();
    assert_eq!(server.driver.wants(), Wants::Nothing(End::Expired));
    assert_eq!(expect_ready(client.sleep(TIMEOUT)), Err(ended(End::Expired, Sent::No)));
    // A later `close` must not replace the expiry in errors, or as the cause.
    assert_eq!(expect_ready(client.close()), Ok(()));
    let error = expect_ready(client.exists("/")).unwrap_err();

    // The second client's session expires because its program has stalled.
    let (mut stalled, other) = ScriptedServer::connected();
    // The clock jumps without the driver being run.
    stalled.now = stalled.now + 2 * TIMEOUT;
    stalled.dial();
    stalled.accept_session(SESSION, Duration::ZERO);

    // The second loss changes neither the first client's error message nor its cause.
    assert_eq!(
        error.to_string(),
        r#"exists "/": session expired; the request was not sent; `Client::last_loss` returns the cause"#
    );
    let causes = [client, other].map(|client| client.last_loss().unwrap().cause.name());
    assert_eq!(causes, ["ended-by-server", "program-stalled"]);
}

#[test]
fn last_loss_reports_a_dropped_or_panicked_driver() {
    for panicked in [false, true] {
        let (server, client) = ScriptedServer::connected();

        _ = catch_unwind(AssertUnwindSafe(move || {
            // `server` owns the driver, which is dropped either normally or during unwinding.
            let _server = server;
            if panicked {
                panic!("simulated panic of the event loop");
            }
        }));

        let report = client.last_loss().unwrap();
        assert_eq!((report.cause, report.end), (LossCause::DriverStopped { panicked }, Some(End::Closed)));
    }
}

/// Dropping the driver normally counts as a lost session. It must not if the program has already
/// ended the client on purpose.
#[test]
fn a_detached_or_closed_client_reports_no_loss() {
    let (server, detached) = ScriptedServer::connected();
    detached.detach();
    let (other_server, closed) = ScriptedServer::connected();
    // Closing starts with the call, even if its future is never polled.
    drop(closed.close());

    drop((server, other_server));

    assert_eq!(detached.last_loss(), None);
    assert_eq!(closed.last_loss(), None);
}

#[test]
fn connect_says_that_its_driver_has_stopped() {
    let runtime = ManualRuntime::default();
    let mut connecting = ManualTask::pending(Builder::from_config(config()).with_runtime(runtime.clone()).connect());

    drop(runtime.take_driver());

    let error = connecting.result().unwrap_err();
    let ErrorKind::Connect(failure) = error.kind() else { panic!("{error}") };
    assert!(failure.to_string().ends_with("cause: the program dropped the client's driver"), "{failure}");
}

#[test]
fn replacing_the_runtime_discards_the_dedicated_thread_setting() {
    struct WithThread;

    impl Runtime for WithThread {
        fn seed(&self) -> [u8; 32] {
            [1; 32]
        }

        fn start(&self, _: Driver) {}

        fn start_in_own_thread(&self, _: Driver) {}
    }

    let builder = Builder::from_config(config()).with_runtime(WithThread).dedicated_thread();

    let runtime = ManualRuntime::default();
    // `ManualRuntime` offers no dedicated thread, so it must get the driver itself.
    let _client = builder.with_runtime(runtime.clone()).connect_lazy();

    // Panics if the runtime did not get the driver.
    drop(runtime.take_driver());
}

/// Without a reconnect, an ephemeral node would stay until the session expires, and a queued write
/// would never be sent. With neither, `close` has no reason to wait.
#[test]
fn close_reconnects_only_for_ephemeral_nodes_and_queued_writes() {
    for (has_node, has_write) in [(true, false), (false, true), (false, false)] {
        run_with_short_session(async |env| {
            if has_node {
                env.client.create("/alive", b"").ephemeral().await.unwrap();
            }
            let close = async {
                // Close early in the outage below.
                env.sleep_ms(100).await;
                if has_write {
                    drop(env.client.create("/last", b"").send());
                }
                timed(&env, async { assert_eq!(env.client.close().await, Ok(())) }).await
            };

            let (took, ()) = zip(close, env.while_disconnected(env.sleep_ms(1_500))).await;

            let waited_for_reconnect = !took.is_zero();
            assert_eq!(waited_for_reconnect, has_node || has_write);
            assert_eq!(env.ephemerals().len(), 0);
            assert_eq!(env.data("/last").is_some(), has_write);
        });
    }
}
