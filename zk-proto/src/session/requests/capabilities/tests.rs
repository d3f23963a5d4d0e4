//! Unit tests of `session::requests::capabilities`.

use super::*;

const OLD: Capabilities = Capabilities { unsupported: OpSet::ALL_WITH_RECURSIVE, unproven: OpSet::EMPTY };

#[test]
fn a_supported_operation_implies_all_earlier_ones() {
    // `count` is the number of `OPTIONAL_OPS` from the same release or an earlier one.
    for (supported, count) in
        [(OpCode::Create2, 4), (OpCode::CreateTtl, 6), (OpCode::AddWatch, 11), (OpCode::WhoAmI, 12)]
    {
        assert_eq!(OpSet::of(supported).and_older().0.count_ones(), count, "{supported}");
    }
    assert_eq!(OpSet::of(OpCode::Multi).and_older(), OpSet::EMPTY);
    for (op, _) in OPTIONAL_OPS {
        assert!(OpSet::of(op).contains(op), "{op}");
    }
}

#[test]
fn a_missing_operation_implies_that_later_ones_are_missing() {
    // `count` is the number of `OPTIONAL_OPS` from the same release or a later one.
    for (missing, count) in [(OpCode::Create2, 12), (OpCode::CreateTtl, 7), (OpCode::AddWatch, 6), (OpCode::WhoAmI, 1)]
    {
        let unsupported = OpSet::same_release_or_later(missing);
        assert_eq!(unsupported.0.count_ones(), count, "{missing}");
        assert!(unsupported.contains(missing) && unsupported.contains(OpCode::WhoAmI));
    }
    for op in [OpCode::Create, OpCode::GetData, OpCode::Multi, OpCode::SetWatches, OpCode::Ping] {
        assert_eq!(OpSet::same_release_or_later(op), OpSet::EMPTY, "{op}");
    }
}

#[test]
fn optional_operations_are_sorted_by_release_and_match_the_watch_mask() {
    assert!(OPTIONAL_OPS.is_sorted_by_key(|(_, since)| *since));
    assert_eq!(OpSet::PERSISTENT_WATCHES, OpSet(bit(OpCode::SetWatches2) | bit(OpCode::AddWatch)));
}

#[test]
fn a_servers_capabilities_are_forgotten_after_a_while() {
    let old = Server::new("old", 1);
    let other = Server::new("other", 1);
    let mut cache = CapabilityCache::default();
    let at = Instant::ORIGIN + Duration::from_secs(5);
    cache.note(&old, OLD, at);

    assert_eq!(cache.recall(&old, at + (CACHE_LIFETIME - Duration::from_nanos(1))), OLD);
    assert_eq!(cache.recall(&old, at + CACHE_LIFETIME), Capabilities::UNKNOWN);
    assert_eq!(cache.recall(&other, at), Capabilities::UNKNOWN);
    cache.forget(&old);
    assert_eq!(cache.recall(&old, at), Capabilities::UNKNOWN);
}

#[test]
fn the_number_of_remembered_servers_is_bounded() {
    let mut cache = CapabilityCache::default();
    for port in 1..=100 {
        cache.note(&Server::new("zk", port), OLD, Instant::ORIGIN);
    }
    assert_eq!(cache.0.len(), MAX_CACHED_SERVERS);
    assert_eq!(cache.recall(&Server::new("zk", 100), Instant::ORIGIN), OLD);
}

#[test]
fn an_operation_that_is_found_missing_twice_stays_missing() {
    let more = OpSet::same_release_or_later(OpCode::MultiRead);
    let fewer = OpSet::same_release_or_later(OpCode::WhoAmI);

    assert_eq!(fewer.union(more), more);
}
