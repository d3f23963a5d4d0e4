//! Exports the client's metrics in the format of Prometheus.
//!
//! ```text
//! cargo run -q -p zk-tokio --example metrics
//! ```
//!
//! The program serves the page over HTTP, requests it once, and prints it. The server needs tokio's
//! features `net`, `io-util` and `time`. To use a recorder instead, such as that of the crate
//! `metrics`, see `tests/zk-tests/examples/metrics_bridge.rs`.

use std::{error::Error, io, time::Duration};

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use zk_testing::TestServer;
use zk_tokio::Client;

/// Serves the metrics, for a program that has no HTTP server.
async fn serve(listener: TcpListener, client: Client) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                tokio::spawn(timeout(Duration::from_secs(5), answer(stream, client.clone())));
            }
            Err(_) => sleep(Duration::from_secs(1)).await,
        }
    }
}

async fn answer(mut stream: TcpStream, client: Client) -> io::Result<()> {
    let mut request = BufReader::new((&mut stream).take(8192)).lines();
    while request.next_line().await?.is_some_and(|line| !line.is_empty()) {}
    let page = client.metrics().to_prometheus();
    let head = "HTTP/1.0 200 OK\r\nContent-Type: text/plain; version=0.0.4";
    stream.write_all(format!("{head}\r\n\r\n{page}").as_bytes()).await
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let server = TestServer::start()?;
    let client = zk_tokio::connect(&server.connect_string()).await?;
    client.create("/app", b"").await?;
    for _ in 0..100 {
        client.get_data("/app").await?;
    }
    _ = client.get_data("/missing").await;

    let listener = TcpListener::bind("127.0.0.1:0").await?; // choose your address and port
    let address = listener.local_addr()?;
    tokio::spawn(serve(listener, client.clone()));

    let mut scraper = TcpStream::connect(address).await?;
    scraper.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
    let mut response = String::new();
    scraper.read_to_string(&mut response).await?;
    let (_, text) = response.split_once("\r\n\r\n").ok_or("the response has no body")?;
    print!("{text}");
    assert!(text.contains("zk_requests_total{operation=\"getData\",outcome=\"ok\"} 100\n"));
    assert!(text.contains("zk_requests_total{operation=\"getData\",outcome=\"error\"} 1\n"));
    assert!(text.contains("zk_request_seconds_bucket{operation=\"getData\",le=\"+Inf\"} 101\n"));
    client.close().await?;
    Ok(())
}
