//! `Cluster`, the in-memory server on tokio's clock: virtual time, the skipped heartbeats of idle
//! clients, session expiry at a chosen request, and configuration.
//!
//! To make long sleeps cheap, a `Cluster` accounts for an idle client's heartbeats without
//! exchanging them. Sessions have the default timeout of 10 s, with a heartbeat every quarter of
//! it.

use std::{assert_matches, time::Duration};

use tokio::time::{Instant, timeout};
use zk_testing::{TestServer, server::Version, tokio::Cluster};
use zk_tokio::{
    Acl, Client, End, Error, ErrorCode, ErrorKind, Sent, State,
    acl::Perms,
    code::OpCode,
    recipes::{LeaderLatch, NodeCache},
};

use crate::support::{
    cluster::{TestResult, child_count, cluster_and_client, sleep_secs},
    retries::retry_on_fault,
};

/// Creates a node below `/batches` each minute while it leads.
async fn my_service(client: Client) -> Result<(), Error> {
    let candidate = LeaderLatch::new(&client, "/leader")?.campaign();
    loop {
        let work = async |_| {
            loop {
                sleep_secs(60).await;
                _ = client.create("/batches/b", b"").sequential().parents().await;
            }
        };
        _ = candidate.lead::<(), _>(work).await?;
    }
}

#[tokio::test(start_paused = true)]
async fn a_day_of_virtual_time_counts_heartbeats_without_sending_them() -> TestResult {
    let (cluster, client) = cluster_and_client().await;
    tokio::spawn(my_service(client.clone()));

    // A day of 1,440 minutes, and half a minute more.
    sleep_secs(86_430).await;

    let metrics = client.metrics();
    assert_eq!(child_count(&cluster, "/batches"), 1440);
    assert_eq!(metrics.sessions, 1);
    assert_eq!(metrics.links_lost, 0);
    // The bound allows 100 bytes for each create. A client that had really sent the day's
    // heartbeats would exceed it.
    assert!(metrics.bytes_sent < 1440 * 100, "{} bytes", metrics.bytes_sent);
    assert!(cluster.requests()[&OpCode::Ping] > 24_000, "skipped heartbeats are counted");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn skipped_heartbeats_still_advance_the_clients_clock_and_validity() -> TestResult {
    let (_cluster, client) = cluster_and_client().await;
    let before = client.driver_time();

    sleep_secs(3601).await;

    // The driver's time is that of the last heartbeat, at 3,600 s. From there, the session counts
    // as valid for three quarters of its timeout.
    assert_eq!(client.driver_time().saturating_since(before).as_secs_f64().round(), 3600.0);
    assert_eq!(client.valid_until(), Some(client.driver_time() + Duration::from_millis(7500)));
    let start = Instant::now();
    client.sleep(Duration::from_secs(100)).await?;
    assert_eq!(start.elapsed(), Duration::from_secs(100));
    // The client must not mistake the skipped time for a scheduling delay or a lost connection.
    assert_eq!(client.metrics().late_runs.count(), 0);
    assert!(client.last_loss().is_none());
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_session_of_an_idle_client_expires_a_timeout_after_its_last_heartbeat() -> TestResult {
    let (cluster, client) = cluster_and_client().await;
    client.create("/worker", b"").ephemeral().await?;
    sleep_secs(3602).await;

    cluster.refuse_connections(true);
    cluster.cut_connections();

    // The last heartbeat was 2 s ago, so the session has 8 s left.
    sleep_secs(7).await;
    assert!(cluster.get("/worker").is_some());
    sleep_secs(2).await;
    assert!(cluster.get("/worker").is_none());
    assert_eq!(client.state(), State::PresumedLost);
    Ok(())
}

/// The cluster must stop accounting for skipped heartbeats while the server is paused. Otherwise
/// the client would never notice the silence. The pause outlasts the session timeout, so the client
/// returns with a new session.
#[tokio::test(start_paused = true)]
async fn an_idle_client_notices_a_paused_server_and_comes_back() -> TestResult {
    let (cluster, client) = cluster_and_client().await;
    let first = client.session();
    sleep_secs(3600).await;

    cluster.pause();
    sleep_secs(60).await;
    assert_eq!(client.state(), State::PresumedLost);
    cluster.resume();
    sleep_secs(60).await;

    assert_matches!(client.state(), State::Connected { session, .. } if Some(session) != first);
    assert_eq!(cluster.sessions().len(), 1);
    assert_eq!(cluster.connections(), 1);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_watcher_learns_when_the_session_of_a_crashed_client_expires() -> TestResult {
    let cluster = Cluster::new();
    let crashing = cluster.connect().await?;
    let observer = cluster.connect().await?;
    crashing.create("/worker", b"").ephemeral().await?;
    let (_, watcher) = observer.exists("/worker").watch().await?;
    sleep_secs(101).await;

    let start = Instant::now();
    // Like a crash, this abandons the session without closing it.
    crashing.detach();
    watcher.changed().await?;

    // The timeout counts from the last heartbeat, 1 s before the crash.
    assert_eq!(start.elapsed().as_secs(), 9);
    Ok(())
}

/// A fault that waits for a ping must trigger even though the cluster has been skipping this idle
/// client's pings.
#[tokio::test(start_paused = true)]
async fn a_fault_can_be_injected_at_a_heartbeat() -> TestResult {
    let (cluster, client) = cluster_and_client().await;
    sleep_secs(100).await;

    cluster.expire_before(OpCode::Ping);
    sleep_secs(100).await;

    assert_eq!(client.metrics().expired, 1);
    Ok(())
}

/// A server sends no watch event for a node that the client may not read, so recipes recheck their
/// nodes periodically. A `Cluster` suppresses those checks until some node gets an ACL that
/// restricts reading.
#[tokio::test(start_paused = true)]
async fn recipes_check_for_withheld_events_once_an_acl_denies_a_read() -> TestResult {
    let cluster = Cluster::new();
    let writer = cluster.connect().await?;
    let reader = cluster.connect().await?;
    writer.create("/node", b"1").await?;
    let cache = NodeCache::new(&reader, "/node")?;
    cache.when(|node| node.data().map(drop)).await?;
    sleep_secs(100).await;

    writer.set_acl("/node", &[Acl::new(Perms::WRITE | Perms::ADMIN, "world", "anyone")]).await?;
    writer.set_data("/node", b"2").await?;
    writer.set_acl("/node", &Acl::open()).await?;

    // The write has sent no event, so only a recheck can find it. The timeout prevents a hang.
    timeout(Duration::from_secs(20), cache.when(|node| (node.data()? == "2").then_some(()))).await??;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn empty_containers_and_ttl_nodes_are_deleted_on_time() -> TestResult {
    let (_cluster, client) = cluster_and_client().await;
    client.create("/box", b"").container().await?;
    client.create("/box/item", b"").await?;
    sleep_secs(100).await;
    let (_, container) = client.exists("/box").watch().await?;

    let start = Instant::now();
    client.delete("/box/item").await?;
    container.changed().await?;
    // The server's next cleanup deletes the empty container, 1 s later.
    assert_eq!(start.elapsed(), Duration::from_secs(1));

    client.create("/brief", b"").ttl(Duration::from_secs(30)).await?;
    client.exists("/brief").watch().await?.1.changed().await?;
    // 1 s for the container, the TTL of 30 s, and 1 s until the server's next cleanup.
    assert_eq!(start.elapsed(), Duration::from_secs(32));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn only_delayed_replies_take_virtual_time_and_a_cut_loses_them() -> TestResult {
    let cluster = Cluster::new();
    let start = Instant::now();
    let client = cluster.connect().await?;
    for _ in 0..10 {
        client.create("/quick/n", b"").sequential().parents().await?;
    }
    cluster.delay_replies(Duration::from_secs(2));

    client.create("/slow", b"").await?;
    assert_eq!(start.elapsed(), Duration::from_secs(2));

    let pending = client.create("/lost", b"").send();
    sleep_secs(1).await;
    cluster.cut_connections();
    assert_eq!(pending.await, Err(ErrorKind::Lost.into()));
    assert!(cluster.get("/lost").is_some());
    Ok(())
}

/// Tokio's paused clock advances only while all tasks are idle. If every reply came at once, the
/// polling loop would keep the other task's sleep from ever ending.
#[tokio::test(start_paused = true)]
async fn time_passes_for_a_loop_that_polls() -> TestResult {
    let cluster = Cluster::new();
    let client = cluster.connect().await?;
    let late = cluster.connect().await?;
    tokio::spawn(async move {
        sleep_secs(1).await;
        late.create("/ready", b"").await
    });

    while client.exists("/ready").await?.is_none() {}

    // After 100 instant replies, the cluster delays each reply by 1 ms. So it takes about 1,100
    // polls for 1 s to pass.
    assert!(cluster.requests()[&OpCode::Exists] < 1200);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn builders_configure_the_server_and_its_clients() -> TestResult {
    let cluster = Cluster::from_builder(TestServer::builder().version(Version::V3_5))?;
    cluster.connect().await?.create("/app", b"").await?;
    let builder = zk_tokio::builder("zk1.invalid,zk2.invalid/app")?.session_timeout(Duration::from_secs(6));

    let client = cluster.connect_with(builder).await?;
    client.create("/node", b"").await?;

    assert!(cluster.get("/app/node").is_some());
    assert_matches!(client.state(), State::Connected { timeout, .. } if timeout == Duration::from_secs(6));
    // `getEphemerals` was added in ZooKeeper 3.6.
    assert_eq!(client.get_ephemerals("/").await.unwrap_err().code(), Some(ErrorCode::Unimplemented));
    Ok(())
}

#[cfg(feature = "tls")]
#[tokio::test(start_paused = true)]
async fn connecting_to_a_cluster_with_tls_is_an_error() -> TestResult {
    let tls = zk_proto::tls::Tls::builder().roots(zk_testing::Authority::new("test").pem()).build()?;

    let error = Cluster::new().connect_with(zk_tokio::builder("zk1.invalid")?.tls(tls)).await.unwrap_err();

    assert!(error.to_string().contains("a Cluster has no TLS"), "{error}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_also_runs_on_threads_and_in_real_time() -> TestResult {
    let cluster = Cluster::new();
    let mut writers = tokio::task::JoinSet::new();
    for _ in 0..4 {
        let client = cluster.connect().await?;
        writers.spawn(async move {
            for _ in 0..50 {
                client.create("/jobs/j", b"").sequential().parents().await.unwrap();
            }
        });
    }
    writers.join_all().await;

    assert_eq!(child_count(&cluster, "/jobs"), 200);
    Ok(())
}

#[test]
#[should_panic(expected = "a Cluster needs a tokio runtime")]
fn a_cluster_outside_a_runtime_says_what_it_needs() {
    Cluster::new();
}

macro_rules! check_expiry_at_request {
    ($server:ident, $client:ident) => {
        $server.expire_before(OpCode::Create);
        assert_eq!($client.exists("/early").await?, None, "only a create triggers the expiry");
        let error = $client.create("/early", b"").await.unwrap_err();
        // The error depends on whether the client learns of the disconnect or the expiry first.
        std::assert_matches!(
            error.kind(),
            ErrorKind::Lost | ErrorKind::Ended { end: End::Expired, sent: Sent::Perhaps },
            "{error}"
        );
        assert!($server.get("/early").is_none());

        // Wait for the next session.
        retry_on_fault(|| $client.exists("/")).await?;
        $server.expire_after(OpCode::Multi);
        let ephemeral = zk_tokio::request::Create2::new("/mine", b"").mode(zk_tokio::CreateMode::Ephemeral);
        $client.multi().create("/late", b"").create_with(ephemeral).await?;
        // The transaction was applied, and then the expiry has deleted its ephemeral node.
        assert!($server.get("/late").is_some() && $server.get("/mine").is_none());

        retry_on_fault(|| $client.exists("/")).await?;
        assert_eq!($client.metrics().expired, 2);
    };
}

#[tokio::test(start_paused = true)]
async fn a_cluster_expires_a_session_before_or_after_a_request() -> TestResult {
    let (cluster, client) = cluster_and_client().await;
    check_expiry_at_request!(cluster, client);
    Ok(())
}

#[tokio::test]
async fn a_test_server_expires_a_session_before_or_after_a_request() -> TestResult {
    let server = TestServer::start()?;
    let client = zk_tokio::connect(&server.connect_string()).await?;
    check_expiry_at_request!(server, client);
    Ok(())
}

/// A follower of ClickHouse Keeper does not report reads to its leader. So the client has to send
/// heartbeats even while it is busy reading.
#[tokio::test(start_paused = true)]
async fn a_session_that_only_reads_stays_alive_on_keeper() -> TestResult {
    const TIMEOUT: Duration = Duration::from_secs(6);
    let cluster = Cluster::from_builder(TestServer::builder().version(Version::Keeper26))?;
    let client = cluster.connect_with(zk_tokio::builder("keeper")?.session_timeout(TIMEOUT)).await?;
    let session = client.session();

    // Read for four session timeouts, so often that the connection is never idle.
    for _ in 0..200 {
        client.exists("/").await?;
        tokio::time::sleep(TIMEOUT / 50).await;
    }

    assert_eq!(client.session(), session);
    Ok(())
}

/// ClickHouse Keeper closes the connection instead of answering `closeSession`.
#[tokio::test(start_paused = true)]
async fn a_close_on_keeper_succeeds_unless_the_connection_was_lost_before() -> TestResult {
    for version in [Version::Keeper, Version::Keeper26] {
        let cluster = Cluster::from_builder(TestServer::builder().version(version))?;
        let idle = cluster.connect().await?;
        let owner = cluster.connect().await?;
        let cut_off = cluster.connect().await?;
        owner.create("/own", b"").ephemeral().await?;
        cut_off.create("/left", b"").ephemeral().await?;

        idle.close().await?;
        owner.close().await?;
        cluster.refuse_connections(true);
        cluster.cut_connections();
        sleep_secs(1).await;
        let unconfirmed = cut_off.close().await;

        assert_eq!(cluster.get("/own"), None);
        assert_eq!(unconfirmed, Err(ErrorKind::CloseIncomplete { abandoned_writes: 0, is_confirmed: false }.into()));
    }
    Ok(())
}
