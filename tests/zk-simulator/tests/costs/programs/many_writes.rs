//! Simulated programs in which one client makes 800 independent calls that each create a node, and
//! does not retry them.

use futures_util::future::try_join_all;
use zk_proto::recipes::{Change, WorkQueue, update};

use crate::run::{Fallible, Run, ensure, is_confirmed};

const CALLS: usize = 800;
/// A time at which the first writes of a burst are in flight. The usual round trip takes 10 ms.
const FIRST_WRITE_MILLIS: usize = 7;
/// The same for updates, which read before they write.
const FIRST_UPDATE_MILLIS: usize = 57;

#[derive(Clone, Copy)]
pub(super) enum Pace {
    /// All calls begin at once.
    Burst,
    /// A hundred calls begin in each second, whether or not the earlier ones have ended.
    Steady,
}

/// Runs `call` once for each index, and returns the number of calls. `call` returns `true` on
/// success.
///
/// With `Pace::Burst`, the fault comes after `burst_fault_millis`, so that it hits the first
/// writes. With `Pace::Steady`, writes are always in flight, so the fault comes at a fixed time,
/// after about a second.
async fn make_calls(
    run: &Run,
    pace: Pace,
    burst_fault_millis: usize,
    call: impl AsyncFn(usize) -> Fallible<bool>,
) -> Fallible<usize> {
    let (interval_millis, fault_millis) = match pace {
        Pace::Burst => (0, burst_fault_millis),
        Pace::Steady => (10, 1_000 + FIRST_WRITE_MILLIS),
    };
    run.start_measuring_with_fault_at_ms(fault_millis).await;
    let timed_call = async |number| {
        run.sleep_ms(number * interval_millis).await;
        run.measure_wait(call(number)).await.map(|has_succeeded| run.record_call_outcome(has_succeeded))
    };
    Ok(try_join_all((0..run.scaled(CALLS)).map(timed_call)).await?.len())
}

pub(super) async fn puts(run: &Run, pace: Pace) -> Fallible {
    let queue = WorkQueue::new(&run.connect_client().await?, "/queue")?;
    // This extra item creates the queue's parent nodes. It is subtracted from the count below.
    queue.put(b"first").await?;
    let calls = make_calls(run, pace, FIRST_WRITE_MILLIS, async |_| is_confirmed(queue.put(b"job").await)).await?;
    run.record_missing_writes(calls, WorkQueue::new(&run.unmetered_client, "/queue")?.len().await? - 1);
    Ok(())
}

pub(super) async fn updates(run: &Run, pace: Pace) -> Fallible {
    run.create_empty_tree().await?;
    let client = run.connect_client().await?;
    let create = async |number| is_confirmed(update(&client, &format!("/tree/{number}"), |_| Change::set("x")).await);
    let calls = make_calls(run, pace, FIRST_UPDATE_MILLIS, create).await?;
    run.record_missing_writes(calls, run.child_count("/tree").await?);
    Ok(())
}

pub(super) async fn idempotent_creates(run: &Run, pace: Pace) -> Fallible {
    run.create_empty_tree().await?;
    let client = run.connect_client().await?;
    let create = async |number| Ok(client.create(&format!("/tree/{number}"), b"x").idempotent().await.is_ok());
    let calls = make_calls(run, pace, FIRST_WRITE_MILLIS, create).await?;
    run.record_missing_writes(calls, run.child_count("/tree").await?);
    Ok(())
}

pub(super) async fn protected_creates(run: &Run, pace: Pace) -> Fallible {
    run.create_empty_tree().await?;
    let client = run.connect_client().await?;
    let create = async |_| Ok(client.create("/tree/n-", b"x").ephemeral().sequential().protected().await.is_ok());
    let calls = make_calls(run, pace, FIRST_WRITE_MILLIS, create).await?;
    let nodes = run.child_count("/tree").await?;
    run.record_missing_writes(calls, nodes);
    ensure(nodes <= calls, "a call has created two nodes")
}
