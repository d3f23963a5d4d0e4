//! The example that holds a lock with a bare session.

use std::{
    thread,
    time::{Duration, Instant},
};

use zk_blocking::{Wait, recipes};
use zk_proto::{
    Config, Machine, Pump, Session, Wants,
    request::{Delete, Version},
    session::{Event, SubmitOptions},
};
use zk_testing::{TestServer, ensemble::Builder};

use super::{
    bare_lock::{Lock, Process, Step},
    virtual_process::{Handler, SETTLE_TIME, VirtualProcess},
};
use crate::virtual_server::{self, StreamBehaviour, VirtualServer};

impl Handler for Lock {
    type Tag = Step;
    const READ_BYTES: usize = 16;

    fn handle_event(&mut self, event: Event<Step, ()>, session: &mut Session<Step, ()>) {
        self.handle(event, session).unwrap();
    }
}

type Contender = VirtualProcess<Lock>;

impl Contender {
    fn start(server: &VirtualServer) -> Self {
        Self::new(server, Lock::new("/lock"))
    }

    fn is_holder(&self) -> bool {
        self.handler.is_held(&self.session, self.server.now())
    }
}

#[test]
fn the_lock_is_acquired_despite_a_disconnect_or_an_expiry_at_any_step() {
    const STEPS: usize = 100;
    for fault in [Contender::disconnect, Contender::expire] {
        for steps in 0..=STEPS {
            let mut contender = Contender::start(&VirtualServer::new());
            (0..steps).for_each(|_| contender.step());
            assert!(steps < STEPS || contender.is_holder(), "the faults must reach beyond the acquire");

            fault(&mut contender);
            contender.settle();

            assert!(contender.is_holder(), "after {steps} steps");
            assert_eq!(contender.nodes().len(), 1, "after {steps} steps");
        }
    }
}

#[test]
fn a_paused_holder_has_lapsed_before_the_next_one_begins() {
    let server = VirtualServer::new();
    let mut paused = Contender::start(&server);
    paused.settle();
    assert!(paused.is_holder());

    let mut next = Contender::start(&server);
    let end = server.now() + SETTLE_TIME;
    while server.now() < end {
        next.step();
        assert!(!(paused.is_holder() && next.is_holder()));
    }

    assert!(next.is_holder());
}

#[test]
fn a_holder_whose_node_is_deleted_stops_and_contends_again() {
    let server = VirtualServer::new();
    let mut holder = Contender::start(&server);
    holder.settle();
    let deleted = holder.nodes().remove(0);
    let mut operator = virtual_server::session("zk");
    operator.submit(&Delete { path: &deleted, version: Version::Any }, 0, SubmitOptions::default()).unwrap();
    server.run_until_idle(&mut operator, &mut Pump::default(), StreamBehaviour::default());

    let has_stopped = (0..10).any(|_| {
        holder.step();
        !holder.is_holder()
    });
    holder.settle();

    assert!(has_stopped);
    assert!(holder.is_holder());
    assert_ne!(holder.nodes(), [deleted]);
}

/// Runs the processes until `is_done` returns true.
fn run_until<const N: usize>(processes: &mut [Process; N], mut is_done: impl FnMut(&[Process; N]) -> bool) {
    let start = Instant::now();
    while !is_done(processes) {
        assert!(start.elapsed() < Duration::from_mins(1), "timed out");
        thread::sleep(Duration::from_millis(2));
        processes.iter_mut().for_each(|process| _ = process.turn().unwrap());
    }
}

#[test]
fn the_lock_excludes_the_recipe_and_the_recipe_excludes_it() {
    let server = TestServer::start().unwrap();
    let client = zk_blocking::connect(&server.connect_string()).unwrap();
    let recipe = recipes::Lock::new(&client, "/lock").unwrap();
    let guard = recipe.acquire().wait().unwrap();
    let mut bare = [Process::new(Config::new(server.connect_string().parse().unwrap()), "/lock").unwrap()];

    run_until(&mut bare, |[bare]| bare.session.watch_count() == 1 && bare.session.in_flight_len() == 0);
    assert!(!bare[0].is_holder());
    guard.release().wait().unwrap();
    run_until(&mut bare, |[bare]| bare.is_holder());
    assert!(recipe.acquire_now().or_none().wait().unwrap().is_none());

    bare[0].session.close();
    assert!(!bare[0].is_holder());
    run_until(&mut bare, |[bare]| matches!(bare.session.wants(), Wants::Nothing(_)));
    assert!(recipe.acquire_now().or_none().wait().unwrap().is_some());
}

#[test]
#[ignore = "needs three real servers: .ci/nightly slow-leader"]
fn a_holder_on_a_cut_off_leader_stops_before_the_next_one_begins() {
    // The leader notices only after a minute that its followers are gone.
    let builder = Builder::new().proxied_peers().tick_time(Duration::from_secs(1)).property("syncLimit", "60");
    let ensemble = builder.start_ensemble(3).unwrap();
    let leader = ensemble.leader().unwrap();
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    let start = |server: usize, path, quorum_proofs| {
        let mut config = Config::new(ensemble.server(server).connect_string().parse().unwrap());
        config.session_timeout = Duration::from_secs(8);
        config.quorum_proofs = quorum_proofs;
        Process::new(config, path).unwrap()
    };
    // The second lock is the control: without proofs, its holders overlap.
    let mut holders = [start(leader, "/lock", true), start(leader, "/control", false)];
    run_until(&mut holders, |holders| holders.iter().all(Process::is_holder));
    let [holder, control] = holders;
    let mut all = [holder, control, start(followers[0], "/lock", true), start(followers[0], "/control", true)];
    run_until(&mut all, |all| all.iter().all(|process| process.session.watch_count() == 1));

    followers.iter().for_each(|&follower| ensemble.peers().unwrap().sever_unnoticed(leader, follower));
    run_until(&mut all, |[holder, _, next, next_of_control]| {
        assert!(!(holder.is_holder() && next.is_holder()), "two holders");
        next.is_holder() && next_of_control.is_holder()
    });

    assert!(all[1].is_holder(), "the old leader must still answer");
}
