//! The exact requests of a kept node, and the node name that a member chooses.

use zk_proto::{
    record::{GetEphemeralsResponse, SyncResponse},
    wire::Text,
};

use crate::prelude::*;

/// Makes the pending `exists` of `path` fail, by answering it twice with a wrong xid. Each such
/// reply breaks the connection, and after the second the client stops resending the request.
fn fail_pending_exists(server: &mut ScriptedServer, path: &str) {
    for _ in 0..2 {
        assert_eq!((server.pending_ops(), server.pending_paths()), (vec![OpCode::Exists], vec![path]));
        let request = server.requests.pop_front().unwrap();
        server.write_reply(request.xid + 1, ErrorCode::Ok, &EmptyRecord);
        server.deliver();
        server.connect(SESSION);
    }
}

/// After a lost create, the client searches for its node: it lists the session's ephemeral nodes,
/// and reads the `Stat` of the match. If that read fails, another create would make a duplicate.
#[test]
fn a_sequential_node_is_not_created_again_while_its_search_fails() {
    let (mut server, client) = ScriptedServer::connected();
    let kept = KeptNode::new(&client, "/job-").unwrap().mode(KeptMode::EphemeralSequential).keep();
    server.run_until_idle();
    assert_eq!(server.pending_ops(), [OpCode::Create2]);
    server.reconnect();
    // After each failed search, the client must search again instead of sending a create. Three
    // rounds are an arbitrary sample.
    for _ in 0..3 {
        server.run_until_idle();
        assert_eq!(server.pending_ops(), [OpCode::Sync, OpCode::GetEphemerals], "the client searches for the node");
        server.answer(&SyncResponse { path: Some(Text::from("/")) });
        server.answer(&GetEphemeralsResponse { ephemerals: Some(vec![Some(Text::from("/job-0000000007"))]) });
        server.run_until_idle();
        fail_pending_exists(&mut server, "/job-0000000007");
    }
    assert!(!matches!(kept.state(), KeptState::Present(_)));
}

/// A member's name normally depends on the session id, so it is provisional until the client has a
/// session. But a caller that reads the name earlier may rely on it, so the node must then get that
/// provisional name.
#[test]
fn a_members_name_matches_its_node_even_if_read_before_connecting() {
    for asks_early in [false, true] {
        let (mut server, client) = ScriptedServer::new();
        let member = Group::new(&client, "/a").unwrap().layout(GroupLayout::KazooParty).join("us", b"").unwrap();
        let early = asks_early.then(|| member.name());

        server.connect(SessionId(7));
        server.run_until_idle();

        assert_eq!(server.pending_paths()[0], format!("/a/{}", early.unwrap_or_else(|| member.name())));
    }
}
