//! The requests with which a worker claims an item.

use crate::prelude::*;

#[test]
fn an_uncontested_claim_is_counted_by_the_transaction_that_creates_it() {
    run(async |env| {
        let queue = WorkQueue::new(&env.client, "/q").unwrap().divert_after(3);
        assert_eq!(queue.put(b"job").await, Ok(()));

        let delivery = queue.take().await.unwrap();

        assert_eq!(delivery.count(), Some(1));
        assert_eq!(env.sent_count(OpCode::SetData), 0);
    });
}

#[test]
fn a_claim_is_one_transaction_and_one_read_of_the_item() {
    run(async |env| {
        let queue = WorkQueue::new(&env.client, "/q").unwrap();
        for data in [b"1", b"2"] {
            assert_eq!(queue.put(data).await, Ok(()));
        }
        // The first take also creates the parent of the claims.
        let _first = queue.take().await.unwrap();
        let earlier = env.requests().len();

        let _second = queue.take().await.unwrap();

        let ops = env.requests().into_iter().skip(earlier).map(|request| request.op);
        let from_the_claim_on: Vec<_> = ops.skip_while(|op| *op != OpCode::Multi).collect();
        assert_eq!(from_the_claim_on, [OpCode::Multi, OpCode::GetData]);
    });
}
