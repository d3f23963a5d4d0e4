//! A holder that reconnects to a read-only server. The server is scripted, because the in-memory
//! one resumes no session of the ensemble while it is read-only.

use zk_proto::{
    Zxid,
    record::{GetChildren2Response, GetDataResponse},
};

use crate::prelude::*;

fn connect() -> (ScriptedServer, Client) {
    ScriptedServer::connected_with(Builder::from_config(config()).read_only())
}

/// Answers the create and the child list of an uncontended acquire. Returns the node's `Stat`.
fn grant_lock(server: &mut ScriptedServer) -> Stat {
    let path = format!("{}0000000000", server.requests[0].path);
    let stat = Stat { czxid: Zxid(42), ephemeral_owner: SESSION, ..Stat::default() };
    let name = Some(zk_proto::path::name(&path).into());
    server.answer(&Create2Response { path: Some(path.as_str().into()), stat });
    server.answer(&GetChildren2Response { children: Some([name].into_iter().collect()), stat: Stat::default() });
    stat
}

/// The server would still show the node after the quorum has expired the session.
#[test]
fn a_read_only_server_does_not_confirm_a_lock() {
    let (mut server, client) = connect();
    let lock = Lock::new(&client, "/lock").unwrap();
    let mut acquire = server.start(lock.acquire());
    let stat = grant_lock(&mut server);
    let guard = acquire.result().unwrap();
    server.run_until_idle();
    server.answer(&GetDataResponse { data: None, stat });
    server.disconnect();
    server.dial();
    let in_doubt = guard.status();
    assert_matches!(in_doubt, LockStatus::InDoubt { .. });
    let mut lost = ManualTask::pending(guard.lost());

    server.accept_read_only(SESSION);

    assert_eq!(guard.status(), in_doubt);
    assert!(!server.pending_paths().contains(&guard.path()), "the holder has asked this server for its node");
    server.advance(TIMEOUT);
    assert_eq!(lost.result(), Loss::Presumed);
}

/// The acquire is polled so late that its guard never sees the old session end.
#[test]
fn a_lock_of_an_expired_session_is_lost_while_the_new_session_is_read_only() {
    let (mut server, client) = connect();
    let lock = Lock::new(&client, "/lock").unwrap();
    let mut acquire = server.start(lock.acquire());
    grant_lock(&mut server);
    server.expire();
    server.dial();
    server.accept_read_only(SessionId(SESSION.0 + 1));

    let guard = acquire.result().unwrap();
    server.run_until_idle();

    assert_eq!(client.metrics().locks_lost, 1);
    assert_eq!(guard.status(), LockStatus::Lost(Loss::SessionOver));
}
