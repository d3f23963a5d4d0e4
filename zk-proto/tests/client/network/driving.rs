//! The driver's loop: what it reads and writes, and when it is woken.

use std::{future::poll_fn, time::Duration};

use bytes::Bytes;
use zk_proto::{
    Config, Zxid,
    code::{ErrorCode, EventType, KeeperState},
    record::{ReplyHeader, WatcherEvent},
    session::{End, State},
};

use super::{Listener, Network, World, one_host};
use crate::support::{SESSION, TIMEOUT, Task, config, now};

fn connected() -> World {
    let mut world = World::new(one_host(), config());
    world.run();
    world
}

#[test]
fn the_loop_dials_connects_sends_requests_and_closes() {
    let mut world = connected();
    assert!(matches!(world.client().state(), State::Connected { session: SESSION, .. }));

    let mut read = Task::pending(world.client().get_data("/a").send());
    world.run();
    assert_eq!(read.result().unwrap().0, "hello");

    world.client = None;
    drop(read);
    world.run();
    assert_eq!((world.end, world.net.state().closed_sessions), (Some(End::Closed), 1));
    drop(world.driving);
    assert!(world.net.connection(0).borrow().is_closed_by_client);
}

#[test]
fn acknowledged_bytes_tell_a_silent_server_from_one_that_is_out_of_reach() {
    for (door, expected) in [(Listener::Mute, "server-silent"), (Listener::Unreachable, "server-unreachable")] {
        let mut world = connected();
        world.net.set(&["10.0.0.1:1"], door);

        while world.is_connected() {
            world.advance(TIMEOUT / 30);
        }

        let report = world.client().last_loss().unwrap();
        assert_eq!((report.cause.name(), report.is_certain), (expected, true), "{report:#}");
    }
}

#[test]
fn the_loop_works_with_one_byte_for_each_read_and_write() {
    let mut world = World::new(one_host(), config());
    world.net.state().at_once = 1;
    world.run();
    let mut reads: Vec<_> = (0..20).map(|_| Task::pending(world.client().get_data("/a").send())).collect();

    world.run();

    assert!(reads.iter_mut().all(|read| read.result().unwrap().0 == "hello"));
}

#[test]
fn all_queued_requests_are_sent_in_one_write() {
    let mut world = connected();
    let before = world.net.connection(0).borrow().writes;

    let requests: Vec<_> = (0..100).map(|_| world.client().get_data("/a").send()).collect();
    world.poll();

    assert_eq!(world.net.connection(0).borrow().writes, before + 1);
    drop(requests);
}

#[test]
fn many_answered_callers_send_their_next_requests_before_the_loop_continues() {
    let mut world = connected();
    let mut reads: Vec<_> = (0..100).map(|_| Task::pending(world.client().get_data("/a").send())).collect();
    world.poll();
    world.net.serve();
    let before = world.net.connection(0).borrow().writes;

    let mut turn = Task::new(poll_fn(|cx| world.driving.as_mut().poll(cx)));
    assert!(turn.poll().is_pending() && turn.wakes.take() > 0, "the loop lets others go first, and comes back");
    let client = world.client.clone().unwrap();
    let more: Vec<_> = reads.iter_mut().map(|read| read.result().map(|_| client.get_data("/a").send())).collect();
    assert!(turn.poll().is_pending());
    assert_eq!(turn.wakes.take(), 0, "nobody had to wake it");

    assert_eq!(world.net.connection(0).borrow().writes, before + 1);
    assert!(more.iter().all(Result::is_ok));
}

#[test]
fn a_server_that_never_stops_sending_still_gets_requests() {
    let mut world = connected();
    let request = world.client().get_data("/a").send();

    for _ in 0..3 {
        // An event for which there is no watch.
        world.net.connection(0).borrow_mut().send(|out| {
            out.put(&ReplyHeader { xid: -1, zxid: Zxid(-1), err: ErrorCode::Ok });
            out.put(&WatcherEvent {
                event_type: EventType::NodeDataChanged,
                state: KeeperState::SyncConnected,
                path: Some(format!("/{}", "a".repeat(2000)).as_str().into()),
            });
        });
        let mut turn = Task::new(poll_fn(|cx| world.driving.as_mut().poll(cx)));
        assert!(turn.poll().is_pending());
    }

    assert!(!world.net.connection(0).borrow().to_server.is_empty(), "the request has left");
    drop(request);
}

#[test]
fn a_large_payload_is_written_without_copying_it() {
    let mut world = connected();
    let payload = Bytes::from(vec![1; 1_000_000]);
    let request = world.client().set_data("/a", payload).send();

    world.poll();

    assert!(world.net.connection(0).borrow().to_server.len() > 1_000_000);
    drop(request);
}

#[test]
fn a_large_reply_takes_few_reads() {
    let mut world = connected();
    world.net.state().data = vec![1; 1_000_000].into();
    let before = world.net.connection(0).borrow().reads;

    let mut read = Task::pending(world.client().get_data("/a").send());
    world.run();

    assert_eq!(read.result().unwrap().0.len(), 1_000_000);
    let reads = world.net.connection(0).borrow().reads - before;
    assert!(reads <= 8, "{reads} reads");
}

#[test]
fn a_busy_session_does_not_set_its_timer_anew_for_every_request() {
    let mut world = connected();
    let before = world.net.state().deadlines.len();

    for _ in 0..100 {
        let mut read = Task::pending(world.client().get_data("/a").send());
        world.advance(Duration::from_millis(1));
        assert!(read.result().is_ok());
    }

    let set = world.net.state().deadlines.len() - before;
    assert!(set <= 1, "set {set} times");
    world.advance(TIMEOUT / 3);
    world.advance(TIMEOUT / 3);
    assert!(world.is_connected(), "the heartbeat goes on");
}

#[test]
fn a_lost_connection_is_replaced() {
    let mut world = connected();
    let mut states = world.client().states();
    now(states.next());
    // Only a server that has answered a request and kept the connection for a while counts as
    // working.
    world.client().get_data("/a").send().detach();
    world.run();
    world.net.advance(Duration::from_secs(1));

    world.net.connection(0).borrow_mut().is_closed_by_server = true;
    world.run();

    assert!(world.net.connection(0).borrow().is_closed_by_client);
    assert!(matches!(now(states.next()), Some(State::Suspended { .. })));
    assert!(matches!(now(states.next()), Some(State::Connected { resumed: true, .. })));
}

#[test]
fn a_silent_server_is_given_up() {
    let mut world = connected();
    for _ in 0..10 {
        world.net.advance(TIMEOUT / 10);
        world.poll();
    }

    assert!(world.net.connection(0).borrow().is_closed_by_client);
    assert!(world.net.dialled().len() > 1, "the client dials again");
}

#[test]
fn a_writable_server_is_looked_for_beside_a_read_only_one() {
    let net = Network::new(&[("h1", &["10.0.0.1:1"]), ("h2", &["10.0.0.1:2"])]);
    net.set(&["10.0.0.1:1"], Listener::ReadOnly);
    let mut config = Config::new("h1,h2".parse().unwrap());
    config.read_only = true;
    let mut world = World::new(net, config);
    world.net.set(&["10.0.0.1:2"], Listener::Refusing);
    world.connect();
    assert!(matches!(world.client().state(), State::Connected { read_only: true, .. }));

    world.net.set(&["10.0.0.1:2"], Listener::Answering);
    for _ in 0..600 {
        world.advance(Duration::from_millis(100));
    }

    assert!(matches!(world.client().state(), State::Connected { read_only: false, .. }));
    let open =
        world.net.state().connections.iter().filter(|connection| !connection.borrow().is_closed_by_client).count();
    assert_eq!(open, 1, "the link that was left and the one that asked are closed");
}
