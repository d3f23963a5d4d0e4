//! TLS for connections to the in-memory server.

use std::{
    io::{self, Read, Write},
    sync::Arc,
};

use bytes::BytesMut;
use rustls::{
    RootCertStore, ServerConfig, ServerConnection,
    crypto::ring,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::WebPkiClientVerifier,
};
use x509_cert::{Certificate, der::Decode};

use super::socket::Disconnected;
use crate::Identity;

/// The authorities that issue certificates for clients.
#[derive(Clone, Debug)]
pub(super) struct ClientAuth {
    pub(super) pem: String,
    /// Whether the server refuses clients without a certificate.
    pub(super) is_required: bool,
}

#[derive(Clone, Debug)]
pub(super) struct TlsAcceptor(Arc<ServerConfig>);

impl TlsAcceptor {
    /// Creates an acceptor that presents `identity`. With `clients`, it also asks each client for a
    /// certificate.
    ///
    /// # Errors
    ///
    /// When a certificate or key is invalid.
    pub(super) fn new(identity: &Identity, clients: Option<&ClientAuth>) -> io::Result<Self> {
        #[allow(deprecated, reason = "nothing here needs post-quantum algorithms")]
        let provider = Arc::new(ring::default_provider());
        let config = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?;
        let config = match clients {
            None => config.with_no_client_auth(),
            Some(ClientAuth { pem, is_required }) => {
                let mut roots = RootCertStore::empty();
                for root in CertificateDer::pem_slice_iter(pem.as_bytes()) {
                    roots.add(root.map_err(io::Error::other)?).map_err(io::Error::other)?;
                }
                let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
                let verifier = if *is_required { verifier } else { verifier.allow_unauthenticated() };
                config.with_client_cert_verifier(verifier.build().map_err(io::Error::other)?)
            }
        };
        let chain = CertificateDer::pem_slice_iter(identity.certificates.as_bytes()).collect::<Result<Vec<_>, _>>();
        let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).map_err(io::Error::other)?;
        let config = config.with_single_cert(chain.map_err(io::Error::other)?, key).map_err(io::Error::other)?;
        Ok(Self(Arc::new(config)))
    }

    pub(super) fn accept(&self) -> io::Result<TlsConnection> {
        let mut connection = ServerConnection::new(self.0.clone()).map_err(io::Error::other)?;
        // By default, rustls buffers only 64 KiB, and `encrypt` would fail on a larger reply.
        connection.set_buffer_limit(None);
        Ok(TlsConnection { connection: Box::new(connection), is_certificate_reported: false })
    }
}

pub(super) struct TlsConnection {
    connection: Box<ServerConnection>,
    is_certificate_reported: bool,
}

impl TlsConnection {
    /// Decrypts received bytes. TLS may have an answer, which [`write`](Self::write) must send.
    pub(super) fn decrypt(&mut self, mut ciphertext: &[u8], plain: &mut BytesMut) -> Result<(), Disconnected> {
        let mut piece = [0; 16 * 1024];
        while !ciphertext.is_empty() {
            self.connection.read_tls(&mut ciphertext).map_err(|_| Disconnected)?;
            self.connection.process_new_packets().map_err(|_| Disconnected)?;
            while let Ok(count @ 1..) = self.connection.reader().read(&mut piece) {
                plain.extend_from_slice(&piece[..count]);
            }
        }
        Ok(())
    }

    /// Returns the subject of the client's certificate at the first call after the handshake, and
    /// `None` at all other calls.
    pub(super) fn take_subject(&mut self) -> Option<String> {
        if self.connection.is_handshaking() || self.is_certificate_reported {
            return None;
        }
        let certificates = self.connection.peer_certificates()?;
        self.is_certificate_reported = true;
        // The client's own certificate is the first, before those of its issuers.
        let certificate = Certificate::from_der(certificates.first()?).ok()?;
        Some(certificate.tbs_certificate.subject.to_string())
    }

    /// Encrypts bytes for the next [`write`](Self::write).
    pub(super) fn encrypt(&mut self, plain: &[u8]) -> Result<(), Disconnected> {
        self.connection.writer().write_all(plain).map_err(|_| Disconnected)
    }

    pub(super) fn wants_write(&self) -> bool {
        self.connection.wants_write()
    }

    pub(super) fn write(&mut self, stream: &mut impl Write) -> io::Result<usize> {
        self.connection.write_tls(stream)
    }
}
