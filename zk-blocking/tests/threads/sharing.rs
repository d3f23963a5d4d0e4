//! One client, used by many threads.

use std::{
    assert_matches,
    sync::{
        Barrier,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
};

use crate::{connect, eventually, make_serial_requests, prelude::*, server_and_client, wait_or_panic};

#[test]
fn many_threads_share_a_client_and_each_gets_its_own_replies() {
    const THREADS: usize = 64;
    const REQUESTS: usize = 1000;
    let (server, client) = server_and_client();
    for thread in 0..THREADS {
        wait_or_panic(client.create(&format!("/{thread}"), format!("data of {thread}").as_bytes())).unwrap();
    }
    let barrier = Barrier::new(THREADS);

    thread::scope(|scope| {
        for thread in 0..THREADS {
            let client = client.clone();
            let barrier = &barrier;
            scope.spawn(move || {
                let path = format!("/{thread}");
                let expected = format!("data of {thread}");
                barrier.wait();
                for version in 0..REQUESTS / 2 {
                    let (data, stat) = wait_or_panic(client.get_data(&path)).unwrap();
                    assert!(data == expected && stat.version == version as i32, "{data:?} {stat:?}");
                    let stat = wait_or_panic(client.set_data(&path, expected.as_bytes())).unwrap();
                    assert_eq!(stat.version, version as i32 + 1);
                }
            });
        }
    });

    assert_eq!(server.connections(), 1);
}

#[test]
fn a_busy_thread_and_an_occasional_one_do_not_block_each_other() {
    let (_server, client) = server_and_client();
    wait_or_panic(client.create("/a", b"")).unwrap();
    let is_done = AtomicBool::new(false);

    // The busy thread drives the client nearly all the time. This thread's requests arrive both
    // during and between the busy thread's requests.
    let busy_requests = thread::scope(|scope| {
        let busy_thread = scope.spawn(|| {
            let mut count = 0;
            while !is_done.load(SeqCst) {
                wait_or_panic(client.exists("/")).unwrap();
                count += 1;
            }
            count
        });
        for round in 0..2000 {
            let set = client.set_data("/a", b"").send();
            let read = client.get_data("/a").send();
            if round % 3 == 0 {
                thread::yield_now();
            }
            assert_eq!(wait_or_panic(set).unwrap().version, round + 1);
            assert_eq!(wait_or_panic(read).unwrap().1.version, round + 1);
        }
        is_done.store(true, SeqCst);
        busy_thread.join().unwrap()
    });

    assert!(busy_requests > 0);
}

#[test]
fn events_reach_a_watching_thread_while_another_thread_drives_the_client() {
    let (_server, client) = server_and_client();
    let mut tree = wait_or_panic(client.add_watch("/", AddWatchMode::PersistentRecursive)).unwrap();
    let received = AtomicUsize::new(0);

    thread::scope(|scope| {
        scope.spawn(|| {
            for _ in 0..500 {
                let event = wait_or_panic(tree.recv()).unwrap();
                assert_eq!(event.kind, WatchedEventKind::NodeCreated);
                received.fetch_add(1, SeqCst);
            }
        });
        for round in 0..500 {
            wait_or_panic(client.create(&format!("/{round}"), b"")).unwrap();
            // Pauses now and then: the last event must arrive without a further request.
            if round % 100 == 0 {
                eventually(|| received.load(SeqCst) == round + 1);
            }
        }
    });
}

#[test]
fn an_event_after_the_last_reply_is_delivered() {
    let server = TestServer::start().unwrap();
    let client = connect(&server);
    let other = connect(&server);
    wait_or_panic(client.create("/a", b"")).unwrap();

    for _ in 0..20 {
        // After many requests in a row, this thread waits for replies in blocking socket reads
        // instead of the mio poll. The event arrives after the last such read, with no request
        // outstanding, so the client must return to the poll to notice it.
        make_serial_requests(&client, 100);
        let (_, _, watcher) = wait_or_panic(client.get_data("/a").watch()).unwrap();
        wait_or_panic(other.set_data("/a", b"")).unwrap();
        assert_eq!(wait_or_panic(watcher.changed()).unwrap().kind, WatchedEventKind::NodeDataChanged);
    }
}

#[test]
fn the_background_thread_takes_over_again_after_a_slow_reply() {
    let (server, client) = server_and_client();
    // A few requests are enough for this thread to take over from the background thread.
    make_serial_requests(&client, 10);
    // This thread drives the client for so long that the background thread stops its periodic
    // checks and parks. This thread must unpark it after the reply.
    server.delay_replies(Duration::from_millis(50));
    wait_or_panic(client.exists("/")).unwrap();

    server.cut_connections();

    // No caller drives the client now, so only the background thread can notice the disconnect, and
    // record it in `last_loss`.
    eventually(|| client.last_loss().is_some());
}

#[test]
fn close_fails_the_request_of_another_waiting_thread() {
    // This client stays open, to show that closing the others ends only their own sessions.
    let (server, bystander) = server_and_client();

    // Repeats the race between `close` and the other thread's requests.
    for _ in 0..50 {
        let client = connect(&server);
        let (sender, receiver) = mpsc::channel();
        let waiting = {
            let client = client.clone();
            thread::spawn(move || {
                loop {
                    match wait_or_panic(client.exists("/")) {
                        Ok(_) => _ = sender.send(()),
                        Err(error) => return error,
                    }
                }
            })
        };
        receiver.recv().unwrap();
        wait_or_panic(client.close()).unwrap();
        assert_matches!(waiting.join().unwrap().kind(), ErrorKind::Ended { end: End::Closed, .. });
    }

    assert_eq!(server.sessions().len(), 1, "only the bystander's session should be left");
    drop(bystander);
}

#[test]
fn blocking_and_async_callers_share_a_client() {
    let (server, client) = server_and_client();
    let is_done = AtomicBool::new(false);

    // An executor's thread does not drive the client. Its requests are sent by the background
    // thread or by the blocking caller.
    thread::scope(|scope| {
        let awaiting = scope.spawn(|| {
            executor::block_on(async {
                for round in 0..500 {
                    client.create(&format!("/awaited-{round}"), b"").await.unwrap();
                }
            });
            is_done.store(true, SeqCst);
        });
        let mut count = 0;
        while !is_done.load(SeqCst) {
            wait_or_panic(client.create(&format!("/waited-{count}"), b"")).unwrap();
            count += 1;
        }
        awaiting.join().unwrap();
        // `/zookeeper`, and the nodes of both threads.
        assert_eq!(server.children("/").unwrap().len(), 1 + 500 + count);
    });
}

/// An ordinary executor, which knows nothing of this crate.
mod executor {
    use std::{
        future::Future,
        pin::pin,
        sync::Arc,
        task::{Context, Poll, Wake, Waker},
        thread::{self, Thread},
    };

    struct Unpark(Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        let mut future = pin!(future);
        loop {
            match future.as_mut().poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(output) => return output,
                Poll::Pending => thread::park(),
            }
        }
    }
}

/// Reports the name of the thread that drives the client.
struct ThreadReporter(mpsc::Sender<Option<String>>);

impl std::task::Wake for ThreadReporter {
    fn wake(self: Arc<Self>) {
        _ = self.0.send(thread::current().name().map(String::from));
    }
}

#[test]
fn a_lone_thread_reads_the_replies_to_a_few_pipelined_requests_itself() {
    const ROUNDS: usize = 500;
    let server = TestServer::start().unwrap();
    let client = zk_blocking::connect(&server.connect_string()).unwrap();
    let (report, reported) = mpsc::channel();
    let waker = Waker::from(Arc::new(ThreadReporter(report)));

    for _ in 0..ROUNDS {
        // As a take from a queue: two reads, and then a single request.
        let take = async {
            let mut first = pin!(client.exists("/").send());
            _ = first.as_mut().poll(&mut Context::from_waker(&waker));
            client.exists("/").await?;
            client.exists("/").await
        };
        wait_or_panic(take).unwrap();
    }

    // On a busy machine, the background thread takes over now and then.
    let own_rounds = reported.try_iter().filter(|name| name.as_deref() != Some("zk-client")).count();
    assert!(own_rounds > ROUNDS / 4, "{own_rounds}");
}

#[test]
fn a_future_that_keeps_waking_itself_gets_the_replies_to_its_requests() {
    let server = TestServer::start().unwrap();
    let client = zk_blocking::connect(&server.connect_string()).unwrap();
    for _ in 0..100 {
        let mut reads = pin!(async {
            let first = client.exists("/").send();
            client.exists("/").await.and(first.await)
        });
        let spinning = std::future::poll_fn(|cx| {
            cx.waker().wake_by_ref();
            reads.as_mut().poll(cx)
        });

        assert!(wait_or_panic(spinning).unwrap().is_some());
    }
}

#[test]
fn a_thread_whose_request_is_queued_behind_another_leaves_the_loop_to_its_owner() {
    let server = TestServer::start().unwrap();
    let mut limits = zk_blocking::Limits::default();
    limits.in_flight_requests = 1;
    // Without a `wait`, so that the background thread owns the loop.
    let client = crate::builder(&server.connect_string()).limits(limits).connect_lazy();
    eventually(|| {
        let metrics = client.metrics();
        metrics.session.is_some() && metrics.queued + metrics.in_flight == 0
    });
    server.pause();
    let (report, reported) = mpsc::channel();
    let waker = Waker::from(Arc::new(ThreadReporter(report)));
    let mut first = pin!(client.exists("/").send());
    assert!(first.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    eventually(|| client.metrics().in_flight == 1);

    thread::scope(|scope| {
        scope.spawn(|| wait_or_panic(client.exists("/")).unwrap());
        eventually(|| client.metrics().queued == 1);
        // Time for a takeover, if there were one.
        thread::sleep(Duration::from_millis(20));
        server.resume();
    });

    assert_eq!(reported.recv_timeout(crate::TIMEOUT).unwrap().as_deref(), Some("zk-client"));
}
