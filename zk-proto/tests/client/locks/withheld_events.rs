//! Semaphores and barriers recover from [withheld events](crate::support::withheld_events).

use crate::{
    prelude::*,
    support::{
        hidden_nodes::{DELIVERY_MS, MAX_DETECTION_MS, default_builder, run_on, run_on_3_8_and_3_9},
        withheld_events::wait_at_barrier,
    },
};

#[test]
fn a_semaphore_is_acquired_after_its_maximum_was_raised_while_hidden() {
    run_on_3_8_and_3_9(async |env| {
        env.other_client.create("/max", &1_i32.to_be_bytes()).await.unwrap();
        let semaphore = Semaphore::new(&env.client, "/a", Maximum::Node("/max".into())).unwrap();
        let raise = async |owner: &Client| _ = owner.set_data("/max", &2_i32.to_be_bytes()).await.unwrap();

        assert_eq!(env.assert_notices(semaphore.acquire_many(2), raise).await.unwrap().len(), 2);
    });
}

#[test]
fn a_wait_fails_only_after_two_denied_checks_in_a_row() {
    // Since 3.8.4 and 3.9.2, a server checks the ACL for `exists`, and so denies the check itself.
    run_on(Version::V3_9, default_builder(), async |env| {
        let mut wait = wait_at_barrier(env).await;
        let before = env.sent_count(OpCode::Exists);

        // One denial is tolerated, so that a wait survives a brief change of the ACL.
        env.hide_by_acl("/a").await;
        while env.sent_count(OpCode::Exists) == before {
            assert_eq!(env.timeout_ms(DELIVERY_MS, &mut wait).await, None);
        }
        env.unhide("/a").await;
        assert_eq!(env.timeout_ms(3 * MAX_DETECTION_MS, &mut wait).await, None);
        // The successful checks have reset the count. It now takes two denials in a row.
        env.hide_by_acl("/a").await;

        let result = env.timeout_ms(2 * MAX_DETECTION_MS, wait).await.expect("the wait should end");
        assert_eq!(result, Err(Some(ErrorCode::NoAuth)));
    });
}

#[test]
fn a_throttled_check_is_retried() {
    run_on_3_8_and_3_9(async |env| {
        let wait = wait_at_barrier(env).await;

        env.delete_hidden("/a").await;
        env.server().throttle_request(OpCode::Exists);

        assert_eq!(env.timeout_ms(2 * MAX_DETECTION_MS, wait).await, Some(Ok(())));
    });
}
