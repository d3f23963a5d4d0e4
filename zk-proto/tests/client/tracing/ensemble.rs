//! The warning of `follow_ensemble` about a configuration without a usable member.

use zk_proto::record::GetDataResponse;

use super::{Recorder, with_recorder};
use crate::prelude::*;

/// Follows `config` with the connect string `seeds`, and checks the events above the debug level.
fn assert_warnings(seeds: &str, config: &'static str, expected: &[&str]) {
    with_recorder(Recorder { is_for_recipes: true, ..Recorder::default() }, |recorder| {
        let builder = Builder::from_config(Config::new(seeds.parse().unwrap()));
        let (mut server, client) = ScriptedServer::connected_with(builder);
        let reply = GetDataResponse { data: Some(config.into()), stat: Stat::default() };

        let mut followed = server.start(client.follow_ensemble());
        server.answer(&reply);
        assert_eq!(followed.result(), Ok(()));
        // The background task reads the same configuration again.
        server.run_until_idle();
        server.answer(&reply);
        server.run_until_idle();

        assert_eq!(recorder.take_matching("WARN"), expected, "{config}");
    });
}

#[test]
fn a_configuration_without_a_usable_member_is_logged_once_with_the_names() {
    let warning = "WARN `follow_ensemble` knows no usable client port of any member; the server list stays as it is \
        members=[\"a\", \"b\"] servers=balancer:2181";

    assert_warnings("balancer", "server.1=a:2888:3888\nserver.2=b:2888:3888\nversion=1", &[warning]);
}

#[test]
fn a_standalone_server_or_a_usable_member_causes_no_warning() {
    for config in ["", "server.1=0.0.0.0:2888:3888;2181", "server.1=a:2888:3888;2181\nserver.2=b:2888:3888"] {
        assert_warnings("a", config, &[]);
    }
}
