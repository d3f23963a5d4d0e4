//! One client of the `fleet` benchmark. It keeps a registration node, holds a lock, caches a tree,
//! and reads or writes a node each second.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bench_harness::{
    SMALL_DATA,
    fleet::{CONFIG, LOCKS, MEMBERS, STATES, hash},
};
use tokio::time::{Instant, sleep};
use zk_tokio::{
    Client, Error,
    recipes::{CacheEvent, Kept, KeptNode, Lock, Loss, TreeCache},
};

const SECOND: Duration = Duration::from_secs(1);

/// Counters that all members share.
#[derive(Default)]
pub(crate) struct Counts {
    locks_lost: AtomicU64,
    /// The lost locks that were given up because their session could have expired.
    presumed_lost: AtomicU64,
    failed_calls: AtomicU64,
    slowest_us: AtomicU64,
}

impl Counts {
    /// Returns the counters in the order that the runner expects for its command `counts`,
    /// and resets them.
    pub(crate) fn take(&self) -> [u64; 4] {
        [&self.locks_lost, &self.presumed_lost, &self.failed_calls, &self.slowest_us]
            .map(|count| count.swap(0, Relaxed))
    }
}

pub(crate) struct Member {
    /// Keeps this member's node below `MEMBERS` alive until it is dropped.
    _registration: Kept,
    cache: TreeCache,
    /// The XOR of the hashes of all nodes, according to the cache's events.
    view_digest: AtomicU64,
    is_holder: AtomicBool,
    /// When the pending call began, or `None` between calls.
    call_began: Mutex<Option<Instant>>,
    counts: Arc<Counts>,
}

impl Member {
    pub(crate) fn start(client: Client, number: usize, counts: Arc<Counts>) -> Result<Arc<Self>, Error> {
        let member = Arc::new(Self {
            _registration: KeptNode::new(&client, &format!("{MEMBERS}/{number}"))?.data(SMALL_DATA).keep(),
            cache: TreeCache::new(&client, CONFIG)?,
            view_digest: AtomicU64::new(0),
            is_holder: AtomicBool::new(false),
            call_began: Mutex::new(None),
            counts,
        });
        tokio::spawn(Arc::clone(&member).track_view_digest());
        tokio::spawn(Arc::clone(&member).hold_lock(Lock::new(&client, &format!("{LOCKS}/{number}"))?));
        tokio::spawn(Arc::clone(&member).call_each_second(client, format!("{STATES}/{number}")));
        Ok(member)
    }

    pub(crate) fn view_digest(&self) -> u64 {
        self.view_digest.load(Relaxed)
    }

    /// Leaves out the nodes that the cache has not read, so the runner sees a wrong digest then.
    pub(crate) fn cache_digest(&self) -> u64 {
        let Ok(view) = self.cache.snapshot() else { return 0 };
        view.iter().filter_map(|(path, node)| Some(hash(path, &node.ok()?.data))).fold(0, |digest, hash| digest ^ hash)
    }

    /// Returns whether the member holds its lock, and no call has been pending for a second.
    pub(crate) fn is_working(&self) -> bool {
        self.is_holder.load(Relaxed) && self.call_time() < SECOND
    }

    /// Updates the slowest call with the time that the current call has taken so far.
    pub(crate) fn record_call_time(&self) {
        self.counts.slowest_us.fetch_max(self.call_time().as_micros() as u64, Relaxed);
    }

    fn call_time(&self) -> Duration {
        self.call_began.lock().expect("the mutex is not poisoned").map_or(Duration::ZERO, |began| began.elapsed())
    }

    /// Applies each cache event to `view_digest`. The same XOR adds a hash and removes it.
    async fn track_view_digest(self: Arc<Self>) {
        let mut events = self.cache.events();
        while let Some(event) = events.next().await {
            let difference = match event {
                CacheEvent::Added { path, node } | CacheEvent::Removed { path, node } => hash(&path, &node.data),
                CacheEvent::Updated { path, old, node } => hash(&path, &old.data) ^ hash(&path, &node.data),
                _ => continue,
            };
            self.view_digest.fetch_xor(difference, Relaxed);
        }
    }

    async fn hold_lock(self: Arc<Self>, lock: Lock) {
        loop {
            let Ok(guard) = lock.acquire().await else {
                sleep(SECOND).await;
                continue;
            };
            self.is_holder.store(true, Relaxed);
            let loss = guard.lost().await;
            self.is_holder.store(false, Relaxed);
            self.counts.locks_lost.fetch_add(1, Relaxed);
            self.counts.presumed_lost.fetch_add(u64::from(loss == Loss::Presumed), Relaxed);
        }
    }

    async fn call_each_second(self: Arc<Self>, client: Client, path: String) {
        let start = Instant::now();
        for is_write in [false, true].into_iter().cycle() {
            *self.call_began.lock().expect("the mutex is not poisoned") = Some(Instant::now());
            let has_failed = if is_write {
                // `idempotent` lets the client retry the write after a lost connection.
                client.set_data(&path, &SMALL_DATA).idempotent().await.is_err()
            } else {
                client.get_data(&path).await.is_err()
            };
            self.counts.failed_calls.fetch_add(u64::from(has_failed), Relaxed);
            self.record_call_time();
            *self.call_began.lock().expect("the mutex is not poisoned") = None;
            // Sleeps until the next whole second since `start`. With a fixed sleep, all members
            // would call at the same moment after an outage.
            sleep(SECOND - Duration::new(0, start.elapsed().subsec_nanos())).await;
        }
    }
}
