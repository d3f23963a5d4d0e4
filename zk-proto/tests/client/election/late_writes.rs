//! Proclamations stay correct with [late writes](crate::support::late_writes).

use crate::{prelude::*, support::late_writes::with_late_write};

/// `proclaim` sets the data of the leader's node. It first waits until the previous call's write
/// can no longer arrive, even if that call was cancelled. So "ready" is written last.
#[test]
fn a_late_proclamation_does_not_replace_the_next_one() {
    // The reconnect takes 2 s, so a limit of 1 s cancels the first call.
    for (limit, is_in_time) in [(SECOND, false), (SECOND * 5, true)] {
        run_with_short_session(async |env| {
            let leader = LeaderLatch::new(&env.client, "/e").unwrap().campaign();
            let term = leader.gained().await.unwrap();

            with_late_write(&env, OpCode::SetData, async {
                let timed_out = (!is_in_time).then(|| ErrorKind::TimedOut { sent: Sent::Perhaps }.into());
                assert_eq!(env.client.timeout(limit, leader.proclaim(&term, b"starting")).await.err(), timed_out);
                leader.proclaim(&term, b"ready").await.unwrap();
            })
            .await;

            assert_eq!(env.data(term.path()).unwrap(), "ready");
        });
    }
}
