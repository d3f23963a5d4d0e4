//! Runs the example programs with injected faults. Each test takes the place of a program's `main`,
//! and checks what the program promises. A long-running service must outlast every fault. A one-off
//! function may fail, but must be safe to call again.
#![expect(dead_code, reason = "the `main` of each example")]

mod blocking_steps;
mod outages;

// Cargo cannot link a test against examples, so this includes their source.
#[path = "../../../examples"]
mod examples {
    #[cfg(feature = "json")]
    pub(super) mod brokers;
    pub(super) mod children;
    pub(super) mod counter;
    pub(super) mod create_or_update;
    pub(super) mod dashboard;
    pub(super) mod export_tree;
    pub(super) mod fenced_lock;
    pub(super) mod graceful_shutdown;
    pub(super) mod leader;
    pub(super) mod leader_worker;
    #[cfg(feature = "json")]
    pub(super) mod live_config;
    pub(super) mod locked_update;
    #[cfg(feature = "json")]
    pub(super) mod metadata_store;
    pub(super) mod once_per_period;
    pub(super) mod peers;
    pub(super) mod quickstart;
    #[cfg(feature = "discovery")]
    pub(super) mod registry;
    pub(super) mod run_once;
    pub(super) mod sequential_ids;
    #[cfg(feature = "settings")]
    pub(super) mod service;
    pub(super) mod subtree;
    pub(super) mod sync_ensembles;
    pub(super) mod work_queue;
}

use std::{assert_matches, collections::BTreeSet};

use examples::*;
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinSet,
};
use zk_testing::{
    TestServer,
    server::Version,
    tokio::{Cluster, explore},
};
use zk_tokio::{
    ErrorKind,
    recipes::{AtomicNumber, ChildrenCache, FencingToken, Group, Lock, WorkQueue},
};

use crate::support::{
    cluster::{
        TestResult, child_count, cluster_with_latency, explore_with_budget, node_text, set_up_nodes, sleep_secs,
    },
    retries::{is_caused_by_fault, retry_on_fault},
};

/// Long enough for any fault to end, and for the program to recover.
const RECOVERY_SECS: u64 = 120;

#[test]
fn a_subtree_is_created_and_removed_completely() {
    explore(async |cluster: Cluster| -> TestResult {
        let operator = cluster.connect().await?;

        retry_on_fault(|| subtree::prepare(&operator, "orders")).await?;
        // The children are `brokers`, `config` and `locks`.
        assert_eq!(child_count(&cluster, "/clusters/orders"), 3);

        set_up_nodes(&cluster, &[("/clusters/orders/brokers/1", "")]).await?;
        retry_on_fault(|| subtree::remove(&operator, "orders")).await?;
        assert_eq!(child_count(&cluster, "/clusters"), 0);
        Ok(())
    });
}

#[test]
fn an_export_is_complete() {
    explore(async |cluster: Cluster| -> TestResult {
        set_up_nodes(&cluster, &[("/app/hosts/db", "10.0.0.7"), ("/app/name", "a\n")]).await?;
        let mut exported = Vec::new();

        let client = cluster.connect().await?;
        // `export` reads the whole tree before it writes, so a failed call leaves the buffer empty.
        while let Err(error) = export_tree::export(&client, "/app", &mut exported).await {
            assert!(error.downcast_ref().is_some_and(is_caused_by_fault), "{error}");
        }

        assert_eq!(String::from_utf8(exported)?, "/app\t\n/app/hosts\t\n/app/hosts/db\t10.0.0.7\n/app/name\ta\\n\n");
        Ok(())
    });
}

#[test]
fn sequential_ids_are_unique_and_increase() {
    explore(async |cluster: Cluster| -> TestResult {
        let two_ids = async || {
            let client = cluster.connect().await.unwrap();
            let mut ids = Vec::new();
            while ids.len() < 2 {
                match sequential_ids::next_id(&client).await {
                    Ok(id) => ids.push(id),
                    Err(error) => assert!(error.downcast_ref().is_some_and(is_caused_by_fault), "{error}"),
                }
            }
            assert!(ids.is_sorted());
            ids
        };

        let (first, second) = tokio::join!(two_ids(), two_ids());

        assert_eq!(first.iter().chain(&second).collect::<BTreeSet<_>>().len(), 4);
        Ok(())
    });
}

#[cfg(feature = "json")]
#[test]
fn the_metadata_store_loses_no_change() {
    explore(async |cluster: Cluster| -> TestResult {
        let add = async |column: &str| -> TestResult {
            let store = metadata_store::MetadataStore::<Vec<String>>::new(&cluster.connect().await?);
            loop {
                let (mut columns, version) = retry_on_fault(|| store.get("orders")).await?.unzip();
                let columns = columns.get_or_insert_default();
                // An earlier `put` may have been applied although it returned an error.
                if columns.iter().any(|known| known == column) {
                    return Ok(());
                }
                columns.push(column.to_owned());
                match store.put("orders", columns, version).await {
                    Ok(Some(_)) => return Ok(()),
                    // `None` reports a version conflict, so the write must not have been applied.
                    Ok(None) => assert!(!node_text(&cluster, "/documents/orders").unwrap_or_default().contains(column)),
                    Err(error) => assert!(is_caused_by_fault(&error), "{error}"),
                }
            }
        };

        tokio::try_join!(add("price"), add("date"))?;

        let stored = node_text(&cluster, "/documents/orders").unwrap_or_default();
        assert!([r#"["price","date"]"#, r#"["date","price"]"#].contains(&stored.as_str()), "{stored}");
        Ok(())
    });
}

struct Withdrawal {
    /// What the call may have withdrawn. If its outcome is unknown, this is both 0 and the amount.
    possible_amounts: Vec<i64>,
    token: FencingToken,
}

/// A withdrawal reads the balance and writes it back. A holder that has lost the lock in between
/// must fail to write, or it would undo the withdrawal of the next holder.
#[test]
fn withdrawals_under_a_fenced_lock_do_not_overwrite_each_other() {
    explore(async |cluster: Cluster| -> TestResult {
        set_up_nodes(&cluster, &[("/balance", "100"), ("/lock", "")]).await?;
        let withdraw = async |amount| -> TestResult<Withdrawal> {
            let client = cluster.connect().await?;
            let lock = Lock::new(&client, "/lock")?;
            let guard = retry_on_fault(|| lock.acquire()).await?;
            let possible_amounts = match fenced_lock::withdraw(&client, &guard, amount).await {
                Ok(()) => vec![amount],
                Err(error) if error.downcast_ref::<zk_tokio::Error>().unwrap().is_certainly_not_applied() => vec![0],
                Err(_) => vec![0, amount],
            };
            Ok(Withdrawal { possible_amounts, token: guard.fencing_token() })
        };

        let (first, second) = tokio::try_join!(withdraw(30), withdraw(5))?;

        let withdrawn = 100 - node_text(&cluster, "/balance").unwrap_or_default().parse::<i64>()?;
        let is_possible_total = first
            .possible_amounts
            .iter()
            .any(|by_first| second.possible_amounts.iter().any(|by_second| by_first + by_second == withdrawn));
        assert!(is_possible_total, "the two withdrawals cannot add up to {withdrawn}");

        // The tokens also fence an external resource: it refuses the earlier holder.
        let mut disk = fenced_lock::Disk::default();
        disk.write("later", first.token.max(second.token))?;
        assert!(disk.write("earlier", first.token.min(second.token)).is_err());
        Ok(())
    });
}

#[test]
fn a_run_of_the_counter_counts_once() {
    explore(async |cluster: Cluster| -> TestResult {
        let counted = counter::count(&cluster.connect().await?).await;

        let total = AtomicNumber::new(&cluster.reliable().connect().await?, "/search/runs")?.get().await?;
        match counted {
            Ok(number) => assert_eq!((number, total), (1, 1)),
            Err(error) if error.is_certainly_not_applied() => assert_eq!(total, 0, "{error}"),
            Err(error) => assert!(total <= 1, "{error}"),
        }
        Ok(())
    });
}

/// With so many values, a cache is still reading one holder's writes when the next holder begins.
#[tokio::test(start_paused = true)]
async fn updates_of_cached_values_under_a_lock_lose_no_addition() -> TestResult {
    let cluster = cluster_with_latency();
    let paths: Vec<String> = (0..500).map(|number| format!("/quotas/{number}")).collect();
    set_up_nodes(&cluster, &Vec::from_iter(paths.iter().map(|path| (path.as_str(), "0")))).await?;
    let add_three = async || -> TestResult {
        let client = cluster.connect().await?;
        let lock = Lock::new(&client, "/lock")?;
        let quotas = ChildrenCache::new(&client, "/quotas")?;
        for _ in 0..3 {
            locked_update::add_one(&lock, &quotas).await?;
        }
        Ok(())
    };

    tokio::try_join!(add_three(), add_three())?;

    for path in &paths {
        assert_eq!(node_text(&cluster, path).as_deref(), Some("6"), "{path}");
    }
    Ok(())
}

/// Checks the Prometheus text that the examples `metrics` and `service` export.
#[test]
fn exported_metrics_count_each_outcome_once() {
    explore(async |cluster: Cluster| -> TestResult {
        let client = cluster.connect().await?;
        let mut succeeded = 0;
        for _ in 0..3 {
            succeeded += u32::from(client.set_data("/", b"").await.is_ok());
        }

        let exported = client.metrics().to_prometheus();

        let outcome_lines = exported.lines().filter(|line| line.starts_with("zk_requests_total{operation=\"setData\""));
        let total: u32 = outcome_lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u32>().unwrap()).sum();
        assert_eq!(total, 3);
        assert!(exported.contains(&format!("{{operation=\"setData\",outcome=\"ok\"}} {succeeded}\n")), "{exported}");
        Ok(())
    });
}

#[test]
fn the_quickstart_either_cleans_up_or_fails_because_of_the_fault() {
    explore_with_budget(120, async |cluster: Cluster| -> TestResult {
        let client = cluster.connect().await?;

        match quickstart::visit(&client).await {
            Ok(()) => assert_eq!(cluster.children("/"), Some(vec!["zookeeper".to_owned()])),
            // A fault can also interrupt or end a watch, or leave `close` unconfirmed.
            Err(error) => {
                let is_expected =
                    matches!(error.kind(), ErrorKind::Resync | ErrorKind::Watch(_) | ErrorKind::CloseIncomplete { .. });
                assert!(is_expected || is_caused_by_fault(&error), "{error}");
            }
        }
        Ok(())
    });
}

#[tokio::test(start_paused = true)]
async fn the_quickstart_runs_on_every_server() -> TestResult {
    for version in [Version::V3_4, Version::V3_5, Version::V3_9, Version::Keeper, Version::Keeper26] {
        let cluster = Cluster::from_builder(TestServer::builder().version(version))?;
        let before = cluster.children("/");

        assert_eq!(quickstart::visit(&cluster.connect().await?).await, Ok(()), "{version:?}");

        assert_eq!(cluster.children("/"), before);
    }
    Ok(())
}

#[test]
fn elected_workers_do_each_piece() {
    explore_with_budget(100, async |cluster: Cluster| -> TestResult {
        set_up_nodes(&cluster, &[("/done", "")]).await?;
        // Workers report their progress on this channel. The test does not need that, and drops the
        // receiver so that they never wait for it.
        let (done, _) = mpsc::channel(1);
        let anna = cluster.connect().await?;
        let bert = cluster.connect().await?;

        tokio::try_join!(leader_worker::work("anna", &anna, done.clone()), leader_worker::work("bert", &bert, done))?;

        assert_eq!(child_count(&cluster, "/done"), leader_worker::PIECES);
        Ok(())
    });
}

#[cfg(feature = "json")]
#[test]
fn live_settings_follow_each_change() {
    use live_config::{Settings, follow};

    explore_with_budget(100, async |cluster: Cluster| -> TestResult {
        let operator = set_up_nodes(&cluster, &[("/search", "")]).await?;
        let client = cluster.connect().await?;
        let (sender, mut settings) = tokio::sync::watch::channel(Settings::default());
        tokio::spawn(async move { follow(&client, |new| _ = sender.send_replace(new)).await.unwrap() });

        // Let the program start while the settings node is still missing.
        sleep_secs(RECOVERY_SECS).await;
        operator.create("/search/settings", br#"{"requests_per_second": 250}"#).await?;
        settings.wait_for(|settings| settings.requests_per_second == 250).await?;
        // Invalid JSON leaves the last valid settings in force.
        operator.set_data("/search/settings", b"invalid").await?;
        sleep_secs(RECOVERY_SECS).await;
        assert_eq!(settings.borrow().requests_per_second, 250);
        operator.delete("/search/settings").await?;
        settings.wait_for(|settings| *settings == Settings::default()).await?;
        Ok(())
    });
}

#[cfg(feature = "discovery")]
#[test]
fn a_registry_lists_the_instances_that_are_registered() {
    use registry::{find, picked, register};
    use tokio::time::{Duration, Instant};

    explore_with_budget(100, async |cluster: Cluster| -> TestResult {
        let north = cluster.connect().await?;
        let caller = cluster.connect().await?;
        let start = Instant::now();
        let _south = register(&cluster.reliable().connect().await?, "south", 9_002).await?;
        // `register` and `find` may fail, but only after 30 s without a server.
        let registration = register(&north, "north", 9_001).await;
        let (Ok(registration), Ok(provider)) = (registration, find(&caller).await) else {
            assert!(start.elapsed() >= Duration::from_secs(30));
            return Ok(());
        };

        sleep_secs(RECOVERY_SECS).await;
        assert_eq!(Vec::from_iter(picked(&provider)?), ["north", "south"]);
        // The call times out only once the session is presumed lost. The client finishes it later.
        let start = Instant::now();
        if let Err(error) = registration.unregister().await {
            assert_matches!(error.kind(), ErrorKind::TimedOut { .. }, "{error}");
            assert!(start.elapsed() >= Duration::from_secs(5));
        }
        sleep_secs(RECOVERY_SECS).await;
        assert_eq!(Vec::from_iter(picked(&provider)?), ["south"]);
        Ok(())
    });
}

#[test]
fn a_copy_in_another_ensemble_follows_its_source() {
    explore_with_budget(100, async |north: Cluster| -> TestResult {
        let south = Cluster::new();
        let writer = set_up_nodes(&north, &[("/app/hosts/db", "10.0.0.7")]).await?;
        set_up_nodes(&south, &[("/app/old", "")]).await?;
        let source = north.connect().await?;
        let target = south.connect().await?;
        tokio::spawn(async move { sync_ensembles::sync(&source, &target, "/app").await.unwrap() });
        let tree =
            |cluster: &Cluster| Vec::from_iter(cluster.dump("/app").into_iter().map(|node| (node.path, node.data)));

        sleep_secs(RECOVERY_SECS).await;
        assert_eq!(tree(&south), tree(&north));
        writer.set_data("/app/hosts/db", b"10.0.0.8").await?;
        sleep_secs(RECOVERY_SECS).await;
        assert_eq!(tree(&south), tree(&north));
        Ok(())
    });
}

#[test]
fn a_graceful_shutdown_answers_every_request() {
    explore_with_budget(100, async |cluster: Cluster| -> TestResult {
        let (sender, requests) = mpsc::channel(16);
        let mut answers = Vec::new();
        for number in 1..=3 {
            let (answer, answered) = oneshot::channel();
            sender.send((number, answer)).await?;
            answers.push(answered);
        }

        let stop_signal = sleep_secs(1);
        // A fault can keep the server from confirming `close`.
        if let Err(error) = graceful_shutdown::serve(cluster.connect().await?, requests, stop_signal).await {
            assert_matches!(error.kind(), ErrorKind::CloseIncomplete { .. }, "{error}");
        }

        // `serve` registers below `/services/orders`, and unregisters when it stops. If a fault
        // makes that time out, the server deletes the registration when the session expires.
        sleep_secs(RECOVERY_SECS).await;
        assert_eq!(child_count(&cluster, "/services/orders"), 0);
        for answered in answers {
            answered.await?;
        }
        Ok(())
    });
}

#[test]
fn workers_empty_a_work_queue() {
    explore_with_budget(100, async |cluster: Cluster| -> TestResult {
        let queue = WorkQueue::new(&cluster.reliable().connect().await?, "/queues/orders")?;
        for number in 0..work_queue::ITEMS {
            queue.put(format!("order {number}").as_bytes()).await?;
        }
        let done = work_queue::Done::default();
        let bert = cluster.connect().await?;
        let cleo = cluster.reliable().connect().await?;

        tokio::try_join!(work_queue::work("bert", bert, done.clone()), work_queue::work("cleo", cleo, done.clone()))?;

        assert_eq!(done.borrow().len(), work_queue::ITEMS);
        assert!(queue.try_take().await?.is_none());
        Ok(())
    });
}

#[test]
fn a_dashboard_lists_no_members_after_its_workers_have_ended() {
    // Few runs suffice, because the workers mostly repeat one request, which reports their load.
    explore_with_budget(40, async |cluster: Cluster| -> TestResult {
        let members = Group::new(&cluster.connect().await?, "/workers")?.members()?;
        let mut workers = JoinSet::new();
        for (number, name) in ["anna", "bert"].into_iter().enumerate() {
            workers.spawn(dashboard::work(name, number, cluster.connect().await?));
        }

        let mut errors = workers.join_all().await.into_iter().filter_map(Result::err);
        assert!(errors.all(|error| is_caused_by_fault(&error)));

        sleep_secs(RECOVERY_SECS).await;
        assert!(members.synced().await?.is_empty());
        Ok(())
    });
}
