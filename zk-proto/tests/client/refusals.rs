//! Recipes while the server keeps refusing requests, because of ACLs, throttling, quotas or
//! read-only mode.
//!
//! Recipes report the refusal and back off. Calls that need no write succeed, and waiters resume
//! once the server accepts writes again.
//!
//! Each test runs in a [`Scene`]: clients and an in-memory server, in virtual time.
//!
//! `scene.client` is under test, and `scene.other` has a separate session without injected faults.
//! `settle` waits 12 s for retries. `run_unconnected` starts a test before `scene.client` has
//! connected. Upper bounds on request counts check that retries back off.

use std::{convert::identity, mem};

use crate::{
    every_recipe::{coordination::wait_for_term, data::settings},
    prelude::*,
};

const MINUTE_MS: u64 = 60_000;

impl Scene {
    /// Sets a hard limit for the number of nodes at and below `/a`.
    async fn set_quota(&self, nodes: usize) {
        let other = &self.other;
        let limits = format!("count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit={nodes}");
        ensure_path(other, "/a", None).await.unwrap();
        delete_recursive(other, "/zookeeper/quota/a").await.unwrap();
        other.create("/zookeeper/quota/a/zookeeper_limits", &limits).parents().await.unwrap();
        other.create("/zookeeper/quota/a/zookeeper_stats", b"").await.unwrap();
    }

    /// Grants all clients every permission on a node except `perms`.
    async fn forbid(&self, path: &str, perms: Perms) {
        self.other.set_acl(path, &[Acl::new(Perms(Perms::ALL.0 & !perms.0), "world", "anyone")]).await.unwrap();
    }

    async fn allow_everything(&self, path: &str) {
        self.forbid(path, Perms(0)).await;
    }

    /// Returns how many requests `self.client` makes in this time.
    async fn requests_in(&self, millis: u64) -> usize {
        let before = self.requests().len();
        self.sleep_ms(millis).await;
        self.requests().len() - before
    }
}

/// Puts an item, and takes it.
async fn deliver(queue: &WorkQueue) -> Delivery {
    assert_eq!(queue.put(b"item").await, Ok(Put::Done));
    queue.take().await.unwrap()
}

#[test]
fn a_dropped_guard_whose_delete_is_throttled_releases_the_lock() {
    run(async |scene| {
        let held = Lock::new(&scene.client, "/a").unwrap().acquire().await.unwrap();
        let mut is_first = true;
        scene.set_fault_filter(move |_, request| {
            (request.op == OpCode::Delete && mem::take(&mut is_first)).then_some(Fault::Refuse(ErrorCode::ThrottledOp))
        });

        drop(held);

        let next = Lock::new(&scene.other, "/a").unwrap().acquire_timeout(Duration::from_millis(100)).await;
        assert!(next.unwrap().is_some());
        assert_eq!(scene.faults().len(), 1);
    });
}

#[test]
fn a_holder_is_in_doubt_while_the_server_throttles_its_reads() {
    run(async |scene| {
        scene.refuse_all(&[OpCode::GetData], ErrorCode::ThrottledOp);
        let held = Lock::new(&scene.client, "/a").unwrap().acquire().await.unwrap();
        scene.sleep_ms(50).await;
        assert!(matches!(held.status(), LockStatus::InDoubt { .. }));
        assert!(scene.requests_in(10 * MINUTE_MS).await < 250);
        assert!(matches!(held.status(), LockStatus::InDoubt { .. }));

        scene.clear_fault_filter();
        scene.sleep_ms(5_000).await;

        assert_eq!(held.status(), LockStatus::Held);
    });
}

#[test]
fn a_leader_that_leads_in_doubt_stops_when_its_reads_stay_throttled() {
    run(async |scene| {
        // This leader keeps leading while it cannot confirm its node, until it presumes the node
        // lost.
        let latch = LeaderLatch::new(&scene.client, "/a").unwrap().on_suspend(OnSuspend::UntilPresumedLost);
        let candidate = latch.campaign();
        let first = wait_for_term(&candidate).await;
        scene.refuse_all(&[OpCode::GetData], ErrorCode::ThrottledOp);
        // This writes to the leader's node, which makes the leader read the node again.
        revoke(&scene.other, first.path()).await.unwrap();
        scene.sleep_ms(10_000).await;
        assert!(candidate.is_leading());
        scene.sleep_ms(MINUTE_MS).await;
        assert!(!candidate.is_leading());

        scene.clear_fault_filter();

        assert_eq!(wait_for_term(&candidate).await, first);
    });
}

#[test]
fn a_holder_that_may_not_read_its_node_holds_the_lock_and_learns_of_its_loss() {
    run(async |scene| {
        scene.other.create("/a", b"").await.unwrap();
        let unreadable = [Acl::new(Perms::WRITE, "world", "anyone")];
        let held = Lock::new(&scene.client, "/a").unwrap().acl(&unreadable).acquire().await.unwrap();
        scene.sleep_ms(MINUTE_MS).await;
        assert_eq!(held.status(), LockStatus::Held);

        scene.other.delete(held.path()).await.unwrap();
        // Without read permission the holder gets no watch event. It must notice within 5 s anyway.
        scene.sleep_ms(5_001).await;

        assert_eq!(held.status(), LockStatus::Lost(Loss::Removed));
    });
}

#[test]
fn nodes_that_may_not_be_deleted_show_in_the_metrics_until_they_are_gone() {
    run(async |scene| {
        let held = Lock::new(&scene.client, "/a").unwrap().acquire().await.unwrap();
        let kept = KeptNode::new(&scene.client, "/a/kept").unwrap().keep();
        kept.established().await.unwrap();
        let queue = WorkQueue::new(&scene.client, "/queue").unwrap().claims_below("/a").unwrap();
        _ = queue.put(b"item").await.unwrap();
        let delivery = queue.take().await.unwrap();
        scene.forbid("/a", Perms::DELETE).await;

        let results = [held.release().await, kept.remove().await, delivery.nack().await];

        assert_eq!(results, [const { Err(Error::Server(ErrorCode::NoAuth)) }; 3]);
        assert_eq!(scene.client.metrics().undeleted_nodes, 3);
        scene.sleep_ms(10 * MINUTE_MS).await;
        assert_eq!(scene.client.metrics().undeleted_nodes, 3);
        assert_eq!(scene.ephemerals().len(), 3);
        scene.allow_everything("/a").await;
        scene.sleep_ms(10_001).await;
        assert_eq!(scene.client.metrics().undeleted_nodes, 0);
        assert_eq!(scene.ephemerals().len(), 0);
    });
}

/// A *claim* is the ephemeral node with which a worker holds a queue item.
#[test]
fn an_ack_whose_reply_is_lost_reports_an_unreadable_claim() {
    run(async |scene| {
        let queue = WorkQueue::new(&scene.client, "/a").unwrap();
        let delivery = deliver(&queue).await;
        scene.forbid(delivery.claim(), Perms::READ).await;
        scene.set_fault_filter(|_, request| (request.op == OpCode::Multi).then_some(Fault::Lose(Lost::Reply)));

        assert_eq!(delivery.ack().await, Err(Error::Server(ErrorCode::NoAuth)));
        assert_eq!(queue.len().await, Ok(1));
    });
}

#[test]
fn an_ack_of_a_deleted_item_reports_an_unreadable_claim() {
    run(async |scene| {
        let delivery = deliver(&WorkQueue::new(&scene.client, "/a").unwrap().layout(WorkLayout::Kazoo)).await;
        scene.forbid(delivery.claim(), Perms::READ).await;
        scene.other.delete(delivery.item().path()).await.unwrap();

        assert_eq!(delivery.ack().await, Err(Error::Server(ErrorCode::NoAuth)));
    });
}

#[test]
fn an_ack_does_not_guess_why_a_hidden_item_has_another_version() {
    run(async |scene| {
        // `divert_after` counts deliveries by writing to the item, which raises its version. The
        // replacement below therefore has another version than the ack expects.
        let queue = WorkQueue::new(&scene.client, "/a").unwrap().layout(WorkLayout::Kazoo).divert_after(3);
        let delivery = deliver(&queue).await;
        scene.other.delete(delivery.item().path()).await.unwrap();
        scene.other.create(delivery.item().path(), b"another").await.unwrap();
        scene.forbid(delivery.item().path(), Perms::READ).await;

        assert_eq!(delivery.ack().await, Err(Error::Server(ErrorCode::NoAuth)));
    });
}

#[test]
fn a_client_with_many_undeleted_nodes_retries_twenty_a_second_at_most() {
    run(async |scene| {
        let mut guards = Vec::new();
        for number in 0..300 {
            guards.push(Lock::new(&scene.client, &format!("/{number}")).unwrap().acquire().await.unwrap());
        }
        scene.refuse_all(&[OpCode::Delete], ErrorCode::NotReadOnly);
        drop(guards);
        scene.sleep_ms(MINUTE_MS).await;

        assert_eq!(scene.client.metrics().undeleted_nodes, 300);
        assert!(scene.requests_in(MINUTE_MS).await <= 20 * 60);
    });
}

#[test]
fn an_undeleted_node_does_not_delay_the_end_of_its_client() {
    run(async |scene| {
        let held = Lock::new(&scene.client, "/a").unwrap().acquire().await.unwrap();
        scene.forbid("/a", Perms::DELETE).await;
        drop(held);
        scene.sleep_ms(MINUTE_MS).await;

        assert!(scene.other.timeout(Duration::from_millis(1), scene.client.close()).await.is_ok());
        assert_eq!(scene.client.metrics().undeleted_nodes, 0);
        assert_eq!(scene.ephemerals().len(), 0);
    });
}

#[test]
fn a_kept_node_that_may_not_be_read_says_so_and_backs_off() {
    run(async |scene| {
        let unreadable = [Acl::new(Perms::ADMIN, "world", "anyone")];
        let kept = KeptNode::new(&scene.client, "/node").unwrap().acl(&unreadable).keep();
        assert!(scene.requests_in(MINUTE_MS).await < 25);
        assert_eq!(kept.state(), KeptState::Failed(Error::Server(ErrorCode::NoAuth)));

        scene.allow_everything("/node").await;
        scene.settle().await;

        assert!(kept.presence().is_some());
    });
}

#[test]
fn a_node_with_a_ttl_stays_while_its_new_data_is_refused() {
    run(async |scene| {
        let kept = KeptNode::new(&scene.client, "/node").unwrap().ttl(Duration::from_secs(4)).keep();
        let created = kept.established().await.unwrap().created;
        scene.forbid("/node", Perms::WRITE).await;

        kept.set_data("news");
        scene.sleep_ms(MINUTE_MS).await;

        assert_eq!(kept.state(), KeptState::Failed(Error::Server(ErrorCode::NoAuth)));
        scene.allow_everything("/node").await;
        scene.settle().await;
        assert_eq!(kept.established().await.unwrap().created, created);
        assert_eq!(scene.data("/node").unwrap(), "news");
    });
}

#[test]
fn throttled_calls_back_off_and_keep_their_time_limits() {
    run(async |scene| {
        scene.refuse_all(&[OpCode::Create2, OpCode::Multi], ErrorCode::ThrottledOp);
        let limit = Duration::from_secs(30);

        let held = Lock::new(&scene.client, "/a").unwrap().acquire_timeout(limit).await;
        assert!(held.unwrap().is_none());
        assert!(scene.requests().len() < 75);
        let number = AtomicNumber::new(&scene.client, "/b").unwrap().retry(RetryPolicy::never().deadline(limit));
        assert_eq!(number.add(1).await, Ok(Outcome::NotApplied(Reason::GaveUp)));
    });
}

/// Creates some nodes, and calls `refuse_writes`. Then checks that each call which needs no write
/// still succeeds.
async fn calls_without_writes(scene: Scene, refuse_writes: impl AsyncFnOnce(&Scene)) {
    let client = &scene.client;
    let other = &scene.other;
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

    // Reads, and writes that have nothing to change.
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

    // Attempts to acquire what the other client holds.
    assert!(Lock::new(client, "/a/lock").unwrap().try_acquire().await.unwrap().is_none());
    assert!(Semaphore::new(client, "/a/semaphore", 1).unwrap().try_acquire().await.unwrap().is_none());
    assert!(matches!(lease(client, "us").try_obtain(SECOND).await, Ok(Leased::Held { .. })));
    assert_eq!(lease(client, "us").give_up().await, Ok(false));

    // Takes from empty queues.
    let queue = Queue::new(client, "/a/queue").unwrap();
    assert!(queue.take_timeout(SECOND).await.unwrap().is_none());
    assert!(queue.in_turn().take_timeout(SECOND).await.unwrap().is_none());
    assert!(WorkQueue::new(client, "/a/work").unwrap().take_timeout(SECOND).await.unwrap().is_none());

    // Keeping a node that already exists, and leaving a group that could not be joined.
    let kept = KeptNode::new(client, "/a/value").unwrap().mode(KeptMode::Persistent).data("first").keep();
    assert!(kept.established().await.is_ok());
    let member = Group::new(client, "/a/group").unwrap().join("us", b"").unwrap();
    scene.settle().await;
    assert_eq!(member.leave().await, Ok(()));
    assert_eq!(client.metrics().undeleted_nodes, 0);
}

#[test]
fn calls_that_need_no_write_succeed_on_a_read_only_server() {
    run_unconnected(Version::default(), identity, |scene| calls_without_writes(scene, Scene::lose_quorum));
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
fn a_barrier_waiter_does_not_trust_a_read_only_server() {
    run_unconnected(Version::default(), identity, async |scene| {
        scene.lose_quorum().await;
        let barrier = Barrier::new(&scene.client, "/a").unwrap();
        let mut wait = Box::pin(barrier.wait());
        assert!(scene.other.timeout(SECOND * 10, &mut wait).await.is_err());
        assert_eq!(scene.requests().len(), 2, "one sync and one read");

        scene.regain_quorum();

        assert_eq!(wait.await, Ok(()));
    });
}

/// Starts a candidate, a kept node and a consumer, and checks that they resume after
/// `admit_writes`.
async fn waiters_resume(scene: Scene, admit_writes: impl AsyncFnOnce(&Scene)) {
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
    wait_for_term(&candidate).await;
    scene.settle().await;
    assert!(kept.presence().is_some());
}

#[test]
fn waiters_resume_when_the_server_has_a_quorum_again() {
    run_unconnected(Version::default(), identity, async |scene| {
        scene.lose_quorum().await;
        waiters_resume(scene, async |scene| scene.regain_quorum()).await;
    });
}

#[test]
fn waiters_resume_when_the_quota_is_raised() {
    run(async |scene| {
        scene.set_quota(1).await;
        waiters_resume(scene, async |scene| scene.set_quota(100).await).await;
    });
}

#[test]
fn consumers_that_take_in_turn_empty_a_queue_that_fills_the_quota() {
    run(async |scene| {
        let queue = Queue::new(&scene.client, "/a/queue").unwrap().in_turn();
        assert_eq!(queue.put(b"item").await, Ok(Put::Done));
        // `/a`, the queue and its item fill the quota, so the consumer cannot create its lock node.
        scene.set_quota(3).await;

        assert!(queue.take().await.is_ok());
    });
}

#[test]
fn a_release_that_exceeds_the_quota_leaves_room_for_a_smaller_one() {
    run(async |scene| {
        scene.set_quota(10).await;
        // A *release* is one published version of a configuration. The large one needs too many
        // nodes.
        let releases = ConfigReleases::new(&scene.client, "/a", RawSettings).unwrap().batch(1);
        let large: Settings = (0..20).map(|key| (key.to_string(), "value".into())).collect();
        assert_eq!(releases.publish(&large).await.unwrap_err().code(), Some(ErrorCode::QuotaExceeded));
        scene.sleep_ms(100).await;

        assert!(releases.publish(&settings("small")).await.unwrap().applied().is_some());
    });
}

#[test]
fn an_abandoned_draft_that_fills_the_quota_is_pruned() {
    run(async |scene| {
        let releases = ConfigReleases::new(&scene.client, "/a", RawSettings).unwrap();
        let name = releases.publish(&settings("first")).await.unwrap().applied().unwrap();
        scene.settle().await;
        // A draft: a release whose publisher stopped while writing it.
        scene.other.create(&format!("/a/releases/0000000009-{:032}", 0), b"writing").await.unwrap();
        scene.set_quota(1).await;

        assert_eq!(releases.prune().await, Ok(1));
        assert_eq!(scene.children("/a/releases"), [name]);
    });
}
