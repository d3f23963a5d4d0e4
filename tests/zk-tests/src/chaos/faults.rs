//! The faults that chaos tests inject into real servers and client processes.
//!
//! `inject_server_fault` causes a fault and ends it. Servers may still be recovering then, so its
//! caller waits for a quorum. At most one server fault is therefore active at a time, and a
//! member's data is wiped only while all other members work.

use std::io;
use std::time::Duration;

use zk_testing::Rng;
use zk_testing::ensemble::Direction;

use super::client_process::Writes;
use super::testbed::Testbed;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    LeaderKilled,
    LeaderPaused,
    /// The leader is partitioned from the other servers.
    LeaderCutOff,
    /// As `LeaderCutOff`, but the followers notice first, and elect a new leader while it serves.
    LeaderDeposed,
    FollowerKilled,
    /// A follower is shut down gracefully, and restarted at once.
    FollowerStopped,
    FollowerPaused,
    /// A follower is killed, and restarted without its data.
    FollowerWiped,
    FollowerCutOff,
    /// Traffic between the leader and a follower stops in one direction.
    OneWayBetweenServers,
    QuorumLost,
    /// The connections of a client process are closed.
    LinksCut,
    /// As `LinksCut`, and new connections are refused for a while.
    LinksRefused,
    /// Connections stay open, but no bytes reach the server.
    SilentToServer,
    /// Connections stay open, but no bytes reach the client.
    SilentToClient,
    RepliesLost,
    /// A client process reaches no server for longer than the session timeout.
    ClientsCutOff,
    ClientsPaused,
    /// A client process is paused for longer than the session timeout.
    ClientsPausedLong,
    ClientsKilled,
}

impl Fault {
    pub(crate) const SERVER_FAULTS: [Self; 11] = [
        Self::LeaderKilled,
        Self::LeaderPaused,
        Self::LeaderCutOff,
        Self::LeaderDeposed,
        Self::FollowerKilled,
        Self::FollowerStopped,
        Self::FollowerPaused,
        Self::FollowerWiped,
        Self::FollowerCutOff,
        Self::OneWayBetweenServers,
        Self::QuorumLost,
    ];

    pub(crate) const CLIENT_FAULTS: [Self; 9] = [
        Self::LinksCut,
        Self::LinksRefused,
        Self::SilentToServer,
        Self::SilentToClient,
        Self::RepliesLost,
        Self::ClientsCutOff,
        Self::ClientsPaused,
        Self::ClientsPausedLong,
        Self::ClientsKilled,
    ];
}

#[derive(Clone, Copy)]
enum Partition {
    ConnectionsClosed,
    ConnectionsSilent,
    /// Silent for the member that is cut off, and closed for the others.
    NoticedByOthers,
}

impl Partition {
    fn random(rng: &mut Rng) -> Self {
        if rng.once_in(2) { Self::ConnectionsClosed } else { Self::ConnectionsSilent }
    }
}

/// Causes a server fault, calls `sleep` to wait for its duration, and ends it.
///
/// Partitions need proxies between the servers, which exist only on Linux. Elsewhere, those faults
/// do nothing.
pub(super) fn inject_server_fault(
    testbed: &Testbed,
    fault: Fault,
    rng: &mut Rng,
    sleep: impl Fn(Duration),
) -> io::Result<()> {
    let ensemble = &testbed.ensemble;
    let server_count = testbed.ensemble.servers().len();
    // If no member reports that it leads, treat the first as the leader.
    let leader = ensemble.leader().unwrap_or(0);
    // Pick any other member. A chaos test has at least three.
    let follower_count = server_count - 1;
    let follower = (leader + rng.between(1, follower_count)) % server_count;
    let duration = rng.millis(2_000, 8_000);
    let kill_and_restart = |member: usize| {
        ensemble.server(member).kill()?;
        sleep(duration);
        ensemble.server(member).start_again()
    };
    let pause = |member: usize| {
        ensemble.server(member).pause()?;
        sleep(duration);
        ensemble.server(member).resume()
    };
    let cut_off = |member: usize, partition: Partition| {
        let Some(peer_proxies) = ensemble.peers() else { return Ok(()) };
        for other in (0..server_count).filter(|other| *other != member) {
            match partition {
                Partition::ConnectionsClosed => peer_proxies.sever(member, other),
                Partition::NoticedByOthers => peer_proxies.sever_unnoticed(member, other),
                Partition::ConnectionsSilent => {
                    peer_proxies.silence(member, other);
                    peer_proxies.silence(other, member);
                }
            }
        }
        sleep(duration);
        peer_proxies.heal()
    };
    match fault {
        Fault::LeaderKilled => kill_and_restart(leader),
        Fault::LeaderPaused => pause(leader),
        Fault::LeaderCutOff => cut_off(leader, Partition::random(rng)),
        Fault::LeaderDeposed => cut_off(leader, Partition::NoticedByOthers),
        Fault::FollowerKilled => kill_and_restart(follower),
        Fault::FollowerStopped => {
            ensemble.server(follower).stop()?;
            ensemble.server(follower).start_again()
        }
        Fault::FollowerPaused => pause(follower),
        Fault::FollowerWiped => {
            ensemble.server(follower).kill()?;
            ensemble.server(follower).wipe()?;
            ensemble.server(follower).start_again()
        }
        Fault::FollowerCutOff => cut_off(follower, Partition::random(rng)),
        Fault::OneWayBetweenServers => {
            let Some(peer_proxies) = ensemble.peers() else { return Ok(()) };
            let (from, to) = if rng.once_in(2) { (leader, follower) } else { (follower, leader) };
            peer_proxies.silence(from, to);
            sleep(duration);
            peer_proxies.heal()
        }
        Fault::QuorumLost => {
            // The smallest majority, including the leader.
            let dead: Vec<usize> =
                (0..server_count).map(|offset| (leader + offset) % server_count).take(server_count / 2 + 1).collect();
            dead.iter().try_for_each(|member| ensemble.server(*member).kill())?;
            sleep(duration);
            dead.iter().try_for_each(|member| ensemble.server(*member).start_again())
        }
        // The rest are client faults.
        _ => Ok(()),
    }
}

/// Causes a client fault, calls `sleep` to wait for its duration, and ends it.
pub(super) fn inject_client_fault(
    testbed: &Testbed,
    fault: Fault,
    process_index: usize,
    session_timeout: Duration,
    rng: &mut Rng,
    sleep: impl Fn(Duration),
) -> io::Result<()> {
    let process = &testbed.processes[process_index];
    // The process has one proxy per server. A connection fault affects a single proxy a third of
    // the time, and otherwise all of them.
    let server = rng.below(process.proxies.len());
    let affected = if rng.once_in(3) { &process.proxies[server..=server] } else { &process.proxies[..] };
    let black_hole = |direction| affected.iter().for_each(|proxy| proxy.black_hole(direction));
    let cut = || affected.iter().for_each(|proxy| proxy.cut());
    match fault {
        Fault::LinksCut => cut(),
        Fault::LinksRefused => {
            affected.iter().for_each(|proxy| proxy.refuse());
            cut();
            sleep(rng.millis(500, 3_000));
        }
        Fault::SilentToServer | Fault::SilentToClient => {
            black_hole(if fault == Fault::SilentToServer { Direction::ToServer } else { Direction::ToClient });
            sleep(rng.millis(1_000, 7_000));
        }
        Fault::RepliesLost => {
            // Servers apply the requests, and their replies are lost.
            black_hole(Direction::ToClient);
            sleep(rng.millis(100, 1_500));
            cut();
        }
        Fault::ClientsCutOff => {
            // Old connections close, and new ones are accepted but stay silent.
            process.proxies.iter().for_each(|proxy| proxy.black_hole(Direction::Both));
            process.proxies.iter().for_each(|proxy| proxy.cut());
            sleep(session_timeout + rng.millis(2_000, 5_000));
        }
        Fault::ClientsPaused => {
            process.pause();
            sleep(rng.millis(200, 4_000));
        }
        Fault::ClientsPausedLong => {
            process.pause();
            sleep(session_timeout + rng.millis(2_000, 5_000));
        }
        Fault::ClientsKilled => {
            testbed.kill_process(process_index)?;
            sleep(rng.millis(100, 3_000));
            testbed.start_process(process_index, Writes::Default)?;
        }
        // The rest are server faults.
        _ => {}
    }
    process.heal()
}
