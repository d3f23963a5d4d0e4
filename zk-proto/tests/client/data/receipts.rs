//! When the [receipt](crate::support::receipts) of an exactly-once update is deleted.

use crate::{prelude::*, support::receipts::turn_on_early_deletes};

#[test]
fn an_updates_receipt_is_deleted_early_only_above_the_threshold() {
    run(async |env| {
        // An exactly-once update of `/n` creates its receipt below `/n-ops`.
        env.other_client.multi().create("/n", b"").create("/n-ops", b"").set_data("/n", b"", None).await.unwrap();
        let update = Update::new(&env.client, "/n").unwrap().effect(Effect::ExactlyOnce);
        let request_after_write = async || {
            let before = env.requests().len();
            update.run(|_| Change::set("new")).await.unwrap();
            env.sleep_ms(1).await;
            // Above version 0, there is no pin, so the write is the first `Multi`.
            env.requests()[before..].iter().map(|request| request.op).skip_while(|op| *op != OpCode::Multi).nth(1)
        };

        // Normally the background task looks the receipt up before deleting it, starting with a
        // `sync`. So a `Delete` right after the write can only be an early delete.
        assert_eq!(request_after_write().await, Some(OpCode::Sync));
        turn_on_early_deletes(&env).await;
        assert_eq!(request_after_write().await, Some(OpCode::Delete));
    });
}
