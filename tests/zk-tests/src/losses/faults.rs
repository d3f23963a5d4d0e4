//! The faults that end connections, and how to cause them.

use std::{io, thread, time::Duration};

use rustix::process::{Signal, kill_process};
use zk_testing::ensemble::{Builder, Ensemble, Proxy, Server};

use super::{
    clients::{Clients, LONGEST_TIMEOUT, ReportedCause},
    network::DroppedPorts,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// All servers stopped by SIGSTOP.
    ServersPaused,
    /// All servers killed.
    ServersKilled,
    /// Two of three servers killed.
    QuorumLost,
    /// All packets between the clients and the proxies dropped.
    NoPackets,
    /// Connections closed by the proxies.
    ConnectionsCut,
    /// The client's process stopped by SIGSTOP.
    ClientPaused,
    /// All threads of the runtime blocked.
    ExecutorBlocked,
}

impl Fault {
    pub(crate) const ALL: [Self; 7] = [
        Self::ServersPaused,
        Self::ServersKilled,
        Self::QuorumLost,
        Self::NoPackets,
        Self::ConnectionsCut,
        Self::ClientPaused,
        Self::ExecutorBlocked,
    ];

    /// Returns each fault alone, then all pairs.
    pub(crate) fn single_and_pairs() -> Vec<Vec<Self>> {
        let singles = Self::ALL.map(|fault| vec![fault]);
        let pairs = Self::ALL.iter().enumerate().flat_map(|(index, first)| {
            let later_faults = Self::ALL[index + 1..].iter();
            later_faults.map(|second| vec![*first, *second])
        });
        singles.into_iter().chain(pairs).collect()
    }

    /// Returns whether `self` can begin while `other` is in effect.
    fn can_follow(self, other: Self) -> bool {
        match other {
            // No server is left to pause or kill, and no connection to cut.
            Self::ServersKilled => !matches!(self, Self::ServersPaused | Self::QuorumLost | Self::ConnectionsCut),
            // While packets are dropped, the client would not notice a cut.
            Self::NoPackets => self != Self::ConnectionsCut,
            // A stopped process cannot read the command that makes it block its executor.
            Self::ClientPaused => self != Self::ExecutorBlocked,
            _ => true,
        }
    }

    /// Returns the diagnoses that count as correct when a client reports why it lost its
    /// connection.
    pub(crate) fn accepted_causes(self) -> &'static [&'static str] {
        match self {
            Self::ServersPaused => &["server-silent"],
            Self::ServersKilled => &["servers-down"],
            // "server-closed" is right too: a killed server's connections are closed, and the
            // surviving server keeps serving until it notices that it has lost the quorum.
            Self::QuorumLost => &["no-quorum", "election-too-long", "server-closed"],
            Self::NoPackets => &["network-lost", "server-unreachable"],
            Self::ConnectionsCut => &["server-closed"],
            Self::ClientPaused | Self::ExecutorBlocked => &["program-stalled"],
        }
    }
}

/// Three servers, and a proxy in front of each.
pub(crate) struct Testbed {
    ensemble: Ensemble,
    proxies: Vec<Proxy>,
}

impl Testbed {
    pub(crate) fn new() -> io::Result<Self> {
        let ensemble = Builder::new().start_ensemble(3)?;
        let proxies =
            ensemble.servers().iter().map(|server| Proxy::start(server.address())).collect::<Result<_, _>>()?;
        Ok(Self { ensemble, proxies })
    }

    /// Lets clients connect, causes the faults, and returns the causes that the clients report.
    pub(crate) fn run_case(&self, faults: &[Fault], round: u32) -> io::Result<Vec<ReportedCause>> {
        let mut clients = self.start_clients()?;
        thread::sleep(start_delay(round));
        let length = fault_duration(round);
        let mut dropped_ports = None;
        let mut previous = None;
        for fault in injection_order(faults, round) {
            // The second fault begins `length / 2` after the first. After `ConnectionsCut` it
            // begins at once, because the clients would otherwise have reconnected already.
            if previous.is_some_and(|previous| previous != Fault::ConnectionsCut) {
                thread::sleep(length / 2);
            }
            self.inject(fault, &mut clients, length, &mut dropped_ports)?;
            previous = Some(fault);
        }
        thread::sleep(length);
        drop(dropped_ports);
        self.recover(&clients)?;
        Ok(clients.reported_causes(Duration::from_secs(60)))
    }

    /// Returns whether new clients get sessions. After a pause, an ensemble has been seen to report
    /// a quorum and yet answer no handshake.
    pub(crate) fn is_serving(&self) -> bool {
        self.start_clients().is_ok()
    }

    fn start_clients(&self) -> io::Result<Clients> {
        let servers: Vec<_> = self.proxies.iter().map(Proxy::connect_string).collect();
        Clients::start(&servers.join(","))
    }

    /// Begins a fault. `ExecutorBlocked` ends by itself after `length`, and `NoPackets` when the
    /// guard stored in `dropped_ports` is dropped. `recover` ends the other faults.
    fn inject(
        &self,
        fault: Fault,
        clients: &mut Clients,
        length: Duration,
        dropped_ports: &mut Option<DroppedPorts>,
    ) -> io::Result<()> {
        let servers = self.ensemble.servers();
        let mut running = servers.iter().filter(|server| server.process_id().is_some());
        match fault {
            Fault::ServersPaused => running.try_for_each(Server::pause),
            Fault::ServersKilled => {
                // The proxies would accept connections on behalf of servers that are gone.
                self.proxies.iter().for_each(Proxy::refuse);
                running.try_for_each(Server::kill)
            }
            Fault::QuorumLost => {
                for (server, proxy) in servers.iter().zip(&self.proxies).take(2) {
                    proxy.refuse();
                    server.kill()?;
                }
                Ok(())
            }
            Fault::NoPackets => {
                *dropped_ports = Some(DroppedPorts::new(self.proxies.iter().map(Proxy::port).collect())?);
                Ok(())
            }
            Fault::ConnectionsCut => {
                self.proxies.iter().for_each(Proxy::cut);
                Ok(())
            }
            Fault::ClientPaused => Ok(kill_process(clients.process(), Signal::STOP)?),
            Fault::ExecutorBlocked => clients.block_executor(length),
        }
    }

    fn recover(&self, clients: &Clients) -> io::Result<()> {
        for server in self.ensemble.servers() {
            // Resuming fails for a killed server, which is restarted instead.
            _ = server.resume();
            if server.process_id().is_none() {
                server.start_again()?;
            }
        }
        self.ensemble.wait_quorum(Duration::from_secs(60))?;
        self.proxies.iter().try_for_each(Proxy::allow)?;
        Ok(kill_process(clients.process(), Signal::CONT)?)
    }
}

/// Returns the wait before the first fault. It varies by round, so that faults begin at different
/// times between two heartbeats.
fn start_delay(round: u32) -> Duration {
    let fifths = round % 5 + 1;
    LONGEST_TIMEOUT / 5 * fifths
}

/// Returns how long a fault lasts. This varies by round, and always exceeds the session timeouts.
fn fault_duration(round: u32) -> Duration {
    const PERCENTAGES: [u32; 4] = [120, 150, 180, 210];
    LONGEST_TIMEOUT * PERCENTAGES[round as usize % PERCENTAGES.len()] / 100
}

/// Returns the faults in the order in which they begin. It changes from round to round where both
/// orders are possible.
fn injection_order(faults: &[Fault], round: u32) -> Vec<Fault> {
    let mut order = faults.to_vec();
    if let [first, second] = *faults {
        let must_swap = !second.can_follow(first);
        let may_swap = first.can_follow(second);
        if must_swap || (may_swap && round % 2 == 1) {
            order.reverse();
        }
    }
    order
}
