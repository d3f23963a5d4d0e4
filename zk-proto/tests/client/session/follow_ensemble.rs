//! `Client::follow_ensemble`, which updates the client's server list from the ensemble's
//! configuration node.
//!
//! The client reads the node twice at first: in the call itself, and then in the background task
//! that watches it.

use zk_proto::{Zxid, path::CONFIG_NODE, record::GetDataResponse};

use crate::{prelude::*, support::fault_injection::with_each_fault};

fn connected_to(hosts: &str) -> (ScriptedServer, Client) {
    ScriptedServer::connected_with(Builder::from_config(Config::new(hosts.parse().unwrap())))
}

/// Returns the reply to a read of the ensemble's configuration node, which lists `hosts`.
fn config_reply(mzxid: i64, hosts: &[&str]) -> GetDataResponse {
    let lines: Vec<String> =
        hosts.iter().enumerate().map(|(id, host)| format!("server.{id}={host}:2888:3888;0.0.0.0:2181")).collect();
    let stat = Stat { mzxid: Zxid(mzxid), ..Stat::default() };
    GetDataResponse { data: Some(lines.join("\n").into()), stat }
}

#[test]
fn a_client_follows_the_configuration_until_it_is_closed() {
    let (mut server, client) = connected_to("a,b,c");
    let current_host = client.server().unwrap().host;
    let other_hosts: Vec<&str> = ["a", "b", "c"].into_iter().filter(|host| *host != &*current_host).collect();
    let mut followed = server.start(client.follow_ensemble());
    server.answer(&config_reply(1, &["a", "b", "c"]));
    assert_eq!(followed.result(), Ok(()));
    // The background task must outlive the call.
    drop(followed);
    assert_eq!(client.servers().to_string(), "a:2181,b:2181,c:2181");

    server.run_until_idle();
    server.answer(&config_reply(1, &["a", "b", "c"]));
    server.fire_watch(EventType::NodeDataChanged, CONFIG_NODE);
    server.run_until_idle();
    server.answer(&config_reply(2, &[&*current_host, other_hosts[0]]));

    let mut hosts: Vec<String> = client.servers().iter().map(|server| server.host.to_string()).collect();
    hosts.sort();
    let mut expected = [&*current_host, other_hosts[0]];
    expected.sort();
    assert_eq!(hosts, expected, "the removed server should no longer be listed");
    assert_eq!(client.server().unwrap().host, current_host);

    drop(client);
    server.run_until_idle();
    assert_eq!(server.pending_ops(), [OpCode::CloseSession], "following does not delay the close");
}

#[test]
fn a_following_client_returns_to_its_connect_string_when_its_session_is_presumed_lost() {
    let (mut server, client) = connected_to("a,b");
    let current_host = client.server().unwrap().host;
    let mut followed = server.start(client.follow_ensemble());
    server.answer(&config_reply(1, &["a", "b"]));
    assert_eq!(followed.result(), Ok(()));
    server.run_until_idle();
    server.answer(&config_reply(2, &[&*current_host]));
    server.disconnect();
    assert_eq!(client.servers().len(), 1);

    // After a session timeout, the client dials the whole connect string, as a new client would.
    server.advance(TIMEOUT);
    server.run_until_idle();

    assert_eq!((client.state(), client.servers().len()), (State::PresumedLost, 2));
}

#[test]
fn set_servers_stops_following_the_ensemble() {
    let (mut server, client) = connected_to("a");
    let mut followed = server.start(client.follow_ensemble());
    server.answer(&config_reply(1, &["a"]));
    assert_eq!(followed.result(), Ok(()));
    server.run_until_idle();

    client.set_servers("a,new".parse().unwrap());
    // Answers the background task's read, which was already in flight. It must not remove `new`.
    server.answer(&config_reply(1, &["a"]));

    assert_eq!(client.servers().to_string(), "a:2181,new:2181");
}

#[test]
fn following_fails_without_permission_to_read_the_configuration() {
    let (mut server, client) = ScriptedServer::connected();
    let mut followed = server.start(client.follow_ensemble());

    server.refuse(ErrorCode::NoAuth);

    assert_eq!(followed.result().unwrap_err().code(), Some(ErrorCode::NoAuth));
    assert!(expect_ready(client.connected()).is_ok());
}

#[test]
fn following_the_ensemble_sets_a_watch() {
    with_each_fault(async |env| {
        env.retry_once(async || env.client.follow_ensemble().await).await;
        env.wait_for_retries().await;
        // The only node that this client can be watching is `/zookeeper/config`.
        assert_eq!(env.client.metrics().watches, 1, "the client must watch the configuration");
    });
}
