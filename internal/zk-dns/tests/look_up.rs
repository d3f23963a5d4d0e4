//! SRV lookups at a DNS server on loopback.

mod support;

use std::io::ErrorKind;

use support::DnsServer;

const NAME: &str = "_zookeeper._tcp.example.com";

fn look_up(dns: &DnsServer, name: &str) -> std::io::Result<Vec<String>> {
    let servers = zk_dns::look_up(name, Some(dns.address))?;
    Ok(servers.iter().map(ToString::to_string).collect())
}

#[test]
fn every_target_is_a_server_with_the_port_of_its_record() {
    let dns = DnsServer::start(NAME).unwrap();
    dns.list(&[("zk1.example.com", 2181), ("zk2.example.com", 2281)]);

    assert_eq!(look_up(&dns, NAME).unwrap(), ["zk1.example.com:2181", "zk2.example.com:2281"]);
    assert_eq!(look_up(&dns, &format!("{NAME}.")).unwrap().len(), 2, "a final dot changes nothing");
}

#[test]
fn a_response_too_long_for_udp_arrives_complete() {
    let dns = DnsServer::start(NAME).unwrap();
    let hosts: Vec<_> = (0..60).map(|number| format!("zookeeper-{number}.example.com")).collect();
    dns.list(&hosts.iter().map(|host| (host.as_str(), 2181)).collect::<Vec<_>>());

    assert_eq!(look_up(&dns, NAME).unwrap().len(), 60);
}

#[test]
fn a_service_that_is_not_available_has_no_servers() {
    let dns = DnsServer::start(NAME).unwrap();
    // The name exists, but has no records yet.
    assert_eq!(look_up(&dns, NAME).unwrap(), [""; 0]);

    // In an SRV record, the target `.` means that the service is not available.
    dns.list(&[(".", 0)]);
    assert_eq!(look_up(&dns, NAME).unwrap(), [""; 0]);
}

#[test]
fn unusable_records_do_not_hide_the_others() {
    let dns = DnsServer::start(NAME).unwrap();
    // Unusable are port 0, a comma in the name, and the target `.`.
    dns.list(&[("zk1.example.com", 0), ("zk2.example.com", 2181), ("zk,3.example.com", 2181), (".", 2181)]);

    assert_eq!(look_up(&dns, NAME).unwrap(), ["zk2.example.com:2181"]);
}

#[test]
fn errors_say_what_is_wrong_with_the_name() {
    let dns = DnsServer::start(NAME).unwrap();

    let error = look_up(&dns, "other.example.com.").unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotFound);
    assert_eq!(error.to_string().as_str(), "the name does not exist");

    let error = look_up(&dns, "a..b").unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidInput, "{error}");
}
