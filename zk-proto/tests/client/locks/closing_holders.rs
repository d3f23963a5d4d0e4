//! Closing a client while another thread is in a blocking step of a guard's work.

use std::{
    assert_matches,
    future::pending,
    sync::mpsc,
    thread::{self, JoinHandle},
    time::Duration,
};

use smol::future::poll_once;
use tokio::time::{sleep, timeout};
use zk_blocking::Wait;
use zk_proto::{Client, ErrorKind, client::Builder, recipes::*};
use zk_testing::tokio::Cluster;

const SECOND: Duration = Duration::from_secs(1);
const SESSION_TIMEOUT: Duration = Duration::from_secs(10);

/// A thread whose work is in a step until `finish`, and then waits at an `.await`.
struct Work {
    resume: mpsc::Sender<()>,
    thread: JoinHandle<Result<(), Loss>>,
}

/// Starts `Work` under a guard of any type.
macro_rules! start_work {
    ($guard:expr) => {{
        let guard = $guard;
        let (entered, has_entered) = mpsc::channel();
        let (resume, resumed) = mpsc::channel::<()>();
        let work = async move {
            entered.send(()).unwrap();
            _ = resumed.recv();
            pending().await
        };
        let thread = thread::spawn(move || guard.run(work).wait());
        has_entered.recv().unwrap();
        Work { resume, thread }
    }};
}

impl Work {
    async fn under_lock(client: &Client) -> Self {
        start_work!(Lock::new(client, "/a").unwrap().acquire().await.unwrap())
    }

    fn finish(self) {
        drop(self.resume);
        assert!(self.thread.join().unwrap().is_err(), "the work ends with the loss");
    }
}

fn has_ephemerals(cluster: &Cluster) -> bool {
    cluster.dump("/").iter().any(|node| node.stat.ephemeral_owner.0 != 0)
}

#[tokio::test(start_paused = true)]
async fn the_node_of_each_guard_stays_until_its_step_ends() {
    for recipe in ["lock", "writer", "several", "lease", "delivery"] {
        let cluster = Cluster::new();
        let client = cluster.connect().await.unwrap();
        let work = match recipe {
            "lock" => Work::under_lock(&client).await,
            "writer" => start_work!(RwLock::new(&client, "/a").unwrap().write().await.unwrap()),
            "several" => start_work!(MultiLock::new(&client, ["/a", "/b"]).unwrap().acquire().await.unwrap()),
            "lease" => start_work!(Semaphore::new(&client, "/a", 1).unwrap().acquire().await.unwrap()),
            _ => {
                let queue = WorkQueue::new(&client, "/a").unwrap();
                queue.put(b"item").await.unwrap();
                start_work!(queue.take().await.unwrap())
            }
        };

        let closed = client.close();
        sleep(6 * SESSION_TIMEOUT).await;

        assert!(has_ephemerals(&cluster), "{recipe}");
        work.finish();
        timeout(SECOND, closed).await.unwrap().unwrap();
        assert!(!has_ephemerals(&cluster), "{recipe}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_that_outlasts_the_close_timeout_fails_the_close_and_keeps_its_node() {
    let cluster = Cluster::new();
    let client = cluster.connect_with(Builder::new("cluster").unwrap().close_timeout(SECOND)).await.unwrap();
    let work = Work::under_lock(&client).await;

    let error = timeout(2 * SECOND, client.close()).await.unwrap().unwrap_err();

    assert_matches!(error.kind(), ErrorKind::CloseIncomplete { abandoned_writes: 0, is_confirmed: false, .. });
    sleep(6 * SESSION_TIMEOUT).await;
    assert!(has_ephemerals(&cluster));
    work.finish();
    sleep(SECOND).await;
    assert_eq!(cluster.sessions(), []);
}

#[tokio::test(start_paused = true)]
async fn close_stops_waiting_for_a_step_once_the_session_is_presumed_lost() {
    let cluster = Cluster::new();
    let client = cluster.connect().await.unwrap();
    let work = Work::under_lock(&client).await;
    cluster.delay_replies(6 * SESSION_TIMEOUT);

    let error = timeout(SESSION_TIMEOUT, client.close()).await.unwrap().unwrap_err();

    assert!(error.to_string().contains("still running"), "{error}");
    work.finish();
}

#[tokio::test(start_paused = true)]
async fn close_fails_if_the_session_expires_beside_a_step() {
    let cluster = Cluster::new();
    let client = cluster.connect().await.unwrap();
    let work = Work::under_lock(&client).await;
    let closed = client.close();

    cluster.expire_sessions();

    let error = timeout(SESSION_TIMEOUT, closed).await.unwrap().unwrap_err();
    assert!(error.to_string().contains("still running"), "{error}");
    work.finish();
}

#[tokio::test(start_paused = true)]
async fn work_that_waits_at_an_await_does_not_delay_the_close() {
    let cluster = Cluster::new();
    let client = cluster.connect().await.unwrap();
    let guard = Lock::new(&client, "/a").unwrap().acquire().await.unwrap();

    let (ended, closed) =
        tokio::join!(biased; guard.run(pending::<()>()), async { timeout(SECOND, client.close()).await });

    assert!(ended.is_err());
    assert_eq!(closed, Ok(Ok(())));
    assert!(!has_ephemerals(&cluster));
}

#[tokio::test(start_paused = true)]
async fn the_driver_gets_a_turn_before_work_that_has_delayed_the_close_returns() {
    let cluster = Cluster::new();
    let client = cluster.connect().await.unwrap();
    let guard = Lock::new(&client, "/a").unwrap().acquire().await.unwrap();
    let mut run = std::pin::pin!(guard.run(async {
        drop(client.close());
        pending::<()>().await
    }));

    assert_eq!(poll_once(&mut run).await, None);
    assert_eq!(run.await, Err(Loss::SessionOver));
}
