//! Compares the features that combine concurrent calls into one request with plain calls. They must
//! give the same results, and take at most 1.2 times as long.
//!
//! Each run draws latency, jitter, timeouts and failing calls from a seed.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicI32, Ordering},
    },
    time::Duration,
};

use tokio::time::{Instant, sleep, timeout};
use zk_proto::{
    Client, CreateMode, Error, ErrorKind,
    client::Builder,
    recipes::{AtomicNumber, NumberLayout, WriteBatcher},
    request::{Create2, Op, OpResult},
};
use zk_testing::{Rng, size::sized, tokio::Cluster};

#[tokio::test(start_paused = true)]
async fn a_write_batcher_keeps_up_with_plain_calls() {
    compare_with_plain_calls(write_batcher_caller).await;
}

#[tokio::test(start_paused = true)]
async fn additions_keep_up_with_plain_calls() {
    compare_with_plain_calls(atomic_number_caller).await;
}

#[tokio::test(start_paused = true)]
async fn reads_of_small_nodes_keep_up_with_plain_calls() {
    compare_with_plain_calls(batched_read_caller).await;
}

/// Makes each seed's calls twice, plain and combined. This catches a batch that reorders writes, or
/// in which one failing or dropped call changes the result of another.
async fn compare_with_plain_calls(new_caller: NewCaller) {
    for seed in 0..sized(4, 24) {
        let (plain_time, plain) = run(new_caller, Mode::Plain, seed).await;
        let (time, combined) = run(new_caller, Mode::Combined, seed).await;

        assert_writes_in_call_order(&combined, seed);
        assert_writes_in_call_order(&plain, seed);
        assert_eq!(without_positions(combined), without_positions(plain), "seed {seed}");
        // Allow 20 % more time: a combined call may have to wait for the request before it.
        assert!(time <= plain_time * 6 / 5, "seed {seed}: {time:?} instead of {plain_time:?}");
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Plain,
    Combined,
}

#[derive(Clone, Copy, Debug)]
struct Call {
    is_write: bool,
    /// Whether the call is built to fail, for example by naming a missing node.
    fails: bool,
    /// If set, the caller drops its future after this time, and the result is not compared.
    dropped_after: Option<Duration>,
}

#[derive(Debug)]
enum Success {
    /// `position` grows with the order in which writes took effect.
    Written {
        position: i64,
    },
    Read,
}

type CallResult = Result<Success, String>;

type Caller = Arc<dyn Fn(Call) -> Pin<Box<dyn Future<Output = CallResult> + Send>> + Send + Sync>;

/// Sets up the feature under test, or its equivalent in plain calls.
type NewCaller = fn(Client, Mode) -> Caller;

/// Boxes `call` as a [`Caller`] that passes it a clone of `state` each time.
fn boxed_caller<S: Clone + Send + Sync + 'static, F: Future<Output = CallResult> + Send + 'static>(
    state: S,
    call: impl Fn(S, Call) -> F + Send + Sync + 'static,
) -> Caller {
    Arc::new(move |call_spec| Box::pin(call(state.clone(), call_spec)))
}

/// Leaves out the operation, in which plain and combined calls differ.
fn cause(error: Error) -> String {
    error.kind().to_string()
}

async fn read(client: &Client, call: Call) -> CallResult {
    let path = if call.fails { "/missing" } else { "/number" };
    client.get_data(path).await.map(|_| Success::Read).map_err(cause)
}

/// Tests `WriteBatcher`. Each write creates a sequential node, whose number is the write's
/// position.
fn write_batcher_caller(client: Client, mode: Mode) -> Caller {
    boxed_caller((WriteBatcher::new(&client), client), move |(batcher, client), call| async move {
        if !call.is_write {
            return read(&client, call).await;
        }
        let path = if call.fails { "/missing/" } else { "/log/" };
        let created = match mode {
            Mode::Plain => client.create(path, b"").sequential().await.map(|(path, _)| path.to_string()),
            Mode::Combined => {
                let op = Op::Create(Create2::new(path, b"").mode(CreateMode::PersistentSequential));
                batcher.write(op).await.map(|result| match result {
                    OpResult::Created { path, .. } => path.to_string(),
                    other => panic!("{other:?}"),
                })
            }
        };
        let created = created.map_err(cause)?;
        Ok(Success::Written { position: created[path.len()..].parse().unwrap() })
    })
}

/// Tests `AtomicNumber`. Each write adds 1, so the new value is the write's position.
fn atomic_number_caller(client: Client, mode: Mode) -> Caller {
    let number = AtomicNumber::new(&client, "/number").unwrap().layout(NumberLayout::Decimal);
    boxed_caller((number, client), move |(number, client), call| async move {
        if !call.is_write {
            return read(&client, call).await;
        }
        // The number starts at 1, so adding `i64::MAX` overflows.
        let delta = if call.fails { i64::MAX } else { 1 };
        let added = match mode {
            Mode::Plain => add_with_plain_calls(&client, delta).await.map(|position| Success::Written { position }),
            Mode::Combined => number.add(delta).await.map(|counted| Success::Written { position: counted.after }),
        };
        added.map_err(cause)
    })
}

/// Adds with a read and an unconditional write. It never retries, so it is a lower bound for the
/// time that a correct addition with plain calls takes.
///
/// Concurrent calls can write the same value, so the value cannot serve as the write's position.
/// This function returns the node's new version instead.
async fn add_with_plain_calls(client: &Client, delta: i64) -> Result<i64, Error> {
    let (data, _) = client.get_data("/number").await?;
    let before: i64 = std::str::from_utf8(&data).unwrap().parse().unwrap();
    let Some(after) = before.checked_add(delta) else {
        // The value may come from a lagging server, so a correct addition syncs before it reports
        // an overflow. Do the same here, to keep the times comparable.
        client.sync("/number").await?;
        return Err(ErrorKind::Overflow.into());
    };
    let stat = client.set_data("/number", after.to_string().as_bytes()).await?;
    Ok(stat.version.into())
}

/// Tests batched reads. A read must show all earlier writes, and no later one.
fn batched_read_caller(client: Client, mode: Mode) -> Caller {
    // Declaring a maximum node size enables batching. Here `/number` always holds one byte.
    let client = if mode == Mode::Combined { client.with_small_nodes(1) } else { client };
    let writes = Arc::new(AtomicI32::new(0));
    boxed_caller((client, writes), |(client, writes), call| async move {
        let path = if call.fails { "/missing" } else { "/number" };
        let changes_version = call.is_write && !call.fails;
        // Each successful write increments the node's version, so a read must return this number.
        let earlier_writes = writes.fetch_add(i32::from(changes_version), Ordering::Relaxed);
        if call.is_write {
            let stat = client.set_data(path, b"1").await.map_err(cause)?;
            return Ok(Success::Written { position: stat.version.into() });
        }
        // A wrong version becomes an error, which fails the comparison with the plain run.
        let (_, stat) = client.get_data(path).await.map_err(cause)?;
        if stat.version == earlier_writes {
            Ok(Success::Read)
        } else {
            Err(format!("version {} after {earlier_writes} writes", stat.version))
        }
    })
}

#[derive(Debug)]
struct Conditions {
    round_trip: Duration,
    /// The maximum extra time of a round trip.
    jitter: Duration,
    request_timeout: Option<Duration>,
    /// The time between the calls of a round.
    spacing: Duration,
    /// A round begins when all calls of the one before have ended.
    rounds: Vec<Vec<Call>>,
}

impl Conditions {
    fn random(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let round_trip = Duration::from_millis(rng.choose(&[1, 2, 5, 20, 80]));
        let jitter = round_trip * rng.choose(&[0, 1, 4]) / 4;
        // Timers of tokio round up to a millisecond.
        let slowest = round_trip + jitter + Duration::from_millis(1);
        // No timeout, or one of 5 or 12 round trips. Plain calls take at most two round trips, so
        // they never time out.
        let request_timeout = rng.choose(&[None, Some(5), Some(12)]).map(|round_trips| slowest * round_trips);
        // Bursts, or one steady stream.
        let (spacing, round_count, calls_per_round) =
            if rng.once_in(2) { (Duration::ZERO, 30, rng.choose(&[1, 8, 40])) } else { (round_trip / 4, 1, 200) };
        let write_percent = rng.choose(&[10, 50, 100]);
        let fail_percent = rng.choose(&[0, 2, 30]);
        let drop_percent = rng.choose(&[0, 0, 20]);
        let mut call = |_| Call {
            is_write: rng.below(100) < write_percent,
            fails: rng.below(100) < fail_percent,
            // After 0.5, 1.5 or 2.5 round trips.
            dropped_after: (rng.below(100) < drop_percent).then(|| round_trip * rng.choose(&[1, 3, 5]) / 2),
        };
        let rounds = (0..round_count).map(|_| (0..calls_per_round).map(&mut call).collect()).collect();
        Self { round_trip, jitter, request_timeout, spacing, rounds }
    }
}

/// Makes all calls. Returns how long that took, and the results of the calls not dropped.
async fn run(new_caller: NewCaller, mode: Mode, seed: u64) -> (Duration, Vec<CallResult>) {
    let Conditions { round_trip, jitter, request_timeout, spacing, rounds } = Conditions::random(seed);
    let cluster = Cluster::new();
    let mut builder = Builder::new("cluster").unwrap();
    if let Some(limit) = request_timeout {
        builder = builder.request_timeout(limit);
    }
    let client = cluster.connect_with(builder).await.unwrap();
    client.create("/log", b"").await.unwrap();
    client.create("/number", b"1").await.unwrap();
    // The first `multiRead` probes for server support, and other requests wait for it.
    client.multi_read().get_data("/number").await.unwrap();
    let network = tokio::spawn(vary_latency(cluster.clone(), round_trip, jitter, Rng::new(seed)));
    let caller = new_caller(client, mode);
    let began = Instant::now();
    let mut results = Vec::new();
    for round in rounds {
        results.extend(run_round(&caller, round, spacing).await);
    }
    network.abort();
    (began.elapsed(), results)
}

/// Starts the calls `spacing` apart. Returns the results of those without `dropped_after`.
async fn run_round(caller: &Caller, round: Vec<Call>, spacing: Duration) -> Vec<CallResult> {
    let mut tasks = Vec::new();
    for call in round {
        let future = caller(call);
        let limit = call.dropped_after.unwrap_or(Duration::from_hours(1));
        tasks.push((call, tokio::spawn(timeout(limit, future))));
        if !spacing.is_zero() {
            sleep(spacing).await;
        }
    }
    let mut results = Vec::new();
    for (call, task) in tasks {
        let result = task.await.unwrap();
        if call.dropped_after.is_none() {
            results.push(result.expect("the call should complete within an hour"));
        }
    }
    results
}

async fn vary_latency(cluster: Cluster, round_trip: Duration, jitter: Duration, mut rng: Rng) {
    loop {
        cluster.delay_replies(round_trip + jitter * rng.choose(&[0, 1, 2, 3, 4]) / 4);
        sleep(round_trip / 3 + Duration::from_millis(1)).await;
    }
}

fn assert_writes_in_call_order(results: &[CallResult], seed: u64) {
    let mut positions = Vec::new();
    for result in results {
        if let Ok(Success::Written { position }) = result {
            positions.push(*position);
        }
    }
    assert!(positions.is_sorted_by(|earlier, later| earlier < later), "seed {seed}: {positions:?}");
}

/// Reduces each success to whether it is a write. Positions cannot be compared between runs: they
/// depend on which dropped writes were still applied.
fn without_positions(results: Vec<CallResult>) -> Vec<Result<bool, String>> {
    let is_write = |success: Success| matches!(success, Success::Written { .. });
    results.into_iter().map(|result| result.map(is_write)).collect()
}
