//! States in which a client and an in-memory server have nothing to do, and must sleep.

use std::{
    io::{self, Write},
    net::TcpStream,
    sync::Arc,
    thread,
};

use rustls::pki_types::{CertificateDer, pem::PemObject};
use zk_blocking::Wait;
use zk_proto::{
    Config, ConnectString, Session,
    session::{Event, State},
    tls::Tls,
};
use zk_testing::{Authority, TestServer};

use crate::{
    Outcome,
    loops::{SESSION_TIMEOUT, connect, examples::one_thread},
};

const LARGE_BYTES: usize = 1_000_000;

/// Enough large writes to fill the buffers of both sockets.
const LARGE_WRITES: usize = 16;

/// Prints the server's port, and waits until the observer closes standard input.
fn be_observed(port: u16) -> Outcome {
    println!("{port}");
    io::stdin().read_line(&mut String::new())?;
    Ok(())
}

fn start_server() -> io::Result<TestServer> {
    TestServer::builder().max_session_timeout(SESSION_TIMEOUT).start()
}

pub(crate) async fn idle_client(name: &str) -> Outcome {
    let server = start_server()?;
    let client = connect(name, &server.connect_string()).await?;
    client.create("/before", b"").await?;
    be_observed(server.port())?;
    client.create("/after", b"").await?;
    Ok(())
}

pub(crate) fn idle_session() -> Outcome {
    let server = start_server()?;
    let session: Session<(), ()> =
        Session::new(Config::from(server.connect_string().parse::<ConnectString>()?), [7; 32]);
    let (sender, connected) = std::sync::mpsc::channel();
    thread::spawn(move || {
        let report = |event, _: &mut _| match event {
            Event::State(State::Connected { .. }) => Ok(sender.send(())?),
            _ => Ok(()),
        };
        _ = one_thread::drive(session, report);
    });
    connected.recv()?;
    be_observed(server.port())
}

pub(crate) async fn blocked_client(name: &str) -> Outcome {
    let server = start_server()?;
    let client = connect(name, &server.connect_string()).await?;
    client.create("/large", b"").await?;
    server.pause();
    let data = vec![0; LARGE_BYTES];
    let writes: Vec<_> = (0..LARGE_WRITES).map(|_| client.set_data("/large", &data[..]).send()).collect();
    be_observed(server.port())?;
    server.resume();
    for write in writes {
        write.await?;
    }
    Ok(())
}

pub(crate) fn blocked_server() -> Outcome {
    let server = start_server()?;
    zk_blocking::connect(&server.connect_string())?.create("/large", &vec![0; LARGE_BYTES][..]).wait()?;
    let stream = TcpStream::connect(server.address())?;
    thread::spawn(|| request_without_reading(stream));
    be_observed(server.port())
}

pub(crate) fn blocked_tls_server() -> Outcome {
    let authority = Authority::new("the test's authority");
    let server =
        TestServer::builder().max_session_timeout(SESSION_TIMEOUT).tls(&authority.issue(["127.0.0.1"])).start()?;
    let builder = zk_blocking::builder(&server.connect_string())?.tls(Tls::builder().roots(authority.pem()).build()?);
    builder.connect().wait()?.create("/large", &vec![0; LARGE_BYTES][..]).wait()?;

    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(authority.pem().as_bytes())?)?;
    let provider = zk_proto::internal::default_provider()?;
    let config = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let config = config.with_root_certificates(roots).with_no_client_auth();
    let tls = rustls::ClientConnection::new(Arc::new(config), server.address().ip().into())?;
    let stream = rustls::StreamOwned::new(tls, TcpStream::connect(server.address())?);
    thread::spawn(|| request_without_reading(stream));
    be_observed(server.port())
}

/// Keeps requesting `/large`, so that the server has both a blocked write and unread input.
fn request_without_reading(mut stream: impl Write) -> io::Result<()> {
    let frame = |fields: &[&[u8]]| {
        let body = fields.concat();
        [&(body.len() as u32).to_be_bytes()[..], &body].concat()
    };
    let timeout = (SESSION_TIMEOUT.as_millis() as u32).to_be_bytes();
    // Protocol version and zxid, timeout, session id, password, read-only flag.
    stream.write_all(&frame(&[&[0; 12], &timeout, &[0; 8], &frame(&[&[0; 16]]), &[0]]))?;
    // xid, the code of `getData`, path, watch flag.
    let requests = frame(&[&1_u32.to_be_bytes(), &4_u32.to_be_bytes(), &frame(&[b"/large"]), &[0]]).repeat(1000);
    loop {
        stream.write_all(&requests)?;
    }
}
