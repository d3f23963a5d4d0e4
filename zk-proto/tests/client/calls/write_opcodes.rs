//! A client sends only the [listed writes](crate::support::write_opcodes) that its servers support.

use zk_proto::{
    code::CreateMode,
    request::{Create, Create2},
};

use crate::{
    prelude::*,
    support::write_opcodes::{listed, sent},
};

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
    assert_eq!(Queue::new(client, "/queue").unwrap().exact().put(b"item").await, Ok(()));
    let exact = Update::new(client, "/updated").unwrap().effect(Effect::ExactlyOnce);
    exact.run(|_| Change::set("new")).await.unwrap();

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
            assert_eq!(errors, vec![ErrorKind::Server(ErrorCode::Unimplemented).into(); 5], "{version:?}");
            assert!(errors[0].to_string().contains("`compatible_with_3_4`"), "{}", errors[0]);
        });
    }
}

#[test]
fn a_client_that_is_compatible_with_3_4_still_uses_newer_reads_and_watches() {
    run_with(Builder::compatible_with_3_4, async |env| {
        let mut watcher = env.client.add_watch("/", AddWatchMode::PersistentRecursive).await.unwrap();

        env.client.create("/a", b"").ephemeral().await.unwrap();

        assert_eq!(watcher.recv().await.unwrap().path, "/a");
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
            let unimplemented = Some(ErrorKind::Server(ErrorCode::Unimplemented).into());
            assert_eq!(env.client.request(container()).await.err(), unimplemented);

            assert_eq!(env.client.multi().create_with(container()).await.err(), unimplemented);

            assert_eq!(env.sent_count(OpCode::Multi), 0);
        },
    );
}
