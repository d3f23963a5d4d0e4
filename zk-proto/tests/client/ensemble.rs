//! Following the ensemble's configuration.

use zk_proto::{
    Config, Zxid,
    client::Builder,
    code::{ErrorCode, EventType, OpCode},
    path::CONFIG_NODE,
    record::{GetDataResponse, Stat},
};

use crate::support::{Nothing, Task, World, now};

fn configuration(set_by: i64, hosts: &[&str]) -> GetDataResponse {
    let lines: Vec<String> =
        hosts.iter().enumerate().map(|(id, host)| format!("server.{id}={host}:2888:3888;0.0.0.0:2181")).collect();
    let stat = Stat { mzxid: Zxid(set_by), ..Stat::default() };
    GetDataResponse { data: Some(lines.join("\n").into()), stat }
}

#[test]
fn a_client_follows_the_configuration_until_it_is_closed() {
    let (mut world, client) = World::connected_with(Builder::from_config(Config::new("a,b,c".parse().unwrap())));
    let present = client.server().unwrap().host;
    let others: Vec<&str> = ["a", "b", "c"].into_iter().filter(|host| *host != &*present).collect();
    let mut followed = Task::pending(client.follow_ensemble());
    world.turn();
    world.answer(&configuration(1, &["a", "b", "c"]));
    assert_eq!(followed.result(), Ok(()));
    drop(followed);
    assert_eq!(client.servers().to_string(), "a:2181,b:2181,c:2181");

    world.turn();
    world.answer(&configuration(1, &["a", "b", "c"]));
    world.fire(EventType::NodeDataChanged, CONFIG_NODE);
    world.turn();
    world.answer(&configuration(2, &[&*present, others[0]]));

    let mut hosts: Vec<String> = client.servers().iter().map(|server| server.host.to_string()).collect();
    hosts.sort();
    let mut expected = [&*present, others[0]];
    expected.sort();
    assert_eq!(hosts, expected, "the third has left");
    assert_eq!(client.server().unwrap().host, present);

    drop(client);
    world.turn();
    assert_eq!(world.ops(), [OpCode::RemoveWatches]);
    world.answer(&Nothing);
    assert_eq!(world.ops(), [OpCode::CloseSession], "nothing holds it up");
}

#[test]
fn a_list_that_the_program_sets_ends_the_following() {
    let (mut world, client) = World::connected_with(Builder::from_config(Config::new("a".parse().unwrap())));
    let mut followed = Task::pending(client.follow_ensemble());
    world.turn();
    world.answer(&configuration(1, &["a"]));
    assert_eq!(followed.result(), Ok(()));
    world.turn();

    client.set_servers("a,new".parse().unwrap());
    world.answer(&configuration(1, &["a"]));

    assert_eq!(client.servers().to_string(), "a:2181,new:2181");
}

#[test]
fn a_configuration_that_may_not_be_read_is_an_error() {
    let (mut world, client) = World::connected();
    let mut followed = Task::pending(client.follow_ensemble());
    world.turn();

    world.refuse(ErrorCode::NoAuth);

    assert_eq!(followed.result().unwrap_err().code(), Some(ErrorCode::NoAuth));
    assert!(now(client.connected()).is_ok());
}
