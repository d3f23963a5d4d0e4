//! `Connector`, which opens connections with the caller's function.

use std::{
    assert_matches,
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll},
};

use async_std::{
    io::{BufWriter, Read, Write},
    net::TcpStream,
    task,
};
use zk_async_std::{Connector, ErrorKind};
use zk_testing::TestServer;

/// A connection that keeps what is written until it is flushed.
struct Buffered {
    input: TcpStream,
    output: BufWriter<TcpStream>,
}

impl Read for Buffered {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.input).poll_read(cx, buffer)
    }
}

impl Write for Buffered {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.output).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        chunks: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.output).poll_write_vectored(cx, chunks)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.output).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.output).poll_close(cx)
    }
}

type TestResult = Result<(), Box<dyn std::error::Error>>;

#[test]
fn a_connector_gets_unresolved_names_and_its_stream_is_flushed() -> TestResult {
    let server = TestServer::start()?;
    let address = server.connect_string();
    let connector = Connector::new(move |host, port| {
        let address = address.clone();
        async move {
            assert_eq!(host.as_str(), "zk1.not-known-here");
            assert_eq!(port, 2181);
            let input = TcpStream::connect(address).await?;
            Ok(Buffered { output: BufWriter::new(input.clone()), input })
        }
    });
    task::block_on(async {
        let client = zk_async_std::builder("zk1.not-known-here")?.with_runtime(connector).connect().await?;

        // These calls would get no reply if the driver did not flush the stream.
        client.create("/a", b"1").await?;
        assert_eq!(client.get_data("/a").await?.0, "1");
        Ok(())
    })
}

#[test]
fn connect_error_includes_the_connector_error() -> TestResult {
    let connector = Connector::new(|_, _| async { Err::<TcpStream, _>(io::Error::other("the proxy says no")) });
    let builder = zk_async_std::builder("zk1.not-known-here")?.fail_fast();

    let refused = task::block_on(builder.with_runtime(connector).connect()).unwrap_err();

    assert_matches!(refused.kind(), ErrorKind::Connect(_));
    assert!(refused.to_string().contains("the proxy says no"), "{refused}");
    Ok(())
}

#[test]
fn a_connector_runs_on_the_dedicated_thread() -> TestResult {
    let server = TestServer::start()?;
    let connector = Connector::new(|host: String, port| async move {
        assert_eq!(std::thread::current().name(), Some("zookeeper"));
        TcpStream::connect((host.as_str(), port)).await
    });
    let builder = zk_async_std::builder(&server.connect_string())?;

    // In either order of the two options, the connector runs on the client's own thread,
    // `zookeeper`.
    task::block_on(builder.clone().dedicated_thread().with_runtime(connector).connect())?;
    task::block_on(builder.with_runtime(connector).dedicated_thread().connect())?;
    Ok(())
}
