//! Twelve bugs that applications have reported on GitHub, each rebuilt as a small program with a
//! corrected version.
//!
//! Each program's doc comment describes its bug.
//!
//! The session timeout is 10 s. `Fault::Slow` delays one message by about 3 to 6 s, so it outlasts
//! the sleeps and timeouts of 1 s in these programs.

use std::{
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::time::{Instant, timeout};
use zk_testing::tokio::{Cluster, Fault};
use zk_tokio::{
    Client, Error, ErrorCode, ErrorKind, State,
    recipes::{KeptNode, Lock},
};

use crate::support::{
    Version::{self, Buggy, Corrected},
    assert_fault_finds_bug,
    cluster::{TestResult, node_text, set_up_nodes, sleep_secs},
    ensure_node,
    retries::{is_caused_by_fault, retry_on_fault},
    sync_and_list,
};

/// The fix for the three registration bugs: `KeptNode` recreates the node whenever it is missing.
async fn keep_registered(client: &Client) -> Result<(), Error> {
    let _kept = KeptNode::new(client, "/broker")?.keep();
    pending().await
}

/// Runs a broker, and checks that it has its node when all faults have ended.
async fn assert_broker_ends_up_registered<F>(
    cluster: Cluster,
    broker: impl FnOnce(Client) -> F + Copy + Send + 'static,
) -> TestResult
where
    F: Future<Output = Result<(), Error>> + Send,
{
    cluster.process("broker", move |process| async move { broker(process.connect().await.unwrap()).await.unwrap() });
    // Ample time for a fault to end, and for the old session to expire.
    sleep_secs(150).await;
    assert!(cluster.get("/broker").is_some(), "not registered");
    Ok(())
}

/// A broker creates its ephemeral node only when it starts.
async fn registers_once(cluster: Cluster, version: Version) -> TestResult {
    let broker = move |client: Client| async move {
        if version == Corrected {
            return keep_registered(&client).await;
        }
        retry_on_fault(|| client.create("/broker", b"").ephemeral()).await?;
        pending().await
    };
    assert_broker_ends_up_registered(cluster, broker).await
}

/// Reported in pinterest/memq#55.
#[test]
fn an_expiry_unregisters_a_broker() {
    assert_fault_finds_bug(registers_once, Fault::Expired, "not registered");
}

/// A broker registers after each reconnect, and ignores `NodeExists`. But the existing node belongs
/// to its expired session, and is about to be deleted.
async fn ignores_node_exists(cluster: Cluster, version: Version) -> TestResult {
    let broker = move |client: Client| async move {
        if version == Corrected {
            return keep_registered(&client).await;
        }
        let mut states = client.states();
        while let Some(state) = states.next().await {
            if matches!(state, State::Connected { .. }) {
                _ = retry_on_fault(|| client.create("/broker", b"").ephemeral()).await;
            }
        }
        Ok(())
    };
    assert_broker_ends_up_registered(cluster, broker).await
}

/// Reported in apache/dubbo#5135.
#[test]
fn a_node_of_an_expired_session_prevents_registration() {
    assert_fault_finds_bug(ignores_node_exists, Fault::Leftover, "not registered");
}

/// After a crash, a broker finds its node and skips the registration. But the node belongs to the
/// old session, and is deleted when that session expires.
async fn trusts_its_old_node(cluster: Cluster, version: Version) -> TestResult {
    let broker = move |client: Client| async move {
        if version == Buggy && retry_on_fault(|| client.exists("/broker")).await?.is_some() {
            return pending().await;
        }
        keep_registered(&client).await
    };
    assert_broker_ends_up_registered(cluster, broker).await
}

/// Reported in apache/pulsar#913.
#[test]
fn a_node_from_before_a_crash_prevents_registration() {
    assert_fault_finds_bug(trusts_its_old_node, Fault::Crashed, "not registered");
}

/// A job manager creates an empty node, and writes its status in a second request. If it crashes in
/// between, it finds an empty status when it restarts.
async fn creates_and_then_fills(cluster: Cluster, version: Version) -> TestResult {
    let manager = cluster.process("manager", move |process| async move {
        let client = process.connect().await?;
        if let Ok((status, _)) = retry_on_fault(|| client.get_data("/job")).await {
            assert_eq!(status, "running", "unreadable status");
        } else if version == Buggy {
            ensure_node(&client, "/job").await?;
            retry_on_fault(|| client.set_data("/job", b"running")).await?;
        } else {
            // A retry after a lost reply fails with `NodeExists`. The node is checked below.
            _ = retry_on_fault(|| client.create("/job", b"running")).await;
        }
        Ok::<_, Error>(())
    });
    manager.await??;
    assert_eq!(node_text(&cluster, "/job").as_deref(), Some("running"));
    Ok(())
}

/// Reported in apache/flink#15393.
#[test]
fn a_crash_leaves_an_empty_status() {
    assert_fault_finds_bug(creates_and_then_fills, Fault::Crashed, "unreadable status");
}

/// A controller takes over the tasks of a failed host, after it has learned of them outside
/// ZooKeeper. It lists them without a `sync`, although its server may not have them yet.
async fn sweeps_without_sync(cluster: Cluster, version: Version) -> TestResult {
    let host = set_up_nodes(&cluster, &[("/host", "")]).await?;
    let sweeper = cluster.connect().await?;
    host.create("/host/task", b"").await?;

    let tasks = match version {
        Buggy => retry_on_fault(|| sweeper.get_children("/host")).await?.0.len(),
        Corrected => sync_and_list(&sweeper, "/host").await?.len(),
    };
    assert_eq!(tasks, 1, "a task is forgotten");
    Ok(())
}

/// Reported in pravega/pravega#3985.
#[test]
fn a_lagging_server_hides_a_task() {
    assert_fault_finds_bug(sweeps_without_sync, Fault::Lagging, "a task is forgotten");
}

/// A client lists the endpoints and reads each, and treats `NoNode` as fatal. The endpoint leaves
/// after 1 s, so the read fails only if a delay puts that delete between the list and the read.
async fn reads_each_child(cluster: Cluster, version: Version) -> TestResult {
    let endpoint = set_up_nodes(&cluster, &[("/web/a", "")]).await?;
    let client = cluster.connect().await?;
    tokio::spawn(async move {
        sleep_secs(1).await;
        endpoint.delete("/web/a").await
    });

    for name in retry_on_fault(|| client.get_children("/web")).await?.0.iter() {
        let path = format!("/web/{name}");
        match retry_on_fault(|| client.get_data(&path)).await {
            Err(error) if *error.kind() == ErrorKind::Server(ErrorCode::NoNode) && version == Corrected => {}
            read => _ = read?,
        }
    }
    Ok(())
}

/// Reported in line/armeria#839.
#[test]
fn a_listed_child_is_deleted_before_it_is_read() {
    assert_fault_finds_bug(reads_each_child, Fault::Slow, "no such node");
}

/// Two deployments, 1 s apart, create their namespace if it is missing. If the first is delayed,
/// both find it missing, and the later create fails with `NodeExists`.
async fn checks_and_then_creates(cluster: Cluster, version: Version) -> TestResult {
    let deploy = async |delay| {
        let client = cluster.connect().await?;
        sleep_secs(delay).await;
        match retry_on_fault(|| client.exists("/namespace")).await? {
            Some(_) => Ok(()),
            None if version == Buggy => client.create("/namespace", b"").await.map(drop),
            None => ensure_node(&client, "/namespace").await,
        }
    };
    tokio::try_join!(deploy(0), deploy(1))?;
    Ok(())
}

/// Reported in TencentBlueKing/bk-bcs#227.
#[test]
fn a_node_appears_between_check_and_create() {
    assert_fault_finds_bug(checks_and_then_creates, Fault::Slow, "exists");
}

/// A database manager waits a second for a write, and continues as if it had succeeded.
async fn ignores_a_timeout(cluster: Cluster, version: Version) -> TestResult {
    set_up_nodes(&cluster, &[("/timeline", "1")]).await?;
    let client = cluster.connect().await?;

    while timeout(Duration::from_secs(1), retry_on_fault(|| client.set_data("/timeline", b"2"))).await.is_err() {
        if version == Buggy {
            break;
        }
    }
    assert_eq!(node_text(&cluster, "/timeline").as_deref(), Some("2"), "not stored");
    Ok(())
}

/// Reported in yandex/pgconsul#22.
#[test]
fn a_timed_out_write_is_assumed_to_be_stored() {
    assert_fault_finds_bug(ignores_a_timeout, Fault::Slow, "not stored");
}

/// A replica announces a part of a table, and deletes its files if that returns an error. But after
/// a lost reply, the announcement may exist despite the error.
async fn undoes_a_lost_write(cluster: Cluster, version: Version) -> TestResult {
    set_up_nodes(&cluster, &[("/parts", "")]).await?;
    let client = cluster.connect().await?;

    let has_files = match client.create("/parts/17", b"").await {
        Ok(_) => true,
        Err(error) if version == Buggy || error.is_certainly_not_applied() => false,
        Err(_) => !sync_and_list(&client, "/parts").await?.is_empty(),
    };
    assert_eq!(cluster.get("/parts/17").is_some(), has_files, "an announced part is missing");
    Ok(())
}

/// Reported in ClickHouse/ClickHouse#2939.
#[test]
fn an_applied_write_is_assumed_to_have_failed() {
    assert_fault_finds_bug(undoes_a_lost_write, Fault::Lost, "part is missing");
}

/// A consumer gives up for good after two retries.
async fn retries_twice(cluster: Cluster, version: Version) -> TestResult {
    set_up_nodes(&cluster, &[("/assignment", "")]).await?;
    let client = cluster.connect().await?;

    for retries in 0.. {
        match client.get_data("/assignment").timeout(Duration::from_secs(10)).await {
            Ok(_) => break,
            Err(error) if version == Buggy && retries == 2 => return Err(error.into()),
            Err(_) => {}
        }
    }
    Ok(())
}

/// Reported in allegro/hermes#652.
#[test]
fn a_partition_outlasts_all_retries() {
    assert_fault_finds_bug(retries_twice, Fault::Isolated, "no reply in time");
}

/// A leader works for a session timeout after it has noticed that its connection is lost. That is
/// too long: the server counts the timeout from the leader's last message, which was earlier.
async fn counts_from_suspension(cluster: Cluster, version: Version) -> TestResult {
    // A leader logs its fencing token for each second of work. If leaders overlap, an older token
    // follows a newer one.
    let work_log = Arc::new(Mutex::new(Vec::new()));
    let session_timeout = Duration::from_secs(10);
    let lead = |client: Client| {
        let work_log = work_log.clone();
        async move {
            let lock = Lock::new(&client, "/leader")?;
            let guard = retry_on_fault(|| lock.acquire()).await?;
            let mut last_connected = Instant::now();
            // Work for two session timeouts, so that a successor can take over meanwhile.
            for _ in 0..20 {
                if matches!(client.state(), State::Connected { session, .. } if session == guard.session()) {
                    last_connected = Instant::now();
                }
                let end = match version {
                    Buggy => Some(last_connected + session_timeout),
                    Corrected => guard.valid_until().and_then(|end| client.to_clock(end)),
                };
                let is_still_leader = end.is_some_and(|end| Instant::now() < end);
                if !is_still_leader {
                    break;
                }
                work_log.lock().unwrap().push(guard.fencing_token());
                sleep_secs(1).await;
            }
            Ok::<_, Error>(())
        }
    };
    set_up_nodes(&cluster, &[("/leader", "")]).await?;
    let first = cluster.connect().await?;
    let second = cluster.reliable().connect().await?;

    tokio::try_join!(lead(first), lead(second))?;
    assert!(work_log.lock().unwrap().is_sorted(), "two leaders");
    Ok(())
}

/// Reported in apache/curator#980.
#[test]
fn a_partitioned_leader_overlaps_with_its_successor() {
    assert_fault_finds_bug(counts_from_suspension, Fault::Isolated, "two leaders");
}

/// A controller writes its decision without a check that it is still the controller.
async fn writes_without_a_fence(cluster: Cluster, version: Version) -> TestResult {
    // Writes the controller's fencing token to `/state`. Returns the token, or `None` if the write
    // fails.
    let control = async |client: Client| {
        let lock = Lock::new(&client, "/controller")?;
        let guard = retry_on_fault(|| lock.acquire()).await?;
        let token = guard.fencing_token();
        let transaction = if version == Buggy { client.multi() } else { guard.transaction() };
        // A pause injected at this read lets the other controller take over before the write.
        retry_on_fault(|| client.get_data("/state")).await?;
        if let Err(error) = transaction.set_data("/state", token.to_string(), None).await {
            // `NoNode` is the fence at work: the transaction checks that the lock's node exists.
            assert!(is_caused_by_fault(&error) || error.code() == Some(ErrorCode::NoNode), "{error}");
            return Ok(None);
        }
        Ok::<_, Error>(Some(token))
    };
    set_up_nodes(&cluster, &[("/controller", ""), ("/state", "0")]).await?;
    let first = cluster.connect().await?;
    let second = cluster.reliable().connect().await?;

    // Only `first` gets faults, so `second` always writes. A later holder of the lock has a greater
    // token, so `/state` must end with the greatest token that was written.
    let (first_token, second_token) = tokio::try_join!(control(first), control(second))?;
    let written: i64 = node_text(&cluster, "/state").unwrap_or_default().parse()?;
    let newest: i64 = first_token.max(second_token).ok_or("neither controller has written")?.to_string().parse()?;
    // `written` can be greater: a write whose reply is lost is applied, but returns no token.
    assert!(written >= newest, "an old leader has overwritten the state of its successor");
    Ok(())
}

/// Reported in apache/kafka#5101.
#[test]
fn a_paused_leader_overwrites_its_successor() {
    assert_fault_finds_bug(writes_without_a_fence, Fault::Paused, "an old leader");
}
