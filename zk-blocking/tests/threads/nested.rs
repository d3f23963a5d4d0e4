//! Blocking waits in combination with futures, wakers, background tasks and thread-local
//! destructors.

use std::{assert_matches, future::poll_fn, sync::Mutex, task::Poll};

use crate::{
    PanickingWaker, TIMEOUT, connect, eventually, make_serial_requests, prelude::*, server_and_client, wait_or_panic,
};

#[test]
fn waits_can_be_nested() {
    let (_server, client) = server_and_client();

    // The inner wait begins while the outer future's create is queued, but not sent yet.
    for round in 0..100 {
        let path = format!("/{round}");
        let (created, found) = wait_or_panic(async {
            let created = client.create(&path, b"").send();
            let found = wait_or_panic(client.exists(&path)).unwrap();
            (created.await, found)
        });
        assert_eq!(created.unwrap().0, path);
        assert!(found.is_some(), "the read was queued after the create");
    }
}

#[test]
fn requests_of_a_future_are_sent_while_it_does_other_work() {
    let (server, client) = server_and_client();

    // This thread starts to drive the client after enough requests in a row. The rounds cover the
    // time before and after that switch.
    for round in 0..100 {
        let path = format!("/{round}");
        wait_or_panic(async {
            let created = client.create(&path, b"").send();
            // Nothing is awaited here: this thread is busy, and cannot send the request itself.
            eventually(|| server.get(&path).is_some());
            created.await
        })
        .unwrap();
        // An ordinary blocking request, which brings that switch closer.
        wait_or_panic(client.exists("/")).unwrap();
    }
}

#[test]
fn a_future_that_blocks_delays_no_other_thread() {
    let (_server, client) = server_and_client();
    let (busy_sender, busy) = mpsc::channel();
    let (done_sender, done) = mpsc::channel();

    thread::scope(|scope| {
        let client = &client;
        scope.spawn(move || {
            make_serial_requests(client, 20);
            wait_or_panic(async {
                // `send` only queues the request. This thread would write it once the future
                // yields, but the future blocks in `recv` instead.
                let sent = client.exists("/").send();
                busy_sender.send(()).unwrap();
                done.recv().unwrap();
                sent.await
            })
            .unwrap();
        });
        busy.recv().unwrap();
        assert!(wait_or_panic(client.exists("/")).is_ok());
        done_sender.send(()).unwrap();
    });
}

#[test]
fn one_thread_can_wait_for_two_clients_at_once() {
    let servers = [TestServer::start().unwrap(), TestServer::start().unwrap()];
    let clients = servers.each_ref().map(connect);

    for round in 0..500 {
        let path = format!("/{round}");
        let mut creates: Vec<_> =
            clients.iter().map(|client| Box::pin(client.create(&path, b"").into_future())).collect();
        wait_or_panic(poll_fn(|cx| {
            creates.retain_mut(|create| {
                let Poll::Ready(created) = create.as_mut().poll(cx) else { return true };
                assert_eq!(created.unwrap().0, path);
                false
            });
            if creates.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        }));
    }
}

#[test]
fn a_wake_from_another_thread_interrupts_a_wait_on_the_socket() {
    let (server, client) = server_and_client();
    server.pause();
    let (sender, receiver) = mpsc::channel();
    let waker = Mutex::new(None::<Waker>);

    thread::scope(|scope| {
        scope.spawn(|| {
            eventually(|| waker.lock().unwrap().is_some());
            sender.send(()).unwrap();
            waker.lock().unwrap().take().unwrap().wake();
        });
        // The request gives this thread a reason to wait on the socket. The paused server never
        // replies, so only the other thread's wake can end that wait.
        let mut request = pin!(client.exists("/").send());
        wait_or_panic(poll_fn(|cx| {
            assert!(request.as_mut().poll(cx).is_pending());
            *waker.lock().unwrap() = Some(cx.waker().clone());
            receiver.try_recv().map_or(Poll::Pending, Poll::Ready)
        }));
    });
    server.resume();
}

#[test]
fn wait_panics_in_a_background_task() {
    let (server, client) = server_and_client();
    let (sender, receiver) = mpsc::channel();

    client.spawn(|client| async move {
        let waiting = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| client.exists("/").wait()));
        let message = waiting.unwrap_err().downcast::<&str>().unwrap();
        sender.send(message).unwrap();
        client.create("/went-on", b"").await.unwrap();
    });

    let message = receiver.recv().unwrap();
    assert!(message.starts_with("a thread cannot wait for a client while it drives one"), "{message}");
    eventually(|| server.get("/went-on").is_some());
    assert!(wait_or_panic(client.exists("/")).is_ok());
}

#[test]
fn background_tasks_run_while_a_caller_drives_the_client() {
    let (server, client) = server_and_client();
    let (sender, receiver) = mpsc::channel();

    client.spawn(|client| async move {
        for round in 0..200 {
            client.create(&format!("/{round}"), b"").await.unwrap();
        }
        sender.send(()).unwrap();
    });
    while receiver.try_recv().is_err() {
        wait_or_panic(client.exists("/")).unwrap();
    }

    // The created nodes, and `/zookeeper`.
    assert_eq!(server.children("/").unwrap().len(), 201);
}

#[test]
fn a_background_task_that_keeps_yielding_holds_up_no_caller() {
    let (_server, client) = server_and_client();
    let (sender, receiver) = mpsc::channel();
    client.spawn(|_| {
        poll_fn(|cx| {
            cx.waker().wake_by_ref();
            Poll::Pending
        })
    });

    // The calls run in another thread, because a caller that is stuck polling the task could not
    // notice its own timeout.
    let calls = 500;
    thread::spawn(move || (0..calls).try_for_each(|_| sender.send(client.exists("/").wait().is_ok())));

    // Each call has its own limit. The task uses up its thread's time slices, so on a busy machine
    // every reply waits for the scheduler.
    for call in 0..calls {
        assert_eq!(receiver.recv_timeout(TIMEOUT), Ok(true), "call {call}");
    }
}

#[test]
fn a_panicking_waker_ends_the_client_but_not_the_waiting_thread() {
    let (server, client) = server_and_client();
    let mut states = client.states();
    server.pause();
    let mut request = client.exists("/").send();
    let waker = Waker::from(Arc::new(PanickingWaker));
    assert!(Pin::new(&mut request).poll(&mut Context::from_waker(&waker)).is_pending());

    // The reply makes the driver call the waker. Whichever thread drives the client catches the
    // panic, and ends the client as `Closed`.
    server.resume();
    // The stream of states ends when the client has ended.
    while wait_or_panic(states.next()).is_some() {}

    let error = wait_or_panic(client.exists("/")).unwrap_err();
    assert_matches!(error.kind(), ErrorKind::Ended { end: End::Closed, .. }, "{error}");
    eventually(|| server.connections() == 0);
}

thread_local! {
    static ON_EXIT: std::cell::RefCell<Option<CreateOnDrop>> = const { std::cell::RefCell::new(None) };
}

struct CreateOnDrop(Client);

impl Drop for CreateOnDrop {
    fn drop(&mut self) {
        wait_or_panic(self.0.create("/last-words", b"")).unwrap();
    }
}

#[test]
fn a_thread_local_destructor_can_wait_and_drop_clients() {
    let (server, client) = server_and_client();

    let thread_client = client.clone();
    let ending = thread::spawn(move || {
        // Thread-locals are destroyed in reverse order of first use. `ON_EXIT` is set before the
        // first wait, so its destructor runs when the thread-locals of `wait` are already gone.
        ON_EXIT.set(Some(CreateOnDrop(thread_client.clone())));
        wait_or_panic(thread_client.exists("/")).unwrap();
    });
    ending.join().unwrap();
    let mut states = client.states();
    assert!(server.get("/last-words").is_some());
    // The destructor has dropped its handle, so this is the last one. Dropping it closes the
    // session, which ends the stream of states.
    drop(client);
    while wait_or_panic(states.next()).is_some() {}

    assert!(server.sessions().is_empty());
}
