//! No member of a barrier hangs, and ours neither enter nor leave early.

use std::{
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
    thread,
    time::Duration,
};

use zk_blocking::{
    Client,
    recipes::{Barrier, DoubleBarrier, DoubleBarrierLayout},
};

use super::{ROUND_TRIP, ROUNDS, Run, Side, with_each_side_distant};
use crate::peers::prelude::*;

/// Counts the members that have reached one point of each round.
#[derive(Default)]
struct Checkpoint([AtomicUsize; ROUNDS]);

impl Checkpoint {
    fn reach(&self, round: usize) {
        self.0[round].fetch_add(1, SeqCst);
    }

    fn count(&self, round: usize) -> usize {
        self.0[round].load(SeqCst)
    }
}

/// In each round, a side sets its next barrier, removes its current one, and waits at the other's.
#[test]
#[ignore = "runs in real time: .ci/nightly distant-peers"]
fn a_barrier_holds_a_waiter_until_it_is_removed() {
    let barrier =
        |client: &Client, side: &str, round: usize| Barrier::new(client, &format!("/{side}-{round}")).unwrap();
    for library in Library::ALL {
        with_each_side_distant(library, |run| {
            for side in ["ours", "theirs"] {
                block_on(barrier(&run.context.client(), side, 0).set()).unwrap();
            }
            let removing = Checkpoint::default();
            let ours = |client: &Client| {
                for round in 0..ROUNDS {
                    block_on(barrier(client, "ours", round + 1).set()).unwrap();
                    removing.reach(round);
                    block_on(barrier(client, "ours", round).remove()).unwrap();
                    block_on(barrier(client, "theirs", round).wait()).unwrap();
                    assert_eq!(removing.count(round), 2, "our client has passed early");
                }
            };
            let theirs = |peer: &Peer| {
                for round in 0..ROUNDS {
                    peer.request(&format!("barrier set /theirs-{}", round + 1));
                    removing.reach(round);
                    peer.request(&format!("barrier remove /theirs-{round}"));
                    peer.request(&format!("barrier wait /ours-{round}"));
                    assert_eq!(removing.count(round), 2, "the peer has passed early");
                }
            };
            run.race(ours, theirs);
        });
    }
}

/// The rounds of a double barrier with one distant member.
#[derive(Clone, Copy)]
struct Schedule {
    near_members: usize,
    /// The side that arrives a little later in each round, to sweep the other side's requests.
    late: Option<Side>,
    /// The side that works inside. The other one leaves at once.
    working: Option<Side>,
    reuses_path: bool,
}

const NO_PAUSES: Schedule = Schedule { near_members: 1, late: None, working: None, reuses_path: false };

impl Schedule {
    fn path(self, round: usize) -> String {
        if self.reuses_path { "/double".to_owned() } else { format!("/double-{round}") }
    }

    fn lateness(self, side: Side, round: usize) -> Duration {
        if self.late == Some(side) { ROUND_TRIP / 2 * u32::try_from(round).unwrap() } else { Duration::ZERO }
    }

    fn work(self, side: Side) -> Duration {
        if self.working == Some(side) { 5 * ROUND_TRIP } else { Duration::ZERO }
    }
}

/// Checks only our members for early passes, because the other libraries promise less.
fn assert_pass_together(run: &Run, schedule: Schedule) {
    let members = schedule.near_members + 1;
    let library = run.library;
    let layout = match library {
        Library::Curator => DoubleBarrierLayout::Curator,
        Library::Kazoo => DoubleBarrierLayout::Kazoo,
    };
    let entering = Checkpoint::default();
    let leaving = Checkpoint::default();
    let ours = |client: Client| {
        for round in 0..ROUNDS {
            let barrier = DoubleBarrier::new(&client, &schedule.path(round), members).unwrap().layout(layout);
            thread::sleep(schedule.lateness(Side::Ours, round));
            entering.reach(round);
            let inside = block_on(barrier.enter()).unwrap();
            assert_eq!(entering.count(round), members, "our member has entered round {round} early");
            thread::sleep(schedule.work(Side::Ours));
            leaving.reach(round);
            block_on(inside.leave()).unwrap();
            assert_eq!(leaving.count(round), members, "our member has left round {round} early");
        }
    };
    let theirs = |peer: Peer| {
        for round in 0..ROUNDS {
            let path = schedule.path(round);
            thread::sleep(schedule.lateness(Side::Theirs, round));
            entering.reach(round);
            assert_eq!(peer.request(&format!("double enter {path} {members}")), "entered");
            thread::sleep(schedule.work(Side::Theirs));
            leaving.reach(round);
            peer.request(&format!("double leave {path}"));
        }
    };

    let members_of = |side| if side == run.distant { 1 } else { schedule.near_members };
    thread::scope(|scope| {
        for _ in 0..members_of(Side::Theirs) {
            let peer = run.peer();
            scope.spawn(|| theirs(peer));
        }
        for _ in 0..members_of(Side::Ours) {
            let client = run.client();
            scope.spawn(|| ours(client));
        }
    });
}

fn assert_pass_beside_each_library(schedule: Schedule) {
    for library in Library::ALL {
        with_each_side_distant(library, |run| assert_pass_together(run, schedule));
    }
}

#[test]
#[ignore = "runs in real time: .ci/nightly distant-peers"]
fn members_without_work_pass_a_double_barrier() {
    for near_members in [1, 2] {
        assert_pass_beside_each_library(Schedule { near_members, ..NO_PAUSES });
    }
}

#[test]
#[ignore = "runs in real time: .ci/nightly distant-peers"]
fn either_side_opens_a_double_barrier() {
    for side in [Side::Ours, Side::Theirs] {
        assert_pass_beside_each_library(Schedule { late: Some(side), ..NO_PAUSES });
    }
}

#[test]
#[ignore = "runs in real time: .ci/nightly distant-peers"]
fn either_side_works_inside_a_double_barrier() {
    for side in [Side::Ours, Side::Theirs] {
        assert_pass_beside_each_library(Schedule { working: Some(side), ..NO_PAUSES });
    }
}

#[test]
#[ignore = "runs in real time: .ci/nightly distant-peers"]
fn a_member_reuses_the_path_of_a_double_barrier_with_one_of_kazoo() {
    with_each_side_distant(Library::Kazoo, |run| {
        run.ensure_path_for_kazoo("/double");
        assert_pass_together(run, Schedule { reuses_path: true, ..NO_PAUSES });
    });
}
