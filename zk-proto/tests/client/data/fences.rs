//! `Transaction::fence`.

use std::{
    assert_matches,
    panic::{RefUnwindSafe, UnwindSafe},
};

use crate::{prelude::*, support::holders::HolderKind};

/// Writes `/data` behind a fence, and runs `meanwhile` between the read and the commit. Returns the
/// result, and how often the function has run.
async fn fenced_write(
    client: &Client,
    fence: impl Fn(&mut Transaction) -> Result<(), Error>,
    meanwhile: impl AsyncFn(),
) -> (Result<(), Error>, u32) {
    let runs = std::cell::Cell::new(0);
    let write = async |nodes: &mut Transaction| {
        runs.update(|runs| runs + 1);
        fence(nodes)?;
        nodes.read("/data").await?;
        meanwhile().await;
        nodes.write("/data", "fenced")
    };
    (transact(client, RetryPolicy::default(), write).await, runs.get())
}

#[track_caller]
fn assert_not_held(env: &TestEnv, (result, runs): (Result<(), Error>, u32)) {
    let error = result.unwrap_err();
    assert!(matches!(error.kind(), ErrorKind::NotHeld) && error.is_certainly_not_applied(), "{error}");
    assert_ne!(env.data("/data"), Some("fenced".into()));
    assert_eq!(runs, 1);
}

async fn lock(client: &Client, path: &str) -> LockGuard {
    Lock::new(client, path).unwrap().acquire().await.unwrap()
}

#[test]
fn each_holder_fences_a_write() {
    for kind in HolderKind::all() {
        run(async |env| {
            let holder = kind.acquire(&env.client).await;

            assert_eq!(fenced_write(&env.client, |nodes| holder.fence(nodes), async || {}).await, (Ok(()), 1));
            assert_eq!(env.data("/data").unwrap(), "fenced");
        });
    }
}

#[test]
fn a_lost_holder_is_not_taken_for_a_conflict() {
    for kind in HolderKind::all() {
        run(async |env| {
            let holder = kind.acquire(&env.client).await;
            let node = holder.node();
            let interfere =
                async || _ = env.other_client.multi().create("/data", "").delete(&node, None).await.unwrap();

            assert_not_held(&env, fenced_write(&env.client, |nodes| holder.fence(nodes), interfere).await);
        });
    }
}

#[test]
fn the_server_refuses_a_holder_that_has_not_noticed_its_loss() {
    for kind in HolderKind::all() {
        run(async |env| {
            let holder = kind.acquire(&env.client).await;
            env.set_fault_filter(|_, request| {
                (request.op == OpCode::Multi).then_some(Fault::RefuseEntry(0, ErrorCode::NoNode))
            });

            assert_not_held(&env, fenced_write(&env.client, |nodes| holder.fence(nodes), async || {}).await);
        });
    }
}

#[test]
fn a_fenced_write_is_not_retried_in_the_next_session() {
    for kind in HolderKind::all() {
        run(async |env| {
            let holder = kind.acquire(&env.client).await;
            let expire = async || env.expire(&env.client);

            let (result, _) = fenced_write(&env.client, |nodes| holder.fence(nodes), expire).await;

            assert_not_held(&env, (result, 1));
            assert_not_held(&env, fenced_write(&env.client, |nodes| holder.fence(nodes), async || {}).await);
        });
    }
}

/// A claim is left out. Its name can return, so no resend can prove that the lost copy must fail.
#[test]
fn a_request_that_is_lost_with_its_session_is_not_held_even_without_retries() {
    for kind in [HolderKind::Lock, HolderKind::Writer, HolderKind::Lease, HolderKind::MultiLock] {
        run(async |env| {
            env.client.create("/data", "").await.unwrap();
            let holder = kind.acquire(&env.client).await;
            env.disconnect_at_next(OpCode::Multi, Lost::RequestAndSession);
            let write = async |nodes: &mut Transaction| {
                holder.fence(nodes)?;
                nodes.write("/data", "fenced")
            };

            assert_not_held(&env, (transact(&env.client, RetryPolicy::never(), write).await, 1));
        });
    }
}

#[test]
fn a_lost_request_is_retried_and_a_lost_reply_is_unknown() {
    for (loss, is_known) in [(Lost::Request, true), (Lost::Reply, false)] {
        run(async |env| {
            env.client.create("/data", "").await.unwrap();
            let guard = lock(&env.client, "/a").await;
            env.disconnect_at_next(OpCode::Multi, loss);

            let (result, _) = fenced_write(&env.client, |nodes| nodes.fence(&guard), async || {}).await;

            assert_eq!(
                result.map_err(|error| error.is_certainly_not_applied()),
                if is_known { Ok(()) } else { Err(false) }
            );
            assert_eq!(env.client.get_data("/data").await.unwrap().1.version, 1);
        });
    }
}

#[test]
fn a_later_node_of_the_same_name_does_not_satisfy_a_fence() {
    for kind in HolderKind::all() {
        run(async |env| {
            let holder = kind.acquire(&env.client).await;
            env.delete_holder_node(&holder.node()).await;
            env.other_client.create(&holder.node(), "").parents().await.unwrap();

            assert_not_held(&env, fenced_write(&env.client, |nodes| holder.fence(nodes), async || {}).await);
        });
    }
}

#[test]
fn a_term_fences_until_it_is_given_up() {
    run(async |env| {
        let candidate = LeaderLatch::new(&env.client, "/a").unwrap().campaign();
        let gained = candidate.gained().await.unwrap();
        let term = gained.clone();
        assert_eq!(fenced_write(&env.client, |nodes| nodes.fence(&gained), async || {}).await, (Ok(()), 1));
        assert_eq!(fenced_write(&env.client, |nodes| nodes.fence(&term), async || {}).await, (Ok(()), 1));
        env.client.delete("/data").await.unwrap();

        candidate.relinquish(&term);
        drop(candidate.gained().await.unwrap());
        env.other_client.create(term.path(), "").await.unwrap();

        assert_not_held(&env, fenced_write(&env.client, |nodes| nodes.fence(&term), async || {}).await);
    });
}

#[test]
fn several_fences_add_up() {
    for lost in 0..2 {
        run(async |env| {
            let guards = [lock(&env.client, "/a").await, lock(&env.client, "/b").await];
            let fence = |nodes: &mut Transaction| guards.iter().try_for_each(|guard| nodes.fence(guard));
            let delete = async || env.other_client.delete(guards[lost].path()).await.unwrap();

            assert_not_held(&env, fenced_write(&env.client, fence, delete).await);
        });
    }
}

#[test]
fn a_fenced_transaction_without_writes_is_sent_and_never_rereads() {
    run(async |env| {
        let guard = lock(&env.client, "/a").await;
        let check = || transact(&env.client, RetryPolicy::default(), async |nodes| nodes.fence(&guard));
        let before = env.sent_count(OpCode::Multi);

        check().await.unwrap();
        assert_eq!(env.sent_count(OpCode::Multi), before + 1);

        env.refuse_all(&[OpCode::Multi], ErrorCode::NoAuth);
        assert_eq!(check().await.unwrap_err().code(), Some(ErrorCode::NoAuth));
    });
}

#[test]
fn a_fence_or_a_handle_of_another_client_or_chroot_is_invalid() {
    run(async |env| {
        env.client.create("/app", "").await.unwrap();
        for other in [env.other_client.clone(), env.client.chroot("/app").unwrap()] {
            let guard = lock(&other, "/a").await;
            let (number, value) =
                (AtomicNumber::new(&other, "/n").unwrap(), SharedValue::new(&other, "/v", Count).unwrap());
            let misuse = async |nodes: &mut Transaction| {
                Ok::<_, Error>([
                    nodes.fence(&guard),
                    number.get_in(nodes).await.map(drop),
                    number.set_in(nodes, 1),
                    value.get_in(nodes).await.map(drop),
                    value.set_in(nodes, &1),
                ])
            };

            for result in transact(&env.client, RetryPolicy::default(), misuse).await.unwrap() {
                assert_matches!(result.unwrap_err().kind(), ErrorKind::Invalid(_));
            }
            assert_eq!((env.data("/n"), env.data("/v")), (None, None));
        }
    });
}

#[test]
fn a_term_can_cross_catch_unwind() {
    fn assert_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}
    assert_unwind_safe::<Term>();
}
