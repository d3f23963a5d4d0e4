//! Starts the clients of one library, and observes them during an event such as an outage.
//!
//! Each client caches a tree, holds a lock, keeps a registration node, and makes periodic calls.
//! Its *view* is the tree as reconstructed from the changes that its cache has reported.
//! [`bench_harness::fleet`] lists the commands with which the runner queries the clients.

use std::{
    process::Command,
    thread,
    time::{Duration, Instant},
};

use bench_harness::{
    SMALL_DATA,
    fleet::{LOCKS, MEMBERS, STATES},
};
use zk_blocking::{Config, Wait, request::Op};

use super::{
    report::{CacheRecovery, Figures},
    servers::Servers,
    tree::Tree,
};
use crate::{Result, process::Process, servers::write_in_bulk};

/// How long the runner waits for the views, and then for the rest of the recovery.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);

/// A program that runs for longer than this is stopped, in seconds.
const PROGRAM_TIMEOUT_SECS: &str = "1800";

/// How often the runner asks for the views.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A fleet is quiet if a client sends at most this many requests in [`QUIET_TIME`], on average. An
/// idle client sends less than half of that.
const QUIET_REQUESTS: u64 = 12;
const QUIET_TIME: Duration = Duration::from_secs(2);

/// One process with `size` clients, their servers, and the tree that they cache.
pub(super) struct Fleet {
    process: Process,
    pub(super) servers: Servers,
    pub(super) tree: Tree,
    size: usize,
}

impl Fleet {
    /// Starts servers and clients. The clients start one after the other, as in a deploy.
    pub(super) fn start(program: &[String], size: usize) -> Result<Self> {
        let mut servers = Servers::start()?;
        // Create the parent nodes, and for each client the state node that its periodic calls use.
        let admin_client = servers.admin_client()?;
        write_in_bulk(admin_client, [LOCKS, MEMBERS, STATES].into_iter().map(|path| Op::create(path, b"")))?;
        write_in_bulk(admin_client, (0..size).map(|number| Op::create(format!("{STATES}/{number}"), &SMALL_DATA)))?;
        let tree = Tree::create(admin_client)?;

        let mut command = Command::new("timeout");
        command.arg(PROGRAM_TIMEOUT_SECS).args(program).arg(servers.connect_string());
        command.arg(Config::DEFAULT_SESSION_TIMEOUT.as_millis().to_string());
        let mut fleet = Self { process: Process::start(&mut command)?, servers, tree, size: 0 };
        while fleet.size < size {
            fleet.add_client()?;
        }
        if !fleet.wait_for_recovery()? {
            return Err(
                format!("the fleet did not come to rest in {RECOVERY_TIMEOUT:?}; try a lower --fleet-size").into()
            );
        }
        Ok(fleet)
    }

    fn add_client(&mut self) -> Result<()> {
        self.process.ask("add")?;
        self.size += 1;
        if let CacheRecovery::StillWrong(_) = self.wait_for_views(Instant::now())? {
            return Err(format!("the cache of client {} was not filled in {RECOVERY_TIMEOUT:?}", self.size).into());
        }
        Ok(())
    }

    /// Causes an event, and counts traffic and failures until the fleet has recovered.
    pub(super) fn measure(&mut self, event: fn(&mut Self) -> Result<CacheRecovery>) -> Result<Figures> {
        // Reading the counters resets them.
        self.process.ask("counts")?;
        let requests_before = self.servers.traffic.client_frames();
        let bytes_before = self.servers.traffic.bytes();

        let views = event(self)?;
        let has_recovered = self.wait_for_recovery()?;

        let requests = self.servers.traffic.client_frames() - requests_before;
        let bytes = self.servers.traffic.bytes() - bytes_before;
        let [locks_lost, presumed_lost, failed_calls, slowest_us] = self.process.ask("counts")?[..] else {
            return Err("the client did not answer with four counts".into());
        };
        // Check the contents of the caches too, not only the views built from their reported
        // changes.
        let wrong = self.count_wrong("caches")?;
        // Hashing all caches has delayed the clients' periodic calls. Let those calls finish, so
        // that they do not count as slow calls of the next event.
        thread::sleep(Duration::from_secs(1));
        Ok(Figures {
            locks_lost,
            presumed_lost,
            failed_calls,
            slowest_call: Duration::from_micros(slowest_us),
            views: if wrong == 0 { views } else { CacheRecovery::StillWrong(wrong) },
            requests,
            bytes,
            has_recovered: has_recovered && wrong == 0,
        })
    }

    /// Waits until all views show what was written. The time counts from `since`.
    ///
    /// This polls `views`, because the command `caches` hashes every node, and delays the clients.
    pub(super) fn wait_for_views(&mut self, since: Instant) -> Result<CacheRecovery> {
        loop {
            match self.count_wrong("views")? {
                0 => return Ok(CacheRecovery::UpToDateAfter(since.elapsed())),
                wrong if since.elapsed() > RECOVERY_TIMEOUT => return Ok(CacheRecovery::StillWrong(wrong)),
                _ => thread::sleep(POLL_INTERVAL),
            }
        }
    }

    /// Returns how many clients answer `command` with a hash that differs from the actual tree's.
    fn count_wrong(&mut self, command: &str) -> Result<usize> {
        let expected = self.tree.digest();
        Ok(self.size - self.process.ask(command)?.into_iter().filter(|digest| *digest == expected).count())
    }

    /// Waits until the fleet is healthy and quiet. Returns `false` on timeout.
    ///
    /// Correct views are not enough, because a cache may still be rereading unchanged nodes.
    fn wait_for_recovery(&mut self) -> Result<bool> {
        let began = Instant::now();
        while began.elapsed() < RECOVERY_TIMEOUT {
            let before = self.servers.traffic.client_frames();
            thread::sleep(QUIET_TIME);
            let requests = self.servers.traffic.client_frames() - before;
            if requests <= QUIET_REQUESTS * self.size as u64 && self.is_healthy()? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether all clients are connected and *working*, and the ensemble's leader has their
    /// registrations and locks. A working client holds its lock, and has no call pending for 1 s.
    fn is_healthy(&mut self) -> Result<bool> {
        if self.servers.connections() != self.size || self.process.ask("working")? != [self.size as u64] {
            return Ok(false);
        }
        let admin_client = self.servers.admin_client()?;
        let descendants = |path| admin_client.get_all_children_number(path).wait().map(|count| count as usize);
        // A lock has a node of its own, and one for its holder.
        Ok(descendants(MEMBERS)? == self.size && descendants(LOCKS)? == 2 * self.size)
    }
}
