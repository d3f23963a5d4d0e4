//! Programs with a classic bug each, and their corrected versions. Both versions run the same test,
//! which passes without faults, and `explore` must find the bug. `reported.rs` has twelve more.

use std::sync::{Arc, Mutex};

use tokio::{sync::watch, task::JoinSet};
use zk_testing::tokio::{Cluster, Fault};
use zk_tokio::{
    AddWatchMode, Client, Error, ErrorCode, ErrorKind, WatchedEventKind,
    recipes::{FencingToken, Lock},
};

use crate::support::{
    Version, assert_fault_finds_bug,
    cluster::{child_count, node_text, set_up_nodes, sleep_secs},
    retries::{is_caused_by_fault, retry_on_fault},
};

fn number(data: &[u8]) -> u32 {
    std::str::from_utf8(data).unwrap().parse().unwrap()
}

#[test]
fn a_read_without_a_sync_submits_a_job_twice() {
    async fn submit(client: &Client, version: Version) -> Result<(), Error> {
        loop {
            match client.create("/jobs/order-17-", b"").sequential().await {
                Err(error) if is_caused_by_fault(&error) => {}
                created => return created.map(drop),
            }
            // The create may have been applied. Without a sync, the child list may not show it yet.
            if version == Version::Corrected {
                retry_on_fault(|| client.sync("/jobs")).await?;
            }
            let (jobs, _) = retry_on_fault(|| client.get_children("/jobs")).await?;
            if jobs.iter().any(|job| job.starts_with("order-17-")) {
                return Ok(());
            }
        }
    }

    let test = async |cluster: Cluster, version| {
        set_up_nodes(&cluster, &[("/jobs", "")]).await?;
        submit(&cluster.connect().await?, version).await?;
        assert_eq!(child_count(&cluster, "/jobs"), 1, "one job");
        Ok(())
    };
    assert_fault_finds_bug(test, Fault::LateCommit, "left 2, right 1: one job");
}

#[test]
fn a_retried_addition_is_counted_twice() {
    async fn buggy(client: &Client) -> Result<(), Error> {
        let (data, stat) = client.get_data("/count").await?;
        client.set_data("/count", (number(&data) + 1).to_string()).version(stat.version).await.map(drop)
    }

    /// Creates a node for the order in the same transaction, so a second attempt gets `NodeExists`.
    async fn corrected(client: &Client) -> Result<(), Error> {
        let (data, stat) = client.get_data("/count").await?;
        let sum = (number(&data) + 1).to_string();
        match client.multi().create("/count/order-17", b"").set_data("/count", sum, stat.version).await {
            Err(error) if error.code() == Some(ErrorCode::NodeExists) => Ok(()),
            added => added.map(drop),
        }
    }

    let test = async |cluster: Cluster, version| {
        set_up_nodes(&cluster, &[("/count", "0")]).await?;
        let client = &cluster.connect().await?;
        retry_on_fault(|| async move {
            if version == Version::Buggy { buggy(client).await } else { corrected(client).await }
        })
        .await?;
        assert_eq!(node_text(&cluster, "/count").as_deref(), Some("1"), "one addition");
        Ok(())
    };
    assert_fault_finds_bug(test, Fault::Lost, "one addition");
}

/// Two tellers each add 10 under a lock. The first reads the balance 0, pauses, and loses the lock.
/// The second stores 10. Unless the store checks fencing tokens, the first then stores 10 as well.
#[test]
fn a_check_before_an_unfenced_write_loses_a_deposit() {
    /// A store outside ZooKeeper.
    #[derive(Default)]
    struct Account {
        balance: u32,
        /// The highest token that the store has seen.
        newest: Option<FencingToken>,
    }

    async fn deposit(client: Client, account: Arc<Mutex<Account>>, version: Version) -> Result<(), Error> {
        let lock = Lock::new(&client, "/lock")?;
        loop {
            let guard = retry_on_fault(|| lock.acquire()).await?;
            let token = Some(guard.fencing_token());
            let balance = {
                let mut account = account.lock().unwrap();
                // Reads register the token too, so a former holder cannot write after this read.
                account.newest = account.newest.max(token);
                account.balance
            };
            // The bug: the process may pause after this check, and lose the lock before it writes.
            // Only the store can detect that, by comparing tokens.
            let still_holds = matches!(client.exists(guard.path()).await, Ok(Some(_)));
            let mut account = account.lock().unwrap();
            let is_fenced_off = version == Version::Corrected && token < account.newest;
            if still_holds && !is_fenced_off {
                account.balance = balance + 10;
                return Ok(());
            }
        }
    }

    let test = async |cluster: Cluster, version| {
        set_up_nodes(&cluster, &[("/lock", "")]).await?;
        let account = Arc::new(Mutex::new(Account::default()));
        let mut tellers = JoinSet::new();
        // The second teller gets no faults, and takes over the lock while the first is paused.
        for client in [cluster.connect().await?, cluster.reliable().connect().await?] {
            tellers.spawn(deposit(client, account.clone(), version));
        }
        tellers.join_all().await.into_iter().collect::<Result<(), _>>()?;
        assert_eq!(account.lock().unwrap().balance, 20, "two deposits");
        Ok(())
    };
    assert_fault_finds_bug(test, Fault::Paused, "left 10, right 20: two deposits");
}

#[test]
fn an_ignored_resync_leaves_a_setting_stale() {
    async fn follow(client: Client, setting: watch::Sender<u32>, version: Version) -> Result<(), Error> {
        loop {
            let mut watcher = retry_on_fault(|| client.add_watch("/limit", AddWatchMode::Persistent)).await?;
            setting.send_replace(number(&retry_on_fault(|| client.get_data("/limit")).await?.0));
            loop {
                let should_read = match watcher.recv().await {
                    Ok(event) => event.kind == WatchedEventKind::NodeDataChanged,
                    // After a reconnect, the watcher gets this error in place of the changes that
                    // it has missed. The buggy version ignores it.
                    Err(error) if *error.kind() == ErrorKind::Resync => version == Version::Corrected,
                    Err(_) => break,
                };
                if should_read {
                    setting.send_replace(number(&retry_on_fault(|| client.get_data("/limit")).await?.0));
                }
            }
        }
    }

    let test = async |cluster: Cluster, version| {
        let operator = set_up_nodes(&cluster, &[("/limit", "1")]).await?;
        let (sender, setting) = watch::channel(0);
        tokio::spawn(follow(cluster.connect().await?, sender, version));
        // Both sleeps are in virtual time, and only need to outlast a fault and the recovery.
        sleep_secs(120).await;
        operator.set_data("/limit", b"2").await?;
        sleep_secs(120).await;
        assert_eq!(*setting.borrow(), 2, "the newest limit");
        Ok(())
    };
    assert_fault_finds_bug(test, Fault::Cut, "left 1, right 2: the newest limit");
}

#[test]
fn a_refused_read_is_taken_for_a_missing_node() {
    async fn buggy(client: &Client) -> Result<u32, Error> {
        loop {
            match client.get_data("/replicas").await {
                Ok((data, _)) => return Ok(number(&data)),
                // The bug: any server error selects the default, even `ThrottledOp`.
                Err(error) if matches!(error.kind(), ErrorKind::Server(_)) => return Ok(1),
                Err(_) => {}
            }
        }
    }

    async fn corrected(client: &Client) -> Result<u32, Error> {
        match retry_on_fault(|| client.get_data("/replicas")).await {
            Err(error) if *error.kind() == ErrorKind::Server(ErrorCode::NoNode) => Ok(1),
            read => Ok(number(&read?.0)),
        }
    }

    let test = async |cluster: Cluster, version| {
        set_up_nodes(&cluster, &[("/replicas", "3")]).await?;
        let client = cluster.connect().await?;
        let replicas = if version == Version::Buggy { buggy(&client).await? } else { corrected(&client).await? };
        assert_eq!(replicas, 3, "the configured number");
        Ok(())
    };
    assert_fault_finds_bug(test, Fault::Throttled, "left 1, right 3: the configured number");
}
