//! Examples that keep running.

use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
};
use zk_testing::tokio::Cluster;
use zk_tokio::recipes::{Group, Put, WorkQueue};

use super::{dashboard, graceful_shutdown, leader_worker, sync_ensembles, work_queue};
use crate::explore::support::{Outcome, count, explore_some, is_fault, pass, prepare};

#[test]
fn elected_workers_do_each_piece() {
    explore_some(100, async |cluster: Cluster| -> Outcome {
        prepare(&cluster, &[("/done", "")]).await?;
        let (done, _) = mpsc::channel(1);
        let (anna, bert) = (cluster.connect().await?, cluster.connect().await?);

        tokio::try_join!(leader_worker::work("anna", &anna, done.clone()), leader_worker::work("bert", &bert, done))?;

        assert_eq!(count(&cluster, "/done"), leader_worker::PIECES);
        Ok(())
    });
}

#[cfg(feature = "json")]
#[test]
fn live_settings_follow_each_change() {
    use super::live_config::{Settings, follow};

    explore_some(100, async |cluster: Cluster| -> Outcome {
        let (operator, client) = (prepare(&cluster, &[("/search", "")]).await?, cluster.connect().await?);
        let (sender, mut settings) = tokio::sync::watch::channel(Settings::default());
        tokio::spawn(async move { follow(&client, sender).await.unwrap() });

        pass(120).await;
        operator.create("/search/settings", br#"{"requests_per_second": 250}"#).await?;
        settings.wait_for(|settings| settings.requests_per_second == 250).await?;
        operator.set_data("/search/settings", b"invalid").await?;
        pass(120).await;
        assert_eq!(settings.borrow().requests_per_second, 250);
        operator.delete("/search/settings").await?;
        settings.wait_for(|settings| *settings == Settings::default()).await?;
        Ok(())
    });
}

#[cfg(feature = "discovery")]
#[test]
fn a_registry_lists_the_instances_that_are_registered() {
    use tokio::time::{Duration, Instant};

    use super::registry::{find, picked, register};

    explore_some(100, async |cluster: Cluster| -> Outcome {
        let (north, caller) = (cluster.connect().await?, cluster.connect().await?);
        let start = Instant::now();
        let _south = register(&cluster.reliable().connect().await?, "south", 9_002).await?;
        // Both give up after 30 s without a server.
        let registration = register(&north, "north", 9_001).await;
        let (Ok(registration), Ok(provider)) = (registration, find(&caller).await) else {
            assert!(start.elapsed() >= Duration::from_secs(30));
            return Ok(());
        };

        pass(120).await;
        assert_eq!(Vec::from_iter(picked(&provider)), ["north", "south"]);
        registration.unregister().await?;
        pass(120).await;
        assert_eq!(Vec::from_iter(picked(&provider)), ["south"]);
        Ok(())
    });
}

#[test]
fn a_copy_in_another_ensemble_follows_its_source() {
    explore_some(100, async |north: Cluster| -> Outcome {
        let south = Cluster::new();
        let writer = prepare(&north, &[("/app/hosts/db", "10.0.0.7")]).await?;
        prepare(&south, &[("/app/old", "")]).await?;
        let (source, target) = (north.connect().await?, south.connect().await?);
        tokio::spawn(async move { sync_ensembles::sync(&source, &target, "/app").await.unwrap() });
        let tree =
            |cluster: &Cluster| Vec::from_iter(cluster.dump("/app").into_iter().map(|node| (node.path, node.data)));

        pass(120).await;
        assert_eq!(tree(&south), tree(&north));
        writer.set_data("/app/hosts/db", b"10.0.0.8").await?;
        pass(120).await;
        assert_eq!(tree(&south), tree(&north));
        Ok(())
    });
}

#[test]
fn a_graceful_shutdown_answers_every_request() {
    explore_some(100, async |cluster: Cluster| -> Outcome {
        let (sender, requests) = mpsc::channel(16);
        let mut answers = Vec::new();
        for number in 1..=3 {
            let (answer, answered) = oneshot::channel();
            sender.send((number, answer)).await?;
            answers.push(answered);
        }

        graceful_shutdown::serve(cluster.connect().await?, requests, pass(1)).await?;

        // If a fault outlasts the limits of the shutdown, the node goes when its session expires.
        pass(120).await;
        assert_eq!(count(&cluster, "/services/orders"), 0);
        for answered in answers {
            answered.await?;
        }
        Ok(())
    });
}

#[test]
fn workers_empty_a_work_queue() {
    explore_some(100, async |cluster: Cluster| -> Outcome {
        let queue = WorkQueue::new(&cluster.reliable().connect().await?, "/queues/orders")?;
        for number in 0..work_queue::ITEMS {
            assert_eq!(queue.put(format!("order {number}").as_bytes()).await?, Put::Done);
        }
        let done = work_queue::Done::default();
        let (bert, cleo) = (cluster.connect().await?, cluster.reliable().connect().await?);

        tokio::try_join!(work_queue::work("bert", bert, done.clone()), work_queue::work("cleo", cleo, done.clone()))?;

        assert_eq!(done.lock().await.len(), work_queue::ITEMS);
        assert!(queue.try_take().await?.is_none());
        Ok(())
    });
}

#[test]
fn a_dashboard_sees_its_members_come_and_go() {
    // Most of the requests report a load, and are alike.
    explore_some(40, async |cluster: Cluster| -> Outcome {
        let members = Group::new(&cluster.connect().await?, "/workers")?.members()?;
        let mut workers = JoinSet::new();
        for (number, name) in ["anna", "bert"].into_iter().enumerate() {
            workers.spawn(dashboard::work(name, number, cluster.connect().await?));
        }

        assert!(workers.join_all().await.iter().all(|left| left.as_ref().err().is_none_or(is_fault)));

        pass(120).await;
        assert!(members.synced().await?.is_empty());
        Ok(())
    });
}
