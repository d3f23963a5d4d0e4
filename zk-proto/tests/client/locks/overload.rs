//! Request handlers at a semaphore or a lock in a traffic peak.

use std::{sync::Arc, time::Duration};

use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};
use zk_proto::recipes::{Lock, Semaphore};
use zk_testing::{Rng, size::sized, tokio::Cluster};

use crate::support::{cluster::SECOND, fleet::connect};

const WORK: Duration = Duration::from_millis(20);
const REQUEST_TIMEOUT: Duration = Duration::from_millis(250);

/// Far more than the six that the peak keeps busy.
const LEASES: u32 = 100;
const PEAK: Traffic =
    Traffic { requests_per_second: 300, processes: 1, round_trip: Duration::from_millis(2), has_outage: false };

#[derive(Clone, Copy, Debug)]
struct Traffic {
    requests_per_second: u32,
    processes: usize,
    round_trip: Duration,
    has_outage: bool,
}

fn peaks() -> impl Iterator<Item = Traffic> {
    let fleet = Traffic { processes: 10, ..PEAK };
    let all = [Traffic { has_outage: true, ..fleet }, PEAK, Traffic { has_outage: true, ..PEAK }, fleet];
    all.into_iter().take(sized(2, 4))
}

/// What the handlers of one process share.
struct Process {
    semaphore: Semaphore,
    lock: Lock,
}

/// Handles requests that arrive at random times. `admit` returns a guard, or `None` to reject the
/// request. Returns the percentage that was served, once the traffic has had time to build a queue.
async fn percent_served<F, G>(traffic: Traffic, admit: impl Fn(Arc<Process>) -> F) -> usize
where
    F: Future<Output = Option<G>> + Send + 'static,
    G: Send,
{
    let cluster = Cluster::new();
    let mut processes = Vec::new();
    for _ in 0..traffic.processes {
        let client = connect(&cluster).await;
        let semaphore = Semaphore::new(&client, "/semaphore", LEASES).unwrap();
        let lock = Lock::new(&client, "/lock").unwrap();
        processes.push(Arc::new(Process { semaphore, lock }));
    }
    cluster.delay_replies(traffic.round_trip);

    let mut rng = Rng::new(1);
    let mut offer_requests_for = async |time: Duration| {
        let mut handlers = JoinSet::new();
        let mut arrival = Instant::now();
        let end = arrival + time;
        while arrival < end {
            arrival += rng.duration(Duration::ZERO, 2 * SECOND / traffic.requests_per_second);
            sleep_until(arrival).await;
            let admitted = admit(processes[rng.below(processes.len())].clone());
            handlers.spawn(async move {
                let Some(_guard) = admitted.await else { return false };
                sleep(WORK).await;
                true
            });
        }
        handlers
    };

    offer_requests_for(SECOND).await.detach_all();
    if traffic.has_outage {
        cluster.refuse_connections(true);
        cluster.cut_connections();
        offer_requests_for(SECOND).await.detach_all();
        cluster.refuse_connections(false);
        offer_requests_for(3 * SECOND).await.detach_all();
    }
    let measured = offer_requests_for(SECOND).await;
    // The traffic continues, or the last requests would find an empty queue.
    offer_requests_for(REQUEST_TIMEOUT).await.detach_all();
    let outcomes = measured.join_all().await;
    100 * outcomes.iter().filter(|is_served| **is_served).count() / outcomes.len()
}

/// Runs a whole handler under the request's timeout. Returns `None` if it times out.
async fn handle_with_timeout<G>(acquire: impl Future<Output = G>) -> Option<()> {
    let handler = async {
        let _guard = acquire.await;
        sleep(WORK).await;
    };
    timeout(REQUEST_TIMEOUT, handler).await.ok()
}

#[tokio::test(start_paused = true)]
async fn waiting_for_a_lease_serves_the_whole_peak() {
    let admit =
        async |process: Arc<Process>| handle_with_timeout(async { process.semaphore.acquire().await.unwrap() }).await;

    for peak in peaks() {
        assert_eq!(percent_served(peak, admit).await, 100, "{peak:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn timed_waits_for_a_lease_all_succeed_on_a_distant_server() {
    let admit = async |process: Arc<Process>| process.semaphore.acquire_within(REQUEST_TIMEOUT).await.ok();
    let peak = Traffic { requests_per_second: 400, processes: 4, round_trip: Duration::from_millis(10), ..PEAK };

    assert_eq!(percent_served(peak, admit).await, 100);
}

#[tokio::test(start_paused = true)]
async fn trying_for_a_lease_serves_the_whole_peak() {
    let admit = async |process: Arc<Process>| {
        timeout(REQUEST_TIMEOUT, process.semaphore.acquire_now().or_none()).await.ok()?.unwrap()
    };

    for peak in peaks() {
        assert_eq!(percent_served(peak, admit).await, 100, "{peak:?}");
    }
}

/// The work and a handover take 24 ms, so a lock can serve 14 % of the peak.
#[tokio::test(start_paused = true)]
async fn tries_and_timed_waits_keep_a_lock_busy() {
    let try_once = async |process: Arc<Process>| {
        timeout(REQUEST_TIMEOUT, process.lock.acquire_now().or_none()).await.ok()?.unwrap()
    };
    let wait = async |process: Arc<Process>| process.lock.acquire_within(REQUEST_TIMEOUT).await.ok();

    for peak in peaks() {
        let served = [percent_served(peak, try_once).await, percent_served(peak, wait).await];
        assert!(served.iter().all(|served| *served >= 10), "{peak:?}: {served:?} %");
    }
}
