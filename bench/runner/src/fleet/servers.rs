//! Three servers, each behind a proxy that counts the fleet's traffic.
//!
//! The *fleet* is the many clients under test. The *runner* is this process, which injects outages.

use std::{cmp::Reverse, io, sync::Arc, time::Duration};

use zk_blocking::{Client, Wait};
use zk_testing::ensemble::{Builder, Ensemble, Proxy, Server};

use crate::{
    Result,
    proxy::{self, Traffic},
};

const ELECTION_TIMEOUT: Duration = Duration::from_secs(60);

/// Long enough for the runner's own session to outlast servers that a fleet overloads.
const ADMIN_SESSION_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Servers {
    pub(super) traffic: Arc<Traffic>,
    admin_client: Option<Client>,
    proxies: Vec<Proxy>,
    ensemble: Ensemble,
    /// The index of the current leader.
    leader: usize,
}

impl Servers {
    pub(super) fn start() -> Result<Self> {
        // The times are from ZooKeeper's sample configuration. Java's optimizing compiler stays off
        // (`Builder`'s default), because it would compete with the fleet for CPU after each
        // restart.
        let ensemble = Builder::new()
            .tick_time(Duration::from_secs(2))
            .property("initLimit", "10")
            .property("syncLimit", "5")
            .env("_JAVA_OPTIONS", "-Xmx1g")
            .start_ensemble(3)?;
        let traffic = Arc::default();
        let added_latency = Duration::ZERO;
        let proxy = |server: &Server| proxy::start(server.address(), added_latency, Arc::clone(&traffic));
        let proxies = ensemble.servers().iter().map(proxy).collect::<io::Result<_>>()?;
        let leader = ensemble.wait_quorum(ELECTION_TIMEOUT)?;
        Ok(Self { traffic, admin_client: None, proxies, ensemble, leader })
    }

    /// Returns the addresses of the proxies.
    pub(super) fn connect_string(&self) -> String {
        self.proxies.iter().map(Proxy::connect_string).collect::<Vec<_>>().join(",")
    }

    /// Returns the number of connections through the proxies.
    pub(super) fn connections(&self) -> usize {
        self.proxies.iter().map(Proxy::connections).sum()
    }

    /// Returns the runner's own client, which is connected to the leader without a proxy.
    pub(super) fn admin_client(&mut self) -> Result<&Client> {
        let address = self.server(self.leader).connect_string();
        let admin_client = match self.admin_client.take() {
            Some(admin_client) => admin_client,
            None => zk_blocking::builder(&address)?.session_timeout(ADMIN_SESSION_TIMEOUT).connect().wait()?,
        };
        Ok(self.admin_client.insert(admin_client))
    }

    pub(super) fn server(&self, index: usize) -> &Server {
        self.ensemble.server(index)
    }

    pub(super) fn leader(&self) -> usize {
        self.leader
    }

    /// Returns the followers, the one with more clients first.
    pub(super) fn followers(&self) -> Vec<usize> {
        let mut followers: Vec<_> = (0..self.proxies.len()).filter(|index| *index != self.leader).collect();
        followers.sort_by_cached_key(|index| Reverse(self.proxies[*index].connections()));
        followers
    }

    /// Stops a server, and waits until the others serve.
    pub(super) fn stop(&mut self, index: usize) -> Result<()> {
        self.take_down(index, Server::stop)
    }

    /// Kills a server, and waits until the others serve.
    pub(super) fn kill(&mut self, index: usize) -> Result<()> {
        self.take_down(index, Server::kill)
    }

    fn take_down(&mut self, index: usize, terminate: fn(&Server) -> io::Result<()>) -> Result<()> {
        // The runner's client knows only the leader's address, so it could not reconnect.
        let client_to_close = if index == self.leader { self.admin_client.take() } else { None };
        if let Some(admin_client) = client_to_close {
            // The quorum may be gone already. The session has no nodes, so it may just expire.
            _ = admin_client.close().wait();
        }
        // Clients must see refused connections, as they would without a proxy.
        self.proxies[index].refuse();
        terminate(self.server(index))?;
        self.leader = self.ensemble.wait_quorum(ELECTION_TIMEOUT)?;
        Ok(())
    }

    /// Starts a server again, and waits until it serves.
    pub(super) fn start_again(&mut self, index: usize) -> Result<()> {
        self.ensemble.start_again(&[index])?;
        self.proxies[index].allow()?;
        self.leader = self.ensemble.wait_quorum(ELECTION_TIMEOUT)?;
        Ok(())
    }

    /// Closes the fleet's connections, and refuses new ones.
    pub(super) fn begin_outage(&self) {
        self.proxies.iter().for_each(Proxy::refuse);
        self.proxies.iter().for_each(Proxy::cut);
    }

    pub(super) fn end_outage(&self) -> io::Result<()> {
        self.proxies.iter().try_for_each(Proxy::allow)
    }
}
