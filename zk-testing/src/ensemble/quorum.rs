//! Ensembles of servers that elect a leader.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use super::builder::Builder;
use super::mode::{Mode, ModeReply};
use super::peers::Peers;
use super::server::{START_TIMEOUT, Server};

const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
const PROBE_INTERVAL: Duration = Duration::from_millis(20);
/// How long to wait for an election on ZooKeeper 3.4 before restarting members. An election there
/// takes either a second, or up to a minute.
const FAST_ELECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// Several ZooKeeper servers that replicate one tree.
///
/// [`server`](Self::server) gives access to a single member, to stop or pause it.
#[derive(Debug)]
pub struct Ensemble {
    servers: Vec<Server>,
    peers: Option<Peers>,
}

impl Ensemble {
    /// Starts `size` servers with the [default settings](Builder) and waits until they have a
    /// leader and all serve.
    ///
    /// # Errors
    ///
    /// Fails as [`Builder::start_ensemble`] does.
    ///
    /// # Panics
    ///
    /// Panics if `size` is zero.
    pub fn start(size: usize) -> io::Result<Self> {
        Builder::new().start_ensemble(size)
    }

    /// Starts servers that were already created.
    pub(super) fn launch(servers: Vec<Server>, peers: Option<Peers>) -> io::Result<Self> {
        let ensemble = Self { servers, peers };
        for server in &ensemble.servers {
            server.launch()?;
        }
        match ensemble.wait_quorum(START_TIMEOUT) {
            Ok(_) => Ok(ensemble),
            // If any member's log shows that its port was taken, make the error `AddrInUse`, so
            // that the builder retries on other ports.
            Err(error) => Err(ensemble.servers.iter().fold(error, |error, server| server.detect_port_conflict(error))),
        }
    }

    /// Returns the connect string with all members.
    pub fn connect_string(&self) -> String {
        let members: Vec<_> = self.servers.iter().map(Server::connect_string).collect();
        members.join(",")
    }

    /// Returns the members. The member at index 0 has the server id (`myid`) 1.
    pub fn servers(&self) -> &[Server] {
        &self.servers
    }

    /// Returns a member.
    ///
    /// # Panics
    ///
    /// Panics if there is no such member.
    pub fn server(&self, index: usize) -> &Server {
        &self.servers[index]
    }

    /// Returns the proxies between the members, if the ensemble was built with
    /// [them](Builder::proxied_peers).
    pub fn peers(&self) -> Option<&Peers> {
        self.peers.as_ref()
    }

    /// Returns the index of the leader, if a running member leads.
    pub fn leader(&self) -> Option<usize> {
        self.modes().iter().position(|mode| *mode == Some(Mode::Leader))
    }

    /// Waits until one member leads and all running members follow it. Returns the leader.
    ///
    /// Does not wait for members that are stopped, killed or paused, but the running members must
    /// be a majority of the ensemble.
    ///
    /// # Errors
    ///
    /// Fails when there is no leader in time, or a member ends. The error contains the end of a
    /// log.
    pub fn wait_quorum(&self, time_limit: Duration) -> io::Result<usize> {
        let deadline = Instant::now() + time_limit;
        loop {
            for server in self.running() {
                server.check_process_alive()?;
            }
            let modes = self.modes();
            if let Some(leader) = agreed_leader(&modes, self.running().count()) {
                return Ok(leader);
            }
            if Instant::now() >= deadline {
                return Err(self.no_quorum(&modes, time_limit));
            }
            thread::sleep(PROBE_INTERVAL);
        }
    }

    /// Restarts members that were stopped or killed, so that they form a quorum with the running
    /// ones.
    ///
    /// When this returns, the members listen, but may have no leader yet; see
    /// [`wait_quorum`](Self::wait_quorum).
    ///
    /// On ZooKeeper 3.4, this also waits for the quorum. A member of that release that misses a
    /// vote backs off for up to a minute, so this restarts `members` until an election finishes
    /// quickly.
    ///
    /// # Errors
    ///
    /// Fails as [`Server::start_again`] does, or when there is no leader in time.
    pub fn start_again(&self, members: &[usize]) -> io::Result<()> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            for member in members {
                self.servers[*member].start_again()?;
            }
            if !self.servers[0].is_before_3_5() {
                return Ok(());
            }
            match self.wait_quorum(FAST_ELECTION_TIMEOUT) {
                Err(error) if error.kind() == io::ErrorKind::TimedOut && Instant::now() < deadline => {
                    for member in members {
                        self.servers[*member].kill()?;
                    }
                }
                outcome => return outcome.map(drop),
            }
        }
    }

    fn running(&self) -> impl Iterator<Item = &Server> {
        self.servers.iter().filter(|server| server.is_running())
    }

    /// Returns the mode of each member, or none for those that do not serve.
    fn modes(&self) -> Vec<Option<Mode>> {
        let mode = |server: &Server| match server.query_mode(PROBE_TIMEOUT) {
            ModeReply::Serving(mode) => Some(mode),
            ModeReply::NotServing | ModeReply::Nothing(_) => None,
        };
        // A paused server would not answer in time.
        self.servers.iter().map(|server| if server.is_running() { mode(server) } else { None }).collect()
    }

    fn no_quorum(&self, modes: &[Option<Mode>], time_limit: Duration) -> io::Error {
        // `error_with_log` puts "ZooKeeper server <address>" in front of this.
        let what = format!("and the others had no quorum in {time_limit:?}, their modes being {modes:?}");
        // The error quotes one log. The most useful is that of a member that does not serve.
        let not_serving = modes.iter().zip(&self.servers).find(|(mode, server)| mode.is_none() && server.is_running());
        let server = not_serving.map_or(&self.servers[0], |(_, server)| server);
        server.error_with_log(io::ErrorKind::TimedOut, &what)
    }
}

/// Returns the index of the only leader, if all other running members follow it. `running` is the
/// number of running members, and must be a majority.
///
/// The majority is checked because a leader that has just lost its quorum still reports `Leader`
/// for a while.
fn agreed_leader(modes: &[Option<Mode>], running: usize) -> Option<usize> {
    let leaders = modes.iter().filter(|mode| **mode == Some(Mode::Leader)).count();
    let learners = modes.iter().filter(|mode| matches!(mode, Some(Mode::Follower | Mode::Observer))).count();
    if leaders == 1 && leaders + learners == running && running * 2 > modes.len() {
        modes.iter().position(|mode| *mode == Some(Mode::Leader))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_is_agreed_on_when_all_running_members_follow_it() {
        let leader = Some(Mode::Leader);
        let follower = Some(Mode::Follower);

        // The second argument is the number of running members. `None` is a member that does not
        // serve, which is fine if it is stopped, but not if it is running.
        assert_eq!(agreed_leader(&[follower, leader, follower], 3), Some(1));
        assert_eq!(agreed_leader(&[None, follower, leader], 2), Some(2));
        assert_eq!(agreed_leader(&[None, follower, leader], 3), None);
        // Two leaders, a member that does not follow, and no leader.
        assert_eq!(agreed_leader(&[leader, follower, leader], 3), None);
        assert_eq!(agreed_leader(&[leader, Some(Mode::ReadOnly), follower], 3), None);
        assert_eq!(agreed_leader(&[follower, follower, None], 2), None);
        // A lone leader is a majority only in an ensemble of one.
        assert_eq!(agreed_leader(&[None, leader, None], 1), None);
        assert_eq!(agreed_leader(&[leader], 1), Some(0));
    }
}
