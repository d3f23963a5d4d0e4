//! Measures what TLS costs any client on tokio. The program sends pre-encoded requests through
//! tokio-rustls on a current-thread runtime, and reads the replies without decoding them.

use std::{env, io, sync::Arc};

use bench_harness::{
    Args, LARGE_BYTES, LARGE_DATA, LARGE_NODE, LARGE_WINDOW, Measurement, SMALL_NODE, WINDOW, Workload, requests,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        ClientConfig, RootCertStore,
        crypto::ring,
        pki_types::{CertificateDer, ServerName, pem::PemObject},
    },
};

fn main() -> io::Result<()> {
    let args = Args::from_command_line();
    let (request, window) = match args.workload {
        Workload::TlsReads => (requests::get_data(SMALL_NODE), WINDOW),
        Workload::TlsLargeReads => (requests::get_data(LARGE_NODE), LARGE_WINDOW),
        Workload::TlsLargeWrites => (requests::set_data(LARGE_NODE, &LARGE_DATA), LARGE_WINDOW),
        _ => args.exit_unsupported(),
    };
    bench_harness::tokio_runtime(&args).block_on(async {
        let mut connection = Connection::connect(&args.server).await?;
        connection.pipeline(&request, args.warm_up(), window).await?;
        let measurement = Measurement::begin();
        connection.pipeline(&request, args.operations, window).await?;
        measurement.print(&args);
        Ok(())
    })
}

/// A connection that reads whole frames into reused memory.
struct Connection {
    stream: TlsStream<TcpStream>,
    frame: Vec<u8>,
}

impl Connection {
    async fn connect(server: &str) -> io::Result<Self> {
        let path = env::var_os("BENCH_CERTIFICATE").ok_or(io::ErrorKind::NotFound)?;
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_file_iter(path).map_err(io::Error::other)? {
            roots.add(certificate.map_err(io::Error::other)?).map_err(io::Error::other)?;
        }
        #[allow(deprecated, reason = "nothing here needs post-quantum algorithms")]
        let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let name = ServerName::try_from("localhost").map_err(io::Error::other)?;
        let stream = TcpStream::connect(server).await?;
        stream.set_nodelay(true)?;
        let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
        let mut connection = Self { stream, frame: Vec::new() };
        connection.send(&requests::handshake()).await?;
        connection.receive().await?;
        Ok(connection)
    }

    async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes).await?;
        self.stream.flush().await
    }

    /// Sends the same request `count` times. Combines small requests into one write.
    async fn send_many(&mut self, request: &[u8], count: usize) -> io::Result<()> {
        if request.len() < LARGE_BYTES {
            return self.send(&request.repeat(count)).await;
        }
        for _ in 0..count {
            self.send(request).await?;
        }
        Ok(())
    }

    async fn receive(&mut self) -> io::Result<()> {
        let length = self.stream.read_u32().await? as usize;
        if self.frame.len() < length {
            self.frame.resize(length, 0);
        }
        self.stream.read_exact(&mut self.frame[..length]).await.map(|_| ())
    }

    /// Makes `count` requests, with at most `window` in flight. Refills the window whenever it is
    /// half empty.
    async fn pipeline(&mut self, request: &[u8], count: usize, window: usize) -> io::Result<()> {
        let mut to_send = count;
        let mut in_flight = 0;
        while to_send > 0 || in_flight > 0 {
            if to_send > 0 && in_flight <= window / 2 {
                let sendable = to_send.min(window - in_flight);
                self.send_many(request, sendable).await?;
                to_send -= sendable;
                in_flight += sendable;
            }
            self.receive().await?;
            in_flight -= 1;
        }
        Ok(())
    }
}
