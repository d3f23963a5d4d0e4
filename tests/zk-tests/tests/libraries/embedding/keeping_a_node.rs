//! The documented handler that keeps an ephemeral node with a bare session, in virtual time.

use std::time::Duration;

use zk_proto::{
    Config, End, Machine, Pump, Session, State, Wants,
    request::{Delete, Version},
    session::SubmitOptions,
};

use super::ephemeral_node::{Step, keep_node};
use crate::virtual_server::{self, Stream, StreamBehaviour, VirtualServer};

/// Long enough for an abandoned session to expire.
const SETTLE_TIME: Duration = Duration::from_secs(20);

struct Process {
    server: VirtualServer,
    session: Session<Step, ()>,
    pump: Pump<Stream>,
}

impl Process {
    fn start(server: &VirtualServer) -> Self {
        let session = Session::new(Config::new("zk".parse().unwrap()), [7; 32]);
        Self { server: server.clone(), session, pump: Pump::default() }
    }

    fn step(&mut self) {
        while let Some(event) = self.session.poll_event() {
            keep_node(event, &mut self.session).unwrap();
        }
        // With small reads, a reply takes several steps, so that a fault can come before its end.
        let behaviour = StreamBehaviour { chunk_size: 4, blocks_at_random: false, ..StreamBehaviour::default() };
        self.server.step(&mut self.session, &mut self.pump, behaviour);
    }

    fn settle(&mut self) {
        let end = self.server.now() + SETTLE_TIME;
        while self.server.now() < end {
            self.step();
        }
    }

    fn owns_node(&self) -> bool {
        let sessions = self.server.state().sessions();
        sessions.iter().any(|session| Some(session.id) == self.session.id() && session.ephemerals == ["/member"])
    }

    fn disconnect(&mut self) {
        if let Wants::Link { id, .. } = self.session.wants() {
            self.session.handle_disconnected(id, self.server.now());
        }
    }

    fn expire(&mut self) {
        if let Some(id) = self.session.id() {
            self.server.state().expire(id);
        }
    }
}

#[test]
fn a_restarted_process_creates_the_node_when_its_former_session_has_expired() {
    let server = VirtualServer::new();
    let mut killed = Process::start(&server);
    killed.settle();
    assert!(killed.owns_node());
    drop(killed);

    let mut restarted = Process::start(&server);
    restarted.settle();

    assert!(restarted.owns_node());
}

#[test]
fn the_node_is_created_despite_a_disconnect_or_an_expiry_at_any_step() {
    const STEPS: usize = 40;
    for fault in [Process::disconnect, Process::expire] {
        for steps in 0..=STEPS {
            let mut process = Process::start(&VirtualServer::new());
            (0..steps).for_each(|_| process.step());
            assert!(steps < STEPS || process.owns_node(), "the faults must reach beyond the create");

            fault(&mut process);
            process.settle();

            assert!(process.owns_node(), "after {steps} steps");
        }
    }
}

#[test]
fn a_deleted_node_is_created_again() {
    let server = VirtualServer::new();
    let mut process = Process::start(&server);
    process.settle();
    let mut operator = virtual_server::session("zk");
    operator.submit(&Delete { path: "/member", version: Version::Any }, 0, SubmitOptions::default()).unwrap();
    server.run_until_idle(&mut operator, &mut Pump::default(), StreamBehaviour::default());
    assert!(!process.owns_node());

    process.settle();

    assert!(process.owns_node());
}

#[test]
fn closing_deletes_the_node_for_good() {
    let server = VirtualServer::new();
    let mut process = Process::start(&server);
    process.settle();

    process.session.close();
    process.settle();

    assert_eq!(*process.session.state(), State::Ended(End::Closed));
    assert!(server.state().node("/member").is_none());
}
