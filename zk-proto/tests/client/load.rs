//! A client that submits requests faster than its server answers them: how it limits them, what
//! it resends after a disconnect, how it sizes bulk writes, and how it closes with a backlog.

use crate::prelude::*;

async fn create_tree(env: &TestEnv, nodes: usize) {
    let children = (0..nodes).map(|number| Op::create(format!("/t/{number}"), b""));
    env.other_client.multi().create("/t", b"").ops(children).await.unwrap();
}

// The window
//
// A lock stays valid only while the holder's heartbeats get replies, and a server answers in order.
// So the window limits the requests in flight, and the rest wait in the send queue.
//
// The window is the sum of two parts:
//
// * A minimum, by default 32 reads or 512 writes.
// * The requests that the server has answered in the last sixteenth of the session timeout. With a
//   timeout of 10 s, that is 0.625 s: 62 requests at 100 replies a second.
//
// The client computes this sum both by *weight*, where a read equals 16 writes, and by *count*,
// where all requests are equal. It sends a request only if both limits have room.

#[test]
fn a_busy_holder_keeps_its_lock_only_with_the_window() {
    // The reads take 15 s, longer than the session timeout. Sent all at once, they delay the
    // replies that confirm the lock, so the holder presumes it lost.
    const UNLIMITED_WINDOW: usize = usize::MAX;
    for (min_window, status) in [(32, LockStatus::Held), (UNLIMITED_WINDOW, LockStatus::Lost(Loss::Presumed))] {
        let mut limits = zk_proto::Limits::default();
        limits.min_in_flight_requests = min_window;
        run_with(
            |builder| builder.session_timeout(10 * SECOND).limits(limits),
            async |env| {
                let held = Lock::new(&env.client, "/l").unwrap().acquire().await.unwrap();
                env.limit_replies_per_second(100);

                for read in Vec::from_iter((0..1_500).map(|_| env.client.get_data("/").send())) {
                    read.await.unwrap();
                }

                assert_eq!(held.status(), status);
            },
        );
    }
}

/// At 200 replies a second, the reads widen the window by 200 × 0.625 = 125. The limit by weight
/// then admits (32 + 125) × 16 = 2,512 writes. If all 2,400 were sent, a heartbeat would wait
/// behind them for 12 s, and the lock would be lost.
///
/// The limit by count prevents that. It admits only 512 + 125 requests, which take about 3 s.
#[test]
fn a_lock_survives_a_read_burst_followed_by_a_write_burst() {
    run_with_short_session(async |env| {
        let held = Lock::new(&env.client, "/l").unwrap().acquire().await.unwrap();
        env.limit_replies_per_second(200);

        for read in Vec::from_iter((0..600).map(|_| env.client.get_data("/").send())) {
            read.await.unwrap();
        }
        for write in Vec::from_iter((0..2_400).map(|_| env.client.set_data("/", b"").send())) {
            write.await.unwrap();
        }

        assert_eq!(held.status(), LockStatus::Held);
    });
}

/// The requests that keep a lock valid must bypass the send queue. Otherwise the holder's own
/// backlog would make it lose the lock.
#[test]
fn a_holders_sync_and_check_overtake_a_full_send_queue() {
    let mut limits = zk_proto::Limits::default();
    limits.backlog_requests = 2_000;
    run_with(
        |builder| builder.session_timeout(10 * SECOND).limits(limits),
        async |env| {
            let held = Lock::new(&env.client, "/l").unwrap().acquire().await.unwrap();
            env.limit_replies_per_second(100);
            let read = |client: Client| env.spawn(async move { client.get_data("/").await });
            // Twice as many reads as the send queue holds. The excess calls are queued anyway.
            let _reads = Vec::from_iter((0..4_000).map(|_| read(env.client.clone())));

            // After a reconnect, the holder checks its node. 1.5 s suffice for the reconnect and
            // one window of reads, but not for the whole backlog of 40 s.
            env.while_disconnected(async { assert_ne!(held.status(), LockStatus::Held) }).await;
            env.sleep_ms(1_500).await;
            assert_eq!(held.status(), LockStatus::Held);

            // A holder sends a `sync` every eighth of the session timeout (1.25 s), to prove that
            // its server still reaches the leader. `faults()` lists the requests that the filter
            // has hit, so it shows when the next `sync` arrives. The kind of fault does not matter.
            env.set_fault_filter(|_, request| (request.op == OpCode::Sync).then_some(Fault::StopAnswering));
            env.sleep_ms(1_300).await;
            assert_eq!(env.faults().len(), 1, "the sync has reached the server");
            // Calls still exceed the limit, so the send queue was full when the `sync` overtook it.
            assert!(env.client.metrics().waiting > 0);
        },
    );
}

/// A server may have to buffer the replies to all reads in flight. So only the latest 8 MiB of
/// requests and replies widen the window.
#[test]
fn large_reads_in_flight_are_limited_to_about_8_mib_of_replies() {
    run(async |env| {
        env.other_client.create("/n", vec![0; 100_000]).await.unwrap();
        env.limit_replies_per_second(1_000);

        let mut peak = 0;
        for read in Vec::from_iter((0..500).map(|_| env.client.get_data("/n").send())) {
            read.await.unwrap();
            peak = peak.max(env.client.metrics().in_flight);
        }

        // The window consists of:
        // * The recent replies. 8 MiB hold about 84, and the client forgets the oldest quarter in
        //   one step, so it counts 63 to 84.
        // * The minimum, which shrinks for large replies: 32 × 16 KiB / 100 kB, or about 5.
        // That makes 68 to 89, and the bounds leave some slack.
        assert!((64..=96).contains(&peak), "{peak} in flight");
    });
}

#[test]
fn loading_caches_and_a_walk_delay_a_call_by_about_one_window() {
    run_with_short_session(async |env| {
        create_tree(&env, 500).await;
        env.limit_replies_per_second(100);
        let caches = [(); 5].map(|()| TreeCache::new(&env.client, "/t").unwrap());
        let mut walk = TreeWalk::new(&env.client, "/t").unwrap();
        let walk = env.spawn(async move { while walk.next().await.transpose().unwrap().is_some() {} });

        for _ in 0..10 {
            let took = timed(&env, env.client.exists("/")).await;
            // The caches and the walk have at least 30 s of reads to do, but the call should wait
            // only behind one window of them. That is 32 + 62 reads, which take about 1 s.
            assert!(took <= SECOND * 3 / 2, "{took:?}");
        }

        walk.await;
        for cache in caches {
            assert_eq!(cache.synced().await.unwrap().len(), 501);
        }
    });
}

#[test]
fn a_walk_times_out_only_when_replies_stop() {
    run_with_short_session(async |env| {
        create_tree(&env, 500).await;
        env.limit_replies_per_second(10);
        let mut walk = TreeWalk::new(&env.client, "/t").unwrap().request_timeout(SECOND);
        // At this rate, a read can wait behind the others for longer than the timeout of 1 s. That
        // must not fail the walk while replies keep arriving. 200 is an arbitrary point mid-walk.
        for _ in 0..200 {
            walk.next().await.unwrap().unwrap().node.unwrap();
        }

        env.cut_network();

        // No more replies arrive, so the walk must yield an error after exactly one timeout.
        let took = timed(&env, async { while walk.next().await.unwrap().is_ok() {} }).await;
        assert_eq!(took, SECOND);
    });
}

#[test]
fn a_lock_survives_a_write_burst_if_the_minimum_window_suits_the_server() {
    // The burst takes 100 s, but a heartbeat waits only behind about `16 * min_window` writes. That
    // is within the session timeout in both cases: 512 / 80 = 6.4 s, and 64 / 20 = 3.2 s.
    for (rate, min_window) in [(80, 32), (20, 4)] {
        let mut limits = zk_proto::Limits::default();
        limits.min_in_flight_requests = min_window;
        run_with(
            |builder| builder.session_timeout(10 * SECOND).limits(limits),
            async |env| {
                let held = Lock::new(&env.client, "/l").unwrap().acquire().await.unwrap();
                env.limit_replies_per_second(rate);

                for write in Vec::from_iter((0..rate * 100).map(|_| env.client.set_data("/", b"").send())) {
                    write.await.unwrap();
                }

                assert_eq!(held.status(), LockStatus::Held, "at {rate} a second");
            },
        );
    }
}

/// The client submits 300 writes a second, each with a timeout of 2 s. The server handles only 250.
#[test]
fn low_limits_shed_the_load_that_a_server_cannot_take() {
    let mut low = zk_proto::Limits::default();
    low.in_flight_requests = 200;
    low.backlog_requests = 100;
    // Counts the successes among the last 1,500 writes (5 s). With the default limits, the backlog
    // grows by 50 writes a second, until every write waits longer than its timeout. With low
    // limits, the excess writes fail without being sent, and the others succeed: about 5 × 250.
    for (limits, successes) in [(zk_proto::Limits::default(), 0..1), (low, 1_200..1_300)] {
        run_with(
            |builder| builder.session_timeout(10 * SECOND).limits(limits).request_timeout(2 * SECOND),
            async |env| {
                env.limit_replies_per_second(250);
                let mut writes = Vec::new();
                // Three writes every 10 ms for 20 s: 6,000 in total.
                for _ in 0..2_000 {
                    writes.extend((0..3).map(|_| env.client.set_data("/", b"").send()));
                    env.sleep_ms(10).await;
                }

                let mut succeeded = 0;
                for write in writes.split_off(writes.len() - 1_500) {
                    succeeded += usize::from(write.await.is_ok());
                }
                assert!(successes.contains(&succeeded), "{succeeded} writes of the last 5 s");
            },
        );
    }
}

// Requests that lose their connection

/// A huge reply may itself cause a disconnect, and resending its request would cause another. So
/// the client first checks the sizes of a lost `multi_read`'s nodes, and fails the call if the
/// reply would be huge.
#[test]
fn a_lost_multi_read_is_resent_unless_it_is_huge_or_detached() {
    run(async |env| {
        env.other_client.create("/huge", vec![0; 1_000_000]).await.unwrap();
        let lose_next_reads = |count| {
            let mut faults = std::iter::repeat_n(Fault::Disconnect(Lost::Request), count);
            env.set_fault_filter(move |_, request| if request.op == OpCode::MultiRead { faults.next() } else { None });
        };
        let read = |path| (0..80).fold(env.client.multi_read(), |call, _| call.get_data(path));

        // A read fails at its sixth lost connection, or at the first if its reply is huge (80 MB).
        lose_next_reads(5);
        assert_eq!(read("/").await.unwrap().len(), 80);
        lose_next_reads(100);
        assert_eq!(read("/").await.unwrap_err(), Error::LostRepeatedly { connections: 6 });
        assert_eq!(read("/huge").await.unwrap_err(), Error::LostRepeatedly { connections: 1 });
        // No caller waits for a detached read, so it is not worth resending.
        read("/").send().detach();

        // Requests are handled in order, so this waits until the detached read has been lost.
        env.client.exists("/").await.unwrap();
        // The connections lost by each of the four reads above.
        assert_eq!(env.faults().len(), 5 + 6 + 1 + 1);
    });
}

#[test]
fn a_lost_multi_read_is_judged_by_the_sizes_of_all_its_nodes() {
    // The client does not resend a read whose reply would exceed 32 MiB, as 34 nodes of 1 MB do.
    for (large_nodes, expected) in [(30, Ok(500)), (34, Err(Error::LostRepeatedly { connections: 1 }))] {
        run(async |env| {
            env.other_client.create("/huge", vec![0; 1_000_000]).await.unwrap();
            // Spread the up to 34 large nodes evenly over the 500 reads of the request.
            const STRIDE: i32 = 500 / 34;
            let is_large = |index: i32| index % STRIDE == 0 && index / STRIDE < large_nodes;
            let paths = (0..500).map(|index| if is_large(index) { "/huge" } else { "/" });
            // The result must not depend on chance, as it would if the client measured only a
            // sample of the nodes. So it must be the same for several reads.
            for _ in 0..5 {
                env.disconnect_at_next(OpCode::MultiRead, Lost::Request);

                let read = paths.clone().fold(env.client.multi_read(), |call, path| call.get_data(path));

                assert_eq!(read.await.map(|results| results.len()), expected);
            }
        });
    }
}

#[test]
fn a_lost_write_fails_later_writes_but_not_reads() {
    run(async |env| {
        create_tree(&env, 0).await;
        env.set_fault_filter(|position, _| (position == 50).then_some(Fault::Disconnect(Lost::Request)));

        let writes = Vec::from_iter((0..2_000).map(|number| env.client.create(&format!("/t/{number}"), b"").send()));
        let (children, _) = env.client.get_children("/t").await.unwrap();

        assert_eq!(children.len(), 50);
        // Even unsent writes fail with `Lost`, so that none is applied without the one before it.
        for (number, write) in writes.into_iter().enumerate() {
            assert_eq!(write.await.err(), (number >= 50).then_some(Error::Lost));
        }
    });
}

// Bulk writes
//
// Servers keep a fixed number of recent transactions in memory, so a run of large ones takes much
// of their heap. To lower the average size, `BulkWrites` follows large transactions with *padding*:
// tiny transactions of a single `check`.

/// A `check` needs read permission, and a refused one would appear as a failure in the server's
/// audit log. So the padding must check a node that every user may read.
#[test]
fn bulk_writes_cause_no_failed_transaction_for_a_user_who_may_only_create() {
    run(async |env| {
        // Leaves only `CREATE` on the root, so padding that checked `/` would be refused.
        env.other_client.set_acl("/", &["world:anyone:c".parse().unwrap()]).await.unwrap();

        let mut writes =
            BulkWrites::new(&env.client, (0..500).map(|number| Op::create(format!("/{number}"), &[0; 1_024])));
        while let Some(written) = writes.next().await {
            written.result.unwrap();
        }

        // `BulkWrites` does not wait for its padding. The `sync` is answered after it.
        env.client.sync("/").await.unwrap();
        // The caller never sees the result of padding, so send the same `check` to learn it.
        let padding = env.requests().into_iter().find(|request| request.entries == [OpCode::Check]).unwrap();
        env.client.multi().check(&padding.path.unwrap(), None).await.unwrap();
    });
}

/// 64 KiB is the average that the padding aims for.
#[test]
fn bulk_writes_average_64_kib_a_transaction() {
    run(async |env| {
        env.client.create("/n", b"").await.unwrap();
        let before = env.zxid().0;

        let mut writes = BulkWrites::new(&env.client, (0..2_000).map(|_| Op::set_data("/n", &[0; 1_024], None)));
        while let Some(written) = writes.next().await {
            written.result.unwrap();
        }

        // Wait for the last padding.
        env.client.sync("/").await.unwrap();
        // Each write has 1 KiB, and each transaction takes one zxid.
        let average = 2_000 / (env.zxid().0 - before);
        // The lower bound is loose. It only rules out far more padding than necessary.
        assert!((48..=64).contains(&average), "{average} KiB");
    });
}

// Closing with a backlog

fn with_close_timeout(builder: Builder, timeout: Option<Duration>) -> Builder {
    let builder = builder.session_timeout(10 * SECOND);
    match timeout {
        Some(timeout) => builder.close_timeout(timeout),
        None => builder,
    }
}

#[test]
fn close_flushes_writes_until_its_timeout_and_counts_the_rest() {
    #[derive(Debug)]
    struct Case {
        writes: usize,
        close_timeout: Option<Duration>,
        close_secs: u64,
        is_complete: bool,
    }
    // At 100 a second, 500 writes take 5 s and 2,000 take 20 s. While writes remain, the default
    // close timeout (`None`) is extended up to the session timeout of 10 s. An explicit one is not.
    let cases = [
        Case { writes: 500, close_timeout: None, close_secs: 5, is_complete: true },
        Case { writes: 2_000, close_timeout: None, close_secs: 10, is_complete: false },
        Case { writes: 500, close_timeout: Some(2 * SECOND), close_secs: 2, is_complete: false },
    ];
    for case in cases {
        println!("{case:?}");
        let Case { writes, close_timeout, close_secs, is_complete } = case;
        let configure = |builder| with_close_timeout(builder, close_timeout);
        run_with(configure, async |env| {
            env.limit_replies_per_second(100);
            let writes = Vec::from_iter((0..writes).map(|_| env.client.set_data("/", b"").send()));

            assert_eq!(timed(&env, env.client.close()).await.as_secs(), close_secs);

            let mut failed = 0;
            for write in writes {
                failed += u64::from(write.await.is_err());
            }
            assert_eq!(env.client.metrics().abandoned_writes, failed);
            assert_eq!(failed == 0, is_complete);
        });
    }
}

#[test]
fn close_ends_the_session_despite_a_read_backlog_and_removes_no_watches() {
    run_with_short_session(async |env| {
        env.client.create("/alive", b"").ephemeral().await.unwrap();
        let watched = env.client.exists("/alive").watch().await.unwrap();
        env.limit_replies_per_second(100);
        // This queues a `removeWatches`. It stays unsent, because nothing is awaited until `close`.
        drop(watched);
        let _reads = Vec::from_iter((0..5_000).map(|_| env.client.get_data("/").send()));

        // The reads would take 50 s. After the close timeout of 2 s, the client fails the queued
        // ones, and waits only for those in flight.
        assert!(timed(&env, env.client.close()).await < 4 * SECOND);

        assert_eq!(env.ephemerals().len(), 0);
        // The server drops watches with the session, so `close` cancels the queued removal.
        assert_eq!(env.sent_count(OpCode::RemoveWatches), 0);
    });
}

#[test]
fn close_fails_queued_reads_early_only_if_they_delay_a_write() {
    #[derive(Clone, Copy, Debug)]
    struct Case {
        reads_before_write: usize,
        reads_after_write: usize,
        are_all_answered: bool,
    }
    // The close timeout is 2 s, whether set or by default, which is enough for 2,000 replies.
    // Halfway through, the client fails any reads that are still queued ahead of a write, so that
    // the write can finish. 900 reads are answered before that point, but 5,000 are not.
    let cases = [
        Case { reads_before_write: 0, reads_after_write: 1_900, are_all_answered: true },
        Case { reads_before_write: 900, reads_after_write: 900, are_all_answered: true },
        Case { reads_before_write: 5_000, reads_after_write: 0, are_all_answered: false },
    ];
    for close_timeout in [None, Some(2 * SECOND)] {
        for case in cases {
            println!("{case:?}");
            let Case { reads_before_write, reads_after_write, are_all_answered } = case;
            let configure = |builder| with_close_timeout(builder, close_timeout);
            run_with(configure, async |env| {
                env.limit_replies_per_second(1_000);
                let read = |_| env.client.get_data("/").send();
                let mut reads = Vec::from_iter((0..reads_before_write).map(read));
                let write = env.client.create("/alive", b"").ephemeral().send();
                reads.extend((0..reads_after_write).map(read));

                assert!(timed(&env, env.client.close()).await < 2 * SECOND);

                write.await.unwrap();
                assert!(env.ephemerals().is_empty());
                // Replies come in order, so the last read stands for all of them.
                assert_eq!(reads.pop().unwrap().await.is_ok(), are_all_answered);
            });
        }
    }
}
