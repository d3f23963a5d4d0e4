//! Standalone servers share no data, so a client refuses one that is listed beside other servers.

use crate::prelude::*;

/// Returns a client of the in-memory server, which stands behind every name, and has the id of a
/// standalone server.
fn client_of(env: &TestEnv, servers: &str) -> Client {
    env.new_client_with(|_| Builder::new(servers).unwrap())
}

async fn connects(env: &TestEnv, servers: &str) -> bool {
    let client = client_of(env, servers);
    env.sleep_ms(1_000).await;
    client.state().is_connected()
}

#[test]
fn a_standalone_server_beside_another_gets_no_write() {
    run(async |env| {
        let client = client_of(&env, "a,b");
        let create = env.spawn({
            let client = client.clone();
            async move { client.create("/n", "").await }
        });

        env.sleep_ms(60_000).await;

        assert_eq!((client.state(), client.session()), (State::Connecting, None));
        assert!(!create.is_finished() && env.data("/n").is_none());
    });
}

#[test]
fn a_standalone_server_that_is_the_only_entry_is_accepted() {
    run(async |env| {
        assert!(connects(&env, "a").await);
        assert!(connects(&env, "a,a").await);
    });
}

/// Its leader keeps the empty configuration.
#[test]
fn an_ensemble_that_has_grown_from_one_server_is_accepted() {
    run(async |env| {
        env.server().begin_epoch();
        assert_eq!(env.data("/zookeeper/config"), Some(Bytes::new()));
        assert!(connects(&env, "a,b").await);
    });
}

#[test]
fn servers_without_a_configuration_node_are_accepted() {
    for version in [Version::V3_4, Version::Keeper] {
        run_unconnected(version, |builder| builder, async |env| assert!(connects(&env, "a,b").await, "{version:?}"));
    }
}
