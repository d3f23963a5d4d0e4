//! Clients with equal seeds, such as forked processes may have, give their nodes different names.

use zk_proto::{
    SessionId,
    client::{Builder, Client},
    code::OpCode,
    recipes::{DoubleBarrier, Group, GroupLayout, KeptMode, KeptNode, LeaderLatch, Lock, PriorityQueue, Queue},
};

use crate::support::{Task, World, config};

/// Starts a recipe before the client has a session. Returns the path that it creates first.
fn first_path(session: i64, recipe: impl AsyncFn(&Client)) -> String {
    let (mut world, client) = World::of(Builder::from_config(config()).random_seed([7; 32]));
    let mut running = Task::pending(recipe(&client));
    world.connect(SessionId(session));
    assert!(running.is_pending());
    world.turn();
    world.asked.iter().find(|asked| asked.op == OpCode::Create2).expect("it creates a node").path.clone()
}

#[track_caller]
fn assert_depends_on_session(recipe: impl AsyncFn(&Client) + Copy) {
    let first = first_path(1, recipe);
    assert_eq!(first_path(1, recipe), first, "a run can be repeated");
    for bit in 1..64 {
        assert_ne!(first_path(1 | 1 << bit, recipe), first, "bit {bit}");
    }
}

#[test]
fn names_depend_on_each_bit_of_the_session() {
    assert_depends_on_session(async |client| _ = Lock::new(client, "/a").unwrap().acquire().await);
    assert_depends_on_session(async |client| _ = LeaderLatch::new(client, "/a").unwrap().campaign().gained().await);
    assert_depends_on_session(async |client| _ = DoubleBarrier::new(client, "/a", 2).unwrap().enter().await);
    assert_depends_on_session(async |client| _ = Queue::new(client, "/a").unwrap().put(b"").await);
    assert_depends_on_session(async |client| _ = PriorityQueue::new(client, "/a").unwrap().put(1, b"").await);
    for mode in [KeptMode::Ephemeral, KeptMode::EphemeralSequential, KeptMode::Persistent] {
        assert_depends_on_session(async |client| {
            _ = KeptNode::new(client, "/a/b").unwrap().mode(mode).protected().keep().established().await;
        });
    }
    for layout in [GroupLayout::KazooParty, GroupLayout::KazooShallowParty] {
        assert_depends_on_session(async |client| {
            _ = Group::new(client, "/a").unwrap().layout(layout).join("us", b"").unwrap().joined().await;
        });
    }
}

#[test]
fn a_member_has_the_name_of_its_node_whenever_the_caller_asks_for_it() {
    for asks_early in [false, true] {
        let (mut world, client) = World::new();
        let member = Group::new(&client, "/a").unwrap().layout(GroupLayout::KazooParty).join("us", b"").unwrap();
        let early = asks_early.then(|| member.name());

        world.connect(SessionId(7));
        world.turn();

        assert_eq!(world.paths()[0], format!("/a/{}", early.unwrap_or_else(|| member.name())));
    }
}
