//! The network between the members of an ensemble, with faults on demand.
//!
//! A member connects to another at two ports: the election port and the quorum port. During
//! elections it also announces its own address. If that were an IP address, the others could
//! connect to it directly and bypass the proxies. So the configuration uses host names, and each
//! member has its own hosts file. That file maps the member's own name to the loopback address, and
//! each other name to the proxies for that pair of members.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use super::{
    launch::{config::Member, ports::loopback},
    proxy::{Direction, Proxy, relay::End},
};

/// The proxies between the members of an [`Ensemble`](super::Ensemble) that was built with
/// [`proxied_peers`](super::Builder::proxied_peers). Members are counted from 0.
#[derive(Debug)]
pub struct Peers {
    /// The proxies for the quorum port and the election port, keyed by the member that connects and
    /// the member that it connects to.
    proxies: BTreeMap<(usize, usize), [Proxy; 2]>,
}

impl Peers {
    pub(super) fn start(members: &[Member]) -> io::Result<Self> {
        let mut proxies = BTreeMap::new();
        for source in 0..members.len() {
            for (target, member) in members.iter().enumerate().filter(|(target, _)| *target != source) {
                let proxy =
                    |port| Proxy::start_at(SocketAddr::new(proxy_address(source, target), port), loopback(port));
                proxies.insert((source, target), [proxy(member.quorum_port)?, proxy(member.election_port)?]);
            }
        }
        Ok(Self { proxies })
    }

    /// Holds back all bytes that member `from` sends to member `to`, including replies, on present
    /// and future connections. Bytes in the other direction still arrive.
    ///
    /// Nothing is lost: the bytes arrive after [`heal`](Self::heal), on connections that still
    /// exist then.
    ///
    /// # Panics
    ///
    /// Panics if the two indices are equal, or if either is out of range.
    pub fn silence(&self, from: usize, to: usize) {
        // Either member may have opened a connection. To a proxy, that member is the client.
        self.proxies_between(from, to).iter().for_each(|proxy| proxy.black_hole(Direction::ToServer));
        self.proxies_between(to, from).iter().for_each(|proxy| proxy.black_hole(Direction::ToClient));
    }

    /// Closes all connections between two members, and refuses new ones.
    ///
    /// # Panics
    ///
    /// Panics if the two indices are equal, or if either is out of range.
    pub fn sever(&self, one: usize, other: usize) {
        for proxy in self.proxies_between(one, other).iter().chain(self.proxies_between(other, one)) {
            proxy.refuse();
            proxy.cut();
        }
    }

    /// As [`sever`](Self::sever), but only member `aware` notices at once. For member `unaware`, the
    /// connections fall silent.
    ///
    /// # Panics
    ///
    /// Panics if the two indices are equal, or if either is out of range.
    pub fn sever_unnoticed(&self, unaware: usize, aware: usize) {
        self.proxies_between(aware, unaware).iter().for_each(|proxy| proxy.cut_unnoticed(End::Client));
        self.proxies_between(unaware, aware).iter().for_each(|proxy| proxy.cut_unnoticed(End::Server));
    }

    /// Ends every [`silence`](Self::silence), and lets members connect again after
    /// [`sever`](Self::sever).
    ///
    /// # Errors
    ///
    /// Fails when another process has taken a port meanwhile.
    pub fn heal(&self) -> io::Result<()> {
        self.proxies.values().flatten().try_for_each(Proxy::allow)
    }

    fn proxies_between(&self, source: usize, target: usize) -> &[Proxy; 2] {
        let pair = self.proxies.get(&(source, target));
        pair.unwrap_or_else(|| panic!("there is no way from member {source} to member {target}"))
    }
}

/// Returns the address at which member `source` reaches member `target`. The proxies there listen
/// on `target`'s own port numbers, which this process has reserved.
pub(super) fn proxy_address(source: usize, target: usize) -> IpAddr {
    let octet = |member: usize| u8::try_from(member + 1).expect("no ensemble has 255 members");
    Ipv4Addr::new(127, 77, octet(source), octet(target)).into()
}
