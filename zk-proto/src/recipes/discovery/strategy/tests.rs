//! Tests the strategies by which a service provider picks an instance for each request.

use std::collections::BTreeSet;

use super::*;

fn instances(ids: &[&str]) -> Vec<DiscoveredInstance> {
    // Derive the zxid from the id, so that an id names the same node in every call.
    let created = |id: &str| id.bytes().map(i64::from).sum();
    ids.iter().map(|id| DiscoveredInstance::of(ServiceInstance::new("svc", id).port(1), Zxid(created(id)))).collect()
}

/// Picks among the instances `ids` once for each of `keys`, and returns the picked ids.
fn picks(strategy: Strategy, ids: &[&str], keys: &[Option<&[u8]>], state: &mut PickState) -> Vec<String> {
    let all = instances(ids);
    let all: Vec<&DiscoveredInstance> = all.iter().collect();
    let mut seed = 1_u64;
    // Knuth's linear congruential generator, so that the picks are repeatable.
    let mut random = move || {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        seed
    };
    let pick_id =
        |key: &Option<&[u8]>| pick(strategy, &all, *key, state, &mut random).map(|index| all[index].id.clone());
    keys.iter().filter_map(pick_id).collect()
}

#[test]
fn no_strategy_picks_from_an_empty_list() {
    for strategy in
        [Strategy::Random, Strategy::RoundRobin, Strategy::Sticky, Strategy::Weighted(|_| 1), Strategy::RendezvousHash]
    {
        assert_eq!(picks(strategy, &[], &[None, Some(b"key")], &mut PickState::default()), [""; 0], "{strategy:?}");
    }
}

#[test]
fn round_robin_continues_after_the_last_pick_even_if_it_was_removed() {
    let mut state = PickState::default();
    let ids = ["a", "b", "c"];
    assert_eq!(picks(Strategy::RoundRobin, &ids, &[None; 5], &mut state), ["a", "b", "c", "a", "b"]);
    assert_eq!(picks(Strategy::RoundRobin, &["a", "c", "d"], &[None; 3], &mut state), ["c", "d", "a"]);
}

#[test]
fn sticky_keeps_its_instance_until_that_is_gone_or_has_registered_again() {
    let mut state = PickState::default();
    let first = picks(Strategy::Sticky, &["a", "b", "c"], &[None; 9], &mut state);
    assert_eq!(first.iter().collect::<BTreeSet<_>>().len(), 1);
    let id = first[0].clone();
    assert_eq!(picks(Strategy::Sticky, &["x", "y", &id], &[None], &mut state), [id.as_str()]);

    // The same id with another zxid forces a random pick. The generator `|| 0` selects `other`.
    let again = DiscoveredInstance::of(ServiceInstance::new("svc", &id), Zxid(9_999));
    let other = DiscoveredInstance::of(ServiceInstance::new("svc", "other"), Zxid(1));
    pick(Strategy::Sticky, &[&other, &again], None, &mut state, || 0);
    assert_eq!(state.last.as_ref().map(|(id, _)| id.as_str()), Some("other"), "expected a new random pick");
}

#[test]
fn instances_are_picked_by_weight_and_never_with_weight_zero() {
    let weight = |instance: &ServiceInstance| match instance.id.as_str() {
        "a" => 0,
        "b" => 1,
        _ => 3,
    };
    let picked = picks(Strategy::Weighted(weight), &["a", "b", "c"], &[None; 4_000], &mut PickState::default());
    let count = |id: &str| picked.iter().filter(|picked| *picked == id).count();
    assert_eq!(count("a"), 0);
    // `c` has three quarters of the weight, so about 3,000 of the 4,000 picks.
    assert!((2_800..3_200).contains(&count("c")), "{}", count("c"));
    // The exception: if all weights are 0, any instance may be picked.
    let picked = picks(Strategy::Weighted(|_| 0), &["a", "b"], &[None; 100], &mut PickState::default());
    assert_eq!(picked.into_iter().collect::<BTreeSet<_>>().len(), 2);
}

#[test]
fn with_hashing_only_the_keys_of_a_removed_instance_move() {
    let keys: Vec<[u8; 2]> = (0..1_000_u16).map(u16::to_be_bytes).collect();
    let keys: Vec<Option<&[u8]>> = keys.iter().map(|key| Some(&key[..])).collect();
    let all = picks(Strategy::RendezvousHash, &["a", "b", "c", "d"], &keys, &mut PickState::default());
    let fewer = picks(Strategy::RendezvousHash, &["d", "a", "c"], &keys, &mut PickState::default());
    for (before, after) in all.iter().zip(&fewer) {
        assert!(before == "b" || before == after, "{before}, {after}");
    }
    // Each of the four instances gets about 250 of the 1,000 keys.
    for id in ["a", "b", "c", "d"] {
        let share = all.iter().filter(|picked| *picked == id).count();
        assert!((180..320).contains(&share), "{id}: {share}");
    }
}

/// Clients of different versions must send a key to the same instance.
#[test]
fn the_hash_never_changes() {
    assert_eq!(hash(b"key", b"id"), 0xE1C0_F68D_B4BB_7292);
    assert_ne!(hash(b"a", b"bc"), hash(b"ab", b"c"));
}
