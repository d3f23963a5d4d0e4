//! Conformance scenarios for creating nodes: every mode, and every error.
//!
//! A sequence number counts all children that were created below the parent before, sequential or
//! not.

use std::time::Duration;

use zk_proto::{
    SessionId,
    acl::Perms,
    client::{Error, ErrorKind},
    code::{CreateMode, ErrorCode},
    record::Acl,
    request::{Create, Create2, InvalidRequest, MAX_TTL},
    session::WatchedEventKind::NodeDeleted,
};

use crate::conformance::{Settings, TestContext, error_code, next_event, with_timeout};

pub async fn an_ephemeral_node_belongs_to_the_session(context: TestContext) {
    let client = context.client().await;

    let (_, stat) = client.create("/node", b"").ephemeral().await.unwrap();
    let (path, numbered) = client.create("/node-", b"").ephemeral().sequential().await.unwrap();

    assert_eq!(Some(stat.ephemeral_owner), client.session());
    assert_eq!(Some(numbered.ephemeral_owner), client.session());
    assert_eq!(path, "/node-0000000001");
}

pub async fn sequential_nodes_are_numbered_by_their_parent(context: TestContext) {
    let client = context.client().await;

    let mut paths = Vec::new();
    for prefix in ["/a-", "/b-", "/"] {
        paths.push(client.create(prefix, b"").sequential().await.unwrap().0);
    }

    assert_eq!(paths, ["/a-0000000000", "/b-0000000001", "/0000000002"]);
}

pub async fn a_container_is_deleted_after_its_last_child(context: TestContext) {
    let client = context.client().await;
    let (_, stat) = client.create("/container", b"").container().await.unwrap();
    client.create("/container/child", b"").await.unwrap();
    let (found, watcher) = client.exists("/container").watch().await.unwrap();
    // Servers mark containers and TTL nodes in this field internally, but must report no owner.
    assert_eq!(stat.ephemeral_owner, SessionId(0));
    assert_eq!(found.unwrap().num_children, 1);

    client.delete("/container/child").await.unwrap();

    assert_eq!(next_event(watcher.changed()).await, (NodeDeleted, "/container".into()));
}

/// The server deletes a childless TTL node that has not been modified within its TTL. It looks for
/// such nodes only periodically, so the scenario waits for each deletion with a watch.
pub async fn a_node_with_a_ttl_is_deleted_when_it_is_unused(context: TestContext) {
    let client = context.client().await;
    let ttl = Duration::from_millis(1);
    client.create("/node", b"").ttl(ttl).await.unwrap();
    let (path, stat) = client.create("/node-", b"").ttl(ttl).sequential().await.unwrap();
    client.create("/stays", b"").ttl(MAX_TTL).await.unwrap();
    assert_eq!(path.as_str(), "/node-0000000001");
    assert_eq!(stat.ephemeral_owner, SessionId(0));

    for path in ["/node", &path] {
        // The node may be gone already.
        if let (Some(_), watcher) = client.exists(path).watch().await.unwrap() {
            assert_eq!(next_event(watcher.changed()).await, (NodeDeleted, path.into()));
        }
    }

    assert!(client.exists("/stays").await.unwrap().is_some());
}

pub async fn the_create_operation_of_old_servers_works_too(context: TestContext) {
    let client = context.client().await;

    // `Create` wraps the arguments of a `Create2`, but sends the old opcode, which returns no
    // `Stat`.
    let plain = client.request(Create(Create2::new("/plain", b"1"))).await.unwrap();
    let numbered = Create2::new("/n-", b"2").mode(CreateMode::EphemeralSequential);
    let numbered = client.request(Create(numbered)).await.unwrap();
    let container = client.request(Create(Create2::new("/c", b"").mode(CreateMode::Container))).await;

    assert_eq!(plain.as_str(), "/plain");
    assert_eq!(numbered.as_str(), "/n-0000000001");
    let expected = InvalidRequest::ModeNeedsCreate2(CreateMode::Container);
    assert_eq!(container.unwrap_err(), ErrorKind::Invalid(Box::new(expected)).into());
}

pub async fn the_server_refuses_nodes_that_do_not_fit_the_tree(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"").await.unwrap();
    client.create("/ephemeral", b"").ephemeral().await.unwrap();

    assert_eq!(error_code(client.create("/node", b"").await), ErrorCode::NodeExists);
    assert_eq!(error_code(client.create("/", b"").await), ErrorCode::NodeExists);
    assert_eq!(error_code(client.create("/no/parent", b"").await), ErrorCode::NoNode);
    assert_eq!(error_code(client.create("/ephemeral/child", b"").await), ErrorCode::NoChildrenForEphemerals);
    let unknown = [Acl::new(Perms::ALL, "no-such-scheme", "somebody")];
    assert_eq!(error_code(client.create("/other", b"").acl(&unknown).await), ErrorCode::InvalidAcl);
    // `creator_all` is invalid for a client that has not authenticated.
    assert_eq!(error_code(client.create("/other", b"").acl(&Acl::creator_all()).await), ErrorCode::InvalidAcl);
    assert_eq!(client.exists("/other").await.unwrap(), None);
}

/// The client rejects an invalid argument itself, with an error that says which one it is.
pub async fn invalid_arguments_are_refused_by_name_and_not_sent(context: TestContext) {
    let client = context.client().await;
    let before = client.create("/before", b"").await.unwrap().1.czxid;
    let invalid = |error: Error| match error.kind() {
        ErrorKind::Invalid(invalid) => (**invalid).clone(),
        other => panic!("{other:?}"),
    };
    let day = Duration::from_hours(24);

    for path in ["", "relative", "/a//b", "/a/", "/a/../b", "/nul\0"] {
        let error = client.create(path, b"").await.unwrap_err();
        assert!(error.is_certainly_not_applied());
        let InvalidRequest::Path(error) = invalid(error) else { panic!("{path:?}") };
        assert_eq!(error.path(), path);
    }
    for ttl in [Duration::ZERO, MAX_TTL + Duration::from_millis(1)] {
        let error = client.create("/ttl", b"").ttl(ttl).await.unwrap_err();
        assert_eq!(invalid(error), InvalidRequest::Ttl(ttl));
    }
    let error = client.create("/ttl", b"").mode(CreateMode::PersistentWithTtl).await.unwrap_err();
    let mode = CreateMode::PersistentWithTtl;
    assert_eq!(invalid(error), InvalidRequest::TtlMode { mode, given: false });
    let error = client.create("/ttl", b"").ttl(day).mode(CreateMode::Persistent).await.unwrap_err();
    let mode = CreateMode::Persistent;
    assert_eq!(invalid(error), InvalidRequest::TtlMode { mode, given: true });
    let error = client.create("/ttl", b"").mode(CreateMode::Unknown(77)).await.unwrap_err();
    assert_eq!(invalid(error), InvalidRequest::Mode(77));
    let error = client.create("/acl", b"").acl(&[]).await.unwrap_err();
    assert_eq!(invalid(error), InvalidRequest::EmptyAcl);
    let error = client.create("/both", b"").container().ephemeral().await.unwrap_err();
    assert_eq!(error, ErrorKind::Modes(CreateMode::Container, CreateMode::Ephemeral).into());

    // The client still works, and none of the invalid calls has created a node.
    let after = client.create("/after", b"").await.unwrap().1.czxid;
    assert!(after > before);
    assert_eq!(client.get_children("/").await.unwrap().0.to_sorted(), ["after", "before"]);
}

pub async fn a_server_without_extended_types_refuses_only_ttls(context: TestContext) {
    let server = context.server_with(Settings::WithoutExtendedTypes);
    let client = context.connect(&server.connect_string()).await;
    let session = client.session();

    // This server refuses a TTL with `Unimplemented`, and keeps the connection. Servers also send
    // that code for an unknown operation, but then disconnect. The client must tell the two cases
    // apart: here, the next request must succeed in the same session.
    let refused = client.create("/node", b"").ttl(Duration::from_secs(60)).send();
    let after = client.create("/node", b"").container().send();

    assert_eq!(error_code(with_timeout(refused).await), ErrorCode::Unimplemented);
    with_timeout(after).await.unwrap();
    assert_eq!(client.session(), session);
}
