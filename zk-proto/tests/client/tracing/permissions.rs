//! Log events and metrics of recipes that lose a permission, as after a change of credentials.

use super::{SESSION_MILLIS, record_recipes};
use crate::prelude::*;

const HOLDER_DENIED: &str =
    "WARN no permission to confirm own node, which blocks others; check its ACL and its parent's";
const ITEM_DENIED: &str = "WARN no permission for a queue item, which stays in the queue; change its ACL, or delete it";

/// Leaves only the permission to change the ACL back.
async fn deny(env: &TestEnv, path: &str) {
    env.other_client.set_acl(path, &[Acl::anyone(Perms::ADMIN)]).await.unwrap();
}

/// Denies access to a holder's node and to its parent `/app/a`, and makes the client reconnect.
async fn reconnect_without_access(env: &TestEnv, node: &str) {
    deny(env, node).await;
    deny(env, "/app/a").await;
    env.while_disconnected(env.sleep_ms(10)).await;
    env.sleep_ms(4 * SESSION_MILLIS).await;
}

#[test]
fn a_leader_without_permission_for_its_node_is_reported_until_it_leads_again() {
    record_recipes(async |env, recorder| {
        let candidate = LeaderLatch::new(&env.client, "/a").unwrap().campaign();
        let node = format!("/app{}", candidate.gained().await.unwrap().path());

        reconnect_without_access(&env, &node).await;

        assert!(!candidate.leadership().is_leading());
        assert_eq!(recorder.take_matching("own node"), [format!("{HOLDER_DENIED} path={node:?}")]);
        assert!(env.client.metrics().to_prometheus().contains("\nzk_denied_holders 1\n"));

        env.other_client.set_acl("/app/a", &Acl::open()).await.unwrap();
        env.wait_for_retries().await;

        assert!(candidate.leadership().is_leading());
        assert_eq!(recorder.take_matching("own node"), [format!("INFO own node confirmed again path={node:?}")]);
        assert_eq!(env.client.metrics().denied_holders, 0);
    });
}

#[test]
fn a_holder_without_permission_for_its_node_is_reported_until_it_drops_its_guard() {
    record_recipes(async |env, recorder| {
        let held = Lock::new(&env.client, "/a").unwrap().acquire().await.unwrap();
        let node = format!("/app{}", held.path());

        reconnect_without_access(&env, &node).await;

        assert_eq!(recorder.take_matching("own node"), [format!("{HOLDER_DENIED} path={node:?}")]);
        assert_eq!(env.client.metrics().denied_holders, 1);

        drop(held);
        env.wait_for_retries().await;

        // The node still blocks others, which the other gauge now shows.
        let metrics = env.client.metrics();
        assert_eq!((metrics.denied_holders, metrics.undeleted_nodes), (0, 1));
    });
}

#[test]
fn a_holder_that_can_confirm_its_unreadable_node_is_not_reported() {
    record_recipes(async |env, recorder| {
        let held = Lock::new(&env.client, "/a").unwrap().acquire().await.unwrap();

        deny(&env, &format!("/app{}", held.path())).await;
        env.while_disconnected(env.sleep_ms(10)).await;

        assert_eq!(recorder.take_above_debug(&env).await, [""; 0]);
        assert_eq!((held.status(), env.client.metrics().denied_holders), (LockStatus::Held, 0));
    });
}

#[test]
fn a_throttled_holder_is_not_reported_as_denied() {
    record_recipes(async |env, recorder| {
        let held = Lock::new(&env.client, "/a").unwrap().acquire().await.unwrap();

        env.refuse_all(&[OpCode::GetData], ErrorCode::ThrottledOp);
        env.while_disconnected(env.sleep_ms(10)).await;
        env.wait_for_retries().await;

        assert_ne!(held.status(), LockStatus::Held);
        assert_eq!(recorder.take_matching("own node"), [""; 0]);
        assert_eq!(env.client.metrics().denied_holders, 0);
    });
}

#[test]
fn an_unreadable_item_of_a_work_queue_is_logged_once_with_its_path() {
    for counts_claims in [false, true] {
        record_recipes(async |env, recorder| {
            let queue = WorkQueue::new(&env.client, "/a").unwrap();
            let queue = if counts_claims { queue.divert_after(3) } else { queue };
            queue.put(b"old").await.unwrap();
            let item = format!("/app/a/entries/{}", env.children("/app/a/entries")[0]);
            deny(&env, &item).await;

            for _ in 0..3 {
                assert_eq!(queue.take().await.unwrap_err().code(), Some(ErrorCode::NoAuth));
            }

            assert_eq!(recorder.take_matching("queue item"), [format!("{ITEM_DENIED} path={item:?}")]);
        });
    }
}

#[test]
fn an_unreadable_item_of_a_plain_queue_is_logged_with_its_path() {
    record_recipes(async |env, recorder| {
        let queue = Queue::new(&env.client, "/a").unwrap();
        queue.put(b"old").await.unwrap();
        let item = format!("/app/a/{}", env.children("/app/a")[0]);
        deny(&env, &item).await;

        assert!(queue.take().await.is_err());

        assert_eq!(recorder.take_matching("queue item"), [format!("{ITEM_DENIED} path={item:?}")]);
    });
}

#[test]
fn a_claim_that_its_parent_denies_does_not_blame_the_item() {
    record_recipes(async |env, recorder| {
        let queue = WorkQueue::new(&env.client, "/a").unwrap();
        queue.put(b"").await.unwrap();
        ensure_path(&env.other_client, "/app/a/taken", None).await.unwrap();
        env.other_client.set_acl("/app/a/taken", &Acl::read_only()).await.unwrap();

        assert_eq!(queue.take().await.unwrap_err().code(), Some(ErrorCode::NoAuth));

        assert_eq!(recorder.take_matching("queue item"), [""; 0]);
    });
}
