//! A refusal that stops a recipe is a warning with its path. One that the recipe expects is not.

use super::{SESSION_MILLIS, record_recipes};
use crate::prelude::*;

/// Creates a node on which clients lack `perms`.
async fn create_without(env: &TestEnv, path: &str, perms: Perms) {
    ensure_path(&env.other_client, path, None).await.unwrap();
    env.forbid(path, perms).await;
}

#[test]
fn a_refused_observer_warns_once_although_it_retries() {
    record_recipes(async |env, recorder| {
        create_without(&env, "/app/a", Perms::READ).await;

        let _observation = LeaderObserver::new(&env.client, "/a").unwrap().observe();
        env.sleep_ms(10 * SESSION_MILLIS).await;

        recorder.assert_one_warning(&["observer cannot read", r#"path="/app/a""#, "permission missing"]);
    });
}

#[test]
fn a_refused_partitioner_warns_once_for_all_its_partitions() {
    record_recipes(async |env, recorder| {
        create_without(&env, "/app/a/locks", Perms::CREATE).await;

        let _share = Partitioner::new(&env.client, "/a", ["x", "y", "z"]).unwrap().join("member").unwrap();
        env.sleep_ms(10 * SESSION_MILLIS).await;

        recorder.assert_one_warning(&["cannot lock this partition", r#"path="/app/a/locks/"#, "permission missing"]);
    });
}

#[test]
fn a_refused_recursive_delete_names_the_node() {
    for (missing, request) in [
        (Perms::READ, r#"operation=getChildren path="/app/a/b""#),
        (Perms::DELETE, r#"operation=delete path="/app/a/b/c""#),
    ] {
        record_recipes(async |env, recorder| {
            ensure_path(&env.other_client, "/app/a/b/c", None).await.unwrap();
            env.forbid("/app/a/b", missing).await;

            assert_eq!(delete_recursive(&env.client, "/a").await, Err(ErrorKind::Server(ErrorCode::NoAuth).into()));

            recorder.assert_one_warning(&["request refused", request]);
        });
    }
}

#[test]
fn ensuring_an_existing_path_without_permission_to_create_it_does_not_warn() {
    record_recipes(async |env, recorder| {
        env.other_client.create("/app/a", b"").await.unwrap();
        env.forbid("/app", Perms::CREATE).await;

        ensure_path(&env.client, "/a", None).await.unwrap();

        assert_eq!(recorder.take_above_debug(&env).await, [""; 0]);
    });
}

#[test]
fn creating_the_parents_of_another_users_node_does_not_warn() {
    record_recipes(async |env, recorder| {
        env.client.add_auth(AuthInfo::digest("app", "secret")).await.unwrap();
        let acl = [Acl::digest(Perms::ALL, &zk_proto::acl::digest_id("other", "word"))];

        env.client.create("/a/b", b"").acl(&acl).parents().await.unwrap();

        assert_eq!(recorder.take_above_debug(&env).await, [""; 0]);
    });
}

#[test]
fn a_transaction_without_permission_to_create_warns_only_if_it_writes() {
    record_recipes(async |env, recorder| {
        env.forbid("/app", Perms::CREATE).await;

        let read = async |nodes: &mut Transaction| Ok::<_, Error>((nodes.read("/a").await?, nodes.read("/b").await?));
        assert_eq!(transact(&env.client, RetryPolicy::default(), read).await, Ok((None, None)));
        assert_eq!(recorder.take_above_debug(&env).await, [""; 0]);

        let write = async |nodes: &mut Transaction| nodes.write("/a", "");
        transact(&env.client, RetryPolicy::default(), write).await.unwrap_err();
        recorder.assert_one_warning(&["request refused", r#"path="/app/a""#]);
    });
}

#[test]
fn counting_a_queue_that_cannot_be_listed_does_not_warn() {
    record_recipes(async |env, recorder| {
        let queue = Queue::new(&env.client, "/a").unwrap();
        assert_eq!(queue.put(b"").await, Ok(()));
        env.refuse_all(&[OpCode::GetChildren, OpCode::GetChildren2], ErrorCode::NoAuth);

        assert_eq!(queue.len().await, Ok(1));

        assert_eq!(env.faults().len(), 1);
        assert_eq!(recorder.take_above_debug(&env).await, [""; 0]);
    });
}

#[test]
fn ensuring_a_path_with_an_invalid_acl_warns() {
    record_recipes(async |env, recorder| {
        // The client has no identity that this ACL could name.
        let result = ensure_path(&env.client, "/a", Some(&Acl::creator_all())).await;

        assert_eq!(result, Err(ErrorKind::Server(ErrorCode::InvalidAcl).into()));
        recorder.assert_one_warning(&["request refused", r#"path="/app/a""#]);
    });
}
