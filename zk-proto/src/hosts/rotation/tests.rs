//! Tests the order in which a client dials servers.
//!
//! `hosts(0..3)` lists the servers `h0` to `h2`. `Rotation::replace` installs a new list, and
//! returns whether the client must move to another server.

use alloc::string::{String, ToString};

use super::*;
use crate::hosts::tests::{hosts, rng};

/// The seed shuffles the servers. This one, like the other fixed seeds below, is arbitrary.
const ANY_SEED: u64 = 8;

/// A client on a read-only server *probes* the others on a separate connection. When it finds a
/// writable one, it *overrides* the order once to dial that server. A host name can have several
/// addresses, and `attempt` selects one. So the dial must reuse the probe's `attempt`.
#[test]
fn an_override_is_dialled_next_at_the_address_that_was_probed() {
    let (mut rotation, mut rng) = connected(5, ANY_SEED);
    // Probes cycle through the four other servers, so the seventh reaches its server for the second
    // time. Attempts count from 0.
    let last_probed = (0..7).map(|_| rotation.next_writable_probe().unwrap()).last().unwrap();
    assert_eq!(last_probed.attempt, 1);

    rotation.override_next(&last_probed);

    assert_eq!(rotation.next(&mut rng), last_probed);
    // The override applies only once. Unlike `==`, `same_place` ignores `attempt`.
    assert!(!rotation.next(&mut rng).same_place(&last_probed));
}

#[test]
fn an_override_with_an_unlisted_server_is_ignored() {
    let mut rng = rng(9);
    let mut rotation = Rotation::new(&hosts(0..2), &mut rng);

    rotation.override_next(&Server::new("stranger", 2181));

    assert_ne!(&*rotation.next(&mut rng).host, "stranger");
}

#[test]
fn if_the_list_does_not_grow_a_client_moves_only_when_its_server_is_dropped() {
    let lists = [hosts(0..9), hosts(0..8), hosts(3..9), hosts(3..12), hosts(5..6), hosts(8..12)];
    for seed in 0..2_000 {
        for list in &lists {
            let mut rng = rng(seed);
            let mut rotation = Rotation::new(&hosts(0..9), &mut rng);
            let current = rotation.next(&mut rng);
            rotation.note_connected();

            let moves = rotation.replace(list, &mut rng);

            let is_listed = list.iter().any(|server| server.same_place(&current));
            assert_eq!(moves, !is_listed, "seed {seed}: {current} to {list}");
            assert_eq!(rotation.current(), is_listed.then_some(&current), "seed {seed}");
        }
    }
}

/// When the list grows, a random share of the clients moves to even out the load. Such a client
/// dials in a special order, a *migration*, until it connects or has tried every server.
#[test]
fn a_migration_tries_added_then_kept_servers_before_the_normal_order() {
    for seed in 0..200 {
        let (mut rotation, mut rng) = connected(3, seed);
        let is_migrating = rotation.replace(&hosts(0..6), &mut rng);
        if !is_migrating {
            continue;
        }

        let first = names((0..6).map(|_| rotation.next(&mut rng)));
        let second = names((0..6).map(|_| rotation.next(&mut rng)));
        let third = names((0..6).map(|_| rotation.next(&mut rng)));

        assert_eq!(sorted(&first[..3]), ["h3:2181", "h4:2181", "h5:2181"], "seed {seed}");
        assert_eq!(sorted(&first[3..]), ["h0:2181", "h1:2181", "h2:2181"], "seed {seed}");
        assert_eq!(sorted(&second), sorted(&first), "seed {seed}");
        assert_eq!(second, third, "seed {seed}");
    }
}

#[test]
fn a_migration_ends_when_a_server_works() {
    for seed in 0..200 {
        let (mut rotation, mut rng) = connected(3, seed);
        let is_migrating = rotation.replace(&hosts(0..6), &mut rng);
        if !is_migrating {
            continue;
        }

        rotation.next(&mut rng);
        rotation.note_connected();

        // The normal order is the same in each round. If the migration went on, these would differ.
        let round = names((0..6).map(|_| rotation.next(&mut rng)));
        let next_round = names((0..6).map(|_| rotation.next(&mut rng)));
        assert_eq!(round, next_round, "seed {seed}");
    }
}

#[test]
fn a_dial_in_progress_to_a_dropped_server_is_given_up() {
    for seed in 0..200 {
        let (mut rotation, mut rng) = connected(3, seed);
        // Drop the connected server, so that the client has to dial another.
        rotation.replace(&hosts(3..9), &mut rng);
        let dialled = rotation.next(&mut rng);
        let rest = Servers::new(hosts(3..9).iter().filter(|server| !server.same_place(&dialled)).cloned()).unwrap();

        assert!(rotation.replace(&rest, &mut rng), "seed {seed}");
        assert_eq!(rotation.current(), None);
    }
}

#[test]
fn a_new_list_keeps_the_dial_count_unless_it_adds_a_server() {
    let mut rng = rng(12);
    let mut rotation = Rotation::new(&hosts(0..2), &mut rng);
    for _ in 0..20 {
        rotation.next(&mut rng);
    }

    rotation.replace(&hosts(0..2), &mut rng);
    assert_eq!(rotation.dials_since_connect(), 20);
    // Each of the two servers got half of the 20 dials.
    assert_eq!(rotation.next(&mut rng).attempt, 10);

    // An added server restarts the count. It drops to 1, because 0 would mean "connected".
    rotation.replace(&hosts(0..3), &mut rng);
    assert_eq!(rotation.dials_since_connect(), 1);
}

#[test]
fn an_override_survives_a_new_list_that_has_its_server() {
    let (mut rotation, mut rng) = connected(3, 13);
    let writable = rotation.next_writable_probe().unwrap();
    rotation.override_next(&writable);

    assert!(!rotation.replace(&hosts(0..3), &mut rng));

    assert_eq!(rotation.next(&mut rng), writable);
}

/// Returns a rotation that is connected to one of `count` servers.
fn connected(count: u32, seed: u64) -> (Rotation, Rng) {
    let mut rng = rng(seed);
    let mut rotation = Rotation::new(&hosts(0..count), &mut rng);
    rotation.next(&mut rng);
    rotation.note_connected();
    (rotation, rng)
}

fn names(servers: impl Iterator<Item = Server>) -> Vec<String> {
    servers.map(|server| server.to_string()).collect()
}

fn sorted(names: &[String]) -> Vec<String> {
    let mut names = names.to_vec();
    names.sort();
    names
}
