//! A write that `send` has queued does not depend on its future.

use crate::prelude::*;

#[test]
fn close_sends_a_write_whose_future_was_dropped() {
    run(async |env| {
        drop(env.client.create("/a", b"").send());
        drop(env.client.multi().set_data("/a", b"new", None).send());

        env.client.close().await.unwrap();

        assert_eq!(env.data("/a").unwrap(), "new");
    });
}

#[test]
fn only_withdraw_and_its_own_time_limit_take_a_write_back() {
    run(async |env| {
        env.while_disconnected(async {
            drop(env.client.create("/dropped", b"").send());
            env.client.create("/withdrawn", b"").send().withdraw();
            drop(env.client.create("/timed-out", b"").timeout(SECOND).send());
            env.sleep_ms(2_000).await;
        })
        .await;
        env.wait_for_retries().await;

        assert_eq!(Vec::from_iter(env.acls_by_path().into_keys()), ["/dropped"]);
    });
}
