//! Prepared frames through tokio-rustls, on a current-thread runtime: the cost of TLS for any
//! client on tokio. It only knows that a frame begins with its length.

use std::{env, fs::File, io, io::BufReader, sync::Arc};

use bench_harness::{BIG, BIG_BYTES, BIG_DATA, BIG_WINDOW, Measure, Order, SMALL, WINDOW, Workload, requests};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{ClientConfig, RootCertStore, pki_types::ServerName},
};

fn main() -> io::Result<()> {
    let order = Order::from_args();
    let (request, window) = match order.workload {
        Workload::TlsReads => (requests::get_data(SMALL, false), WINDOW),
        Workload::TlsBigReads => (requests::get_data(BIG, false), BIG_WINDOW),
        Workload::TlsBigWrites => (requests::set_data(BIG, &BIG_DATA), BIG_WINDOW),
        _ => order.refuse(),
    };
    bench_harness::tokio_runtime(&order).block_on(async {
        let mut wire = Wire::connect(&order.server).await?;
        wire.window(&request, order.warm_up(), window).await?;
        let measure = Measure::begin();
        wire.window(&request, order.operations, window).await?;
        measure.print(&order);
        Ok(())
    })
}

/// A connection that reads whole frames into reused memory.
struct Wire {
    stream: TlsStream<TcpStream>,
    frame: Vec<u8>,
}

impl Wire {
    async fn connect(server: &str) -> io::Result<Self> {
        let path = env::var_os("BENCH_CERTIFICATE").ok_or(io::ErrorKind::NotFound)?;
        let mut roots = RootCertStore::empty();
        for certificate in rustls_pemfile::certs(&mut BufReader::new(File::open(path)?)) {
            roots.add(certificate?).map_err(io::Error::other)?;
        }
        let config = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
        let name = ServerName::try_from("localhost").map_err(io::Error::other)?;
        let stream = TcpStream::connect(server).await?;
        stream.set_nodelay(true)?;
        let stream = TlsConnector::from(Arc::new(config)).connect(name, stream).await?;
        let mut wire = Self { stream, frame: Vec::new() };
        wire.send(&requests::handshake()).await?;
        wire.receive().await?;
        Ok(wire)
    }

    async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.write_all(bytes).await?;
        self.stream.flush().await
    }

    /// Sends the same request this many times. Combines small requests into one write.
    async fn send_many(&mut self, request: &[u8], count: usize) -> io::Result<()> {
        if request.len() < BIG_BYTES {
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

    /// Makes this many requests. Sends half a window at once when there is room for it.
    async fn window(&mut self, request: &[u8], count: usize, window: usize) -> io::Result<()> {
        let mut to_send = count;
        let mut in_flight = 0;
        while to_send > 0 || in_flight > 0 {
            if to_send > 0 && in_flight <= window / 2 {
                let now = to_send.min(window - in_flight);
                self.send_many(request, now).await?;
                to_send -= now;
                in_flight += now;
            }
            self.receive().await?;
            in_flight -= 1;
        }
        Ok(())
    }
}
