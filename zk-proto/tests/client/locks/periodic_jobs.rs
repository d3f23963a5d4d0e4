//! `run_every`. The cluster's clock begins at [`EPOCH`], which is the start of a period.

use std::{assert_matches, collections::VecDeque, future::pending, time::UNIX_EPOCH};

use tokio::{
    sync::{Notify, oneshot},
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};
use zk_testing::{
    size::sized,
    tokio::{Cluster, Explorer, Fault as Injected},
};

use crate::{
    prelude::*,
    support::cluster::{TestResult, cluster_and_client, node_text, sleep_secs},
};

const PATH: &str = "/report";
const EPOCH: u64 = 1_700_000_000;
const PERIOD: Duration = Duration::from_secs(100);

/// What the jobs of all hosts have done. Periods are numbered from 0.
#[derive(Clone, Default)]
struct History(Arc<Mutex<Events>>);

#[derive(Default)]
struct Events {
    /// The period and attempt of each start.
    started: Vec<(u64, u32)>,
    last_done: Vec<Option<u64>>,
    finished: Vec<u64>,
    /// Each running job holds a clone.
    running: Arc<()>,
    has_overlap: bool,
}

fn number_of(start: SystemTime) -> u64 {
    (start.duration_since(UNIX_EPOCH).unwrap().as_secs() - EPOCH) / PERIOD.as_secs()
}

impl History {
    fn events(&self) -> std::sync::MutexGuard<'_, Events> {
        self.0.lock().unwrap()
    }

    async fn job(&self, turn: &Turn, seconds: u64) -> Result<(), Error> {
        let _running = {
            let mut events = self.events();
            events.started.push((number_of(turn.start), turn.attempt));
            events.last_done.push(turn.last_done.map(number_of));
            events.has_overlap |= Arc::strong_count(&events.running) > 1;
            events.running.clone()
        };
        sleep_secs(seconds).await;
        self.events().finished.push(number_of(turn.start));
        Ok(())
    }

    /// Starts a host whose job takes `seconds`.
    async fn host(&self, cluster: &Cluster, seconds: u64) -> Host {
        let (history, client) = (self.clone(), cluster.connect().await.unwrap());
        let (signal, stop) = oneshot::channel();
        let task = tokio::spawn(async move {
            let periods = run_every(&client, PATH, PERIOD, async |turn| history.job(turn, seconds).await);
            client.run_until(stop, periods).await
        });
        Host { signal, task }
    }
}

/// Dropping it stops the host.
struct Host {
    signal: oneshot::Sender<()>,
    task: JoinHandle<Result<(), Error>>,
}

impl Host {
    async fn stop(self) {
        self.signal.send(()).unwrap();
        self.task.await.unwrap().unwrap();
    }
}

/// Runs two hosts for three periods with each fault, and passes their history to `check`.
fn explore_three_periods(explorer: Explorer, check: fn(&Events)) {
    explorer.with(Injected::Outage).with(Injected::Crashed).budget(sized(120, 600)).run(async |cluster: Cluster| {
        let history = History::default();
        for name in ["a", "b"] {
            let history = history.clone();
            cluster.process(name, move |process| {
                let history = history.clone();
                async move {
                    let client = Builder::new("cluster").unwrap().with_runtime(process).connect_lazy();
                    let Err(error) = run_every(&client, PATH, PERIOD, async |turn| history.job(turn, 15).await).await;
                    panic!("{error}");
                }
            });
        }

        sleep_secs(295).await;

        let mut events = history.events();
        assert!(events.started.is_sorted_by(|earlier, later| earlier < later), "{:?}", events.started);
        events.finished.dedup();
        assert_eq!(events.finished, [0, 1, 2], "{:?}", events.started);
        check(&events);
    });
}

#[test]
fn every_period_is_finished_despite_any_fault() {
    explore_three_periods(Explorer::new().with(Injected::Paused).with(Injected::Expired), |_| {});
}

#[test]
fn no_attempts_overlap_unless_a_holder_is_paused_or_expires_early() {
    let explorer = Explorer::new().without(Injected::Paused).without(Injected::Expired);
    explore_three_periods(explorer, |events| assert!(!events.has_overlap, "{:?}", events.started));
}

#[tokio::test(start_paused = true)]
async fn a_rolling_deploy_finishes_each_period_once() {
    let (cluster, history) = (Cluster::new(), History::default());
    let mut hosts = VecDeque::new();
    for _ in 0..3 {
        hosts.push_back(history.host(&cluster, 10).await);
    }

    for _ in 0..50 {
        sleep(Duration::from_millis(17_300)).await;
        hosts.pop_front().unwrap().stop().await;
        hosts.push_back(history.host(&cluster, 10).await);
    }

    let events = history.events();
    assert_eq!(events.finished, Vec::from_iter(0..=8));
    assert!(events.started.iter().any(|(_, attempt)| *attempt > 1), "no stop has interrupted a job");
    assert!(!events.has_overlap);
}

#[tokio::test(start_paused = true)]
async fn a_stop_just_as_the_job_returns_does_not_repeat_the_period() -> TestResult {
    let (cluster, client) = cluster_and_client().await;
    cluster.delay_replies(SECOND / 10);
    let (history, signal) = (History::default(), Notify::new());
    let job = async |turn: &Turn| history.job(turn, 5).await.map(|()| signal.notify_one());

    client.run_until(signal.notified(), run_every(&client, PATH, PERIOD, job)).await?;
    let _next = history.host(&cluster, 5).await;
    sleep_secs(150).await;

    assert_eq!(history.events().started, [(0, 1), (1, 1)]);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_deploy_cancels_no_job_of_a_runner_beside_the_periodic_job() -> TestResult {
    let (cluster, producer) = cluster_and_client().await;
    let mails = WorkQueue::new(&producer, "/mails")?;
    mails.put_all(&[&b"mail"[..]; 40]).await?;
    let (history, started, finished) = (History::default(), Mutex::new(0), Mutex::new(0));
    let send = async |_: Job<String>| {
        *started.lock().unwrap() += 1;
        sleep_secs(20).await;
        *finished.lock().unwrap() += 1;
        Ok::<_, Error>(())
    };

    // Each process gets its signal in the middle of its second round of four jobs.
    for _ in 0..5 {
        let client = cluster.connect().await?;
        let queue = WorkQueue::new(&client, "/mails")?.codec(Utf8);
        let stop = async {
            tokio::select! {
                () = sleep_secs(30) => {}
                Err(error) = run_every(&client, PATH, PERIOD, async |turn| history.job(turn, 5).await) => panic!("{error}"),
            }
        };
        queue.work(send).concurrency(4).until(stop).await?;
        client.close().await?;
    }

    assert_eq!((*started.lock().unwrap(), *finished.lock().unwrap()), (40, 40));
    assert!(mails.is_empty().await?);
    assert_eq!(history.events().finished, [0, 1]);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn close_fails_if_it_cannot_record_a_success() {
    let (cluster, client) = cluster_and_client().await;
    let signal = Notify::new();
    let job = async |_: &Turn| {
        cluster.pause();
        signal.notify_one();
        Ok::<_, Error>(())
    };

    let error = client.run_until(signal.notified(), run_every(&client, PATH, PERIOD, job)).await.unwrap_err();

    assert_matches!(error.kind(), ErrorKind::CloseIncomplete { abandoned_writes: 1.., .. }, "{error}");
}

#[tokio::test(start_paused = true)]
async fn hosts_take_turns_at_a_failing_job_with_doubling_delays_until_the_period_ends() -> TestResult {
    let cluster = Cluster::new();
    let (start, attempts) = (Instant::now(), Mutex::new(Vec::new()));
    let host = async |name: &'static str, delay| {
        sleep(delay).await;
        let job = async |turn: &Turn| {
            attempts.lock().unwrap().push((start.elapsed().as_secs(), name, turn.attempt));
            sleep(SECOND / 2).await;
            Err("the disk is full")
        };
        run_every(&cluster.connect().await?, PATH, PERIOD, job).await
    };

    let hosts = zip(host("a", Duration::ZERO), host("b", SECOND / 10));
    assert!(timeout(PERIOD + SECOND, hosts).await.is_err());

    let expected = [(0, "a", 1), (2, "b", 2), (6, "a", 3), (14, "b", 4), (30, "a", 5), (62, "b", 6), (100, "a", 1)];
    assert_eq!(*attempts.lock().unwrap(), expected);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_short_outage_has_no_effect_and_a_long_one_skips_periods() {
    for (begins, lasts, started, last_done) in [
        (5, 3, &[(0, 1), (1, 1), (2, 1), (3, 1)][..], Some(2)),
        (1, 30, &[(0, 1), (0, 2), (1, 1), (2, 1), (3, 1)], Some(2)),
        (50, 280, &[(0, 1), (3, 1)], Some(0)),
    ] {
        let (cluster, history) = (Cluster::new(), History::default());
        let _hosts = [history.host(&cluster, 15).await, history.host(&cluster, 15).await];

        sleep_secs(begins).await;
        cluster.refuse_connections(true);
        cluster.cut_connections();
        sleep_secs(lasts).await;
        cluster.refuse_connections(false);
        sleep_secs(395 - begins - lasts).await;

        let events = history.events();
        assert_eq!((&events.started[..], events.last_done.last()), (started, Some(&last_done)), "{lasts} s");
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_that_overruns_keeps_its_lock() {
    let (cluster, history) = (Cluster::new(), History::default());
    let _hosts = [history.host(&cluster, 250).await, history.host(&cluster, 250).await];

    sleep_secs(510).await;

    let events = history.events();
    assert_eq!((&events.started[..], events.has_overlap), (&[(0, 1), (2, 1), (5, 1)][..], false));
}

#[tokio::test(start_paused = true)]
async fn a_period_costs_six_requests_however_many_hosts_wait() {
    let (cluster, history) = (Cluster::new(), History::default());
    let mut hosts = Vec::new();
    for _ in 0..10 {
        hosts.push(history.host(&cluster, 1).await);
    }
    sleep_secs(50).await;
    let reads_and_writes = || (cluster.requests()[&OpCode::GetData], cluster.get(PATH).unwrap().1.version);
    let (reads, writes) = reads_and_writes();

    sleep(PERIOD * 3).await;

    assert_eq!(reads_and_writes(), (reads + 3 * 2, writes + 3 * 4));
}

#[tokio::test(start_paused = true)]
async fn the_records_of_the_former_example_count_and_a_future_one_waits_until_it_is_deleted() -> TestResult {
    for record in ["1700000000 done", "1700000000 begun by 7", "1800000000 done"] {
        let (cluster, operator) = cluster_and_client().await;
        operator.upsert(PATH, record).await?;
        let history = History::default();
        let _host = history.host(&cluster, 1).await;

        sleep_secs(50).await;
        assert_eq!(history.events().started, []);
        assert_eq!(node_text(&cluster, PATH).as_deref(), Some(record));

        operator.delete(PATH).await?;
        sleep_secs(560).await;
        assert_eq!(history.events().finished.last(), Some(&6), "{record}");
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn an_invalid_period_or_record_fails_the_call_and_changes_nothing() -> TestResult {
    let (cluster, client) = cluster_and_client().await;
    client.upsert(PATH, "other data").await?;
    let error_of =
        async |period| run_every(&client, PATH, period, async |_| pending::<Result<(), Error>>().await).await;

    for period in [Duration::ZERO, Duration::from_millis(1500)] {
        assert_matches!(error_of(period).await.unwrap_err().kind(), ErrorKind::Invalid(_));
    }
    assert_matches!(error_of(PERIOD).await.unwrap_err().kind(), ErrorKind::NotAValue(_));
    assert_eq!(cluster.get(PATH).unwrap().1.version, 0);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_request_timeout_does_not_end_the_call_in_an_outage() -> TestResult {
    let (cluster, history) = (Cluster::new(), History::default());
    let client = cluster.connect_with(Builder::new("cluster")?.request_timeout(SECOND)).await?;
    let outage = async {
        sleep_secs(98).await;
        cluster.pause();
        sleep_secs(60).await;
        cluster.resume();
        sleep_secs(30).await;
    };

    client.run_until(outage, run_every(&client, PATH, PERIOD, async |turn| history.job(turn, 1).await)).await?;

    assert_eq!(history.events().finished, [0, 1]);
    Ok(())
}

#[test]
fn a_read_only_server_does_not_end_the_call() {
    run(async |env| {
        env.refuse_all(&[OpCode::Create, OpCode::Create2, OpCode::Multi], ErrorCode::NotReadOnly);
        let client = env.client.clone();
        let job = async |_: &Turn| Ok::<_, Error>(());
        let _periods = env.expect_blocked(env.spawn(async move { run_every(&client, PATH, PERIOD, job).await })).await;

        env.clear_fault_filter();
        env.wait_for_retries().await;

        assert!(env.data(PATH).unwrap().ends_with(b" done"));
    });
}
