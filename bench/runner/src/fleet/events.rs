//! The events of the workload `fleet`: restarts, a pause, outages and a burst of writes.
//!
//! A `Fleet` is an ensemble with many clients, each of which caches the same tree. Each event
//! changes that tree through the runner's own client (`writer`). Its result, `Views`, says how long
//! the caches took to catch up, or how many stayed wrong.

use std::{
    thread,
    time::{Duration, Instant},
};

use super::{WORKLOAD, members::Fleet, report::Views};
use crate::{Result, options::Options};

const PAUSE: Duration = Duration::from_secs(4);

/// The time between the return of one server and the stop of the next.
const BETWEEN_RESTARTS: Duration = Duration::from_secs(2);

pub(crate) struct Event {
    pub(crate) name: &'static str,
    pub(super) title: &'static str,
    /// Causes the event, and waits for the views. All servers serve again when it returns.
    pub(super) run: fn(&mut Fleet) -> Result<Views>,
}

pub(crate) const EVENTS: &[Event] = &[
    Event { name: "fleet-restart", title: "rolling restart", run: rolling_restart },
    Event { name: "fleet-leader", title: "leader killed", run: killed_leader },
    Event { name: "fleet-pause", title: "follower paused for 4 s", run: paused_follower },
    Event { name: "fleet-short-outage", title: "outage of 3 s", run: |fleet| outage(fleet, Duration::from_secs(3)) },
    Event { name: "fleet-long-outage", title: "outage of 60 s", run: |fleet| outage(fleet, Duration::from_secs(60)) },
    Event { name: "fleet-burst", title: "burst of 3,000 changes", run: burst },
];

pub(super) fn selected(options: &Options) -> Vec<&'static Event> {
    if !options.is_real {
        return Vec::new();
    }
    let is_named = |event: &Event| options.workloads.iter().any(|name| name == WORKLOAD || name == event.name);
    EVENTS.iter().filter(|event| options.workloads.is_empty() || is_named(event)).collect()
}

fn rolling_restart(fleet: &mut Fleet) -> Result<Views> {
    let mut order = fleet.servers.followers();
    order.push(fleet.servers.leader());
    let mut worst = Views::UpToDateAfter(Duration::ZERO);
    for server in order {
        fleet.servers.stop(server)?;
        worst = worst.max(change_while_down(fleet, server)?);
        thread::sleep(BETWEEN_RESTARTS);
    }
    Ok(worst)
}

fn killed_leader(fleet: &mut Fleet) -> Result<Views> {
    let leader = fleet.servers.leader();
    fleet.servers.kill(leader)?;
    change_while_down(fleet, leader)
}

/// Changes nodes while a server is down, waits for the views, and starts the server again.
fn change_while_down(fleet: &mut Fleet, server: usize) -> Result<Views> {
    // The caller's `stop` or `kill` has just waited until the remaining servers serve.
    let quorum_formed = Instant::now();
    fleet.tree.change(fleet.servers.writer()?)?;
    let views = fleet.wait_for_views(quorum_formed)?;
    fleet.servers.start_again(server)?;
    Ok(views)
}

fn paused_follower(fleet: &mut Fleet) -> Result<Views> {
    let follower = fleet.servers.followers()[0];
    fleet.servers.server(follower).pause()?;
    change_during(fleet, PAUSE)?;
    fleet.servers.server(follower).resume()?;
    fleet.wait_for_views(Instant::now())
}

/// Disconnects all caching clients for `length`. The servers keep running, and `writer` still
/// reaches them.
fn outage(fleet: &mut Fleet, length: Duration) -> Result<Views> {
    fleet.servers.cut_off();
    change_during(fleet, length)?;
    fleet.servers.allow()?;
    fleet.wait_for_views(Instant::now())
}

/// Changes nodes, and waits for the rest of the time.
fn change_during(fleet: &mut Fleet, time: Duration) -> Result<()> {
    let began = Instant::now();
    fleet.tree.change(fleet.servers.writer()?)?;
    thread::sleep(time.saturating_sub(began.elapsed()));
    Ok(())
}

fn burst(fleet: &mut Fleet) -> Result<Views> {
    let began = Instant::now();
    fleet.tree.burst(fleet.servers.writer()?)?;
    fleet.wait_for_views(began)
}
