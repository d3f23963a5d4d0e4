//! Locks, semaphores, elections, partitions and barriers.

use std::{
    cell::Cell,
    time::{Duration, SystemTime},
};

use smol::future::zip;
use zk_proto::{
    client::{Client, Error},
    recipes::{
        Barrier, Candidate, DoubleBarrier, LeaderLatch, Leadership, Leased, Lock, LockGuard, LockStatus, Loss, Maximum,
        MultiLock, MultiTimeLease, PartitionEnd, Partitioner, RwLock, Semaphore, SemaphoreLayout, Term, TimeLease,
        revoke,
    },
};

use super::{each_request::refuse_each_request, world::Scene};

const SECOND: Duration = Duration::from_secs(1);

impl Scene {
    /// Deletes a holder's node right after its first read of it, and waits until it must know.
    pub(crate) async fn evict(&self, path: &str) {
        self.sleep(1).await;
        self.other.delete(path).await.unwrap();
        self.settle().await;
    }
}

async fn lock(scene: Scene, new: fn(&Client) -> Lock) {
    let (ours, theirs) = (new(&scene.client), new(&scene.other));
    let held = scene.call(async || ours.acquire().await).await;
    assert!(theirs.try_acquire().await.unwrap().is_none());
    scene.evict(held.path()).await;
    assert_eq!(held.status(), LockStatus::Lost(Loss::Removed));
    drop(held);

    let rival = theirs.acquire().await.unwrap();
    assert!(scene.call(async || ours.try_acquire().await).await.is_none());
    assert_eq!(scene.call(async || ours.participants().await).await[0].path, rival.path());
    assert!(scene.call(async || ours.acquire_timeout(SECOND).await).await.is_none());
    let release = async {
        scene.settle().await;
        let ask = async || revoke(&scene.client, rival.path()).await;
        scene.call(async || ask().await.or_else(|error| if error == Error::Lost { Ok(()) } else { Err(error) })).await;
        rival.revoked().await;
        let token = rival.fencing_token();
        rival.release().await.unwrap();
        token
    };
    let (held, earlier) = zip(scene.call(async || ours.acquire().await), release).await;
    assert!(held.fencing_token() > earlier);
    scene.unless_refused(held.release().await);
    drop(theirs.acquire().await.unwrap());

    drop(scene.call(async || ours.acquire().await).await);
    drop(theirs.acquire().await.unwrap());
}

#[test]
fn a_lock() {
    refuse_each_request(|scene| lock(scene, |client| Lock::new(client, "/locks/a").unwrap()));
}

#[test]
fn a_lock_without_unique_names() {
    refuse_each_request(|scene| lock(scene, |client| Lock::new(client, "/a").unwrap().node_prefix("n_").unwrap()));
}

#[test]
fn a_lock_with_a_fast_handover() {
    refuse_each_request(async |scene| {
        let new = |client| Lock::new(client, "/a").unwrap().fast_handover();
        let (ours, theirs) = (new(&scene.client), new(&scene.other));
        let holders = Cell::new(1);
        let first = theirs.acquire().await.unwrap();
        let hold = async |guard: LockGuard, millis| {
            assert_eq!(holders.replace(1), 0, "two hold the lock");
            scene.sleep(millis).await;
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
            scene.sleep(100).await;
            let guard = hold(scene.call(async || ours.acquire().await).await, 1).await;
            scene.evict(guard.path()).await;
            assert_eq!(guard.status(), LockStatus::Lost(Loss::Removed));
        };
        zip(zip(release_first, second), third).await;
    });
}

#[test]
fn a_readers_writer_lock() {
    refuse_each_request(async |scene| {
        let (ours, theirs) = (RwLock::new(&scene.client, "/a").unwrap(), RwLock::new(&scene.other, "/a").unwrap());
        let read = scene.call(async || ours.write().await?.downgrade().await).await;
        assert!(theirs.try_write().await.unwrap().is_none());
        drop(theirs.read().await.unwrap());
        scene.evict(read.path()).await;
        assert_eq!(read.status(), LockStatus::Lost(Loss::Removed));

        drop(scene.call(async || ours.read().await).await);
        drop(theirs.write().await.unwrap());
    });
}

#[test]
fn several_locks() {
    refuse_each_request(async |scene| {
        let ours = MultiLock::new(&scene.client, ["/a", "/b"]).unwrap();
        let rival = Lock::new(&scene.other, "/b").unwrap().acquire().await.unwrap();
        assert!(scene.call(async || ours.try_acquire().await).await.is_none());
        drop(rival);

        let all = scene.call(async || ours.acquire().await).await;
        scene.evict(all.get("/b").unwrap().path()).await;
        assert_eq!(all.lost().await, ("/b", Loss::Removed));
        scene.unless_refused(all.release().await);
        drop(MultiLock::new(&scene.other, ["/a", "/b"]).unwrap().acquire().await.unwrap());
    });
}

async fn semaphore(scene: Scene, layout: SemaphoreLayout, max: Maximum) {
    scene.other.create("/max", &2_i32.to_be_bytes()).await.unwrap();
    let new = |client| Semaphore::new(client, "/a", max.clone()).unwrap().layout(layout);
    let (ours, theirs) = (new(&scene.client), new(&scene.other));
    let mut leases = scene.call(async || ours.acquire_many(2).await).await;
    assert!(theirs.try_acquire().await.unwrap().is_none());
    scene.evict(leases[0].path()).await;
    assert_eq!(leases[0].status(), LockStatus::Lost(Loss::Removed));
    scene.unless_refused(leases.pop().unwrap().release().await);

    let rivals = theirs.acquire_many(2).await.unwrap();
    assert!(scene.call(async || ours.try_acquire().await).await.is_none());
    assert!(scene.call(async || ours.acquire_timeout(SECOND).await).await.is_none());
    let release = async {
        scene.settle().await;
        drop(rivals);
    };
    let (lease, ()) = zip(scene.call(async || ours.acquire().await), release).await;
    scene.settle().await;
    assert_eq!(scene.call(async || ours.leases().await).await.len(), 1);
    drop(lease);
    drop(theirs.acquire_many(2).await.unwrap());
}

#[test]
fn a_semaphore() {
    refuse_each_request(|scene| semaphore(scene, SemaphoreLayout::Curator, Maximum::Node("/max".into())));
}

#[test]
fn a_semaphore_in_the_layout_of_kazoo() {
    refuse_each_request(|scene| semaphore(scene, SemaphoreLayout::Kazoo, Maximum::Fixed(2)));
}

/// Waits until a candidate leads, also after it was refused.
pub(super) async fn term(candidate: &Candidate) -> Term {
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
    refuse_each_request(async |scene| {
        let ours = LeaderLatch::new(&scene.client, "/a").unwrap().campaign();
        let first = term(&ours).await;
        let theirs = LeaderLatch::new(&scene.other, "/a").unwrap().campaign();
        assert_eq!(scene.call(async || ours.epoch(&first, "/epochs/a").await).await, 1);
        scene.call(async || ours.proclaim(&first, b"news").await).await;
        scene.evict(first.path()).await;
        assert_eq!((ours.is_leading(), theirs.is_leading()), (false, true));

        drop(theirs);
        let second = term(&ours).await;
        let theirs = LeaderLatch::new(&scene.other, "/a").unwrap().campaign();
        scene.settle().await;
        assert!(!theirs.is_leading());
        ours.relinquish(&second);
        assert!(term(&theirs).await.fencing_token() > second.fencing_token());
        assert!(!ours.is_leading());
    });
}

#[test]
fn a_time_lease() {
    refuse_each_request(async |scene| {
        let new = |client, holder| TimeLease::new(client, "/a/0", holder, || SystemTime::UNIX_EPOCH).unwrap();
        let (ours, theirs) = (new(&scene.client, "us"), new(&scene.other, "them"));
        let several = MultiTimeLease::new(&scene.client, "/a", 1, "us", || SystemTime::UNIX_EPOCH).unwrap();
        assert!(scene.call(async || several.try_obtain(SECOND).await).await.is_some());
        assert!(matches!(theirs.try_obtain(SECOND).await, Ok(Leased::Held { .. })));
        scene.call(async || ours.give_up().await).await;
        assert!(matches!(theirs.try_obtain(SECOND).await, Ok(Leased::Obtained { .. })));
        assert!(matches!(scene.call(async || ours.try_obtain(SECOND).await).await, Leased::Held { .. }));
    });
}

#[test]
fn a_partitioner() {
    refuse_each_request(async |scene| {
        let join = |client, id| Partitioner::new(client, "/a", ["p"]).unwrap().join(id).unwrap();
        let ours = join(&scene.client, "us");
        let partition = ours.next().await.unwrap();
        scene.evict(partition.held().path()).await;
        assert_eq!(partition.ended().await, PartitionEnd::Lost(Loss::Removed));
        drop(partition);

        let partition = ours.next().await.unwrap();
        let theirs = join(&scene.other, "them");
        scene.unless_refused(ours.leave().await);
        scene.unless_refused(partition.release().await);
        assert_eq!(theirs.next().await.unwrap().name(), "p");
    });
}

#[test]
fn a_barrier() {
    refuse_each_request(async |scene| {
        let ours = Barrier::new(&scene.client, "/a/b").unwrap().ephemeral();
        scene.call(async || ours.set().await).await;
        assert!(scene.call(async || ours.is_set().await).await);
        let wait = async {
            scene.call(async || ours.wait().await).await;
            assert_eq!(scene.data("/a/b"), None);
        };
        let remove = async {
            scene.settle().await;
            scene.call(async || ours.remove().await).await;
        };
        zip(wait, remove).await;
    });
}

#[test]
fn a_double_barrier() {
    refuse_each_request(async |scene| {
        let new = |client| DoubleBarrier::new(client, "/a", 2).unwrap();
        let (ours, theirs) = (new(&scene.client), new(&scene.other));
        // A refused attempt may leave a node for a moment, which the next one would count.
        let enter = async |limit| match scene.unless_refused(ours.enter_timeout(limit).await) {
            Some(entered) => entered,
            None => {
                scene.settle().await;
                ours.enter_timeout(limit).await.unwrap()
            }
        };
        assert!(enter(SECOND).await.is_none());

        // Each member in turn is the first to come, and the last to leave.
        for (our_delay, their_delay) in [(0, 20_000), (20_000, 0)] {
            let our_part = async {
                scene.sleep(our_delay).await;
                let Some(inside) = enter(SECOND * 60).await else { return };
                scene.sleep(their_delay).await;
                scene.unless_refused(inside.leave().await);
            };
            let their_part = async {
                scene.sleep(their_delay).await;
                let inside = theirs.enter().await.unwrap();
                scene.sleep(our_delay).await;
                inside.leave().await.unwrap();
            };
            zip(our_part, their_part).await;
            scene.settle().await;
        }
    });
}
