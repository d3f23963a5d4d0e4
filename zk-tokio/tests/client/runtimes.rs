//! Tokio-specific tests: runtime flavours, the paused clock, the ways to connect and their errors,
//! and spawning the driver.

use std::{assert_matches, io, time::Duration};

use tokio::{
    io::BufStream,
    net::TcpStream,
    runtime::{self, Runtime},
};
use zk_proto::client::Io;
use zk_testing::TestServer;
use zk_tokio::{Backoff, Builder, Connector, End, ErrorKind, TokioIo, session::Sent};

/// The limit for every awaited event.
const TIMEOUT: Duration = Duration::from_secs(60);

fn one_thread() -> Runtime {
    runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

fn many_threads() -> Runtime {
    runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

fn builder(server: &TestServer) -> Builder {
    // These tests run in real time, so keep any retries short.
    let backoff = Backoff { initial: Duration::from_millis(10), max: Duration::from_millis(100) };
    zk_tokio::builder(&server.connect_string()).unwrap().backoff(backoff)
}

async fn in_time<F: Future>(future: F) -> F::Output {
    tokio::time::timeout(TIMEOUT, future).await.expect("timed out")
}

#[test]
fn an_invalid_connect_string_is_refused() {
    one_thread().block_on(async {
        for servers in ["", "host:0", "host:port", "/app", "host/app/"] {
            let error = zk_tokio::connect(servers).await.unwrap_err();
            assert_matches!(error.kind(), ErrorKind::ConnectString(_), "{servers}: {error:?}");
        }
    });
}

#[test]
fn a_connect_string_is_enough_to_connect() {
    let server = TestServer::start().unwrap();
    one_thread().block_on(async {
        let client = in_time(zk_tokio::connect(&server.connect_string())).await.unwrap();
        client.create("/node", b"data").await.unwrap();
        let config = server.connect_string().parse::<zk_tokio::ConnectString>().unwrap().into();
        let other = in_time(zk_tokio::builder_from_config(config).connect()).await.unwrap();
        assert_eq!(other.get_data("/node").await.unwrap().0, "data");
    });
}

#[test]
fn dropping_the_runtime_ends_its_clients_but_keeps_their_sessions() {
    for runtime in [one_thread(), many_threads()] {
        let server = TestServer::start().unwrap();
        let client = runtime.block_on(in_time(builder(&server).connect())).unwrap();
        assert_eq!(server.connections(), 1);

        drop(runtime);

        // The driver ended with its runtime, and no call may wait for it.
        let outcome = one_thread().block_on(in_time(client.exists("/").send()));
        assert_eq!(outcome.unwrap_err(), ErrorKind::Ended { end: End::Closed, sent: Sent::No }.into());
        // The driver had no chance to close the session, so it remains until it expires.
        assert_eq!(server.sessions().len(), 1);
    }
}

#[test]
fn a_client_with_a_dedicated_thread_outlives_the_runtime_that_connected_it() {
    let server = TestServer::start().unwrap();
    let client = one_thread().block_on(in_time(builder(&server).dedicated_thread().connect())).unwrap();

    let root = one_thread().block_on(in_time(client.exists("/").send()));

    assert!(root.unwrap().is_some());
}

#[test]
fn the_driver_can_be_spawned_on_a_multi_thread_runtime() {
    let server = TestServer::start().unwrap();
    many_threads().block_on(async {
        let (client, driver) = builder(&server).build([3; 32]);
        // This compiles only if the future is `Send`.
        let driving = tokio::spawn(zk_tokio::drive(driver));
        in_time(client.connected()).await.unwrap();
        drop(client);
        assert_eq!(in_time(driving).await.unwrap(), End::Closed);
    });
}

#[test]
fn the_clock_follows_tokios_paused_clock() {
    let runtime = runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let io = TokioIo::new();
        let before = io.now();
        std::thread::sleep(Duration::from_millis(2));
        assert_eq!(io.now(), before);

        tokio::time::advance(Duration::from_secs(1)).await;

        assert_eq!(io.now(), before + Duration::from_secs(1));
    });
}

#[tokio::test]
async fn a_connector_gets_unresolved_names_and_its_stream_is_flushed() -> Result<(), Box<dyn std::error::Error>> {
    let server = TestServer::start()?;
    let address = server.connect_string();
    let connector = Connector::new(move |host, port| {
        let address = address.clone();
        async move {
            assert_eq!(host.as_str(), "zk1.not-known-here");
            assert_eq!(port, 2181);
            // A `BufStream` holds small writes back, so requests arrive only if the driver flushes.
            Ok(BufStream::new(TcpStream::connect(address).await?))
        }
    });

    let client = zk_tokio::builder("zk1.not-known-here")?.with_runtime(connector).connect().await?;

    client.create("/a", b"1").await?;
    assert_eq!(client.get_data("/a").await?.0, "1");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn connect_error_includes_the_connector_error() -> Result<(), Box<dyn std::error::Error>> {
    let connector = Connector::new(|_, _| async { Err::<TcpStream, _>(io::Error::other("the proxy says no")) });

    let refused = zk_tokio::builder("zk1.not-known-here")?.with_runtime(connector).connect().await.unwrap_err();

    assert_matches!(refused.kind(), ErrorKind::Connect(_));
    let expected = "connector: the proxy says no; cause: the connection to zk1.not-known-here:2181 failed";
    assert!(refused.to_string().ends_with(expected), "{refused}");
    Ok(())
}

#[tokio::test]
async fn a_timeout_of_a_lazy_client_names_the_cause_for_each_server() {
    // The local end of a connection refuses connections. On macOS, a socket that is only bound
    // would not answer.
    let peer = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let closed = socket.connect(peer.local_addr().unwrap()).await.unwrap();
    let address = closed.local_addr().unwrap().to_string();
    let client = zk_tokio::builder(&address).unwrap().request_timeout(Duration::from_millis(10)).connect_lazy();
    // Once the second dial has begun, the error of the first one is recorded.
    while client.metrics().dials < 2 {
        assert!(client.exists("/").await.is_err());
    }

    let message = client.get_data("/a").await.unwrap_err().to_string();

    assert!(message.contains(&format!("; not connected: {address}: ")) && message.contains("refused"), "{message}");
}
