//! A client that submits requests faster than its server answers them: how it limits them, what it
//! resends after a disconnect, and how it closes with a backlog.

use crate::{prelude::*, support::load::create_tree};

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
fn a_lost_multi_read_is_resent_unless_it_is_huge_or_dropped() {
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
        assert_eq!(read("/").await.unwrap_err(), ErrorKind::LostRepeatedly { connections: 6 }.into());
        assert_eq!(read("/huge").await.unwrap_err(), ErrorKind::LostRepeatedly { connections: 1 }.into());
        // No caller waits for a dropped read, so it is not worth resending.
        let mut dropped = read("/").send();
        let sent_before = env.requests().len();
        while env.requests().len() == sent_before {
            assert!(poll_once(&mut dropped).await.is_none());
            env.sleep_ms(1).await;
        }
        drop(dropped);

        // Requests are handled in order, so this waits until the dropped read has been lost.
        env.client.exists("/").await.unwrap();
        // The connections lost by each of the four reads above.
        assert_eq!(env.faults().len(), 5 + 6 + 1 + 1);
    });
}

#[test]
fn a_lost_multi_read_is_judged_by_the_sizes_of_all_its_nodes() {
    // The client does not resend a read whose reply would exceed 32 MiB, as 34 nodes of 1 MB do.
    for (large_nodes, expected) in [(30, Ok(500)), (34, Err(ErrorKind::LostRepeatedly { connections: 1 }.into()))] {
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
            assert_eq!(write.await.err(), (number >= 50).then_some(ErrorKind::Lost.into()));
        }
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

            let began = env.now();
            let closed = env.client.close().await;

            assert_eq!(env.now().saturating_since(began).as_secs(), close_secs);
            let mut failed = 0;
            for write in writes {
                failed += u64::from(write.await.is_err());
            }
            assert_eq!(env.client.metrics().abandoned_writes, failed);
            assert_eq!(failed == 0, is_complete);
            let incomplete = ErrorKind::CloseIncomplete { abandoned_writes: failed, is_confirmed: false };
            assert_eq!(closed.err(), (!is_complete).then(|| incomplete.into()));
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
        assert!(timed(&env, async { env.client.close().await.unwrap() }).await < 4 * SECOND);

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

                assert!(timed(&env, async { env.client.close().await.unwrap() }).await < 2 * SECOND);

                write.await.unwrap();
                assert!(env.ephemerals().is_empty());
                // Replies come in order, so the last read stands for all of them.
                assert_eq!(reads.pop().unwrap().await.is_ok(), are_all_answered);
            });
        }
    }
}
