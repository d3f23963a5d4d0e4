//! A client in a mio loop of the program.

#![cfg(unix)]

use std::panic::{AssertUnwindSafe, catch_unwind};

use mio::{Events, Poll, Token};
use zk_blocking::{Blocking, MioDriver, Runtime, mio_waker};

use crate::prelude::*;

#[path = "../../examples/own_loop.rs"]
#[expect(dead_code, reason = "the tests call what `main` calls")]
mod own_loop;

/// A loop that only serves a client.
struct Loop {
    poll: Poll,
    waker: Waker,
    link: MioDriver,
}

impl Loop {
    fn start() -> (TestServer, Self, Client) {
        let server = TestServer::start().unwrap();
        let poll = Poll::new().unwrap();
        let waker = mio_waker(Arc::new(mio::Waker::new(poll.registry(), Token(0)).unwrap()));
        let builder = zk_blocking::builder(&server.connect_string()).unwrap();
        let (client, driver) = builder.session_timeout(Duration::from_secs(60)).build(Blocking.seed());
        let link = MioDriver::new(driver, poll.registry(), 10..20, waker.clone()).unwrap();
        (server, Self { poll, waker, link }, client)
    }

    /// Runs the client, then waits for events and passes them on.
    fn step(&mut self) -> Option<End> {
        let end = self.link.turn();
        if end.is_none() {
            let mut events = Events::with_capacity(8);
            self.poll.poll(&mut events, self.link.timeout()).unwrap();
            for event in &events {
                assert_eq!(self.link.handle(event), event.token() != Token(0));
            }
        }
        end
    }

    /// Runs the loop until a future is ready.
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
    assert_eq!(server.children("/").unwrap(), ["zookeeper"]);
}

#[test]
fn other_threads_wait_for_a_client_that_one_thread_drives() {
    let (server, mut service, client) = Loop::start();
    let waiting = thread::spawn(move || {
        for round in 0..100 {
            client.create(&format!("/{round}"), b"").wait().unwrap();
        }
        client.close().wait();
    });

    while service.step().is_none() {}

    waiting.join().unwrap();
    assert_eq!(server.children("/").unwrap().len(), 101);
}

#[test]
fn a_link_that_has_ended_says_so_again_and_asks_for_nothing() {
    let (_server, mut service, client) = Loop::start();
    service.run_until(client.connected()).unwrap();

    drop(client.close());
    let end = loop {
        if let Some(end) = service.step() {
            break end;
        }
    };

    assert_eq!((end, service.link.turn(), service.link.timeout()), (End::Closed, Some(End::Closed), None));
}

#[test]
fn turning_without_a_reason_does_no_harm() {
    let (_server, mut service, client) = Loop::start();

    for round in 0..20 {
        let path = format!("/{round}");
        let creating = client.create(&path, b"").send();
        (0..50).for_each(|_| assert_eq!(service.link.turn(), None));
        assert_eq!(service.run_until(creating).unwrap().0, path);
    }
}

#[test]
fn a_link_that_is_dropped_ends_its_clients_and_leaves_the_session() {
    let (server, mut service, client) = Loop::start();
    service.run_until(client.connected()).unwrap();
    let mut states = client.states();

    drop(service);

    let error = client.exists("/").wait().unwrap_err();
    assert_eq!(error, Error::Ended { end: End::Closed, sent: Sent::No });
    while states.next().wait().is_some() {}
    assert_eq!(server.sessions().len(), 1);
}

#[test]
fn work_in_the_background_cannot_wait_for_the_loop_that_it_runs_in() {
    let (_server, mut service, client) = Loop::start();
    let (sender, receiver) = mpsc::channel();

    client.spawn(|client| async move {
        let waiting = catch_unwind(AssertUnwindSafe(|| client.exists("/").wait()));
        sender.send(*waiting.unwrap_err().downcast::<&str>().unwrap()).unwrap();
    });
    service.run_until(client.exists("/")).unwrap();

    let message = receiver.try_recv().unwrap();
    assert!(message.starts_with("a thread cannot wait for a client while it drives one"), "{message}");
}

#[test]
fn a_waker_that_panics_in_a_turn_ends_the_client_and_the_link_says_so() {
    let (_server, mut service, client) = Loop::start();
    service.run_until(client.connected()).unwrap();
    let mut spoilt = client.exists("/").send();
    let waker = Waker::from(Arc::new(crate::Panics));
    assert!(Pin::new(&mut spoilt).poll(&mut Context::from_waker(&waker)).is_pending());

    catch_unwind(AssertUnwindSafe(|| while service.step().is_none() {})).unwrap_err();

    assert_eq!((service.link.turn(), service.link.timeout()), (Some(End::Closed), None));
    assert!(matches!(client.exists("/").wait(), Err(Error::Ended { .. })));
}
