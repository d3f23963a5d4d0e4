//! A client with a `dns-srv://` connect string follows changes of the SRV records.
//!
//! In `three_hosts()`, `h1` to `h3` resolve to `10.0.0.1` to `10.0.0.3`. All servers use port 1.

use std::time::Duration;

use zk_proto::{Config, ConnectString};

use super::{DrivenClient, three_hosts};

const NAME: &str = "_zookeeper._tcp.example.com";

fn config() -> Config {
    format!("dns-srv://{NAME}/app").parse::<ConnectString>().unwrap().into()
}

fn set_records(driven: &DrivenClient, servers: &str) {
    let servers = servers.split_whitespace().map(|server| server.parse().unwrap());
    driven.net.state().services.insert(NAME.to_owned(), servers.collect());
}

fn start_with_records(servers: &str) -> DrivenClient {
    let mut driven = DrivenClient::new(three_hosts(), config());
    set_records(&driven, servers);
    driven.run_until_idle();
    driven
}

/// Advances the time in small steps, so that timers which start on the way fire too.
fn advance_secs(driven: &mut DrivenClient, seconds: u32) {
    for _ in 0..seconds * 10 {
        driven.advance(Duration::from_millis(100));
    }
}

/// Lets a minute pass, in which the records are looked up again.
fn wait_for_refresh(driven: &mut DrivenClient) {
    advance_secs(driven, 61);
}

#[test]
fn the_servers_of_the_records_are_dialled_at_once() {
    let driven = start_with_records("h1:1 h2:1");

    assert!(driven.is_connected());
    assert_eq!(driven.client.servers().to_string(), "h1:1,h2:1");
    assert_eq!(driven.client.root().as_str(), "/app");
    assert_eq!(driven.net.dialled().len(), 1);
    assert_eq!(driven.client.metrics().links_failed, 0, "the SRV lookup must not count as a failed connection");
}

#[test]
fn the_session_moves_when_the_records_change() {
    let mut driven = start_with_records("h1:1");
    let session = driven.client.session();

    set_records(&driven, "h2:1 h3:1");
    wait_for_refresh(&mut driven);

    assert!(driven.is_connected());
    assert_eq!(driven.client.session(), session);
    assert_eq!(driven.client.servers().to_string(), "h2:1,h3:1");
    assert_ne!(driven.net.dialled().last().unwrap(), "10.0.0.1:1");
}

/// A DNS outage must not empty the server list or cause a reconnect.
#[test]
fn a_failed_or_empty_lookup_keeps_the_server_list() {
    let mut driven = start_with_records("h1:1");

    // The lookup fails if the name is gone, and otherwise returns no records.
    for is_name_gone in [true, false] {
        set_records(&driven, "");
        if is_name_gone {
            driven.net.state().services.clear();
        }
        wait_for_refresh(&mut driven);
        assert!(driven.is_connected());
        assert_eq!(driven.client.servers().to_string(), "h1:1");
    }

    assert_eq!(driven.net.dialled().len(), 1);
}

#[test]
fn the_first_lookup_is_retried_until_records_exist() {
    let mut driven = DrivenClient::new(three_hosts(), config());
    advance_secs(&mut driven, 5);
    assert!(!driven.is_connected());

    set_records(&driven, "h3:1");
    advance_secs(&mut driven, 10);

    assert!(driven.is_connected());
    assert_eq!(driven.net.dialled(), ["10.0.0.3:1"]);
}

/// The SRV records name `h1` throughout. A refresh must not overwrite a fixed server list with
/// them, but a new `dns-srv://` list must look them up at once.
#[test]
fn set_servers_stops_and_restarts_the_lookups() {
    let mut driven = start_with_records("h1:1");

    driven.client.set_servers("h2:1".parse().unwrap());
    wait_for_refresh(&mut driven);
    assert_eq!(driven.client.servers().to_string(), "h2:1");

    driven.client.set_servers(format!("dns-srv://{NAME}").parse().unwrap());
    driven.run_until_idle();
    assert!(driven.is_connected());
    assert_eq!(driven.client.servers().to_string(), "h1:1");
}

#[test]
fn records_are_looked_up_again_while_their_servers_cannot_be_reached() {
    // The host `gone` does not resolve.
    let mut driven = start_with_records("gone:1");

    set_records(&driven, "h3:1");
    // Long enough for a retry, but far less than the minute until the regular refresh.
    advance_secs(&mut driven, 8);

    assert!(driven.is_connected());
}
