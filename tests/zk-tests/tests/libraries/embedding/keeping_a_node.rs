//! The documented handler that keeps an ephemeral node with a bare session, in virtual time.

use zk_proto::{
    End, Pump, Session, State,
    request::{Delete, Version},
    session::{Event, SubmitOptions},
};

use super::{
    ephemeral_node::{Step, keep_node},
    virtual_process::{Handler, VirtualProcess},
};
use crate::virtual_server::{self, StreamBehaviour, VirtualServer};

struct KeepNode;

impl Handler for KeepNode {
    type Tag = Step;
    const READ_BYTES: usize = 4;

    fn handle_event(&mut self, event: Event<Step, ()>, session: &mut Session<Step, ()>) {
        keep_node(event, session).unwrap();
    }
}

type Process = VirtualProcess<KeepNode>;

impl Process {
    fn start(server: &VirtualServer) -> Self {
        Self::new(server, KeepNode)
    }

    fn owns_node(&self) -> bool {
        self.nodes() == ["/member"]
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
