//! Five hosts whose wall clocks are an hour apart run one job of `run_every` on three real servers,
//! through rolling deploys and kills of the leader.
//!
//! A host is this test program again, under libfaketime. The servers have the machine's wall clock.
//! All processes share its monotonic clock, on which the hosts report their runs.
#![cfg(target_os = "linux")]

use std::{
    collections::BTreeSet,
    env,
    io::{self, Write},
    ops::Range,
    process, thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use zk_testing::ensemble::Ensemble;
use zk_tests::{
    fleet::{Process, STEP_LIMIT, start_ensemble, this_test, wait_for_end_of_input},
    program::wait_until,
};
use zk_tokio::recipes::{Turn, run_every};

/// How many hours the wall clock of each host is ahead.
const SKEWS: [i32; 5] = [-2, -1, 0, 1, 2];

/// Has time for an interrupted attempt, the 2 s until the next, and the job. It does not divide an
/// hour, so the hosts' clocks also disagree about when a period begins.
const PERIOD: Duration = Duration::from_secs(7);
const JOB: Duration = Duration::from_secs(1);

/// The time that a host gets after an election, to reconnect and to begin the job.
const RECONNECT: Duration = Duration::from_secs(2);

/// The allowed error of a comparison between two clocks, including the time between their readings.
const TOLERANCE: Duration = Duration::from_millis(500);

/// The environment of a host: its connect string, and its skew.
const SERVERS_VARIABLE: &str = "ZK_TEST_HOST_SERVERS";
const SKEW_VARIABLE: &str = "ZK_TEST_HOST_SKEW";

/// The dynamic linker expands `$LIB`.
const FAKETIME: &str = "/usr/$LIB/faketime/libfaketimeMT.so.1";

#[test]
#[ignore = "takes minutes, and needs a real ZooKeeper and libfaketime"]
fn hosts_with_skewed_clocks_finish_each_period_through_deploys_and_leader_kills() {
    run_if_host();
    let mut fleet = Fleet::start();
    fleet.wait_for_finish();

    // The worst deploy stops each host while it runs the job. The lock passes from one to the next.
    let mut deployed = BTreeSet::new();
    while deployed.len() < SKEWS.len() {
        let host = fleet.wait_for_begin();
        fleet.deploy(host);
        assert!(deployed.insert(host), "the lock was to pass through all hosts");
        fleet.wait_for_finish();
    }
    // A deploy between two runs.
    (0..SKEWS.len()).for_each(|host| fleet.deploy(host));
    fleet.wait_for_finish();

    // The leader dies while the job runs.
    fleet.wait_for_begin();
    let during_job = fleet.restart_leader();
    fleet.wait_for_finish();
    // The next one dies just before the job is due.
    fleet.ensemble.wait_quorum(STEP_LIMIT).unwrap();
    wait_until("the period ends", || period_of(wall_clock() + Duration::from_millis(200)) > period_of(wall_clock()));
    let before_job = fleet.restart_leader();
    fleet.wait_for_finish();
    fleet.wait_for_finish();

    let runs = fleet.stop();
    check_clocks(&runs);
    check_no_overlap(&runs);
    check_periods(&runs, &[during_job, before_job]);
    let interrupted = BTreeSet::from_iter(runs.iter().filter(|run| !run.is_finished).map(|run| run.skew));
    let finished = BTreeSet::from_iter(runs.iter().filter(|run| run.is_finished).map(|run| run.skew));
    assert_eq!((interrupted, finished), (SKEWS.into(), SKEWS.into()), "each host was to lose a run, and to finish one");
}

/// Checks that the hosts' clocks are skewed, and that the periods follow the servers' clock.
fn check_clocks(runs: &[Run]) {
    for run in runs {
        let skew = run.host_clock.as_secs_f64() - run.began.as_secs_f64();
        assert!((skew - f64::from(run.skew * 3600)).abs() < TOLERANCE.as_secs_f64(), "the skew is {skew} s: {run:?}");
        assert_eq!(run.period, period_of(run.period), "{run:?}");
        assert!((run.period - TOLERANCE..run.period + PERIOD + TOLERANCE).contains(&run.began), "{run:?}");
    }
    // The first run of all begins when the hosts have started.
    let first_attempts = runs[1..].iter().filter(|run| run.attempt == 1);
    let mut delays = Vec::from_iter(first_attempts.map(|run| run.began.saturating_sub(run.period)));
    delays.sort();
    let (median, longest) = (delays[delays.len() / 2], delays[delays.len() - 1]);
    println!("a period's first attempt began after {median:.2?} in the median, and after {longest:.2?} at most");
    assert!(median < TOLERANCE);
}

fn check_no_overlap(runs: &[Run]) {
    for [earlier, later] in runs.array_windows() {
        assert!(earlier.ended <= later.began, "{earlier:?} overlaps {later:?}");
    }
}

/// Checks that each period is finished once, and that the next run learns of it.
///
/// The only exception is a period with less time than [`RECONNECT`] plus [`JOB`] both before an
/// election and after it.
fn check_periods(runs: &[Run], elections: &[Range<Duration>]) {
    let (first, last) = (runs[0].period.as_secs(), runs[runs.len() - 1].period.as_secs());
    let periods = Vec::from_iter((first..=last).step_by(PERIOD.as_secs() as usize).map(Duration::from_secs));
    let mut exceptions = 0;
    for &period in &periods {
        let end = period + PERIOD;
        if elections.iter().any(|it| it.start < period + RECONNECT + JOB && end < it.end + RECONNECT + JOB) {
            exceptions += 1;
            continue;
        }
        let finished = runs.iter().filter(|run| run.period == period && run.is_finished).count();
        assert_eq!(finished, 1, "in the period {period:?}, with elections at {elections:?}: {runs:#?}");
        for next in runs.iter().filter(|run| run.period == end) {
            assert_eq!(next.last_done, Some(period), "{next:?}");
        }
    }
    let finished = runs.iter().filter(|run| run.is_finished).count();
    let elections = Vec::from_iter(elections.iter().map(|election| election.end - election.start));
    println!("{} periods, {finished} finished runs, {} interrupted", periods.len(), runs.len() - finished);
    println!("the elections took {elections:.2?}, and left too little time in {exceptions} periods");
}

/// One run of the job. A host reports `began` and `ended` on the monotonic clock, and
/// [`Fleet::stop`] converts them to the servers' clock. All other times count from the Unix epoch.
#[derive(Debug, Deserialize, Serialize)]
struct Run {
    /// Identifies the host.
    skew: i32,
    /// The start of the period.
    period: Duration,
    attempt: u32,
    last_done: Option<Duration>,
    /// The host's wall clock when the run began.
    host_clock: Duration,
    began: Duration,
    ended: Duration,
    is_finished: bool,
}

struct Fleet {
    hosts: Vec<Process>,
    /// The logs of the hosts that were stopped.
    old_logs: String,
    ensemble: Ensemble,
    /// The difference between the machine's wall clock and its monotonic clock.
    clock_offset: Duration,
}

impl Fleet {
    fn start() -> Self {
        let ensemble = start_ensemble();
        let hosts = (0..SKEWS.len()).map(|host| start_host(&ensemble, host)).collect();
        Self { hosts, old_logs: String::new(), ensemble, clock_offset: wall_clock() - monotonic_clock() }
    }

    /// Waits until a run begins, and returns its host.
    fn wait_for_begin(&self) -> usize {
        self.wait_for_new("the job begins")
    }

    fn wait_for_finish(&self) {
        self.wait_for_new(r#""is_finished":true"#);
    }

    /// Waits until a host logs `text` once more, and returns that host.
    fn wait_for_new(&self, text: &str) -> usize {
        let count = |host: usize| self.hosts[host].log().matches(text).count();
        let before = Vec::from_iter((0..SKEWS.len()).map(count));
        let find = || (0..SKEWS.len()).find(|host| count(*host) > before[*host]);
        wait_until(&format!("a host logs {text}"), || find().is_some());
        find().unwrap()
    }

    fn deploy(&mut self, host: usize) {
        self.stop_host(host);
        self.hosts[host] = start_host(&self.ensemble, host);
    }

    fn stop_host(&mut self, host: usize) {
        self.hosts[host].terminate();
        self.old_logs += &self.hosts[host].wait_for_success();
    }

    /// Returns the time from the kill until the other two servers have a leader.
    fn restart_leader(&self) -> Range<Duration> {
        let leader = self.ensemble.wait_quorum(STEP_LIMIT).unwrap();
        let killed = wall_clock();
        self.ensemble.server(leader).kill().unwrap();
        self.ensemble.wait_quorum(STEP_LIMIT).unwrap();
        let election = killed..wall_clock();
        self.ensemble.start_again(&[leader]).unwrap();
        election
    }

    /// Stops the hosts, and returns all runs in the order in which they began.
    fn stop(mut self) -> Vec<Run> {
        (0..SKEWS.len()).for_each(|host| self.stop_host(host));
        let reports = self.old_logs.lines().filter_map(|line| line.strip_prefix("run "));
        let mut runs = Vec::from_iter(reports.map(|report| serde_json::from_str::<Run>(report).unwrap()));
        assert_eq!(runs.len(), self.old_logs.matches("the job begins").count(), "{}", self.old_logs);
        for run in &mut runs {
            run.began += self.clock_offset;
            run.ended += self.clock_offset;
        }
        runs.sort_by_key(|run| run.began);
        runs
    }
}

/// Returns once the host handles signals.
fn start_host(ensemble: &Ensemble, host: usize) -> Process {
    let skew = SKEWS[host];
    let mut command = this_test();
    command.env(SERVERS_VARIABLE, ensemble.connect_string()).env(SKEW_VARIABLE, skew.to_string());
    command.env("LD_PRELOAD", FAKETIME).env("FAKETIME", format!("{skew:+}h")).env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    let process = Process::start(&mut command, env!("CARGO_TARGET_TMPDIR"), host);
    wait_until("the host has started", || process.log().contains("the host has started"));
    process
}

/// In a host's process, runs the job until SIGTERM, and exits.
fn run_if_host() {
    let Ok(servers) = env::var(SERVERS_VARIABLE) else { return };
    tracing_subscriber::fmt().with_ansi(false).with_writer(io::stderr).init();
    thread::spawn(wait_for_end_of_input);
    run_host(&servers, env::var(SKEW_VARIABLE).unwrap().parse().unwrap()).unwrap();
    process::exit(0);
}

#[tokio::main(flavor = "current_thread")]
async fn run_host(servers: &str, skew: i32) -> Result<(), zk_tokio::Error> {
    let stop = zk_tokio::stop_signal().unwrap();
    let client = zk_tokio::builder(servers)?.connect_lazy();
    tracing::info!("the host has started");
    let job = async |turn: &Turn| {
        let mut report = Report::begin(skew, turn);
        tokio::time::sleep(JOB).await;
        report.0.is_finished = true;
        Ok::<_, !>(())
    };
    client.run_until(stop, run_every(&client, "/report", PERIOD, job)).await
}

/// Logs a run when it ends, even if the job is dropped.
struct Report(Run);

impl Report {
    fn begin(skew: i32, turn: &Turn) -> Self {
        let (began, host_clock) = (monotonic_clock(), wall_clock());
        tracing::info!("the job begins");
        let (period, last_done) = (unix_time(turn.start), turn.last_done.map(unix_time));
        Self(Run {
            skew,
            period,
            attempt: turn.attempt,
            last_done,
            host_clock,
            began,
            ended: began,
            is_finished: false,
        })
    }
}

impl Drop for Report {
    fn drop(&mut self) {
        self.0.ended = monotonic_clock();
        // One write, so that no line of the log's thread gets into it.
        let line = format!("run {}\n", serde_json::to_string(&self.0).unwrap());
        io::stderr().write_all(line.as_bytes()).unwrap();
    }
}

/// Returns the start of the period that contains `time`.
fn period_of(time: Duration) -> Duration {
    Duration::from_secs(time.as_secs() - time.as_secs() % PERIOD.as_secs())
}

fn wall_clock() -> Duration {
    unix_time(SystemTime::now())
}

fn unix_time(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap()
}

/// Unlike an `Instant`, its readings can be passed between processes.
fn monotonic_clock() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().unwrap()
}
