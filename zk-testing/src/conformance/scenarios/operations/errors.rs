//! Conformance scenarios for error codes: every operation with every code that a single server can
//! return.
//!
//! Other scenarios cover the rest: refused credentials end the session (`auth`), and a server may
//! not support TTL nodes (`create`) or be read-only (`read_only`). No server returns `SessionMoved`
//! to a client: it closes the connection.

use std::time::Duration;

use zk_proto::{
    acl::Perms,
    client::{Client, Error},
    code::{
        CreateMode,
        ErrorCode::{self, *},
        WatcherType,
    },
    record::Acl,
    request::{CheckWatches, Create, Create2, GetChildren, ReadResult, RemoveWatches},
};

use crate::conformance::{Settings, TestContext};

/// Compares the outcome of each call with the expected error code.
macro_rules! assert_codes {
    ($($call:expr => $code:expr,)*) => {$(
        assert_eq!(outcome_code($call.await), $code, stringify!($call));
    )*};
}

/// Returns the server's error code, or `ErrorCode::Ok` on success. In this file, a bare `Ok` is
/// that error code: the glob import shadows `Result::Ok`.
fn outcome_code<T>(outcome: Result<T, Error>) -> ErrorCode {
    match outcome {
        Result::Ok(_) => Ok,
        Err(error) => error.code().unwrap_or_else(|| panic!("not a server error: {error:?}")),
    }
}

const HOUR: Duration = Duration::from_hours(1);

/// Creates a tree on which every error can be caused. `/own` is ephemeral.
async fn create_tree(client: &Client) {
    client.create("/node", b"").await.unwrap();
    client.create("/node/child", b"").await.unwrap();
    client.create("/own", b"").ephemeral().await.unwrap();
    client.create("/leaf", b"").await.unwrap();
}

pub async fn creating(context: TestContext) {
    let client = context.client().await;
    create_tree(&client).await;
    // `creator_all` is invalid for a client that has not authenticated.
    let creator = Acl::creator_all();
    let unknown = [Acl::new(Perms::ALL, "no-such-scheme", "somebody")];
    let invalid_ip = [Acl::new(Perms::ALL, "ip", "somewhere")];
    let invalid_digest = [Acl::new(Perms::ALL, "digest", "without a colon")];
    // The original `create` opcode, whose reply has no `Stat`.
    let legacy_create = |path| client.request(Create(Create2::new(path, b"")));
    let with_mode = |path, mode| client.create(path, b"").mode(mode);

    assert_codes! {
        client.create("/node", b"") => NodeExists,
        client.create("/", b"") => NodeExists,
        client.create("/no/parent", b"") => NoNode,
        client.create("/own/child", b"") => NoChildrenForEphemerals,
        // Servers validate the mode first, and then the ACL. So `InvalidAcl` wins over `NoNode`.
        client.create("/x", b"").acl(&unknown) => InvalidAcl,
        client.create("/x", b"").acl(&invalid_ip) => InvalidAcl,
        client.create("/x", b"").acl(&invalid_digest) => InvalidAcl,
        client.create("/x", b"").acl(&creator) => InvalidAcl,
        client.create("/no/parent", b"").acl(&unknown) => InvalidAcl,
        legacy_create("/node") => NodeExists,
        legacy_create("/no/parent") => NoNode,
        legacy_create("/own/child") => NoChildrenForEphemerals,
        with_mode("/own", CreateMode::Ephemeral) => NodeExists,
        with_mode("/no/parent", CreateMode::Ephemeral) => NoNode,
        with_mode("/own/child", CreateMode::Ephemeral) => NoChildrenForEphemerals,
        with_mode("/no/parent-", CreateMode::PersistentSequential) => NoNode,
        with_mode("/own/child-", CreateMode::EphemeralSequential) => NoChildrenForEphemerals,
        with_mode("/node", CreateMode::Container) => NodeExists,
        with_mode("/no/parent", CreateMode::Container) => NoNode,
        with_mode("/own/child", CreateMode::Container) => NoChildrenForEphemerals,
        client.create("/node", b"").ttl(HOUR) => NodeExists,
        client.create("/no/parent", b"").ttl(HOUR) => NoNode,
        client.create("/own/child", b"").ttl(HOUR) => NoChildrenForEphemerals,
        client.create("/x", b"") => Ok,
    }
}

pub async fn changing_and_deleting(context: TestContext) {
    let client = context.client().await;
    create_tree(&client).await;
    let unknown = [Acl::new(Perms::ALL, "no-such-scheme", "somebody")];
    let open = Acl::open();
    // `client` has a chroot. This one has none, so it reaches the server's system nodes.
    let unrooted = context.connect(&context.address().to_string()).await;

    assert_codes! {
        client.delete("/none") => NoNode,
        client.delete("/no/parent") => NoNode,
        client.delete("/node") => NotEmpty,
        client.delete("/node").version(0) => NotEmpty,
        // Servers check the version first.
        client.delete("/node").version(1) => BadVersion,
        client.delete("/leaf").version(1) => BadVersion,
        // Only -1 means "any version"; other negative versions match nothing.
        client.delete("/leaf").version(-2) => BadVersion,
        unrooted.delete("/") => BadArguments,
        unrooted.delete("/zookeeper") => BadArguments,
        unrooted.delete("/zookeeper/quota") => BadArguments,
        unrooted.delete("/zookeeper/config") => BadArguments,
        client.set_data("/none", b"") => NoNode,
        client.set_data("/leaf", b"").version(1) => BadVersion,
        client.set_data("/leaf", b"").version(-2) => BadVersion,
        client.set_acl("/none", &open) => NoNode,
        client.set_acl("/leaf", &open).version(1) => BadVersion,
        client.set_acl("/leaf", &unknown) => InvalidAcl,
        client.set_acl("/none", &unknown) => InvalidAcl,
        client.set_acl("/leaf", &Acl::creator_all()) => InvalidAcl,
        client.set_data("/leaf", b"").version(0) => Ok,
        client.set_data("/leaf", b"").version(0) => BadVersion,
        // The ACL has its own version, which `set_data` has not changed.
        client.set_acl("/leaf", &open).version(0) => Ok,
        client.delete("/leaf").version(1) => Ok,
        client.delete("/leaf") => NoNode,
        client.delete("/own") => Ok,
    }
}

pub async fn reading(context: TestContext) {
    let client = context.client().await;
    create_tree(&client).await;

    assert_eq!(client.exists("/none").await.unwrap(), None);
    assert_codes! {
        client.exists("/no/parent") => Ok,
        client.get_data("/none") => NoNode,
        client.get_data("/none").watch() => NoNode,
        client.get_children("/none") => NoNode,
        client.get_children("/none").watch() => NoNode,
        client.request(GetChildren::new("/none")) => NoNode,
        client.get_acl("/none") => NoNode,
        client.get_all_children_number("/none") => NoNode,
        client.sync("/none") => Ok,
        client.quorum_sync() => Ok,
        client.get_ephemerals("/none") => Ok,
        client.who_am_i() => Ok,
        client.reconfig().joining("server.9=localhost:1:2:participant;3") => ReconfigDisabled,
        client.reconfig().members("server.9=localhost:1:2:participant;3") => ReconfigDisabled,
    }
}

pub async fn without_permission(context: TestContext) {
    let client = context.client().await;
    // An ACL cannot be empty, so grant one permission to another user.
    let no_access = [Acl::new(Perms::CREATE, "digest", "nobody:x")];
    client.create("/closed", b"").await.unwrap();
    client.create("/closed/child", b"").await.unwrap();
    client.set_acl("/closed", &no_access).await.unwrap();
    let open = Acl::open();

    assert_codes! {
        client.get_data("/closed") => NoAuth,
        client.get_data("/closed").watch() => NoAuth,
        client.get_children("/closed") => NoAuth,
        client.get_children("/closed").watch() => NoAuth,
        client.request(GetChildren::new("/closed")) => NoAuth,
        client.get_acl("/closed") => NoAuth,
        client.get_all_children_number("/closed") => NoAuth,
        client.set_data("/closed", b"") => NoAuth,
        // Servers check the permission before the version, and before whether a child exists.
        client.set_data("/closed", b"").version(7) => NoAuth,
        client.set_acl("/closed", &open) => NoAuth,
        client.set_acl("/closed", &open).version(7) => NoAuth,
        client.create("/closed/new", b"") => NoAuth,
        client.create("/closed/child", b"") => NoAuth,
        client.create("/closed/new", b"").container() => NoAuth,
        client.create("/closed/new", b"").ttl(HOUR) => NoAuth,
        client.create("/closed/new", b"").ephemeral().sequential() => NoAuth,
        client.delete("/closed/child") => NoAuth,
        client.delete("/closed/none") => NoAuth,
        // A delete needs permission on the parent, not on the node itself.
        client.delete("/closed") => NotEmpty,
        client.sync("/closed") => Ok,
        client.multi().check("/closed", None) => NoAuth,
        client.multi().set_data("/closed", b"", None) => NoAuth,
        client.multi().delete("/closed/child", None) => NoAuth,
        client.multi().create("/closed/new", b"") => NoAuth,
        // ACLs are not inherited.
        client.get_data("/closed/child") => Ok,
        client.set_data("/closed/child", b"") => Ok,
    }
    let read = client.multi_read().get_data("/closed").get_children("/closed").await.unwrap();
    assert_eq!(read, [ReadResult::Error(NoAuth), ReadResult::Error(NoAuth)]);
}

pub async fn one_permission_at_a_time(context: TestContext) {
    let client = context.client().await;
    let acl = |perms| [Acl::new(perms, "world", "anyone")];
    let open = Acl::open();
    for (path, perms) in [
        ("/read", Perms::READ),
        ("/write", Perms::WRITE),
        ("/create", Perms::CREATE),
        ("/delete", Perms::DELETE),
        ("/admin", Perms::ADMIN),
    ] {
        client.create(path, b"").await.unwrap();
        client.create(&format!("{path}/child"), b"").await.unwrap();
        client.set_acl(path, &acl(perms)).await.unwrap();
    }

    for path in ["/read", "/write", "/create", "/delete", "/admin"] {
        let ok_only_on = |wanted| if path == wanted { Ok } else { NoAuth };
        let child = format!("{path}/child");
        let new = format!("{path}/new");
        assert_codes! {
            client.get_data(path) => ok_only_on("/read"),
            client.get_children(path) => ok_only_on("/read"),
            client.get_all_children_number(path) => ok_only_on("/read"),
            client.multi().check(path, None) => ok_only_on("/read"),
            client.set_data(path, b"") => ok_only_on("/write"),
            client.create(&new, b"") => ok_only_on("/create"),
            client.delete(&child) => ok_only_on("/delete"),
            // Either READ or ADMIN allows reading the ACL.
            client.get_acl(path) => if path == "/read" || path == "/admin" { Ok } else { NoAuth },
            client.set_acl(path, &open) => ok_only_on("/admin"),
        }
    }
}

pub async fn operations_of_a_multi(context: TestContext) {
    let client = context.client().await;
    create_tree(&client).await;
    let ttl = |path| Create2::new(path, b"").mode(CreateMode::PersistentWithTtl).ttl(HOUR);
    let with_mode = |path, mode| Create2::new(path, b"").mode(mode);
    let unknown = [Acl::new(Perms::ALL, "no-such-scheme", "somebody")];
    let invalid_acl = Create2 { acl: Some(&unknown), ..Create2::new("/x", b"") };
    let multi = || client.multi();

    assert_codes! {
        multi().create("/node", b"") => NodeExists,
        multi().create("/no/parent", b"") => NoNode,
        multi().create("/own/child", b"") => NoChildrenForEphemerals,
        multi().create_with(invalid_acl) => InvalidAcl,
        multi().create_with(with_mode("/node", CreateMode::Container)) => NodeExists,
        multi().create_with(with_mode("/own/c", CreateMode::Ephemeral)) => NoChildrenForEphemerals,
        multi().create_with(ttl("/no/parent")) => NoNode,
        multi().delete("/none", None) => NoNode,
        multi().delete("/node", None) => NotEmpty,
        multi().delete("/leaf", 1) => BadVersion,
        multi().set_data("/none", b"", None) => NoNode,
        multi().set_data("/leaf", b"", 1) => BadVersion,
        multi().check("/none", None) => NoNode,
        multi().check("/leaf", 1) => BadVersion,
        // Each operation sees the effects of those before it.
        multi().create("/x", b"").create("/x", b"") => NodeExists,
        multi().delete("/leaf", None).set_data("/leaf", b"", None) => NoNode,
        multi().set_data("/leaf", b"", 0).check("/leaf", 0) => BadVersion,
        multi().create("/x", b"").create("/x/y", b"").delete("/x", None) => NotEmpty,
        multi().delete("/node/child", None).delete("/node", None) => Ok,
    }
    assert_eq!(client.get_children("/").await.unwrap().0.to_sorted(), ["leaf", "own"]);
}

pub async fn watches_that_are_not_there(context: TestContext) {
    let client = context.client().await;
    create_tree(&client).await;
    let (_, _, data) = client.get_data("/node").watch().await.unwrap();
    let check = |path, watcher_type| client.request(CheckWatches { path, watcher_type });
    let remove = |path, watcher_type| client.request(RemoveWatches { path, watcher_type });

    assert_codes! {
        check("/node", WatcherType::Data) => Ok,
        check("/node", WatcherType::Any) => Ok,
        check("/node", WatcherType::Children) => NoWatcher,
        check("/leaf", WatcherType::Any) => NoWatcher,
        check("/none", WatcherType::Any) => NoWatcher,
        remove("/node", WatcherType::Children) => NoWatcher,
        remove("/leaf", WatcherType::Data) => NoWatcher,
        remove("/none", WatcherType::Any) => NoWatcher,
        check("/node", WatcherType::Data) => Ok,
    }
    // Dropping the watcher removes its watch from the server.
    drop(data);
    assert_eq!(outcome_code(check("/node", WatcherType::Data).await), NoWatcher);
}

pub async fn beyond_a_quota(context: TestContext) {
    let server = context.server_with(Settings::QuotasEnforced);
    let client = context.connect(&server.connect_string()).await;
    client.create("/limited", b"").await.unwrap();
    client.create("/zookeeper/quota/limited", b"").await.unwrap();
    // ZooKeeper's quota format: no soft limits, and hard limits of 20 bytes and 3 nodes. `/limited`
    // itself counts as a node. The `=;` is part of the format.
    let limits = "count=-1,bytes=-1=;byteHardLimit=20;countHardLimit=3";
    client.create("/zookeeper/quota/limited/zookeeper_limits", limits).await.unwrap();
    client.create("/zookeeper/quota/limited/zookeeper_stats", b"").await.unwrap();
    let large = [b'x'; 21];

    assert_codes! {
        client.create("/limited/large", &large) => QuotaExceeded,
        client.set_data("/limited", &large) => QuotaExceeded,
        client.create("/limited/1", b"") => Ok,
        client.create("/limited/2", b"0123456789") => Ok,
        client.create("/limited/3", b"") => QuotaExceeded,
        client.create("/limited/3", b"").ephemeral() => QuotaExceeded,
        client.create("/limited/n-", b"").sequential() => QuotaExceeded,
        // `/limited/2` uses 10 of the 20 bytes, so 11 more are too many, and 10 fill the quota.
        client.set_data("/limited/1", b"01234567890") => QuotaExceeded,
        client.set_data("/limited/1", b"0123456789") => Ok,
        client.multi().create("/limited/3", b"") => QuotaExceeded,
        client.multi().set_data("/limited", b"1", None) => QuotaExceeded,
        client.delete("/limited/2") => Ok,
        client.create("/limited/3", b"") => Ok,
        client.create("/unlimited", &large) => Ok,
    }
}
