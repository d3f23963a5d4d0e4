//! Runners and delayed items on protected nodes.

use std::future::pending;

use tokio::time::timeout;
use zk_proto::{
    acl::{Perms, digest_id},
    client::Builder,
    code::ErrorCode,
    recipes::{JobError, ensure_path},
    record::Acl,
};

use super::*;
use crate::{prelude::AuthInfo, support::cluster::MINUTE};

fn grant(user: &str, perms: Perms) -> Acl {
    Acl::digest(perms, &digest_id(user, "example"))
}

/// Returns a client whose default ACL admits only itself.
async fn log_in(cluster: &Cluster, user: &str) -> Client {
    let builder = Builder::new("cluster").unwrap().auth(AuthInfo::digest(user, "example"));
    cluster.connect_with(builder.default_acl(&[Acl::creator(Perms::ALL)])).await.unwrap()
}

fn both() -> Vec<Acl> {
    vec![grant("producer", Perms::ALL), grant("worker", Perms::ALL)]
}

/// Creates these nodes for both users, as an operator would.
async fn create_nodes(producer: &Client, paths: &[&str]) {
    for path in paths {
        ensure_path(producer, path, Some(&both())).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn new_parents_inherit_the_acl_of_the_entries_and_moved_items_keep_theirs() {
    let cluster = Cluster::new();
    let (producer, worker) = (log_in(&cluster, "producer").await, log_in(&cluster, "worker").await);
    create_nodes(&producer, &["/jobs", "/jobs/entries", "/jobs-dead", "/jobs-dead/entries"]).await;
    let item_acl = [both(), vec![grant("auditor", Perms::READ)]].concat();
    queue(&producer).acl(&item_acl).put_after(&0, SECOND).await.unwrap();
    queue(&producer).acl(&item_acl).put(&1).await.unwrap();
    let attempts = Mutex::new(0);
    let check_nodes = async {
        while *attempts.lock().unwrap() < 2 {
            sleep(SECOND).await;
        }
        sleep(SECOND).await;
        let nodes = [cluster.dump("/jobs/later"), cluster.dump("/jobs/workers"), cluster.dump("/jobs-dead/reasons")];
        assert!(nodes.iter().all(|nodes| nodes.len() >= 2));
        for node in nodes.concat().iter().filter(|node| !node.path.starts_with("/jobs-dead/reasons/")) {
            let users = producer.get_acl(&node.path).await.unwrap().0.len();
            assert_eq!(users, if node.path.contains("/e-") { 3 } else { 2 }, "{}", node.path);
        }
    };

    let runner = queue(&worker).work(async |job| {
        *attempts.lock().unwrap() += 1;
        Err(if *job == 0 { JobError::retry_after(MINUTE, "busy") } else { JobError::permanent("invalid") })
    });
    runner.until(check_nodes).await.unwrap();

    queue(&worker).end_delays().await.unwrap();
    let delivery = queue(&worker).take().await.unwrap();
    assert_eq!(producer.get_acl(delivery.item().path()).await.unwrap().0, item_acl);
}

#[tokio::test(start_paused = true)]
async fn an_emptied_queue_gets_its_acl_back_with_a_due_item() {
    let cluster = Cluster::new();
    let (producer, worker) = (log_in(&cluster, "producer").await, log_in(&cluster, "worker").await);
    queue(&producer).acl(&both()).put(&0).await.unwrap();
    queue(&worker).take().await.unwrap().nack_after(5 * MINUTE).await.unwrap();
    sleep(4 * MINUTE).await;
    assert!(cluster.get("/jobs/entries").is_none());

    let _delivery = queue(&worker).take().await.unwrap();

    assert_eq!(queue(&producer).put(&1).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_refusal_of_any_node_of_the_queue_ends_the_runner_and_names_the_node() {
    for node in
        ["/jobs/entries", "/jobs/taken", "/jobs/later", "/jobs/workers", "/jobs-dead/entries", "/jobs-dead/reasons"]
    {
        let cluster = Cluster::new();
        let (producer, worker) = (log_in(&cluster, "producer").await, log_in(&cluster, "worker").await);
        create_nodes(&producer, &["/jobs", "/jobs/entries", "/jobs-dead", "/jobs-dead/entries", node]).await;
        queue(&producer).acl(&both()).put(&0).await.unwrap();
        producer.set_acl(node, &[grant("producer", Perms::ALL), grant("worker", Perms::READ)]).await.unwrap();

        let runner = queue(&worker).acl(&both()).divert_after(2).work(async |_| Err("down"));
        let error = timeout(MINUTE, runner.until(pending::<()>())).await.expect(node).unwrap_err();

        assert!(error.code() == Some(ErrorCode::NoAuth) && error.to_string().contains(node), "{node}: {error}");
        assert_eq!(queue(&producer).len().await, Ok(1), "{node}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_put_that_may_not_write_its_receipt_or_its_bucket_names_the_node() {
    for node in ["/jobs-receipts", "/jobs/later"] {
        let cluster = Cluster::new();
        let (operator, producer) = (log_in(&cluster, "worker").await, log_in(&cluster, "producer").await);
        create_nodes(&operator, &["/jobs", "/jobs/entries"]).await;
        ensure_path(&operator, node, None).await.unwrap();

        let error = queue(&producer).put_after(&0, MINUTE).await.unwrap_err();

        assert!(error.code() == Some(ErrorCode::NoAuth) && error.to_string().contains(node), "{node}: {error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_item_blocks_no_other_and_is_tried_again_after_a_minute() {
    for delay in [Duration::ZERO, SECOND] {
        let cluster = Cluster::new();
        let (producer, worker) = (log_in(&cluster, "producer").await, log_in(&cluster, "worker").await);
        create_nodes(&producer, &["/jobs", "/jobs/entries"]).await;
        queue(&producer).put_after(&0, delay).await.unwrap();
        queue(&producer).acl(&both()).put_after(&1, delay).await.unwrap();
        queue(&producer).acl(&both()).put_after(&2, 5 * delay).await.unwrap();
        let (log, plan) = (Log::default(), succeeding_after(MS));
        let repair = async {
            assert!(log.wait_for(2).await < 10 * SECOND);
            let private = cluster
                .dump("/jobs")
                .into_iter()
                .find(|node| node.path.contains("/e-") && cluster.get(&node.path).unwrap().0.unwrap() == [0; 4][..]);
            producer.set_acl(&private.unwrap().path, &both()).await.unwrap();
            assert!((30 * SECOND..MINUTE + SECOND).contains(&log.wait_for(3).await));
        };

        queue(&worker).work(async |job| log.run_job(&job, &plan).await).until(repair).await.unwrap();

        assert_eq!(log.runs().done, [1, 2, 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_cannot_copy_an_acl_does_not_expose_the_item() {
    let cluster = Cluster::new();
    let producer = log_in(&cluster, "producer").await;
    let acl =
        [grant("producer", Perms::ALL), grant("worker", Perms::READ | Perms::WRITE | Perms::CREATE | Perms::DELETE)];
    queue(&producer).acl(&acl).put(&0).await.unwrap();
    let builder = Builder::new("cluster").unwrap().auth(AuthInfo::digest("worker", "example"));
    let worker = cluster.connect_with(builder.default_acl(&Acl::creator_all_others_read())).await.unwrap();

    let error = queue(&worker).take().await.unwrap().nack_after(MINUTE).await.unwrap_err();
    assert!(error.to_string().contains("set an `acl` on the queue"), "{error}");

    let start = Instant::now();
    queue(&worker).acl(&acl).take().await.unwrap().nack_after(MINUTE).await.unwrap();
    assert!(start.elapsed() >= MINUTE, "the refused call must keep the claim for its delay");
    assert_eq!(queue(&producer).take().await.unwrap().item().data(), [0; 4][..]);
}
