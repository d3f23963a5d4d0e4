//! Recipes while the server keeps refusing requests, because of ACLs, throttling, quotas or
//! read-only mode.
//!
//! Recipes report the refusal and back off. Calls that need no write succeed, and waiters resume
//! once the server accepts writes again.
//!
//! Upper bounds on request counts check that retries back off; their exact values do not matter.

use std::{convert::identity, mem};

use crate::{
    every_recipe::{coordination::wait_for_term, data::settings},
    prelude::*,
};

const MINUTE_MS: u64 = 60_000;
/// The longest back-off between two checks of a lock holder's node.
const MAX_HOLDER_BACKOFF_MS: u64 = 5_000;
/// The longest back-off between two attempts to delete a node. It is longer if the client has many
/// nodes to delete.
const MAX_DELETE_BACKOFF_MS: u64 = 10_000;

impl TestEnv {
    /// Sets a hard limit for the number of nodes at and below `/a`. Creates `/a`, so a limit of 1
    /// refuses every create below it.
    async fn set_quota(&self, nodes: usize) {
        let other = &self.other_client;
        // ZooKeeper's own format, including the odd `=;`. A limit of -1 means none.
        let limits = format!("count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit={nodes}");
        ensure_path(other, "/a", None).await.unwrap();
        delete_recursive(other, "/zookeeper/quota/a").await.unwrap();
        other.create("/zookeeper/quota/a/zookeeper_limits", &limits).parents().await.unwrap();
        other.create("/zookeeper/quota/a/zookeeper_stats", b"").await.unwrap();
    }

    /// Grants all clients every permission on a node except `perms`.
    async fn forbid(&self, path: &str, perms: Perms) {
        self.other_client.set_acl(path, &[Acl::new(Perms(Perms::ALL.0 & !perms.0), "world", "anyone")]).await.unwrap();
    }

    async fn allow_everything(&self, path: &str) {
        self.forbid(path, Perms(0)).await;
    }

    /// Lets `millis` pass. Returns how many requests `env.client` sent meanwhile, without pings.
    async fn requests_in(&self, millis: u64) -> usize {
        let before = self.requests().len();
        self.sleep_ms(millis).await;
        self.requests().len() - before
    }
}

/// Like `run`, but leaves `env.client` unconnected, because a read-only server cannot resume a
/// session. The test calls `lose_quorum`, which makes the server read-only and connects the client.
fn run_without_session<F: Future<Output = ()>>(script: impl FnOnce(TestEnv) -> F) {
    run_unconnected(Version::default(), identity, script);
}

async fn put_and_take(queue: &WorkQueue) -> Delivery {
    assert_eq!(queue.put(b"item").await, Ok(Put::Done));
    queue.take().await.unwrap()
}

#[test]
fn a_dropped_guard_whose_delete_is_throttled_releases_the_lock() {
    run(async |env| {
        let held = Lock::new(&env.client, "/a").unwrap().acquire().await.unwrap();
        let mut is_first = true;
        env.set_fault_filter(move |_, request| {
            (request.op == OpCode::Delete && mem::take(&mut is_first)).then_some(Fault::Refuse(ErrorCode::ThrottledOp))
        });

        drop(held);

        let next = Lock::new(&env.other_client, "/a").unwrap().acquire_timeout(Duration::from_millis(100)).await;
        assert!(next.unwrap().is_some());
        assert_eq!(env.faults().len(), 1);
    });
}

/// A holder reads its own node to set a watch on it. Until that succeeds, it would not notice a
/// deletion, so it reports the lock as *in doubt*.
#[test]
fn a_holder_is_in_doubt_while_the_server_throttles_its_reads() {
    run(async |env| {
        env.refuse_all(&[OpCode::GetData], ErrorCode::ThrottledOp);
        let held = Lock::new(&env.client, "/a").unwrap().acquire().await.unwrap();
        env.sleep_ms(50).await;
        assert!(matches!(held.status(), LockStatus::InDoubt { .. }));
        assert!(env.requests_in(10 * MINUTE_MS).await < 250);
        assert!(matches!(held.status(), LockStatus::InDoubt { .. }));

        env.clear_fault_filter();
        env.sleep_ms(MAX_HOLDER_BACKOFF_MS).await;

        assert_eq!(held.status(), LockStatus::Held);
    });
}

#[test]
fn a_leader_stops_leading_when_its_reads_stay_throttled() {
    run(async |env| {
        let latch = LeaderLatch::new(&env.client, "/a").unwrap().on_suspend(OnSuspend::UntilPresumedLost);
        let candidate = latch.campaign();
        let first = wait_for_term(&candidate).await;
        env.refuse_all(&[OpCode::GetData], ErrorCode::ThrottledOp);
        // Makes the leader reread its node: `revoke` writes to the node, which fires the leader's
        // watch. `revoke` only asks a leader to step down, and does not end the term.
        revoke(&env.other_client, first.path()).await.unwrap();
        // The session timeout is 60 s. The first check is well within it, the second beyond it.
        env.sleep_ms(10_000).await;
        assert!(candidate.is_leading());
        env.sleep_ms(MINUTE_MS).await;
        assert!(!candidate.is_leading());

        env.clear_fault_filter();

        // The node was never deleted, so the same term continues.
        assert_eq!(wait_for_term(&candidate).await, first);
    });
}

#[test]
fn a_holder_without_read_permission_keeps_the_lock_and_notices_a_deletion() {
    run(async |env| {
        env.other_client.create("/a", b"").await.unwrap();
        let unreadable = [Acl::new(Perms::WRITE, "world", "anyone")];
        let held = Lock::new(&env.client, "/a").unwrap().acl(&unreadable).acquire().await.unwrap();
        env.sleep_ms(MINUTE_MS).await;
        assert_eq!(held.status(), LockStatus::Held);

        env.other_client.delete(held.path()).await.unwrap();
        // Without read permission the holder gets no watch event. Instead, it polls the list of its
        // session's ephemeral nodes, which needs no permission.
        env.sleep_ms(MAX_HOLDER_BACKOFF_MS + 1).await;

        assert_eq!(held.status(), LockStatus::Lost(Loss::Removed));
    });
}

/// After a refused delete, a recipe returns the error, and the client keeps retrying in the
/// background. `undeleted_nodes` counts each such node once, however many retries fail.
#[test]
fn nodes_that_may_not_be_deleted_show_in_the_metrics_until_they_are_gone() {
    run(async |env| {
        let held = Lock::new(&env.client, "/a").unwrap().acquire().await.unwrap();
        let kept = KeptNode::new(&env.client, "/a/kept").unwrap().keep();
        kept.established().await.unwrap();
        // With the claims below `/a`, one ACL protects the nodes of all three recipes.
        let queue = WorkQueue::new(&env.client, "/queue").unwrap().claims_below("/a").unwrap();
        _ = queue.put(b"item").await.unwrap();
        let delivery = queue.take().await.unwrap();
        env.forbid("/a", Perms::DELETE).await;

        let results = [held.release().await, kept.remove().await, delivery.nack().await];

        assert_eq!(results, [const { Err(Error::Server(ErrorCode::NoAuth)) }; 3]);
        assert_eq!(env.client.metrics().undeleted_nodes, 3);
        env.sleep_ms(10 * MINUTE_MS).await;
        assert_eq!(env.client.metrics().undeleted_nodes, 3);
        assert_eq!(env.ephemerals().len(), 3);
        env.allow_everything("/a").await;
        env.sleep_ms(MAX_DELETE_BACKOFF_MS + 1).await;
        assert_eq!(env.client.metrics().undeleted_nodes, 0);
        assert_eq!(env.ephemerals().len(), 0);
    });
}

/// An ack is a transaction that checks the worker's claim node, and deletes the item and the claim.
/// Losing its reply must not hide that the server has refused it.
#[test]
fn an_ack_whose_reply_is_lost_reports_an_unreadable_claim() {
    run(async |env| {
        let queue = WorkQueue::new(&env.client, "/a").unwrap();
        let delivery = put_and_take(&queue).await;
        env.forbid(delivery.claim(), Perms::READ).await;
        env.set_fault_filter(|_, request| (request.op == OpCode::Multi).then_some(Fault::Disconnect(Lost::Reply)));

        // The ack's check of the claim needs read permission, so the item stays in the queue.
        assert_eq!(delivery.ack().await, Err(Error::Server(ErrorCode::NoAuth)));
        assert_eq!(queue.len().await, Ok(1));
    });
}

#[test]
fn an_ack_of_a_deleted_item_reports_an_unreadable_claim() {
    run(async |env| {
        let delivery = put_and_take(&WorkQueue::new(&env.client, "/a").unwrap().layout(WorkLayout::Kazoo)).await;
        env.forbid(delivery.claim(), Perms::READ).await;
        env.other_client.delete(delivery.item().path()).await.unwrap();

        // The ack checks the claim first, so it fails before it can find that the item is gone.
        assert_eq!(delivery.ack().await, Err(Error::Server(ErrorCode::NoAuth)));
    });
}

/// An ack expects the version that the item had at delivery. A mismatch means that another worker
/// has claimed the item, or that a new item has taken its name. Only reading the item can tell
/// which, so the ack reports the refused read.
#[test]
fn an_ack_does_not_guess_why_an_unreadable_item_has_another_version() {
    run(async |env| {
        // `divert_after` counts deliveries by writing to the item, which raises its version. The
        // replacement below therefore has another version than the ack expects.
        let queue = WorkQueue::new(&env.client, "/a").unwrap().layout(WorkLayout::Kazoo).divert_after(3);
        let delivery = put_and_take(&queue).await;
        env.other_client.delete(delivery.item().path()).await.unwrap();
        env.other_client.create(delivery.item().path(), b"another").await.unwrap();
        env.forbid(delivery.item().path(), Perms::READ).await;

        assert_eq!(delivery.ack().await, Err(Error::Server(ErrorCode::NoAuth)));
    });
}

#[test]
fn a_client_with_many_undeleted_nodes_retries_twenty_a_second_at_most() {
    run(async |env| {
        let mut guards = Vec::new();
        for number in 0..300 {
            guards.push(Lock::new(&env.client, &format!("/{number}")).unwrap().acquire().await.unwrap());
        }
        env.refuse_all(&[OpCode::Delete], ErrorCode::NotReadOnly);
        drop(guards);
        env.sleep_ms(MINUTE_MS).await;

        assert_eq!(env.client.metrics().undeleted_nodes, 300);
        assert!(env.requests_in(MINUTE_MS).await <= 20 * 60);
    });
}

/// The lock's node is ephemeral, so the server deletes it with the session.
#[test]
fn an_undeleted_node_does_not_delay_the_end_of_its_client() {
    run(async |env| {
        let held = Lock::new(&env.client, "/a").unwrap().acquire().await.unwrap();
        env.forbid("/a", Perms::DELETE).await;
        drop(held);
        env.sleep_ms(MINUTE_MS).await;

        assert!(env.other_client.timeout(Duration::from_millis(1), env.client.close()).await.is_ok());
        assert_eq!(env.client.metrics().undeleted_nodes, 0);
        assert_eq!(env.ephemerals().len(), 0);
    });
}

#[test]
fn an_unreadable_kept_node_reports_no_auth_and_backs_off() {
    run(async |env| {
        let unreadable = [Acl::new(Perms::ADMIN, "world", "anyone")];
        let kept = KeptNode::new(&env.client, "/node").unwrap().acl(&unreadable).keep();
        assert!(env.requests_in(MINUTE_MS).await < 25);
        assert_eq!(kept.state(), KeptState::Failed(Error::Server(ErrorCode::NoAuth)));

        env.allow_everything("/node").await;
        env.wait_for_retries().await;

        assert!(kept.presence().is_some());
    });
}

/// The client renews the TTL by writing to a child of the node, so it needs no write permission on
/// the node itself. An unchanged `created` shows that the node was not recreated after an expiry.
#[test]
fn a_node_with_a_ttl_stays_while_its_new_data_is_refused() {
    run(async |env| {
        let kept = KeptNode::new(&env.client, "/node").unwrap().ttl(Duration::from_secs(4)).keep();
        let created = kept.established().await.unwrap().created;
        env.forbid("/node", Perms::WRITE).await;

        kept.set_data("news");
        env.sleep_ms(MINUTE_MS).await;

        assert_eq!(kept.state(), KeptState::Failed(Error::Server(ErrorCode::NoAuth)));
        env.allow_everything("/node").await;
        env.wait_for_retries().await;
        assert_eq!(kept.established().await.unwrap().created, created);
        assert_eq!(env.data("/node").unwrap(), "news");
    });
}

#[test]
fn throttled_calls_back_off_and_keep_their_time_limits() {
    run(async |env| {
        env.refuse_all(&[OpCode::Create2, OpCode::Multi], ErrorCode::ThrottledOp);
        let limit = Duration::from_secs(30);

        let held = Lock::new(&env.client, "/a").unwrap().acquire_timeout(limit).await;
        assert!(held.unwrap().is_none());
        assert!(env.requests().len() < 75);
        let number = AtomicNumber::new(&env.client, "/b").unwrap().retry(RetryPolicy::never().deadline(limit));
        assert_eq!(number.add(1).await, Ok(Outcome::NotApplied(Reason::GaveUp)));
    });
}

async fn assert_calls_without_writes_succeed(env: TestEnv, refuse_writes: impl AsyncFnOnce(&TestEnv)) {
    let client = &env.client;
    let other = &env.other_client;
    let lease = |client, holder| TimeLease::new(client, "/a/lease", holder, || SystemTime::UNIX_EPOCH).unwrap();
    ensure_path(other, "/a/barrier", None).await.unwrap();
    other.create("/a/value", b"first").await.unwrap();
    _ = AtomicNumber::new(other, "/a/number").unwrap().set(7).await.unwrap();
    _ = lease(other, "them").try_obtain(SECOND).await.unwrap();
    _ = ConfigReleases::new(other, "/a/config", RawSettings).unwrap().publish(&settings("first")).await.unwrap();
    let _held = Lock::new(other, "/a/lock").unwrap().acquire().await.unwrap();
    let _lease = Semaphore::new(other, "/a/semaphore", 1).unwrap().acquire().await.unwrap();
    refuse_writes(&env).await;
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
    // `Leased::Held` means that another holder has the lease.
    assert!(matches!(lease(client, "us").try_obtain(SECOND).await, Ok(Leased::Held { .. })));
    assert_eq!(lease(client, "us").give_up().await, Ok(false));

    // Takes from empty queues. With `in_turn`, consumers would normally line up behind a lock.
    let queue = Queue::new(client, "/a/queue").unwrap();
    assert!(queue.take_timeout(SECOND).await.unwrap().is_none());
    assert!(queue.in_turn().take_timeout(SECOND).await.unwrap().is_none());
    assert!(WorkQueue::new(client, "/a/work").unwrap().take_timeout(SECOND).await.unwrap().is_none());

    // Keeping a node that already exists, and leaving a group that could not be joined.
    let kept = KeptNode::new(client, "/a/value").unwrap().mode(KeptMode::Persistent).data("first").keep();
    assert!(kept.established().await.is_ok());
    let member = Group::new(client, "/a/group").unwrap().join("us", b"").unwrap();
    env.wait_for_retries().await;
    assert_eq!(member.leave().await, Ok(()));
    assert_eq!(client.metrics().undeleted_nodes, 0);
}

#[test]
fn calls_that_need_no_write_succeed_on_a_read_only_server() {
    run_without_session(|env| assert_calls_without_writes_succeed(env, TestEnv::lose_quorum));
}

#[test]
fn calls_that_need_no_write_succeed_at_a_hard_quota() {
    run(|env| assert_calls_without_writes_succeed(env, async |env| env.set_quota(1).await));
}

#[test]
fn setting_an_existing_barrier_needs_no_create_permission() {
    run(async |env| {
        ensure_path(&env.other_client, "/a/barrier", None).await.unwrap();
        env.forbid("/a", Perms::CREATE).await;

        assert_eq!(Barrier::new(&env.client, "/a/barrier").unwrap().set().await, Ok(()));
    });
}

/// The barrier's node `/a` is missing, which normally ends the wait at once. But a read-only server
/// is cut off from the ensemble, where the barrier may have been set since.
#[test]
fn a_barrier_waiter_does_not_trust_a_read_only_server() {
    run_without_session(async |env| {
        env.lose_quorum().await;
        let barrier = Barrier::new(&env.client, "/a").unwrap();
        let mut wait = Box::pin(barrier.wait());
        assert!(env.other_client.timeout(SECOND * 10, &mut wait).await.is_err());
        assert_eq!(env.requests().len(), 2, "one sync and one read");

        env.regain_quorum();

        assert_eq!(wait.await, Ok(()));
    });
}

async fn assert_waiters_resume(env: TestEnv, admit_writes: impl AsyncFnOnce(&TestEnv)) {
    let candidate = LeaderLatch::new(&env.client, "/a/election").unwrap().campaign();
    let kept = KeptNode::new(&env.client, "/a/kept").unwrap().keep();
    let queue = Queue::new(&env.client, "/a/queue").unwrap();
    let put_later = async {
        env.wait_for_retries().await;
        assert!(!candidate.is_leading() && kept.presence().is_none());
        admit_writes(&env).await;
        assert_eq!(Queue::new(&env.other_client, "/a/queue").unwrap().put(b"item").await, Ok(Put::Done));
    };

    let (taken, ()) = zip(queue.take(), put_later).await;

    assert!(taken.is_ok());
    wait_for_term(&candidate).await;
    env.wait_for_retries().await;
    assert!(kept.presence().is_some());
}

#[test]
fn waiters_resume_when_the_server_has_a_quorum_again() {
    run_without_session(async |env| {
        env.lose_quorum().await;
        assert_waiters_resume(env, async |env| env.regain_quorum()).await;
    });
}

#[test]
fn waiters_resume_when_the_quota_is_raised() {
    run(async |env| {
        env.set_quota(1).await;
        assert_waiters_resume(env, async |env| env.set_quota(100).await).await;
    });
}

#[test]
fn an_in_turn_consumer_can_take_although_the_quota_is_full() {
    run(async |env| {
        let queue = Queue::new(&env.client, "/a/queue").unwrap().in_turn();
        assert_eq!(queue.put(b"item").await, Ok(Put::Done));
        // `/a`, the queue and its item fill the quota, so the consumer cannot create the lock node
        // with which consumers take turns. That lock only saves wake-ups, so the take skips it.
        env.set_quota(3).await;

        assert!(queue.take().await.is_ok());
    });
}

#[test]
fn a_release_that_exceeds_the_quota_leaves_room_for_a_smaller_one() {
    run(async |env| {
        env.set_quota(10).await;
        // A release has a node for each setting, so 20 settings exceed the quota of 10. `batch(1)`
        // writes them one at a time, because a single transaction would pass: servers check only
        // the usage before each transaction.
        let releases = ConfigReleases::new(&env.client, "/a", RawSettings).unwrap().batch(1);
        let large: Settings = (0..20).map(|key| (key.to_string(), "value".into())).collect();
        assert_eq!(releases.publish(&large).await.unwrap_err().code(), Some(ErrorCode::QuotaExceeded));
        // The client deletes the incomplete release in the background.
        env.sleep_ms(100).await;

        assert!(releases.publish(&settings("small")).await.unwrap().applied().is_some());
    });
}

#[test]
fn an_abandoned_draft_that_fills_the_quota_is_pruned() {
    run(async |env| {
        let releases = ConfigReleases::new(&env.client, "/a", RawSettings).unwrap();
        let name = releases.publish(&settings("first")).await.unwrap().applied().unwrap();
        env.wait_for_retries().await;
        // A draft is an incomplete release, here with an arbitrary number and id as its name. A
        // live publisher would also have an ephemeral marker node, so this draft is abandoned.
        env.other_client.create(&format!("/a/releases/0000000009-{:032}", 0), b"writing").await.unwrap();
        env.set_quota(1).await;

        assert_eq!(releases.prune().await, Ok(1));
        assert_eq!(env.children("/a/releases"), [name]);
    });
}

/// ClickHouse Keeper keeps the old session alive, so the lost delete can still remove the item.
#[test]
fn a_take_is_unknown_if_its_lost_delete_is_refused_in_a_new_session() {
    run_unconnected(Version::Keeper26, identity, async |env| {
        env.connect().await;
        let queue = Queue::new(&env.client, "/q").unwrap();
        assert_eq!(queue.put(b"item").await, Ok(Put::Done));
        let mut faults = [Fault::Disconnect(Lost::Request), Fault::Refuse(ErrorCode::NoAuth)].into_iter();
        env.set_fault_filter(move |_, request| if request.op == OpCode::Delete { faults.next() } else { None });

        let taken = queue.take().await;

        assert!(matches!(taken, Ok(Taken::Unknown(_))), "{taken:?}");
        assert_eq!(env.faults().len(), 2);
    });
}

#[test]
fn a_refused_ttl_create_names_the_server_setting() {
    run(async |env| {
        env.refuse_all(&[OpCode::CreateTtl], ErrorCode::Unimplemented);

        let error = env.client.create("/a", b"").ttl(SECOND).await.unwrap_err();

        assert_eq!(error, Error::Server(ErrorCode::Unimplemented));
        assert!(error.to_string().contains("`extendedTypesEnabled`"), "{error}");
    });
}

#[test]
fn a_worker_backs_off_after_a_throttled_claim_whatever_the_rest_of_its_batch_gets() {
    for second in [ErrorCode::ThrottledOp, ErrorCode::QuotaExceeded] {
        run(async |env| {
            let queue = WorkQueue::new(&env.client, "/q").unwrap();
            assert_eq!(queue.put_all(&[b"1", b"2", b"3"]).await, Ok(Put::Done));
            // The worker loses the first item, so it claims the other two in one batch.
            let lost_race = Fault::RefuseEntry(1, ErrorCode::NodeExists);
            let mut faults = [lost_race, Fault::Refuse(ErrorCode::ThrottledOp), Fault::Refuse(second)].into_iter();
            env.set_fault_filter(move |_, request| if request.op == OpCode::Multi { faults.next() } else { None });

            let took = timed(&env, async { queue.take().await.unwrap() }).await;

            assert_eq!(env.faults().len(), 3);
            assert!(!took.is_zero(), "no back-off before {second:?}");
        });
    }
}
