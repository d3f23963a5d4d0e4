//! Fleets in which each piece of work has one owner: a partition's member, or the leader.

use std::{cell::RefCell, collections::BTreeMap, future::pending, time::Duration};

use futures_util::{StreamExt, TryStreamExt, stream};
use zk_proto::{
    Instant,
    client::Client,
    recipes::{LeadOutcome, LeaderLatch, Partition, Partitioner},
};

use super::processes::Fleet;
use crate::{
    run::{Fallible, Run, ensure, with_background},
    table::FleetCosts,
};

const PARTITIONS: usize = 64;
/// The time that a new leader needs to load its state.
const LOAD_MS: usize = 300;

/// The longest time for which a piece of work may have no owner.
const MAX_GAP: Duration = Duration::from_secs(15);

/// The member of `Partitioner`'s example. A consumer retries its own failures, so it keeps its
/// partition while the downstream service is down.
pub(super) async fn consume_partitions(run: &Run) -> Fallible {
    let fleet = Fleet::new(run);
    let names = Vec::from_iter((0..PARTITIONS).map(|number| format!("p{number}")));
    let owners = Owners::new(run, &names);
    let serve = async |partition: Partition| -> Fallible {
        let ended = async {
            partition.ended().await;
            Ok(())
        };
        with_background(owners.work_on(partition.name()), ended).await?;
        Ok(partition.release().await?)
    };
    let member = async |client: &Client, number: usize| {
        let share = Partitioner::new(client, "/consumers", &names)?.join(&format!("consumer-{number}"))?;
        let partitions = stream::repeat(()).then(|()| share.next());
        partitions.err_into().try_for_each_concurrent(None, serve).await
    };
    fleet.run(member, owners.observe(&fleet)).await
}

/// The candidate of the guide's tutorial. Its job ends when the downstream service is down.
pub(super) async fn lead(run: &Run) -> Fallible {
    const JOB: &str = "job";
    let fleet = Fleet::new(run);
    let owners = Owners::new(run, &[JOB.into()]);
    let job = async |_| {
        run.sleep_ms(LOAD_MS).await;
        if !fleet.is_downstream_up() {
            return Ok(());
        }
        let failure = async {
            run.wait_until(|| !fleet.is_downstream_up()).await;
            Ok(())
        };
        with_background(owners.work_on(JOB), failure).await
    };
    let candidate = async |client: &Client, _| -> Fallible {
        let candidate = LeaderLatch::new(client, "/orders/leader")?.campaign();
        loop {
            match candidate.lead(job).await? {
                LeadOutcome::Done(result) => result?,
                LeadOutcome::Lost(why) => return Err(format!("the leadership is lost: {why}").into()),
            }
            run.sleep_ms(1_000).await;
        }
    };
    fleet.run(candidate, owners.observe(&fleet)).await
}

/// Tracks which pieces of work have an owner that works on them.
struct Owners<'a> {
    run: &'a Run,
    pieces: usize,
    /// The pieces without an owner, and since when.
    unowned: RefCell<BTreeMap<String, Instant>>,
    /// The start and the end of each period in which a piece had no owner.
    gaps: RefCell<Vec<(Instant, Instant)>>,
}

impl<'a> Owners<'a> {
    fn new(run: &'a Run, names: &[String]) -> Self {
        let unowned = BTreeMap::from_iter(names.iter().map(|name| (name.clone(), run.now())));
        Self { run, pieces: names.len(), unowned: unowned.into(), gaps: RefCell::default() }
    }

    /// Counts as the owner of `name` until it is dropped.
    async fn work_on(&self, name: &str) -> Fallible {
        let since = self.unowned.borrow_mut().remove(name).ok_or("a piece of work has two owners")?;
        self.gaps.borrow_mut().push((since, self.run.now()));
        let _ownership = Ownership { owners: self, name };
        pending().await
    }

    /// Adds up the time without an owner until the event is over. The longest gap counts as a wait.
    async fn observe(&self, fleet: &Fleet<'_>) -> Fallible {
        ensure(self.unowned.borrow().is_empty(), "work has no owner before the event")?;
        self.gaps.borrow_mut().clear();
        self.run.sleep_until(self.run.now() + fleet.time_left()).await;
        ensure(self.unowned.borrow().is_empty(), "work has no owner after the event")?;

        let gaps = Vec::from_iter(self.gaps.take().into_iter().map(|(start, end)| end.saturating_since(start)));
        let unowned_ms = gaps.iter().sum::<Duration>().as_millis() as usize / self.pieces;
        self.run.record_fleet_costs(FleetCosts { unowned_ms, ..FleetCosts::default() });
        let longest = gaps.into_iter().max().unwrap_or_default();
        self.run.record_wait(longest);
        ensure(longest <= MAX_GAP, "work had no owner for a long time")
    }
}

struct Ownership<'a> {
    owners: &'a Owners<'a>,
    name: &'a str,
}

impl Drop for Ownership<'_> {
    fn drop(&mut self) {
        self.owners.unowned.borrow_mut().insert(self.name.into(), self.owners.run.now());
    }
}
