//! Log events and spans of sessions, connections and requests.
//!
//! `ScriptedServer` grants the session 0x77 (`SESSION`) with a timeout of 9 s (`TIMEOUT`).

use super::{Recorder, SESSION_MILLIS, with_recorder};
use crate::prelude::*;

#[test]
fn each_change_of_a_session_is_traced_once_and_without_secrets() {
    with_recorder(Recorder::default(), |recorder| {
        let builder =
            Builder::from_config(config()).session_timeout(TIMEOUT).auth(AuthInfo::digest("user", "swordfish"));
        let (mut server, client) = ScriptedServer::with_builder(builder);
        *recorder.client.lock().unwrap() = Some(client.clone());

        server.dial();
        server.disconnect();
        // Forget the failed dial's connect request, so that the next `dial` waits for a new one.
        server.handshake = None;
        assert_eq!(
            recorder.take(),
            ["WARN could not connect session=0x0 server=h1:2181 cause=\"connection closed or refused\""]
        );
        server.dial();
        server.accept_session(SESSION, Duration::from_secs(9));
        // Accepts the credentials.
        server.answer(&EmptyRecord);
        assert_eq!(
            recorder.take(),
            ["INFO connected session=0x77 server=h1:2181 timeout_ms=9000 resumed=false read_only=false"]
        );

        // A reply is slow after 1 s. The warning must contain neither its path nor its data.
        let mut read = server.start(client.get_data("/secret/path"));
        server.now = server.now + Duration::from_millis(1_500);
        server.answer(&data_reply("secret data"));
        assert!(read.result().is_ok());
        drop(read);
        assert_eq!(recorder.take(), ["WARN slow reply session=0x77 op=getData took_ms=1500"]);

        let mut refused = server.start(client.get_data("/none"));
        server.refuse(ErrorCode::NoNode);
        assert!(refused.result().is_err());
        drop(refused);
        assert_eq!(recorder.take(), [""; 0], "an ordinary error reply is not logged");

        // Every request has a span, even if it is dropped or lost. The recorder appends "closed"
        // when a span ends.
        drop(client.exists("/secret/path").send());
        let mut sent = server.start(client.delete("/secret/path").send());
        server.disconnect();
        assert!(sent.result().is_err());
        drop(sent);
        assert_eq!(
            *recorder.spans.lock().unwrap(),
            [
                "request operation=getData closed",
                "request operation=getData error=no such node closed",
                "request operation=exists closed",
                "request operation=delete error=connection lost before the reply; the request may have been applied closed",
            ]
        );

        server.advance(Duration::from_secs(9));
        let reported = recorder.take();
        assert!(
            reported[0]
                .starts_with("WARN connection lost session=0x77 cause=connection closed or refused valid_for_ms=")
        );
        let in_doubt = "WARN the session may have expired session=0x77 loss=connection lost: ";
        assert!(reported.iter().any(|line| line.starts_with(in_doubt)), "{reported:?}");
        *recorder.client.lock().unwrap() = None;
        drop((client, server));
        assert!(recorder.take().last().unwrap().starts_with(UNCONFIRMED_CLOSE));
    });
}

const UNCONFIRMED_CLOSE: &str = "INFO no server confirmed the close: ";

/// Runs `end` on a connected client, and asserts how the last line of the log begins.
#[track_caller]
fn assert_end_is_logged_as(expected: &str, end: impl AsyncFnOnce(&TestEnv)) {
    with_recorder(Recorder::default(), |recorder| {
        let logged = run(async |env| {
            env.client.create("/own", b"").ephemeral().await.unwrap();
            end(&env).await;
            recorder.take()
        });
        assert!(logged.last().is_some_and(|line| line.starts_with(expected)), "{logged:?}");
    });
}

#[test]
fn a_close_that_a_server_has_confirmed_is_logged_as_closed() {
    assert_end_is_logged_as("INFO session closed session=", async |env| env.client.close().await.unwrap());
    // The next server reports that the session is over.
    assert_end_is_logged_as("INFO session closed session=", async |env| {
        env.cut_network();
        env.sleep_ms(1).await;
        env.expire(&env.client);
        let closed = env.client.close();
        env.heal_network();
        closed.await.unwrap();
    });
}

#[test]
fn a_close_that_no_server_has_confirmed_is_not_logged_as_closed() {
    assert_end_is_logged_as(UNCONFIRMED_CLOSE, async |env| {
        env.client.create("/alive", b"").ephemeral().await.unwrap();
        env.cut_network();
        let incomplete = ErrorKind::CloseIncomplete { abandoned_writes: 0, is_confirmed: false };
        assert_eq!(env.client.close().await, Err(incomplete.into()));
    });
    // As when `main` returns: the last client starts to close, and the runtime drops the driver.
    assert_end_is_logged_as(UNCONFIRMED_CLOSE, async |env| {
        drop(env.client.close());
        env.drop_driver();
    });
}

#[test]
fn a_detached_session_is_not_logged_as_closed() {
    assert_end_is_logged_as("INFO session detached: ", async |env| drop(env.client.detach()));
}

#[test]
fn a_client_that_never_connected_logs_no_closed_session() {
    with_recorder(Recorder::default(), |recorder| {
        let (_server, client) = ScriptedServer::with_builder(Builder::from_config(config()));
        drop(client);
        assert_eq!(recorder.take(), ["INFO client closed without a session"]);
    });
}

#[test]
fn an_undeleted_node_is_traced_once_and_again_when_it_is_gone() {
    with_recorder(Recorder::default(), |recorder| {
        let (mut server, client) = ScriptedServer::connected();
        *recorder.client.lock().unwrap() = Some(client.clone());
        let kept = KeptNode::new(&client, "/node").unwrap().keep();
        let stat = Stat { ephemeral_owner: SESSION, ..Stat::default() };
        server.run_until_idle();
        // A `KeptNode` follows its create with an `exists`, to watch the node.
        server.answer(&Create2Response { path: Some("/node".into()), stat });
        server.answer(&ExistsResponse { stat });
        recorder.take();

        drop(kept);
        for _ in 0..3 {
            server.advance(Duration::from_millis(500));
            while !server.requests.is_empty() {
                server.refuse(ErrorCode::ThrottledOp);
            }
        }
        let warning = "WARN could not delete a node; retrying path=\"/node\" error=throttled, not executed";
        assert_eq!(recorder.take(), [warning]);

        // The node is ephemeral, so it disappears with its session.
        server.expire();
        server.advance(Duration::from_secs(1));
        server.connect(SessionId(0x78));
        assert!(recorder.take().contains(&"INFO the node is gone path=\"/node\"".to_string()));
        *recorder.client.lock().unwrap() = None;
    });
}

#[test]
fn an_undeleted_receipt_is_traced_with_its_path() {
    with_recorder(Recorder::default(), |recorder| {
        run(async |env| {
            env.refuse_all(&[OpCode::Delete], ErrorCode::NoAuth);

            assert_eq!(Queue::new(&env.client, "/q").unwrap().exact().put(b"item").await, Ok(()));
            env.wait_for_retries().await;

            let receipt = &env.ephemerals()[0];
            let warning = format!("WARN could not delete a node; retrying path={receipt:?} error=permission missing");
            assert_eq!(recorder.take_matching("could not delete"), [warning]);
        });
    });
}

#[test]
fn a_node_above_the_small_node_limit_is_traced_once() {
    with_recorder(Recorder::default(), |recorder| {
        let (mut server, client) = ScriptedServer::connected();
        let client = client.with_small_nodes(10);
        recorder.take();

        for (node_bytes, expected_warnings) in [(10, 0), (11, 1), (11, 0)] {
            let mut read = server.start(client.get_data("/a"));
            let data = Some(vec![0; node_bytes].into());
            server.answer(&zk_proto::record::GetDataResponse { data, stat: Stat::default() });
            read.result().unwrap();

            let traced = recorder.take();
            assert_eq!(traced.len(), expected_warnings, "{traced:?}");
            assert!(traced.iter().all(|line| line.starts_with("WARN a node is larger than promised")), "{traced:?}");
        }
    });
}

#[test]
fn a_loss_is_traced_with_its_cause_but_a_deliberate_move_logs_no_warning() {
    with_recorder(Recorder::default(), |recorder| {
        let (mut server, client) = ScriptedServer::connected();
        recorder.take();

        client.move_to_another_server();
        server.connect(SESSION);
        let reported = recorder.take();
        assert!(reported.iter().all(|line| line.starts_with("INFO") && !line.contains("loss")), "{reported:?}");

        let Wants::Link { id, .. } = server.driver.wants() else { panic!("expected `Wants::Link`") };
        server.driver.handle_failure(id, &"Connection reset by peer", server.now);
        assert!(recorder.take()[0].ends_with(r#"error="Connection reset by peer""#));

        // The driver does not run for 20 s.
        server.now = server.now + Duration::from_secs(20);
        server.dial();
        server.accept_session(SESSION, Duration::ZERO);
        let reported = recorder.take();
        let ended = "WARN session ended session=0x77 end=expired loss=session lost: the program did not run the client";
        assert!(reported.iter().any(|line| line.starts_with(ended)), "{reported:?}");

        // `server` owns the driver, so this drops the driver while the client is in use.
        drop(server);
        assert!(recorder.take()[0].ends_with("the program dropped the client's driver"));
    });
}

#[test]
fn a_lost_connection_names_its_server_and_not_the_next_one() {
    with_recorder(Recorder::default(), |recorder| {
        let (mut server, client) = ScriptedServer::with_builder(Builder::new("h1,h2").unwrap());
        server.connect(SESSION);
        // Use the connection for over a second (`STABLE_LINK_AGE`), so that the client dials the
        // next server without a back-off when it is lost.
        server.call(client.get_data("/a"), &data_reply("")).unwrap();
        server.advance(Duration::from_secs(2));
        let lost = client.metrics().server.unwrap();

        server.disconnect();

        assert_ne!(client.metrics().server.unwrap(), lost);
        let events = recorder.take_matching("WARN connection lost");
        assert_matches!(&events[..], [event] if event.contains(&format!(" server={lost}")), "{events:?}");
    });
}

/// Only the first handshake may warn: not the reconnect, and not the new session after an expiry.
#[test]
fn a_changed_session_timeout_is_traced_once() {
    for requested_ms in [1_000, 60_000] {
        with_recorder(Recorder::default(), |recorder| {
            let builder = Builder::from_config(config()).session_timeout(Duration::from_millis(requested_ms));
            let (mut server, _client) = ScriptedServer::with_builder(builder);

            server.connect(SESSION);
            server.disconnect();
            server.connect(SESSION);
            server.expire();
            server.connect(SessionId(0x78));

            let events = recorder.take_matching("WARN the server changed the session timeout");
            let fields = format!("session=0x77 requested_ms={requested_ms} timeout_ms=9000");
            assert_matches!(&events[..], [event] if event.ends_with(&fields), "{events:?}");
        });
    }
}

#[test]
fn a_clock_that_goes_back_by_a_heartbeat_interval_logs_one_warning() {
    with_recorder(Recorder::default(), |recorder| {
        let (mut server, client) = ScriptedServer::new();
        server.now = server.now + 3_600 * SECOND;
        server.connect(SESSION);
        *recorder.client.lock().unwrap() = Some(client.clone());
        let latest = server.now;
        let mut go_back = |by| {
            server.now = latest - by;
            server.run_until_idle();
            recorder.take_matching("WARN the event loop's clock went back")
        };

        assert_eq!(go_back(TIMEOUT / 4 - Duration::from_millis(1)), [""; 0]);
        let events = go_back(TIMEOUT / 4);
        assert_matches!(&events[..], [event] if event.ends_with("session=0x77 by_ms=2250"), "{events:?}");
        assert_eq!(go_back(40 * SECOND), [""; 0]);
        *recorder.client.lock().unwrap() = None;
    });
}

#[test]
fn a_timeout_that_was_rounded_or_comes_from_a_ticket_logs_no_warning() {
    with_recorder(Recorder::default(), |recorder| {
        let builder = |timeout| Builder::from_config(config()).session_timeout(timeout);
        // The handshake carries whole milliseconds, so the client itself drops the microsecond.
        let (mut server, client) = ScriptedServer::with_builder(builder(TIMEOUT + Duration::from_micros(1)));
        server.connect(SESSION);

        // A second client resumes the session from a ticket, as another process would. It asks for
        // 18 s, and the server grants that. The client still uses the ticket's shorter 9 s, but
        // must not blame the server for the difference.
        let (mut server, _successor) =
            ScriptedServer::with_builder(builder(2 * TIMEOUT).resume(client.session_ticket().unwrap()));
        server.dial();
        server.accept_session(SESSION, 2 * TIMEOUT);

        assert_eq!(recorder.take_matching("WARN"), [""; 0]);
    });
}

#[test]
fn a_healthy_client_logs_only_debug_events_between_connect_and_close() {
    // Checks the client's own log targets, and then `zk::recipes`.
    for is_for_recipes in [false, true] {
        with_recorder(Recorder { is_for_recipes, ..Recorder::default() }, |recorder| {
            run(async |env| {
                let client = &env.client;
                let at_start = recorder.take_above_debug(&env).await;
                // The in-memory server refuses the first connection, so even a healthy client
                // begins with a warning. Skip that warning.
                let mut since_connect = at_start.iter().skip_while(|line| line.contains("could not connect"));
                assert!(since_connect.all(|line| line.starts_with("INFO connected")), "{at_start:?}");

                let _cache = TreeCache::new(client, "/").unwrap();
                let _member = Group::new(client, "/group").unwrap().join("me", b"").unwrap();
                let held = Lock::new(client, "/lock").unwrap().acquire().await.unwrap();
                let (_, watcher) = client.exists("/a").watch().await.unwrap();
                client.create("/a", b"").await.unwrap();
                client.create("/a", b"").await.unwrap_err();
                watcher.changed().await.unwrap();
                env.sleep_ms(10 * SESSION_MILLIS).await;
                held.release().await.unwrap();

                assert_eq!(recorder.take_above_debug(&env).await, [""; 0]);
            });
        });
    }
}

#[test]
fn dial_and_slow_reply_warnings_are_limited_to_five_a_minute() {
    with_recorder(Recorder::default(), |recorder| {
        run(async |env| {
            // Returns how often `text` was logged, as `(warnings, debug events)`.
            let count = |text: &str| {
                let lines = recorder.take();
                let count_at =
                    |level: &str| lines.iter().filter(|line| line.starts_with(&format!("{level} {text}"))).count();
                (count_at("WARN"), count_at("DEBUG"))
            };

            // The outage lasts nearly two minutes, so at five a minute, ten failed dials are logged
            // as warnings. The others are logged at debug level.
            env.while_disconnected(env.sleep_ms(110_000)).await;
            assert_eq!(count("could not connect"), (10, env.client.metrics().links_failed as usize - 10));

            // Let the client finish its back-off and reconnect.
            env.wait_for_retries().await;

            // The 30 reads are sent together and answered over 3 s, so more than five are slow.
            env.limit_replies_per_second(10);
            for read in Vec::from_iter((0..30).map(|_| env.client.get_data("/").send())) {
                read.await.unwrap();
            }
            assert_eq!(count("slow reply"), (5, env.client.metrics().slow as usize - 5));
        });
    });
}
