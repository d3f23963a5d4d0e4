//! A call whose future is kept, but no longer polled, blocks no other call.

use futures_util::{StreamExt, stream};

use crate::{
    prelude::*,
    support::unpolled::{for_each_hold, with_small_limits},
};

macro_rules! plain_calls {
    ($($name:ident: |$client:ident| $call:expr;)*) => {$(
        #[test]
        fn $name() {
            for_each_hold(async |env, hold| {
                env.other_client.create("/a", b"").await.unwrap();
                let $client = env.client.clone();
                let Some(_held) = hold.poll(env, Box::pin(async move { _ = $call.await })).await else { return false };

                hold.assert_client_works(env).await;
                true
            });
        }
    )*};
}

plain_calls! {
    a_read_blocks_no_call: |client| client.get_data("/a");
    a_batched_read_blocks_no_call: |client| client.with_small_nodes(100).get_data("/a");
    a_watched_read_blocks_no_call: |client| client.get_children("/a").watch();
    a_persistent_watch_blocks_no_call: |client| client.add_watch("/a", AddWatchMode::Persistent);
    a_write_blocks_no_call: |client| client.set_data("/a", b"x");
    a_write_with_a_time_limit_blocks_no_call: |client| client.set_data("/a", b"x").timeout(SECOND);
    a_sync_blocks_no_call: |client| client.sync("/a");
    a_multi_blocks_no_call: |client| client.multi().delete("/a", None).create("/b", b"");
    a_multi_read_blocks_no_call: |client| client.multi_read().get_data("/a").get_children("/a");
    a_create_with_parents_blocks_no_call: |client| client.create("/a/b/c/d", b"").parents();
    an_idempotent_create_blocks_no_call: |client| client.create("/a/b", b"").idempotent();
    a_protected_create_blocks_no_call: |client| client.create("/a/b-", b"").ephemeral().sequential().protected();
    an_added_identity_blocks_no_call: |client| client.add_auth(AuthInfo::digest("user", "word"));
}

#[test]
fn the_consumer_of_a_buffered_stream_can_make_calls() {
    let script = async |env: TestEnv| {
        let client = &env.client;
        client.multi().create("/blob", b"").create("/progress", b"").await.unwrap();
        let mut writes = stream::iter(0..50).map(|_| client.set_data("/blob", b"x").into_future()).buffered(50);

        while let Some(written) = writes.next().await {
            client.set_data("/progress", written.unwrap().version.to_string()).await.unwrap();
        }

        assert_eq!(env.data("/progress").unwrap(), "50");
    };
    run_with(with_small_limits, script);
}
