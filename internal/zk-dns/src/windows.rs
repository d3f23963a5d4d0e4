//! The name servers of Windows, which belong to its network adapters.

use std::net::{IpAddr, SocketAddr, SocketAddrV6};

const DNS_PORT: u16 = 53;

/// Returns the name servers of the active adapters, beginning with the preferred adapter.
#[cfg(windows)]
pub(crate) fn name_servers() -> std::io::Result<Vec<SocketAddr>> {
    let mut adapters = ipconfig::get_adapters()
        .map_err(|error| std::io::Error::other(format!("cannot list the system's name servers: {error}")))?;
    adapters.retain(|adapter| adapter.oper_status() == ipconfig::OperStatus::IfOperStatusUp);
    adapters.sort_by_key(ipconfig::Adapter::ipv4_metric);
    Ok(usable_addresses(adapters.iter().map(|adapter| (adapter.ipv6_if_index(), adapter.dns_servers()))))
}

/// Takes the interface index and the name servers of each adapter.
fn usable_addresses<'a>(adapters: impl IntoIterator<Item = (u32, &'a [IpAddr])>) -> Vec<SocketAddr> {
    let mut addresses = Vec::new();
    for (interface, servers) in adapters {
        for server in servers {
            let address = match *server {
                // Windows lists these placeholders for an adapter without an IPv6 name server.
                IpAddr::V6(ip) if matches!(ip.segments(), [0xfec0, 0, 0, 0xffff, 0, 0, 0, 1..=3]) => continue,
                IpAddr::V6(ip) if ip.is_unicast_link_local() => SocketAddrV6::new(ip, DNS_PORT, 0, interface).into(),
                ip => SocketAddr::new(ip, DNS_PORT),
            };
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
    }
    addresses
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_and_duplicates_are_left_out_and_a_link_local_server_keeps_its_interface() {
        let wired = ["192.0.2.1", "fec0:0:0:ffff::1"].map(|ip| ip.parse().unwrap());
        let wireless = ["fe80::1", "192.0.2.1", "2001:db8::1"].map(|ip| ip.parse().unwrap());

        let addresses = usable_addresses([(3, &wired[..]), (7, &wireless[..])]);

        let addresses: Vec<_> = addresses.iter().map(ToString::to_string).collect();
        assert_eq!(addresses, ["192.0.2.1:53", "[fe80::1%7]:53", "[2001:db8::1]:53"]);
    }
}
