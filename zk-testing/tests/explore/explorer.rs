//! Tests of `explore`: which runs it makes, which tests it rejects, and the server and limits of
//! each run.
//!
//! `run` panics if any run fails, so calling it is an assertion. `try_run` returns the failure.

use std::{assert_matches, cell::RefCell, collections::BTreeSet, time::Duration};

use tokio::time::sleep;
use zk_testing::tokio::{Cluster, Explorer, Fault, explore};
use zk_tokio::{
    ErrorCode, State,
    recipes::{KeptNode, Lock, WorkQueue},
    record::Acl,
};

use crate::support::{
    cluster::{TestResult, child_count, set_up_nodes, sleep_secs},
    ensure_node, explorer_with_only,
};

/// `explore` makes the run without faults twice, to check that the test is deterministic.
const FAULT_FREE_RUNS: usize = 2;

/// Eight of the default [`Fault`]s apply to a plain write. Each gets one run, except that
/// `Isolated` and `Slow` get two: one before the write and one after it.
const RUNS_PER_WRITE: usize = 10;

/// Sends one create per node in a run without faults, and passes in every run.
async fn create_nodes(cluster: Cluster, nodes: usize) -> TestResult {
    let client = cluster.connect().await?;
    for number in 0..nodes {
        ensure_node(&client, &format!("/n{number}")).await?;
    }
    // The extra child is `/zookeeper`.
    assert_eq!(child_count(&cluster, "/"), nodes + 1);
    Ok(())
}

#[test]
fn each_write_gets_ten_faults_unless_some_are_excluded() {
    let summary = Explorer::new().run(|cluster| create_nodes(cluster, 3));
    assert_eq!(summary.runs, FAULT_FREE_RUNS + 3 * RUNS_PER_WRITE);
    assert_eq!(summary.skipped, 0);
    assert_eq!(summary.differing, 0);

    // This removes three runs, because `Slow` is injected both before and after a write.
    let explorer = Explorer::new().without(Fault::Throttled).without(Fault::Slow);
    assert_eq!(explorer.run(|cluster| create_nodes(cluster, 1)).runs, FAULT_FREE_RUNS + RUNS_PER_WRITE - 3);
}

#[test]
fn an_exploration_without_a_fault_fails() {
    let reliable = Explorer::new().try_run(|cluster: Cluster| create_nodes(cluster.reliable(), 3));
    let unconnected = Explorer::new().try_run(async |_| {});
    // A client that only closes its session counts as unused.
    let unused =
        Explorer::new().try_run(async |cluster: Cluster| cluster.connect().await.unwrap().close().await.unwrap());

    for failure in [reliable, unconnected, unused] {
        let report = failure.unwrap_err().to_string();
        assert!(report.starts_with("no fault was injected") && report.contains("cluster.connect_with"), "{report}");
    }
}

#[test]
fn an_exploration_fails_when_all_its_faults_are_left_out() {
    // `Crashed` applies only to clients in a `Cluster::process`, and this test has none. So every
    // fault that could apply is left out.
    let failure = explorer_with_only(Fault::Crashed).try_run(|cluster| create_nodes(cluster, 1)).unwrap_err();

    assert!(failure.to_string().contains("Explorer::without leaves out each one"), "{failure}");
}

/// The process only borrows a client, so it has no request at which to crash.
#[test]
fn a_process_without_a_client_of_its_own_fails() {
    let failure = Explorer::new().try_run(async |cluster: Cluster| -> TestResult {
        let captured = cluster.connect().await?;
        let installer = cluster.process("installer", move |_| {
            let client = captured.clone();
            async move { ensure_node(&client, "/app").await }
        });
        Ok(installer.await??)
    });

    let report = failure.unwrap_err().to_string();
    assert!(report.contains("\"installer\" is never crashed") && report.contains("process.connect()"), "{report}");
}

#[test]
fn the_server_follows_the_rules_of_an_unconfigured_real_one() {
    Explorer::new().only("none").run(async |cluster: Cluster| -> TestResult {
        // Session timeouts are clamped to between 4 and 40 s.
        for (asked, granted) in [(1, 4), (60, 40)] {
            let builder = zk_tokio::builder("zk")?.session_timeout(Duration::from_secs(asked));
            let state = cluster.connect_with(builder).await?.state();
            assert_matches!(state, State::Connected { timeout, .. } if timeout.as_secs() == granted);
        }
        let client = set_up_nodes(&cluster, &[("/list/a", ""), ("/list/b", ""), ("/list/c", "")]).await?;
        // TTL nodes are disabled.
        let refused = client.create("/brief", b"").ttl(Duration::from_secs(5)).await.unwrap_err();
        assert_eq!(refused.code(), Some(ErrorCode::Unimplemented));
        // A real server lists children in hash order. To expose code that expects a sorted list,
        // this one moves every name from its sorted position.
        let (names, _) = client.get_children("/list").await?;
        assert!(names.iter().zip(["a", "b", "c"]).all(|(listed, sorted)| listed != sorted));
        Ok(())
    });
}

#[test]
fn a_budget_limits_the_runs() {
    for budget in [1, 2, 3] {
        let mut runs = 0;

        let summary = Explorer::new().budget(budget).run(|cluster: Cluster| {
            runs += 1;
            async move { _ = first_failure_of_20_writes(cluster).await }
        });

        assert_eq!(runs, budget);
        assert_eq!(summary.runs, budget);
    }
}

#[test]
fn a_budget_spreads_its_runs_over_the_whole_test() {
    let first_failures = RefCell::new(Vec::new());

    let summary = Explorer::new().budget(30).run(async |cluster: Cluster| {
        let first_failure = first_failure_of_20_writes(cluster).await;
        first_failures.borrow_mut().push(first_failure);
    });

    let first_failures = first_failures.into_inner();
    assert_eq!(first_failures.len(), 30);
    assert_eq!(summary.runs, 30);
    let runs_with_a_fault = summary.runs - FAULT_FREE_RUNS;
    assert_eq!(summary.skipped, 20 * RUNS_PER_WRITE - runs_with_a_fault);
    // Each quarter of the test has five writes, and must get at least one fault.
    let quarters_with_a_failure: BTreeSet<usize> =
        first_failures.into_iter().flatten().map(|index| index / 5).collect();
    assert_eq!(quarters_with_a_failure.len(), 4);
}

/// Stops at the first write that fails, and returns its index.
async fn first_failure_of_20_writes(cluster: Cluster) -> Option<usize> {
    let client = cluster.connect().await.unwrap();
    for index in 0..20 {
        if client.create("/n", b"").sequential().await.is_err() {
            return Some(index);
        }
    }
    None
}

/// A write with one retry survives any single fault. It fails only if a second fault hits the
/// retry, a request that the run without faults never sends. `pairs` must find that request.
#[test]
fn pairs_find_what_single_faults_do_not() {
    let tries_twice = async |cluster: Cluster| -> TestResult {
        let client = cluster.connect().await?;
        if client.set_data("/", b"").await.is_err() {
            client.connected().await?;
            client.set_data("/", b"").await?;
        }
        Ok(())
    };

    Explorer::new().run(tries_twice);
    let failure = Explorer::new().pairs().try_run(tries_twice).unwrap_err();

    assert_eq!(failure.name(), "c1r1-cut,c1r2-cut");
    // A run's name may have any case, extra whitespace and a trailing comma.
    assert!(Explorer::new().only(" C1R1-cut, c1r2-cut,\r\n").try_run(tries_twice).is_err());
}

/// The test passes if the run neither hangs nor fails as an endless loop.
#[test]
fn a_loop_may_poll_through_the_outage_of_another_client() {
    explorer_with_only(Fault::Isolated).run(async |cluster: Cluster| -> TestResult {
        let poller = cluster.reliable().connect().await?;
        let client = cluster.connect().await?;
        tokio::spawn(async move { ensure_node(&client, "/ready").await });
        while poller.exists("/ready").await?.is_none() {}
        Ok(())
    });
}

/// A run fails as an endless loop after about 8,000 requests. Requests that poll during another
/// client's fault are exempt from that limit.
#[test]
fn polls_do_not_count_while_a_fault_lasts() {
    // Client 1 is `poller`. Client 2 is `client`, which is isolated at its create of `/ready`.
    Explorer::new().only("c2r1-isolated").run(async |cluster: Cluster| -> TestResult {
        let poller = cluster.reliable().connect().await?;
        let client = cluster.connect().await?;
        tokio::spawn(async move { ensure_node(&client, "/ready").await });
        let mut polls = 0;
        while poller.exists("/ready").await?.is_none() {
            polls += 1;
            // At 250 polls a second, the limit is passed after 32 s. The isolation lasts longer.
            sleep(Duration::from_millis(4)).await;
        }
        assert!(polls > 8_000, "{polls}");
        Ok(())
    });
}

#[test]
fn a_second_cluster_is_explored_with_the_first() {
    let summary = Explorer::new().run(async |north: Cluster| -> TestResult {
        let source = north.connect().await?;
        let target = Cluster::new().connect().await?;
        ensure_node(&source, "/a").await?;
        Ok(ensure_node(&target, "/a").await?)
    });

    assert_eq!(summary.runs, FAULT_FREE_RUNS + 2 * RUNS_PER_WRITE);
}

#[test]
fn the_names_that_recipes_make_are_the_same_in_each_run() {
    let names = RefCell::new(BTreeSet::new());

    Explorer::new().run(async |cluster: Cluster| -> TestResult {
        let guard = Lock::new(&cluster.reliable().connect().await?, "/lock")?.acquire().await?;
        names.borrow_mut().insert(guard.path().to_owned());
        // The lock's client gets no faults. This write does, so that there are several runs.
        Ok(ensure_node(&cluster.connect().await?, "/a").await?)
    });

    assert_eq!(names.into_inner().len(), 1);
}

#[test]
fn a_test_may_sleep_for_a_day_unless_it_has_a_shorter_limit() {
    let sleeps = async |cluster: Cluster| -> TestResult {
        ensure_node(&cluster.connect().await?, "/a").await?;
        sleep_secs(86_400).await;
        Ok(())
    };

    explore(sleeps);
    let failure = Explorer::new().time_limit(Duration::from_secs(60)).try_run(sleeps).unwrap_err();

    assert!(failure.to_string().contains("did not end within 60 s of virtual time"), "{failure}");
}

#[tokio::test]
#[should_panic(expected = "call it from a #[test], not from a #[tokio::test]")]
async fn exploring_inside_a_runtime_says_what_to_do() {
    explore(async |_| {});
}

/// Whether recipes periodically reread their nodes, to find changes whose watch events an ACL has
/// hidden. Until some ACL restricts reading, no event can be hidden, so a `Cluster` suppresses
/// these checks.
#[derive(Clone, Copy, PartialEq)]
enum PeriodicChecks {
    On,
    Off,
}

/// Two registered workers wait for items, and each holds a lock.
async fn idle_workers(cluster: Cluster, checks: PeriodicChecks, seconds: u64) -> TestResult {
    let admin =
        set_up_nodes(&cluster, &[("/app/workers", ""), ("/app/jobs/entries", ""), ("/app/jobs/taken", "")]).await?;
    if checks == PeriodicChecks::On {
        // This ACL turns the checks on, because it grants only `ADMIN` and not `READ`.
        admin.create("/secret", b"").acl(&Acl::parse_list("world:anyone:a")?).await?;
        assert!(admin.get_data("/secret").await.is_err());
    }
    for name in ["a", "b"] {
        let client = cluster.connect().await?.chroot("/app")?;
        let kept = KeptNode::new(&client, &format!("/workers/{name}"))?.keep();
        let lock = Lock::new(&client, &format!("/{name}"))?;
        let queue = WorkQueue::new(&client, "/jobs")?;
        // The queue is empty, so `take` never returns. The tuple keeps the node and the lock alive.
        tokio::spawn(async move { (kept, lock.acquire().await, queue.take().await) });
    }
    sleep_secs(seconds).await;
    assert_eq!(child_count(&cluster, "/app/workers"), 2);
    Ok(())
}

/// The number of runs must not depend on how long the workers idle. If each periodic check of a
/// recipe got faults, a test that sleeps longer would need ever more runs.
#[test]
fn periodic_checks_are_not_injection_points() {
    let possible_runs = |budget, checks, seconds| {
        let summary =
            explorer_with_only(Fault::Isolated).budget(budget).run(|cluster| idle_workers(cluster, checks, seconds));
        summary.runs + summary.skipped
    };

    let small_budget = 3;
    let one_minute_with_checks = possible_runs(usize::MAX, PeriodicChecks::On, 60);
    let ten_minutes_without_checks = possible_runs(small_budget, PeriodicChecks::Off, 600);
    // If checks added runs, the first number would grow. If idle time did, the second would.
    assert_eq!(one_minute_with_checks, ten_minutes_without_checks);

    // The workers also stay registered under the other kinds of fault: `run` panics if the
    // assertion in `idle_workers` fails. The budget only limits the size of the sample.
    Explorer::new().budget(40).run(|cluster| idle_workers(cluster, PeriodicChecks::Off, 60));
}

#[test]
fn a_programs_own_polls_are_injection_points() {
    let summary = explorer_with_only(Fault::Throttled).run(async |cluster: Cluster| {
        let client = cluster.connect().await.unwrap();
        for _ in 0..5 {
            _ = tokio::join!(client.exists("/a"), client.sync("/"), sleep_secs(2));
        }
    });

    // One run for each of the 5 × 2 requests.
    assert_eq!(summary.runs, FAULT_FREE_RUNS + 10);
}
