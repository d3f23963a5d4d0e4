//! Measures the memory that results keep alive, the copies that calls make, and the sizes of
//! futures. Size limits without a stated reason are budgets that catch regressions.

use allocation_counter::measure;
use zk_proto::record::GetDataResponse;

use crate::prelude::*;

/// Returns how many bytes a value keeps alive, if nothing else shares them.
pub(crate) fn pinned_bytes<T>(value: T) -> usize {
    // Dropping frees memory, so the change in allocated bytes is negative.
    usize::try_from(-measure(|| drop(value)).bytes_current).unwrap()
}

/// Returns how many bytes the result of `read` keeps alive after its client has ended.
///
/// The client first reads 1 MB, so the reply to `read` arrives in a large read buffer, which a
/// slice would keep alive. `read` finds the node `/a`, with `data_bytes` of data and one child.
pub(crate) fn pinned_after_large_read<T>(data_bytes: usize, read: impl AsyncFnOnce(&Client) -> T) -> usize {
    pinned_bytes(run(async |env| {
        env.other_client.create("/large", vec![1; 1_000_000]).await.unwrap();
        env.other_client.multi().create("/a", vec![2; data_bytes]).create("/a/child", b"").await.unwrap();
        env.client.get_data("/large").await.unwrap();
        read(&env.client).await
    }))
}

/// Answers the oldest request with `data_bytes` of data, and calls `consume`. Returns how many
/// copies of the data were made meanwhile, judging by the bytes allocated.
pub(crate) fn count_copies(server: &mut ScriptedServer, data_bytes: usize, consume: impl FnOnce()) -> usize {
    let request = server.requests.pop_front().unwrap();
    assert_eq!(request.op, OpCode::GetData);
    let reply = GetDataResponse { data: Some(vec![1; data_bytes].into()), ..data_reply("") };
    server.write_reply(request.xid, ErrorCode::Ok, &reply);
    let used = measure(|| {
        server.deliver();
        server.run_until_idle();
        consume();
    });
    usize::try_from(used.bytes_total).unwrap() / data_bytes
}

#[track_caller]
pub(crate) fn assert_size(future: impl Future, max_bytes: usize) {
    assert!(size_of_val(&future) <= max_bytes, "{} bytes", size_of_val(&future));
}
