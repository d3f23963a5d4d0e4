//! Checks that the cost per watch does not grow with the number of watches on a path. The cost is
//! the number of accesses to the entries of the watch `Registry`, which `VISITS` counts.

use super::{slots::tests::VISITS, *};
use crate::{Chroot, session::WatchedEventKind};

/// Adds a watch on `/a` whose request is not answered yet.
fn add_unconfirmed(registry: &mut Registry<()>, kind: WatchKind) -> WatchId {
    let (mode, lookup) = registry.wire_mode(kind, "/a");
    registry.add_pending(kind, mode, "/a", lookup, &Chroot::default(), ())
}

/// Adds a watch on `/a` that the server has set.
fn add_confirmed(registry: &mut Registry<()>, kind: WatchKind) -> WatchId {
    let id = add_unconfirmed(registry, kind);
    registry.confirm(id, kind, Zxid(1));
    id
}

/// Returns how many watches get the event.
fn fire(registry: &mut Registry<()>, kind: WatchedEventKind) -> usize {
    let mut count = 0;
    let zxid = None;
    // A live event, not one that `setWatches` triggers for a past change.
    let may_be_catch_up = false;
    registry.fire(kind, &Text::from("/a"), zxid, may_be_catch_up, |(), _| count += 1);
    count
}

/// Checks that ten times as many watches cost about ten times as much.
fn assert_linear(work: impl Fn(&mut Registry<()>, usize)) {
    let [few, many] = [200, 2_000].map(|count| {
        let mut registry = Registry::new(HashKey::new([1, 2]));
        work(&mut registry, count);
        assert_eq!(registry.len(), 0);
        VISITS.take()
    });
    assert!(many < 12 * few, "not linear: {few} visits for 200 watches, {many} for 2,000");
}

#[test]
fn setting_and_dropping_a_watch_costs_the_same_beside_any_number_of_others() {
    // The stride sets the order of dropping: oldest first, scattered, and newest first. Each is
    // coprime to both counts (200 and 2,000), so every watch is dropped once.
    for stride in [1, 77, 1_999] {
        assert_linear(|registry, count| {
            let kinds = WatchKind::ALL.into_iter().cycle().take(count);
            let ids: Vec<_> = kinds.map(|kind| add_confirmed(registry, kind)).collect();
            for step in 0..count {
                _ = registry.give_up(ids[step * stride % count]);
            }
        });
    }
}

#[test]
fn dropping_a_watch_before_its_reply_costs_the_same_beside_any_number_of_others() {
    assert_linear(|registry, count| {
        let ids: Vec<_> = (0..count).map(|_| add_unconfirmed(registry, WatchKind::Data)).collect();
        for id in ids.iter().rev() {
            _ = registry.give_up(*id);
        }
        // The registry keeps a dropped watch until its reply arrives.
        for id in ids {
            registry.confirm(id, WatchKind::Data, Zxid(1));
        }
    });
}

#[test]
fn an_event_costs_nothing_for_watches_that_do_not_get_it() {
    assert_linear(|registry, count| {
        for _ in 0..count {
            add_confirmed(registry, WatchKind::Child);
            add_confirmed(registry, WatchKind::Data);
            assert_eq!(fire(registry, WatchedEventKind::NodeDataChanged), 1);
        }
        assert_eq!(fire(registry, WatchedEventKind::NodeChildrenChanged), count);
    });
}
