//! Which runs `explore` makes, and what each fault does.
//!
//! A run's name says where its fault is injected: `c1r2-cut` cuts the connection of client 1 at its
//! request 2. In place of `r`, `e` counts watch events and `i` idle periods.
//!
//! `explore` runs a test without faults (the run `none`), and then once for each fault at each such
//! *injection point*. Clients are numbered in the order in which they connect. The clients of
//! `prepare` and `Cluster::reliable` have numbers too, but get no faults. Sessions time out after
//! 10 s.

use std::{cell::RefCell, collections::BTreeSet, time::Duration};

use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};
use zk_testing::tokio::{Cluster, Explorer, Fault, explore};
use zk_tokio::{
    AddWatchMode, Error, ErrorCode, State, WatchedEventKind,
    recipes::{KeptNode, Lock, WorkQueue},
    record::Acl,
};

use crate::explore::{Outcome, child_count, ensure_node, explorer_with_only, prepare, retry, sleep_secs};

/// The runs without a fault: the first run, and its repetition.
const WITHOUT_FAULTS: usize = 2;

async fn create_nodes(cluster: Cluster, nodes: usize) -> Outcome {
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
    assert_eq!(summary.runs, WITHOUT_FAULTS + 30);
    assert_eq!(summary.skipped, 0);
    assert_eq!(summary.differing, 0);

    // This removes three runs, because `Slow` is injected both before and after a write.
    let explorer = Explorer::new().without(Fault::Throttled).without(Fault::Slow);
    assert_eq!(explorer.run(|cluster| create_nodes(cluster, 1)).runs, WITHOUT_FAULTS + 7);
}

#[test]
fn an_exploration_without_a_fault_fails() {
    let reliable = Explorer::new().try_run(|cluster: Cluster| create_nodes(cluster.reliable(), 3));
    let unconnected = Explorer::new().try_run(async |_| {});
    let unused = Explorer::new().try_run(async |cluster: Cluster| _ = cluster.connect().await.unwrap().close().await);

    for failure in [reliable, unconnected, unused] {
        let report = failure.unwrap_err().to_string();
        assert!(report.starts_with("no fault was injected") && report.contains("cluster.connect_with"), "{report}");
    }
}

#[test]
fn an_exploration_fails_when_all_its_faults_are_left_out() {
    let failure = explorer_with_only(Fault::Crashed).try_run(|cluster| create_nodes(cluster, 1)).unwrap_err();

    assert!(failure.to_string().contains("Explorer::without leaves out each one"), "{failure}");
}

#[test]
fn a_process_without_a_client_of_its_own_fails() {
    let failure = Explorer::new().try_run(async |cluster: Cluster| -> Outcome {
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
    Explorer::new().only("none").run(async |cluster: Cluster| -> Outcome {
        // Session timeouts are clamped to between 4 and 40 s.
        for (asked, granted) in [(1, 4), (60, 40)] {
            let builder = zk_tokio::builder("zk")?.session_timeout(Duration::from_secs(asked));
            let state = cluster.connect_with(builder).await?.state();
            assert!(matches!(state, State::Connected { timeout, .. } if timeout.as_secs() == granted));
        }
        let client = prepare(&cluster, &[("/list/a", ""), ("/list/b", ""), ("/list/c", "")]).await?;
        // TTL nodes are disabled, and child lists are not sorted.
        let refused = client.create("/brief", b"").ttl(Duration::from_secs(5)).await.unwrap_err();
        assert_eq!(refused.code(), Some(ErrorCode::Unimplemented));
        let (names, _) = client.get_children("/list").await?;
        assert!(names.iter().zip(["a", "b", "c"]).all(|(listed, sorted)| listed != sorted));
        Ok(())
    });
}

#[test]
fn a_budget_limits_the_runs_and_spreads_them_over_the_test() {
    for budget in [1, 2, 3, 30] {
        let mut runs = 0;
        // Which quarters of the 20 writes have met a fault in any run.
        let quarters_hit = RefCell::new(BTreeSet::new());

        let summary = Explorer::new().budget(budget).run(|cluster: Cluster| {
            runs += 1;
            let quarters_hit = &quarters_hit;
            async move {
                let client = cluster.connect().await.unwrap();
                for number in 0..20 {
                    if client.create("/n", b"").sequential().await.is_err() {
                        quarters_hit.borrow_mut().insert(number / 5);
                        break;
                    }
                }
            }
        });

        assert_eq!(runs, budget);
        assert_eq!(summary.runs, budget);
        if budget == 30 {
            // 20 writes with 10 faults each, of which 28 fit into the budget.
            assert_eq!(summary.skipped, 200 - 28);
            assert_eq!(quarters_hit.into_inner().len(), 4);
        }
    }
}

#[test]
fn pairs_find_what_single_faults_do_not() {
    let tries_twice = async |cluster: Cluster| -> Outcome {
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

#[test]
fn a_loop_may_poll_through_the_outage_of_another_client() {
    explorer_with_only(Fault::Isolated).run(async |cluster: Cluster| -> Outcome {
        let poller = prepare(&cluster, &[]).await?;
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
    Explorer::new().only("c2r1-isolated").run(async |cluster: Cluster| -> Outcome {
        let poller = prepare(&cluster, &[]).await?;
        let client = cluster.connect().await?;
        tokio::spawn(async move { ensure_node(&client, "/ready").await });
        let mut polls = 0;
        while poller.exists("/ready").await?.is_none() {
            polls += 1;
            sleep(Duration::from_millis(4)).await;
        }
        assert!(polls > 8_000, "{polls}");
        Ok(())
    });
}

#[test]
fn a_second_cluster_is_explored_with_the_first() {
    let summary = Explorer::new().run(async |north: Cluster| -> Outcome {
        let source = north.connect().await?;
        let target = Cluster::new().connect().await?;
        ensure_node(&source, "/a").await?;
        Ok(ensure_node(&target, "/a").await?)
    });

    // Ten faults for the write on each cluster.
    assert_eq!(summary.runs, WITHOUT_FAULTS + 20);
}

#[test]
fn the_names_that_recipes_make_are_the_same_in_each_run() {
    let names = RefCell::new(BTreeSet::new());

    Explorer::new().run(async |cluster: Cluster| -> Outcome {
        let guard = Lock::new(&cluster.reliable().connect().await?, "/lock")?.acquire().await?;
        names.borrow_mut().insert(guard.path().to_owned());
        Ok(ensure_node(&cluster.connect().await?, "/a").await?)
    });

    assert_eq!(names.into_inner().len(), 1);
}

#[test]
fn a_test_may_sleep_for_a_day_unless_it_has_a_shorter_limit() {
    let sleeps = async |cluster: Cluster| -> Outcome {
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

fn run_only<F: Future<Output = Outcome>>(name: &str, test: impl FnMut(Cluster) -> F) {
    Explorer::new().only(name).run(test);
}

#[test]
fn write_outcome_and_recovery_time_per_fault() {
    struct Case {
        fault: &'static str,
        /// What the write that meets the fault returns.
        result: Result<(), Error>,
        returns_after_secs: u64,
        /// Whether the next successful read shows the written node.
        write_visible: bool,
        /// Whether it shows the first session's ephemeral node.
        ephemeral_visible: bool,
        /// The earliest time of that read.
        recovers_after_secs: u64,
    }
    let cases = [
        Case {
            fault: "cut",
            result: Err(Error::Lost),
            returns_after_secs: 0,
            write_visible: false,
            ephemeral_visible: true,
            recovers_after_secs: 0,
        },
        Case {
            fault: "lost",
            result: Err(Error::Lost),
            returns_after_secs: 0,
            write_visible: true,
            ephemeral_visible: true,
            recovers_after_secs: 0,
        },
        Case {
            fault: "expired",
            result: Err(Error::Lost),
            returns_after_secs: 0,
            write_visible: false,
            ephemeral_visible: false,
            recovers_after_secs: 12,
        },
        Case {
            fault: "paused",
            result: Ok(()),
            returns_after_secs: 20,
            write_visible: true,
            ephemeral_visible: false,
            recovers_after_secs: 20,
        },
        Case {
            fault: "throttled",
            result: Err(Error::Server(ErrorCode::ThrottledOp)),
            returns_after_secs: 0,
            write_visible: false,
            ephemeral_visible: true,
            recovers_after_secs: 0,
        },
        Case {
            // All packets are dropped for four session timeouts.
            fault: "isolated",
            result: Err(Error::Lost),
            returns_after_secs: 6,
            write_visible: false,
            ephemeral_visible: false,
            recovers_after_secs: 40,
        },
        Case {
            fault: "isolated-after",
            result: Err(Error::Lost),
            returns_after_secs: 6,
            write_visible: true,
            ephemeral_visible: false,
            recovers_after_secs: 40,
        },
        Case {
            fault: "slow",
            result: Ok(()),
            returns_after_secs: 6,
            write_visible: true,
            ephemeral_visible: true,
            recovers_after_secs: 6,
        },
        Case {
            fault: "slow-after",
            result: Ok(()),
            returns_after_secs: 6,
            write_visible: true,
            ephemeral_visible: true,
            recovers_after_secs: 6,
        },
        Case {
            // The connection is cut, and the write is applied only after the client is back.
            fault: "late-commit",
            result: Err(Error::Lost),
            returns_after_secs: 0,
            write_visible: false,
            ephemeral_visible: true,
            recovers_after_secs: 0,
        },
        Case {
            // The session expires, but its ephemeral nodes stay for another session timeout.
            fault: "leftover",
            result: Err(Error::Lost),
            returns_after_secs: 0,
            write_visible: false,
            ephemeral_visible: true,
            recovers_after_secs: 12,
        },
    ];
    for case in cases {
        let fault = case.fault;
        run_only(&format!("c1r2-{fault}"), async |cluster: Cluster| {
            let client = cluster.connect().await?;
            let start = Instant::now();
            client.create("/mine", b"").ephemeral().await?;

            let created = client.create("/node", b"").await.map(drop);
            assert_eq!(created, case.result, "{fault}");
            assert_eq!(start.elapsed().as_secs(), case.returns_after_secs, "{fault}");

            let (names, _) = retry(|| client.get_children("/")).await?;
            let has = |wanted| names.iter().any(|name| name == wanted);
            assert_eq!(has("node"), case.write_visible, "{fault}");
            assert_eq!(has("mine"), case.ephemeral_visible, "{fault}");
            let recovery = case.recovers_after_secs..case.recovers_after_secs + 10;
            assert!(recovery.contains(&start.elapsed().as_secs()), "{fault}: {:?}", start.elapsed());
            Ok(())
        });
    }
}

#[test]
fn a_session_expires_after_its_timeout_and_not_before() {
    let faults = ["r2-expired", "r2-paused", "r2-isolated", "i1-expired", "i1-leftover", "e1-expired", "e1-isolated"];
    for fault in faults {
        run_only(&format!("c1{fault}"), async |cluster: Cluster| {
            let client = cluster.connect().await?;
            let other = cluster.reliable().connect().await?;
            client.create("/mine", b"").ephemeral().await?;
            // This watch provides request 2 and event 1, and the sleep below the idle period.
            let watching = client.clone();
            tokio::spawn(async move { watching.exists("/news").watch().await.ok()?.1.changed().await.ok() });
            let (_, mut gone) = other.exists("/mine").watch().await?;
            let start = Instant::now();
            sleep_secs(5).await;
            other.create("/news", b"").await?;

            gone.changed().await?;

            assert!((10..40).contains(&start.elapsed().as_secs()), "{:?}", start.elapsed());
            Ok(())
        });
    }
}

#[test]
fn a_slow_event_causes_no_disconnect() {
    run_only("c2e1-slow", async |cluster: Cluster| {
        let writer = prepare(&cluster, &[]).await?;
        let client = cluster.connect().await?;
        let (_, mut watcher) = client.exists("/news").watch().await?;
        sleep_secs(103).await;

        let start = Instant::now();
        writer.create("/news", b"").await?;
        watcher.changed().await?;

        assert!(start.elapsed() > Duration::from_secs(2));
        sleep_secs(60).await;
        assert_eq!(client.metrics().links_lost, 0);
        Ok(())
    });
}

#[test]
fn a_slow_request_is_lost_with_its_connection() {
    run_only("c2r2-slow,c2e1-isolated", async |cluster: Cluster| {
        let writer = prepare(&cluster, &[]).await?;
        let client = cluster.connect().await?;
        let _watcher = client.exists("/news").watch().await?;

        let (slow, news) = tokio::join!(async { client.create("/slow", b"").await }, async {
            sleep_secs(1).await;
            writer.create("/news", b"").await
        });

        news?;
        sleep_secs(60).await;
        assert_eq!(slow.err(), Some(Error::Lost));
        assert_eq!(cluster.get("/slow"), None);
        Ok(())
    });
}

#[test]
fn a_lagging_server_lacks_all_recent_changes_or_only_the_newest() {
    let mut versions = Vec::new();

    explorer_with_only(Fault::Lagging).run(|cluster: Cluster| {
        let (sender, version) = std::sync::mpsc::channel();
        versions.push(version);
        async move {
            let writer = prepare(&cluster, &[("/a", "")]).await?;
            let client = cluster.connect().await?;
            for _ in 0..3 {
                writer.set_data("/a", b"").await?;
            }
            Outcome::Ok(sender.send(client.get_data("/a").await?.1.version)?)
        }
    });

    // The version read in each run: no fault, all three writes missing, the last one missing, no
    // fault.
    assert_eq!(Vec::from_iter(versions.iter().flatten()), [3, 0, 2, 3]);
}

#[test]
fn a_lagging_server_catches_up_and_then_fires_the_watches_that_it_has() {
    for (trigger, seconds) in [("sync", 0), ("write", 0), ("wait", 3)] {
        run_only("c2r2-lagging", async |cluster: Cluster| {
            let writer = prepare(&cluster, &[("/a", "1")]).await?;
            let client = cluster.connect().await?;
            let mut watcher_of_b = client.add_watch("/b", AddWatchMode::Persistent).await?;
            writer.set_data("/a", b"2").await?;

            let start = Instant::now();
            let (data, _, mut watcher_of_a) = client.get_data("/a").watch().await?;
            assert_eq!(data, "1");
            writer.create("/b", b"").await?;
            assert_eq!(client.exists("/b").await?, None);
            match trigger {
                "sync" => client.sync("/").await?,
                "write" => _ = client.create("/c", b"").await?,
                _ => {}
            }

            assert_eq!(watcher_of_a.changed().await?.kind, WatchedEventKind::NodeDataChanged);
            assert_eq!(watcher_of_b.changed().await?.kind, WatchedEventKind::NodeCreated);
            assert_eq!(client.get_data("/a").await?.0, "2");
            assert_eq!(start.elapsed().as_secs(), seconds);
            writer.delete("/b").await?;
            assert_eq!(watcher_of_b.changed().await?.kind, WatchedEventKind::NodeDeleted);
            Ok(())
        });
    }
}

#[test]
fn a_client_reads_its_own_writes_and_notified_changes_under_any_fault() {
    Explorer::new().run(async |cluster: Cluster| -> Outcome {
        let writer = prepare(&cluster, &[("/old", "")]).await?;
        let client = cluster.connect().await?;
        assert!(retry(|| client.exists("/old")).await?.is_some());
        retry(|| client.set_data("/old", b"mine")).await?;
        let (_, mut watcher) = retry(|| client.exists("/news").watch()).await?;
        writer.create("/news", b"").await?;
        let was_notified = watcher.changed().await.is_ok();
        writer.create("/later", b"").await?;

        assert!(retry(|| client.exists("/news")).await?.is_some() || !was_notified);
        assert_eq!(retry(|| client.get_data("/old")).await?.0, "mine");
        Ok(())
    });
}

#[test]
fn a_process_is_paused_and_crashed_with_its_tasks_and_clients() {
    struct Case {
        run: &'static str,
        /// The seconds at which the process starts or its task ticks.
        ticks: Vec<u64>,
        sessions_at_9s: usize,
        sessions_at_19s: usize,
    }
    let cases = [
        // The process has two sessions, and ticks every 8 s. A pause of 20 s expires both. After a
        // crash it restarts with two new sessions, while the old ones have yet to expire.
        Case { run: "none", ticks: vec![0, 8, 16, 24], sessions_at_9s: 2, sessions_at_19s: 2 },
        Case { run: "c1i1-paused", ticks: vec![0, 22], sessions_at_9s: 2, sessions_at_19s: 0 },
        Case { run: "c1i1-crashed", ticks: vec![0, 3, 11, 19, 27], sessions_at_9s: 4, sessions_at_19s: 2 },
        Case { run: "c1r1-crashed-after", ticks: vec![0, 1, 9, 17, 25], sessions_at_9s: 4, sessions_at_19s: 2 },
    ];
    for case in cases {
        run_only(case.run, async |cluster: Cluster| {
            let start = Instant::now();
            let (log, mut logged) = mpsc::unbounded_channel();
            let outer = cluster.clone();
            let worker = cluster.process("worker", move |process| {
                let log = log.clone();
                let outer = outer.clone();
                async move {
                    let clients = [process.connect().await?, outer.connect().await?];
                    let ticks = process.spawn(async move {
                        while log.send(start.elapsed().as_secs()).is_ok() {
                            sleep_secs(8).await;
                        }
                    });
                    sleep(Duration::from_millis(1)).await;
                    clients[0].set_data("/", b"").await?;
                    Ok::<_, Error>(ticks.await)
                }
            });

            sleep_secs(9).await;
            assert_eq!(cluster.sessions().len(), case.sessions_at_9s, "{}", case.run);
            sleep_secs(10).await;
            assert_eq!(cluster.sessions().len(), case.sessions_at_19s, "{}", case.run);
            sleep_secs(11).await;
            worker.abort();
            sleep_secs(30).await;

            assert_eq!(Vec::from_iter(std::iter::from_fn(|| logged.try_recv().ok())), case.ticks, "{}", case.run);
            assert_eq!(cluster.sessions().len(), 0);
            Ok(())
        });
    }
}

/// Whether recipes periodically reread their nodes, to find changes whose watch events an ACL has
/// hidden. A `Cluster` suppresses these checks until an ACL denies a read.
#[derive(Clone, Copy, PartialEq)]
enum Checks {
    On,
    Off,
}

/// Two registered workers wait for items, and each holds a lock.
async fn idle_workers(cluster: Cluster, checks: Checks, seconds: u64) -> Outcome {
    let admin = prepare(&cluster, &[("/app/workers", ""), ("/app/jobs/entries", ""), ("/app/jobs/taken", "")]).await?;
    if checks == Checks::On {
        admin.create("/secret", b"").acl(&Acl::parse_list("world:anyone:a")?).await?;
        assert!(admin.get_data("/secret").await.is_err());
    }
    for name in ["a", "b"] {
        let client = cluster.connect().await?.chroot("/app")?;
        let kept = KeptNode::new(&client, &format!("/workers/{name}"))?.keep();
        let lock = Lock::new(&client, &format!("/{name}"))?;
        let queue = WorkQueue::new(&client, "/jobs")?;
        tokio::spawn(async move { (kept, lock.acquire().await, queue.take().await) });
    }
    sleep_secs(seconds).await;
    assert_eq!(child_count(&cluster, "/app/workers"), 2);
    Ok(())
}

#[test]
fn periodic_checks_are_not_injection_points() {
    let possible_runs = |runs, checks, seconds| {
        let summary =
            explorer_with_only(Fault::Isolated).budget(runs).run(|cluster| idle_workers(cluster, checks, seconds));
        summary.runs + summary.skipped
    };

    // Neither the checks nor a longer idle time add runs. The budget does not affect the sum.
    assert_eq!(possible_runs(usize::MAX, Checks::On, 60), possible_runs(3, Checks::Off, 600));
    Explorer::new().budget(40).run(|cluster| idle_workers(cluster, Checks::Off, 60));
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
    assert_eq!(summary.runs, WITHOUT_FAULTS + 10);
}
