//! Unit tests of `hosts::migration`.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::ToString;

use super::*;
use crate::hosts::tests::{hosts, rng};
use crate::hosts::{Rotation, Servers};

#[test]
fn the_odds_are_those_of_the_table() {
    // The odds that a client of a removed server tries an added server first.
    let table = [
        (ListSizes { old: 3, new: 5, kept: 2 }, 1.0),
        (ListSizes { old: 3, new: 3, kept: 2 }, 1.0),
        (ListSizes { old: 3, new: 3, kept: 0 }, 1.0),
        (ListSizes { old: 3, new: 2, kept: 2 }, 0.0),
        (ListSizes { old: 9, new: 6, kept: 6 }, 0.0),
        (ListSizes { old: 9, new: 6, kept: 0 }, 1.0),
        (ListSizes { old: 9, new: 6, kept: 3 }, 1.0 - 3.0 * 3.0 / (6.0 * 6.0)),
        (ListSizes { old: 5, new: 4, kept: 2 }, 1.0 - 2.0 / (4.0 * 3.0)),
    ];

    for (sizes, odds_of_added) in table {
        let ListSizes { old, new, kept } = sizes;
        let decision = sizes.decide(None, &mut rng(10));
        let Decision::Move { odds_of_added: odds } = decision else { panic!("{decision:?}") };
        assert!((odds - odds_of_added).abs() < 1e-12, "{old} to {new}, {kept} kept: {odds}");
    }
}

#[test]
fn a_growing_list_moves_just_the_share_that_balances() {
    let mut clients = Clients::connected(hosts(0..6));

    let moved = clients.replace(hosts(0..9));

    // Three of the nine servers are new, so about a third of the clients must move.
    let share = moved as f64 / Clients::SIZE as f64;
    assert!((0.31..0.36).contains(&share), "{share}");
    clients.assert_balanced("after growth");
}

#[test]
fn load_stays_balanced_through_any_sequence_of_lists() {
    let mut clients = Clients::connected(hosts(0..9));

    clients.assert_balanced("at first");
    let steps = [0..7, 0..9, 1..9, 3..12, 2..8, 20..26, 20..31, 25..28, 25..28, 24..32, 31..34, 0..3, 2..3, 1..10];
    for (step, list) in steps.into_iter().enumerate() {
        clients.replace(hosts(list.clone()));
        clients.assert_balanced(&format!("at step {step}, {list:?}"));
    }
}

#[test]
fn load_is_balanced_after_several_lists_without_a_dial_in_between() {
    let mut clients = Clients::connected(hosts(0..9));

    for (rotation, rng) in &mut clients.rotations {
        let mut moves = false;
        for list in [0..7, 2..9, 0..12, 3..8, 5..11] {
            moves |= rotation.replace(&hosts(list), rng);
        }
        if moves || rotation.current().is_none() {
            rotation.next(rng);
            rotation.note_connected();
        }
    }

    clients.list = hosts(5..11);
    clients.assert_balanced("after five lists");
}

#[test]
fn clients_that_never_dialled_spread_over_the_new_list() {
    let mut clients = Clients::new(hosts(0..3));

    let moved = clients.replace(hosts(1..8));

    assert_eq!(moved, 0);
    clients.dial();
    clients.assert_balanced("at first");
}

/// Many clients, each with its own random numbers.
struct Clients {
    list: Servers,
    rotations: Vec<(Rotation, Rng)>,
}

impl Clients {
    const SIZE: usize = 12_000;

    fn new(list: Servers) -> Self {
        let client = |seed| {
            let mut rng = rng(seed);
            (Rotation::new(&list, &mut rng), rng)
        };
        Self { rotations: (0..Self::SIZE as u64).map(client).collect(), list }
    }

    fn connected(list: Servers) -> Self {
        let mut clients = Self::new(list);
        clients.dial();
        clients
    }

    fn dial(&mut self) {
        for (rotation, rng) in &mut self.rotations {
            rotation.next(rng);
            rotation.note_connected();
        }
    }

    /// Gives all clients a new list, lets them move, and returns how many did.
    fn replace(&mut self, list: Servers) -> usize {
        let mut moved = 0;
        for (rotation, rng) in &mut self.rotations {
            if rotation.replace(&list, rng) {
                rotation.next(rng);
                rotation.note_connected();
                moved += 1;
            }
        }
        self.list = list;
        moved
    }

    /// Checks that each server of the list has its share of clients, give or take four standard
    /// deviations.
    fn assert_balanced(&self, when: &str) {
        let mut load = self.list.iter().map(|server| (server.to_string(), 0_usize)).collect::<BTreeMap<_, _>>();
        for (rotation, _) in &self.rotations {
            let server = rotation.current().expect("every client has dialled").to_string();
            *load.get_mut(&server).unwrap_or_else(|| panic!("{when}: a client is at {server}")) += 1;
        }
        let share = 1.0 / self.list.len() as f64;
        let expected = Self::SIZE as f64 * share;
        // The load is binomial, with the variance `expected * (1 - share)`. 16 is 4 squared.
        let tolerance_squared = 16.0 * expected * (1.0 - share);
        for (server, clients) in &load {
            let deviation = *clients as f64 - expected;
            assert!(
                deviation * deviation <= tolerance_squared,
                "{when}: {server} has {clients} of {expected}: {load:?}"
            );
        }
    }
}
