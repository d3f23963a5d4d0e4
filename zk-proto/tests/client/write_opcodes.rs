//! The opcodes that the client sends as writes.
//!
//! A write reaches every server of an ensemble, and stays in their logs. So during an upgrade or
//! after a rollback, a server may have to apply a write that only a newer one would have accepted.
//! Before you add an entry to [`WRITES`], find out what older servers do with it, and describe that
//! in `docs/versions.md`.
//!
//! `every_recipe` checks the requests of all recipes against the same list, also under faults.

use std::collections::BTreeSet;

use zk_proto::{
    code::CreateMode,
    request::{Create, Create2},
};

use self::Place::{Alone, InMulti};
use crate::prelude::*;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    Alone,
    InMulti,
}

type Write = (Place, OpCode);

/// Each write, with the oldest server that can apply it. Servers before 3.4.0 are not supported.
///
/// `create2` must never appear in a multi. Servers before 3.7.2 and 3.8.2 accept it, but when they
/// find it in another server's transaction, they silently skip it and all that follows it.
const WRITES: [(Write, &str); 15] = [
    ((Alone, OpCode::Create), "3.4.0"),
    ((Alone, OpCode::Delete), "3.4.0"),
    ((Alone, OpCode::SetData), "3.4.0"),
    ((Alone, OpCode::SetAcl), "3.4.0"),
    ((Alone, OpCode::Multi), "3.4.0"),
    ((Alone, OpCode::Create2), "3.5.0"),
    ((Alone, OpCode::Reconfig), "3.5.0"),
    ((Alone, OpCode::CreateContainer), "3.5.1"),
    ((Alone, OpCode::CreateTtl), "3.5.3"),
    ((InMulti, OpCode::Create), "3.4.0"),
    ((InMulti, OpCode::Delete), "3.4.0"),
    ((InMulti, OpCode::SetData), "3.4.0"),
    ((InMulti, OpCode::Check), "3.4.0"),
    ((InMulti, OpCode::CreateContainer), "3.5.1"),
    ((InMulti, OpCode::CreateTtl), "3.5.3"),
];

fn listed(is_wanted: impl Fn(&str) -> bool) -> BTreeSet<Write> {
    WRITES.into_iter().filter(|(_, oldest)| is_wanted(oldest)).map(|(write, _)| write).collect()
}

fn sent(env: &TestEnv) -> BTreeSet<Write> {
    let mut writes = BTreeSet::new();
    for request in env.requests().into_iter().filter(|request| request.op.is_write()) {
        writes.insert((Alone, request.op));
        writes.extend(request.entries.into_iter().map(|op| (InMulti, op)));
    }
    writes
}

/// Checks that the first client has sent only writes that [`WRITES`] lists.
pub(crate) fn assert_all_listed(env: &TestEnv) {
    assert_eq!(sent(env).difference(&listed(|_| true)).next(), None, "this write is not listed");
}

/// Makes each kind of write, alone and in a multi, and uses recipes that need transactions and
/// containers. Returns the errors of the calls that need a server since 3.5.
async fn write_everything(client: &Client) -> Vec<Error> {
    client.create("/a", b"").await.unwrap();
    client.create("/a/ephemeral-", b"").ephemeral().sequential().await.unwrap();
    client.request(Create(Create2::new("/b", b""))).await.unwrap();
    client.set_data("/a", b"").await.unwrap();
    client.set_acl("/a", &Acl::open()).await.unwrap();
    client.delete("/b").await.unwrap();
    let sequential = Create2::new("/c-", b"").mode(CreateMode::EphemeralSequential);
    let multi = client.multi().create("/c", b"").create_with(sequential);
    multi.set_data("/c", b"", None).check("/c", None).delete("/c", None).await.unwrap();

    Lock::new(client, "/locks/a").unwrap().acquire().await.unwrap().release().await.unwrap();
    assert_eq!(Queue::new(client, "/queue").unwrap().exact().put(b"item").await, Ok(Put::Done));
    let exact = Update::new(client, "/updated").unwrap().effect(Effect::ExactlyOnce);
    exact.run(|_| Change::set("new")).await.unwrap().applied().unwrap();

    let container = |path| Create2::new(path, b"").mode(CreateMode::Container);
    let with_ttl = |path| Create2::new(path, b"").mode(CreateMode::PersistentWithTtl).ttl(SECOND);
    let errors = [
        client.request(container("/container")).await.err(),
        client.request(with_ttl("/ttl")).await.err(),
        client.multi().create_with(container("/container-2")).await.err(),
        client.multi().create_with(with_ttl("/ttl-2")).await.err(),
        client.reconfig().await.err(),
    ];
    errors.into_iter().flatten().collect()
}

#[test]
fn a_default_client_sends_exactly_the_listed_writes() {
    run(async |env| {
        write_everything(&env.client).await;

        assert_eq!(sent(&env), listed(|_| true));
    });
}

#[test]
fn a_client_that_is_compatible_with_3_4_sends_newer_servers_only_the_writes_of_3_4() {
    for version in [Version::V3_4, Version::V3_5, Version::V3_9, Version::Keeper26] {
        run_unconnected(version, Builder::compatible_with_3_4, async |env| {
            env.connect().await;
            // The option must also hold for later connections.
            env.drop_connection().await;
            env.wait_for_retries().await;

            let errors = write_everything(&env.client).await;

            assert_eq!(sent(&env), listed(|oldest| oldest == "3.4.0"), "{version:?}");
            assert_eq!(errors, vec![Error::Server(ErrorCode::Unimplemented); 5], "{version:?}");
            assert!(errors[0].to_string().contains("`compatible_with_3_4`"), "{}", errors[0]);
        });
    }
}

#[test]
fn a_client_that_is_compatible_with_3_4_still_uses_newer_reads_and_watches() {
    run_with(Builder::compatible_with_3_4, async |env| {
        let mut watcher = env.client.add_watch("/", AddWatchMode::PersistentRecursive).await.unwrap();

        env.client.create("/a", b"").ephemeral().await.unwrap();

        assert_eq!(watcher.changed().await.unwrap().path, "/a");
        assert_eq!(env.client.get_ephemerals("/").await.unwrap().len(), 1);
    });
}

#[test]
fn a_server_that_has_refused_a_container_gets_none_in_a_multi() {
    run_unconnected(
        Version::V3_4,
        |builder| builder,
        async |env| {
            env.connect().await;
            let container = || Create2::new("/a", b"").mode(CreateMode::Container);
            let unimplemented = Some(Error::Server(ErrorCode::Unimplemented));
            assert_eq!(env.client.request(container()).await.err(), unimplemented);

            assert_eq!(env.client.multi().create_with(container()).await.err(), unimplemented);

            assert_eq!(env.sent_count(OpCode::Multi), 0);
        },
    );
}
