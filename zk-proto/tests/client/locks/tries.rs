//! `acquire_now` and similar calls (*tries*), which take a lock or a lease only if it is free.
//!
//! Dropping a guard deletes its node in the background. A try must not fail just because its own
//! client's deletion is still pending, so it waits up to a second for that. Replies take no virtual
//! time, so a duration of zero means that the try has waited for no timer.
//!
//! The tests also cover tries that compete with each other, and which callers a release wakes.

use crate::prelude::*;

fn assert_repeated_tries_succeed<T>(acquire_now: impl AsyncFn(&Client) -> Option<T>) {
    run_with_short_session(async |env| {
        for attempt in 0..5 {
            // The guard is dropped right away, so the next try starts with that deletion pending.
            let took = timed(&env, async { assert!(acquire_now(&env.client).await.is_some(), "{attempt}") }).await;
            assert_eq!(took, Duration::ZERO);
        }
    });
}

#[test]
fn a_try_succeeds_right_after_its_client_dropped_the_guard() {
    let lock = |client: &Client| Lock::new(client, "/l").unwrap();
    assert_repeated_tries_succeed(async |client| lock(client).acquire_now().or_none().await.unwrap());
    assert_repeated_tries_succeed(async |client| {
        lock(&client.chroot("/app").unwrap()).acquire_now().or_none().await.unwrap()
    });
    assert_repeated_tries_succeed(async |client| {
        lock(client).node_prefix("n_").unwrap().acquire_now().or_none().await.unwrap()
    });
    assert_repeated_tries_succeed(async |client| {
        RwLock::new(client, "/l").unwrap().write_now().or_none().await.unwrap()
    });
    assert_repeated_tries_succeed(async |client| {
        MultiLock::new(client, ["/l", "/m"]).unwrap().acquire_now().or_none().await.unwrap()
    });
    assert_repeated_tries_succeed(async |client| {
        Semaphore::new(client, "/s", 2).unwrap().acquire_many_now(2).or_none().await.unwrap()
    });
    for layout in [SemaphoreLayout::Curator, SemaphoreLayout::Kazoo] {
        assert_repeated_tries_succeed(async |client| {
            Semaphore::new(client, "/s", 1).unwrap().layout(layout).acquire_now().or_none().await.unwrap()
        });
    }
}

#[test]
fn a_try_gives_up_after_a_second_if_a_deletion_is_delayed() {
    run_with_short_session(async |env| {
        // With `node_prefix`, names are not unique, so a later holder's node may get the same path.
        let lock = Lock::new(&env.client, "/l").unwrap().node_prefix("n_").unwrap();
        let held = lock.acquire().await.unwrap();
        // A stalled server holds back the guard's transaction, and may still apply it. The
        // transaction checks that the lock node exists, so it would wrongly succeed if a later
        // holder reused the path. To prevent that, the client delays deleting its node for far
        // longer than 1 s.
        env.disconnect_at_next(OpCode::Multi, Lost::RequestHeldByStall);
        assert_eq!(held.transaction().set_data("/", b"", None).await, Err(ErrorKind::Lost.into()));
        env.client.connected().await.unwrap();
        drop(held);

        let took = timed(&env, async { assert!(lock.acquire_now().or_none().await.unwrap().is_none()) }).await;

        assert_eq!(took, SECOND);
    });
}

#[test]
fn a_try_does_not_wait_for_a_deletion_that_the_server_refuses() {
    run_with_short_session(async |env| {
        let lock = Lock::new(&env.client, "/l").unwrap();
        let held = lock.acquire().await.unwrap();
        env.refuse_all(&[OpCode::Delete, OpCode::Multi], ErrorCode::NoAuth);
        drop(held);

        let took = timed(&env, async { assert!(lock.acquire_now().or_none().await.unwrap().is_none()) }).await;

        // `NoAuth` is not transient, so waiting would not help.
        assert_eq!(took, Duration::ZERO);
    });
}

#[test]
fn simultaneous_tries_get_all_free_leases_and_no_more() {
    for (max, expected) in [(100, 20), (20, 20), (5, 5), (1, 1)] {
        run_with_short_session(async |env| {
            let start = |client| {
                let semaphore = Semaphore::new(client, "/s", max).unwrap();
                env.spawn(async move { semaphore.acquire_now().or_none().await.unwrap() })
            };
            let tries: Vec<_> = [&env.client, &env.other_client].repeat(10).into_iter().map(start).collect();

            let mut leases = Vec::new();
            for attempt in tries {
                leases.extend(attempt.await);
            }

            assert_eq!(leases.len(), expected, "of {max}");
            assert_eq!(env.ephemerals().len(), expected, "of {max}");
        });
    }
}

/// A try creates its lease nodes, and then lists all leases to check the maximum. It must ignore a
/// rival's later node, because that rival sees the earlier nodes and gives up. Otherwise both would
/// fail.
#[test]
fn a_try_for_several_leases_ignores_the_later_node_of_another_try() {
    run_with_short_session(async |env| {
        ensure_path(&env.other_client, "/s/leases", None).await.unwrap();
        // Throttle the second `getChildren2`, which the try sends after it has created its leases.
        // The try then backs off, which gives the test time to add the rival's node.
        let mut lists = 0;
        env.set_fault_filter(move |_, request| {
            let is_list = request.op == OpCode::GetChildren2 && request.path.as_deref() == Some("/s/leases");
            lists += u32::from(is_list);
            (is_list && lists == 2).then_some(Fault::Refuse(ErrorCode::ThrottledOp))
        });
        let semaphore = Semaphore::new(&env.client, "/s", 2).unwrap();
        let trying = env.spawn(async move { semaphore.acquire_many_now(2).or_none().await.unwrap() });
        env.sleep_ms(1).await;
        assert!(env.children("/s/leases").len() == 2 && !trying.is_finished());

        env.other_client.create("/s/leases/other-lease-", b"").ephemeral().sequential().await.unwrap();

        assert_eq!(trying.await.map(|leases| leases.len()), Some(2));
    });
}

#[test]
fn a_try_does_not_overtake_a_call_that_waits_for_leases() {
    run_with_short_session(async |env| {
        let semaphore = |client| Semaphore::new(client, "/s", 2).unwrap();
        let held = semaphore(&env.other_client).acquire().await.unwrap();
        let waiter = semaphore(&env.other_client);
        let waiting = env.spawn(async move { waiter.acquire_many(2).await.unwrap() });
        env.sleep_ms(1).await;

        // Only one of the two leases is held, but the waiter has asked for the other one first.
        assert!(semaphore(&env.client).acquire_now().or_none().await.unwrap().is_none());

        drop(held);
        assert_eq!(waiting.await.len(), 2);
    });
}

#[test]
fn a_release_wakes_no_acquire_of_another_lock() {
    run(async |env| {
        let _theirs = Lock::new(&env.other_client, "/busy").unwrap().acquire().await.unwrap();
        // Count the polls of a task that waits for `/busy`. Each wake-up causes one.
        let polls = Rc::new(std::cell::Cell::new(0));
        let counted = polls.clone();
        let busy = Lock::new(&env.client, "/busy").unwrap();
        let mut acquire = Box::pin(async move { busy.acquire().await });
        let _waiter = env.spawn(std::future::poll_fn(move |cx| {
            counted.set(counted.get() + 1);
            acquire.as_mut().poll(cx)
        }));
        env.sleep_ms(1).await;
        let before = polls.get();

        let held = Lock::new(&env.client, "/free").unwrap().acquire().await.unwrap();
        env.sleep_ms(1).await;
        held.release().await.unwrap();
        env.sleep_ms(1).await;

        assert_eq!(polls.get(), before);
    });
}

/// Asserts that of 20 simultaneous tries on `/l`, `winners` succeed and no other creates a node.
#[track_caller]
fn assert_only_winners_create<T>(winners: usize, acquire_now: impl AsyncFn(&Client) -> Option<T>) {
    let count_writes = |tries| {
        run_with_short_session(async |env| {
            // Create all parents in advance, so that the first winner needs no extra writes.
            env.other_client.multi().create("/l", b"").create("/l/leases", b"").create("/l/locks", b"").await.unwrap();
            let guards = futures_util::future::join_all((0..tries).map(|_| acquire_now(&env.client))).await;
            assert_eq!(guards.iter().flatten().count(), winners.min(tries));
            env.requests().iter().filter(|request| request.op.is_write()).count()
        })
    };
    // Each winner writes as much as a lone try, which leaves no writes for the losers.
    assert_eq!(count_writes(20), winners * count_writes(1));
}

#[test]
fn simultaneous_tries_of_one_client_create_no_node_that_cannot_win() {
    let rw_lock = |client: &Client| RwLock::new(client, "/l").unwrap();
    let semaphore = |client: &Client| Semaphore::new(client, "/l", 3).unwrap();
    assert_only_winners_create(1, async |client| {
        Lock::new(client, "/l").unwrap().acquire_now().or_none().await.unwrap()
    });
    assert_only_winners_create(1, async |client| rw_lock(client).write_now().or_none().await.unwrap());
    assert_only_winners_create(20, async |client| rw_lock(client).read_now().or_none().await.unwrap());
    assert_only_winners_create(3, async |client| semaphore(client).acquire_now().or_none().await.unwrap());
    assert_only_winners_create(1, async |client| semaphore(client).acquire_many_now(2).or_none().await.unwrap());
}

#[test]
fn a_try_that_is_cancelled_while_it_creates_its_node_does_not_block_the_next() {
    run_with_short_session(async |env| {
        let lock = Lock::new(&env.client, "/l").unwrap();
        let mut cancelled = Box::pin(lock.acquire_now().or_none());
        // Poll only until the server has the node, so that the try never sees the create's reply.
        while env.ephemerals().is_empty() {
            assert!(poll_once(&mut cancelled).await.is_none());
            env.sleep_ms(1).await;
        }

        drop(cancelled);

        assert!(lock.acquire_now().or_none().await.unwrap().is_some());
    });
}

#[test]
fn a_try_to_read_waits_for_the_removal_of_a_writer_but_not_of_a_reader() {
    run_with_short_session(async |env| {
        let lock = RwLock::new(&env.client, "/l").unwrap();
        drop(lock.write().await.unwrap());
        let reader = lock.read_now().await.unwrap();
        // Keep the reader's deletion pending. Readers share the lock, so its node blocks no reader.
        env.refuse_all(&[OpCode::Delete], ErrorCode::ThrottledOp);
        drop(reader);

        let took = timed(&env, async { assert!(lock.read_now().or_none().await.unwrap().is_some()) }).await;

        assert_eq!(took, Duration::ZERO);
    });
}
