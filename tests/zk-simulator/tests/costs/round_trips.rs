//! The exact number of round trips that everyday calls take.
//!
//! The cost table, `table.txt`, tolerates small increases, and so would hide one extra round trip.
//! These counts must match their own file, `round-trips.txt`, exactly.
//!
//! The calls run in a simulation in which a round trip takes `ROUND_TRIP`, so a call's duration
//! gives its count.

use std::{cell::RefCell, fs, time::Duration};

use futures_util::future::{join, try_join_all};
use zk_proto::{
    AuthInfo,
    client::Client,
    recipes::{
        Candidate, KeptNode, LeaderLatch, Lock, LockStatus, MultiLock, RwLock, Semaphore, SharedValue, TreeCache, Utf8,
        delete_recursive,
        discovery::{Discovery, ServiceDirectory, ServiceInstance, ServiceRegistration},
        ensure_path,
    },
};
use zk_simulator::sim::scripted::{self, Controls};

use crate::run::{Fallible, close_client};

const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/costs/round-trips.txt");
const ROUND_TRIP: Duration = Duration::from_millis(10);

/// After this time without requests, a connection's flow-control window is back at its minimum.
const IDLE_TIME: Duration = Duration::from_secs(2);

/// Measures the counts, and overwrites `round-trips.txt` with them.
pub(crate) fn write() -> Fallible {
    Ok(fs::write(STORED, measure()?.join("\n") + "\n")?)
}

/// Describes each row that differs from the stored ones.
pub(crate) fn differences() -> Fallible<Vec<String>> {
    let stored = fs::read_to_string(STORED)?;
    let measured = measure()?.join("\n");
    let mut differences = Vec::new();
    for row in measured.lines().filter(|row| !stored.lines().any(|line| line == *row)) {
        differences.push(format!("round trips: measured, but not stored: {row}"));
    }
    for row in stored.lines().filter(|row| !measured.lines().any(|line| line == *row)) {
        differences.push(format!("round trips: stored, but not measured: {row}"));
    }
    Ok(differences)
}

fn measure() -> Fallible<Vec<String>> {
    let rows = scripted::run(0, async |controls, unmetered_client| {
        controls.set_round_trip(ROUND_TRIP);
        let meter = Meter { controls, unmetered_client, rows: RefCell::default() };
        let client = meter.measure_after_idling("connect", meter.controls.connect()).await?;
        locks(&meter, &client).await?;
        missing_parents(&meter, &client).await?;
        trees(&meter, &client).await?;
        service_parts(&meter, &client).await?;
        meter.measure_after_idling("close", close_client(&client)).await?;
        service_lifecycle(&meter).await?;
        catching_up(&meter).await?;
        Ok(meter.rows.take())
    });
    rows.map_err(|violation| violation.to_string())?
}

/// Times calls, and collects a row for each.
struct Meter {
    controls: Controls,
    unmetered_client: Client,
    rows: RefCell<Vec<String>>,
}

impl Meter {
    /// Measures `call` after `IDLE_TIME`, so that it gains nothing from earlier requests.
    async fn measure_after_idling<T>(&self, name: &str, call: impl IntoFuture<Output = T>) -> T {
        self.controls.sleep(IDLE_TIME).await;
        self.measure_now(name, call).await
    }

    /// Measures `call` now, and adds the row `name` with its duration in round trips.
    async fn measure_now<T>(&self, name: &str, call: impl IntoFuture<Output = T>) -> T {
        let start = self.controls.now();
        let output = call.await;
        let round_trips = self.controls.now().saturating_since(start).div_duration_f64(ROUND_TRIP);
        self.rows.borrow_mut().push(format!("{round_trips:>2.0} {name}"));
        output
    }

    async fn wait_until(&self, condition: impl Fn() -> bool) {
        while !condition() {
            self.controls.sleep(ROUND_TRIP / 10).await;
        }
    }

    async fn connect_with_credentials(&self) -> Fallible<Client> {
        let credentials = AuthInfo::digest("orders", "password");
        Ok(self.controls.connect_with(|builder| builder.auth(credentials).default_acl(&zk_proto::Acl::open())).await?)
    }
}

/// Measures uncontended acquires, and one release. A "new path" is a lock path that does not exist
/// yet, so the call must also create it.
async fn locks(meter: &Meter, client: &Client) -> Fallible {
    ensure_path(&meter.unmetered_client, "/locks/existing", None).await?;
    let acquire = async |path: &str| -> Fallible<_> { Ok(Lock::new(client, path)?.acquire().await?) };
    // The client's very first lock has its own row, so that no other row includes a one-time cost.
    _ = meter.measure_after_idling("Lock: the client's first new path", acquire("/locks/first")).await?;
    let guard = meter.measure_after_idling("Lock: existing path", acquire("/locks/existing")).await?;
    meter.measure_now("Lock: release", guard.release()).await?;
    for missing in 0..=4 {
        let path = format!("/lock-{missing}{}", "/child".repeat(missing));
        _ = meter
            .measure_after_idling(&format!("Lock: new path, missing ancestors: {missing}"), acquire(&path))
            .await?;
    }
    _ = meter.measure_after_idling("Lock: try on a new path", Lock::new(client, "/locks/try")?.acquire_now()).await?;
    _ = meter.measure_after_idling("RwLock: read on a new path", RwLock::new(client, "/locks/rw")?.read()).await?;
    let both = MultiLock::new(client, ["/locks/a", "/locks/b"])?;
    _ = meter.measure_after_idling("MultiLock: two new paths", both.acquire()).await?;
    _ = meter.measure_after_idling("Semaphore: new path", Semaphore::new(client, "/locks/pool", 3)?.acquire()).await?;
    for (name, path) in [("LeaderLatch: new path", "/locks/leader"), ("LeaderLatch: existing path", "/locks/existing")]
    {
        let latch = LeaderLatch::new(client, path)?;
        meter.measure_after_idling(name, async { latch.campaign().gained().await.map(drop) }).await?;
    }
    Ok(())
}

async fn missing_parents(meter: &Meter, client: &Client) -> Fallible {
    for missing in 0..=4 {
        let path = format!("/create-{missing}{}", "/child".repeat(missing));
        meter
            .measure_after_idling(&format!("create: missing parents: {missing}"), client.create(&path, b"").parents())
            .await?;
    }
    for missing in 0..=4 {
        let existing = format!("/ensure-{missing}");
        meter.unmetered_client.create(&existing, b"").await?;
        let path = existing + &"/child".repeat(missing);
        meter
            .measure_after_idling(&format!("ensure_path: missing nodes: {missing}"), ensure_path(client, &path, None))
            .await?;
    }
    Ok(())
}

async fn trees(meter: &Meter, client: &Client) -> Fallible {
    let wide = Vec::from_iter((0..1_000).map(|number| format!("/wide/{number}")));
    let narrow = Vec::from_iter((0..10).map(|number| format!("/narrow/{number}")));
    for path in wide.iter().chain(&narrow).map(String::as_str).chain(["/leaf", "/deep/a/b/c"]) {
        ensure_path(&meter.unmetered_client, path, None).await?;
    }

    let read_all = async |client: &Client| try_join_all(wide.iter().map(|path| client.get_data(path).send())).await;
    meter.measure_after_idling("1,000 reads: pipelined", read_all(client)).await?;
    meter.measure_after_idling("1,000 reads: with_small_nodes", read_all(&client.with_small_nodes(1_024))).await?;
    let multi_read = wide.iter().fold(client.multi_read(), |reads, path| reads.get_data(path));
    meter.measure_after_idling("1,000 reads: multi_read", multi_read).await?;

    for (shape, path) in [
        ("no node", "/absent"),
        ("one node", "/leaf"),
        ("10 children", "/narrow"),
        ("4 levels", "/deep"),
        ("1,000 children", "/wide"),
    ] {
        meter.measure_after_idling(&format!("delete_recursive: {shape}"), delete_recursive(client, path)).await?;
    }
    Ok(())
}

/// Measures `caught_up` right after the client's own writes. It sends its sync when the reads for
/// their events are queued, so it shares a round trip with the first of them.
async fn catching_up(meter: &Meter) -> Fallible {
    let client = meter.controls.connect().await?;
    let paths = Vec::from_iter((0..40).map(|number| format!("/cached/{number}")));
    for path in &paths {
        ensure_path(&client, path, None).await?;
    }
    let builder = || TreeCache::builder(&client, "/cached");
    let rewrite_all = || paths.iter().fold(client.multi(), |writes, path| writes.set_data(path, b"", None));

    let cache = builder()?.start();
    meter.measure_after_idling("caught_up: no change", cache.caught_up()).await?;
    rewrite_all().await?;
    meter.measure_now("caught_up: 40 changed nodes", cache.caught_up()).await?;

    let cache = builder()?.window(1).start();
    cache.synced().await?;
    rewrite_all().await?;
    meter.measure_now("caught_up: 40 changed nodes, window of 1", cache.caught_up()).await?;

    let cache = builder()?.watch_each_node().start();
    cache.synced().await?;
    let levels = ["/cached/a", "/cached/a/b", "/cached/a/b/c"];
    levels.into_iter().fold(client.multi(), |writes, path| writes.create(path, b"")).await?;
    meter.measure_now("caught_up: 3 new levels, one-shot watches", cache.caught_up()).await?;
    Ok(())
}

/// Measures the start of single recipes. Also creates the nodes below `/app`, which
/// `service_lifecycle` uses afterwards.
async fn service_parts(meter: &Meter, client: &Client) -> Fallible {
    for path in ["/app/services/web", "/app/services/db", "/app/config", "/app/leader"] {
        ensure_path(&meter.unmetered_client, path, None).await?;
    }
    for id in ["1", "2", "3"] {
        meter
            .unmetered_client
            .create(&format!("/app/services/db/{id}"), ServiceInstance::new("db", id).to_json())
            .await?;
    }
    let discovery = Discovery::new(client, "/app/services")?;

    // `register`, `directory` and `SharedValue::new` start their work in the background at once.
    // They need `measure_now`, because they would finish during the idle time.
    let registration = discovery.register(&ServiceInstance::new("web", "0"))?;
    meter.measure_now("Discovery: register", registration.registered()).await?;
    meter.measure_after_idling("Discovery: unregister", registration.unregister()).await?;
    meter.measure_now("Discovery: directory of 3", discovery.directory("db")?.synced()).await?;
    meter.measure_now("SharedValue: synced", SharedValue::new(client, "/app/config", Utf8)?.synced()).await?;
    for (name, path) in [("KeptNode: existing parent", "/app/kept"), ("KeptNode: new parent", "/app/new/kept")] {
        let node = KeptNode::new(client, path)?;
        meter.measure_after_idling(name, async { node.keep().established().await }).await?;
    }
    Ok(())
}

/// Measures how a [`Service`] starts, recovers from a disconnect and from an expiry, and closes.
async fn service_lifecycle(meter: &Meter) -> Fallible {
    meter.measure_after_idling("connect with credentials", meter.connect_with_credentials()).await?;

    let service =
        meter.measure_after_idling("service: connect and start, no nodes", Service::start(meter, "/empty")).await?;
    let client = service.client.clone();
    let drop_and_close = async {
        drop(service);
        close_client(&client).await
    };
    meter.measure_after_idling("service: drop the recipes and close", drop_and_close).await?;

    let service = meter.measure_after_idling("service: connect and start", Service::start(meter, "/app")).await?;
    let client = &service.client;
    let guard = Lock::new(client, "/locks/existing")?.acquire().await?;
    meter.controls.sleep(IDLE_TIME).await;

    // A short outage causes a reconnect. The guard must notice the disconnect first, or the wait
    // for `Held` below would end at once.
    let downtime = ROUND_TRIP;
    let outage = meter.controls.restart(downtime);
    let guard_notices = meter.wait_until(|| guard.status() != LockStatus::Held);
    join(outage, guard_notices).await;
    // The back-off before a reconnect is random, so measure from the end of the handshake.
    client.connected().await?;
    let ready = meter.measure_now("service: ready after a reconnect", service.ready(meter));
    let held =
        meter.measure_now("Lock: held after a reconnect", meter.wait_until(|| guard.status() == LockStatus::Held));
    // Both measurements start here, so both count from the same reconnect.
    join(ready, held).await.0?;

    // A long outage makes the session expire.
    let old_session = client.session();
    meter.controls.restart(Duration::from_secs(60)).await;
    meter.wait_until(|| client.session().is_some_and(|session| Some(session) != old_session)).await;
    client.connected().await?;
    meter.measure_now("service: ready after an expiry", service.ready(meter)).await?;
    meter.measure_after_idling("service: close", close_client(&client)).await?;
    Ok(())
}

/// A typical process: it registers, watches its settings and another service, and becomes leader.
struct Service {
    client: Client,
    registration: ServiceRegistration,
    settings: SharedValue<Utf8>,
    candidate: Candidate,
    databases: ServiceDirectory,
}

impl Service {
    async fn start(meter: &Meter, root: &str) -> Fallible<Self> {
        let client = meter.connect_with_credentials().await?;
        let discovery = Discovery::new(&client, &format!("{root}/services"))?;
        let service = Self {
            registration: discovery.register(&ServiceInstance::new("web", "1"))?,
            settings: SharedValue::new(&client, &format!("{root}/config"), Utf8)?,
            candidate: LeaderLatch::new(&client, &format!("{root}/leader"))?.campaign(),
            databases: discovery.directory("db")?,
            client,
        };
        service.ready(meter).await?;
        Ok(service)
    }

    async fn ready(&self, meter: &Meter) -> Fallible {
        self.registration.registered().await?;
        _ = self.candidate.gained().await?;
        self.databases.synced().await?;
        self.settings.synced().await?;
        meter.wait_until(|| self.settings.current().is_ok_and(|view| !view.is_stale())).await;
        Ok(())
    }
}
