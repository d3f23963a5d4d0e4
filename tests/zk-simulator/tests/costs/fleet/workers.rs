//! A fleet of workers that share a work queue. An item contains the time of its put.

use std::future::pending;

use zk_proto::{
    Instant,
    client::Client,
    recipes::{JobError, Raw, WorkQueue},
};

use super::processes::Fleet;
use crate::{
    run::{Fallible, Run, ensure},
    table::FleetCosts,
};

const PATH: &str = "/mails";
const JOB_MS: usize = 200;
/// The time after which the mail server refuses a mail while it is down.
const REFUSAL_MS: usize = 5;
const MS_BETWEEN_PUTS: usize = 250;
/// The number of items that arrive at once after the event, so that all workers meet a backlog.
const BACKLOG: usize = 200;

/// All items are good, so none may end in the dead letters.
pub(super) async fn send_mails(run: &Run) -> Fallible {
    let fleet = Fleet::new(run);
    let queue = WorkQueue::new(&run.unmetered_client, PATH)?;
    let put = async |count| {
        run.record_items(count);
        let item = run.now().as_nanos().to_be_bytes();
        queue.put_all(&vec![&item[..]; count]).await
    };
    let produce = async {
        while !fleet.time_left().is_zero() {
            put(1).await?;
            run.sleep_ms(MS_BETWEEN_PUTS).await;
        }
        put(BACKLOG).await?;
        while !queue.is_empty().await? {
            run.sleep_ms(MS_BETWEEN_PUTS).await;
        }
        let diverted_items = queue.dead_letters().len().await?;
        run.record_fleet_costs(FleetCosts { diverted_items, ..FleetCosts::default() });
        ensure(diverted_items == 0, "good items were diverted to the dead letters")
    };
    fleet.run(async |client, _| work(run, &fleet, client).await, produce).await
}

/// The worker of the guide's chapter on work queues.
async fn work(run: &Run, fleet: &Fleet<'_>, client: &Client) -> Fallible {
    let send_mail = async || {
        let is_sent = fleet.is_downstream_up();
        run.sleep_ms(if is_sent { JOB_MS } else { REFUSAL_MS }).await;
        is_sent
    };
    let queue = WorkQueue::new(client, PATH)?.codec(Raw).divert_after(8);
    let runner = queue.work(async |job| {
        if !send_mail().await {
            return Err(JobError::from("the mail server is down"));
        }
        run.record_wait_since(Instant::from_nanos(u64::from_be_bytes(job[..].try_into()?)));
        Ok(())
    });
    Ok(runner.until(pending::<()>()).await?)
}
