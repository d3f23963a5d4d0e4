//! Conformance scenarios for connecting: by name and by address, and to servers that refuse, are
//! silent or start late. One scenario also uses a client from threads that have no runtime.

use std::{
    future::Future,
    pin::pin,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
    time::{Duration, Instant},
};

use zk_proto::{client::ErrorKind, session::State};

use crate::conformance::{
    EVENT_TIMEOUT, SHORT_TIMEOUT, TestContext, event_so_far,
    faults::endpoints::{BlackHole, ClosedPort, SilentListener, closing_listener, ipv6_proxy_to},
    with_timeout,
};

pub async fn a_failure_to_connect_names_each_server_and_its_cause(context: TestContext) {
    let closed = ClosedPort::new();
    let silent = SilentListener::new();
    let servers = format!("{},{},{},name.invalid:1", closed.address(), silent.address(), closing_listener());
    let builder = context.builder(&servers).link_timeout(SHORT_TIMEOUT).connect_timeout(EVENT_TIMEOUT).fail_fast();
    let error = with_timeout(builder.connect()).await.unwrap_err();

    let ErrorKind::Connect(failure) = error.kind() else { panic!("{error:?}") };
    // The causes are in the order of the connect string.
    let causes: Vec<&str> = failure.servers.iter().map(|(_, cause)| cause.as_deref().unwrap_or("none")).collect();
    assert!(causes[0].contains("refused"), "{error}");
    assert!(causes[1].contains("no answer in time"), "{error}");
    assert!(causes[2].contains("closed") || causes[2].contains("reset"), "{error}");
    // A slow name server may need more than the attempt's time limit to reject the name.
    assert!(causes[3].contains("does not resolve") || causes[3].contains("no answer in time"), "{error}");
    for (server, _) in &failure.servers {
        assert!(error.to_string().contains(&server.to_string()), "{error}");
    }
}

pub async fn a_lazy_client_takes_requests_before_there_is_a_server(context: TestContext) {
    let server = context.server();
    server.stop();
    let client = context.builder(&server.connect_string()).connect_lazy();
    let created = client.create("/node", b"").send();
    assert_eq!(client.state(), State::Connecting);
    assert_eq!(client.session(), None);

    server.start_again();
    let (_, watcher) = with_timeout(client.exists("/later").watch()).await.unwrap();

    with_timeout(created).await.unwrap();
    with_timeout(client.connected()).await.unwrap();
    assert!(client.session().is_some());
    client.create("/later", b"").await.unwrap();
    // The watch must work, even if it was requested before the client had a session. Its event is
    // already here, because the server sends it before the reply to `create`.
    assert!(event_so_far(watcher.changed()).is_some());
}

pub async fn a_request_is_made_from_any_thread_and_runtime(context: TestContext) {
    let client = context.client().await;

    let threads: Vec<_> = (0..4)
        .map(|number| {
            let client = client.clone();
            thread::spawn(move || block_on(async { client.create(&format!("/{number}"), b"").await }))
        })
        .collect();
    for thread in threads {
        thread.join().unwrap().unwrap();
    }

    assert_eq!(client.get_children("/").await.unwrap().0.to_sorted(), ["0", "1", "2", "3"]);
}

fn block_on<F: Future>(future: F) -> F::Output {
    struct Unpark(Thread);

    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

/// The time limit of one connection attempt. If a working server misses it, the client retries.
const LINK_TIMEOUT: Duration = Duration::from_millis(400);

pub async fn servers_that_refuse_or_stay_silent_are_left_for_the_next(context: TestContext) {
    let closed = ClosedPort::new();
    let silent = SilentListener::new();
    let black_hole = BlackHole::new();
    let servers = format!("{},{},{},{}", closed.address(), silent.address(), black_hole.address(), context.servers());

    // Repeats, because each client tries the servers in a random order.
    for _ in 0..8 {
        let client = with_timeout(context.builder(&servers).link_timeout(LINK_TIMEOUT).connect()).await.unwrap();
        assert_eq!(client.server().unwrap().port, context.address().port());
        assert!(client.exists("/").await.unwrap().is_some());
    }
}

pub async fn connecting_to_silent_servers_ends_at_its_timeout(context: TestContext) {
    let silent = SilentListener::new();
    let black_hole = BlackHole::new();
    let servers = format!("{},{}", silent.address(), black_hole.address());
    // No attempt can succeed, so attempts may be short. The exact times do not matter, as long as
    // the client gets to try both servers within `limit`.
    let limit = SHORT_TIMEOUT;

    let begin = Instant::now();
    let builder = context.builder(&servers).link_timeout(LINK_TIMEOUT / 4).connect_timeout(limit);
    let error = with_timeout(builder.connect()).await.unwrap_err();

    assert!(begin.elapsed() >= limit);
    let ErrorKind::Connect(failure) = error.kind() else { panic!("{error:?}") };
    assert_eq!(failure.waited, limit);
    for (server, cause) in &failure.servers {
        assert!(cause.as_deref().is_some_and(|cause| cause.contains("no answer in time")), "{server}: {cause:?}");
    }
}

pub async fn a_server_may_be_named_by_its_ipv6_address(context: TestContext) {
    let address = ipv6_proxy_to(context.address());

    let client = context.connect(&context.below(&address.to_string())).await;

    assert!(client.exists("/").await.unwrap().is_some());
    assert_eq!(client.server().unwrap().to_string(), address.to_string());
}

pub async fn a_name_is_looked_up(context: TestContext) {
    let server = format!("localhost:{}", context.address().port());

    let client = context.connect(&context.below(&server)).await;

    assert!(client.exists("/").await.unwrap().is_some());
    assert_eq!(client.server().unwrap().to_string(), server);
}
