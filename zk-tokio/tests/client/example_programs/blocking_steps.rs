//! The example `leader`, with a step that blocks a thread.
//!
//! A step blocks until the test finishes it, and the tests move virtual time with [`advance_secs`].
//! A test that ends with `process::exit` runs in a child process.

use std::{
    cell::Cell,
    env, future, io,
    process::{self, Command},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::{
    sync::{Notify, oneshot},
    time::{self, Instant},
};
use zk_testing::tokio::Cluster;
use zk_tokio::{code::OpCode, recipes::Hold};

use super::examples::leader;
use crate::support::cluster::{child_count, cluster_with_latency};

/// One instance of the example.
#[derive(Default)]
struct Host {
    signal: Arc<Notify>,
    steps: Arc<Steps>,
    has_stopped: Cell<bool>,
}

impl Host {
    /// Takes the place of the example's `main`.
    async fn run(&self, cluster: &Cluster) {
        if let Err(error) = self.run_leader(cluster).await {
            assert!(env::var_os(CHILD).is_some(), "{error}");
            eprintln!("{:?}", error.kind());
            process::exit(1);
        }
        self.has_stopped.set(true);
    }

    async fn run_leader(&self, cluster: &Cluster) -> Result<(), zk_tokio::Error> {
        let client = cluster.connect_with(zk_tokio::builder("cluster")?.close_timeout(leader::TIME_TO_STOP)).await?;
        let steps = self.steps.clone();
        let step = Box::leak(Box::new(move |hold: &Hold| steps.end(hold.wait(steps.begin()))));
        client.run_until(self.signal.notified(), leader::run(&client, step)).await
    }

    /// Lets the running step return `result`, and waits for its thread.
    async fn finish_step(&self, result: io::Result<()>) {
        self.steps.result.lock().unwrap().take().expect("a step runs").send(result).unwrap();
        self.steps.ended.notified().await;
    }
}

/// What a host's steps share with the test.
#[derive(Default)]
struct Steps {
    begun: AtomicU32,
    /// Passes the running step its result.
    result: Mutex<Option<oneshot::Sender<io::Result<()>>>>,
    ended: Notify,
}

impl Steps {
    fn begin(&self) -> oneshot::Receiver<io::Result<()>> {
        let (sender, receiver) = oneshot::channel();
        *self.result.lock().unwrap() = Some(sender);
        self.begun.fetch_add(1, Relaxed);
        receiver
    }

    fn end(&self, received: Result<io::Result<()>, oneshot::error::RecvError>) -> io::Result<()> {
        self.ended.notify_one();
        // The end of the test drops the sender.
        received.unwrap_or(Ok(()))
    }
}

struct Deployment {
    cluster: Cluster,
    first: Host,
    second: Host,
}

impl Deployment {
    fn steps_begun(&self) -> [u32; 2] {
        [&self.first, &self.second].map(|host| host.steps.begun.load(Relaxed))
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

/// Set in the environment of a child process.
const CHILD: &str = "ZK_TEST_EXAMPLE_EXITS";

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
async fn during_a_step(test: impl AsyncFnOnce(&Deployment)) {
    let hosts = Deployment { cluster: cluster_with_latency(), first: Host::default(), second: Host::default() };
    let first = hosts.first.run(&hosts.cluster);
    let second = async {
        time::sleep(Duration::from_secs(1)).await;
        hosts.second.run(&hosts.cluster).await;
    };
    let test = async {
        advance_secs(2).await;
        assert_eq!(hosts.steps_begun(), [1, 0]);
        test(&hosts).await;
    };
    tokio::select! {
        biased;
        _ = async { tokio::join!(first, second, future::pending::<()>()) } => {}
        () = test => {}
    }
}

/// Reruns the test `name` in a child process, which runs `test` and must exit with `message`.
fn assert_exits(name: &str, message: &str, test: impl AsyncFnOnce(&Deployment)) {
    if env::var_os(CHILD).is_some() {
        return during_a_step(test);
    }

    let output =
        Command::new(env::current_exe().unwrap()).args([name, "--nocapture"]).env(CHILD, "1").output().unwrap();

    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains(EXIT_IS_DUE), "too early: {output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains(message), "{output:?}");
}

#[test]
fn after_a_signal_a_host_finishes_its_step_and_then_hands_over() {
    during_a_step(async |hosts| {
        hosts.first.signal.notify_one();
        advance_secs(7).await;
        assert!(!hosts.first.has_stopped.get());
        assert_eq!(hosts.steps_begun(), [1, 0]);

        hosts.first.finish_step(Ok(())).await;
        advance_secs(3).await;

        assert!(hosts.first.has_stopped.get());
        assert_eq!(hosts.steps_begun(), [1, 1]);
    });
}

#[test]
fn a_waiting_host_stops_at_once() {
    during_a_step(async |hosts| {
        hosts.second.signal.notify_one();
        advance_secs(1).await;

        assert!(hosts.second.has_stopped.get());
        assert_eq!(hosts.steps_begun(), [1, 0]);
    });
}

#[test]
fn a_leader_keeps_its_step_and_its_term_through_a_restart() {
    during_a_step(async |hosts| {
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
    during_a_step(async |hosts| {
        hosts.first.finish_step(Ok(())).await;

        hosts.cluster.refuse_connections(true);
        hosts.cluster.cut_connections();
        advance_secs(3).await;

        assert_eq!(hosts.steps_begun(), [1, 0]);
    });
}

#[test]
fn a_leader_whose_step_fails_hands_over() {
    during_a_step(async |hosts| {
        hosts.first.finish_step(Err(io::Error::other("broken"))).await;
        advance_secs(3).await;

        assert_eq!(hosts.steps_begun(), [1, 1]);
        assert_eq!(child_count(&hosts.cluster, "/search/leader"), 2);
    });
}

#[test]
fn a_leader_that_expires_between_two_steps_exits() {
    assert_exits("a_leader_that_expires_between", "no longer leading", async |hosts| {
        hosts.first.finish_step(Ok(())).await;

        println!("{EXIT_IS_DUE}");
        hosts.cluster.expire_session(hosts.cluster.sessions()[0].id);
        advance_secs(2).await;
    });
}

#[test]
fn a_leader_that_is_cut_off_in_a_step_exits_within_the_session_timeout() {
    assert_exits("a_leader_that_is_cut_off_in_a_step", "no longer leading", async |hosts| {
        hosts.cluster.pause();

        hosts.expect_exit_within(10).await;
    });
}

#[test]
fn a_leader_whose_step_hangs_exits_20_s_after_a_signal() {
    assert_exits("a_leader_whose_step_hangs", "CloseIncomplete", async |hosts| {
        hosts.first.signal.notify_one();
        advance_secs(19).await;

        hosts.expect_exit_within(2).await;
    });
}

#[tokio::test(start_paused = true)]
async fn the_loop_can_run_in_a_spawned_task() {
    let client = Cluster::new().connect().await.unwrap();
    let signal = time::sleep(Duration::from_secs(2));

    let task = tokio::spawn(async move { client.run_until(signal, leader::run(&client, &|_| Ok(()))).await });

    assert_eq!(task.await.unwrap(), Ok(()));
}
