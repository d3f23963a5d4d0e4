//! `into_result` of a put.

use crate::prelude::*;

#[test]
fn a_put_into_a_full_queue_fails_through_into_result() {
    run(async |env| {
        let queue = Queue::new(&env.client, "/a").unwrap().limit(1, WhenFull::Refuse);

        assert_eq!(queue.put(b"first").await.unwrap().into_result(), Ok(()));
        assert_eq!(queue.put(b"second").await.unwrap().into_result(), Err(OutcomeError::Full));
    });
}
