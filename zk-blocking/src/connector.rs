//! Connections that the caller opens, such as through a proxy.

use std::{fmt, io, net::TcpStream, sync::Arc};

use zk_proto::client::{Driver, Runtime, drive};

use crate::{Blocking, client_thread::ClientThread};

/// Opens a connection to a host and port.
pub(crate) type Connect = dyn Fn(&str, u16) -> io::Result<TcpStream> + Send + Sync;

/// A [`Runtime`](crate::embedding::Runtime) that opens connections with your function, for example
/// through a proxy or a tunnel. Pass it to
/// [`Builder::with_runtime`](crate::embedding::Builder::with_runtime).
///
/// The function gets the name and port of a server as the connect string has them. It looks up the
/// name, or leaves that to the proxy. The client calls it for each attempt, in a short-lived
/// thread, so it may block. Set time limits in it, because the client cannot stop the thread. With
/// TLS, the client encrypts inside the connection, and verifies the certificate against the
/// server's name.
///
/// ```no_run
/// use std::net::TcpStream;
/// use zk_blocking::{Connector, Wait};
///
/// # fn main() -> Result<(), zk_blocking::Error> {
/// // Here each server is behind a local port. A SOCKS or HTTP proxy works too, if its client
/// // returns a socket.
/// let tunnel = Connector::new(|_host, port| TcpStream::connect(("localhost", 10_000 + port)));
/// let client = zk_blocking::builder("zk1.internal:2181,zk2.internal:2182")?.with_runtime(tunnel).connect().wait()?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Connector(Arc<Connect>);

impl Connector {
    /// Creates a runtime that opens connections with `connect`.
    pub fn new(connect: impl Fn(&str, u16) -> io::Result<TcpStream> + Send + Sync + 'static) -> Self {
        Self(Arc::new(connect))
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connector")
    }
}

impl Runtime for Connector {
    fn seed(&self) -> [u8; 32] {
        Blocking.seed()
    }

    fn start(&self, driver: Driver) {
        ClientThread::start(driver, |driver, io| Box::pin(drive(driver, io.with_connector(self.0.clone()))));
    }

    fn start_in_own_thread(&self, driver: Driver) {
        // `start` already gives the driver its own thread.
        self.start(driver);
    }
}
