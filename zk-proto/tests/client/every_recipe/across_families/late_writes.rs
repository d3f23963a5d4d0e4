//! No call waits for a [late write](crate::support::late_writes) that is already applied.

use smol::future::FutureExt;

use crate::{prelude::*, support::late_writes::prefixed_lock};

/// A write that the server applied before it stalled cannot arrive late. A call that finds its
/// write applied must return after the reconnect (2 s), and not after `late_write_wait` (12 s).
///
/// `Barrier::set` is not among these calls. Its node does not show which client created it, so it
/// cannot find its write applied, and always waits after a stall.
#[test]
fn no_call_waits_for_a_write_that_is_already_applied() {
    run_with_short_session(async |env| {
        let client = &env.client;
        let kept = KeptNode::new(client, "/k").unwrap().mode(KeptMode::Persistent).keep();
        kept.established().await.unwrap();
        client.create("/d", b"").await.unwrap();
        let barrier = Barrier::new(client, "/b").unwrap();
        let double = DoubleBarrier::new(client, "/d", 1).unwrap();
        // Gives `barrier.remove()` a node to delete.
        barrier.set().await.unwrap();
        // Each call, with the operation whose reply it loses. A call starts only when the loop
        // awaits it.
        let calls = [
            (OpCode::Delete, kept.remove().boxed_local()),
            (OpCode::Delete, async { barrier.remove().await.map(drop) }.boxed_local()),
            (OpCode::Create2, async { double.enter().await?.leave().await }.boxed_local()),
            (OpCode::Delete, async { prefixed_lock(client).acquire().await?.release().await }.boxed_local()),
        ];
        for (index, (op, call)) in calls.into_iter().enumerate() {
            // Keep the previous call's stall from affecting this one.
            env.sleep_ms(60_000).await;
            env.disconnect_at_next(op, Lost::ReplyThenServerStalls);

            let took = timed(&env, async { call.await.unwrap() }).await;

            assert_eq!(took.as_secs(), 2, "call {index} takes as long as the reconnect");
            let now = env.now();
            env.server().end_stall(now);
        }
    });
}
