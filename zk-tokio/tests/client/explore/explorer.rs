//! Which runs `explore` makes.

use std::{cell::RefCell, collections::BTreeSet, time::Duration};

use zk_testing::tokio::{Cluster, Explorer, Fault, explore};
use zk_tokio::{ErrorCode, State, recipes::Lock};

use crate::explore::support::{Outcome, count, ensure, pass, prepare, with_only};

/// The first run, and its repetition.
const WITHOUT_FAULTS: usize = 2;

async fn creates(cluster: Cluster, nodes: usize) -> Outcome {
    let client = cluster.connect().await?;
    for number in 0..nodes {
        ensure(&client, &format!("/n{number}")).await?;
    }
    assert_eq!(count(&cluster, "/"), nodes + 1);
    Ok(())
}

#[test]
fn each_write_meets_ten_faults_unless_some_are_left_out() {
    let summary = Explorer::new().run(|cluster| creates(cluster, 3));
    assert_eq!((summary.runs, summary.skipped, summary.differing), (WITHOUT_FAULTS + 30, 0, 0));

    let explorer = Explorer::new().without(Fault::Throttled).without(Fault::Slow);
    assert_eq!(explorer.run(|cluster| creates(cluster, 1)).runs, WITHOUT_FAULTS + 7);
}

#[test]
fn an_exploration_without_a_fault_fails() {
    let reliable = Explorer::new().try_run(|cluster: Cluster| creates(cluster.reliable(), 3));
    let unconnected = Explorer::new().try_run(async |_| {});
    let unused = Explorer::new().try_run(async |cluster: Cluster| _ = cluster.connect().await.unwrap().close().await);

    for failure in [reliable, unconnected, unused] {
        let report = failure.unwrap_err().to_string();
        assert!(report.starts_with("no fault was injected") && report.contains("cluster.connect_with"), "{report}");
    }
}

#[test]
fn an_exploration_fails_when_all_its_faults_are_left_out() {
    let failure = with_only(Fault::Crashed).try_run(|cluster| creates(cluster, 1)).unwrap_err();

    assert!(failure.to_string().contains("Explorer::without leaves out each one"), "{failure}");
}

#[test]
fn a_process_without_a_client_of_its_own_fails() {
    let failure = Explorer::new().try_run(async |cluster: Cluster| -> Outcome {
        let captured = cluster.connect().await?;
        let installer = cluster.process("installer", move |_| {
            let client = captured.clone();
            async move { ensure(&client, "/app").await }
        });
        Ok(installer.await??)
    });

    let report = failure.unwrap_err().to_string();
    assert!(report.contains("\"installer\" is never crashed") && report.contains("process.connect()"), "{report}");
}

#[test]
fn the_server_follows_the_rules_of_an_unconfigured_real_one() {
    Explorer::new().only("none").run(async |cluster: Cluster| -> Outcome {
        for (asked, granted) in [(1, 4), (60, 40)] {
            let builder = zk_tokio::builder("zk")?.session_timeout(Duration::from_secs(asked));
            let state = cluster.connect_with(builder).await?.state();
            assert!(matches!(state, State::Connected { timeout, .. } if timeout.as_secs() == granted));
        }
        let client = prepare(&cluster, &[("/list/a", ""), ("/list/b", ""), ("/list/c", "")]).await?;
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
        let (mut runs, hit) = (0, RefCell::new(BTreeSet::new()));

        let summary = Explorer::new().budget(budget).run(|cluster: Cluster| {
            runs += 1;
            let hit = &hit;
            async move {
                let client = cluster.connect().await.unwrap();
                for number in 0..20 {
                    if client.create("/n", b"").sequential().await.is_err() {
                        hit.borrow_mut().insert(number / 5);
                        break;
                    }
                }
            }
        });

        assert_eq!((runs, summary.runs), (budget, budget));
        if budget == 30 {
            assert_eq!((summary.skipped, hit.into_inner().len()), (200 - 28, 4));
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
    assert!(Explorer::new().only(" C1R1-cut, c1r2-cut,\r\n").try_run(tries_twice).is_err());
}

#[test]
fn a_loop_may_poll_through_the_outage_of_another_client() {
    with_only(Fault::Isolated).run(async |cluster: Cluster| -> Outcome {
        let (poller, client) = (prepare(&cluster, &[]).await?, cluster.connect().await?);
        tokio::spawn(async move { ensure(&client, "/ready").await });
        while poller.exists("/ready").await?.is_none() {}
        Ok(())
    });
}

#[test]
fn polls_do_not_count_while_a_fault_lasts() {
    Explorer::new().only("c2r1-isolated").run(async |cluster: Cluster| -> Outcome {
        let (poller, client) = (prepare(&cluster, &[]).await?, cluster.connect().await?);
        tokio::spawn(async move { ensure(&client, "/ready").await });
        let mut polls = 0;
        while poller.exists("/ready").await?.is_none() {
            polls += 1;
            tokio::time::sleep(Duration::from_millis(4)).await;
        }
        assert!(polls > 8_000, "{polls}");
        Ok(())
    });
}

#[test]
fn a_second_cluster_is_explored_with_the_first() {
    let summary = Explorer::new().run(async |north: Cluster| -> Outcome {
        let (source, target) = (north.connect().await?, Cluster::new().connect().await?);
        ensure(&source, "/a").await?;
        Ok(ensure(&target, "/a").await?)
    });

    assert_eq!(summary.runs, WITHOUT_FAULTS + 20);
}

#[test]
fn the_names_that_recipes_make_are_the_same_in_each_run() {
    let names = RefCell::new(BTreeSet::new());

    Explorer::new().run(async |cluster: Cluster| -> Outcome {
        let held = Lock::new(&cluster.reliable().connect().await?, "/lock")?.acquire().await?;
        names.borrow_mut().insert(held.path().to_owned());
        Ok(ensure(&cluster.connect().await?, "/a").await?)
    });

    assert_eq!(names.into_inner().len(), 1);
}

#[test]
fn a_test_may_sleep_for_a_day_unless_it_has_a_shorter_limit() {
    let sleeps = async |cluster: Cluster| -> Outcome {
        ensure(&cluster.connect().await?, "/a").await?;
        pass(86_400).await;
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
