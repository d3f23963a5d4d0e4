//! Runs the simulator on ranges of seeds, and tests the simulator itself: that it is deterministic,
//! and that its checks detect misbehaving clients.
//!
//! In the workload `Load`, clients hold locks while they send bursts of requests. The seed
//! determines the server's speed, and whether the clients have the default limits.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use zk_proto::{
    Limits,
    client::{Builder, Client},
};
use zk_simulator::{
    Rng,
    sim::{self, Application, Config, Coverage, Fault, Faults, Mixed, Process, Refusal, Workload},
};
use zk_testing::size::sized;

/// Runs each seed, and panics if a run fails any of the simulator's checks. Returns the total
/// coverage.
fn run_all(seeds: Range<u64>, config: &Config, workload: &dyn Workload) -> Coverage {
    let mut coverage = Coverage::default();
    for seed in seeds {
        coverage.add(&sim::run(seed, config, workload).unwrap_or_else(|failure| panic!("{failure}")).coverage);
    }
    coverage
}

#[test]
fn a_fixed_seed_range_passes_and_covers_every_fault() {
    let coverage = run_all(0..sized(20, 300), &Config::default(), &Mixed);

    // An operation, error or event is "undecided" if the simulator has no name to count it under.
    assert!(!coverage.has_undecided(), "{coverage}");
    // A `Refusal` is a fault in which servers refuse requests, for example by throttling.
    let names = Fault::ALL.map(Fault::name).into_iter().chain(Refusal::ALL.iter().map(|refusal| refusal.name()));
    let unseen = coverage.missing(names.map(|name| ("fault", name)));
    assert!(unseen.is_empty(), "faults that never occurred: {unseen:?}");
}

#[test]
fn the_same_seed_gives_an_identical_run() {
    let mut config = Config::default();
    config.trace = true;
    for seed in 0..sized(2, 12) {
        let [first, second] = [(); 2].map(|()| sim::run(seed, &config, &Mixed).expect("the run passes"));

        assert!(first.trace.len() > 100, "the trace is too short for a useful comparison");
        let differs = first.trace.iter().zip(&second.trace).find(|(first, second)| first != second);
        assert_eq!(differs, None, "seed {seed}");
        assert_eq!(first.trace.len(), second.trace.len(), "seed {seed}");
        // The digest is a hash that covers the bytes and the timing of the run's requests.
        assert_eq!(first.digest, second.digest, "seed {seed}");
    }
}

/// A workload in which each client waits, and then asks whether a node exists.
#[derive(Clone, Copy)]
struct OneRead {
    delay: Duration,
    path: &'static str,
}

impl Workload for OneRead {
    fn name(&self) -> &'static str {
        "one-read"
    }

    fn begin(&self, _: Rng) -> Box<dyn Application> {
        Box::new(*self)
    }
}

impl Application for OneRead {
    fn start(&mut self, process: Process, client: Client) {
        let Self { delay, path } = *self;
        process.spawn(async move {
            client.sleep(delay).await.unwrap();
            assert_eq!(client.exists(path).await, Ok(None));
        });
    }
}

#[test]
fn the_digest_changes_with_one_byte_of_a_request_and_with_its_time() {
    let mut config = Config::default();
    config.faults = Faults::NONE;
    let digest = |micros, path| {
        let workload = OneRead { delay: Duration::from_micros(micros), path };
        sim::run(0, &config, &workload).expect("the run passes").digest
    };

    assert_eq!(digest(500_000, "/a"), digest(500_000, "/a"));
    assert_ne!(digest(500_000, "/a"), digest(500_000, "/b"));
    assert_ne!(digest(500_000, "/a"), digest(500_001, "/a"));
}

#[test]
fn tracing_does_not_change_a_run() {
    let mut traced = Config::default();
    traced.trace = true;

    let [with, without] =
        [&traced, &Config::default()].map(|config| sim::run(3, config, &Mixed).expect("the run passes"));

    assert_eq!(with.digest, without.digest);
    assert_eq!(with.coverage, without.coverage);
    assert!(without.trace.is_empty());
}

#[test]
fn no_fault_is_injected_when_all_are_disabled() {
    let mut config = Config::default();
    config.faults = Faults::NONE;

    let report = sim::run(5, &config, &Mixed).expect("the run passes");

    assert_eq!(report.coverage.iter().find(|(class, ..)| *class == "fault"), None);
    // No connection attempt has failed.
    assert_eq!(report.coverage.get("link", "Dialing to Offline"), 0);
}

/// The *budget* is the largest reply and transaction that a client may make a server build.
/// `Sizes` reads and writes nodes of all sizes.
#[test]
fn a_run_fails_when_a_reply_or_a_transaction_exceeds_the_budget() {
    let mut small_replies = Config::default();
    let mut small_transactions = Config::default();
    small_replies.budget.reply_bytes = 1_000;
    small_transactions.budget.transaction_bytes = 1_000;

    for mut config in [small_replies, small_transactions] {
        config.faults = Faults::NONE;
        let failure = sim::run(1, &config, &sim::Sizes).expect_err("the nodes should exceed the budget");
        assert_eq!(failure.violation.check, "budget");
    }
}

#[test]
fn clients_work_with_a_small_jute_max_buffer() {
    let mut config = Config::default();
    config.jute_max_buffer = 2_000;

    let coverage = run_all(0..sized(2, 10), &config, &sim::Sizes);

    // Small nodes still work. The workload's nodes of 1 MB exceed the limit, so they cannot be
    // written, and no client ever reads one.
    assert!(coverage.get("workload", "read") > 0, "{coverage}");
    assert_eq!(coverage.get("workload", "read 1 MB"), 0);
}

/// After a lost reply, a client can reconnect, sync, and read whether its write was applied. But a
/// stalled server may still hold the write and deliver it later, so recipes must not take "not
/// applied" as final.
#[test]
fn recipes_allow_for_a_write_that_lands_after_a_sync() {
    let mut config = Config::default();
    // `StallUp` delays what one server sends to the leader. In a "late-handshake":
    //
    // 1. That server delays a session's handshake and one of its writes.
    // 2. The session moves to another server, so the leader would reject the write.
    // 3. The delayed handshake moves the session back, so the leader accepts the write.
    config.faults = Faults::NONE.with(Fault::StallUp);
    config.servers = 3..=3;
    // Enough seeds for each workload to meet a late handshake.
    let seed_counts: [(&dyn Workload, u64); 5] =
        [(&sim::Locks, 100), (&sim::KeptNodes, 60), (&sim::Queues, 25), (&sim::WorkQueues, 20), (&sim::Numbers, 20)];

    for (workload, seed_count) in seed_counts {
        let coverage = run_all(0..sized(1, seed_count), &config, workload);
        // Only a full run has enough seeds to require this rare fault.
        let min_late_handshakes = sized(0, 1);
        assert!(coverage.get("fault", "late-handshake") >= min_late_handshakes, "{}", workload.name());
    }
}

#[test]
fn a_kept_node_deletes_the_older_copy_if_a_late_create_lands_before_its_retry() {
    let mut config = Config::default();
    config.trace = true;

    let run = |seed| sim::run(seed, &config, &sim::KeptNodes).unwrap_or_else(|failure| panic!("{failure}"));

    // The checks of a run judge the deletion. The commits show that some run has had one.
    assert!((0..1_000).map(run).any(|report| deletes_an_older_copy(report.trace.iter())));
}

/// Returns whether a sequential kept node was created twice, and its older copy was then deleted.
fn deletes_an_older_copy<'a>(trace: impl Iterator<Item = &'a String>) -> bool {
    let commits = trace.filter_map(|line| {
        let (_, effect) = line.split_once(": [")?;
        let (kind, rest) = effect.split_once(" { path: \"")?;
        let (path, _) = rest.split_once('"')?;
        (path.contains("seq-") && matches!(kind, "Created" | "Deleted")).then_some((kind, path))
    });
    let mut by_prefix = std::collections::BTreeMap::<_, Vec<_>>::new();
    for (kind, path) in commits {
        by_prefix.entry(path.trim_end_matches(char::is_numeric)).or_default().push((kind, path));
    }
    by_prefix.values().any(|commits| {
        matches!(commits[..], [("Created", older), ("Created", newer), ("Deleted", deleted), ..] if older != newer && deleted == older)
    })
}

/// A workload whose clients get other settings.
struct Reconfigured<T> {
    inner: T,
    configure: fn(Builder) -> Builder,
}

impl<T: Workload> Workload for Reconfigured<T> {
    fn name(&self) -> &'static str {
        self.inner.name()
    }

    fn is_load_test(&self) -> bool {
        self.inner.is_load_test()
    }

    fn begin(&self, rng: Rng) -> Box<dyn Application> {
        Box::new(Reconfigured { inner: self.inner.begin(rng), configure: self.configure })
    }
}

impl Application for Reconfigured<Box<dyn Application>> {
    fn configure(&mut self, process: &Process, builder: Builder) -> Builder {
        (self.configure)(self.inner.configure(process, builder))
    }

    fn start(&mut self, process: Process, client: Client) {
        self.inner.start(process, client);
    }
}

/// Runs each seed, and returns the names of the simulator's checks that have failed.
fn failed_checks(seeds: Range<u64>, workload: &dyn Workload) -> BTreeSet<&'static str> {
    let failures = seeds.filter_map(|seed| sim::run(seed, &Config::default(), workload).err());
    failures.map(|failure| failure.violation.check).collect()
}

/// The bursts must be large enough to need the in-flight limit, or `Load` would not detect a bug in
/// that limit.
#[test]
fn the_load_workload_fails_without_an_in_flight_limit() {
    let unlimited = Reconfigured {
        inner: sim::Load,
        configure: |builder| {
            let mut limits = Limits::default();
            // The limit on requests in flight adapts to the server, but never falls below this
            // minimum. So `usize::MAX` disables the limit.
            limits.min_in_flight_requests = usize::MAX;
            builder.limits(limits)
        },
    };

    // The check "held replies" fails because too many replies pile up. The check "progress" fails
    // because clients lose their connections or locks although no fault was injected.
    assert_eq!(failed_checks(0..16, &unlimited), ["held replies", "progress"].into());
    run_all(0..sized(2, 8), &Config::default(), &sim::Load);
}

/// `Load` without any lowering of the limits.
const LOAD_WITH_DEFAULT_LIMITS: Reconfigured<sim::Load> =
    Reconfigured { inner: sim::Load, configure: |builder| builder.limits(Limits::default()) };

#[test]
fn holders_whose_writes_fill_the_socket_keep_their_locks_with_the_default_limits() {
    for seed in [189, 729, 886] {
        let coverage = run_all(seed..seed + 1, &Config::default(), &LOAD_WITH_DEFAULT_LIMITS);

        // Every run has one burst of writes, which creates the nodes.
        assert!(coverage.get("workload", "written") > 1, "seed {seed}: {coverage}");
        assert!(coverage.get("network", "full send buffer") > 0, "seed {seed}: {coverage}");
        // This counts the clients that kept their lock until the end of the run.
        assert!(coverage.get("workload", "held throughout") > 0, "seed {seed}: {coverage}");
    }
}

#[test]
fn the_advised_window_saves_a_lock_that_overlapping_writers_lose_with_the_default() {
    let seed = 2_082_000_013;
    let failure = sim::run(seed, &Config::default(), &LOAD_WITH_DEFAULT_LIMITS).map(drop).unwrap_err();
    assert!(failure.to_string().contains("the lock became Lost"), "{failure}");

    let coverage = run_all(seed..seed + 1, &Config::default(), &sim::Load);

    assert!(coverage.get("workload", "lower limits") > 1, "{coverage}");
    assert_eq!(coverage.get("workload", "held throughout"), coverage.get("workload", "lower limits"));
}

/// If `Load` lowered its clients' limits in most runs, it would say little about the defaults.
#[test]
fn most_runs_of_load_use_only_the_default_limits() {
    let mut config = Config::default();
    // The limits are chosen when a client starts, so a short run suffices. `fault_phase` is the
    // duration of the main phase: in 3 s, all clients start, but send no burst of requests yet.
    config.fault_phase = Duration::from_secs(3);
    let seeds = sized(6, 20);

    let uses_defaults = |seed: &u64| run_all(*seed..seed + 1, &config, &sim::Load).get("workload", "lower limits") == 0;

    assert!((0..seeds).filter(uses_defaults).count() as u64 >= seeds / 2);
}

#[test]
fn a_client_that_never_reconnects_fails_the_run() {
    // `link_timeout` limits each connection attempt. With 1 ms, the client abandons its attempts
    // before the handshake can complete.
    let short_timeout =
        Reconfigured { inner: sim::Holders, configure: |builder| builder.link_timeout(Duration::from_millis(1)) };

    // "back" is the check that each client reconnects after the last fault.
    assert!(failed_checks(0..8, &short_timeout).contains("back"));
}
