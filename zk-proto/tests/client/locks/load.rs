//! With the [window](crate::support::load), a holder keeps its lock while its client submits
//! requests faster than the server answers them.

use crate::prelude::*;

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

/// The `addWatch` could replace the watch that the read sets.
#[test]
fn a_holders_read_overtakes_a_requeued_add_watch_unless_that_is_for_its_node() {
    for is_for_its_node in [true, false] {
        let script = async |env: TestEnv| {
            env.connect().await;
            let guard = Lock::new(&env.client, "/l").unwrap().acquire().await.unwrap();
            let send_reads = |count: usize| Vec::from_iter((0..count).map(|_| env.client.exists("/").send()));
            // Widen the window, so that all requests below are in flight together.
            for read in send_reads(2_000) {
                read.await.unwrap();
            }
            let earlier_requests = env.requests().len();

            // The server refuses `whoAmI` and disconnects, so the client queues the others again.
            // The next connection's window is small, so the `addWatch` stays queued for a while.
            let _refused = env.client.who_am_i().send();
            let _reads = send_reads(200);
            let path = if is_for_its_node { guard.path() } else { "/other" };
            let _watcher = env.client.add_watch(path, AddWatchMode::Persistent).send();
            env.wait_for_retries().await;

            let ops = env.requests().into_iter().skip(earlier_requests).map(|request| request.op);
            let ops = Vec::from_iter(ops.filter(|op| matches!(op, OpCode::AddWatch | OpCode::GetData)));
            let expected = if is_for_its_node {
                [OpCode::AddWatch, OpCode::AddWatch, OpCode::GetData]
            } else {
                [OpCode::AddWatch, OpCode::GetData, OpCode::AddWatch]
            };
            assert!(ops.starts_with(&expected), "{path}: {ops:?}");
        };
        run_unconnected(Version::V3_5, |builder| builder, script);
    }
}
