//! A session and an in-memory server that talk TLS without sockets, in virtual time.

use std::collections::HashSet;
use std::io::{Read, Write};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use rustls::{
    RootCertStore, ServerConfig, ServerConnection,
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::WebPkiClientVerifier,
};
use zk_proto::{
    Config, ConnectString, Instant, LinkId, Machine, Session, Wants,
    request::{GetData, SetData, Version},
    session::{DisconnectReason, Event, RequestError, State, SubmitOptions},
    tls::{Secured, Tls},
};
use zk_testing::{
    Authority, Identity, Server,
    server::{ConnectionId, Options},
};

/// How the server answers.
pub(crate) enum ServerProtocol {
    Tls(Arc<ServerConfig>),
    Plain,
    /// Sends these bytes, and ignores everything that it receives.
    FixedBytes(Vec<u8>),
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    #[allow(deprecated, reason = "nothing here needs post-quantum algorithms")]
    Arc::new(ring::default_provider())
}

/// Returns a server that presents an identity, and requires a client certificate issued by
/// `clients` if that is given.
pub(crate) fn tls_server(identity: &Identity, clients: Option<&Authority>) -> ServerProtocol {
    tls_server_from_pem(
        identity.certificates.as_bytes(),
        identity.key.as_bytes(),
        clients.map(|clients| clients.pem().into()),
    )
}

/// Does the same as [`tls_server`], with PEM texts.
pub(crate) fn tls_server_from_pem(certificates: &[u8], key: &[u8], clients: Option<Vec<u8>>) -> ServerProtocol {
    let provider = provider();
    let config = ServerConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions().unwrap();
    let config = match clients {
        None => config.with_no_client_auth(),
        Some(authority) => {
            let mut roots = RootCertStore::empty();
            roots.add(CertificateDer::from_pem_slice(&authority).unwrap()).unwrap();
            let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build().unwrap();
            config.with_client_cert_verifier(verifier)
        }
    };
    let chain = CertificateDer::pem_slice_iter(certificates).collect::<Result<_, _>>().unwrap();
    let key = PrivateKeyDer::from_pem_slice(key).unwrap();
    ServerProtocol::Tls(Arc::new(config.with_single_cert(chain, key).unwrap()))
}

/// The server's end of a link.
struct ServerEnd {
    link: LinkId,
    tls: Option<ServerConnection>,
    connection: ConnectionId,
    /// Decrypted bytes that the server has not handled yet.
    from_client: BytesMut,
    to_client: BytesMut,
}

impl ServerEnd {
    /// Appends the client's bytes to `from_client`, decrypted if the server uses TLS.
    fn receive(&mut self, mut bytes: &[u8]) -> Result<(), rustls::Error> {
        let Some(tls) = &mut self.tls else {
            self.from_client.extend_from_slice(bytes);
            return Ok(());
        };
        while !bytes.is_empty() {
            tls.read_tls(&mut bytes).unwrap();
            tls.process_new_packets()?;
            let mut buffer = [0; 20_000];
            while let Ok(count @ 1..) = tls.reader().read(&mut buffer) {
                self.from_client.extend_from_slice(&buffer[..count]);
            }
        }
        Ok(())
    }
}

/// A client session and its server. [`run`](Self::run) moves bytes between them.
pub(crate) struct SessionAndServer {
    /// The sans-IO session inside its TLS layer. Each request is tagged with a `u32` number.
    pub(crate) tls_session: Secured<Session<u32>>,
    protocol: ServerProtocol,
    server: Server,
    server_end: Option<ServerEnd>,
    /// Bytes that have arrived at the client, and that it has not consumed yet.
    input: BytesMut,
    pub(crate) now: Instant,
    /// The most bytes that one `step` delivers to the client.
    pub(crate) chunk_size: usize,
    /// The server's error, if TLS failed there.
    pub(crate) server_error: Option<String>,
    /// The last failure that the client reported.
    pub(crate) client_error: Option<String>,
    /// How often the session has reported why a link failed.
    pub(crate) reported_failures: u32,
    pub(crate) is_connected: bool,
    /// The data of each completed read, with the `number` that was passed to `submit_read`.
    pub(crate) reads: Vec<(u32, Bytes)>,
    /// The numbers of unanswered writes, to tell their replies from those of reads.
    pending_writes: HashSet<u32>,
    /// The number and error of each failed request.
    pub(crate) failed_requests: Vec<(u32, RequestError)>,
    /// How many transmits the client may send in one call of `step`.
    pub(crate) transmits_per_step: usize,
    /// The size in bytes of the client's largest transmit so far.
    pub(crate) longest_transmit: usize,
}

/// The node that all reads and writes address. Every server has it.
const PATH: &str = "/zookeeper/quota";

impl SessionAndServer {
    pub(crate) fn new(servers: &str, tls: Option<Tls>, protocol: ServerProtocol) -> Self {
        const SESSION_SEED: [u8; 32] = [7; 32];
        let config = Config::from(servers.parse::<ConnectString>().unwrap());
        Self {
            tls_session: Secured::new(Session::new(config, SESSION_SEED), tls),
            protocol,
            server: Server::new(Options::default(), 1),
            server_end: None,
            input: BytesMut::new(),
            now: Instant::ORIGIN,
            chunk_size: usize::MAX,
            server_error: None,
            client_error: None,
            reported_failures: 0,
            is_connected: false,
            reads: Vec::new(),
            pending_writes: HashSet::new(),
            failed_requests: Vec::new(),
            transmits_per_step: usize::MAX,
            longest_transmit: 0,
        }
    }

    pub(crate) fn submit_read(&mut self, number: u32) {
        let session = self.tls_session.get_mut();
        session.submit(&GetData::new(PATH), number, SubmitOptions::default()).map_err(|_| ()).unwrap();
    }

    pub(crate) fn submit_write(&mut self, number: u32, data: &Bytes) {
        let request = SetData { path: PATH, data: data.into(), version: Version::Any };
        self.tls_session.get_mut().submit(&request, number, SubmitOptions::default()).map_err(|_| ()).unwrap();
        self.pending_writes.insert(number);
    }

    pub(crate) fn link(&self) -> LinkId {
        self.server_end.as_ref().expect("a link is open").link
    }

    /// Sends bytes from the server without a request.
    pub(crate) fn send_unsolicited(&mut self, bytes: &[u8]) {
        let server_end = self.server_end.as_mut().unwrap();
        server_end.tls.as_mut().unwrap().writer().write_all(bytes).unwrap();
    }

    /// Changes the server's keys, and requests the same from the client.
    pub(crate) fn change_keys(&mut self) {
        let server_end = self.server_end.as_mut().unwrap();
        server_end.tls.as_mut().unwrap().refresh_traffic_keys().unwrap();
    }

    /// Sends the server's `close_notify` alert, but keeps the connection open.
    pub(crate) fn close_tls(&mut self) {
        let server_end = self.server_end.as_mut().unwrap();
        server_end.tls.as_mut().unwrap().send_close_notify();
    }

    /// Makes a request, and changes the server's answer on its way to the client.
    pub(crate) fn submit_and_tamper(&mut self, number: u32, change: impl FnOnce(&mut BytesMut)) {
        self.submit_read(number);
        // Deliver the request to the server, but nothing back yet.
        let chunk_size = std::mem::replace(&mut self.chunk_size, 0);
        self.run();
        self.chunk_size = chunk_size;
        change(&mut self.server_end.as_mut().unwrap().to_client);
    }

    /// Steps until neither side makes progress, or a link has failed.
    pub(crate) fn run(&mut self) {
        for _ in 0..200_000 {
            if !self.step() || self.client_error.is_some() {
                return;
            }
        }
        panic!("the exchange does not end");
    }

    /// Runs and advances the time until a link has failed. Returns the error.
    pub(crate) fn run_to_failure(&mut self) -> String {
        for _ in 0..1_000 {
            self.run();
            if let Some(failure) = self.client_error.clone() {
                return failure;
            }
            self.now = self.now + Duration::from_millis(100);
        }
        panic!("no link has failed");
    }

    /// Exchanges bytes once, and records the session's events. Returns whether anything happened.
    pub(crate) fn step(&mut self) -> bool {
        // Picks up a TLS failure of the previous step, which makes `run` stop.
        if let Some(failure) = self.tls_session.last_failure() {
            self.client_error = Some(failure.to_owned());
        }
        let mut made_progress = self.update_link();
        made_progress |= self.pump_client();
        made_progress |= self.pump_server();
        if self.tls_session.poll_timeout().is_some_and(|due| due <= self.now) {
            self.tls_session.handle_timeout(self.now);
            made_progress = true;
        }

        self.record_events();
        made_progress
    }

    /// Opens or closes the connection, as the session requests. Returns whether it opened one.
    fn update_link(&mut self) -> bool {
        let current_link = self.server_end.as_ref().map(|server_end| server_end.link);
        match self.tls_session.wants() {
            Wants::Link { id, .. } if current_link == Some(id) => false,
            Wants::Link { id, .. } => {
                self.dial(id);
                true
            }
            Wants::Offline | Wants::Nothing(_) => {
                self.server_end = None;
                false
            }
        }
    }

    fn record_events(&mut self) {
        while let Some(event) = self.tls_session.get_mut().poll_event() {
            match event {
                Event::State(State::Connected { .. }) => self.is_connected = true,
                Event::State(_) => self.is_connected = false,
                // The session must report the same error as the TLS layer.
                Event::LinkFailed { cause: DisconnectReason::Transport(reported), .. } => {
                    assert_eq!(Some(&*reported), self.tls_session.last_failure());
                    self.reported_failures += 1;
                }
                Event::Reply { tag, result: Err(error) } => self.failed_requests.push((tag, error)),
                Event::Reply { tag, result: Ok(reply) } => {
                    let was_write = self.pending_writes.remove(&tag);
                    if !was_write {
                        self.reads.push((tag, reply.decode::<GetData>().unwrap().data.unwrap_or_default()));
                    }
                }
                _ => {}
            }
        }
    }

    fn dial(&mut self, link: LinkId) {
        let tls = match &self.protocol {
            ServerProtocol::Tls(config) => {
                let mut tls = ServerConnection::new(config.clone()).unwrap();
                tls.set_buffer_limit(None);
                Some(tls)
            }
            ServerProtocol::Plain | ServerProtocol::FixedBytes(_) => None,
        };
        let to_client = match &self.protocol {
            ServerProtocol::FixedBytes(bytes) => BytesMut::from(&bytes[..]),
            ServerProtocol::Tls(_) | ServerProtocol::Plain => BytesMut::new(),
        };
        let connection = self.server.connect(([127, 0, 0, 1], 50_000).into(), self.now);
        self.input.clear();
        self.server_end = Some(ServerEnd { link, tls, connection, from_client: BytesMut::new(), to_client });
        self.tls_session.handle_connected(link, self.now);
    }

    /// Delivers one chunk to the client, and decrypts the client's output into `from_client`.
    /// Returns whether any bytes moved.
    fn pump_client(&mut self) -> bool {
        let Some(server_end) = &mut self.server_end else { return false };
        let mut made_progress = false;
        let count = self.chunk_size.min(server_end.to_client.len());
        if count > 0 {
            self.input.extend_from_slice(&server_end.to_client.split_to(count));
            self.tls_session.handle_input(server_end.link, &mut self.input, self.now);
            made_progress = true;
        }
        for _ in 0..self.transmits_per_step {
            let Some(mut transmit) = self.tls_session.poll_transmit(server_end.link, self.now) else { break };
            self.longest_transmit = self.longest_transmit.max(transmit.remaining());
            let bytes = transmit.copy_to_bytes(transmit.remaining());
            made_progress = true;
            if let Err(error) = server_end.receive(&bytes) {
                self.server_error.get_or_insert(error.to_string());
            }
        }
        made_progress
    }

    /// Lets the server handle `from_client`, and encrypts its replies into `to_client`. Returns
    /// whether any bytes moved.
    fn pump_server(&mut self) -> bool {
        let Some(server_end) = &mut self.server_end else { return false };
        if matches!(self.protocol, ServerProtocol::FixedBytes(_)) {
            return false;
        }
        let before = (server_end.from_client.len(), server_end.to_client.len());
        self.server.handle_input(server_end.connection, &mut server_end.from_client, self.now);
        while let Some(bytes) = self.server.poll_transmit(server_end.connection) {
            match &mut server_end.tls {
                None => server_end.to_client.extend_from_slice(&bytes),
                Some(tls) => tls.writer().write_all(&bytes).unwrap(),
            }
        }
        if let Some(tls) = &mut server_end.tls {
            let mut encrypted = Vec::new();
            while tls.wants_write() {
                tls.write_tls(&mut encrypted).unwrap();
            }
            server_end.to_client.extend_from_slice(&encrypted);
        }
        before != (server_end.from_client.len(), server_end.to_client.len())
    }
}
