//! The result of `close`. [`lost_bursts`](super::lost_bursts) and [`load`](super::load) count the
//! writes that it abandons.

use crate::prelude::*;

#[test]
fn close_succeeds_once_its_writes_are_answered_and_the_session_is_over() {
    run(async |env| {
        drop(env.client.create("/a", b"").send());
        drop(env.client.create("/alive", b"").ephemeral().send());
        // A refused write is not abandoned.
        drop(env.client.delete("/missing").send());

        assert_eq!(env.client.close().await, Ok(()));

        assert_eq!(env.children("/"), ["a", "zookeeper"]);
    });
}

#[test]
fn close_fails_if_no_server_confirms_the_end_of_the_session() {
    run(async |env| {
        env.client.create("/alive", b"").ephemeral().await.unwrap();

        let error = env.while_disconnected(async { env.client.close().await }).await.unwrap_err();

        assert_eq!(*error.kind(), ErrorKind::CloseIncomplete { abandoned_writes: 0, is_confirmed: false });
        assert!(!error.is_transient() && !error.is_certainly_not_applied());
        assert_eq!(env.ephemerals(), ["/alive"]);
    });
}

#[test]
fn close_fails_if_it_abandons_a_write_although_the_server_confirms_the_end() {
    run(async |env| {
        env.client.create("/alive", b"").ephemeral().await.unwrap();
        env.disconnect_at_next(OpCode::SetData, Lost::Request);
        drop(env.client.set_data("/", b"lost").send());
        drop(env.client.set_data("/", b"queued").send());

        let error = env.client.close().await.unwrap_err();

        assert_eq!(*error.kind(), ErrorKind::CloseIncomplete { abandoned_writes: 2, is_confirmed: true });
        assert_eq!(env.ephemerals(), [""; 0]);
    });
}

#[test]
fn a_client_that_never_had_a_session_closes_without_an_error() {
    run_unconnected(Version::default(), std::convert::identity, async |env| {
        assert_eq!(env.client.close().await, Ok(()));
    });
}

#[test]
fn closing_a_client_that_has_ended_succeeds() {
    let (mut server, expired) = ScriptedServer::connected_with(Builder::from_config(config()).on_expiry(OnExpiry::End));
    server.expire();
    assert_eq!(expect_ready(expired.close()), Ok(()));
}

#[test]
fn a_client_without_nodes_or_writes_closes_in_an_outage() {
    run(async |env| {
        env.client.create("/gone", b"").ephemeral().await.unwrap();
        env.client.delete("/gone").await.unwrap();
        let _cache = NodeCache::new(&env.client, "/").unwrap();

        let closed = env.while_disconnected(async {
            env.client.create("/unsent", b"").ephemeral().timeout(SECOND).await.unwrap_err();
            env.client.close().await
        });

        assert_eq!(closed.await, Ok(()));
    });
}

#[test]
fn closing_between_two_sessions_succeeds() {
    let (mut server, client) = ScriptedServer::connected();
    server.expire();

    let mut closed = ManualTask::new(client.close());
    server.run_until_idle();

    assert_eq!(closed.poll(), Poll::Ready(Ok(())));
}

#[test]
fn concurrent_closes_get_the_same_result() {
    let (mut server, client) = ScriptedServer::connected();
    let _unanswered = server.start(client.create("/alive", b"").ephemeral().into_future());
    let closes = [(); 2].map(|()| server.start(client.close()));

    server.disconnect();
    server.advance(TIMEOUT);

    for mut close in closes {
        assert_eq!(close.result(), Err(ErrorKind::CloseIncomplete { abandoned_writes: 1, is_confirmed: false }.into()));
    }
}
