//! Asks several name servers in their order, as the C library does.
//!
//! A `StubResolver` with several servers sometimes begins with a random one, and takes any reply as
//! final, even `SERVFAIL`. So each server gets a resolver of its own.

use std::{io, sync::Arc, time::Duration};

use domain::{
    base::{Name, Rtype, iana::Rcode},
    resolv::stub::{
        Answer, StubResolver,
        conf::{ResolvConf, ServerConf},
    },
};
use tokio::{task::JoinSet, time::timeout};

/// How long a name server may stay silent before the next one is asked too. It is the value of
/// `domain`'s own resolver.
const HEAD_START: Duration = Duration::from_millis(300);

/// The name servers of one search.
pub(crate) struct NameServers(Vec<NameServer>);

struct NameServer {
    resolver: Arc<StubResolver>,
    /// Whether its last query is unanswered.
    is_silent: bool,
}

impl NameServers {
    pub(crate) fn new(conf: &ResolvConf) -> Self {
        let name_server = |server: &ServerConf| {
            let conf = ResolvConf { servers: vec![server.clone()], options: conf.options.clone() };
            NameServer { resolver: Arc::new(StubResolver::from_conf(conf)), is_silent: false }
        };
        Self(conf.servers.iter().map(name_server).collect())
    }

    /// Returns the first answer that says whether `name` has SRV records. Without one, returns the
    /// first refusal, or else an error.
    pub(crate) async fn query(&mut self, name: &Name<Vec<u8>>) -> io::Result<Answer> {
        // A silent server delays only one name of a search.
        self.0.sort_by_key(|server| server.is_silent);
        let mut unasked = 0..self.0.len();
        let mut queries = JoinSet::new();
        let mut refusal_or_error = Err(io::ErrorKind::TimedOut.into());
        loop {
            if let Some(index) = unasked.next() {
                let server = &mut self.0[index];
                server.is_silent = true;
                let resolver = server.resolver.clone();
                let question = (name.clone(), Rtype::SRV);
                queries.spawn(async move { (index, resolver.query(question).await) });
            }
            // Each query has its own timeout, so this loop ends.
            let Ok(finished) = timeout(HEAD_START, queries.join_next()).await else { continue };
            let Some(finished) = finished else {
                // After a refusal, the search continues. It must not wait for the same timeouts
                // again.
                self.0.retain(|server| !server.is_silent);
                return refusal_or_error;
            };
            let (index, reply) = finished?;
            self.0[index].is_silent = reply.is_err();
            if reply.as_ref().is_ok_and(is_final) {
                return reply;
            }
            if refusal_or_error.is_err() {
                refusal_or_error = reply;
            }
        }
    }
}

fn is_final(answer: &Answer) -> bool {
    matches!(answer.header().rcode(), Rcode::NOERROR | Rcode::NXDOMAIN)
}

#[cfg(test)]
mod tests {
    use std::{
        net::{Ipv4Addr, SocketAddr, UdpSocket},
        thread,
        time::Instant,
    };

    use super::*;
    use crate::{look_up_with, support::DnsServer};

    const NAME: &str = "zk.data.test.";

    fn working_server() -> SocketAddr {
        let server = DnsServer::start(NAME).unwrap();
        server.list(&[("zk1.data.test", 2181)]);
        server.address
    }

    fn silent_server() -> UdpSocket {
        UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap()
    }

    /// Starts a server that answers each query with `code`.
    fn failing_server(code: Rcode) -> SocketAddr {
        let socket = silent_server();
        let address = socket.local_addr().unwrap();
        thread::spawn(move || {
            let mut message = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut message) {
                // These flags turn the query into a response.
                message[2..4].copy_from_slice(&[0x81, 0x80 | code.to_int()]);
                socket.send_to(&message[..length], client).unwrap();
            }
        });
        address
    }

    fn hosts(name: &str, name_servers: &[SocketAddr], resolv_conf: &str) -> io::Result<Vec<String>> {
        Ok(look_up_with(name, name_servers, resolv_conf)?.iter().map(|server| server.host.to_string()).collect())
    }

    #[test]
    fn the_next_name_server_is_asked_after_a_failure() {
        for code in [Rcode::SERVFAIL, Rcode::REFUSED, Rcode::NOTIMP] {
            let name_servers = [failing_server(code), failing_server(code), working_server()];

            assert_eq!(hosts(NAME, &name_servers, "").unwrap(), ["zk1.data.test"], "{code}");
        }
    }

    #[test]
    fn the_first_name_server_decides_whether_a_name_exists() {
        let working = working_server();
        let without_zone = failing_server(Rcode::NXDOMAIN);
        // A resolver that begins with a random server does so only now and then.
        for _ in 0..50 {
            let start = Instant::now();

            let found = hosts(NAME, &[working, without_zone], "");
            let missing = hosts(NAME, &[without_zone, working], "");

            // On a busy machine, the first server can lose its head start.
            if start.elapsed() < HEAD_START {
                assert_eq!(found.unwrap(), ["zk1.data.test"]);
                assert_eq!(missing.unwrap_err().kind(), io::ErrorKind::NotFound);
            }
        }
    }

    #[test]
    fn a_silent_name_server_is_not_waited_for() {
        let silent = silent_server();
        let name_servers = [silent.local_addr().unwrap(), working_server()];
        let start = Instant::now();

        let found = hosts("zk", &name_servers, "search a.test b.test data.test\noptions timeout:30");

        assert_eq!(found.unwrap(), ["zk1.data.test"]);
        assert!(start.elapsed() < Duration::from_secs(30));
    }

    #[test]
    fn the_error_names_the_refusal_if_no_name_server_knows_the_answer() {
        let silent = silent_server();
        let name_servers = [silent.local_addr().unwrap(), failing_server(Rcode::REFUSED)];

        let error = hosts(NAME, &name_servers, "options timeout:3").unwrap_err();

        assert_eq!(error.to_string(), "the name server has answered REFUSED for zk.data.test");
    }
}
