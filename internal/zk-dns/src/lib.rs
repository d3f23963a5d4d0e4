//! Looks up the ZooKeeper servers that DNS SRV records list.
//!
//! The client's runtime adapters, such as `zk-tokio`, call this for `dns-srv://name` in a connect
//! string. The crate `domain` parses the replies.

mod name_servers;
#[cfg(any(windows, test))]
mod windows;

use std::{fs, io, net::SocketAddr};

use domain::{
    base::{Name, iana::Rcode},
    rdata::Srv,
    resolv::stub::{
        Answer,
        conf::{ResolvConf, ResolvOptions, ServerConf, Transport},
    },
};
use tokio::runtime;
use zk_proto::{Server, Servers};

use crate::name_servers::NameServers;

/// Returns the servers listed in the SRV records of `name`. Blocks the thread until the answer
/// arrives. Each query times out after 5 s, unless the system is configured otherwise.
///
/// It treats names and records as ZooKeeper's own client does:
///
/// * A name without a final dot is also tried in the search domains of `/etc/resolv.conf`.
///   The unchanged name is tried first if it has at least `ndots` dots, and otherwise last. The
///   search stops at the first name that has SRV records.
/// * Records with port 0 or without a valid target are left out.
/// * Priorities and weights are ignored: every server of an ensemble can serve every client.
///
/// Asks the name servers of `/etc/resolv.conf`, unless one is given. Windows normally lacks that
/// file: there, it asks those of the active network adapters, and has no search domains.
/// It asks them in order, and turns to the next after a failure such as `SERVFAIL` or `REFUSED`, or
/// after 300 ms of silence.
///
/// # Errors
///
/// When the name is not valid or does not exist, or no name server has answered. An unanswered
/// query ends the search, because the next search domain could lead to a different ensemble.
pub fn look_up(name: &str, name_server: Option<SocketAddr>) -> io::Result<Vec<Server>> {
    // Without the file, the defaults apply, as in the C library.
    let settings = fs::read("/etc/resolv.conf").unwrap_or_default();
    look_up_with(name, name_server.as_slice(), &String::from_utf8_lossy(&settings))
}

/// Unless `addresses` is empty, it replaces the name servers of `resolv_conf`.
fn look_up_with(name: &str, addresses: &[SocketAddr], resolv_conf: &str) -> io::Result<Vec<Server>> {
    let mut conf = ResolvConf::new();
    for line in resolv_conf.lines() {
        // The parser stops at an unknown line, whereas the C library skips it. So parse each line
        // separately, and ignore errors.
        _ = conf.parse(&mut line.as_bytes());
    }
    if !addresses.is_empty() {
        conf.servers = addresses.iter().map(|address| ServerConf::new(*address, Transport::UdpTcp)).collect();
    }
    #[cfg(windows)]
    if conf.servers.is_empty() {
        conf.servers
            .extend(windows::name_servers()?.into_iter().map(|address| ServerConf::new(address, Transport::UdpTcp)));
    }
    conf.finalize();
    let names = candidates(name, &conf.options)?;
    let mut name_servers = NameServers::new(&conf);
    runtime::Builder::new_current_thread().enable_all().build()?.block_on(search(&mut name_servers, &names))
}

/// Returns the absolute names to try, in their order.
fn candidates(name: &str, options: &ResolvOptions) -> io::Result<Vec<Name<Vec<u8>>>> {
    let itself =
        name.parse().map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, format!("bad name: {error}")))?;
    if name.ends_with('.') {
        return Ok(vec![itself]);
    }
    let domains = options.search.as_slice().iter().filter(|domain| !domain.is_root());
    // Skip a search domain if appending it makes the name too long to parse.
    let mut names: Vec<_> = domains.filter_map(|domain| format!("{name}.{domain}").parse().ok()).collect();
    let position = if name.matches('.').count() >= options.ndots { 0 } else { names.len() };
    names.insert(position, itself);
    Ok(names)
}

/// Returns the servers of the first name that has SRV records.
///
/// If no name has any, returns the first of these that applies:
///
/// 1. an error, if the name servers answered only with a code such as `SERVFAIL`;
/// 2. an empty list, if one of the names exists;
/// 3. `NotFound`.
async fn search(name_servers: &mut NameServers, names: &[Name<Vec<u8>>]) -> io::Result<Vec<Server>> {
    let mut exists = false;
    let mut refusal = None;
    for name in names {
        let answer = name_servers.query(name).await?;
        match answer.header().rcode() {
            Rcode::NOERROR => match targets(&answer)? {
                targets if targets.is_empty() => exists = true,
                targets => return Ok(targets.into_iter().filter(is_usable).collect()),
            },
            Rcode::NXDOMAIN => {}
            code => refusal = Some(format!("the name server has answered {code} for {name}")),
        }
    }
    if let Some(refusal) = refusal {
        return Err(io::Error::other(refusal));
    }
    if exists {
        return Ok(Vec::new());
    }
    let tried: Vec<_> = names.iter().map(ToString::to_string).collect();
    let detail = if tried.len() > 1 { format!(" (tried {})", tried.join(", ")) } else { String::new() };
    Err(io::Error::new(io::ErrorKind::NotFound, format!("the name does not exist{detail}")))
}

fn targets(answer: &Answer) -> io::Result<Vec<Server>> {
    let mut targets = Vec::new();
    for record in answer.answer().map_err(io::Error::other)?.limit_to_in::<Srv<_>>() {
        let record = record.map_err(io::Error::other)?;
        targets.push(Server::new(record.data().target().to_string(), record.data().port()));
    }
    Ok(targets)
}

/// Returns whether `Servers::new` accepts this target. It rejects a whole list for one entry with
/// port 0 or an invalid name, so such targets are filtered out first.
fn is_usable(target: &Server) -> bool {
    // In an SRV record, the target `.` means that the service is not available.
    &*target.host != "." && Servers::new([target.clone()]).is_ok()
}

// Shares the DNS server of the integration tests.
#[cfg(test)]
#[path = "../tests/support/mod.rs"]
mod support;

/// These tests call the private `look_up_with`, so that they can supply their own `resolv.conf`.
#[cfg(test)]
mod tests {
    use super::{support::DnsServer, *};

    /// The `resolv.conf` of a Kubernetes pod.
    const POD: &str = "search apps.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n";

    fn servers(server: &DnsServer, name: &str, resolv_conf: &str) -> io::Result<Vec<String>> {
        Ok(look_up_with(name, &[server.address], resolv_conf)?.iter().map(ToString::to_string).collect())
    }

    fn serving(name: &str) -> DnsServer {
        let server = DnsServer::start(name).unwrap();
        server.list(&[("zk1.example.com", 2181)]);
        server
    }

    #[test]
    fn a_short_name_is_found_in_a_search_domain() {
        let server = serving("_client._tcp.zk.data.svc.cluster.local");

        // The last file has CRLF line ends, and begins with an unknown line that must be skipped.
        for resolv_conf in [POD, "domain svc.cluster.local", "lookup file bind\r\nsearch a.test svc.cluster.local.\r\n"]
        {
            assert_eq!(servers(&server, "_client._tcp.zk.data", resolv_conf).unwrap(), ["zk1.example.com:2181"]);
        }
    }

    #[test]
    fn a_full_name_is_found_beside_search_domains() {
        let server = serving("zk.example.com");

        assert_eq!(servers(&server, "zk.example.com", POD).unwrap(), ["zk1.example.com:2181"]);
    }

    #[test]
    fn the_dots_of_a_name_decide_the_order_of_the_search() {
        // No lookup finds this name, so each error lists all names that were tried. A name is tried
        // first as it stands if it has at least `ndots` dots, by default one.
        let server = serving("other.test");

        struct Case {
            name: &'static str,
            resolv_conf: &'static str,
            /// The end of the error message. It is empty if only one name was tried.
            tried: &'static str,
        }
        for Case { name, resolv_conf, tried } in [
            Case { name: "zk", resolv_conf: "search a.test b.test", tried: " (tried zk.a.test, zk.b.test, zk)" },
            Case {
                name: "zk.data",
                resolv_conf: "search a.test b.test",
                tried: " (tried zk.data, zk.data.a.test, zk.data.b.test)",
            },
            Case {
                name: "zk.data",
                resolv_conf: "search a.test\noptions ndots:2",
                tried: " (tried zk.data.a.test, zk.data)",
            },
            // The final dot turns off the search, which would have found `other.test`.
            Case { name: "other.", resolv_conf: "search test", tried: "" },
            Case { name: "zk", resolv_conf: "", tried: "" },
        ] {
            let error = servers(&server, name, resolv_conf).unwrap_err();
            assert_eq!(error.to_string(), format!("the name does not exist{tried}"), "{name} with {resolv_conf:?}");
        }
    }
}
