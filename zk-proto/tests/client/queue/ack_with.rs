//! The result of `ack_with` after each kind of reply.

use std::cell::Cell;

use crate::prelude::*;

async fn delivery(env: &TestEnv) -> Delivery {
    env.other_client.create("/count", "0").await.unwrap();
    let queue = WorkQueue::new(&env.client, "/jobs").unwrap();
    queue.put(b"job").await.unwrap();
    queue.take().await.unwrap()
}

/// What a call has returned and left behind.
#[derive(Debug)]
struct Finished {
    result: Result<(), Error>,
    runs: u32,
    count: Bytes,
    has_item: bool,
}

impl Finished {
    #[track_caller]
    fn assert_applied(&self, count: &str) {
        assert!(self.count == count && !self.has_item, "{self:?}");
    }

    #[track_caller]
    fn assert_not_held(&self) {
        assert_matches!(self.error().kind(), ErrorKind::NotHeld, "{self:?}");
        assert!(self.count == "0" && self.has_item, "{self:?}");
    }

    #[track_caller]
    fn error(&self) -> &Error {
        self.result.as_ref().unwrap_err()
    }
}

/// Acknowledges the delivery and adds one to `/count`. `meanwhile` runs after each read, and gets
/// the number of the run. Asserts that the claim is gone afterwards.
async fn ack_and_count(
    env: &TestEnv,
    delivery: Delivery,
    meanwhile: impl AsyncFn(u32, &mut Transaction) -> Result<(), Error>,
) -> Finished {
    let (item, claim) = (delivery.item().path().to_owned(), delivery.claim().to_owned());
    let counter = AtomicNumber::new(&env.client, "/count").unwrap().layout(NumberLayout::Decimal);
    let runs = Cell::new(0);
    let count = async |nodes: &mut Transaction| {
        runs.set(runs.get() + 1);
        let count = counter.get_in(nodes).await?;
        counter.set_in(nodes, count + 1)?;
        meanwhile(runs.get(), nodes).await
    };
    let result = delivery.ack_with(count).await;
    env.clear_fault_filter();
    env.heal_network();
    env.wait_for_retries().await;
    assert_eq!(env.czxid(&claim), None, "the claim remains after {result:?}");
    Finished { result, runs: runs.get(), count: env.data("/count").unwrap(), has_item: env.czxid(&item).is_some() }
}

fn after_fault(loss: Lost) -> Finished {
    run(async |env| {
        let delivery = delivery(&env).await;
        env.disconnect_at_next(OpCode::Multi, loss);
        ack_and_count(&env, delivery, async |_, _| Ok(())).await
    })
}

#[test]
fn the_ack_and_the_writes_take_one_multi() {
    run(async |env| {
        let delivery = delivery(&env).await;
        let before = env.sent_count(OpCode::Multi);

        let finished = ack_and_count(&env, delivery, async |_, _| Ok(())).await;

        assert_eq!((&finished.result, finished.runs), (&Ok(()), 1));
        finished.assert_applied("1");
        assert_eq!(env.sent_count(OpCode::Multi), before + 1);
    });
}

#[test]
fn a_conflict_runs_the_function_again() {
    run(async |env| {
        let interfere = async |run, _: &mut Transaction| match run {
            1 => env.other_client.set_data("/count", "10").await.map(drop),
            _ => Ok(()),
        };

        let finished = ack_and_count(&env, delivery(&env).await, interfere).await;

        assert_eq!((&finished.result, finished.runs), (&Ok(()), 2));
        finished.assert_applied("11");
    });
}

#[test]
fn a_failed_function_neither_writes_nor_acknowledges() {
    run(async |env| {
        let finished = ack_and_count(&env, delivery(&env).await, async |_, _| Err(ErrorKind::Overflow.into())).await;

        assert_matches!(finished.error().kind(), ErrorKind::Overflow, "{finished:?}");
        assert!(finished.count == "0" && finished.has_item && finished.runs == 1, "{finished:?}");
    });
}

#[test]
fn a_refused_write_fails_the_ack() {
    run(async |env| {
        let delivery = delivery(&env).await;
        env.other_client.set_acl("/count", &Acl::read_only()).await.unwrap();

        let finished = ack_and_count(&env, delivery, async |_, _| Ok(())).await;

        assert_eq!(finished.error().code(), Some(ErrorCode::NoAuth));
        assert!(finished.has_item && finished.runs == 1, "{finished:?}");
    });
}

#[test]
fn a_lost_claim_is_not_taken_for_a_conflict() {
    run(async |env| {
        let delivery = delivery(&env).await;
        let claim = delivery.claim().to_owned();
        let interfere = async |_, _: &mut Transaction| {
            env.other_client.multi().set_data("/count", "0", None).delete(&claim, None).await.map(drop)
        };

        let finished = ack_and_count(&env, delivery, interfere).await;

        finished.assert_not_held();
        assert_eq!(finished.runs, 1);
    });
}

#[test]
fn a_lost_second_fence_leaves_the_item() {
    run(async |env| {
        let shard = Lock::new(&env.client, "/shard").unwrap().acquire().await.unwrap();
        let lose_shard = async |_, nodes: &mut Transaction| {
            nodes.fence(&shard)?;
            env.other_client.delete(shard.path()).await
        };

        ack_and_count(&env, delivery(&env).await, lose_shard).await.assert_not_held();
    });
}

#[test]
fn a_lost_request_runs_the_function_again() {
    let finished = after_fault(Lost::Request);

    assert_eq!((&finished.result, finished.runs), (&Ok(()), 2));
    finished.assert_applied("1");
}

#[test]
fn a_lost_reply_in_a_live_session_is_a_success() {
    for loss in [Lost::Reply, Lost::ReplyThenServerLags] {
        let finished = after_fault(loss);

        assert_eq!((&finished.result, finished.runs), (&Ok(()), 1));
        finished.assert_applied("1");
    }
}

#[test]
fn a_request_that_is_lost_with_its_session_is_not_held() {
    let finished = after_fault(Lost::RequestAndSession);

    finished.assert_not_held();
    assert_eq!(finished.runs, 1);
}

#[test]
fn a_reply_that_is_lost_with_its_session_leaves_the_result_unknown() {
    let finished = after_fault(Lost::ReplyAndSession);

    assert!(!finished.error().is_certainly_not_applied(), "{finished:?}");
    finished.assert_applied("1");
}

#[test]
fn an_unreadable_claim_after_a_lost_reply_is_never_a_success() {
    for (loss, is_applied) in [(Lost::Request, false), (Lost::Reply, true)] {
        let finished = run(async |env| {
            let delivery = delivery(&env).await;
            let mut has_lost_multi = false;
            env.set_fault_filter(move |_, request| match request.op {
                OpCode::Multi if !has_lost_multi => {
                    has_lost_multi = true;
                    Some(Fault::Disconnect(loss))
                }
                OpCode::Exists | OpCode::GetData if has_lost_multi => Some(Fault::Refuse(ErrorCode::NoAuth)),
                _ => None,
            });
            ack_and_count(&env, delivery, async |_, _| Ok(())).await
        });

        assert!(!finished.error().is_certainly_not_applied(), "{finished:?}");
        assert_eq!((finished.count == "1", finished.has_item), (is_applied, !is_applied));
    }
}

#[test]
fn the_call_returns_in_an_outage() {
    for begins_before_send in [true, false] {
        let finished = run_with_short_session(async |env| {
            let delivery = delivery(&env).await;
            if begins_before_send {
                env.cut_network();
            }
            let cut_off = async |_, _: &mut Transaction| {
                env.cut_network();
                Ok(())
            };
            ack_and_count(&env, delivery, cut_off).await
        });

        assert!(finished.result.is_err() && finished.count == "0" && finished.has_item, "{finished:?}");
        assert!(!begins_before_send || finished.error().is_certainly_not_applied(), "{finished:?}");
    }
}

#[test]
fn the_function_may_read_the_item_and_the_claim() {
    run(async |env| {
        let delivery = delivery(&env).await;
        let (item, claim) = (delivery.item().path().to_owned(), delivery.claim().to_owned());
        let read_both = async |_, nodes: &mut Transaction| {
            assert!(nodes.read(&item).await?.is_some() && nodes.read(&claim).await?.is_some());
            Ok(())
        };

        let finished = ack_and_count(&env, delivery, read_both).await;

        assert_eq!((&finished.result, finished.runs), (&Ok(()), 1));
        finished.assert_applied("1");
    });
}

#[test]
fn a_function_that_changes_the_item_or_the_claim_is_refused() {
    for is_claim in [false, true] {
        run(async |env| {
            let delivery = delivery(&env).await;
            let path = if is_claim { delivery.claim() } else { delivery.item().path() }.to_owned();

            let finished = ack_and_count(&env, delivery, async |_, nodes| nodes.delete(&path)).await;

            assert_matches!(finished.error().kind(), ErrorKind::Invalid(_), "{finished:?}");
            assert!(finished.count == "0" && finished.has_item, "{finished:?}");
        });
    }
}
