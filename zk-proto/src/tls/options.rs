//! Builds a TLS configuration from files, texts and key stores.

use core::{fmt, time::Duration};
use std::{path::PathBuf, sync::Arc};

use rustls::{
    ClientConfig, RootCertStore,
    client::danger::ServerCertVerifier,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer},
    sign::{CertifiedKey, SingleCertAndKey},
};

#[cfg(feature = "tls-stores")]
use super::store::{self, KeyStore, Password};
use super::{
    Tls, TlsError,
    certificate::{Certificate, bad_encoding, chain_expiry},
    common_name::CommonNames,
    default_provider,
    identity::{self, PairError},
    input::{Input, LoadedFiles, MAX_FILE_BYTES},
    pem::{self, Kind},
    reload::{Built, Reloading},
    revocation::{self, Revocations},
    verify::Verifier,
};

/// How long to wait for a file that is a pipe.
const PIPE_TIMEOUT: Duration = Duration::from_secs(10);

/// Chooses which servers to trust, and which certificate to present. Made by [`Tls::builder`].
///
/// Texts are PEM, in UTF-8, or in UTF-16 with a byte-order mark.
/// Their line breaks may be of any kind, escaped as a literal
/// `\n`, or missing. Each text may contain other objects too, and the builder finds the key and the
/// certificate that belong together. Instead of the name of a file, the text itself is accepted
/// too. The feature `tls-stores` adds encrypted private keys, and key stores (PKCS #12 and JKS).
///
/// Files are read when the configuration is built, so errors in them are reported there. They are
/// checked again before each connection and by [`Tls::reload`], and a changed file takes effect
/// from then on. If the new contents are unusable, for example because a new key does not fit the
/// old certificate, the last good configuration stays in effect. [`Tls::reload_failures`] counts
/// that, and `tracing` gets a warning with the target `zk::tls`.
///
/// The size limit is 64 MiB for a file of revocation lists, and 4 MiB for any other file. A pipe or
/// a device is read once for each [`build`](Self::build), and must end within 10 s. An empty pipe
/// is an error.
#[derive(Clone, Default)]
#[must_use = "a builder does nothing until `build`"]
pub struct TlsBuilder {
    provider: Option<Arc<CryptoProvider>>,
    roots: Vec<RootSource>,
    identity: Option<IdentitySource>,
    #[cfg(feature = "tls-stores")]
    key_password: Option<Password>,
    crls: Vec<Input>,
    trusts_platform: bool,
    accepts_any_name: bool,
    accepts_common_name: bool,
    pipe_timeout: Option<Duration>,
}

#[derive(Clone, Debug)]
enum RootSource {
    Pem(Input),
    #[cfg(feature = "tls-stores")]
    Store(KeyStore),
}

#[derive(Clone, Debug)]
enum IdentitySource {
    Pem {
        certificates: Input,
        key: Input,
    },
    #[cfg(feature = "tls-stores")]
    Store(KeyStore),
}

impl TlsBuilder {
    /// Trusts the certificate authorities in a file. Also trusts a server whose own certificate is
    /// in the file, self-signed or not.
    ///
    /// A certificate is an authority (CA) if it has `CA:TRUE` or is of X.509 version 1. Any other
    /// certificate is trusted only if the server presents exactly that certificate. Revocation
    /// lists in the file are used as if given to [`revocations_file`](Self::revocations_file).
    pub fn roots_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.roots.push(RootSource::Pem(Input::File(path.into())));
        self
    }

    /// Trusts the authorities in a text, as [`roots_file`](Self::roots_file) does.
    pub fn roots(mut self, pem: impl AsRef<[u8]>) -> Self {
        self.roots.push(RootSource::Pem(Input::Given("roots", pem.as_ref().into())));
        self
    }

    /// Trusts the certificates in a trust store, as [`roots_file`](Self::roots_file) does.
    ///
    /// As in ZooKeeper's Java client, only trusted-certificate entries count, not the chains of
    /// private keys. In a store without keys, and in PEM, all certificates are trusted.
    #[cfg(feature = "tls-stores")]
    pub fn roots_store(mut self, store: KeyStore) -> Self {
        self.roots.push(RootSource::Store(store));
        self
    }

    /// Trusts the authorities that the platform trusts. This is the default if no roots are given.
    #[cfg(feature = "tls-platform")]
    pub fn platform_roots(mut self) -> Self {
        self.trusts_platform = true;
        self
    }

    /// Presents a certificate to servers that ask for one. The first file contains the certificate,
    /// followed by the intermediate ones.
    pub fn identity_files(mut self, certificates: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        self.identity =
            Some(IdentitySource::Pem { certificates: Input::File(certificates.into()), key: Input::File(key.into()) });
        self
    }

    /// Presents a certificate to servers that ask for one. The first text contains the certificate,
    /// followed by the intermediate ones.
    pub fn identity(mut self, certificates: impl AsRef<[u8]>, key: impl AsRef<[u8]>) -> Self {
        let certificates = Input::Given("certificates", certificates.as_ref().into());
        self.identity = Some(IdentitySource::Pem { certificates, key: Input::Given("key", key.as_ref().into()) });
        self
    }

    /// Presents the certificate of the key in a key store, with its chain, to servers that ask for
    /// one.
    #[cfg(feature = "tls-stores")]
    pub fn identity_store(mut self, store: KeyStore) -> Self {
        self.identity = Some(IdentitySource::Store(store));
        self
    }

    /// Sets the password of an encrypted PEM key, or of a key whose password differs from its
    /// store's. It is ignored if the key is not encrypted.
    ///
    /// A PEM key may be PKCS #8 (`ENCRYPTED PRIVATE KEY`), with the algorithms and limits of a
    /// [`KeyStore`], or in OpenSSL's traditional format (`DEK-Info`) with AES or triple DES in CBC
    /// mode.
    #[cfg(feature = "tls-stores")]
    pub fn key_password(mut self, password: impl Into<String>) -> Self {
        self.key_password = Some(Password::Given(password.into()));
        self
    }

    /// Reads the [`key_password`](Self::key_password) from a file, and again when the file has
    /// changed, as [`KeyStore::password_file`] does.
    #[cfg(feature = "tls-stores")]
    pub fn key_password_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.key_password = Some(Password::File(Input::File(path.into())));
        self
    }

    /// Refuses certificates that are revoked by the revocation lists (CRLs) in a file. Once there
    /// is any CRL, a certificate whose CA has no CRL is refused too, even if that certificate is
    /// among the roots.
    ///
    /// * For each CA key and scope (issuing distribution point), the newest CRL is used. Every
    ///   certificate that the server sends is checked against these CRLs.
    /// * An expired CRL stays in effect: it refuses what it lists, and nothing else. Replace the
    ///   file to renew it.
    /// * A root that the server does not send is not checked, so keep intermediates out of the
    ///   roots.
    ///
    /// The server's chain may have at most 32 intermediate certificates.
    pub fn revocations_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.crls.push(Input::File(path.into()));
        self
    }

    /// Refuses certificates that are revoked by the lists in a text, as
    /// [`revocations_file`](Self::revocations_file) does.
    pub fn revocations(mut self, pem: impl AsRef<[u8]>) -> Self {
        self.crls.push(Input::Given("revocations", pem.as_ref().into()));
        self
    }

    /// Sets the cryptography provider. Default: the one of the process, or else the one that
    /// rustls was built with. See [Cryptography](super#cryptography).
    pub fn provider(mut self, provider: Arc<CryptoProvider>) -> Self {
        self.provider = Some(provider);
        self
    }

    /// Looks for the server's name in the common name (CN) of a certificate that has neither a DNS
    /// name nor an IP address as subject alternative name. Plain `keytool -genkeypair` makes such
    /// certificates, and ZooKeeper's Java client accepts them.
    ///
    /// The last common name of the subject counts. Case does not matter, and one `*` stands for any
    /// part of one label of a DNS name. Unlike Java, the client never looks up the name of an
    /// address, and refuses such certificates from an authority with name constraints. The
    /// certificate must be X.509 version 3, and the roots must be your own, not those of the
    /// platform.
    pub fn accept_common_name(mut self) -> Self {
        self.accepts_common_name = true;
        self
    }

    /// Accepts a trusted certificate for any name. **Dangerous**: anyone with any certificate of a
    /// trusted authority can impersonate the server. Everything else is still verified.
    /// [`Tls::server_name`] then only sets the name that is sent to the server.
    pub fn dangerous_without_name_check(mut self) -> Self {
        self.accepts_any_name = true;
        self
    }

    /// Sets how long to wait for a pipe. `zk-settings` passes its timeout for connecting.
    #[doc(hidden)]
    pub fn pipe_timeout(mut self, timeout: Duration) -> Self {
        self.pipe_timeout = Some(timeout);
        self
    }

    /// Reads the files and builds the configuration.
    ///
    /// # Errors
    ///
    /// When a file cannot be read, a text or a store is invalid, a password is wrong, or options
    /// contradict each other.
    pub fn build(self) -> Result<Tls, TlsError> {
        let files = self.read_files(LoadedFiles::new(self.pipe_timeout.unwrap_or(PIPE_TIMEOUT)))?;
        let reloading = Arc::new(Reloading::new(self, files)?);
        Ok(Tls { source: reloading.clone(), server_name: None, reloading: Some(reloading) })
    }

    /// Adds all files that the options name to `files`.
    pub(super) fn read_files(&self, mut files: LoadedFiles) -> Result<LoadedFiles, TlsError> {
        for roots in &self.roots {
            match roots {
                RootSource::Pem(input) => files.load(input, MAX_FILE_BYTES)?,
                #[cfg(feature = "tls-stores")]
                RootSource::Store(store) => store.load_into(&mut files)?,
            }
        }
        match &self.identity {
            Some(IdentitySource::Pem { certificates, key }) => {
                files.load(certificates, MAX_FILE_BYTES)?;
                files.load(key, MAX_FILE_BYTES)?;
            }
            #[cfg(feature = "tls-stores")]
            Some(IdentitySource::Store(store)) => store.load_into(&mut files)?,
            None => {}
        }
        #[cfg(feature = "tls-stores")]
        // Without an identity, there is no key to decrypt.
        if let (Some(password), Some(_)) = (&self.key_password, &self.identity) {
            password
                .load_into(&mut files)
                .map_err(|reason| TlsError::BadPem { place: "the private key".into(), reason })?;
        }
        for list in &self.crls {
            files.load(list, revocation::MAX_FILE_BYTES)?;
        }
        Ok(files)
    }

    pub(super) fn build_config(&self, files: &LoadedFiles) -> Result<Built, TlsError> {
        let provider = match &self.provider {
            Some(provider) => provider.clone(),
            None => default_provider()?,
        };
        let verifier = self.build_verifier(files, &provider)?;
        let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
        let config = config.dangerous().with_custom_certificate_verifier(verifier);
        let Some(source) = &self.identity else {
            return Ok(Built { config: config.with_no_client_auth(), certificate_expiry: None });
        };
        let identity = self.load_identity(source, files, config.crypto_provider())?;
        let certificate_expiry = chain_expiry(&identity.cert);
        let config = config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
        Ok(Built { config, certificate_expiry })
    }

    fn load_identity(
        &self,
        source: &IdentitySource,
        files: &LoadedFiles,
        provider: &CryptoProvider,
    ) -> Result<CertifiedKey, TlsError> {
        match source {
            IdentitySource::Pem { certificates, key } => {
                let chain = certificates.parse_pem(files, Kind::Certificate)?;
                let keys = self.pem_keys(key, files)?;
                identity::pair_with_key(chain, keys, provider).map_err(|error| match error {
                    PairError::Key(reason) => key.bad_pem(&reason),
                    PairError::Certificates(reason) => certificates.bad_pem(&reason),
                })
            }
            #[cfg(feature = "tls-stores")]
            IdentitySource::Store(store) => store.identity(files, self.key_password_in(files).as_deref(), provider),
        }
    }

    #[cfg(feature = "tls-stores")]
    fn key_password_in(&self, files: &LoadedFiles) -> Option<String> {
        self.key_password.as_ref()?.text(files)
    }

    fn pem_keys(&self, key: &Input, files: &LoadedFiles) -> Result<Vec<PrivateKeyDer<'static>>, TlsError> {
        #[cfg(feature = "tls-stores")]
        if let Some(password) = self.key_password_in(files) {
            return store::pem_keys(key, files, &password);
        }
        key.parse_pem(files, Kind::PrivateKey)
    }

    fn build_verifier(
        &self,
        files: &LoadedFiles,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
        if self.roots.is_empty() || self.trusts_platform {
            return self.platform_verifier(provider);
        }
        let mut store = RootCertStore::empty();
        let mut ca_certificates = Vec::new();
        // The certificates that a server may present directly, whoever issued them.
        let mut pinned = Vec::new();
        for roots in &self.roots {
            for root in roots.certificates(files)? {
                let is_authority = Certificate::parse(&root).and_then(|root| root.is_authority());
                // Add only CAs, because webpki would let any root sign other certificates.
                if is_authority.map_err(|error| roots.invalid(&bad_encoding(error)))? {
                    store.add(root.clone()).map_err(|error| roots.invalid(&error))?;
                    ca_certificates.push(root.clone());
                }
                pinned.push(root);
            }
        }
        let lists = self.load_revocation_lists(files)?;
        if !lists.is_empty() {
            // Checking revocation needs a certificate's issuer, so none can be pinned.
            pinned.clear();
        }
        let mut verifier = Verifier {
            provider: provider.clone(),
            common_names: self.accepts_common_name.then(|| CommonNames::new(&store)),
            authorities: Arc::new(store),
            revocations: Revocations::new(lists, ca_certificates),
            webpki: None,
            pinned,
            accepts_any_name: self.accepts_any_name,
        };
        // webpki refuses an empty root store. Only pinned certificates are trusted then.
        if !verifier.authorities.is_empty() {
            let webpki = verifier.webpki_with_crls(&verifier.revocations.crls);
            verifier.webpki = Some(webpki.map_err(|error| TlsError::Other(error.into()))?);
        }
        Ok(Arc::new(verifier))
    }

    /// Reads the files, and returns the client's certificate chain and the configured roots. Only
    /// for `zk doctor`.
    #[doc(hidden)]
    pub fn read_chain_and_roots(
        &self,
    ) -> Result<(Vec<CertificateDer<'static>>, Vec<CertificateDer<'static>>), TlsError> {
        let files = self.read_files(LoadedFiles::new(self.pipe_timeout.unwrap_or(PIPE_TIMEOUT)))?;
        let provider = self.provider.clone().map_or_else(default_provider, Ok)?;
        let chain = match &self.identity {
            Some(source) => self.load_identity(source, &files, &provider)?.cert,
            None => Vec::new(),
        };
        let mut roots = Vec::new();
        for source in &self.roots {
            roots.extend(source.certificates(&files)?);
        }
        Ok((chain, roots))
    }

    fn load_revocation_lists(
        &self,
        files: &LoadedFiles,
    ) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
        // A file of roots may be a bundle that also contains revocation lists.
        let bundles = self.roots.iter().map(RootSource::input);
        let bundles = bundles.filter(|input| pem::contains(input.contents(files), Kind::RevocationList));
        let mut lists = Vec::new();
        for list in self.crls.iter().chain(bundles) {
            lists.extend(list.parse_pem::<CertificateRevocationListDer<'static>>(files, Kind::RevocationList)?);
        }
        Ok(lists)
    }

    #[cfg(feature = "tls-platform")]
    fn platform_verifier(&self, provider: &Arc<CryptoProvider>) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
        if !self.roots.is_empty() {
            return Err(TlsError::Contradiction("either add roots, or trust those of the platform, not both"));
        }
        if self.accepts_any_name || !self.crls.is_empty() {
            return Err(TlsError::Contradiction(
                "revocation lists, and doing without the check of names, need roots of your own",
            ));
        }
        if self.accepts_common_name {
            return Err(TlsError::Contradiction("accepting common names needs roots of your own"));
        }
        Ok(Arc::new(rustls_platform_verifier::Verifier::new(provider.clone())?))
    }

    #[cfg(not(feature = "tls-platform"))]
    #[expect(clippy::unused_self, reason = "with the feature, it is used")]
    fn platform_verifier(&self, _: &Arc<CryptoProvider>) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
        Err(TlsError::NoRoots)
    }
}

impl RootSource {
    fn input(&self) -> &Input {
        match self {
            Self::Pem(input) => input,
            #[cfg(feature = "tls-stores")]
            Self::Store(store) => &store.input,
        }
    }

    fn certificates(&self, files: &LoadedFiles) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        match self {
            Self::Pem(input) => input.parse_pem(files, Kind::Certificate),
            #[cfg(feature = "tls-stores")]
            Self::Store(store) => store.roots(files),
        }
    }

    fn invalid(&self, reason: &dyn fmt::Display) -> TlsError {
        match self {
            Self::Pem(input) => input.bad_pem(reason),
            #[cfg(feature = "tls-stores")]
            Self::Store(store) => store.invalid(reason),
        }
    }
}

impl fmt::Debug for TlsBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsBuilder")
            .field("roots", &self.roots)
            .field("identity", &self.identity)
            .field("revocations", &self.crls)
            .finish_non_exhaustive()
    }
}
