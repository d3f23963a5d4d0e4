//! Simulated programs in which one client makes plain reads and writes.

use std::time::Duration;

use futures_util::future::{join, join_all};
use zk_proto::{
    client::{Client, ResponseFuture},
    recipes::{Lock, LockStatus},
};

use crate::run::{Fallible, NodeBytes, Run, ensure};

const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// A fault time at which a program's first requests are in flight.
const DURING_FIRST_REQUESTS_MS: usize = 2;

/// Less than the session timeout of 10 s. If an ephemeral node disappears within this time, its
/// session must have been closed, because it cannot have expired yet.
const CLOSE_TIME_LIMIT: Duration = Duration::from_secs(8);

pub(super) async fn steady_reads(run: &Run, client: &Client) -> Fallible {
    call_at_steady_rate(run, || client.get_data("/node").timeout(CALL_TIMEOUT).send()).await.map(drop)
}

pub(super) async fn steady_writes(run: &Run, client: &Client) -> Fallible {
    let calls = call_at_steady_rate(run, || client.set_data("/node", b"x").timeout(CALL_TIMEOUT).send()).await?;
    run.record_missing_writes(calls, run.data_write_count("/node").await?);
    Ok(())
}

/// Makes 300 calls a second for 15 s (9 calls every 30 ms), without waiting for earlier ones.
/// Returns the number of calls.
async fn call_at_steady_rate<T>(run: &Run, send: impl Fn() -> ResponseFuture<T>) -> Fallible<usize> {
    run.unmetered_client.create("/node", vec![0; 1_000]).await?;
    run.start_measuring_with_fault_at_ms(5_005).await;
    let tick = async |number: usize| {
        run.sleep_ms(number * 30).await;
        join_all((0..run.scaled(9)).map(|_| run.measure_call(send()))).await
    };
    let calls_by_tick = join_all((0..500).map(tick)).await;
    Ok(calls_by_tick.iter().map(Vec::len).sum())
}

pub(super) async fn read_burst(run: &Run, client: &Client) -> Fallible {
    run.unmetered_client.create("/node", vec![0; 1_000]).await?;
    run.start_measuring_with_fault_at_ms(DURING_FIRST_REQUESTS_MS).await;
    join_all((0..run.scaled(1_000)).map(|_| run.measure_call(client.get_data("/node").send()))).await;
    Ok(())
}

/// Reads a large index, and then 30 nodes of 100 bytes at once. Shows whether one large reply makes
/// flow control delay the small reads.
pub(super) async fn large_then_small(run: &Run, client: &Client) -> Fallible {
    run.unmetered_client.create("/index", vec![0; 900_000]).await?;
    let paths = run.create_tree(run.scaled(30), NodeBytes(100)).await?;
    run.start_measuring_with_fault_at_ms(DURING_FIRST_REQUESTS_MS).await;
    client.get_data("/index").await?;
    join_all(paths.iter().map(|path| run.measure_call(client.get_data(path).send()))).await;
    Ok(())
}

/// Holds a lock, reads 100 small nodes, and then makes 120 reads of 135 kB at once.
///
/// After the small replies, flow control allows many reads in flight. On a slow connection, the
/// large replies then delay the heartbeat, and the lock may be lost. `docs/guarantees.md` states
/// this limitation, so a lost lock counts as a failed call and does not fail the test.
pub(super) async fn small_then_large(run: &Run, client: &Client) -> Fallible {
    run.unmetered_client.create("/large", vec![0; 135_000]).await?;
    let paths = run.create_tree(100, NodeBytes(100)).await?;
    let guard = Lock::new(client, "/held")?.acquire().await?;
    run.start_measuring_with_fault_at_ms(DURING_FIRST_REQUESTS_MS).await;
    join_all(paths.iter().map(|path| run.measure_call(client.get_data(path).send()))).await;
    join_all((0..120).map(|_| run.measure_call(client.get_data("/large").send()))).await;
    let has_kept_lock = !matches!(guard.status(), LockStatus::Lost(_));
    run.record_call_outcome(has_kept_lock);
    Ok(())
}

pub(super) async fn small_write_burst(run: &Run, client: &Client) -> Fallible {
    write_burst(run, client, run.scaled(1_000), &[0; 5]).await
}

pub(super) async fn large_write_burst(run: &Run, client: &Client) -> Fallible {
    write_burst(run, client, run.scaled(6_000), &[0; 3_000]).await
}

/// Pipelines `count` writes to `/node`, and then one to `/marker`, which tells readers that the
/// others are complete. Retries the writes that fail.
async fn write_burst(run: &Run, client: &Client, count: usize, data: &[u8]) -> Fallible {
    run.unmetered_client.multi().create("/node", b"").create("/marker", b"").await?;
    let paths = [vec!["/node"; count], vec!["/marker"]].concat();
    let write = |path| client.set_data(path, data).send();
    run.start_measuring_with_fault_at_ms(DURING_FIRST_REQUESTS_MS).await;
    let began = run.now();

    let results = join_all(paths.iter().copied().map(write)).await;
    // A disconnect may fail some writes, but the marker must not overtake them. Check that now,
    // because the retries will fill any gap.
    let is_marker_early = run.data_write_count("/marker").await? > 0 && run.data_write_count("/node").await? < count;

    let failed = paths.iter().zip(results).filter(|(_, result)| result.is_err());
    join_all(failed.map(|(path, _)| run.measure_call(write(path)))).await;
    run.record_wait_since(began);
    run.record_missing_writes(count, run.data_write_count("/node").await?);
    ensure(!is_marker_early, "the marker was applied although earlier writes were not")
}

/// Closes the client while many reads and a last write are pending. Meanwhile, a successor waits
/// for the session's ephemeral node to disappear.
pub(super) async fn close(run: &Run, client: &Client) -> Fallible {
    client.create("/member", vec![0; 10_000]).ephemeral().await?;
    run.start_measuring_with_fault_at_ms(DURING_FIRST_REQUESTS_MS).await;
    let began = run.now();
    let _reads = Vec::from_iter((0..run.scaled(3_000)).map(|_| client.get_data("/member").send()));
    let _last_write = client.create("/checkpoint", b"").send();

    let successor = async {
        while run.unmetered_client.exists("/member").await?.is_some() {
            run.sleep_ms(20).await;
        }
        ensure(run.now() < began + CLOSE_TIME_LIMIT, "the session was left to expire")
    };
    // A fault may keep the close from being confirmed, so check its effects instead.
    let (_closed, takeover) = join(client.close(), run.measure_wait(successor)).await;
    takeover?;
    ensure(run.unmetered_client.exists("/checkpoint").await?.is_some(), "the last write was dropped")
}
