//! Read-only servers and hard quotas: a call that needs no write succeeds, and what waits goes on
//! once the server takes writes again.

use std::time::{Duration, SystemTime};

use smol::future::zip;
use zk_proto::{
    acl::Perms,
    code::ErrorCode,
    recipes::{
        AtomicNumber, Barrier, ConfigReleases, Group, KeptMode, KeptNode, LeaderLatch, Leased, Lock, Outcome, Put,
        Queue, RawSettings, Reason, RetryPolicy, Semaphore, Settings, SharedValue, TimeLease, Transaction, Utf8,
        WorkQueue, delete_recursive, ensure_path, transact,
    },
};

use super::{
    data::settings,
    holders::term,
    world::{Scene, run, run_unconnected},
};

const SECOND: Duration = Duration::from_secs(1);

impl Scene {
    /// Sets a hard limit for the number of nodes at and below `/a`.
    async fn set_quota(&self, nodes: usize) {
        let (other, limits) = (&self.other, format!("count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit={nodes}"));
        ensure_path(other, "/a", None).await.unwrap();
        delete_recursive(other, "/zookeeper/quota/a").await.unwrap();
        other.create("/zookeeper/quota/a/zookeeper_limits", &limits).parents().await.unwrap();
        other.create("/zookeeper/quota/a/zookeeper_stats", b"").await.unwrap();
    }
}

/// Makes every call that can do without a write, after `refuse_writes`.
async fn calls_without_writes(scene: Scene, refuse_writes: impl AsyncFnOnce(&Scene)) {
    let (client, other) = (&scene.client, &scene.other);
    let lease = |client, holder| TimeLease::new(client, "/a/lease", holder, || SystemTime::UNIX_EPOCH).unwrap();
    ensure_path(other, "/a/barrier", None).await.unwrap();
    other.create("/a/value", b"first").await.unwrap();
    _ = AtomicNumber::new(other, "/a/number").unwrap().set(7).await.unwrap();
    _ = lease(other, "them").try_obtain(SECOND).await.unwrap();
    _ = ConfigReleases::new(other, "/a/config", RawSettings).unwrap().publish(&settings("first")).await.unwrap();
    let _held = Lock::new(other, "/a/lock").unwrap().acquire().await.unwrap();
    let _lease = Semaphore::new(other, "/a/semaphore", 1).unwrap().acquire().await.unwrap();
    refuse_writes(&scene).await;
    assert!(client.create("/a/new", b"").await.is_err());

    assert_eq!(ensure_path(client, "/a/barrier", None).await, Ok(()));
    assert_eq!(delete_recursive(client, "/a/missing").await, Ok(0));
    assert_eq!(Barrier::new(client, "/a/barrier").unwrap().is_set().await, Ok(true));
    assert_eq!(AtomicNumber::new(client, "/a/number").unwrap().get().await, Ok(7));
    let value = SharedValue::new(client, "/a/value", Utf8).unwrap();
    assert_eq!(value.set_if_missing(&"second".into()).await, Ok(Outcome::NotApplied(Reason::Declined)));
    let read = async |nodes: &mut Transaction| Ok((nodes.read("/a/value").await?, nodes.read("/a/b/c").await?));
    assert_eq!(transact(client, RetryPolicy::never(), read).await, Ok(Outcome::Applied((Some("first".into()), None))));
    let releases = ConfigReleases::new(client, "/a/config", RawSettings).unwrap();
    assert_eq!((releases.list().await.unwrap().len(), releases.prune().await), (1, Ok(0)));

    assert!(Lock::new(client, "/a/lock").unwrap().try_acquire().await.unwrap().is_none());
    assert!(Semaphore::new(client, "/a/semaphore", 1).unwrap().try_acquire().await.unwrap().is_none());
    assert!(matches!(lease(client, "us").try_obtain(SECOND).await, Ok(Leased::Held { .. })));
    assert_eq!(lease(client, "us").give_up().await, Ok(false));

    let queue = Queue::new(client, "/a/queue").unwrap();
    assert!(queue.take_timeout(SECOND).await.unwrap().is_none());
    assert!(queue.in_turn().take_timeout(SECOND).await.unwrap().is_none());
    assert!(WorkQueue::new(client, "/a/work").unwrap().take_timeout(SECOND).await.unwrap().is_none());

    let kept = KeptNode::new(client, "/a/value").unwrap().mode(KeptMode::Persistent).data("first").keep();
    assert!(kept.established().await.is_ok());
    let member = Group::new(client, "/a/group").unwrap().join("us", b"").unwrap();
    scene.settle().await;
    assert_eq!(member.leave().await, Ok(()));
    assert_eq!(client.metrics().undeleted_nodes, 0);
}

#[test]
fn calls_that_need_no_write_succeed_on_a_read_only_server() {
    run_unconnected(None, |scene| calls_without_writes(scene, Scene::lose_quorum));
}

#[test]
fn calls_that_need_no_write_succeed_at_a_hard_quota() {
    run(|scene| calls_without_writes(scene, async |scene| scene.set_quota(1).await));
}

#[test]
fn a_barrier_that_is_set_can_be_set_without_the_right_to_create_it() {
    run(async |scene| {
        ensure_path(&scene.other, "/a/barrier", None).await.unwrap();
        scene.forbid("/a", Perms::CREATE).await;

        assert_eq!(Barrier::new(&scene.client, "/a/barrier").unwrap().set().await, Ok(()));
    });
}

#[test]
fn a_barrier_lets_no_waiter_pass_on_the_word_of_a_read_only_server() {
    run_unconnected(None, async |scene| {
        scene.lose_quorum().await;
        let barrier = Barrier::new(&scene.client, "/a").unwrap();
        let mut wait = Box::pin(barrier.wait());
        assert!(scene.other.timeout(SECOND * 10, &mut wait).await.is_err());
        assert_eq!(scene.requests().len(), 2, "one sync and one read");

        scene.regain_quorum();

        assert_eq!(wait.await, Ok(()));
    });
}

/// Starts what works in the background or waits, and checks that it goes on after `admit_writes`.
async fn waiters_go_on(scene: Scene, admit_writes: impl AsyncFnOnce(&Scene)) {
    let candidate = LeaderLatch::new(&scene.client, "/a/election").unwrap().campaign();
    let kept = KeptNode::new(&scene.client, "/a/kept").unwrap().keep();
    let queue = Queue::new(&scene.client, "/a/queue").unwrap();
    let put_later = async {
        scene.settle().await;
        assert!(!candidate.is_leading() && kept.presence().is_none());
        admit_writes(&scene).await;
        assert_eq!(Queue::new(&scene.other, "/a/queue").unwrap().put(b"item").await, Ok(Put::Done));
    };

    let (taken, ()) = zip(queue.take(), put_later).await;

    assert!(taken.is_ok());
    term(&candidate).await;
    scene.settle().await;
    assert!(kept.presence().is_some());
}

#[test]
fn waiters_go_on_when_the_server_has_a_quorum_again() {
    run_unconnected(None, async |scene| {
        scene.lose_quorum().await;
        waiters_go_on(scene, async |scene| scene.regain_quorum()).await;
    });
}

#[test]
fn waiters_go_on_when_the_quota_is_raised() {
    run(async |scene| {
        scene.set_quota(1).await;
        waiters_go_on(scene, async |scene| scene.set_quota(100).await).await;
    });
}

#[test]
fn consumers_that_take_in_turn_empty_a_queue_that_fills_the_quota() {
    run(async |scene| {
        let queue = Queue::new(&scene.client, "/a/queue").unwrap().in_turn();
        assert_eq!(queue.put(b"item").await, Ok(Put::Done));
        scene.set_quota(3).await;

        assert!(queue.take().await.is_ok());
    });
}

#[test]
fn a_release_that_exceeds_the_quota_leaves_room_for_a_smaller_one() {
    run(async |scene| {
        scene.set_quota(10).await;
        let releases = ConfigReleases::new(&scene.client, "/a", RawSettings).unwrap().batch(1);
        let large: Settings = (0..20).map(|key| (key.to_string(), "value".into())).collect();
        assert_eq!(releases.publish(&large).await.unwrap_err().code(), Some(ErrorCode::QuotaExceeded));
        scene.sleep(100).await;

        assert!(releases.publish(&settings("small")).await.unwrap().applied().is_some());
    });
}

#[test]
fn an_abandoned_draft_that_fills_the_quota_is_pruned() {
    run(async |scene| {
        let releases = ConfigReleases::new(&scene.client, "/a", RawSettings).unwrap();
        let name = releases.publish(&settings("first")).await.unwrap().applied().unwrap();
        scene.settle().await;
        scene.other.create(&format!("/a/releases/0000000009-{:032}", 0), b"writing").await.unwrap();
        scene.set_quota(1).await;

        assert_eq!(releases.prune().await, Ok(1));
        assert_eq!(scene.children("/a/releases"), [name]);
    });
}
