//! Timeouts that must end calls in time, and limits of the system.

use std::{
    assert_matches,
    future::{pending, ready},
};

use zk_blocking::ErrorCode;

use crate::{TIMEOUT, eventually, make_serial_requests, prelude::*, server_and_client, wait_or_panic};

const LIMIT: Duration = Duration::from_millis(50);

/// How much later a timeout may end a call. A busy machine can exceed any such bound, so tests
/// measure up to three times.
const GRACE: Duration = Duration::from_millis(400);

/// Makes enough serial requests that callers take over reading the socket from the background
/// thread.
fn let_callers_read_the_socket(client: &Client) {
    make_serial_requests(client, 100);
}

#[track_caller]
fn assert_one_run_on_time(run: impl Fn() -> bool) {
    assert!((0..3).any(|_| run()), "each run was late");
}

fn is_on_time(elapsed: Duration, limit: Duration) -> bool {
    println!("{elapsed:?} for a limit of {limit:?}");
    assert!(limit <= elapsed, "no load can make a timer early");
    elapsed < limit + GRACE
}

#[test]
fn a_timeout_fires_while_the_caller_blocks_on_the_socket() {
    assert_one_run_on_time(|| {
        let (server, client) = server_and_client();
        let_callers_read_the_socket(&client);
        server.pause();

        let mut are_all_on_time = true;
        // `timeout` limits the request, whereas `wait_or_none` limits this thread's wait for any
        // future.
        for limit in [LIMIT, Duration::from_millis(3)] {
            let begin = Instant::now();
            let error = client.exists("/").timeout(limit).wait().unwrap_err();
            assert_eq!(error, ErrorKind::TimedOut { sent: Sent::Perhaps }.into());
            are_all_on_time &= is_on_time(begin.elapsed(), limit);
            let begin = Instant::now();
            assert_eq!(client.exists("/").wait_or_none(limit), None);
            are_all_on_time &= is_on_time(begin.elapsed(), limit);
        }
        server.resume();
        assert!(wait_or_panic(client.exists("/")).is_ok());
        are_all_on_time
    });
}

#[test]
fn a_timeout_fires_while_another_thread_blocks_on_the_socket() {
    // A timeout that fails to wake the other thread still fires, at the next heartbeat or after
    // `TIMEOUT`. This bound tells only that case from a timeout that works.
    let too_late = TIMEOUT / 2;
    // Each limit needs a new client: a caller stops driving once two replies are outstanding.
    for limit in [Duration::from_millis(1), LIMIT] {
        let (server, client) = &server_and_client();
        let (sender, receiver) = mpsc::channel();
        // Replaces the driver's timer from connecting, which could hide a lost wake-up.
        wait_or_panic(client.sleep(Duration::from_millis(1))).unwrap();

        thread::scope(|scope| {
            scope.spawn(move || {
                let_callers_read_the_socket(client);
                // A timeout starts at the time that the driver has read last. One more request
                // ensures that this is after `begin`, however long the machine suspends a thread.
                let begin = Instant::now();
                make_serial_requests(client, 1);
                server.pause();
                sender.send(begin).unwrap();
                wait_or_panic(client.exists("/")).unwrap();
            });
            let begin = receiver.recv().unwrap();
            eventually(|| client.metrics().in_flight > 0);

            let error = wait_or_panic(client.exists("/").timeout(limit)).unwrap_err();

            let elapsed = begin.elapsed();
            server.resume();
            assert_matches!(error.kind(), ErrorKind::TimedOut { .. }, "{error:?}");
            assert!(limit <= elapsed && elapsed < too_late, "{elapsed:?} for a limit of {limit:?}");
        });
    }
}

#[test]
fn client_timers_fire_while_a_thread_sends_requests_nonstop() {
    assert_one_run_on_time(|| {
        let (_server, client) = server_and_client();
        let (sender, receiver) = mpsc::channel();
        let begin = Instant::now();

        client.spawn(|client| async move {
            client.sleep(LIMIT).await.unwrap();
            sender.send(Instant::now()).unwrap();
        });
        let fired = loop {
            wait_or_panic(client.exists("/")).unwrap();
            if let Ok(fired) = receiver.try_recv() {
                break fired;
            }
            assert!(begin.elapsed() < TIMEOUT, "the timer does not fire");
        };

        is_on_time(fired - begin, LIMIT)
    });
}

#[test]
fn a_timeout_fires_when_the_server_reads_nothing() {
    assert_one_run_on_time(|| {
        let (server, client) = server_and_client();
        wait_or_panic(client.create("/a", b"")).unwrap();
        server.pause();

        // More than the socket buffers of both sides hold.
        let data = vec![0; 1_000_000];
        let mut stuck: Vec<_> = (0..12).map(|_| client.set_data("/a", &data).send()).collect();
        let last = stuck.pop().unwrap();
        let begin = Instant::now();
        assert_eq!(last.wait_or_none(LIMIT), None);
        let wait_time = begin.elapsed();
        let begin = Instant::now();
        let error = client.exists("/").timeout(LIMIT).wait().unwrap_err();
        assert_matches!(error.kind(), ErrorKind::TimedOut { .. }, "{error}");
        let request_time = begin.elapsed();

        server.resume();
        // The blocked writes are still applied, in order.
        for (written, version) in stuck.into_iter().zip(1..) {
            assert_eq!(wait_or_panic(written).unwrap().version, version);
        }
        is_on_time(wait_time, LIMIT) && is_on_time(request_time, LIMIT)
    });
}

/// Runs again in a process of its own, which uses up its file descriptors.
#[cfg(unix)]
#[test]
fn connect_reports_the_os_error_without_file_descriptors() {
    if !crate::enter_own_process("without_file_descriptors", "ulimit -n 64") {
        return;
    }
    let server = TestServer::start().unwrap();
    let _files: Vec<_> = std::iter::from_fn(|| std::fs::File::open("/dev/null").ok()).collect();

    let error = zk_blocking::connect(&server.connect_string()).unwrap_err();

    assert!(error.to_string().contains("the client cannot start: Too many open files"), "{error}");
}

#[test]
fn a_time_limit_ends_the_wait_for_a_future_that_keeps_waking_itself() {
    let busy = std::future::poll_fn(|cx| {
        cx.waker().wake_by_ref();
        std::task::Poll::<()>::Pending
    });
    assert_eq!(busy.wait_or_none(Duration::from_millis(1)), None);
}

#[test]
fn wait_timeout_returns_the_result_of_the_future() {
    let (_server, client) = server_and_client();

    let (path, _) = client.create("/a", b"").wait_timeout(TIMEOUT).unwrap();
    let error = client.get_data("/missing").wait_timeout(TIMEOUT).unwrap_err();

    assert_eq!(path, "/a");
    assert_eq!(*error.kind(), ErrorKind::Server(ErrorCode::NoNode));
    assert_eq!(error.to_string(), r#"getData "/missing": no such node"#);
}

#[test]
fn the_error_of_wait_timeout_names_the_limit_and_the_callers_file_and_line() {
    let line = line!() + 1;
    let error = pending::<Result<(), Error>>().wait_timeout(LIMIT).unwrap_err();

    assert_eq!(*error.kind(), ErrorKind::TimedOut { sent: Sent::Perhaps });
    assert!(error.to_string().contains(&format!("50ms at {}:{line} ", file!())), "{error}");
}

#[test]
fn wait_timeout_converts_its_error_to_that_of_the_future() {
    let error = pending::<Result<(), Box<dyn std::error::Error>>>().wait_timeout(Duration::ZERO).unwrap_err();

    assert_eq!(error.downcast_ref().map(Error::kind), Some(&ErrorKind::TimedOut { sent: Sent::Perhaps }));
}

#[test]
fn wait_or_none_tells_its_limit_from_a_timeout_of_the_call() {
    let (server, client) = server_and_client();
    server.pause();

    let by_limit = client.exists("/").timeout(TIMEOUT).wait_or_none(LIMIT);
    let by_call = client.exists("/").timeout(LIMIT).wait_or_none(TIMEOUT);

    server.resume();
    assert_eq!(by_limit, None);
    assert_eq!(by_call, Some(Err(ErrorKind::TimedOut { sent: Sent::Perhaps }.into())));
}

#[test]
fn wait_or_none_returns_a_ready_output_with_any_limit() {
    for limit in [Duration::ZERO, LIMIT, Duration::MAX] {
        assert_eq!(ready(7).wait_or_none(limit), Some(7), "{limit:?}");
    }
}
