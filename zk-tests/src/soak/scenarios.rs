//! Short lives of clients: each scenario connects clients, uses them, and drops them, often in the
//! middle of an operation.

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
use zk_testing::{TestServer, ensemble::Proxy, sim::Rng};

/// The shortest timeout that a real server with a tick of half a second grants.
const SESSION_TIMEOUT: Duration = Duration::from_secs(1);

/// State that the clients of all adapters share.
pub(crate) struct SoakContext<'a> {
    /// A connect string.
    pub(crate) servers: String,
    /// A proxy to the same server that can cut its connections.
    pub(crate) proxy: &'a Proxy,
    /// The server in memory, which can expire sessions; `None` for a real one.
    pub(crate) memory_server: Option<&'a TestServer>,
    pub(crate) until: Instant,
    /// How often each scenario was completed.
    pub(crate) completed: &'a [AtomicU64; SCENARIOS.len()],
}

/// The names of the scenarios.
pub(crate) const SCENARIOS: [&str; 8] =
    ["dropped connecting", "dropped lazy", "watches", "cancels", "expiries", "cuts", "locks", "caches"];

/// Runs one scenario after another until the time is over. Faults lead to errors; scenarios that
/// fail are not counted.
pub(crate) async fn run_scenarios<R: Runtime + Clone>(runtime: R, context: &SoakContext<'_>, mut rng: Rng, name: &str) {
    while Instant::now() < context.until {
        let scenario = rng.below(SCENARIOS.len());
        // Boxed, because one future with all scenarios would be too large for a small stack.
        let work: Pin<Box<dyn Future<Output = Result<(), Error>> + '_>> = match scenario {
            0 => Box::pin(drop_while_connecting(&runtime, context, &mut rng)),
            1 => Box::pin(drop_lazy(&runtime, context, &mut rng)),
            2 => Box::pin(watches(&runtime, context, &mut rng, name)),
            3 => Box::pin(cancels(&runtime, context, &mut rng, name)),
            4 => Box::pin(expiry(&runtime, context, &mut rng, name)),
            5 => Box::pin(cut(&runtime, context, &mut rng)),
            6 => Box::pin(locks(&runtime, context, &mut rng, name)),
            _ => Box::pin(cache(&runtime, context, &mut rng, name)),
        };
        // A scenario that hangs is dropped too.
        if let Some(Ok(())) = with_timeout(Duration::from_secs(5), work).await {
            context.completed[scenario].fetch_add(1, Ordering::Relaxed);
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

fn builder<R: Runtime + Clone>(runtime: &R, servers: &str) -> Builder<R> {
    let backoff = Backoff { initial: Duration::from_millis(5), max: Duration::from_millis(50) };
    let builder = Builder::new(servers).expect("an address").session_timeout(SESSION_TIMEOUT).backoff(backoff);
    builder.with_runtime(runtime.clone())
}

async fn connect<R: Runtime + Clone>(runtime: &R, context: &SoakContext<'_>) -> Result<Client, Error> {
    builder(runtime, &context.servers).connect().await
}

async fn drop_while_connecting<R: Runtime + Clone>(
    runtime: &R,
    context: &SoakContext<'_>,
    rng: &mut Rng,
) -> Result<(), Error> {
    for _ in 0..4 {
        let limit = rng.millis(0, 2);
        with_timeout(limit, connect(runtime, context)).await.transpose()?;
    }
    Ok(())
}

async fn drop_lazy<R: Runtime + Clone>(runtime: &R, context: &SoakContext<'_>, rng: &mut Rng) -> Result<(), Error> {
    let client = builder(runtime, &context.servers).connect_lazy();
    let kept: Vec<_> = (0..rng.below(20)).map(|_| client.get_data("/").send()).collect();
    let watched = client.get_data("/").watch().send();
    Timer::after(rng.millis(0, 3)).await;
    drop((client, kept));
    drop(watched);
    Ok(())
}

async fn watches<R: Runtime + Clone>(
    runtime: &R,
    context: &SoakContext<'_>,
    rng: &mut Rng,
    name: &str,
) -> Result<(), Error> {
    let client = connect(runtime, context).await?;
    let (node, _) = client.create(&format!("/{name}-watched-"), b"0").ephemeral().sequential().await?;
    let (mut once, mut stay) = (Vec::new(), Vec::new());
    for _ in 0..20 {
        once.push(client.get_data(&node).watch().await?.2);
        once.push(client.exists(&format!("{node}-{}", rng.below(10))).watch().await?.1);
        let mode = [AddWatchMode::Persistent, AddWatchMode::PersistentRecursive][rng.below(2)];
        stay.push(client.add_watch(&node, mode).await?);
    }
    once.truncate(rng.below(40));
    stay.truncate(rng.below(20));
    client.set_data(&node, b"1").await?;
    if let Some(watcher) = stay.first_mut() {
        watcher.next().await;
    }
    Ok(())
}

async fn cancels<R: Runtime + Clone>(
    runtime: &R,
    context: &SoakContext<'_>,
    rng: &mut Rng,
    name: &str,
) -> Result<(), Error> {
    let client = connect(runtime, context).await?;
    let (node, _) = client.create(&format!("/{name}-cancelled-"), b"0").ephemeral().sequential().await?;
    let data = vec![7; 10_000];
    for _ in 0..10 {
        let sent: Vec<_> = (0..20).map(|_| client.set_data(&node, &data).send()).collect();
        let read = client.get_data(&node).watch();
        with_timeout(rng.millis(0, 2), async { read.await.map(drop) }).await.transpose()?;
        for (index, pending) in sent.into_iter().enumerate() {
            if index % 2 == rng.below(2) {
                with_timeout(rng.millis(0, 3), pending).await.transpose()?;
            }
        }
    }
    Ok(())
}

async fn expiry<R: Runtime + Clone>(
    runtime: &R,
    context: &SoakContext<'_>,
    rng: &mut Rng,
    name: &str,
) -> Result<(), Error> {
    let Some(server) = context.memory_server else { return drop_lazy(runtime, context, rng).await };
    let client = connect(runtime, context).await?;
    let lock = Lock::new(&client, &format!("/{name}-expired"))?;
    let held = lock.acquire().await?;
    let _watcher = client.exists("/nothing").watch().await?;
    if let Some(session) = client.session() {
        server.expire_session(session);
    }
    if rng.once_in(2) {
        held.lost().await;
        client.connected().await?;
        client.sync("/").await?;
    }
    Ok(())
}

async fn cut<R: Runtime + Clone>(runtime: &R, context: &SoakContext<'_>, rng: &mut Rng) -> Result<(), Error> {
    let client = builder(runtime, &context.proxy.connect_string()).connect().await?;
    let _watcher = client.add_watch("/", AddWatchMode::Persistent).await?;
    let reads: Vec<_> = (0..50).map(|_| client.get_children("/").resend().send()).collect();
    context.proxy.cut();
    if rng.once_in(2) {
        for read in reads {
            read.await.ok();
        }
        client.connected().await?;
    }
    Ok(())
}

async fn locks<R: Runtime + Clone>(
    runtime: &R,
    context: &SoakContext<'_>,
    rng: &mut Rng,
    name: &str,
) -> Result<(), Error> {
    let (one, two) = (connect(runtime, context).await?, connect(runtime, context).await?);
    let path = format!("/{name}-lock");
    let (first, second) = (Lock::new(&one, &path)?, Lock::new(&two, &path)?);
    for _ in 0..3 {
        let held = first.acquire().await?;
        with_timeout(rng.millis(0, 10), second.acquire()).await.transpose()?;
        if rng.once_in(2) {
            held.release().await.ok();
        } else {
            drop(held);
        }
        second.acquire().await?.release().await.ok();
    }
    Ok(())
}

async fn cache<R: Runtime + Clone>(
    runtime: &R,
    context: &SoakContext<'_>,
    rng: &mut Rng,
    name: &str,
) -> Result<(), Error> {
    let client = connect(runtime, context).await?;
    let (node, _) = client.create(&format!("/{name}-tree-"), b"root").sequential().await?;
    let cache = TreeCache::new(&client, &node)?;
    let known = cache.synced().await?;
    for child in 0..5 {
        client.create(&format!("{node}/{child}"), b"child").await?;
    }
    cache.changed(&known).await?;
    if rng.once_in(2) {
        drop(cache);
    }
    for child in 0..5 {
        client.delete(&format!("{node}/{child}")).await?;
    }
    client.delete(&node).await
}
