//! A fleet of service instances, and the callers that spread their calls over them.

use std::{collections::BTreeMap, future::pending};

use zk_proto::{
    client::Client,
    recipes::discovery::{Discovery, ServiceInstance, ServiceProvider, Strategy},
};

use super::processes::Fleet;
use crate::{
    run::{Fallible, Run, ensure},
    table::FleetCosts,
};

const CALLERS: usize = 30;
/// Enough for errors to hide every failing instance at the same time.
const CALLS_PER_SECOND: usize = 100;

/// The share of the calls above which an instance counts as overloaded. The smallest fleet has five
/// instances, so a fair share is at most 20%.
const MAX_PERCENT: usize = 50;

/// It answers without the downstream service, so callers that hide all others would overload it.
const INSTANCE_WITH_CACHE: &str = "host-1";

/// The event happens to the instances. A call fails while their downstream service is down.
pub(super) async fn call_instances(run: &Run) -> Fallible {
    let mut providers = Vec::new();
    for client in run.connect_clients(CALLERS).await? {
        let directory = Discovery::new(&client, "/services")?.directory("orders")?;
        providers.push(directory.provider(Strategy::RoundRobin).max_hidden_percent(50));
    }
    let fleet = Fleet::new(run);
    let serve = async |client: &Client, number: usize| {
        let instance = ServiceInstance::new("orders", &format!("host-{number}"));
        let _registration = Discovery::new(client, "/services")?.register(&instance)?;
        pending().await
    };
    let call = async {
        // The first calls count by themselves, because a caller may keep its first connection.
        let mut busiest_percent = busiest_percent_of_rounds(run, &fleet, &providers, 1).await?;
        while !fleet.time_left().is_zero() {
            let percent = busiest_percent_of_rounds(run, &fleet, &providers, CALLS_PER_SECOND).await?;
            busiest_percent = busiest_percent.max(percent);
        }
        run.record_fleet_costs(FleetCosts { busiest_percent, ..FleetCosts::default() });
        ensure(busiest_percent <= MAX_PERCENT, "one instance got most calls")
    };
    fleet.run(serve, call).await
}

/// Lets each caller make one call in each round. Returns the busiest instance's share of them.
async fn busiest_percent_of_rounds(
    run: &Run,
    fleet: &Fleet<'_>,
    providers: &[ServiceProvider],
    rounds: usize,
) -> Fallible<usize> {
    let mut calls = BTreeMap::<String, usize>::new();
    for _ in 0..rounds {
        for provider in providers {
            let instance = provider.pick()?;
            *calls.entry(instance.id.clone()).or_default() += 1;
            if !fleet.is_downstream_up() && instance.id != INSTANCE_WITH_CACHE {
                provider.note_error(&instance);
            }
        }
        run.sleep_ms(1_000 / CALLS_PER_SECOND).await;
    }
    Ok(100 * calls.into_values().max().unwrap_or(0) / (rounds * providers.len()))
}
