//! The scenarios of the soak test. Each connects clients, uses them, and drops them, often in the
//! middle of an operation.
//!
//! The soak test repeats them to find leaks of memory, file descriptors and threads. So they assert
//! nothing themselves.

use std::{
    future::Future,
    pin::Pin,
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use smol::{Timer, future};
use zk_proto::{
    Backoff,
    client::{Builder, Client, Error, Runtime},
    code::AddWatchMode,
    recipes::{Lock, TreeCache},
};
use zk_testing::{Rng, TestServer, ensemble::Proxy};

/// The shortest timeout that a real server with a tick of half a second grants.
const SESSION_TIMEOUT: Duration = Duration::from_secs(1);

/// State that the clients of all adapters share.
pub(crate) struct SoakContext<'a> {
    /// A connect string.
    pub(crate) servers: String,
    /// A proxy to the same server that can cut its connections.
    pub(crate) proxy: &'a Proxy,
    /// The in-memory server, which can expire sessions; `None` for a real one.
    pub(crate) memory_server: Option<&'a TestServer>,
    /// When to stop starting scenarios.
    pub(crate) until: Instant,
    /// How often each scenario was completed.
    pub(crate) completed: &'a [AtomicU64; SCENARIOS.len()],
}

/// The names of the scenarios, in the order of the `match` in `SoakContext::run`.
pub(crate) const SCENARIOS: [&str; 8] =
    ["dropped connecting", "dropped lazy", "watches", "cancels", "expiries", "cuts", "locks", "caches"];

impl SoakContext<'_> {
    /// Runs one scenario after another until the time is over. Faults lead to errors; scenarios
    /// that fail are not counted.
    pub(crate) async fn run<R: Runtime + Clone>(&self, runtime: R, seed: u64, name: String) {
        let mut task = Task { context: self, runtime, rng: Rng::new(seed), name };
        while Instant::now() < self.until {
            let scenario = task.rng.below(SCENARIOS.len());
            // Boxed, because one future with all scenarios would be too large for a small stack.
            let work: Pin<Box<dyn Future<Output = Result<(), Error>> + '_>> = match scenario {
                0 => Box::pin(task.drop_while_connecting()),
                1 => Box::pin(task.drop_lazy()),
                2 => Box::pin(task.watches()),
                3 => Box::pin(task.cancels()),
                4 => Box::pin(task.expiry()),
                5 => Box::pin(task.cut()),
                6 => Box::pin(task.locks()),
                _ => Box::pin(task.cache()),
            };
            // A scenario that hangs is cancelled, and not counted.
            if let Some(Ok(())) = with_timeout(Duration::from_secs(5), work).await {
                self.completed[scenario].fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

async fn with_timeout<F: Future>(limit: Duration, work: F) -> Option<F::Output> {
    future::or(async { Some(work.await) }, async {
        Timer::after(limit).await;
        None
    })
    .await
}

/// One of the tasks that run scenarios side by side.
struct Task<'a, R> {
    context: &'a SoakContext<'a>,
    runtime: R,
    rng: Rng,
    /// The prefix of its node names.
    name: String,
}

impl<R: Runtime + Clone> Task<'_, R> {
    fn builder(&self, servers: &str) -> Builder<R> {
        let backoff = Backoff { initial: Duration::from_millis(5), max: Duration::from_millis(50) };
        let builder = Builder::new(servers).expect("an address").session_timeout(SESSION_TIMEOUT).backoff(backoff);
        builder.with_runtime(self.runtime.clone())
    }

    async fn connect(&self) -> Result<Client, Error> {
        self.builder(&self.context.servers).connect().await
    }

    fn path(&self, suffix: &str) -> String {
        format!("/{}-{suffix}", self.name)
    }

    async fn drop_while_connecting(&mut self) -> Result<(), Error> {
        for _ in 0..4 {
            let limit = self.rng.millis(0, 2);
            with_timeout(limit, self.connect()).await.transpose()?;
        }
        Ok(())
    }

    /// Drops a client that may not have connected yet, with requests pending.
    async fn drop_lazy(&mut self) -> Result<(), Error> {
        let client = self.builder(&self.context.servers).connect_lazy();
        let pending_reads: Vec<_> = (0..self.rng.below(20)).map(|_| client.get_data("/").send()).collect();
        let watched = client.get_data("/").watch().send();
        Timer::after(self.rng.millis(0, 3)).await;
        // The read with a watch outlives the client's handle.
        drop((client, pending_reads));
        drop(watched);
        Ok(())
    }

    /// Sets watches of all kinds, drops a random number of them, and changes the watched node.
    async fn watches(&mut self) -> Result<(), Error> {
        let client = self.connect().await?;
        let (node, _) = client.create(&self.path("watched-"), b"0").ephemeral().sequential().await?;
        let mut one_shot = Vec::new();
        let mut persistent = Vec::new();
        for _ in 0..20 {
            let (_, _, data_watcher) = client.get_data(&node).watch().await?;
            one_shot.push(data_watcher);
            let (_, exists_watcher) = client.exists(&format!("{node}-{}", self.rng.below(10))).watch().await?;
            one_shot.push(exists_watcher);
            let mode = [AddWatchMode::Persistent, AddWatchMode::PersistentRecursive][self.rng.below(2)];
            persistent.push(client.add_watch(&node, mode).await?);
        }
        one_shot.truncate(self.rng.below(one_shot.len()));
        persistent.truncate(self.rng.below(persistent.len()));
        client.set_data(&node, b"1").await?;
        if let Some(watcher) = persistent.first_mut() {
            watcher.changed().await?;
        }
        Ok(())
    }

    /// Cancels pending reads and writes: some at once, some after a few milliseconds.
    async fn cancels(&mut self) -> Result<(), Error> {
        let client = self.connect().await?;
        let (node, _) = client.create(&self.path("cancelled-"), b"0").ephemeral().sequential().await?;
        let data = vec![7; 10_000];
        for _ in 0..10 {
            let sent: Vec<_> = (0..20).map(|_| client.set_data(&node, &data).send()).collect();
            let read = client.get_data(&node).watch();
            with_timeout(self.rng.millis(0, 2), async { read.await.map(drop) }).await.transpose()?;
            for (index, pending) in sent.into_iter().enumerate() {
                // Each write has an even chance of being awaited briefly before it is dropped.
                if index % 2 == self.rng.below(2) {
                    with_timeout(self.rng.millis(0, 3), pending).await.transpose()?;
                }
            }
        }
        Ok(())
    }

    /// Expires a session that has a lock and a watch. Only the in-memory server can do that on
    /// demand, so on a real server this runs `drop_lazy` instead.
    async fn expiry(&mut self) -> Result<(), Error> {
        let Some(server) = self.context.memory_server else { return self.drop_lazy().await };
        let client = self.connect().await?;
        let lock = Lock::new(&client, &self.path("expired"))?;
        let guard = lock.acquire().await?;
        let _watcher = client.exists("/nothing").watch().await?;
        if let Some(session) = client.session() {
            server.expire_session(session);
        }
        if self.rng.once_in(2) {
            guard.lost().await;
            client.connected().await?;
            client.sync("/").await?;
        }
        Ok(())
    }

    /// Cuts the connection with reads in flight. Half of the time, waits for the reconnect.
    async fn cut(&mut self) -> Result<(), Error> {
        let client = self.builder(&self.context.proxy.connect_string()).connect().await?;
        let _watcher = client.add_watch("/", AddWatchMode::Persistent).await?;
        let reads: Vec<_> = (0..50).map(|_| client.get_children("/").send()).collect();
        self.context.proxy.cut();
        if self.rng.once_in(2) {
            for read in reads {
                read.await.ok();
            }
            client.connected().await?;
        }
        Ok(())
    }

    /// Passes a lock between two clients. The second cancels an `acquire` while the first holds it.
    async fn locks(&mut self) -> Result<(), Error> {
        let one = self.connect().await?;
        let two = self.connect().await?;
        let path = self.path("lock");
        let first = Lock::new(&one, &path)?;
        let second = Lock::new(&two, &path)?;
        for _ in 0..3 {
            let guard = first.acquire().await?;
            with_timeout(self.rng.millis(0, 10), second.acquire()).await.transpose()?;
            if self.rng.once_in(2) {
                guard.release().await.ok();
            } else {
                drop(guard);
            }
            second.acquire().await?.release().await.ok();
        }
        Ok(())
    }

    /// Creates and deletes a cached tree. Half of the time, drops the cache in between.
    async fn cache(&mut self) -> Result<(), Error> {
        let client = self.connect().await?;
        let (node, _) = client.create(&self.path("tree-"), b"root").sequential().await?;
        let cache = TreeCache::new(&client, &node)?;
        let known = cache.synced().await?;
        for child in 0..5 {
            client.create(&format!("{node}/{child}"), b"child").await?;
        }
        cache.changed(&known).await?;
        if self.rng.once_in(2) {
            drop(cache);
        }
        for child in 0..5 {
            client.delete(&format!("{node}/{child}")).await?;
        }
        client.delete(&node).await
    }
}
