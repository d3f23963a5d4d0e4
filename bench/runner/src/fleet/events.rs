//! The events of the workload `fleet`: restarts, a pause, outages and a burst of writes.
//!
//! A `Fleet` is an ensemble with many clients, each of which caches the same tree. Each event
//! changes that tree, and measures how long the caches take to catch up.

use std::{
    thread,
    time::{Duration, Instant},
};

use super::{WORKLOAD, members::Fleet, report::CacheRecovery};
use crate::{Result, options::Options};

/// How long the follower is paused. The event's title repeats this value.
const PAUSE: Duration = Duration::from_secs(4);

/// The time between the return of one server and the stop of the next.
const BETWEEN_RESTARTS: Duration = Duration::from_secs(2);

pub(crate) struct Event {
    pub(crate) name: &'static str,
    pub(super) title: &'static str,
    /// Causes the event, and waits for the caches. All servers serve again when it returns.
    pub(super) run: fn(&mut Fleet) -> Result<CacheRecovery>,
}

pub(crate) const EVENTS: &[Event] = &[
    Event { name: "fleet-restart", title: "rolling restart", run: rolling_restart },
    Event { name: "fleet-leader", title: "leader killed", run: killed_leader },
    Event { name: "fleet-pause", title: "follower paused for 4 s", run: paused_follower },
    Event { name: "fleet-short-outage", title: "outage of 3 s", run: |fleet| outage(fleet, Duration::from_secs(3)) },
    Event { name: "fleet-long-outage", title: "outage of 60 s", run: |fleet| outage(fleet, Duration::from_secs(60)) },
    Event { name: "fleet-burst", title: "burst of 3,000 changes", run: burst },
];

/// Returns the events to run. They need a real ensemble, so there are none without `--real`.
pub(super) fn selected(options: &Options) -> Vec<&'static Event> {
    if !options.uses_real_server {
        return Vec::new();
    }
    let is_named = |event: &Event| options.workloads.iter().any(|name| name == WORKLOAD || name == event.name);
    EVENTS.iter().filter(|event| options.workloads.is_empty() || is_named(event)).collect()
}

fn rolling_restart(fleet: &mut Fleet) -> Result<CacheRecovery> {
    let mut order = fleet.servers.followers();
    order.push(fleet.servers.leader());
    let mut worst = CacheRecovery::UpToDateAfter(Duration::ZERO);
    for server in order {
        fleet.servers.stop(server)?;
        worst = worst.max(change_while_down(fleet, server)?);
        thread::sleep(BETWEEN_RESTARTS);
    }
    Ok(worst)
}

fn killed_leader(fleet: &mut Fleet) -> Result<CacheRecovery> {
    let leader = fleet.servers.leader();
    fleet.servers.kill(leader)?;
    change_while_down(fleet, leader)
}

/// Changes nodes while a server is down, waits for the caches, and starts the server again.
fn change_while_down(fleet: &mut Fleet, server: usize) -> Result<CacheRecovery> {
    // The caller's `stop` or `kill` has just waited until the remaining servers serve.
    let quorum_formed = Instant::now();
    fleet.tree.change(fleet.servers.admin_client()?)?;
    let recovery = fleet.wait_for_views(quorum_formed)?;
    fleet.servers.start_again(server)?;
    Ok(recovery)
}

fn paused_follower(fleet: &mut Fleet) -> Result<CacheRecovery> {
    let follower = fleet.servers.followers()[0];
    fleet.servers.server(follower).pause()?;
    change_during(fleet, PAUSE)?;
    fleet.servers.server(follower).resume()?;
    fleet.wait_for_views(Instant::now())
}

/// Disconnects all caching clients for `length`. The servers keep running, and the runner still
/// reaches them.
fn outage(fleet: &mut Fleet, length: Duration) -> Result<CacheRecovery> {
    fleet.servers.begin_outage();
    change_during(fleet, length)?;
    fleet.servers.end_outage()?;
    fleet.wait_for_views(Instant::now())
}

/// Changes nodes, and then sleeps until `time` has passed since the call.
fn change_during(fleet: &mut Fleet, time: Duration) -> Result<()> {
    let began = Instant::now();
    fleet.tree.change(fleet.servers.admin_client()?)?;
    thread::sleep(time.saturating_sub(began.elapsed()));
    Ok(())
}

fn burst(fleet: &mut Fleet) -> Result<CacheRecovery> {
    let began = Instant::now();
    fleet.tree.burst(fleet.servers.admin_client()?)?;
    fleet.wait_for_views(began)
}
