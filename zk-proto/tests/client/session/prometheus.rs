//! The metrics page, as a scraper sees it.

use std::{collections::BTreeMap, time::Duration};

use zk_proto::{
    Client, ErrorCode,
    client::{Builder, OnExpiry},
    code::OpCode,
    metrics::{LabelError, PrometheusPage},
    recipes::{LeaderLatch, Lock, MultiLock, RwLock, Semaphore, run_every},
};
use zk_testing::tokio::Cluster;

use crate::support::cluster::{SECOND, TestResult, cluster_and_client, sleep_secs};

/// Returns the value of each series.
fn samples(page: &str) -> BTreeMap<String, f64> {
    let mut samples = BTreeMap::new();
    for line in page.lines().filter(|line| !line.starts_with('#')) {
        let (series, value) = line.rsplit_once(' ').unwrap();
        assert_eq!(samples.insert(series.to_owned(), value.parse().unwrap()), None, "{series} occurs twice");
    }
    samples
}

fn scrape(client: &Client) -> BTreeMap<String, f64> {
    samples(&client.metrics().to_prometheus())
}

/// Prometheus computes an increase from two samples. If a counter first appeared with the value 1,
/// an alert would miss its first event.
#[tokio::test(start_paused = true)]
async fn counters_are_zero_before_their_first_event() {
    let cluster = Cluster::new();
    let client = cluster.connect().await.unwrap();
    let before = scrape(&client);

    client.get_data("/missing").await.unwrap_err();
    cluster.cut_after(OpCode::SetData);
    client.set_data("/", b"").await.unwrap_err();
    // Each sleep lets the client connect again. Any time that is long enough would do.
    tokio::time::sleep(Duration::from_secs(60)).await;
    cluster.expire_sessions();
    tokio::time::sleep(Duration::from_secs(60)).await;

    let after = scrape(&client);
    for series in [
        r#"zk_requests_total{operation="setData",outcome="lost"}"#,
        r#"zk_server_errors_total{code="NoNode"}"#,
        r#"zk_losses_total{cause="server-closed"}"#,
        "zk_sessions_expired_total",
    ] {
        assert_eq!(before.get(series), Some(&0.0), "{series}");
        assert_eq!(after.get(series), Some(&1.0), "{series}");
    }
    // Only the latency histograms may appear later, with the first request of their operation.
    for series in after.keys().filter(|series| !series.starts_with("zk_request_seconds")) {
        assert!(before.contains_key(series), "{series} was missing at first");
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_client_that_will_not_connect_again_shows_as_ended() {
    let cluster = Cluster::new();
    let renewing = cluster.connect().await.unwrap();
    let ending = cluster.connect_with(Builder::new("zk1").unwrap().on_expiry(OnExpiry::End)).await.unwrap();
    assert_eq!(scrape(&ending)["zk_ended"], 0.0);
    let mut states = renewing.states();

    cluster.expire_sessions();
    while !matches!(states.next().await, Some(zk_proto::State::Ended(_))) {}
    assert_eq!(scrape(&renewing)["zk_ended"], 0.0);
    tokio::time::sleep(Duration::from_secs(60)).await;

    assert_eq!([&renewing, &ending].map(|client| scrape(client)["zk_ended"]), [0.0, 1.0]);
    renewing.close().await.unwrap();
    assert_eq!(scrape(&renewing)["zk_ended"], 1.0);
}

#[tokio::test(start_paused = true)]
async fn errors_of_batched_reads_and_transactions_count_by_code() {
    let cluster = Cluster::new();
    let client = cluster.connect().await.unwrap().with_small_nodes(100);
    // A successful transaction counts no error. The failed one below counts only the `NodeExists`
    // of `/a`.
    client.multi().create("/a", b"").await.unwrap();

    client.multi().check("/a", None).create("/a", b"").create("/b", b"").await.unwrap_err();
    // Send many reads before awaiting any, so that they queue up and are batched.
    let reads = Vec::from_iter((0..200).map(|_| client.get_data("/missing").send()));
    for read in reads {
        read.await.unwrap_err();
    }

    assert!(cluster.requests().contains_key(&OpCode::MultiRead));
    assert_eq!(client.metrics().server_errors, [(ErrorCode::NodeExists, 1), (ErrorCode::NoNode, 200)]);
}

#[tokio::test(start_paused = true)]
async fn several_clients_share_a_page_with_escaped_labels() {
    let cluster = Cluster::new();
    let first = cluster.connect().await.unwrap();
    let second = cluster.connect().await.unwrap();
    first.get_data("/").await.unwrap();
    second.close().await.unwrap();

    let mut page = PrometheusPage::new();
    page.add(&[("zone", "süd"), ("client", "a")], first.metrics()).unwrap();
    page.add(&[("client", "\"b\"\\\n")], second.metrics()).unwrap();

    let text = page.to_string();
    let connected = r#"
# TYPE zk_connected gauge
zk_connected{client="a",zone="süd"} 1
zk_connected{client="\"b\"\\\n"} 0
"#;
    assert!(text.contains(connected), "{text}");
    let samples = samples(&text);
    assert_eq!(samples[r#"zk_request_seconds_bucket{client="a",zone="süd",operation="getData",le="+Inf"}"#], 1.0);
    assert_eq!(samples.len(), scrape(&first).len() + scrape(&second).len());
}

#[tokio::test(start_paused = true)]
async fn labels_that_would_make_the_page_invalid_are_refused() {
    let cluster = Cluster::new();
    let metrics = cluster.connect().await.unwrap().metrics();
    let mut page = PrometheusPage::new();
    page.add(&[("a", "1"), ("b", "2")], metrics.clone()).unwrap();
    let before = page.to_string();
    let mut refusal = |labels: &[(&str, &str)]| page.add(labels, metrics.clone()).unwrap_err();

    for name in ["", "1st", "my-client", "ü", "a\n"] {
        assert_eq!(refusal(&[(name, "x")]), LabelError::InvalidName(name.into()));
    }
    for name in ["__name__", "operation", "outcome", "code", "cause", "le", "quantile"] {
        assert_eq!(refusal(&[(name, "x")]), LabelError::ReservedName(name.into()));
    }
    assert_eq!(refusal(&[("a", "1"), ("a", "2")]), LabelError::DuplicateName("a".into()));
    // Prometheus ignores label order and empty values, so these are the first client's labels.
    assert_eq!(refusal(&[("b", "2"), ("c", ""), ("a", "1")]), LabelError::DuplicateClient);
    assert_eq!(page.to_string(), before);
}

#[tokio::test(start_paused = true)]
async fn the_series_have_the_names_labels_and_values_of_the_page() -> TestResult {
    let (_cluster, client) = cluster_and_client().await;
    client.get_data("/").await?;
    let metrics = client.metrics();
    let find = |name: &str| metrics.series().filter(|series| series.name == name).last().unwrap();

    let connected = find("zk_connected");
    assert_eq!((connected.value, connected.is_counter, connected.labels), (1.0, false, vec![]));
    assert_eq!(connected.help, "Whether a server serves the session.");
    let bucket = find("zk_request_seconds_bucket");
    assert_eq!(bucket.labels, [("operation", "getData".into()), ("le", "+Inf".into())]);
    assert_eq!((bucket.value, bucket.is_counter), (1.0, true));
    assert_eq!(metrics.series().count(), samples(&metrics.to_prometheus()).len());
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn leading_counts_the_terms_that_last() -> TestResult {
    let (cluster, client) = cluster_and_client().await;
    let leading = async || {
        sleep_secs(1).await;
        scrape(&client)["zk_leading"]
    };
    let [first, _waiting, _other] = ["/a", "/a", "/b"].map(|path| LeaderLatch::new(&client, path).unwrap().campaign());
    assert_eq!(leading().await, 2.0);

    cluster.refuse_connections(true);
    cluster.cut_connections();
    assert_eq!(leading().await, 0.0);
    cluster.refuse_connections(false);
    sleep_secs(5).await;
    assert_eq!(leading().await, 2.0);

    drop(first);
    assert_eq!(leading().await, 2.0);
    client.close().await?;
    assert_eq!(leading().await, 0.0);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn each_waiting_acquire_counts_its_own_time_once() -> TestResult {
    let (_cluster, client) = cluster_and_client().await;
    let waits = || ["zk_lock_wait_seconds_count", "zk_lock_wait_seconds_sum"].map(|name| scrape(&client)[name].round());
    let (lock, rw_lock) = (Lock::new(&client, "/lock")?, RwLock::new(&client, "/rw")?);
    let (several, semaphore) = (MultiLock::new(&client, ["/a", "/b"])?, Semaphore::new(&client, "/semaphore", 1)?);
    // The time that the client is idle before a call is no wait.
    sleep_secs(2).await;

    let _held = (lock.acquire().await?, rw_lock.write().await?, several.acquire().await?, semaphore.acquire().await?);
    assert!(lock.acquire_now().await.is_err() && several.acquire_now().await.is_err());
    assert!(semaphore.acquire_now().await.is_err());
    assert_eq!(waits(), [4.0, 0.0]);

    assert!(lock.acquire_within(SECOND).await.is_err() && rw_lock.read_within(SECOND).await.is_err());
    assert!(several.acquire_within(SECOND).await.is_err() && semaphore.acquire_within(SECOND).await.is_err());
    assert_eq!(waits(), [8.0, 4.0]);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_periodic_job_counts_failures_and_overruns_but_no_stop_and_no_lock_wait() -> TestResult {
    let (_cluster, client) = cluster_and_client().await;
    let periods = run_every(&client, "/report", SECOND * 100, async |turn| {
        if turn.attempt < 3 { Err("the disk is full") } else { std::future::pending().await }
    });

    client.run_until(sleep_secs(150), periods).await?;

    let samples = scrape(&client);
    assert_eq!((samples["zk_job_failures_total"], samples["zk_lock_wait_seconds_count"]), (3.0, 0.0));
    Ok(())
}

/// An alert on a misspelled or renamed series never fires. So each `zk_` name in the `expr:` lines
/// of the guide must be on the page.
#[tokio::test(start_paused = true)]
async fn a_new_client_exports_every_series_of_the_guides_alert_rules() {
    let cluster = Cluster::new();
    let mut metrics = cluster.connect().await.unwrap().metrics();
    // Only a client with a certificate has this value, and the cluster has no TLS.
    metrics.tls_certificate_expiry = Some(1);
    let samples = samples(&metrics.to_prometheus());

    let rules =
        include_str!("../../../../zk-tokio/src/guide/operating.md").lines().filter(|line| line.contains("expr:"));
    let names: Vec<_> =
        rules.flat_map(|rule| rule.split([' ', '(', ')', '['])).filter(|word| word.starts_with("zk_")).collect();

    assert!(!names.is_empty());
    for name in names {
        assert!(samples.contains_key(name), "{name}");
    }
}
