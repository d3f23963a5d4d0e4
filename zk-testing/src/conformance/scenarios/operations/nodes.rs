//! Conformance scenarios for reading, changing and deleting nodes, and for their `Stat` and ACL.

use std::assert_matches;

use zk_proto::{
    SessionId,
    acl::Perms,
    client::{Error, ErrorKind},
    code::ErrorCode,
    record::{Acl, Stat},
    request::{Create2, GetChildren, GetData, InvalidRequest, SetData, Version},
};

use crate::conformance::{TestContext, error_code};

pub async fn data_is_replaced_only_at_the_expected_version(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"0").await.unwrap();

    let stat = client.set_data("/node", b"1").version(0).await.unwrap();
    assert_eq!(stat.version, 1);
    assert_eq!(stat.data_length, 1);
    assert_eq!(error_code(client.set_data("/node", b"2").version(0).await), ErrorCode::BadVersion);
    // A negative version matches nothing. The exception, -1, has its own scenario below.
    assert_eq!(error_code(client.set_data("/node", b"2").version(-2).await), ErrorCode::BadVersion);
    assert_eq!(client.set_data("/node", b"").await.unwrap().version, 2);
    assert_eq!(error_code(client.set_data("/missing", b"").await), ErrorCode::NoNode);

    let (data, stat) = client.get_data("/node").await.unwrap();
    assert!(data.is_empty());
    assert_eq!(client.exists("/node").await.unwrap(), Some(stat));
}

pub async fn null_and_empty_data_are_different(context: TestContext) {
    let client = context.client().await;
    let null = || None::<&[u8]>.into();
    client.request(Create2 { data: null(), ..Create2::new("/null", b"") }).await.unwrap();
    client.create("/empty", b"").await.unwrap();

    assert_eq!(client.request(GetData::new("/null")).await.unwrap().data, None);
    assert_eq!(client.request(GetData::new("/empty")).await.unwrap().data.as_deref(), Some(&b""[..]));
    // Unlike the low-level `request`, `get_data` returns null data as empty.
    assert!(client.get_data("/null").await.unwrap().0.is_empty());

    client.request(SetData { path: "/empty", data: null(), version: Version::Any }).await.unwrap();
    assert_eq!(client.request(GetData::new("/empty")).await.unwrap().data, None);
}

pub async fn a_node_is_deleted_only_without_children_and_at_the_expected_version(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"").await.unwrap();
    client.create("/node/child", b"").await.unwrap();

    assert_eq!(error_code(client.delete("/node").await), ErrorCode::NotEmpty);
    assert_eq!(error_code(client.delete("/node/child").version(3).await), ErrorCode::BadVersion);
    assert_eq!(error_code(client.delete("/missing").await), ErrorCode::NoNode);
    // A client cannot delete its chroot. It sends `delete("/")` without the chroot prefix, and the
    // server refuses to delete the real root.
    assert_eq!(error_code(client.delete("/").await), context.root_deletion_error());
    client.delete("/node/child").version(0).await.unwrap();
    client.delete("/node").await.unwrap();

    assert_eq!(client.exists("/node").await.unwrap(), None);
    assert_eq!(error_code(client.get_data("/node").await), ErrorCode::NoNode);
}

/// The name states the server's rule: -1 matches any version. So `.version(-1)` would silently
/// disable the check that the caller asked for, and the client must refuse to send the request.
pub async fn version_minus_one_matches_any_version(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"0").await.unwrap();
    let refused = Error::from(ErrorKind::Invalid(Box::new(InvalidRequest::Version)));
    assert!(refused.to_string().ends_with("write its data back once without a version"), "{refused}");

    assert_eq!(client.set_data("/node", b"1").version(-1).await.unwrap_err(), refused);
    assert_eq!(client.delete("/node").version(-1).await.unwrap_err(), refused);
    assert_eq!(client.set_acl("/node", &Acl::open()).version(-1).await.unwrap_err(), refused);
    let error = client.multi().check("/node", 0).check("/node", -1).await.unwrap_err();
    let expected = InvalidRequest::Multi { index: 1, error: Box::new(InvalidRequest::Version) };
    assert_eq!(error, ErrorKind::Invalid(Box::new(expected)).into());

    assert_eq!(client.get_data("/node").await.unwrap().0, "0");
}

pub async fn paths_are_checked_for_every_operation(context: TestContext) {
    let client = context.client().await;
    let path = "/a//b";

    let errors = [
        client.delete(path).await.unwrap_err(),
        client.exists(path).await.unwrap_err(),
        client.get_data(path).await.unwrap_err(),
        client.get_data(path).watch().await.unwrap_err(),
        client.set_data(path, b"").await.unwrap_err(),
        client.get_children(path).await.unwrap_err(),
        client.get_acl(path).await.unwrap_err(),
        client.sync(path).await.unwrap_err(),
        client.get_all_children_number(path).await.unwrap_err(),
        client.multi_read().get_data(path).await.unwrap_err(),
    ];

    for error in errors {
        assert_matches!(error.kind(), ErrorKind::Invalid(_), "{error:?}");
        assert!(error.to_string().contains("/a//b") && error.to_string().contains("at byte 3"), "{error}");
    }
    let error = client.get_ephemerals("a").await.unwrap_err();
    assert_eq!(error, ErrorKind::Invalid(Box::new(InvalidRequest::Prefix("a".into()))).into());
}

pub async fn children_are_listed_and_all_descendants_are_counted(context: TestContext) {
    let client = context.client().await;
    for path in ["/a", "/a/1", "/a/2", "/a/2/x", "/b"] {
        client.create(path, b"").await.unwrap();
    }

    let (children, stat) = client.get_children("/a").await.unwrap();
    assert_eq!(children.to_sorted(), ["1", "2"]);
    assert_eq!(stat.num_children, 2);
    assert_eq!(stat.cversion, 2);
    assert_eq!(client.request(GetChildren::new("/")).await.unwrap().to_sorted(), ["a", "b"]);
    assert!(client.get_children("/b").await.unwrap().0.is_empty());
    assert_eq!(client.get_all_children_number("/").await.unwrap(), 5);
    assert_eq!(client.get_all_children_number("/a").await.unwrap(), 3);
    assert_eq!(error_code(client.get_children("/c").await), ErrorCode::NoNode);
    assert_eq!(error_code(client.get_all_children_number("/c").await), ErrorCode::NoNode);
}

pub async fn ephemeral_nodes_are_listed_by_path_prefix(context: TestContext) {
    let client = context.client().await;
    for path in ["/a", "/b"] {
        client.create(path, b"").await.unwrap();
    }
    for path in ["/a/1", "/a/2", "/ab", "/b/1"] {
        client.create(path, b"").ephemeral().await.unwrap();
    }
    let list = async |prefix| {
        let mut paths = client.get_ephemerals(prefix).await.unwrap();
        paths.sort_unstable();
        paths
    };

    // The prefix is compared as a string, not by path segment, so `/a` also matches `/ab`.
    assert_eq!(list("/a").await, ["/a/1", "/a/2", "/ab"]);
    assert_eq!(list("/a/").await, ["/a/1", "/a/2"]);
    assert_eq!(list("/").await, ["/a/1", "/a/2", "/ab", "/b/1"]);
    assert!(list("/c").await.is_empty());
}

pub async fn access_control_lists_are_read_and_replaced_under_their_own_version(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"").await.unwrap();
    let (acl, stat) = client.get_acl("/node").await.unwrap();
    assert_eq!(acl, Acl::open());
    assert_eq!(stat.aversion, 0);

    // `ADMIN` allows further ACL changes. Writing data and creating children are forbidden.
    let guarded = [Acl::new(Perms::READ | Perms::ADMIN, "world", "anyone")];
    assert_eq!(client.set_acl("/node", &guarded).version(0).await.unwrap().aversion, 1);
    assert_eq!(error_code(client.set_acl("/node", &guarded).version(0).await), ErrorCode::BadVersion);

    assert_eq!(client.get_acl("/node").await.unwrap().0, guarded);
    assert_eq!(error_code(client.set_data("/node", b"").await), ErrorCode::NoAuth);
    assert_eq!(error_code(client.create("/node/child", b"").await), ErrorCode::NoAuth);
    assert_eq!(error_code(client.set_acl("/missing", &guarded).await), ErrorCode::NoNode);
    assert_eq!(error_code(client.get_acl("/missing").await), ErrorCode::NoNode);
    let unknown = [Acl::new(Perms::ALL, "no-such-scheme", "somebody")];
    assert_eq!(error_code(client.set_acl("/node", &unknown).await), ErrorCode::InvalidAcl);
    assert_eq!(
        client.set_acl("/node", &[]).await.unwrap_err(),
        ErrorKind::Invalid(Box::new(InvalidRequest::EmptyAcl)).into()
    );
}

pub async fn the_identities_of_a_connection_are_listed(context: TestContext) {
    let client = context.client().await;

    let infos = client.who_am_i().await.unwrap();

    let ip_identity = infos.iter().find(|info| info.auth_scheme.as_deref() == Some("ip"));
    assert_eq!(ip_identity.and_then(|info| info.user.as_deref()), Some("127.0.0.1"));
}

/// All zxids and times in the `Stat` of a new node are those of its creation.
pub async fn all_fields_of_a_new_node_name_one_transaction(context: TestContext) {
    let client = context.client().await;

    let (_, persistent) = client.create("/persistent", b"12345").await.unwrap();
    let zxid = client.last_zxid();
    let (_, ephemeral) = client.create("/ephemeral", b"").ephemeral().await.unwrap();

    let expected = Stat {
        czxid: zxid,
        mzxid: zxid,
        ctime: persistent.ctime,
        mtime: persistent.ctime,
        version: 0,
        cversion: 0,
        aversion: 0,
        ephemeral_owner: SessionId(0),
        data_length: 5,
        num_children: 0,
        pzxid: zxid,
    };
    assert_eq!(persistent, expected);
    // A plausible wall-clock time: after September 2020.
    assert!(persistent.ctime > 1_600_000_000_000, "{} ms since 1970", persistent.ctime);
    let zxid = client.last_zxid();
    let expected = Stat {
        czxid: zxid,
        mzxid: zxid,
        pzxid: zxid,
        ctime: ephemeral.ctime,
        mtime: ephemeral.ctime,
        ephemeral_owner: client.session().unwrap(),
        data_length: 0,
        ..persistent
    };
    assert_eq!(ephemeral, expected);
    assert!(ephemeral.czxid > persistent.czxid && ephemeral.ctime >= persistent.ctime);
}

pub async fn every_read_returns_the_same_stat(context: TestContext) {
    let client = context.client().await;
    client.create("/node", b"").await.unwrap();
    // Change the children, the ACL and the data, so that no version in the `Stat` is zero.
    client.create("/node/child", b"").await.unwrap();
    client.set_acl("/node", &Acl::open()).await.unwrap();
    let set = client.set_data("/node", b"data").await.unwrap();

    assert_eq!(client.exists("/node").await.unwrap(), Some(set));
    assert_eq!(client.get_data("/node").await.unwrap().1, set);
    assert_eq!(client.get_children("/node").await.unwrap().1, set);
    assert_eq!(client.get_acl("/node").await.unwrap().1, set);
}
