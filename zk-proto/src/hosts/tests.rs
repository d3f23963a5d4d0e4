//! Tests how server addresses are compared, and how a server list is validated and deduplicated.
//!
//! A server's `attempt` counts how often it was dialled. It is not part of the address.

use alloc::format;
use core::ops::Range;

use super::*;
use crate::rng::Rng;

#[test]
fn same_place_compares_only_host_and_port() {
    let server = Server::new("zk1", 2181);

    assert!(server.same_place(&Server { attempt: 7, ..server.clone() }));
    assert!(server.same_place(&Server::new("ZK1", 2181).with_security(Security::Tls)));
    assert!(!server.same_place(&Server::new("zk1", 2182)));
    assert!(!server.same_place(&Server::new("zk2", 2181)));
}

/// A *service* is a DNS name that stands for all servers in its SRV records.
#[cfg(feature = "dns-srv")]
#[test]
fn a_service_differs_from_a_host_and_must_be_alone_in_its_list() {
    let service = Server::service("_zookeeper._tcp.example.com");
    assert_eq!(service.to_string(), "dns-srv://_zookeeper._tcp.example.com");
    assert!(!service.same_place(&Server::new("_zookeeper._tcp.example.com", 2181)));
    assert_eq!(Servers::new([service.clone()]).unwrap().service(), Some(&service));

    let error = Servers::new([Server::new("a", 1), service]).unwrap_err();

    assert_eq!(error.reason(), &ConnectStringErrorReason::ServiceNotAlone);
}

#[test]
fn lists_are_the_same_in_any_order() {
    assert!(hosts(0..3).is_same_set(&"h2,H0,h1".parse().unwrap()));
    assert!(!hosts(0..3).is_same_set(&hosts(1..4)));
    assert!(!hosts(0..3).is_same_set(&hosts(0..4)));
}

#[test]
fn a_list_keeps_its_order_and_drops_duplicates() {
    let dialled_before = Server { attempt: 3, ..Server::new("A", 1) };
    let servers =
        Servers::new([Server::new("b", 1), dialled_before, Server::new("a", 1), Server::new("b", 2)]).unwrap();

    assert_eq!(servers.len(), 3);
    assert_eq!(servers.to_string(), "b:1,A:1,b:2");
    // A new list forgets earlier dials.
    assert!(servers.iter().all(|server| server.attempt == 0));
}

#[test]
fn a_list_is_bounded_and_never_empty() {
    let many = |count: usize| Servers::new((0..count).map(|n| Server::new(format!("h{n}"), 1)));

    assert_eq!(many(1024).unwrap().len(), 1024);
    assert_eq!(many(1025).unwrap_err().reason(), &ConnectStringErrorReason::TooManyServers { limit: 1024 });
    assert_eq!(many(0).unwrap_err().reason(), &ConnectStringErrorReason::NoServer);
    // Duplicates count towards the limit, so an endless iterator fails instead of hanging.
    assert!(Servers::new(core::iter::repeat(Server::new("same", 1))).is_err());
}

#[test]
fn a_list_refuses_what_cannot_be_dialled() {
    use ConnectStringErrorReason::*;
    let table = [
        (Server::new("", 1), NoHost),
        (Server::new("a", 0), BadPort),
        (Server::new("a,b", 1), BadHost { character: ',' }),
        (Server::new("a/b", 1), BadHost { character: '/' }),
        (Server::new("[a]", 1), BadHost { character: '[' }),
        // A host with a colon must be a bare IPv6 address. Brackets and ports belong only in
        // connect strings.
        (Server::new("[::1]", 1), BadIpv6),
        (Server::new("a:1", 1), BadIpv6),
    ];

    for (server, reason) in table {
        assert_eq!(Servers::new([server]).unwrap_err().reason(), &reason);
    }
}

/// Servers named h0, h1 and so on.
pub(super) fn hosts(range: Range<u32>) -> Servers {
    Servers::new(range.map(|n| Server::new(format!("h{n}"), 2181))).unwrap()
}

pub(super) fn rng(seed: u64) -> Rng {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    Rng::new(bytes)
}
