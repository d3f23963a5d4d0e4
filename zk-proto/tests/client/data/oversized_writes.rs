//! A recipe's write that exceeds the servers' `jute.maxbuffer` ends with an error.

use crate::prelude::*;

const LARGE_BYTES: usize = 20_000;

/// Closes the connection at each set, as a server does at a request that is too large for it.
fn disconnect_at_writes(env: &TestEnv, count: usize) {
    let mut faults = std::iter::repeat_n(Fault::Disconnect(Lost::Request), count);
    env.set_fault_filter(
        move |_, request| if request.entries.contains(&OpCode::SetData) { faults.next() } else { None },
    );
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

/// Reads and deletes `count` nodes, whose paths have 10 kB. Returns the number of transactions too.
async fn delete_nodes(env: &TestEnv, count: usize) -> (Result<(), Error>, usize) {
    let paths = Vec::from_iter((0..count).map(|number| format!("/{number:010000}")));
    for path in &paths {
        env.client.create(path, b"").await.unwrap();
    }
    let delete_all = async |nodes: &mut Transaction| {
        for path in &paths {
            nodes.read(path).await?;
            nodes.delete(path)?;
        }
        Ok(())
    };
    (transact(&env.client, RetryPolicy::default(), delete_all).await, env.sent_count(OpCode::Multi))
}

#[test]
fn a_transaction_that_its_pins_make_too_large_is_refused_before_the_first_pin() {
    // The client has room for 13 of these pins, which add 26 deletes. A request holds 104.
    run(async |env| assert_eq!(delete_nodes(&env, 78).await, (Ok(()), 13 + 1)));
    run(async |env| {
        let (result, transactions) = delete_nodes(&env, 79).await;

        let error = result.unwrap_err();
        assert_matches!(error.kind(), ErrorKind::TooLarge { .. });
        assert!(error.to_string().contains("split it"));
        assert_eq!(transactions, 0);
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
