//! The requests with which a worker claims an item.

use crate::prelude::*;

#[test]
fn an_uncontested_claim_is_counted_by_the_transaction_that_creates_it() {
    run(async |env| {
        let queue = WorkQueue::new(&env.client, "/q").unwrap().divert_after(3);
        assert_eq!(queue.put(b"job").await, Ok(Put::Done));

        let delivery = queue.take().await.unwrap();

        assert_eq!(delivery.count(), Some(1));
        assert_eq!(env.sent_count(OpCode::SetData), 0);
    });
}
