//! What each fault of `explore` does to a client.

use std::{cell::RefCell, time::Duration};

use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};
use zk_testing::tokio::{Cluster, Explorer, Fault};
use zk_tokio::{AddWatchMode, Error, ErrorCode, ErrorKind, WatchedEventKind};

use crate::support::{
    cluster::{TestResult, set_up_nodes, sleep_secs},
    explorer_with_only,
    retries::retry_on_fault,
};

fn run_only<F: Future<Output = TestResult>>(name: &str, test: impl FnMut(Cluster) -> F) {
    Explorer::new().only(name).run(test);
}

/// Injects each fault at the create of `/node` (request 2), while the session owns the ephemeral
/// node `/mine` (request 1). The next successful read shows which of the two nodes exist.
#[test]
fn write_outcome_and_recovery_time_per_fault() {
    struct Case {
        fault: &'static str,
        /// What the write that meets the fault returns.
        result: Result<(), Error>,
        returns_after_secs: u64,
        /// Whether the next successful read shows the written node.
        write_visible: bool,
        /// Whether that read shows the first session's ephemeral node.
        ephemeral_visible: bool,
        /// The earliest time of that read.
        recovers_after_secs: u64,
    }
    let cases = [
        Case {
            // The connection is cut before the write reaches the server.
            fault: "cut",
            result: Err(ErrorKind::Lost.into()),
            returns_after_secs: 0,
            write_visible: false,
            ephemeral_visible: true,
            recovers_after_secs: 0,
        },
        Case {
            // The server applies the write, and the connection is cut before the reply.
            fault: "lost",
            result: Err(ErrorKind::Lost.into()),
            returns_after_secs: 0,
            write_visible: true,
            ephemeral_visible: true,
            recovers_after_secs: 0,
        },
        Case {
            // As "cut", but new connections are refused until the session has expired. That takes
            // its timeout plus one server tick of 2 s.
            fault: "expired",
            result: Err(ErrorKind::Lost.into()),
            returns_after_secs: 0,
            write_visible: false,
            ephemeral_visible: false,
            recovers_after_secs: 12,
        },
        Case {
            // The server applies the write, and the client is paused for two session timeouts.
            fault: "paused",
            result: Ok(()),
            returns_after_secs: 20,
            write_visible: true,
            ephemeral_visible: false,
            recovers_after_secs: 20,
        },
        Case {
            // The server refuses the write, as if overloaded.
            fault: "throttled",
            result: Err(ErrorKind::Server(ErrorCode::ThrottledOp).into()),
            returns_after_secs: 0,
            write_visible: false,
            ephemeral_visible: true,
            recovers_after_secs: 0,
        },
        Case {
            // All packets are dropped for four session timeouts. The client gives up the silent
            // connection after two thirds of a timeout.
            fault: "isolated",
            result: Err(ErrorKind::Lost.into()),
            returns_after_secs: 6,
            write_visible: false,
            ephemeral_visible: false,
            recovers_after_secs: 40,
        },
        Case {
            // The same, but only after the server has applied the write.
            fault: "isolated-after",
            result: Err(ErrorKind::Lost.into()),
            returns_after_secs: 6,
            write_visible: true,
            ephemeral_visible: false,
            recovers_after_secs: 40,
        },
        Case {
            // The write is delayed until just before the client would give up the connection.
            fault: "slow",
            result: Ok(()),
            returns_after_secs: 6,
            write_visible: true,
            ephemeral_visible: true,
            recovers_after_secs: 6,
        },
        Case {
            // The same delay, but for the reply.
            fault: "slow-after",
            result: Ok(()),
            returns_after_secs: 6,
            write_visible: true,
            ephemeral_visible: true,
            recovers_after_secs: 6,
        },
        Case {
            // The connection is cut. The write is applied only when the client next syncs or
            // writes, or after 3 s. The read comes before that.
            fault: "late-commit",
            result: Err(ErrorKind::Lost.into()),
            returns_after_secs: 0,
            write_visible: false,
            ephemeral_visible: true,
            recovers_after_secs: 0,
        },
        Case {
            // The session expires, but its ephemeral nodes stay for another session timeout.
            fault: "leftover",
            result: Err(ErrorKind::Lost.into()),
            returns_after_secs: 0,
            write_visible: false,
            ephemeral_visible: true,
            recovers_after_secs: 12,
        },
        Case {
            // A stalled server holds the write for 10 s, and the client's first reconnect too.
            fault: "late-write",
            result: Err(ErrorKind::Lost.into()),
            returns_after_secs: 0,
            write_visible: false,
            ephemeral_visible: true,
            recovers_after_secs: 1,
        },
        Case {
            // The server returns to the state before request 1.
            fault: "restored",
            result: Err(ErrorKind::Lost.into()),
            returns_after_secs: 0,
            write_visible: false,
            ephemeral_visible: false,
            recovers_after_secs: 0,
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

            let (names, _) = retry_on_fault(|| client.get_children("/")).await?;
            let has = |wanted| names.iter().any(|name| name == wanted);
            assert_eq!(has("node"), case.write_visible, "{fault}");
            assert_eq!(has("mine"), case.ephemeral_visible, "{fault}");
            // Allow one session timeout for the back-offs of reconnects and retries.
            let recovery = case.recovers_after_secs..case.recovers_after_secs + 10;
            assert!(recovery.contains(&start.elapsed().as_secs()), "{fault}: {:?}", start.elapsed());
            Ok(())
        });
    }
}

/// Each of these faults expires the session of `client`. As on a real server, its ephemeral node
/// must stay for at least the session timeout. `other` gets no faults, and times the deletion.
#[test]
fn a_session_expires_after_its_timeout_and_not_before() {
    let runs = [
        "c1r2-expired",
        "c1r2-paused",
        "c1r2-isolated",
        "c1i1-expired",
        "c1i1-leftover",
        "c1e1-expired",
        "c1e1-isolated",
    ];
    for run in runs {
        run_only(run, async |cluster: Cluster| {
            let client = cluster.connect().await?;
            let other = cluster.reliable().connect().await?;
            client.create("/mine", b"").ephemeral().await?;
            // Give `client` each point that `runs` names: this `exists` is request 2 (`r2`), its
            // watch event is `e1`, and the 5 s sleep below contains the idle period `i1`.
            let watching = client.clone();
            tokio::spawn(async move {
                let (_, watcher) = watching.exists("/news").watch().await.ok()?;
                watcher.changed().await.ok()
            });
            let (_, deletion_watcher) = other.exists("/mine").watch().await?;
            let start = Instant::now();
            sleep_secs(5).await;
            other.create("/news", b"").await?;

            deletion_watcher.changed().await?;

            // The upper bound is generous. The slowest fault, "leftover", keeps the node for 24 s.
            assert!((10..40).contains(&start.elapsed().as_secs()), "{:?}", start.elapsed());
            Ok(())
        });
    }
}

#[test]
fn a_slow_event_causes_no_disconnect() {
    run_only("c2e1-slow", async |cluster: Cluster| {
        let writer = cluster.reliable().connect().await?;
        let client = cluster.connect().await?;
        let (_, watcher) = client.exists("/news").watch().await?;
        // Send the event between two heartbeats, when the connection has already been silent for a
        // while. The fault must shorten its delay by that time, or the client would disconnect.
        sleep_secs(103).await;

        let start = Instant::now();
        writer.create("/news", b"").await?;
        watcher.changed().await?;

        // The delay is 3.5 to 6 s, depending on when the client last heard from the server.
        assert!(start.elapsed() > Duration::from_secs(2));
        sleep_secs(60).await;
        assert_eq!(client.metrics().links_lost, 0);
        Ok(())
    });
}

#[test]
fn a_slow_request_is_lost_with_its_connection() {
    run_only("c2r2-slow,c2e1-isolated", async |cluster: Cluster| {
        let writer = cluster.reliable().connect().await?;
        let client = cluster.connect().await?;
        let _watcher = client.exists("/news").watch().await?;

        // The create of `/slow` (request 2) is delayed. Meanwhile, `/news` fires the watch
        // (event 1), which isolates the client before the create has reached the server.
        let (slow, news) = tokio::join!(async { client.create("/slow", b"").await }, async {
            sleep_secs(1).await;
            writer.create("/news", b"").await
        });

        news?;
        sleep_secs(60).await;
        assert_eq!(slow.err(), Some(ErrorKind::Lost.into()));
        assert_eq!(cluster.get("/slow"), None);
        Ok(())
    });
}

/// `writer` gets no faults, so the explorer can inject the fault only at the one read of `client`.
#[test]
fn a_lagging_server_lacks_all_recent_changes_or_only_the_newest() {
    let versions = RefCell::new(Vec::new());

    explorer_with_only(Fault::Lagging).run(async |cluster: Cluster| -> TestResult {
        let writer = set_up_nodes(&cluster, &[("/a", "")]).await?;
        let client = cluster.connect().await?;
        for _ in 0..3 {
            writer.set_data("/a", b"").await?;
        }
        let (_, stat) = client.get_data("/a").await?;
        versions.borrow_mut().push(stat.version);
        Ok(())
    });

    // The version read in each run: no fault, all three writes missing, the last one missing, no
    // fault. The explorer repeats the first run at the end, to check that the test is repeatable.
    assert_eq!(versions.into_inner(), [3, 0, 2, 3]);
}

#[test]
fn a_lagging_server_fires_watches_when_it_catches_up() {
    enum CatchUp {
        OnSync,
        OnWrite,
        ByItself,
    }
    // The fault ends when the client syncs or writes, or else after 3 s.
    for (catch_up, seconds) in [(CatchUp::OnSync, 0), (CatchUp::OnWrite, 0), (CatchUp::ByItself, 3)] {
        run_only("c2r2-lagging", async |cluster: Cluster| {
            let writer = set_up_nodes(&cluster, &[("/a", "1")]).await?;
            let client = cluster.connect().await?;
            let mut watcher_of_b = client.add_watch("/b", AddWatchMode::Persistent).await?;
            writer.set_data("/a", b"2").await?;

            let start = Instant::now();
            // The lag begins at this read, request 2 of `client`. Until the server catches up,
            // `client` sees neither the write of "2" nor the creation of `/b`.
            let (data, _, watcher_of_a) = client.get_data("/a").watch().await?;
            assert_eq!(data, "1");
            writer.create("/b", b"").await?;
            assert_eq!(client.exists("/b").await?, None);
            match catch_up {
                CatchUp::OnSync => client.sync("/").await?,
                CatchUp::OnWrite => _ = client.create("/c", b"").await?,
                CatchUp::ByItself => {}
            }

            assert_eq!(watcher_of_a.changed().await?.kind, WatchedEventKind::NodeDataChanged);
            assert_eq!(watcher_of_b.recv().await?.kind, WatchedEventKind::NodeCreated);
            assert_eq!(client.get_data("/a").await?.0, "2");
            assert_eq!(start.elapsed().as_secs(), seconds);
            writer.delete("/b").await?;
            assert_eq!(watcher_of_b.recv().await?.kind, WatchedEventKind::NodeDeleted);
            Ok(())
        });
    }
}

#[test]
fn a_client_reads_its_own_writes_and_notified_changes_under_any_fault() {
    Explorer::new().run(async |cluster: Cluster| -> TestResult {
        let writer = set_up_nodes(&cluster, &[("/old", "")]).await?;
        let client = cluster.connect().await?;
        assert!(retry_on_fault(|| client.exists("/old")).await?.is_some());
        retry_on_fault(|| client.set_data("/old", b"mine")).await?;
        let (_, watcher) = retry_on_fault(|| client.exists("/news").watch()).await?;
        writer.create("/news", b"").await?;
        // The watch fails if the fault ends the session. A stale read of `/news` is then allowed.
        let was_notified = watcher.changed().await.is_ok();
        // A write that the client has not seen, so that a lagging server has something to hide.
        writer.create("/later", b"").await?;

        assert!(retry_on_fault(|| client.exists("/news")).await?.is_some() || !was_notified);
        assert_eq!(retry_on_fault(|| client.get_data("/old")).await?.0, "mine");
        Ok(())
    });
}

/// The test observes the clients through the server's session count, and the task through the times
/// of its ticks.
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
        // The process has two sessions, and ticks at its start and then every 8 s.
        Case { run: "none", ticks: vec![0, 8, 16, 24], sessions_at_9s: 2, sessions_at_19s: 2 },
        // The idle period begins between 2 and 3 s. The pause of 20 s expires both sessions, and
        // the overdue tick follows it.
        Case { run: "c1i1-paused", ticks: vec![0, 22], sessions_at_9s: 2, sessions_at_19s: 0 },
        // The process restarts 1 s after a crash. It gets two new sessions, while the old ones have
        // yet to expire.
        Case { run: "c1i1-crashed", ticks: vec![0, 3, 11, 19, 27], sessions_at_9s: 4, sessions_at_19s: 2 },
        // This crash is at 0 s, right after the write.
        Case { run: "c1r1-crashed-after", ticks: vec![0, 1, 9, 17, 25], sessions_at_9s: 4, sessions_at_19s: 2 },
    ];
    for case in cases {
        run_only(case.run, async |cluster: Cluster| {
            let start = Instant::now();
            let (log, mut logged) = mpsc::unbounded_channel();
            let captured_cluster = cluster.clone();
            let worker = cluster.process("worker", move |process| {
                let log = log.clone();
                let captured_cluster = captured_cluster.clone();
                async move {
                    // Both clients belong to the process, whichever handle connects them.
                    let clients = [process.connect().await?, captured_cluster.connect().await?];
                    let ticks = process.spawn(async move {
                        while log.send(start.elapsed().as_secs()).is_ok() {
                            sleep_secs(8).await;
                        }
                    });
                    // Let the task log its first tick. The write is then request 1, and the idle
                    // period follows it.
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
