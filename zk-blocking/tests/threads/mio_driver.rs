//! `MioDriver`, which drives a client in the program's own mio loop.

#![cfg(unix)]

use std::{
    assert_matches,
    io::{BufRead, BufReader, Write},
    net::TcpStream,
    panic::{AssertUnwindSafe, catch_unwind},
};

use mio::{Events, Poll, Token};
use zk_blocking::{Blocking, MioDriver, Runtime, mio_waker, recipes::Lock};

use crate::{eventually, prelude::*};

// Cargo cannot link a test against an example, so this includes its source.
#[path = "../../examples/own_loop.rs"]
#[expect(dead_code, reason = "the tests call what `main` calls")]
mod own_loop;

const WAKER_TOKEN: Token = Token(0);

/// A loop that only serves a client.
struct EventLoop {
    poll: Poll,
    waker: Waker,
    driver: MioDriver,
}

impl EventLoop {
    fn start() -> (TestServer, Self, Client) {
        Self::start_on(TestServer::start().unwrap())
    }

    fn start_on(server: TestServer) -> (TestServer, Self, Client) {
        let poll = Poll::new().unwrap();
        let waker = mio_waker(Arc::new(mio::Waker::new(poll.registry(), WAKER_TOKEN).unwrap()));
        let builder = zk_blocking::builder(&server.connect_string()).unwrap();
        // Any timeout would do that keeps the session from expiring during a test.
        let (client, driver) = builder.session_timeout(Duration::from_secs(60)).build(Blocking.seed());
        let driver_tokens = 10..20;
        let driver = MioDriver::new(driver, poll.registry(), driver_tokens, waker.clone()).unwrap();
        (server, Self { poll, waker, driver }, client)
    }

    /// Runs the client, then waits for events and passes them on. Returns how the client has ended,
    /// or `None` while it runs.
    fn step(&mut self) -> Option<End> {
        let end = self.driver.turn();
        if end.is_none() {
            let mut events = Events::with_capacity(8);
            self.poll.poll(&mut events, self.driver.timeout()).unwrap();
            for event in &events {
                let belongs_to_driver = event.token() != WAKER_TOKEN;
                assert_eq!(self.driver.handle(event), belongs_to_driver);
            }
        }
        end
    }

    fn run_until<F: IntoFuture>(&mut self, future: F) -> F::Output {
        let mut future = pin!(future.into_future());
        let waker = self.waker.clone();
        loop {
            if let std::task::Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
                return output;
            }
            self.step();
        }
    }
}

#[test]
fn the_example_runs_and_leaves_no_session_and_no_node() {
    let server = TestServer::start().unwrap();

    own_loop::run(&server.connect_string()).unwrap();

    assert!(server.sessions().is_empty());
    // The lock's path is a container, which the server deletes within a second.
    eventually(|| server.children("/").unwrap() == ["zookeeper"]);
}

#[test]
fn the_example_keeps_its_lock_through_a_restart_and_contends_again_after_an_expiry() {
    let server = TestServer::start().unwrap();
    let rival = zk_blocking::connect(&server.connect_string()).unwrap();
    rival.create("/greeting", b"hello").wait().unwrap();
    let (service, address, client) = own_loop::Service::new(&server.connect_string()).unwrap();
    let serving = thread::spawn(move || service.run());
    let visitor = TcpStream::connect(address).unwrap();
    let ask = || {
        (&visitor).write_all(b"\n").unwrap();
        BufReader::new(&visitor).lines().next().unwrap().unwrap()
    };
    eventually(|| ask() == "hello");
    let holder = server.children("/greeter");

    server.restart();
    client.exists("/").wait().unwrap();
    eventually(|| ask() == "hello");
    assert_eq!(server.children("/greeter"), holder);

    let lock = Lock::new(&rival, "/greeter").unwrap();
    let acquiring = thread::spawn(move || lock.acquire().wait().unwrap());
    eventually(|| server.children("/greeter").unwrap().len() == 2);
    server.expire_session(client.session().unwrap());
    let guard = acquiring.join().unwrap();
    eventually(|| ask() == "standby");

    drop(guard);
    eventually(|| ask() == "hello");
    client.close().wait().unwrap();
    assert_eq!(serving.join().unwrap().unwrap(), End::Closed);
}

#[test]
fn other_threads_wait_for_a_client_that_one_thread_drives() {
    let (server, mut event_loop, client) = EventLoop::start();
    let waiting = thread::spawn(move || {
        for round in 0..100 {
            client.create(&format!("/{round}"), b"").wait().unwrap();
        }
        client.close().wait().unwrap();
    });

    while event_loop.step().is_none() {}

    waiting.join().unwrap();
    // The created nodes, and `/zookeeper`.
    assert_eq!(server.children("/").unwrap().len(), 101);
}

#[test]
fn an_ended_driver_keeps_returning_its_end_and_has_no_timeout() {
    let (_server, mut event_loop, client) = EventLoop::start();
    event_loop.run_until(client.connected()).unwrap();

    // `close` takes effect without being awaited.
    drop(client.close());
    let end = loop {
        if let Some(end) = event_loop.step() {
            break end;
        }
    };

    assert_eq!(end, End::Closed);
    assert_eq!(event_loop.driver.turn(), Some(End::Closed));
    assert_eq!(event_loop.driver.timeout(), None);
}

#[test]
fn spurious_turns_are_harmless() {
    let (_server, mut event_loop, client) = EventLoop::start();

    for round in 0..20 {
        let path = format!("/{round}");
        let creating = client.create(&path, b"").send();
        (0..50).for_each(|_| assert_eq!(event_loop.driver.turn(), None));
        assert_eq!(event_loop.run_until(creating).unwrap().0, path);
    }
}

#[test]
fn dropping_the_driver_ends_its_clients_but_keeps_the_session() {
    let (server, mut event_loop, client) = EventLoop::start();
    event_loop.run_until(client.connected()).unwrap();
    let mut states = client.states();

    drop(event_loop);

    let error = client.exists("/").wait().unwrap_err();
    assert_eq!(error, ErrorKind::Ended { end: End::Closed, sent: Sent::No }.into());
    // The stream of states must end too. Otherwise this loop hangs.
    while states.next().wait().is_some() {}
    assert_eq!(server.sessions().len(), 1);
}

#[test]
fn wait_panics_in_a_background_task_of_the_loop() {
    let (_server, mut event_loop, client) = EventLoop::start();
    let (sender, receiver) = mpsc::channel();

    client.spawn(|client| async move {
        let waiting = catch_unwind(AssertUnwindSafe(|| client.exists("/").wait()));
        sender.send(*waiting.unwrap_err().downcast::<&str>().unwrap()).unwrap();
    });
    // This request only keeps the loop running, so that the driver polls the task.
    event_loop.run_until(client.exists("/")).unwrap();

    let message = receiver.try_recv().unwrap();
    assert!(message.starts_with("a thread cannot wait for a client while it drives one"), "{message}");
}

#[test]
fn a_panicking_waker_ends_the_client_and_the_driver() {
    let (_server, mut event_loop, client) = EventLoop::start();
    event_loop.run_until(client.connected()).unwrap();
    let mut request = client.exists("/").send();
    let waker = Waker::from(Arc::new(crate::PanickingWaker));
    assert!(Pin::new(&mut request).poll(&mut Context::from_waker(&waker)).is_pending());

    // The reply makes the driver call that waker, and the panic unwinds out of `turn`.
    catch_unwind(AssertUnwindSafe(|| while event_loop.step().is_none() {})).unwrap_err();

    assert_eq!(event_loop.driver.turn(), Some(End::Closed));
    assert_eq!(event_loop.driver.timeout(), None);
    let error = client.exists("/").wait().unwrap_err();
    assert_matches!(error.kind(), ErrorKind::Ended { .. }, "{error}");
}

#[test]
fn a_stalled_loop_is_not_advised_to_use_an_option_that_this_adapter_lacks() {
    let server = TestServer::builder().max_session_timeout(Duration::from_secs(4)).start().unwrap();
    let (server, mut event_loop, client) = EventLoop::start_on(server);
    event_loop.run_until(client.exists("/")).unwrap();

    eventually(|| server.sessions().is_empty());
    while client.last_loss().is_none() {
        event_loop.step();
    }

    let report = client.last_loss().unwrap();
    assert_eq!(report.cause.name(), "program-stalled");
    assert!(!format!("{report:#}").contains("dedicated_thread"), "{report:#}");
}
