//! The examples `leader` and `once_per_period`, with a step in `spawn_blocking`.
//!
//! A step blocks until the test finishes it. Virtual time does not advance by itself meanwhile, so
//! the tests call [`advance_secs`]. A test that ends with `process::exit` runs in a child process.

use std::{
    cell::{Cell, RefCell},
    env, future, io,
    process::Command,
    sync::{Arc, mpsc},
    time::Duration,
};

use tokio::{
    sync::Notify,
    task::spawn_blocking,
    time::{self, Instant},
};
use zk_testing::tokio::Cluster;
use zk_tokio::code::OpCode;

use super::examples::{leader, once_per_period};
use crate::support::cluster::{child_count, cluster_with_latency, node_text};

#[derive(Clone, Copy, Debug)]
enum Example {
    Leader,
    OncePerPeriod,
}

impl Example {
    const ALL: [Self; 2] = [Self::Leader, Self::OncePerPeriod];
}

/// One instance of an example.
#[derive(Default)]
struct Host {
    signal: Arc<Notify>,
    steps_begun: Cell<u32>,
    /// Passes the running step its result.
    step_result: RefCell<Option<mpsc::Sender<io::Result<()>>>>,
    step_ended: Notify,
    has_stopped: Cell<bool>,
}

impl Host {
    /// Takes the place of the example's `main`. Period 10 begins at `start`, and period 20 ten
    /// seconds later.
    async fn run(&self, example: Example, cluster: &Cluster, start: Instant) {
        let client = cluster.connect().await.unwrap();
        let signal = self.signal.clone();
        let signal = async move { signal.notified().await };
        let result = match example {
            Example::Leader => leader::run(&client, leader::stop_on(signal), async || self.step().await).await,
            Example::OncePerPeriod => {
                let period = || (start.elapsed().as_secs() / 10 + 1) * 10;
                let job = async |_| Ok(self.step().await?);
                once_per_period::run(&client, once_per_period::stop_on(signal), period, job).await
            }
        };
        client.close().await.unwrap();
        result.unwrap();
        self.has_stopped.set(true);
    }

    async fn step(&self) -> io::Result<()> {
        let (sender, receiver) = mpsc::channel();
        self.step_result.replace(Some(sender));
        self.steps_begun.set(self.steps_begun.get() + 1);
        // The end of the test drops the sender.
        let result = spawn_blocking(move || receiver.recv().unwrap_or(Ok(()))).await?;
        self.step_ended.notify_one();
        result
    }

    /// Lets the running step return `result`, and waits for its thread.
    async fn finish_step(&self, result: io::Result<()>) {
        self.step_result.take().expect("a step runs").send(result).unwrap();
        self.step_ended.notified().await;
    }
}

struct Deployment {
    cluster: Cluster,
    first: Host,
    second: Host,
}

impl Deployment {
    fn steps_begun(&self) -> [u32; 2] {
        [self.first.steps_begun.get(), self.second.steps_begun.get()]
    }

    /// Expects the process to exit within `seconds`, without closing or letting the second host in.
    async fn expect_exit_within(&self, seconds: u64) {
        println!("{EXIT_IS_DUE}");
        let start = Instant::now();
        while start.elapsed().as_secs() < seconds {
            assert_eq!(self.steps_begun(), [1, 0]);
            assert!(!self.cluster.requests().contains_key(&OpCode::CloseSession));
            time::advance(TIME_STEP).await;
        }
        panic!("the process was to exit");
    }
}

/// Shorter than a round trip, so that a test sees a request before its client has the reply.
const TIME_STEP: Duration = Duration::from_millis(2);

/// A child process prints this once an exit is no longer too early.
const EXIT_IS_DUE: &str = "the exit is due";

async fn advance_secs(seconds: u64) {
    let start = Instant::now();
    while start.elapsed().as_secs() < seconds {
        time::advance(TIME_STEP).await;
    }
}

/// Runs `test` 2 s after the start, when the first host is in its first step and the second waits.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn during_a_step(example: Example, test: impl AsyncFnOnce(&Deployment)) {
    let hosts = Deployment { cluster: cluster_with_latency(), first: Host::default(), second: Host::default() };
    let start = Instant::now();
    let first = hosts.first.run(example, &hosts.cluster, start);
    let second = async {
        time::sleep(Duration::from_secs(1)).await;
        hosts.second.run(example, &hosts.cluster, start).await;
    };
    let test = async {
        advance_secs(2).await;
        assert_eq!(hosts.steps_begun(), [1, 0], "{example:?}");
        test(&hosts).await;
    };
    tokio::select! {
        biased;
        _ = async { tokio::join!(first, second, future::pending::<()>()) } => {}
        () = test => {}
    }
}

/// Reruns the test `name` in a child process, which runs `test` and must exit with `message`.
fn assert_exits(name: &str, message: &str, example: Example, test: impl AsyncFnOnce(&Deployment)) {
    const CHILD: &str = "ZK_TEST_EXAMPLE_EXITS";
    if env::var_os(CHILD).is_some() {
        return during_a_step(example, test);
    }

    let output =
        Command::new(env::current_exe().unwrap()).args([name, "--nocapture"]).env(CHILD, "1").output().unwrap();

    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains(EXIT_IS_DUE), "too early: {output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains(message), "{output:?}");
}

#[test]
fn after_a_signal_a_host_finishes_its_step_and_then_hands_over() {
    for example in Example::ALL {
        during_a_step(example, async |hosts| {
            hosts.first.signal.notify_one();
            advance_secs(7).await;
            assert!(!hosts.first.has_stopped.get(), "{example:?}");
            assert_eq!(hosts.steps_begun(), [1, 0], "{example:?}");

            hosts.first.finish_step(Ok(())).await;
            advance_secs(3).await;

            assert!(hosts.first.has_stopped.get(), "{example:?}");
            assert_eq!(hosts.steps_begun(), [1, 1], "{example:?}");
        });
    }
}

#[test]
fn a_signal_does_not_lose_the_running_period() {
    during_a_step(Example::OncePerPeriod, async |hosts| {
        hosts.first.signal.notify_one();
        advance_secs(1).await;
        assert!(!hosts.first.has_stopped.get());

        hosts.first.finish_step(Ok(())).await;
        advance_secs(1).await;

        assert_eq!(node_text(&hosts.cluster, "/search/report").as_deref(), Some("10 done"));
    });
}

#[test]
fn a_waiting_host_stops_at_once() {
    for example in Example::ALL {
        during_a_step(example, async |hosts| {
            hosts.second.signal.notify_one();
            advance_secs(1).await;

            assert!(hosts.second.has_stopped.get(), "{example:?}");
            assert_eq!(hosts.steps_begun(), [1, 0], "{example:?}");
        });
    }
}

#[test]
fn a_leader_keeps_its_step_and_its_term_through_a_restart() {
    during_a_step(Example::Leader, async |hosts| {
        hosts.cluster.refuse_connections(true);
        hosts.cluster.restart();
        advance_secs(4).await;
        hosts.cluster.refuse_connections(false);
        advance_secs(20).await;

        hosts.first.finish_step(Ok(())).await;
        advance_secs(2).await;

        assert_eq!(hosts.steps_begun(), [2, 0]);
    });
}

#[test]
fn a_leader_begins_no_step_during_an_outage() {
    during_a_step(Example::Leader, async |hosts| {
        hosts.first.finish_step(Ok(())).await;

        hosts.cluster.refuse_connections(true);
        hosts.cluster.cut_connections();
        advance_secs(3).await;

        assert_eq!(hosts.steps_begun(), [1, 0]);
    });
}

#[test]
fn a_leader_whose_step_fails_hands_over() {
    during_a_step(Example::Leader, async |hosts| {
        hosts.first.finish_step(Err(io::Error::other("broken"))).await;
        advance_secs(3).await;

        assert_eq!(hosts.steps_begun(), [1, 1]);
        assert_eq!(child_count(&hosts.cluster, "/search/leader"), 2);
    });
}

#[test]
fn a_leader_that_expires_between_two_steps_stays_a_candidate() {
    during_a_step(Example::Leader, async |hosts| {
        hosts.first.finish_step(Ok(())).await;

        hosts.cluster.expire_session(hosts.cluster.sessions()[0].id);
        advance_secs(5).await;

        assert_eq!(hosts.steps_begun(), [1, 1]);
        assert_eq!(child_count(&hosts.cluster, "/search/leader"), 2);
    });
}

#[test]
fn a_leader_that_is_cut_off_in_a_step_exits_within_the_session_timeout() {
    assert_exits("a_leader_that_is_cut_off_in_a_step", "no longer leading", Example::Leader, async |hosts| {
        hosts.cluster.pause();

        hosts.expect_exit_within(10).await;
    });
}

#[test]
fn a_leader_whose_step_hangs_exits_20_s_after_a_signal() {
    assert_exits("a_leader_whose_step_hangs", "could not stop in time", Example::Leader, async |hosts| {
        hosts.first.signal.notify_one();
        advance_secs(19).await;

        hosts.expect_exit_within(2).await;
    });
}

#[test]
fn a_host_whose_job_hangs_exits_after_a_period() {
    assert_exits("a_host_whose_job_hangs", "the job of 10 takes too long", Example::OncePerPeriod, async |hosts| {
        advance_secs(7).await;

        hosts.expect_exit_within(2).await;
    });
}

#[test]
fn a_host_that_cannot_record_its_job_exits_20_s_after_a_signal() {
    assert_exits("a_host_that_cannot_record", "could not stop in time", Example::OncePerPeriod, async |hosts| {
        hosts.cluster.pause();
        hosts.first.finish_step(Ok(())).await;
        hosts.first.signal.notify_one();
        advance_secs(19).await;

        hosts.expect_exit_within(2).await;
    });
}

#[tokio::test(start_paused = true)]
async fn both_loops_can_run_in_a_spawned_task() {
    async fn job(_period: u64) -> Result<(), Box<dyn std::error::Error>> {
        Ok(())
    }
    let cluster = Cluster::new();
    let client = cluster.connect().await.unwrap();
    let signal = || time::sleep(Duration::from_secs(2));

    let task = tokio::spawn(async move {
        leader::run(&client, leader::stop_on(signal()), || future::ready(Ok(()))).await?;
        once_per_period::run(&client, once_per_period::stop_on(signal()), || 10, job).await
    });

    assert_eq!(task.await.unwrap(), Ok(()));
    assert_eq!(node_text(&cluster, "/search/report").as_deref(), Some("10 done"));
}
