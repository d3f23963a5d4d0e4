//! A stub ZooKeeper server for benchmarking clients. To be faster than any client, it answers whole
//! batches with prepared bytes, and stores no nodes.
//!
//! `bench-server [CERTIFICATE KEY]` prints the address that it listens on. Given a certificate, it
//! also prints a second address, for TLS. Each connection has a thread. Reads of some paths return
//! measurements, and writes to others cause events; see `bench_harness`.

mod frames;
mod replies;
mod state;

use std::{
    env,
    error::Error,
    io::{self, Read, Write},
    net::{TcpListener, TcpStream},
    sync::Arc,
    thread,
};

use rustls::{
    ServerConfig, ServerConnection, StreamOwned,
    crypto::ring,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};

use crate::{
    frames::Frames,
    replies::{Next, Responder},
    state::State,
};

/// Small, because there can be a thousand threads.
const STACK_BYTES: usize = 256 * 1024;

/// Replies are written early when this many bytes have accumulated.
const FLUSH_BYTES: usize = 1 << 20;

fn main() -> Result<(), Box<dyn Error>> {
    let state = Arc::new(State::default());
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut addresses = listener.local_addr()?.to_string();
    let args: Vec<String> = env::args().skip(1).collect();
    if let [certificate, key] = &args[..] {
        let tls = tls_config(certificate, key)?;
        let listener = TcpListener::bind("127.0.0.1:0")?;
        addresses = format!("{addresses} {}", listener.local_addr()?);
        let state = state.clone();
        thread::spawn(move || {
            accept(&listener, &state, move |stream, state| serve_tls(stream, tls.clone(), state));
        });
    }
    println!("{addresses}");
    accept(&listener, &state, |stream, state| serve(&mut &stream, state));
    Ok(())
}

fn accept(
    listener: &TcpListener,
    state: &Arc<State>,
    serve: impl Fn(TcpStream, &State) -> io::Result<()> + Clone + Send + 'static,
) {
    for stream in listener.incoming().flatten() {
        let state = state.clone();
        let serve = serve.clone();
        let run = move || {
            let _ = stream.set_nodelay(true);
            // A client may close its connection at any time.
            let _ = serve(stream, &state);
        };
        let thread = thread::Builder::new().stack_size(STACK_BYTES).spawn(run);
        thread.expect("failed to spawn a thread for the connection");
    }
}

/// Serves a connection. Requests that arrive in one socket read are answered in one write.
fn serve(stream: &mut (impl Read + Write), state: &State) -> io::Result<()> {
    let mut frames = Frames::default();
    let mut responder = Responder::new(state);
    let mut output = Vec::new();
    while frames.fill(stream)? {
        let mut step = Next::Continue;
        while let (Next::Continue, Some(frame)) = (step, frames.next()?) {
            step = responder.answer(frame, &mut output);
            if output.len() > FLUSH_BYTES {
                stream.write_all(&output)?;
                output.clear();
            }
        }
        stream.write_all(&output)?;
        output.clear();
        if step == Next::Close {
            break;
        }
    }
    Ok(())
}

fn tls_config(certificate: &str, key: &str) -> Result<Arc<ServerConfig>, Box<dyn Error>> {
    let certificates = CertificateDer::pem_file_iter(certificate)?.collect::<Result<_, _>>()?;
    let key = PrivateKeyDer::from_pem_file(key)?;
    #[allow(deprecated, reason = "nothing here needs post-quantum algorithms")]
    let builder = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()));
    Ok(Arc::new(
        builder.with_safe_default_protocol_versions()?.with_no_client_auth().with_single_cert(certificates, key)?,
    ))
}

fn serve_tls(stream: TcpStream, config: Arc<ServerConfig>, state: &State) -> io::Result<()> {
    let mut connection = ServerConnection::new(config).map_err(io::Error::other)?;
    // With the default limit, a batch of replies would be written in pieces of 64 kB.
    connection.set_buffer_limit(None);
    serve(&mut StreamOwned::new(connection, stream), state)
}
