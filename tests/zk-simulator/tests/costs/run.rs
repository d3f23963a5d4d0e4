//! One run of a program: what the program can use, and what is measured.
//!
//! A run has *costs*, such as requests and waiting time, which are compared with the stored table.
//! It may also show *harm*, such as a lost lock or a wrong result, which always fails the test.
//!
//! A *program* is a small simulated application. A `Condition` is its environment, such as a
//! distant server, a slow disk or a server restart.

use std::{
    cell::{Cell, RefCell},
    error::Error,
    pin::pin,
    rc::Rc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::future::{Either, select, try_join_all};
use zk_proto::{
    Instant,
    client::{self, Client, ErrorKind},
};
use zk_simulator::sim::scripted::{self, Controls};

use crate::{
    conditions::Condition,
    programs::Program,
    table::{Costs, FleetCosts},
};

/// The limit on reply bytes that a server buffers for one connection. Exceeding it fails the test.
/// The limit is twice what the client's flow control aims at.
const MAX_BUFFERED_REPLY_BYTES: usize = 16 << 20;

/// The limit on the writes that a fleet's workers may need for each item. An item that no other
/// worker competes for needs two.
const MAX_WRITES_PER_ITEM: usize = 15;

/// Each measurement starts at a multiple of this time. Under `Condition::Disk`, it equals ten
/// commit intervals of 600 ms. So a measurement starts at the same point between two commits,
/// however long the setup has taken.
const START_ALIGNMENT_MS: usize = 6_000;

/// The result of a program, or of a part of it. An error that ends a program counts as harm.
pub(crate) type Fallible<T = ()> = Result<T, Box<dyn Error>>;

pub(crate) fn ensure(condition: bool, harm: &str) -> Fallible {
    if condition { Ok(()) } else { Err(harm.into()) }
}

/// Returns whether a recipe has confirmed its write. A fault or contention may keep it from that,
/// which is only a cost. Any other error is harm.
pub(crate) fn is_confirmed<T>(result: Result<T, client::Error>) -> Fallible<bool> {
    match result {
        Ok(_) => Ok(true),
        Err(error) if matches!(error.kind(), ErrorKind::Lost | ErrorKind::GaveUp | ErrorKind::NotHeld) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Closes a client, which must not abandon a write. The simulated server resets some connections
/// after a close, which discards its confirmation.
pub(crate) async fn close_client(client: &Client) -> Fallible {
    match client.close().await {
        Err(error) if matches!(error.kind(), ErrorKind::CloseIncomplete { abandoned_writes: 0, .. }) => Ok(()),
        result => Ok(result?),
    }
}

/// The size of a node's data.
#[derive(Clone, Copy)]
pub(crate) struct NodeBytes(pub(crate) usize);

pub(crate) struct Measured {
    pub(crate) costs: Costs,
    pub(crate) harm: Option<String>,
}

/// Runs `program` under `condition`. `scale` is 1.0 for the stored table; a larger one multiplies
/// the program's load, and makes the condition harsher.
pub(crate) fn measure(program: Program, condition: Condition, scale: f64) -> Measured {
    // Each scale has its own fixed seed.
    let seed = (scale * 1_000.0) as u64;
    let measured = scripted::run(seed, async move |controls, unmetered_client| {
        controls.set_round_trip(condition.round_trip(scale));
        // The setup always has the ample capacity of `Near`, the condition without a bottleneck.
        controls.set_capacity(Condition::Near.capacity(scale));
        let run = Run {
            unmetered_client,
            controls: controls.into(),
            condition,
            scale,
            clients: RefCell::default(),
            tally: Tally::default(),
        };
        let result = (program.run)(&run).await;
        run.finish(result)
    });
    measured.unwrap_or_else(|violation| Measured {
        costs: Costs { harm: 1, ..Costs::default() },
        harm: Some(violation.to_string()),
    })
}

/// Gives a program its clients and its clock, and records its costs. Recording a cost asserts
/// nothing.
pub(crate) struct Run {
    /// Prepares nodes and checks results. No condition affects it, and its requests cost nothing.
    pub(crate) unmetered_client: Client,
    controls: Rc<Controls>,
    pub(crate) condition: Condition,
    scale: f64,
    clients: RefCell<Vec<Client>>,
    tally: Tally,
}

/// The costs that the simulated network cannot count.
#[derive(Default)]
struct Tally {
    failed_calls: Cell<usize>,
    missing_writes: Cell<usize>,
    longest_wait: Cell<Duration>,
    /// The number of watch events that arrived before the measurement began.
    setup_events: Cell<usize>,
    fleet: Cell<FleetCosts>,
    /// The number of items that the workers of a fleet were given.
    items: Cell<usize>,
}

impl Run {
    pub(crate) fn scaled(&self, count: usize) -> usize {
        (count as f64 * self.scale) as usize
    }

    pub(crate) async fn connect_client(&self) -> Fallible<Client> {
        let client = self.controls.connect().await?;
        self.clients.borrow_mut().push(client.clone());
        Ok(client)
    }

    /// Connects a [scaled](Self::scaled) number of clients.
    pub(crate) async fn connect_clients(&self, count: usize) -> Fallible<Vec<Client>> {
        try_join_all((0..self.scaled(count)).map(|_| self.connect_client())).await
    }

    /// Creates `/tree` with children of this size. Returns their paths.
    pub(crate) async fn create_tree(&self, children: usize, size: NodeBytes) -> Fallible<Vec<String>> {
        let data = Bytes::from(vec![0; size.0]);
        let paths = Vec::from_iter((0..children).map(|number| format!("/tree/{number}")));
        self.unmetered_client.create("/tree", b"").await?;
        for path in &paths {
            self.unmetered_client.create(path, data.clone()).await?;
        }
        Ok(paths)
    }

    pub(crate) async fn create_empty_tree(&self) -> Fallible {
        self.create_tree(0, NodeBytes(0)).await.map(drop)
    }

    /// Ends the setup: from now on the condition applies, and costs count.
    ///
    /// Some conditions include a fault, such as a server restart. It happens after `fault_millis`,
    /// which a program chooses to be in the middle of its work. The stored costs depend on the
    /// exact time.
    pub(crate) async fn start_measuring_with_fault_at_ms(&self, fault_millis: usize) {
        // Lets the clients become idle.
        self.sleep_ms(2_000).await;
        self.sleep_ms(START_ALIGNMENT_MS - self.now_ms() % START_ALIGNMENT_MS).await;
        self.start_measuring();
        let controls = self.controls.clone();
        let condition = self.condition;
        let scale = self.scale;
        self.controls.spawn(async move {
            controls.sleep(Duration::from_millis(fault_millis as u64)).await;
            condition.cause_fault(&controls, scale).await;
        });
    }

    /// Ends the setup at once, and causes no fault.
    pub(crate) fn start_measuring(&self) {
        // Excludes the events and the traffic of the setup from the costs.
        self.tally.setup_events.set(self.watch_event_count());
        self.controls.take_traffic();
        self.controls.set_capacity(self.condition.capacity(self.scale));
    }

    pub(crate) fn now(&self) -> Instant {
        self.controls.now()
    }

    fn now_ms(&self) -> usize {
        self.now().saturating_since(Instant::ORIGIN).as_millis() as usize
    }

    pub(crate) async fn sleep_ms(&self, millis: usize) {
        self.controls.sleep(Duration::from_millis(millis as u64)).await;
    }

    pub(crate) async fn sleep_until(&self, time: Instant) {
        self.controls.sleep(time.saturating_since(self.now())).await;
    }

    pub(crate) async fn wait_until(&self, condition: impl Fn() -> bool) {
        while !condition() {
            self.sleep_ms(10).await;
        }
    }

    /// Records a wait that ends now. The table reports the longest wait of the run.
    pub(crate) fn record_wait_since(&self, since: Instant) {
        self.record_wait(self.now().saturating_since(since));
    }

    pub(crate) fn record_wait(&self, wait: Duration) {
        self.tally.longest_wait.set(self.tally.longest_wait.get().max(wait));
    }

    pub(crate) fn record_call_outcome(&self, has_succeeded: bool) {
        if !has_succeeded {
            self.record_failed_call();
        }
    }

    pub(crate) fn record_failed_call(&self) {
        self.tally.failed_calls.set(self.tally.failed_calls.get() + 1);
    }

    /// Counts the writes that the program wanted, and that the server has not applied.
    pub(crate) fn record_missing_writes(&self, wanted: usize, applied: usize) {
        self.tally.missing_writes.set(self.tally.missing_writes.get() + wanted.saturating_sub(applied));
    }

    pub(crate) fn record_fleet_costs(&self, costs: FleetCosts) {
        self.tally.fleet.set(costs);
    }

    /// Counts items, among which the table divides the writes of the run.
    pub(crate) fn record_items(&self, count: usize) {
        self.tally.items.set(self.tally.items.get() + count);
    }

    /// Returns how often the data of a node was set.
    pub(crate) async fn data_write_count(&self, path: &str) -> Fallible<usize> {
        Ok(self.unmetered_client.get_data(path).await?.1.version.try_into()?)
    }

    /// Returns the number of children. A missing node counts as 0, because it may be a container
    /// that the server has deleted for being empty.
    pub(crate) async fn child_count(&self, path: &str) -> Fallible<usize> {
        Ok(self.unmetered_client.exists(path).await?.map_or(0, |stat| stat.num_children).try_into()?)
    }

    /// Counts the time that a future takes as a wait.
    pub(crate) async fn measure_wait<T>(&self, future: impl IntoFuture<Output = T>) -> T {
        let began = self.now();
        let output = future.await;
        self.record_wait_since(began);
        output
    }

    /// Times a call. If it fails, counts the failure as a cost, and lets the program continue.
    pub(crate) async fn measure_call<T, E>(&self, call: impl IntoFuture<Output = Result<T, E>>) {
        self.record_call_outcome(self.measure_wait(call).await.is_ok());
    }

    /// Runs `work` for all items at once, and counts the time until the last has ended as a wait.
    pub(crate) async fn measure_concurrently<I: IntoIterator, T>(
        &self,
        items: I,
        work: impl AsyncFn(I::Item) -> Fallible<T>,
    ) -> Fallible<Vec<T>> {
        self.measure_wait(try_join_all(items.into_iter().map(|item| work(item)))).await
    }

    fn watch_event_count(&self) -> usize {
        self.clients.borrow().iter().map(|client| client.metrics().watch_events as usize).sum()
    }

    fn finish(&self, result: Fallible) -> Measured {
        let traffic = self.controls.take_traffic();
        // `held_bytes` is the most that the server has buffered for one connection at any time.
        let result =
            result.and(ensure(traffic.held_bytes <= MAX_BUFFERED_REPLY_BYTES, "replies pile up in the server"));
        let items = self.tally.items.get();
        let writes_per_item = if items == 0 { 0 } else { traffic.writes.div_ceil(items) };
        let result = result.and(ensure(writes_per_item <= MAX_WRITES_PER_ITEM, "the workers race for each item"));
        let costs = Costs {
            harm: usize::from(result.is_err()),
            failed_calls: self.tally.failed_calls.get(),
            missing_writes: self.tally.missing_writes.get(),
            longest_wait_ms: self.tally.longest_wait.get().as_millis() as usize,
            requests: traffic.requests,
            writes: traffic.writes,
            watch_events: self.watch_event_count() - self.tally.setup_events.get(),
            traffic_kb: traffic.bytes / 1_000,
            peak_buffered_kb: traffic.held_bytes / 1_000,
            fleet: FleetCosts { writes_per_item, ..self.tally.fleet.get() },
        };
        Measured { costs, harm: result.err().map(|harm| harm.to_string()) }
    }
}

/// Runs both futures until `main` ends. Returns an error if `background` ends first, even with
/// `Ok`.
pub(crate) async fn with_background<T>(
    background: impl Future<Output = Fallible<T>>,
    main: impl Future<Output = Fallible>,
) -> Fallible {
    match select(pin!(background), pin!(main)).await {
        Either::Left((ended, _)) => ended.and(Err("the background work has ended".into())),
        Either::Right((result, _)) => result,
    }
}
