//! When the [receipts](crate::support::receipts) of exact puts and takes are deleted.

use std::{assert_matches, cell::Cell};

use futures_util::{StreamExt, future::join_all, stream::FuturesUnordered};
use zk_proto::{record::SyncResponse, wire::Text};

use crate::{
    prelude::*,
    support::{receipts::turn_on_early_deletes, scripted::ReceivedRequest},
};

/// The calls in a burst. For a queue at [`long_path`], their receipts' paths total 1.3 MB.
const BURST: usize = 4_000;

/// The limit for all ephemeral paths together: about ZooKeeper's default `jute.maxbuffer`.
const MAX_BYTES: usize = 1 << 20;

fn long_path(number: usize) -> String {
    format!("/{number:0width$}", width = 280)
}

/// Returns the peak encoded size of all ephemeral paths while `work` runs.
async fn peak_bytes(env: &TestEnv, work: impl Future<Output = ()>) -> usize {
    const LENGTH_PREFIX_BYTES: usize = 4;
    // Spread the burst over virtual time, so that the samples see it in progress.
    env.limit_replies_per_second(10_000);
    let peak = Cell::new(0);
    let sample = async {
        loop {
            let bytes: usize = env.ephemerals().iter().map(|path| LENGTH_PREFIX_BYTES + path.len()).sum();
            peak.set(peak.get().max(bytes));
            env.sleep_ms(20).await;
        }
    };
    smol::future::or(work, sample).await;
    peak.get()
}

/// Also creates the parents of items and receipts.
async fn exact_queue(client: &Client, path: &str) -> Queue {
    client.multi().create(path, b"").create(&format!("{path}-receipts"), b"").await.unwrap();
    Queue::new(client, path).unwrap().exact()
}

async fn put_all(queue: &Queue, items: usize) {
    assert!(join_all((0..items).map(|_| queue.put(b""))).await.iter().all(|put| *put == Ok(())));
}

#[test]
fn the_receipts_of_puts_stay_few_even_while_the_client_closes() {
    run(async |env| {
        let queue = exact_queue(&env.client, &long_path(0)).await;
        // Close just after the burst has begun. A closing client still sends its queued writes, so
        // it must also keep deleting their receipts.
        let close = async {
            env.sleep_ms(1).await;
            env.client.close().await.unwrap();
        };

        let peak = peak_bytes(&env, async { _ = zip(put_all(&queue, BURST), close).await }).await;

        assert!(peak < MAX_BYTES, "{peak}");
        assert_eq!(env.children(queue.path()).len(), BURST);
        assert_eq!(env.client.metrics().abandoned_writes, 0);
    });
}

#[test]
fn the_receipts_of_takes_stay_few_below_a_chroot() {
    run(async |env| {
        // The paths are long only with their chroot, so the session must count that part too.
        env.other_client.create(&long_path(0), b"").await.unwrap();
        let client = env.client.chroot(&long_path(0)).unwrap();
        // One queue for each take, so that the takes do not compete for an item.
        let queues = join_all((0..BURST).map(async |number| {
            let queue = exact_queue(&client, &format!("/{number}")).await;
            // This handle is not `exact`, so the put leaves no receipt.
            put_all(&Queue::new(&client, queue.path()).unwrap(), 1).await;
            queue
        }))
        .await;
        let takes = FuturesUnordered::from_iter(queues.iter().map(Queue::take));

        let peak = peak_bytes(&env, takes.for_each(async |taken| assert_matches!(taken, Ok(Taken::Item(_))))).await;

        assert!(peak < MAX_BYTES, "{peak}");
    });
}

/// A take that is dropped after deleting an item must put the item back. It does so only if its
/// receipt proves the deletion, so an early delete of that receipt would lose the item.
#[test]
fn early_deletes_spare_the_receipt_that_a_dropped_take_needs() {
    run(async |env| {
        let queue = exact_queue(&env.client, "/q").await;
        put_all(&queue, 1).await;
        turn_on_early_deletes(&env).await;
        let mut take = Box::pin(queue.take());
        // Stop polling once the server has deleted the item, so the take never sees the reply.
        while !env.children("/q").is_empty() {
            assert!(poll_once(&mut take).await.is_none());
            env.sleep_ms(1).await;
        }

        drop(take);
        env.wait_for_retries().await;

        assert_eq!(env.children("/q").len(), 1);
    });
}

#[test]
fn the_receipt_of_a_resent_put_stays_to_make_the_late_copy_fail() {
    run_with_short_session(async |env| {
        let queue = exact_queue(&env.client, "/q").await;
        turn_on_early_deletes(&env).await;
        // The connection breaks at the put's `multi`, so the client resends the put. A stalled
        // server keeps the first copy, and may still apply it later.
        env.disconnect_at_next(OpCode::Multi, Lost::RequestHeldByStall);

        put_all(&queue, 1).await;
        env.sleep_ms(100).await;

        // No early delete: both copies create the same receipt, so while it exists, the first copy
        // fails with `NodeExists` instead of adding the item again.
        assert_eq!(env.children("/q-receipts").len(), 1);
    });
}

#[test]
fn a_burst_of_puts_fails_instead_of_piling_up_receipts_that_it_may_not_delete() {
    run(async |env| {
        let queue = exact_queue(&env.client, "/q").await;
        env.other_client.set_acl("/q-receipts", &[Acl::anyone(Perms::READ | Perms::CREATE)]).await.unwrap();

        let puts = join_all((0..1_500).map(|_| queue.put(b""))).await;

        assert_eq!(puts[1_499].as_ref().unwrap_err().code(), Some(ErrorCode::NoAuth));
        // The ACL forbids deleting receipts, but the background deletes would reveal that only
        // after the whole burst. So a put that finds more than 1,024 requests queued also tests the
        // delete permission, and here fails. The first 1,025 puts find 0 to 1,024 requests, so they
        // succeed and leave a receipt.
        assert_eq!(env.ephemerals().len(), 1_025);
    });
}

/// Returns the path of the receipt in the transaction of an exact put.
fn receipt_path(request: &ReceivedRequest) -> String {
    let body = String::from_utf8_lossy(&request.body);
    let start = body.find("/queue-receipts/").unwrap_or_else(|| panic!("no receipt in {request:?}"));
    // The path ends where the next length field begins with a zero byte.
    body[start..].split('\0').next().unwrap().to_owned()
}

#[test]
fn cleanup_of_a_puts_first_attempt_spares_the_receipt_of_its_retry() {
    let (mut server, client) = ScriptedServer::connected();
    let queue = Queue::new(&client, "/queue").unwrap().exact();
    let mut put = server.start(queue.put(b"once"));
    let first = receipt_path(&server.requests[0]);

    // The request is lost. The client looks for the receipt, finds none, and so retries the put.
    server.reconnect();
    assert!(put.is_pending());
    server.run_until_idle();
    assert_eq!(
        (server.pending_ops(), server.pending_paths()),
        (vec![OpCode::Sync, OpCode::Exists], vec![first.as_str(); 2])
    );
    server.answer(&SyncResponse { path: Some(Text::from(first.as_str())) });
    server.refuse(ErrorCode::NoNode);
    assert!(put.is_pending());
    server.run_until_idle();

    // The oldest pending request is the retry. It needs a new receipt path, because the client
    // deletes the first path in the background. With the same path, that delete could remove the
    // retry's receipt.
    assert_ne!(receipt_path(&server.requests[0]), first);
    let deletes_another_receipt = |request: &ReceivedRequest| request.op == OpCode::Delete && request.path != first;
    assert!(
        !server.requests.iter().any(deletes_another_receipt),
        "only the first receipt may be deleted: {:?}",
        server.requests
    );
}
