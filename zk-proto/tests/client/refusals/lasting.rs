//! Refusals that go on for a while: what the client says meanwhile, and what it costs the server.

use std::time::Duration;

use zk_proto::{
    acl::Perms,
    client::Error,
    code::{ErrorCode, OpCode},
    recipes::{
        AtomicNumber, Delivery, KeptNode, KeptState, LeaderLatch, Lock, LockStatus, Loss, OnSuspend, Outcome, Put,
        Reason, RetryPolicy, WorkLayout, WorkQueue, revoke,
    },
    record::Acl,
};

use super::{
    holders::term,
    world::{Fault, Scene, run},
};

const MINUTE: u64 = 60_000;

impl Scene {
    fn throttle_once(&self, op: OpCode) {
        let mut is_due = true;
        self.set_filter(move |_, request| {
            (request.op == op && std::mem::take(&mut is_due)).then_some(Fault::Refuse(ErrorCode::ThrottledOp))
        });
    }

    /// Lets all clients do anything but this with a node.
    pub(super) async fn forbid(&self, path: &str, perms: Perms) {
        self.other.set_acl(path, &[Acl::new(Perms(Perms::ALL.0 & !perms.0), "world", "anyone")]).await.unwrap();
    }

    /// Returns how many requests the first client makes in this time.
    async fn requests_in(&self, millis: u64) -> usize {
        let before = self.requests().len();
        self.sleep(millis).await;
        self.requests().len() - before
    }
}

/// Puts an item, and takes it.
async fn deliver(queue: &WorkQueue) -> Delivery {
    assert_eq!(queue.put(b"item").await, Ok(Put::Done));
    queue.take().await.unwrap()
}

#[test]
fn a_leader_whose_first_read_is_throttled_learns_that_its_node_is_deleted() {
    run(async |scene| {
        scene.throttle_once(OpCode::GetData);
        let first = LeaderLatch::new(&scene.client, "/a").unwrap().campaign();
        let term = first.gained().await.unwrap();
        let second = LeaderLatch::new(&scene.other, "/a").unwrap().campaign();

        scene.evict(term.path()).await;

        assert_eq!(scene.faults().len(), 1);
        assert_eq!((first.is_leading(), second.is_leading()), (false, true));
    });
}

#[test]
fn a_dropped_guard_whose_delete_is_throttled_releases_the_lock() {
    run(async |scene| {
        let held = Lock::new(&scene.client, "/a").unwrap().acquire().await.unwrap();
        scene.throttle_once(OpCode::Delete);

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
        scene.sleep(50).await;
        assert!(matches!(held.status(), LockStatus::InDoubt { .. }));
        assert!(scene.requests_in(10 * MINUTE).await < 250);
        assert!(matches!(held.status(), LockStatus::InDoubt { .. }));

        scene.stop_refusing();
        scene.sleep(5_000).await;

        assert_eq!(held.status(), LockStatus::Held);
    });
}

#[test]
fn a_leader_that_leads_in_doubt_stops_when_its_reads_stay_throttled() {
    run(async |scene| {
        let latch = LeaderLatch::new(&scene.client, "/a").unwrap().on_suspend(OnSuspend::UntilPresumedLost);
        let candidate = latch.campaign();
        let first = term(&candidate).await;
        scene.refuse_all(&[OpCode::GetData], ErrorCode::ThrottledOp);
        revoke(&scene.other, first.path()).await.unwrap();
        scene.sleep(10_000).await;
        assert!(candidate.is_leading());
        scene.sleep(MINUTE).await;
        assert!(!candidate.is_leading());

        scene.stop_refusing();

        assert_eq!(term(&candidate).await, first);
    });
}

#[test]
fn a_holder_that_may_not_read_its_node_holds_the_lock_and_learns_of_its_loss() {
    run(async |scene| {
        scene.other.create("/a", b"").await.unwrap();
        let unreadable = [Acl::new(Perms::WRITE, "world", "anyone")];
        let held = Lock::new(&scene.client, "/a").unwrap().acl(&unreadable).acquire().await.unwrap();
        scene.sleep(MINUTE).await;
        assert_eq!(held.status(), LockStatus::Held);

        scene.other.delete(held.path()).await.unwrap();
        scene.sleep(5_001).await;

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
        scene.sleep(10 * MINUTE).await;
        assert_eq!((scene.client.metrics().undeleted_nodes, scene.ephemerals().len()), (3, 3));
        scene.forbid("/a", Perms(0)).await;
        scene.sleep(10_001).await;
        assert_eq!((scene.client.metrics().undeleted_nodes, scene.ephemerals().len()), (0, 0));
    });
}

#[test]
fn an_ack_whose_reply_is_lost_does_not_take_a_hidden_claim_for_a_lost_one() {
    run(async |scene| {
        let queue = WorkQueue::new(&scene.client, "/a").unwrap();
        let delivery = deliver(&queue).await;
        scene.forbid(delivery.claim(), Perms::READ).await;
        scene.set_filter(|_, request| (request.op == OpCode::Multi).then_some(Fault::LoseReply));

        assert_eq!(delivery.ack().await, Err(Error::Server(ErrorCode::NoAuth)));
        assert_eq!(queue.len().await, Ok(1));
    });
}

#[test]
fn an_ack_of_a_deleted_item_does_not_take_a_hidden_claim_for_a_lost_one() {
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
        scene.sleep(MINUTE).await;

        assert_eq!(scene.client.metrics().undeleted_nodes, 300);
        assert!(scene.requests_in(MINUTE).await <= 20 * 60);
    });
}

#[test]
fn an_undeleted_node_does_not_delay_the_end_of_its_client() {
    run(async |scene| {
        let held = Lock::new(&scene.client, "/a").unwrap().acquire().await.unwrap();
        scene.forbid("/a", Perms::DELETE).await;
        drop(held);
        scene.sleep(MINUTE).await;

        assert!(scene.other.timeout(Duration::from_millis(1), scene.client.close()).await.is_ok());
        assert_eq!((scene.client.metrics().undeleted_nodes, scene.ephemerals().len()), (0, 0));
    });
}

#[test]
fn a_kept_node_that_may_not_be_read_says_so_and_backs_off() {
    run(async |scene| {
        let unreadable = [Acl::new(Perms::ADMIN, "world", "anyone")];
        let kept = KeptNode::new(&scene.client, "/node").unwrap().acl(&unreadable).keep();
        assert!(scene.requests_in(MINUTE).await < 25);
        assert_eq!(kept.state(), KeptState::Failed(Error::Server(ErrorCode::NoAuth)));

        scene.forbid("/node", Perms(0)).await;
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
        scene.sleep(MINUTE).await;

        assert_eq!(kept.state(), KeptState::Failed(Error::Server(ErrorCode::NoAuth)));
        scene.forbid("/node", Perms(0)).await;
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
