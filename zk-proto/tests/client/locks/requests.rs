//! The exact requests that locks and semaphores send.

use zk_proto::{
    Zxid,
    record::{GetChildren2Response, GetDataResponse, GetEphemeralsResponse, SyncResponse},
    wire::Text,
};

use crate::prelude::*;

/// Returns the `Stat` of an ephemeral node of the client's session.
fn own_node_stat(czxid: i64) -> Stat {
    Stat { czxid: Zxid(czxid), ephemeral_owner: SESSION, ..Stat::default() }
}

fn create_reply(path: &str, czxid: i64) -> Create2Response {
    Create2Response { path: Some(Text::from(path)), stat: own_node_stat(czxid) }
}

fn children_reply(names: &[&str]) -> GetChildren2Response {
    GetChildren2Response {
        children: Some(names.iter().map(|name| Some(Text::from(*name))).collect()),
        stat: Stat::default(),
    }
}

#[test]
fn an_uncontended_lock_costs_one_round_trip() {
    let (mut server, client) = ScriptedServer::connected();
    let lock = Lock::new(&client, "/lock").unwrap();
    let mut acquire = ManualTask::new(lock.acquire());

    assert!(acquire.is_pending());
    server.run_until_idle();
    let ops: Vec<OpCode> = server.requests.iter().map(|request| request.op).collect();
    assert_eq!(ops, [OpCode::Create2, OpCode::GetChildren2], "both are sent before the first reply");
    let name = format!("{}0000000007", server.requests[0].path.strip_prefix("/lock/").unwrap());
    server.answer(&create_reply(&format!("/lock/{name}"), 42));
    // The lock ignores a child that is not named like a contender.
    server.answer(&children_reply(&["unrelated", &name]));

    let held = acquire.result().unwrap();
    assert_eq!(held.fencing_token().0, 42);
    assert_eq!(held.path(), format!("/lock/{name}"));

    server.run_until_idle();
    let ops: Vec<(OpCode, String)> = server.requests.iter().map(|request| (request.op, request.path.clone())).collect();
    assert_eq!(ops, [(OpCode::GetData, held.path().to_string())], "the holder only watches its node");
    let stat = Stat { ephemeral_owner: SESSION, ..Stat::default() };
    server.answer(&GetDataResponse { data: None, stat });
    assert!(server.requests.is_empty());
    // The guard knows its session. Zero would mean none.
    assert_ne!(held.session(), SessionId(0));
}

#[test]
fn a_free_lease_costs_one_read_of_a_stored_maximum() {
    run(async |env| {
        env.other_client.create("/max", &2_i32.to_be_bytes()).await.unwrap();
        ensure_path(&env.other_client, "/a/leases", None).await.unwrap();

        let _lease = Semaphore::new(&env.client, "/a", Maximum::Node("/max".into())).unwrap().acquire().await.unwrap();

        assert_eq!(env.requests().iter().filter(|request| request.path.as_deref() == Some("/max")).count(), 1);
    });
}

#[test]
fn a_lock_is_not_held_if_its_replies_took_a_whole_session_timeout() {
    let (mut server, client) = ScriptedServer::connected();
    let lock = Lock::new(&client, "/lock").unwrap();
    let mut acquire = server.start(lock.acquire());
    let path = format!("{}0000000000", server.requests[0].path);
    // Events keep the connection open, but do not show that the server hears the client.
    for _ in 0..TIMEOUT.as_secs() {
        server.advance(SECOND);
        server.fire_watch(EventType::NodeDataChanged, "/other");
    }

    server.answer(&create_reply(&path, 42));
    server.answer(&children_reply(&[zk_proto::path::name(&path)]));

    let guard = acquire.result().unwrap();
    assert!(client.state().is_connected());
    assert_ne!(guard.status(), LockStatus::Held);
    server.run_until_idle();
    assert_eq!(guard.status(), LockStatus::Lost(Loss::Presumed));
}

/// Answers all pending requests as if `/lock` had these `(name, czxid)` children.
fn serve_lock(server: &mut ScriptedServer, nodes: &[(&str, i64)]) {
    serve_lock_while(server, nodes, |_| true);
}

/// As [`serve_lock`], but stops before the first request that `should_answer` rejects.
fn serve_lock_while(server: &mut ScriptedServer, nodes: &[(&str, i64)], should_answer: impl Fn(OpCode) -> bool) {
    while let Some(request) = server.requests.front() {
        if !should_answer(request.op) {
            break;
        }
        let names: Vec<&str> = nodes.iter().map(|(name, _)| *name).collect();
        let node = nodes.iter().find(|(name, _)| request.path == format!("/lock/{name}"));
        let stat = node.map(|(_, czxid)| own_node_stat(*czxid));
        match (request.op, stat) {
            (OpCode::Sync, _) => server.answer(&SyncResponse { path: Some(Text::from("/lock")) }),
            (OpCode::GetChildren2, _) => server.answer(&children_reply(&names)),
            // After a reconnect, the client may search the whole session for leftover nodes. An
            // error ends that search, and keeps its further requests out of these tests.
            (OpCode::GetEphemerals, _) if request.path == "/" => server.refuse(ErrorCode::NoAuth),
            (OpCode::GetEphemerals, _) => {
                let paths = names.iter().map(|name| Some(Text::from(format!("/lock/{name}")))).collect();
                server.answer(&GetEphemeralsResponse { ephemerals: Some(paths) });
            }
            (OpCode::Exists, Some(stat)) => server.answer(&ExistsResponse { stat }),
            (OpCode::GetData, Some(stat)) => server.answer(&GetDataResponse { data: None, stat }),
            (OpCode::RemoveWatches, _) => server.answer(&EmptyRecord),
            (OpCode::Exists | OpCode::GetData, None) => server.refuse(ErrorCode::NoNode),
            (op, _) => panic!("{op} {} was not expected", request.path),
        }
    }
}

/// Polls `call`, and answers its requests with [`serve_lock`], until it returns.
fn serve_until_done<F: Future>(
    server: &mut ScriptedServer,
    nodes: &[(&str, i64)],
    call: &mut ManualTask<F>,
) -> F::Output {
    loop {
        if let Poll::Ready(output) = call.poll() {
            return output;
        }
        server.run_until_idle();
        serve_lock(server, nodes);
    }
}

fn count_pending(server: &ScriptedServer, op: OpCode) -> usize {
    server.requests.iter().filter(|request| request.op == op).count()
}

/// Two contenders share a session. The waiter loses the reply to its create, so it searches the
/// session's nodes for its own. Just then the holder releases, so the search sees a node that is
/// about to be deleted. If the waiter adopted that node, it would hold the lock without a node.
#[test]
fn a_contender_that_looks_for_its_node_does_not_take_one_that_is_being_deleted() {
    let (mut server, client) = ScriptedServer::connected();
    let lock = Lock::new(&client, "/lock").unwrap().node_prefix("job_").unwrap();
    // With a fixed prefix, a name does not show which contender has created the node.
    let first = "job_0000000000";
    let second = "job_0000000001";
    let first_czxid = 10;
    let second_czxid = 11;
    let mut holder = server.start(lock.acquire());
    server.answer(&create_reply(&format!("/lock/{first}"), first_czxid));
    serve_lock(&mut server, &[(first, first_czxid)]);
    let held = serve_until_done(&mut server, &[(first, first_czxid)], &mut holder).unwrap();

    // This option has no effect with a prefix, but gives the call a contender of its own.
    let other_lock = lock.clone().fast_handover();
    let mut waiter = server.start(other_lock.acquire());
    server.reconnect();
    assert!(waiter.is_pending());
    server.run_until_idle();

    // Meanwhile the holder releases. Run both calls until each has an `exists` of `first` pending:
    // * The release verifies the node's `czxid`, because a name with a fixed prefix can be reused.
    // * The waiter examines the nodes that could be its own, beginning with the lowest name.
    let mut release = server.start(held.release());
    while count_pending(&server, OpCode::Exists) < 2 {
        serve_lock_while(&mut server, &[(first, first_czxid), (second, second_czxid)], |op| op != OpCode::Exists);
        assert!(waiter.is_pending());
        server.run_until_idle();
    }

    // The first `exists` is the release's, because the waiter had to list the session's nodes
    // before it sent its own. The release sees that the node is still there, and deletes it.
    let stat = own_node_stat(first_czxid);
    server.answer(&ExistsResponse { stat });
    assert!(release.is_pending());
    server.run_until_idle();

    // The waiter's `exists` still finds the first node, but its reply arrives together with the
    // reply to the delete.
    assert_eq!(server.pending_ops(), [OpCode::Exists, OpCode::Delete]);
    let exists = server.requests.pop_front().unwrap();
    let delete = server.requests.pop_front().unwrap();
    server.write_reply(exists.xid, ErrorCode::Ok, &ExistsResponse { stat });
    server.write_reply(delete.xid, ErrorCode::Ok, &EmptyRecord);
    server.deliver();
    release.result().unwrap();

    let acquired = serve_until_done(&mut server, &[(second, second_czxid)], &mut waiter).unwrap();
    assert_eq!(acquired.path(), format!("/lock/{second}"));
}

/// With a fixed prefix, several of the session's nodes can match the search after a lost create.
/// Servers list them in any order (here, the highest first), and the choice must not depend on it.
#[test]
fn a_contender_that_looks_for_its_node_begins_with_the_lowest_name() {
    let (mut server, client) = ScriptedServer::connected();
    let lock = Lock::new(&client, "/lock").unwrap().node_prefix("job_").unwrap();
    let mut waiter = server.start(lock.acquire());
    server.reconnect();

    // The waiter sends its `exists` only when it is polled, which is after `serve_lock` has
    // returned. So that request stays pending.
    while !server.pending_ops().contains(&OpCode::Exists) {
        serve_lock(&mut server, &[("job_0000000001", 11), ("job_0000000000", 10)]);
        assert!(waiter.is_pending());
        server.run_until_idle();
    }

    assert_eq!(server.pending_paths(), ["/lock/job_0000000000"]);
}

#[test]
fn data_accepts_text_and_bytes() {
    run(async |env| {
        let lock = || Lock::new(&env.client, "/a").unwrap();
        for lock in [lock().data("host"), lock().data(String::from("host")), lock().data(b"host")] {
            let guard = lock.acquire().await.unwrap();

            assert_eq!(env.data(guard.path()).unwrap(), "host");
        }
    });
}

#[test]
fn a_read_write_lock_names_its_path() {
    run(async |env| assert_eq!(RwLock::new(&env.client, "/a").unwrap().path(), "/a"));
}
