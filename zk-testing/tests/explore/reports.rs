//! What counts as a failure, and how `explore` reports it.
//!
//! The *steps* in a report are the requests and reconnects of the failed run.

use std::{
    env,
    future::pending,
    io::{self, BufRead, BufReader},
    process::{Command, Stdio},
    time::Duration,
};

use tokio::time::{sleep, timeout};
use zk_testing::tokio::{Cluster, Explorer, Outcome, explore};
use zk_tokio::{Acl, AuthInfo, recipes::Lock};

use crate::support::{
    cluster::{TestResult, child_count, set_up_nodes, sleep_secs},
    ensure_node,
    retries::retry_on_fault,
};

fn failure_report<F: Future<Output: Outcome>>(test: impl FnMut(Cluster) -> F) -> String {
    let report = Explorer::new().try_run(test).expect_err("some run should fail").to_string();
    println!("{report}");
    report
}

/// A buggy test: it retries a sequential create, so a lost reply leaves two nodes.
async fn submits_twice(cluster: Cluster) -> TestResult {
    let client = cluster.connect().await?;
    ensure_node(&client, "/jobs").await?;
    retry_on_fault(|| client.create("/jobs/a", b"").sequential()).await?;
    assert_eq!(child_count(&cluster, "/jobs"), 1);
    Ok(())
}

#[test]
fn a_report_has_the_fault_the_steps_the_failure_and_a_command() {
    let report = failure_report(submits_twice);

    // Runs 1 and 22 have no fault. In between, each of the two writes gets ten faults: request 1 in
    // runs 2 to 11, and request 2 in runs 12 to 21. `lost` is the second fault, so run 13 fails.
    //
    // `>` marks the step with the fault. The times are virtual, and so repeatable.
    let lines: Vec<_> = report.lines().filter(|line| !line.starts_with("  at ")).collect();
    let expected = [
        "failed in run 13 of 22: the reply to request 2 of client 1 was lost",
        "  0.000 s  client 1  create /jobs                  /jobs",
        "> 0.000 s  client 1  create /jobs/a (sequential)   applied as /jobs/a0000000000, reply lost",
        "  0.080 s  client 1  reconnect                     the session continues",
        "  0.080 s  client 1  create /jobs/a (sequential)   /jobs/a0000000001",
        "  assertion failed: left 2, right 1",
        "to run only this one: ZK_EXPLORE=c1r2-lost cargo test reports::a_report_has_the_fault_the_steps_the_failure_and_a_command",
    ];
    assert_eq!(lines, expected);
    assert!(report.contains(&format!("\n  at {}:", file!())));
}

#[test]
#[should_panic(expected = "the reply to request 2 of client 1 was lost")]
fn explore_panics_with_the_report() {
    explore(submits_twice);
}

#[test]
fn zk_explore_selects_a_single_run() {
    let run = |name: &str| {
        let mut test = Command::new(env::current_exe().unwrap());
        test.args(["--exact", "reports::explore_panics_with_the_report", "--nocapture"]).env("ZK_EXPLORE", name);
        let output = test.output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };

    for (name, expected) in [
        ("c1r2-lost", "failed in run 1 of 1: the reply to request 2"),
        ("c1r2-cut", "passed: the connection was cut before request 2 of client 1\n  0.000 s  client 1  create /jobs"),
        ("none", "passed: without any fault"),
        ("", "failed in run 13 of 22"),
        ("c1r9-cut", "this test has no request 9 of client 1"),
        ("c1r2-drop", "\"c1r2-drop\" is not the name of a run"),
    ] {
        let output = run(name);
        assert!(output.contains(expected), "{name}: {output}");
    }
}

#[test]
fn a_test_that_fails_without_faults_says_so() {
    let report = failure_report(async |_| Err::<(), _>("no luck"));

    assert!(report.starts_with("failed in run 1 of 1: without any fault\n  the test returned an error: \"no luck\""));
}

#[test]
fn an_error_is_a_failure() {
    let report = failure_report(async |cluster: Cluster| cluster.connect().await?.create("/a", b"").await);

    assert!(report.contains("not applied, connection cut\n"));
    assert!(report.contains(r#"  the test returned an error: create "/a": connection lost before the reply"#));
    // The failed call might be mere test setup, so the report suggests a client without faults.
    assert!(report.contains("cluster.reliable().connect()"));
}

#[test]
fn a_panic_in_a_task_that_is_not_awaited_is_a_failure() {
    let in_a_task = failure_report(async |cluster: Cluster| {
        let client = cluster.connect().await.unwrap();
        tokio::spawn(async move { client.create("/a", b"").await.expect("creating") });
        sleep_secs(60).await;
    });
    let on_a_thread = failure_report(async |_| _ = tokio::task::spawn_blocking(|| panic!("blocking")).await);

    assert!(
        in_a_task.contains("c1r1-cut")
            && in_a_task.contains(r#"a spawned task panicked: creating: create "/a": connection lost"#)
    );
    assert!(on_a_thread.contains("panicked: blocking"));
}

#[test]
fn a_test_that_waits_for_ever_is_a_failure() {
    let report = failure_report(async |cluster: Cluster| {
        let client = cluster.connect().await.unwrap();
        if client.create("/a", b"").await.is_err() {
            pending::<()>().await;
        }
    });

    assert!(report.contains("c1r1-cut") && report.contains("did not end within 3600 s of virtual time"));
    // The report names a common cause: virtual time does not wait for threads or real IO.
    assert!(report.contains("does not wait for a thread"));
}

#[test]
fn a_report_names_the_process() {
    let report = failure_report(async |cluster: Cluster| {
        // `explore` crashes and restarts this simulated process, which then fails its assertion.
        let mut starts = 0;
        let installer = cluster.process("installer", move |process| {
            starts += 1;
            async move {
                ensure_node(&process.connect().await?, "/app").await?;
                assert_eq!(starts, 1);
                Ok::<_, zk_tokio::Error>(())
            }
        });
        installer.await.unwrap()
    });

    assert!(report.contains(": the process crashed before request 1 of client 1 (installer)\n"));
    // A crashed process restarts after 1 s, and then connects with a new client.
    assert!(report.contains("  1.000 s  client 2 (installer)  connect "));
}

#[test]
#[ignore = "takes 5 s: .ci/nightly runs it"]
fn tests_that_never_end_are_reported_with_the_likely_cause() {
    let retrying = failure_report(async |cluster: Cluster| {
        let client = cluster.connect().await.unwrap();
        // After a lost reply, the node exists, so every retry fails with `NodeExists`.
        while client.create("/a", b"").await.is_err() {}
    });

    assert!(retrying.contains("c1r1-lost") && retrying.contains("a loop may retry or poll for ever"));
    assert!(retrying.lines().count() < 50);
}

#[test]
fn a_task_that_panics_fails_the_run_although_the_program_has_replaced_the_hook() {
    const IS_CHILD: &str = "ZK_TEST_OWN_HOOK";
    // The panic hook is global, so this test reruns itself in a child process.
    if env::var_os(IS_CHILD).is_none() {
        let mut child = Command::new(env::current_exe().unwrap());
        let output = child.arg("has_replaced_the_hook").env(IS_CHILD, "1").env_remove("ZK_EXPLORE").output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
        return;
    }
    // `explore` records panics with a hook of its own. It reinstalls a replaced hook at the next
    // request, which is the purpose of the `exists`.
    let after_set_hook = failure_report(async |cluster: Cluster| {
        std::panic::set_hook(Box::new(|_| {}));
        _ = cluster.connect().await.unwrap().exists("/").await;
        _ = tokio::spawn(async { panic!("in a task") }).await;
    });
    let after_take_hook = failure_report(async |cluster: Cluster| {
        // `explore` notices that its hook was replaced only when that hook is dropped. `_hook`
        // keeps it alive, so it is not reinstalled. `cluster.spawn` must catch the panic itself.
        let _hook = std::panic::take_hook();
        _ = cluster.connect().await.unwrap().exists("/").await;
        _ = cluster.spawn(async { panic!("in a task") }).await;
    });
    assert!(after_set_hook.contains("in a task") && after_take_hook.contains("in a task"));
}

/// A blocked run cannot reach its limit in virtual time, so `explore` must warn on stderr while the
/// run is stuck. This test reruns itself as a child process that blocks, and reads that warning.
#[test]
fn a_run_that_never_yields_is_reported_while_it_lasts() {
    const IS_CHILD: &str = "ZK_TEST_STUCK";
    const NAME: &str = "reports::a_run_that_never_yields_is_reported_while_it_lasts";
    if env::var_os(IS_CHILD).is_some() {
        Explorer::new().only("c1r1-lost").run(async |cluster: Cluster| {
            _ = cluster.connect().await.unwrap().create("/a", b"").await;
            // Blocks until the parent closes the pipe.
            io::stdin().lines().count();
        });
        return;
    }
    let mut command = Command::new(env::current_exe().unwrap());
    command.args(["--exact", NAME]).env(IS_CHILD, "1").env_remove("ZK_EXPLORE");
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();

    let mut lines = BufReader::new(child.stderr.as_mut().unwrap()).lines().map(Result::unwrap);
    let parts = [
        "the run c1r1-lost seems stuck",
        "applied as /a, reply lost",
        // The warning lists three usual causes: a loop that retries an immediate error, the use of
        // a real clock, and a blocking task.
        "returns at once",
        "std::time::Instant",
        "spawn_blocking",
        // The command that repeats the run.
        "ZK_EXPLORE=c1r1-lost cargo test",
    ];
    for part in parts {
        assert!(lines.any(|line| line.contains(part)), "{part}");
    }

    // `wait` closes the child's stdin, which unblocks the run.
    assert!(child.wait().unwrap().success(), "the warning alone must not fail the run");
}

#[test]
fn a_run_that_differs_before_its_fault_is_reported_or_counted() {
    let mut runs = 0;
    let mut changes_its_path = |cluster: Cluster| {
        runs += 1;
        async move { ensure_node(&cluster.connect().await?, &format!("/run-{runs}")).await }
    };

    let report = failure_report(&mut changes_its_path);
    let summary = Explorer::new().allow_differences().run(&mut changes_its_path);

    let start = "run 2 of 12 differs from the first run, so the test is not repeatable\n  request 1 of client 1\n    \
                 before: create /run-1\n    now:    create /run-2\n";
    assert!(report.starts_with(start));
    // Ten faults and two runs without a fault. All but the first run use another path.
    assert_eq!(summary.runs, 12);
    assert_eq!(summary.differing, 11);
}

#[test]
fn runs_with_fewer_or_more_requests_than_the_first_are_reported() {
    struct Case {
        first_requests: u32,
        later_requests: u32,
        expected: &'static str,
    }
    for Case { first_requests, later_requests, expected } in [
        Case { first_requests: 2, later_requests: 1, expected: "now:    there was none" },
        Case { first_requests: 1, later_requests: 2, expected: "before: there was none" },
    ] {
        let mut requests = first_requests;

        let report = failure_report(|cluster: Cluster| {
            let requests = std::mem::replace(&mut requests, later_requests);
            async move {
                let client = cluster.connect().await.unwrap();
                for _ in 0..requests {
                    retry_on_fault(|| client.exists("/")).await.unwrap();
                }
            }
        });

        assert!(report.contains("  request 2 of client 1\n") && report.contains(expected), "{expected}");
    }
}

#[test]
fn data_may_differ_between_runs() {
    let mut time_of_day = 0;

    explore(|cluster: Cluster| {
        time_of_day += 1;
        async move {
            let client = cluster.connect().await?;
            retry_on_fault(|| client.set_data("/", time_of_day.to_string())).await
        }
    });
}

#[test]
fn a_long_report_is_cut_around_the_fault_and_has_no_secrets() {
    let report = failure_report(async |cluster: Cluster| -> TestResult {
        // This client gets no faults. It only adds steps before the last write, which fails.
        let client = set_up_nodes(&cluster, &[("/password", "hunter2")]).await?;
        client.add_auth(AuthInfo::digest("anna", "hunter2")).await?;
        for _ in 0..100 {
            client.get_data("/password").await?;
        }
        let _guard = Lock::new(&client, "/lock")?.acl(&Acl::open()).acquire().await?;
        cluster.connect().await?.set_data("/password", b"hunter2").await?;
        Ok(())
    });

    // Of more than 100 steps, most are omitted. The lock's name is shortened too.
    assert!(report.contains(" steps …\n") && report.lines().count() < 25);
    assert!(report.contains("getData /password") && report.contains("7 bytes") && !report.contains("hunter2"));
    assert!(report.contains("…-lock-0000000000"));
}

/// The worker is correct, but the explored test gives it only 1 s, less than the fault lasts. The
/// report must blame the short wait, whether a `timeout` or an assertion after a `sleep` fails.
#[test]
fn the_report_says_how_long_to_wait_if_a_test_ends_during_its_fault() {
    struct Case {
        name: &'static str,
        fault: &'static str,
        /// How much longer the fault lasts when the test ends after 1 s.
        secs_left: u64,
    }
    // The session timeout is 10 s. `Expired` lasts until the session has expired (12 s), `Paused`
    // for two timeouts, `Isolated` for four, and `Slow` for up to 60 % of one.
    for Case { name, fault, secs_left } in [
        Case { name: "expired", fault: "Expired", secs_left: 11 },
        Case { name: "paused", fault: "Paused", secs_left: 19 },
        Case { name: "isolated", fault: "Isolated", secs_left: 39 },
        Case { name: "slow", fault: "Slow", secs_left: 5 },
    ] {
        for waits_with_timeout in [true, false] {
            let run = |seconds| {
                Explorer::new().only(&format!("c1r1-{name}")).try_run(async |cluster: Cluster| -> TestResult {
                    let worker = cluster.process("worker", |process| async move {
                        let client = process.connect().await.unwrap();
                        zk_tokio::recipes::ensure_path(&client, "/a/b", None).await.unwrap();
                    });
                    if waits_with_timeout {
                        timeout(Duration::from_secs(seconds), worker).await??;
                    } else {
                        sleep(Duration::from_secs(seconds)).await;
                    }
                    assert!(cluster.get("/a/b").is_some());
                    Ok(())
                })
            };

            let report = run(1).unwrap_err().to_string();

            assert!(
                report.contains(&format!("at 1.000 s, while the fault still lasted, for up to {secs_left}.000 s")),
                "{report}"
            );
            assert!(report.contains(&format!("without(Fault::{fault})")), "{report}");
            // The advice for other kinds of failure would mislead here.
            assert!(!report.contains("reliable()") && !report.contains("tokio::spawn"), "{report}");
            // The report suggests a wait as `from_secs(N)`. With that much more time, the test
            // passes.
            let advised = report.split_once("from_secs(").unwrap().1.split_once(')').unwrap().0;
            run(1 + advised.parse::<u64>().unwrap()).unwrap();
        }
    }
}
