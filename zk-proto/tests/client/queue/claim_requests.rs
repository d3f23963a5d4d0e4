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

/// A claim batch tries several entries at once, and creates a temporary marker node.
#[test]
fn only_a_worker_that_takes_in_order_answers_lost_claims_with_a_batch() {
    let creates_marker = |among: usize| {
        run(async |env| {
            let new = |client| WorkQueue::new(client, "/q").unwrap().among(among);
            let (first, second) = (new(&env.client), new(&env.other_client));
            assert_eq!(first.put_all(&[&b"job"[..]; 40]).await, Ok(()));
            env.server().record_created_nodes();

            // In 15 rounds, even workers that choose between two items collide.
            for _ in 0..15 {
                let (one, two) = zip(first.take(), second.take()).await;
                assert_eq!(zip(one.unwrap().ack(), two.unwrap().ack()).await, (Ok(()), Ok(())));
            }

            env.server().created_nodes().iter().any(|node| node.path.contains("/marker-"))
        })
    };

    assert_eq!([1, 2].map(creates_marker), [true, false]);
}
