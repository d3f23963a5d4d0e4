//! Connections that the caller opens, such as through a proxy.

use std::{
    future::Future,
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll},
};

use async_std::io::{Read, Write};
use bytes::BytesMut;
use zk_proto::{
    client::{Driver, OwnThread, Runtime, drive},
    internal::{ConnectorIo, StreamIo, first_chunk},
};

use crate::{AsyncStd, AsyncStdIo, io::read_into, standby};

/// A [`Runtime`](crate::embedding::Runtime) that opens connections with your function, for example
/// through a proxy or a tunnel. Pass it to
/// [`Builder::with_runtime`](crate::embedding::Builder::with_runtime).
///
/// The function gets the name and port of a server as the connect string has them. It looks up the
/// name, or leaves that to the proxy. It is called again for each attempt, and its future is
/// dropped when that takes [too long](crate::Config::link_timeout). With TLS, the client encrypts
/// inside the connection, and verifies the certificate against the server's name.
///
/// ```no_run
/// use async_std::net::TcpStream;
/// use zk_async_std::Connector;
///
/// # async fn example() -> Result<(), zk_async_std::Error> {
/// // Here each server is behind a local port. A SOCKS or HTTP proxy works too, if its client
/// // returns a stream.
/// let tunnel = Connector::new(|_host, port| TcpStream::connect(("localhost", 10_000 + port)));
/// let client = zk_async_std::builder("zk1.internal:2181,zk2.internal:2182")?.with_runtime(tunnel).connect().await?;
/// # Ok(())
/// # }
/// ```
///
/// Set `TCP_NODELAY` on TCP sockets. Otherwise the system delays small requests.
///
/// While async-std's workers are blocked, the [standby](AsyncStd) polls the function and its
/// streams. It cannot run a task that the function has spawned.
///
/// With [`dedicated_thread`](crate::embedding::Builder::dedicated_thread), the function and its
/// streams run in the client's thread.
#[derive(Clone, Copy, Debug)]
pub struct Connector<C>(C);

impl<C> Connector<C> {
    /// Creates a runtime that opens connections with `connect`.
    pub fn new<F, S>(connect: C) -> Self
    where
        C: Fn(String, u16) -> F + Clone + Send + Sync + 'static,
        F: Future<Output = io::Result<S>> + Send + 'static,
        S: Read + Write + Unpin + Send + 'static,
    {
        Self(connect)
    }
}

impl<C, F, S> Runtime for Connector<C>
where
    C: Fn(String, u16) -> F + Clone + Send + Sync + 'static,
    F: Future<Output = io::Result<S>> + Send + 'static,
    S: Read + Write + Unpin + Send + 'static,
{
    fn seed(&self) -> [u8; 32] {
        AsyncStd.seed()
    }

    fn start(&self, driver: Driver) {
        let (driver, io) = AsyncStdIo::for_driver(driver);
        let io = ConnectorIo::new(io, self.0.clone());
        standby::start(driver, |driver| drive(driver, io)).map(async_std::task::spawn);
    }

    fn start_in_own_thread(&self, driver: Driver) {
        let connect = self.0.clone();
        OwnThread::start(driver, move |driver| {
            driver.set_log_thread(&crate::LOG_THREAD);
            let (driver, io) = AsyncStdIo::for_driver(driver);
            // The `OwnThread` wrapper tells the driver that it need not yield to callers.
            _ = async_std::task::block_on(drive(driver, OwnThread(ConnectorIo::new(io, connect))))
        });
    }
}

#[doc(hidden)]
impl<S: Read + Write + Unpin> StreamIo<S> for AsyncStdIo {
    fn poll_read_stream(stream: &mut S, cx: &mut Context<'_>, input: &mut BytesMut) -> Poll<io::Result<usize>> {
        read_into(stream, cx, input)
    }

    fn poll_write_stream(stream: &mut S, cx: &mut Context<'_>, chunks: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        Pin::new(stream).poll_write(cx, first_chunk(chunks))
    }

    fn poll_flush_stream(stream: &mut S, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(stream).poll_flush(cx)
    }
}
