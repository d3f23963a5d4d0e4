//! Chooses the port on which a client reaches each server of the ensemble.
//!
//! The configuration has a line for each server, or *member*. Its plain and TLS client addresses
//! follow the semicolons:
//!
//! ```text
//! server.1=zk1:2888:3888;2181;2281
//! ```
//!
//! The client infers which port to use from the *seeds*, the servers of its connect string:
//!
//! * `zk1:2181` selects each member's plain port.
//! * `zk1:2281` selects each member's TLS port.
//! * `zk1:30000` is not listed, so the client assumes a proxy, and uses 30000 for all members.

use crate::{Security, Server, Servers, admin::Member};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ports {
    /// The plain client ports in the configuration.
    Plain,
    /// Those for TLS, which the configuration contains since 3.10.
    Secure,
    /// Those of the connect string, because a proxy or container maps the ports.
    Mapped,
    /// A seed has an unlisted port, but several members run on its host. One mapped port cannot
    /// reach them all, so the client uses the ports in the configuration.
    SharedHost,
}

impl Ports {
    /// Infers the ports from the best available evidence, in this order:
    ///
    /// 1. A seed with a member's host and port.
    /// 2. `earlier`, the result for the previous configuration.
    /// 3. A seed with a member's host but another port. That port may be mapped, or just outdated.
    pub(super) fn infer(members: &[Member<'_>], seeds: &Servers, earlier: Option<Self>) -> Option<Self> {
        listed_ports(members, seeds).or(earlier).or_else(|| mapped_ports(members, seeds))
    }
}

/// Returns the kind of port under which the configuration lists a seed server, if it lists one.
fn listed_ports(members: &[Member<'_>], seeds: &Servers) -> Option<Ports> {
    let is_seed = |(host, port): (&str, u16)| seeds.iter().any(|known| known.same_place(&Server::new(host, port)));
    if members.iter().filter_map(|member| member.secure).any(is_seed) {
        return Some(Ports::Secure);
    }
    members.iter().filter_map(|member| member.plain).any(is_seed).then_some(Ports::Plain)
}

/// Returns the ports to use if the connect string has a member's host, but with a port that the
/// configuration does not list.
fn mapped_ports(members: &[Member<'_>], seeds: &Servers) -> Option<Ports> {
    let members_on_host =
        |known: &Server| members.iter().filter(|member| known.host.eq_ignore_ascii_case(member.host)).count();
    match seeds.iter().map(members_on_host).max()? {
        0 => None,
        1 => Some(Ports::Mapped),
        _ => Some(Ports::SharedHost),
    }
}

/// Returns the members' numbers and addresses, with the ports that the client has to use.
///
/// Each address gets the first seed's security setting. A seed without a scheme such as `tls://`
/// uses TLS if the client has a TLS configuration (`has_tls`).
pub(super) fn client_addresses(
    members: &[Member<'_>],
    seeds: &Servers,
    ports: Option<Ports>,
    has_tls: bool,
) -> Vec<(u64, Server)> {
    let Some(first_seed) = seeds.iter().next() else { return Vec::new() };
    let uses_tls = first_seed.security == Security::Tls || (has_tls && first_seed.security == Security::AsConfigured);
    let lists_tls_ports = members.iter().any(|member| member.secure.is_some());
    let server = |member: &Member<'_>| {
        let (host, port) = match ports {
            Some(Ports::Secure) => member.secure,
            // Listed TLS ports are known to speak TLS, so they override the inference.
            _ if uses_tls && lists_tls_ports => member.secure,
            Some(Ports::Mapped) => Some((member.host, seed_port(seeds, member.host)?)),
            // A seed names a plain port. If the client uses TLS, assume that the plain ports accept
            // TLS too (`client.portUnification`).
            Some(Ports::Plain) => member.plain,
            // Nothing shows that the plain port speaks TLS, so a TLS client skips the member.
            Some(Ports::SharedHost) | None => member.plain.filter(|_| !uses_tls),
        }?;
        Some((member.number, Server::new(host, port).with_security(first_seed.security)))
    };
    members.iter().filter_map(server).collect()
}

/// Returns the port of the seed on `host`, or else the port that all seeds share.
fn seed_port(seeds: &Servers, host: &str) -> Option<u16> {
    if let Some(seed) = seeds.iter().find(|seed| seed.host.eq_ignore_ascii_case(host)) {
        return Some(seed.port);
    }
    let port = seeds.iter().next()?.port;
    seeds.iter().all(|seed| seed.port == port).then_some(port)
}
