//! Calls that give something up return in an outage, and the client finishes them later.
//!
//! [`hold_everything`] lists all such calls, except a double barrier's `leave`.

use std::{
    pin::Pin,
    time::{Duration, SystemTime},
};

use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use zk_proto::{
    client::{Builder, Client, Error, ErrorKind},
    recipes::{
        discovery::{Discovery, ServiceInstance, ServiceType},
        *,
    },
    session::{Sent, State},
};
use zk_testing::tokio::Cluster;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);
const SESSION_TIMEOUT: Duration = Duration::from_secs(20);

/// A call that has not begun.
struct GivingUp {
    name: &'static str,
    call: Pin<Box<dyn Future<Output = Result<(), Error>> + Send>>,
    result_in_outage: Result<(), Error>,
}

/// Each row has the result in an outage, a handle, and the call that gives it up.
macro_rules! calls {
    ($($result:expr, $handle:ident = $new:expr => $call:expr;)*) => {
        vec![$({
            let $handle = $new;
            let call = Box::pin(async move { $call.await.map(drop) });
            GivingUp { name: stringify!($call), call, result_in_outage: $result.map_err(Error::from) }
        }),*]
    };
}

async fn hold_everything(client: &Client) -> Result<Vec<GivingUp>, Error> {
    const OK: Result<(), ErrorKind> = Ok(());
    const LOST: Result<(), ErrorKind> = Err(ErrorKind::Lost);
    const TIMED_OUT: Result<(), ErrorKind> = Err(ErrorKind::TimedOut { sent: Sent::Perhaps });

    let queue = WorkQueue::new(client, "/queue")?;
    let deliver = async || {
        queue.put(b"item").await?;
        queue.take().await
    };
    let keep = async |path, mode| KeptNode::new(client, path)?.mode(mode).keep().await;
    let group = Group::new(client, "/group")?;
    let discovery = Discovery::new(client, "/services")?;
    let register = async |id, kind| discovery.register(&ServiceInstance::new("db", id).service_type(kind))?.await;
    let share = Partitioner::new(client, "/partitions", ["0"])?.join("me")?;
    let time_lease = TimeLease::new(client, "/time-lease", "me", || SystemTime::UNIX_EPOCH)?;
    time_lease.obtain_now(HOUR).await?;

    let calls = calls! {
        OK, guard = Lock::new(client, "/lock")?.acquire().await? => guard.release();
        OK, reader = RwLock::new(client, "/read")?.read().await? => reader.release();
        OK, writer = RwLock::new(client, "/write")?.write().await? => writer.release();
        TIMED_OUT, writer = RwLock::new(client, "/downgrade")?.write().await? => writer.downgrade();
        OK, guards = MultiLock::new(client, ["/one", "/two"])?.acquire().await? => guards.release();
        OK, lease = Semaphore::new(client, "/semaphore", 1)?.acquire().await? => lease.release();
        TIMED_OUT, lease = time_lease => lease.give_up();
        OK, partition = share.next().await? => partition.release();
        TIMED_OUT, share = share => share.leave();

        OK, delivery = deliver().await? => delivery.nack();
        LOST, delivery = deliver().await? => delivery.nack_after(HOUR);
        LOST, delivery = deliver().await? => delivery.ack();
        LOST, delivery = deliver().await? => delivery.ack_with(async |_| Ok(()));
        LOST, delivery = deliver().await? => delivery.requeue_at_tail();
        LOST, delivery = deliver().await? => delivery.divert();

        TIMED_OUT, ephemeral = keep("/kept/a", KeptMode::Ephemeral).await? => ephemeral.remove();
        TIMED_OUT, persistent = keep("/kept/b", KeptMode::Persistent).await? => persistent.remove();
        TIMED_OUT, kept = keep("/kept/c", KeptMode::EphemeralSequential).await? => kept.withdraw();
        TIMED_OUT, ephemeral = keep("/kept/d", KeptMode::Ephemeral).await? => set_and_detach(ephemeral);
        TIMED_OUT, persistent = keep("/kept/detached", KeptMode::Persistent).await? => set_and_detach(persistent);
        TIMED_OUT, membership = group.join("a", "")?.await? => membership.leave();
        TIMED_OUT, membership = group.join("b", "")?.await? => membership.withdraw();
        TIMED_OUT, registration = register("a", ServiceType::Static).await? => registration.unregister();
        TIMED_OUT, registration = register("b", ServiceType::Dynamic).await? => registration.withdraw();
    };
    sleep(SECOND).await;
    Ok(calls)
}

async fn set_and_detach(kept: Kept) -> Result<(), Error> {
    kept.set_data("stopped");
    kept.detach().await
}

/// Makes all calls at once, and checks that each has its `expected` result within `limit`.
async fn assert_results(calls: Vec<GivingUp>, limit: Duration, expected: fn(&GivingUp) -> Result<(), Error>) {
    let mut running = JoinSet::new();
    for giving_up in calls {
        let expected = expected(&giving_up);
        let GivingUp { name, call, .. } = giving_up;
        running.spawn(async move { (name, timeout(limit, call).await, expected) });
    }
    let mut wrong = running.join_all().await;
    wrong.retain(|(_, result, expected)| result.as_ref() != Ok(expected));
    assert!(wrong.is_empty(), "{wrong:#?}");
}

async fn connect(cluster: &Cluster) -> Client {
    cluster.connect_with(Builder::new("zk").unwrap().session_timeout(SESSION_TIMEOUT)).await.unwrap()
}

fn stop_servers(cluster: &Cluster) {
    cluster.refuse_connections(true);
    cluster.cut_connections();
}

#[tokio::test(start_paused = true)]
async fn in_a_long_outage_each_call_returns_and_says_what_is_known() {
    for stop in [stop_servers, Cluster::pause] {
        let cluster = Cluster::new();
        let calls = hold_everything(&connect(&cluster).await).await.unwrap();

        stop(&cluster);

        assert_results(calls, SESSION_TIMEOUT, |call| call.result_in_outage.clone()).await;
    }
}

#[tokio::test(start_paused = true)]
async fn each_call_returns_at_once_if_the_session_is_already_presumed_lost() {
    let cluster = Cluster::new();
    let client = connect(&cluster).await;
    let calls = hold_everything(&client).await.unwrap();

    stop_servers(&cluster);
    sleep(SESSION_TIMEOUT).await;

    assert_eq!(client.state(), State::PresumedLost);
    // `ack_with` has sent no write, and never will.
    let expected = |call: &GivingUp| {
        if call.name.contains("ack_with") { Err(ErrorKind::NotHeld.into()) } else { call.result_in_outage.clone() }
    };
    assert_results(calls, SECOND, expected).await;
}

#[tokio::test(start_paused = true)]
async fn the_calls_wait_through_a_short_outage() {
    let cluster = Cluster::new();
    let calls = hold_everything(&connect(&cluster).await).await.unwrap();
    stop_servers(&cluster);
    let restart = async {
        sleep(3 * SECOND).await;
        cluster.refuse_connections(false);
    };

    tokio::join!(restart, assert_results(calls, SESSION_TIMEOUT, |_| Ok(())));
}

#[tokio::test(start_paused = true)]
async fn the_client_finishes_the_calls_if_the_session_survives() {
    let cluster = Cluster::new();
    let client = connect(&cluster).await;
    let session = client.session();
    let calls = hold_everything(&client).await.unwrap();
    stop_servers(&cluster);
    assert_results(calls, SESSION_TIMEOUT, |call| call.result_in_outage.clone()).await;
    assert_eq!(client.state(), State::PresumedLost);

    cluster.refuse_connections(false);
    sleep(30 * SECOND).await;

    assert_eq!(client.session(), session);
    assert_eq!(client.get_ephemerals("/").await.unwrap(), [""; 0]);
    assert_eq!(cluster.children("/kept").unwrap(), ["detached"]);
    assert_eq!(client.get_data("/kept/detached").await.unwrap().0, "stopped");
    assert!(cluster.get("/services/db/a").is_none());
    // Of the six items, `ack` has deleted one, and `divert` has moved one.
    let queue = WorkQueue::new(&client, "/queue").unwrap();
    assert_eq!((queue.len().await, queue.dead_letters().len().await), (Ok(4), Ok(1)));
}

#[tokio::test(start_paused = true)]
async fn a_release_waits_for_a_slow_server() {
    let cluster = Cluster::new();
    let client = connect(&cluster).await;
    let guard = Lock::new(&client, "/lock").unwrap().acquire().await.unwrap();
    cluster.delay_replies(3 * SECOND);

    assert!(timeout(2 * SECOND, guard.release()).await.is_err());
}
