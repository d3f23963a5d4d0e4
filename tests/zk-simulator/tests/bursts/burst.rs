//! Runs one burst (many concurrent calls of one recipe method on one client) in the simulator, and
//! measures what it costs the server.

use std::{error::Error, sync::Arc, time::Duration};

use futures_util::{StreamExt, TryStreamExt, future::LocalBoxFuture, stream};
use zk_proto::{client::Client, recipes::ensure_path};
use zk_simulator::sim::scripted::{self, Capacity, Controls};

/// The parent of the recipes' paths, of a length that is usual in production.
const PARENT: &str = "/prod/billing/coordination";

const ROUND_TRIP: Duration = Duration::from_millis(10);
const CAPACITY: Capacity =
    Capacity { bytes_per_second: 100_000_000, requests_per_second: 50_000, fsync: Duration::from_millis(2) };

/// How long the server reads nothing in a stall.
const STALL: Duration = Duration::from_secs(4);

/// How many recipes are prepared at a time, before the burst.
const SETUPS_AT_ONCE: usize = 256;

pub(crate) type Fallible<T = ()> = Result<T, Box<dyn Error>>;

/// Makes one call on a prepared recipe. Its argument is a unique name for that call.
pub(crate) type Call = Box<dyn Fn(String) -> LocalBoxFuture<'static, Fallible>>;

/// Prepares a recipe.
pub(crate) type Setup = Arc<dyn Fn(Target) -> LocalBoxFuture<'static, Fallible<Call>> + Send + Sync>;

/// Where a recipe is set up.
#[derive(Clone)]
pub(crate) struct Target {
    pub(crate) client: Client,
    /// Prepares nodes. Its requests take no time, and are not counted.
    pub(crate) unmetered_client: Client,
    pub(crate) path: String,
    /// How many calls this recipe will get.
    pub(crate) calls: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Paths {
    /// All calls use one recipe.
    Shared,
    /// Each call has a recipe at a path of its own.
    Separate,
}

#[derive(Clone, Copy)]
pub(crate) struct Burst {
    pub(crate) calls: usize,
    pub(crate) paths: Paths,
    /// Whether the server stalls when the calls start, and again when half of them have returned.
    pub(crate) has_stall: bool,
}

pub(crate) struct Cost {
    pub(crate) requests: usize,
    pub(crate) bytes: usize,
    /// The peak of the total length of the session's ephemeral paths.
    pub(crate) peak_ephemeral_bytes: usize,
}

impl Burst {
    /// Fails if a call fails or hangs.
    pub(crate) fn measure(self, setup: Setup) -> Fallible<Cost> {
        // The seed is fixed at 1. The outer error is an invariant that the simulator found broken.
        scripted::run(1, async move |sim, unmetered_client| self.run(&sim, unmetered_client, setup).await)
            .map_err(|violation| violation.to_string())?
    }

    async fn run(self, sim: &Controls, unmetered_client: Client, setup: Setup) -> Fallible<Cost> {
        sim.set_round_trip(ROUND_TRIP);
        sim.set_capacity(CAPACITY);
        let client = sim.connect().await?;
        let recipes = self.prepare(&client, &unmetered_client, setup).await?;
        wait_until_idle(sim, &client).await;
        // Discard the traffic of the setup.
        sim.take_traffic();

        // With `Paths::Shared` there is one recipe, which gets every call. No call runs until the
        // first `try_next` polls it.
        let start = |number: usize| recipes[number % recipes.len()](format!("call-{number:05}"));
        let mut calls = stream::FuturesUnordered::from_iter((0..self.calls).map(start));
        for returned in 0..self.calls {
            if self.has_stall && (returned == 0 || returned == self.calls / 2) {
                sim.pause(STALL);
            }
            calls.try_next().await?;
        }

        wait_until_idle(sim, &client).await;
        let traffic = sim.take_traffic();
        let peak_ephemeral_bytes = sim.peak_ephemeral_bytes().await;
        // Keep the session open. Closing it deletes all its ephemeral nodes in one transaction, and
        // the simulator fails the run if that is too large.
        sim.spawn(async move {
            let _client = client;
            std::future::pending().await
        });
        Ok(Cost { requests: traffic.requests, bytes: traffic.bytes, peak_ephemeral_bytes })
    }

    /// Sets up one shared recipe, or one for each call. Returns a function that calls each recipe.
    async fn prepare(self, client: &Client, unmetered_client: &Client, setup: Setup) -> Fallible<Vec<Call>> {
        ensure_path(unmetered_client, PARENT, None).await?;
        let recipes = if self.paths == Paths::Shared { 1 } else { self.calls };
        let target = |number| Target {
            client: client.clone(),
            unmetered_client: unmetered_client.clone(),
            path: format!("{PARENT}/invoices-{number:05}"),
            calls: self.calls / recipes,
        };
        stream::iter(0..recipes).map(|number| setup(target(number))).buffered(SETUPS_AT_ONCE).try_collect().await
    }
}

/// Waits for the client's background work, such as deleting a recipe's temporary nodes.
async fn wait_until_idle(sim: &Controls, client: &Client) {
    loop {
        sim.sleep(10 * ROUND_TRIP).await;
        let metrics = client.metrics();
        // `waiting` counts the calls beyond the limits of the send queue.
        if metrics.waiting + metrics.queued + metrics.in_flight == 0 {
            return;
        }
    }
}
