//! A recipe's write that exceeds the servers' `jute.maxbuffer` ends with an error.

use crate::prelude::*;

const LARGE_BYTES: usize = 20_000;

/// Closes the connection at each write, as a server does at a request that is too large for it.
fn disconnect_at_writes(env: &TestEnv, count: usize) {
    let mut faults = std::iter::repeat_n(Fault::Disconnect(Lost::Request), count);
    env.set_fault_filter(move |_, request| if request.op == OpCode::Multi { faults.next() } else { None });
}

#[test]
fn an_update_fails_after_four_disconnects() {
    run(async |env| {
        env.client.create("/a", b"old").await.unwrap();
        disconnect_at_writes(&env, usize::MAX);
        let large = Update::new(&env.client, "/a").unwrap().effect(Effect::AtLeastOnce);

        let error = large.run(|_| Change::set(vec![0; LARGE_BYTES])).await.unwrap_err();

        assert!(error.to_string().contains("jute.maxbuffer"), "{error}");
        assert_eq!(env.faults().len(), 4);
        env.clear_fault_filter();
        update(&env.client, "/a", |_| Change::set("small")).await.unwrap();
    });
}

#[test]
fn a_large_update_survives_three_disconnects() {
    run(async |env| {
        env.client.create("/a", b"old").await.unwrap();
        disconnect_at_writes(&env, 3);

        update(&env.client, "/a", |_| Change::set(vec![0; LARGE_BYTES])).await.unwrap();

        assert_eq!(env.data("/a").unwrap().len(), LARGE_BYTES);
    });
}
