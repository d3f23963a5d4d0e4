//! What can happen on a real socket while its input is out of the poll, because of a read pause.
//!
//! The tests of `zk-proto` cover when a driver pauses. The workspace enables tokio's `test-util`,
//! so the pause of a current-thread runtime has a program of its own: `pause_on_one_thread`.

mod peer;
mod pipeline;

use std::{
    net::TcpListener,
    thread,
    time::{Duration, Instant},
};

use futures_util::FutureExt;
use zk_blocking::Wait;
use zk_proto::{
    client::ErrorKind,
    code::OpCode,
    session::{End, Sent},
};

use self::{
    peer::Peer,
    pipeline::{Adapter, Options, Pipeline, QUEUEING_DELAY, READS, configure},
};

/// The limit for every awaited event.
const LIMIT: Duration = Duration::from_secs(60);

/// So long that no heartbeat can make up for a lost wake-up within [`LIMIT`].
const SESSION_TIMEOUT: Duration = Duration::from_hours(1);

const ENDED: ErrorKind = ErrorKind::Ended { end: End::Closed, sent: Sent::Perhaps };

#[track_caller]
fn wait_until(mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out");
        thread::sleep(Duration::from_millis(1));
    }
}

/// Makes a module for each scenario, with a test for each adapter.
macro_rules! on_each_adapter {
    ($($scenario:ident),* $(,)?) => {$(
        mod $scenario {
            use super::{Adapter, $scenario};

            #[test]
            fn on_one_worker() {
                $scenario(Adapter::Tokio { workers: 1 });
            }

            #[test]
            fn on_two_workers() {
                $scenario(Adapter::Tokio { workers: 2 });
            }

            #[test]
            fn on_a_dedicated_thread() {
                $scenario(Adapter::DedicatedThread);
            }

            #[test]
            fn on_zk_blocking() {
                $scenario(Adapter::Blocking);
            }
        }
    )*};
}

on_each_adapter!(
    input_returns_to_the_poll_after_a_pause,
    a_close_by_the_server_is_noticed_after_its_last_reply,
    a_reset_loses_no_reply_that_has_arrived,
    writes_continue_after_the_socket_was_full,
    a_large_reply_arrives_whole,
    a_large_reply_arrives_whole_over_tls,
    close_waits_for_the_replies_and_its_confirmation,
    only_reads_without_a_reply_time_out,
    the_end_of_the_driver_fails_the_reads_and_closes_the_socket,
);

fn input_returns_to_the_poll_after_a_pause(adapter: Adapter) {
    let (mut pipeline, pause) = Pipeline::paused(adapter, Options::default());

    drop(pause);

    wait_until(|| pipeline.socket.is_input_polled());
    pipeline.finish_reads();
}

fn a_close_by_the_server_is_noticed_after_its_last_reply(adapter: Adapter) {
    let (mut pipeline, pause) = Pipeline::paused(adapter, Options::default());

    pipeline.answer_during_pause(b"last");
    pipeline.peer.close();
    drop(pause);

    assert_eq!(pipeline.next_read().unwrap(), "last");
    assert_eq!(pipeline.last_write.wait_timeout(LIMIT), Err(ErrorKind::Lost.into()));
}

fn a_reset_loses_no_reply_that_has_arrived(adapter: Adapter) {
    // Either a read or a write finds the reset.
    for is_writing in [false, true] {
        let (mut pipeline, pause) = Pipeline::paused(adapter, Options::default());

        pipeline.answer_during_pause(b"last");
        pipeline.peer.reset();
        let _write = is_writing.then(|| pipeline.client.set_data("/a", b"").send());
        drop(pause);

        let read = pipeline.reads.pop_front().unwrap();
        assert_eq!(read.wait_timeout(LIMIT).unwrap().0, "last");
        assert_eq!(pipeline.last_write.wait_timeout(LIMIT), Err(ErrorKind::Lost.into()));
    }
}

fn writes_continue_after_the_socket_was_full(adapter: Adapter) {
    // Far more than the buffers of both sockets take.
    const WRITES: usize = 32;
    let data = vec![1; 1_000_000];
    let (mut pipeline, pause) = Pipeline::paused(adapter, Options::default());

    let writes: Vec<_> = (0..WRITES).map(|_| pipeline.client.set_data("/a", &data[..]).send()).collect();
    drop(pause);
    // These replies cause further pauses, which begin while a write is blocked.
    for _ in 0..10 {
        thread::sleep(QUEUEING_DELAY);
        pipeline.peer.answer(OpCode::GetData, b"reply");
        assert_eq!(pipeline.next_read().unwrap(), "reply");
    }
    assert!(pipeline.client.metrics().queued > 0, "the socket is not full");

    // No reply arrives meanwhile, so only room in the socket can wake the driver.
    pipeline.peer.receive(OpCode::SetData, WRITES);
    pipeline.finish_reads();
    for write in writes {
        pipeline.peer.answer(OpCode::SetData, b"");
        write.wait_timeout(LIMIT).unwrap();
    }
}

fn a_large_reply_arrives_whole(adapter: Adapter) {
    exchange_large_reply(adapter, Options::default());
}

fn a_large_reply_arrives_whole_over_tls(adapter: Adapter) {
    exchange_large_reply(adapter, Options { uses_tls: true, ..Options::default() });
}

/// During a pause, a large reply begins to arrive, and the client queues a write.
fn exchange_large_reply(adapter: Adapter, options: Options) {
    // With a prime period, reordered chunks do not look alike.
    let data: Vec<u8> = (0..2_000_000).map(|index| (index % 251) as u8).collect();
    let (mut pipeline, pause) = Pipeline::paused(adapter, options);

    let write = pipeline.client.set_data("/a", b"").send();
    thread::scope(|scope| {
        scope.spawn(|| pipeline.peer.answer(OpCode::GetData, &data));
        pipeline.socket.wait_for_unread_bytes();
        drop(pause);
    });

    assert!(pipeline.next_read().unwrap() == data);
    pipeline.finish_reads();
    pipeline.peer.receive(OpCode::SetData, 1);
    pipeline.peer.answer(OpCode::SetData, b"");
    write.wait_timeout(LIMIT).unwrap();
}

fn close_waits_for_the_replies_and_its_confirmation(adapter: Adapter) {
    let (mut pipeline, pause) = Pipeline::paused(adapter, Options::default());

    let mut closing = Box::pin(pipeline.client.close());
    drop(pause);

    pipeline.finish_reads();
    pipeline.peer.receive(OpCode::CloseSession, 1);
    assert!(closing.as_mut().now_or_never().is_none());
    pipeline.peer.answer(OpCode::CloseSession, b"");
    closing.wait_timeout(LIMIT).unwrap();
    pipeline.peer.wait_for_end();
}

fn only_reads_without_a_reply_time_out(adapter: Adapter) {
    // The pause must begin before the reads time out. A busy machine needs a longer limit for that.
    let mut timeout = Duration::from_millis(250);
    let (mut pipeline, pause) = loop {
        let mut pipeline = Pipeline::new(adapter, Options { timeout, ..Options::default() });
        match pipeline.hold_in_pause() {
            Ok(pause) if (&mut pipeline.reads[0]).now_or_never().is_none() => break (pipeline, pause),
            Ok(_) => timeout *= 2,
            Err(error) if matches!(error.kind(), ErrorKind::TimedOut { .. }) => timeout *= 2,
            Err(error) => panic!("{error}"),
        }
    };

    pipeline.answer_during_pause(b"in time");
    thread::sleep(timeout);
    drop(pause);

    assert_eq!(pipeline.next_read().unwrap(), "in time");
    pipeline.assert_remaining_reads_fail(&ErrorKind::TimedOut { sent: Sent::Perhaps });
}

fn the_end_of_the_driver_fails_the_reads_and_closes_the_socket(adapter: Adapter) {
    let (mut pipeline, pause) = Pipeline::paused(adapter, Options::default());

    match pipeline.runtime.take() {
        Some(runtime) => runtime.shutdown_background(),
        // The driver has a thread and an event loop of its own, which end with the client.
        None => assert!(pipeline.client.detach().is_some()),
    }
    drop(pause);

    pipeline.assert_remaining_reads_fail(&ENDED);
    pipeline.peer.wait_for_end();
}

/// A pause would never end here: the clock advances only while the runtime is idle.
#[tokio::test]
async fn a_deep_pipeline_is_read_while_a_test_has_stopped_the_clock() {
    async fn yield_until(mut condition: impl FnMut() -> bool) {
        let deadline = Instant::now() + LIMIT;
        while !condition() {
            assert!(Instant::now() < deadline, "timed out");
            tokio::task::yield_now().await;
        }
    }
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let builder = zk_tokio::builder(&listener.local_addr().unwrap().to_string()).unwrap();
    let client = configure(builder, None).connect_lazy();
    let reads: Vec<_> = (0..READS).map(|_| client.get_data("/a").send()).collect();
    let began = Instant::now();
    let receiving = tokio::task::spawn_blocking(move || {
        let mut peer = Peer::accept(&listener, None);
        peer.receive(OpCode::GetData, READS);
        peer
    });
    let mut peer = receiving.await.unwrap();
    // The handshake's round trip was shorter than `elapsed`.
    tokio::time::sleep(began.elapsed() + QUEUEING_DELAY).await;

    tokio::time::pause();

    for mut read in reads.into_iter().take(3) {
        peer.answer(OpCode::GetData, b"");
        yield_until(|| (&mut read).now_or_never().map(Result::unwrap).is_some()).await;
    }
}
