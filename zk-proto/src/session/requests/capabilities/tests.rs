//! Tests how a session infers and remembers which operations a server supports.
//!
//! Each ZooKeeper release supports the operations of earlier ones. So the reply to one operation
//! also tells the session about others. An `OpSet` has a bit for each of the 12 `OPTIONAL_OPS`,
//! which were added after 3.4:
//!
//! | release | new operations | example |
//! |---|---|---|
//! | 3.5.0 | 4 | `Create2` |
//! | 3.5.1 | 1 | `CreateContainer` |
//! | 3.5.3 | 1 | `CreateTtl` |
//! | 3.6.0 | 5 | `AddWatch`, `MultiRead` |
//! | 3.7.0 | 1 | `WhoAmI` |

use super::*;

/// A server that is known to support none of the 12 operations, and no recursive watches (the 13th
/// bit of an `OpSet`). `unproven` would hold the operations whose support is still unknown.
const OLD: Capabilities = Capabilities { unsupported: OpSet::ALL_WITH_RECURSIVE, unproven: OpSet::EMPTY };

#[test]
fn a_supported_operation_implies_all_earlier_ones() {
    // `count` is the sum of the operation's row in the table and all rows above it.
    for (supported, count) in
        [(OpCode::Create2, 4), (OpCode::CreateTtl, 6), (OpCode::AddWatch, 11), (OpCode::WhoAmI, 12)]
    {
        assert_eq!(OpSet::of(supported).and_older().0.count_ones(), count, "{supported}");
    }
    // Every server supports `Multi`, so it proves nothing.
    assert_eq!(OpSet::of(OpCode::Multi).and_older(), OpSet::EMPTY);
}

#[test]
fn a_set_can_hold_each_optional_operation() {
    for (op, _) in OPTIONAL_OPS {
        assert!(OpSet::of(op).contains(op), "{op}");
    }
}

#[test]
fn a_missing_operation_implies_that_later_ones_are_missing() {
    // `count` is the sum of the operation's row in the table and all rows below it.
    for (missing, count) in [(OpCode::Create2, 12), (OpCode::CreateTtl, 7), (OpCode::AddWatch, 6), (OpCode::WhoAmI, 1)]
    {
        let unsupported = OpSet::same_release_or_later(missing);
        assert_eq!(unsupported.0.count_ones(), count, "{missing}");
        assert!(unsupported.contains(missing) && unsupported.contains(OpCode::WhoAmI));
    }
    // These operations are not optional, so refusing one says nothing about the server's release.
    for op in [OpCode::Create, OpCode::GetData, OpCode::Multi, OpCode::SetWatches, OpCode::Ping] {
        assert_eq!(OpSet::same_release_or_later(op), OpSet::EMPTY, "{op}");
    }
}

#[test]
fn optional_operations_are_sorted_by_release_and_match_the_watch_mask() {
    // `and_older` takes a prefix of the list, so it relies on this order.
    assert!(OPTIONAL_OPS.is_sorted_by_key(|(_, since)| *since));
    // This constant is a literal bit mask, which must follow the positions in the list.
    assert_eq!(OpSet::PERSISTENT_WATCHES, OpSet(bit(OpCode::SetWatches2) | bit(OpCode::AddWatch)));
}

/// The server may have been upgraded in the meantime.
#[test]
fn a_servers_capabilities_are_forgotten_after_a_while() {
    let server = Server::new("old", 2181);
    let other = Server::new("other", 2181);
    let mut cache = CapabilityCache::default();
    let at = Instant::ORIGIN + Duration::from_secs(5);
    cache.note(&server, OLD, at);

    assert_eq!(cache.recall(&server, at + (CACHE_LIFETIME - Duration::from_nanos(1))), OLD);
    assert_eq!(cache.recall(&server, at + CACHE_LIFETIME), Capabilities::UNKNOWN);
    assert_eq!(cache.recall(&other, at), Capabilities::UNKNOWN);

    // An entry can also be removed before its lifetime is over.
    cache.forget(&server);
    assert_eq!(cache.recall(&server, at), Capabilities::UNKNOWN);
}

#[test]
fn the_number_of_remembered_servers_is_bounded() {
    let mut cache = CapabilityCache::default();
    // Any count above `MAX_CACHED_SERVERS`, which is 32, would do.
    for port in 1..=100 {
        cache.note(&Server::new("zk", port), OLD, Instant::ORIGIN);
    }
    assert_eq!(cache.0.len(), MAX_CACHED_SERVERS);
    // The oldest entries make room for the newest.
    assert_eq!(cache.recall(&Server::new("zk", 100), Instant::ORIGIN), OLD);
}

#[test]
fn a_union_keeps_operations_that_are_in_both_sets() {
    let since_3_6 = OpSet::same_release_or_later(OpCode::MultiRead);
    let since_3_7 = OpSet::same_release_or_later(OpCode::WhoAmI);

    // `WhoAmI` is in both sets.
    assert_eq!(since_3_7.union(since_3_6), since_3_6);
}
