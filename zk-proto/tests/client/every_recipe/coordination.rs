//! Fault injection for locks, semaphores, elections, partitioners, barriers, kept nodes and caches.
//!
//! [`with_each_fault`] and [`with_each_refusal`] rerun a script with a fault at each request of
//! `scene.client`. [`Scene::retry_once`] retries the call that the fault made fail.
//! `ok_or_injected` returns `None` for such a call instead. `scene.other` is a client without
//! faults, and `settle` waits until all retries are over.
//!
//! `scene.evict(path)` deletes a holder's node through `scene.other`, and waits until the holder
//! must have noticed. A *kept node* is one that the client recreates whenever it is missing.

use std::cell::Cell;

use super::each_request::{each_request, with_each_fault, with_each_refusal};
use crate::prelude::*;

/// Tries a lock that a rival holds, gets it by revoking the rival, and then loses its node.
async fn lock(scene: Scene, new: fn(&Client) -> Lock) {
    let ours = new(&scene.client);
    let theirs = new(&scene.other);
    let rival = theirs.acquire().await.unwrap();
    assert!(scene.retry_once(async || ours.try_acquire().await).await.is_none());
    assert_eq!(scene.retry_once(async || ours.participants().await).await[0].path, rival.path());
    assert!(scene.retry_once(async || ours.acquire_timeout(SECOND).await).await.is_none());
    let release = async {
        scene.settle().await;
        let request_revoke = async || match revoke(&scene.client, rival.path()).await {
            // The connection broke, but `with_each_refusal` still applies the write: no retry
            // needed.
            Err(Error::Lost) => Ok(()),
            result => result,
        };
        scene.retry_once(request_revoke).await;
        rival.revoked().await;
        let token = rival.fencing_token();
        rival.release().await.unwrap();
        token
    };
    let (held, earlier) = zip(scene.retry_once(async || ours.acquire().await), release).await;
    assert!(held.fencing_token() > earlier);
    scene.evict(held.path()).await;
    assert_eq!(held.status(), LockStatus::Lost(Loss::Removed));
}

#[test]
fn a_lock() {
    with_each_refusal(|scene| lock(scene, |client| Lock::new(client, "/locks/a").unwrap()));
}

#[test]
fn a_lock_without_unique_names() {
    with_each_refusal(|scene| lock(scene, |client| Lock::new(client, "/a").unwrap().node_prefix("n_").unwrap()));
}

#[test]
fn contenders_of_one_client_without_unique_names() {
    with_each_refusal(async |scene| {
        let lock = Lock::new(&scene.client, "/a").unwrap().node_prefix("n_").unwrap();
        let holders = Cell::new(0);
        let work = async || {
            let held = scene.retry_once(async || lock.acquire().await).await;
            assert_eq!(holders.replace(1), 0, "the lock has two holders");
            scene.sleep_ms(1).await;
            holders.set(0);
            scene.ok_or_injected(held.release().await);
        };
        zip(work(), zip(work(), work())).await;
    });
}

#[test]
fn a_lock_with_a_fast_handover() {
    with_each_refusal(async |scene| {
        let new = |client| Lock::new(client, "/a").unwrap().fast_handover();
        let ours = new(&scene.client);
        let theirs = new(&scene.other);
        // Three contenders hold the lock in turn, and ours is the third. `first` holds it from the
        // start, so the count begins at 1.
        let holders = Cell::new(1);
        let first = theirs.acquire().await.unwrap();
        let hold = async |guard: LockGuard, millis| {
            assert_eq!(holders.replace(1), 0, "the lock has two holders");
            scene.sleep_ms(millis).await;
            holders.set(0);
            guard
        };
        let release_first = async {
            scene.settle().await;
            holders.set(0);
            first.release().await.unwrap();
        };
        let second = async { hold(theirs.acquire().await.unwrap(), 1).await.release().await.unwrap() };
        let third = async {
            scene.sleep_ms(100).await;
            let guard = hold(scene.retry_once(async || ours.acquire().await).await, 1).await;
            scene.evict(guard.path()).await;
            assert_eq!(guard.status(), LockStatus::Lost(Loss::Removed));
        };
        zip(zip(release_first, second), third).await;
    });
}

#[test]
fn several_locks() {
    with_each_refusal(async |scene| {
        let ours = MultiLock::new(&scene.client, ["/a", "/b"]).unwrap();
        let rival = Lock::new(&scene.other, "/b").unwrap().acquire().await.unwrap();
        assert!(scene.retry_once(async || ours.try_acquire().await).await.is_none());
        drop(rival);

        let all = scene.retry_once(async || ours.acquire().await).await;
        scene.evict(all.get("/b").unwrap().path()).await;
        assert_eq!(all.lost().await, ("/b", Loss::Removed));
        scene.ok_or_injected(all.release().await);
        drop(MultiLock::new(&scene.other, ["/a", "/b"]).unwrap().acquire().await.unwrap());
    });
}

/// Takes both leases, loses one and releases the other. Then waits while a rival has both.
async fn semaphore(scene: Scene, layout: SemaphoreLayout, max: Maximum) {
    scene.other.create("/max", &2_i32.to_be_bytes()).await.unwrap();
    let new = |client| Semaphore::new(client, "/a", max.clone()).unwrap().layout(layout);
    let ours = new(&scene.client);
    let theirs = new(&scene.other);
    let mut leases = scene.retry_once(async || ours.acquire_many(2).await).await;
    assert!(theirs.try_acquire().await.unwrap().is_none());
    scene.evict(leases[0].path()).await;
    assert_eq!(leases[0].status(), LockStatus::Lost(Loss::Removed));
    scene.ok_or_injected(leases.pop().unwrap().release().await);

    let rivals = theirs.acquire_many(2).await.unwrap();
    assert!(scene.retry_once(async || ours.try_acquire().await).await.is_none());
    assert!(scene.retry_once(async || ours.acquire_timeout(SECOND).await).await.is_none());
    let release = async {
        scene.settle().await;
        drop(rivals);
    };
    let (lease, ()) = zip(scene.retry_once(async || ours.acquire().await), release).await;
    scene.settle().await;
    assert_eq!(scene.retry_once(async || ours.leases().await).await.len(), 1);
    drop(lease);
}

#[test]
fn a_semaphore() {
    with_each_refusal(|scene| semaphore(scene, SemaphoreLayout::Curator, Maximum::Node("/max".into())));
}

#[test]
fn a_semaphore_in_the_layout_of_kazoo() {
    with_each_refusal(|scene| semaphore(scene, SemaphoreLayout::Kazoo, Maximum::Fixed(2)));
}

/// Waits until a candidate leads. Unlike `gained`, keeps waiting if the server refuses a request.
pub(crate) async fn wait_for_term(candidate: &Candidate) -> Term {
    let mut known = candidate.leadership();
    loop {
        match known {
            Leadership::Leading(term) => return term,
            _ => known = candidate.changed(&known).await,
        }
    }
}

#[test]
fn an_election() {
    with_each_refusal(async |scene| {
        let ours = LeaderLatch::new(&scene.client, "/a").unwrap().campaign();
        let first = wait_for_term(&ours).await;
        let theirs = LeaderLatch::new(&scene.other, "/a").unwrap().campaign();
        assert_eq!(scene.retry_once(async || ours.epoch(&first, "/epochs/a").await).await, 1);
        scene.retry_once(async || ours.proclaim(&first, b"news").await).await;
        scene.evict(first.path()).await;
        assert!(!ours.is_leading());
        assert!(theirs.is_leading());

        drop(theirs);
        let second = wait_for_term(&ours).await;
        assert_eq!(scene.retry_once(async || ours.epoch(&second, "/epochs/a").await).await, 2);
        let theirs = LeaderLatch::new(&scene.other, "/a").unwrap().campaign();
        scene.settle().await;
        assert!(!theirs.is_leading());
        ours.relinquish(&second);
        assert!(wait_for_term(&theirs).await.fencing_token() > second.fencing_token());
        assert!(!ours.is_leading());
    });
}

#[test]
fn a_time_lease() {
    with_each_fault(async |scene| {
        let new = |client, holder| TimeLease::new(client, "/a/0", holder, || SystemTime::UNIX_EPOCH).unwrap();
        let ours = new(&scene.client, "us");
        let theirs = new(&scene.other, "them");
        let several = MultiTimeLease::new(&scene.client, "/a", 1, "us", || SystemTime::UNIX_EPOCH).unwrap();
        assert!(scene.retry_once(async || several.try_obtain(SECOND).await).await.is_some());
        assert!(matches!(theirs.try_obtain(SECOND).await, Ok(Leased::Held { .. })));
        let is_given_up = scene.retry_once(async || ours.give_up().await).await;
        // After some faults, the client cannot tell whether its own write took effect.
        assert!(is_given_up || !scene.can_determine_outcome());
        assert!(matches!(theirs.try_obtain(SECOND).await, Ok(Leased::Obtained { .. })));
        assert!(matches!(scene.retry_once(async || ours.try_obtain(SECOND).await).await, Leased::Held { .. }));
    });
}

#[test]
fn a_partitioner() {
    with_each_refusal(async |scene| {
        let ours = Partitioner::new(&scene.client, "/a", ["p"]).unwrap().join("us").unwrap();
        let partition = ours.next().await.unwrap();
        scene.evict(partition.held().path()).await;
        assert_eq!(partition.ended().await, PartitionEnd::Lost(Loss::Removed));
        drop(partition);

        assert_eq!(ours.next().await.unwrap().name(), "p");
    });
}

#[test]
fn a_barrier() {
    with_each_refusal(async |scene| {
        let ours = Barrier::new(&scene.client, "/a/b").unwrap().ephemeral();
        scene.retry_once(async || ours.set().await).await;
        assert!(scene.retry_once(async || ours.is_set().await).await);
        let wait = async {
            scene.retry_once(async || ours.wait().await).await;
            assert_eq!(scene.data("/a/b"), None);
        };
        let remove = async {
            scene.settle().await;
            let is_removed = scene.retry_once(async || ours.remove().await).await;
            assert!(is_removed || !scene.can_determine_outcome());
        };
        zip(wait, remove).await;
    });
}

#[test]
fn a_double_barrier() {
    with_each_refusal(async |scene| {
        let new = |client| DoubleBarrier::new(client, "/a", 2).unwrap();
        let ours = new(&scene.client);
        let theirs = new(&scene.other);
        // As `retry_once`, but waits before the retry. A refused attempt may leave its node for a
        // moment, and the retry would count that node as the second member.
        let enter = async |limit| match scene.ok_or_injected(ours.enter_timeout(limit).await) {
            Some(entered) => entered,
            None => {
                scene.settle().await;
                ours.enter_timeout(limit).await.unwrap()
            }
        };
        assert!(enter(SECOND).await.is_none());

        // Each member is once the first to enter and the last to leave.
        for (our_delay, their_delay) in [(0, 20_000), (20_000, 0)] {
            let our_part = async {
                scene.sleep_ms(our_delay).await;
                let Some(inside) = enter(SECOND * 60).await else { return };
                scene.sleep_ms(their_delay).await;
                scene.ok_or_injected(inside.leave().await);
            };
            let their_part = async {
                scene.sleep_ms(their_delay).await;
                let inside = theirs.enter().await.unwrap();
                scene.sleep_ms(our_delay).await;
                inside.leave().await.unwrap();
            };
            zip(our_part, their_part).await;
            scene.settle().await;
        }
    });
}

/// Checks that the kept node is the only one below `/a`, and returns its path.
async fn expect_kept(scene: &Scene, kept: &Kept, data: &str) -> String {
    scene.settle().await;
    let presence = kept.presence().unwrap_or_else(|| panic!("{:?}", kept.state()));
    assert!(presence.is_current);
    assert_eq!(scene.children("/a").len(), 1);
    assert_eq!(scene.data(&presence.path).unwrap(), data);
    presence.path.to_string()
}

#[test]
fn a_persistent_node_that_accepts_changes() {
    with_each_refusal(async |scene| {
        let node = KeptNode::new(&scene.client, "/a/node").unwrap().mode(KeptMode::Persistent);
        let kept = node.on_change(OnChange::Accept).data("first").keep();
        let path = expect_kept(&scene, &kept, "first").await;
        scene.other.set_data(&path, b"foreign").await.unwrap();
        expect_kept(&scene, &kept, "foreign").await;
        if scene.ok_or_injected(kept.remove().await).is_some() {
            assert_eq!(scene.data(&path), None);
        }
    });
}

#[test]
fn a_node_with_a_ttl() {
    with_each_refusal(async |scene| {
        let kept = KeptNode::new(&scene.client, "/a/node").unwrap().ttl(Duration::from_secs(10)).data("first").keep();
        expect_kept(&scene, &kept, "first").await;
        let created = kept.presence().unwrap().created;
        expect_kept(&scene, &kept, "first").await;
        assert_eq!(kept.presence().unwrap().created, created, "it has not expired in between");
        if scene.ok_or_injected(kept.remove().await).is_some() {
            assert_eq!(scene.data("/a/node"), None);
        }
    });
}

#[test]
fn members_of_kazoos_parties() {
    with_each_fault(async |scene| {
        for layout in [GroupLayout::KazooParty, GroupLayout::KazooShallowParty] {
            let member = Group::new(&scene.client, "/a").unwrap().layout(layout).join("us", b"").unwrap();
            scene.settle().await;
            assert_eq!(scene.children("/a"), [member.name()]);
            scene.ok_or_injected(member.leave().await);
        }
    });
}

#[test]
fn the_configuration_of_the_ensemble() {
    with_each_fault(async |scene| {
        scene.retry_once(async || scene.client.follow_ensemble().await).await;
        scene.settle().await;
        assert_eq!(scene.client.metrics().watches, 1, "the configuration is followed");
    });
}

#[test]
fn the_list_of_services() {
    with_each_fault(async |scene| {
        ensure_path(&scene.other, "/a/search", None).await.unwrap();
        let discovery = discovery::Discovery::new(&scene.client, "/a").unwrap();
        assert_eq!(scene.retry_once(async || discovery.services().await).await, ["search"]);
    });
}

/// A server withholds watch events for nodes that the client may not read, so recipes recheck their
/// nodes periodically. This turns the rechecks on (every 8 s), so that they get faults too.
#[test]
fn checks_for_withheld_events() {
    each_request(
        Some(Duration::from_secs(8)),
        // No extra connection losses: the faults are those of `with_each_refusal`.
        |_| &[],
        async |scene| {
            scene.other.create("/a/b", b"first").parents().await.unwrap();
            let node = NodeCache::new(&scene.client, "/a/b").unwrap();
            let tree = TreeCache::new(&scene.client, "/a").unwrap();
            let lock = Lock::new(&scene.client, "/lock").unwrap();
            let held = scene.retry_once(async || lock.acquire().await).await;
            let release = async {
                scene.settle().await;
                scene.other.set_data("/a/b", b"second").await.unwrap();
                assert_eq!(held.status(), LockStatus::Held);
                drop(held);
            };
            drop(zip(scene.retry_once(async || lock.acquire().await), release).await);
            scene.settle().await;
            assert_eq!([node.current().data().unwrap(), &tree.get("/a/b").unwrap().data], ["second"; 2]);
        },
    );
}
