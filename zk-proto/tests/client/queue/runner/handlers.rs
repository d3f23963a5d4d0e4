//! What a runner does with each result of a handler, and how it stops.

use std::{
    assert_matches,
    future::pending,
    io,
    rc::Rc,
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
};

use tokio::time::timeout;
use zk_proto::{
    ErrorKind,
    recipes::{JobError, Queue, Transaction},
};
use zk_testing::{TestServer, server::Version};

use super::*;
use crate::support::cluster::{MINUTE, cluster_and_client, node_text};

#[tokio::test(start_paused = true)]
async fn each_kind_of_failure_ends_in_a_dead_letter_with_its_reason() {
    let (cluster, client) = cluster_and_client().await;
    fill(&queue(&client), 0..4).await;
    WorkQueue::new(&client, "/jobs").unwrap().put(b"other").await.unwrap();

    let runner = queue(&client).divert_after(3).work(async |job| match *job {
        0 => Err(JobError::permanent("no such address")),
        1 => panic!("boom"),
        2 => Err(JobError::retry_after(30 * SECOND, "rate limit")),
        _ => Ok(()),
    });
    runner.until(sleep(2 * MINUTE)).await.unwrap();

    let reasons = Vec::from_iter(take_dead_letters(&client).await.into_values());
    assert_eq!(reasons[..3], ["attempt 1: no such address", "attempt 3: panicked: boom", "attempt 3: rate limit"]);
    assert!(reasons.len() == 4 && reasons[3].ends_with("5 bytes instead of 4"), "{reasons:?}");
    assert_eq!((client.metrics().job_failures, client.metrics().dead_letters), (10, 4));
    assert_eq!(cluster.children("/jobs-dead/reasons").unwrap_or_default(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn by_default_a_job_has_25_attempts_and_backs_off_from_2_s_to_6_h() {
    let cluster = Cluster::from_builder(TestServer::builder().max_session_timeout(600 * MINUTE)).unwrap();
    let builder = zk_proto::client::Builder::new("cluster").unwrap().session_timeout(600 * MINUTE);
    let client = cluster.connect_with(builder).await.unwrap();
    queue(&client).put(&0).await.unwrap();
    let starts = Mutex::new(Vec::new());

    let runner = queue(&client).work(async |job| {
        starts.lock().unwrap().push((job.attempt(), Instant::now()));
        Err("down")
    });
    runner.until(sleep(Duration::from_hours(5 * 24))).await.unwrap();

    let starts = starts.into_inner().unwrap();
    assert_eq!(Vec::from_iter(starts.iter().map(|(attempt, _)| *attempt)), Vec::from_iter(1..=25));
    for [(attempt, one), (_, next)] in starts.array_windows() {
        let backoff = (SECOND * (1 << attempt)).min(Duration::from_hours(6));
        assert!((backoff..backoff * 3 / 2 + 2 * SECOND).contains(&(*next - *one)), "{attempt}: {:?}", *next - *one);
    }
    assert_eq!(take_dead_letters(&client).await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_stop_waits_for_the_running_jobs_and_starts_no_other() {
    let (service, client) = Service::new(3, succeeding_after(60 * MINUTE)).await;
    fill(&queue(&client), 0..5).await;
    let process = service.start().await;
    sleep(SECOND).await;

    process.stop().await;

    assert_eq!(service.log.runs().done, [0, 1, 2]);
    assert_eq!(queue(&client).len().await, Ok(2));
    assert_eq!(queue(&client).divert_after(9).take().await.unwrap().count(), Some(1));
}

#[tokio::test(start_paused = true)]
async fn dropping_the_runner_cancels_its_jobs_and_leaves_no_ephemeral_node_or_watch() {
    let (cluster, client) = cluster_and_client().await;
    fill(&queue(&client), 0..200).await;

    let runner = queue(&client).work(async |_| pending::<io::Result<()>>().await).concurrency(3);
    timeout(MINUTE, runner.until(pending::<()>())).await.unwrap_err();
    sleep(SECOND).await;

    assert_eq!(client.get_ephemerals("/").await, Ok(vec![]));
    assert_eq!(cluster.watches().len(), 0);
    assert_eq!(queue(&client).len().await, Ok(200));
}

#[tokio::test(start_paused = true)]
async fn a_lost_claim_cancels_the_handler_and_the_job_runs_again() {
    for is_expired in [true, false] {
        let (service, client) =
            Service::new(2, Arc::new(|_, tries| (if tries == 0 { 60 * MINUTE } else { MS }, true))).await;
        queue(&client).put(&0).await.unwrap();
        let process = service.start().await;
        sleep(SECOND).await;

        if is_expired {
            service.cluster.expire_session(process.client.session().unwrap());
        } else {
            let claim = service.cluster.children("/jobs/taken").unwrap().remove(0);
            client.delete(&format!("/jobs/taken/{claim}")).await.unwrap();
        }

        assert!(service.log.wait_for(1).await < 5 * SECOND);
        assert_eq!(service.log.runs().overlaps, 0);
        assert_eq!(service.cluster.children("/jobs/workers").unwrap().len(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_runner_outlasts_an_outage_and_can_be_stopped_during_one() {
    let (service, client) = Service::new(2, succeeding_after(SECOND)).await;
    fill(&queue(&client), 0..20).await;
    let Process { client: _own, stop, task } = service.start().await;
    let outage = || {
        service.cluster.refuse_connections(true);
        service.cluster.cut_connections();
    };
    sleep(SECOND * 3 / 2).await;

    outage();
    sleep(10 * MINUTE).await;
    service.cluster.refuse_connections(false);
    service.log.wait_for(10).await;

    sleep(SECOND / 2).await;
    outage();
    stop.send(()).unwrap();
    timeout(20 * SECOND, task).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_end_of_the_client_and_the_items_of_another_queue_end_the_runner() {
    let (_cluster, client) = cluster_and_client().await;
    let run = || queue(&client).work(async |_| io::Result::Ok(())).until(pending::<()>());
    Queue::new(&client, "/jobs").unwrap().put(b"plain").await.unwrap();

    assert_matches!(run().await.unwrap_err().kind(), ErrorKind::ForeignItem { .. });

    _ = Queue::new(&client, "/jobs").unwrap().take().await.unwrap();
    let close = async {
        sleep(SECOND).await;
        client.close().await
    };
    let (ended, closed) = tokio::join!(run(), close);
    assert!(matches!(ended.unwrap_err().kind(), ErrorKind::Ended { .. }) && closed.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_handler_continues_after_its_ack_and_cannot_undo_or_repeat_it() {
    let (cluster, client) = cluster_and_client().await;
    cluster.delay_replies(10 * MS);
    queue(&client).put(&0).await.unwrap();
    let second_acks = Mutex::new(Vec::new());
    let write = async |nodes: &mut Transaction| nodes.write("/sent", "1");

    let runner = queue(&client).work(async |job| {
        // The guard watches its claim by now.
        sleep(SECOND).await;
        job.ack_with(&write).await?;
        sleep(SECOND).await;
        let second = job.ack_with(&write).await;
        second_acks.lock().unwrap().push(second.clone());
        second
    });
    runner.until(sleep(MINUTE)).await.unwrap();

    assert_eq!(second_acks.into_inner().unwrap(), [Err(ErrorKind::NotHeld.into())]);
    assert_eq!(node_text(&cluster, "/sent").as_deref(), Some("1"));
    assert_eq!((queue(&client).len().await, client.metrics().locks_lost), (Ok(0), 0));
}

#[tokio::test(start_paused = true)]
async fn blocking_jobs_run_side_by_side_and_may_ack_themselves() {
    let (cluster, client) = cluster_and_client().await;
    fill(&queue(&client), 0..8).await;
    let returned = Arc::new(AtomicUsize::new(0));
    let count = returned.clone();

    let runner = queue(&client).divert_after(1).work_blocking(move |job, hold| {
        hold.sleep(10 * SECOND);
        assert_ne!(*job, 7, "seven");
        if *job % 2 == 0 {
            let path = format!("/sent-{}", *job);
            hold.wait(job.ack_with(async |nodes| nodes.write(&path, "")))?;
        }
        count.fetch_add(1, SeqCst);
        Ok::<_, JobError>(())
    });
    runner.concurrency(4).until(sleep(15 * SECOND)).await.unwrap();

    assert_eq!((returned.load(SeqCst), queue(&client).len().await), (7, Ok(0)));
    assert!(cluster.get("/sent-6").is_some());
    assert!(take_dead_letters(&client).await[&vec![0, 0, 0, 7]].contains("seven"));
}

#[tokio::test(start_paused = true)]
async fn jobs_are_delayed_and_retried_on_old_servers_and_on_keeper() {
    for version in [Version::V3_4, Version::V3_5, Version::Keeper26] {
        let (service, _) = Service::new(4, Arc::new(|_, tries| (MS, tries > 0))).await;
        let service =
            Service { cluster: Cluster::from_builder(TestServer::builder().version(version)).unwrap(), ..service };
        let queue = queue(&service.cluster.connect().await.unwrap());
        fill(&queue, 0..150).await;
        queue.put_after(&150, MINUTE).await.unwrap();
        assert_eq!(queue.len().await, Ok(151), "{version:?}");

        let process = service.start().await;

        assert!(service.log.wait_for(151).await > MINUTE);
        process.stop().await;
        assert_eq!(queue.len().await, Ok(0), "{version:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn every_usual_form_of_handler_compiles_and_runs() {
    async fn function(_: Job<i32>) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        Ok(())
    }
    async fn send(_sender: &str, _job: &i32) -> io::Result<()> {
        Ok(())
    }
    let (_cluster, client) = cluster_and_client().await;
    let queue = queue(&client);
    let spawned = queue.clone();
    let forms = async move {
        let (owned, queue) = (Arc::new("sender".to_owned()), spawned);
        let (borrowed, moved) = (owned.as_str(), owned.clone());
        let stop = async || {
            queue.put(&0).await.unwrap();
            while !queue.is_empty().await.unwrap() {}
        };
        queue.work(function).until(stop()).await?;
        queue.work(async |job| send(&owned, &job).await).until(stop()).await?;
        queue.work(async |job| send(borrowed, &job).await).until(stop()).await?;
        queue.work(async move |job| send(&moved, &job).await).until(stop()).await?;
        queue.work(|job| async move { send(borrowed, &job).await }).until(stop()).await
    };
    tokio::spawn(forms).await.unwrap().unwrap();

    let local = Rc::new("sender".to_owned());
    queue.put(&0).await.unwrap();
    queue.work(async |job| send(&local, &job).await).until(sleep(SECOND)).await.unwrap();
    assert_eq!(queue.len().await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn a_close_that_waits_for_a_blocking_job_uses_no_attempt_of_the_others() {
    let (cluster, client) = cluster_and_client().await;
    let observer = queue(&cluster.connect().await.unwrap()).divert_after(9);
    observer.put(&0).await.unwrap();
    let timer = cluster.connect().await.unwrap();
    let runner = queue(&client).work_blocking(move |_, hold| hold.wait(timer.sleep(MINUTE)));
    let close = async {
        sleep(SECOND).await;
        let put_later = async {
            sleep(SECOND).await;
            observer.put_with_priority(-1, &1).await
        };
        tokio::join!(client.close(), put_later)
    };

    let (ended, closed) = tokio::join!(runner.concurrency(2).until(pending::<()>()), close);

    assert!(matches!(ended.unwrap_err().kind(), ErrorKind::Ended { .. }) && closed == (Ok(()), Ok(())));
    let delivery = observer.try_take().await.unwrap().unwrap();
    assert_eq!((delivery.item().priority(), delivery.count()), (Some(-1), Some(1)));
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_keeps_its_reason_until_it_leaves_its_queue() {
    let (cluster, client) = cluster_and_client().await;
    queue(&client).put(&0).await.unwrap();
    queue(&client).work(async |_| Err(JobError::permanent("invalid"))).until(sleep(SECOND)).await.unwrap();
    let dead = queue(&client).dead_letters();

    dead.take().await.unwrap().requeue_at_tail().await.unwrap();
    dead.take().await.unwrap().nack_after(SECOND).await.unwrap();

    let letter = dead.take().await.unwrap();
    assert_eq!(letter.reason().await.unwrap().as_deref(), Some("attempt 1: invalid"));
    letter.ack_with(async |nodes| nodes.write("/seen", "")).await.unwrap();
    assert_eq!(cluster.children("/jobs-dead/reasons").unwrap_or_default(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn an_item_that_leaves_no_room_for_its_reason_becomes_a_dead_letter_without_one() {
    let (_cluster, client) = cluster_and_client().await;
    let queue = WorkQueue::new(&client, "/jobs").unwrap().codec(zk_proto::recipes::Utf8);
    queue.put(&"x".repeat((1 << 20) - 1_400)).await.unwrap();

    queue.work(async |_| Err(JobError::permanent("e".repeat(1_000)))).until(sleep(SECOND)).await.unwrap();

    assert_eq!((queue.len().await, queue.dead_letters().len().await), (Ok(0), Ok(1)));
}
