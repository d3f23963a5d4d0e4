//! Key stores and encrypted keys.
//!
//! [`jks`] and [`pkcs12`] read a store into [`Contents`], [`pem_key`] reads encrypted PEM keys, and
//! [`scheme`] decrypts for all of them. The containers, PBES2 and the key derivation of PKCS #12
//! come from RustCrypto's `pkcs12`, `cms` and `pkcs5`. The crate `p12-keystore` builds on them too,
//! but is not used: it does not limit a store's total key derivation iterations.

mod cipher;
mod contents;
mod decode;
mod failure;
mod jks;
mod pem_key;
mod pkcs12;
mod scheme;

use core::fmt;
use std::path::PathBuf;

use rustls::{
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer},
    sign::CertifiedKey,
};

use self::{cipher::IterationBudget, contents::Contents, failure::Failure};
use super::{
    TlsError,
    identity::{self, PairError},
    input::{Input, LoadedFiles, MAX_FILE_BYTES},
    pem::{self, Kind},
};

/// A key store or trust store, as `keytool` and `openssl pkcs12` write them.
///
/// ```no_run
/// # use zk_proto::tls::{KeyStore, Tls, TlsError};
/// # fn example() -> Result<Tls, TlsError> {
/// Tls::builder()
///     .roots_store(KeyStore::file("truststore.jks").password("changeit"))
///     .identity_store(KeyStore::file("client.p12").password_file("/run/secrets/client"))
///     .build()
/// # }
/// ```
///
/// # Formats
///
/// The contents decide the format, not the name of the file.
///
/// | format | supported | recognized, but refused |
/// |---|---|---|
/// | PKCS #12 | PBKDF2 with AES or triple DES; the legacy schemes with RC2 and DES; a MAC by SHA-1 or SHA-2; no encryption, no MAC | scrypt, RC4, PBMAC1, BER with indefinite lengths |
/// | JKS | versions 1 and 2 | JCEKS |
/// | PEM | certificates and the key in one file, as ZooKeeper's store type `PEM` | |
///
/// # Limits
///
/// A store may be up to 4 MiB, and may ask for 3,000,000 iterations of key derivation in all.
/// `keytool` asks for 30,000 to 200,000.
///
/// Deriving keys takes milliseconds, but up to a second in a build without optimization. It happens
/// in [`build`](super::TlsBuilder::build), and then in the client's driver once after each change
/// of the files, not for each connection.
#[derive(Clone, Debug)]
#[must_use = "a store does nothing until a `TlsBuilder` gets it"]
pub struct KeyStore {
    pub(super) input: Input,
    password: Option<Password>,
    alias: Option<String>,
}

enum Format {
    Binary(Contents),
    Pem,
}

impl KeyStore {
    /// Reads a store from a file, and again when the file has changed.
    pub fn file(path: impl Into<PathBuf>) -> Self {
        Self { input: Input::File(path.into()), password: None, alias: None }
    }

    /// Reads a store from memory.
    pub fn bytes(contents: impl AsRef<[u8]>) -> Self {
        Self { input: Input::Given("key store", contents.as_ref().into()), password: None, alias: None }
    }

    /// Sets the password of the store. It is also that of its key, unless
    /// [`key_password`](super::TlsBuilder::key_password) sets another.
    ///
    /// Without a password, the integrity of a JKS store is not checked, as in Java, and a PKCS #12
    /// store must have the empty password or none.
    pub fn password(mut self, password: impl Into<String>) -> Self {
        self.password = Some(Password::Given(password.into()));
        self
    }

    /// Reads the [`password`](Self::password) from a file, and again when the file has changed. The
    /// file has at most 4 KiB of UTF-8, or of UTF-16 with a byte-order mark. A mark and final line
    /// breaks are not part of the password.
    pub fn password_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.password = Some(Password::File(Input::File(path.into())));
        self
    }

    /// Chooses the key with this alias, ignoring case. An identity needs that if its store has
    /// several keys. A trust store and PEM ignore it.
    pub fn alias(mut self, alias: impl Into<String>) -> Self {
        self.alias = Some(alias.into());
        self
    }

    pub(super) fn load_into(&self, files: &mut LoadedFiles) -> Result<(), TlsError> {
        files.load(&self.input, MAX_FILE_BYTES)?;
        let Some(password) = &self.password else { return Ok(()) };
        password.load_into(files).map_err(|reason| self.invalid(&reason))
    }

    /// Returns the trusted certificates, at least one.
    pub(super) fn roots(&self, files: &LoadedFiles) -> Result<Vec<CertificateDer<'static>>, TlsError> {
        match self.open(files, &mut IterationBudget::default())? {
            Format::Binary(contents) => contents.into_roots().map_err(|failure| self.error(failure)),
            Format::Pem => self.input.parse_pem(files, Kind::Certificate),
        }
    }

    /// Returns the private key and its certificates.
    pub(super) fn identity(
        &self,
        files: &LoadedFiles,
        key_password: Option<&str>,
        provider: &CryptoProvider,
    ) -> Result<CertifiedKey, TlsError> {
        let password = self.password_in(files);
        let key_password = key_password.or(password.as_deref());
        let mut budget = IterationBudget::default();
        let (chain, keys) = match self.open(files, &mut budget)? {
            Format::Binary(contents) => {
                let key = contents.key(self.alias.as_deref()).map_err(|failure| self.error(failure))?;
                let secret = key
                    .decrypt(key_password, &mut budget)
                    .map_err(|failure| failure.into_tls_error(describe_key(&self.input)))?;
                (contents.chain(key, provider), vec![secret])
            }
            Format::Pem => {
                let chain = self.input.parse_pem(files, Kind::Certificate)?;
                let keys = match key_password {
                    Some(password) => pem_keys(&self.input, files, password)?,
                    None => self.input.parse_pem(files, Kind::PrivateKey)?,
                };
                (chain, keys)
            }
        };
        identity::pair_with_key(chain, keys, provider)
            .map_err(|(PairError::Key(reason) | PairError::Certificates(reason))| self.invalid(&reason))
    }

    fn error(&self, failure: Failure) -> TlsError {
        failure.into_tls_error(self.input.description())
    }

    pub(super) fn invalid(&self, reason: &dyn fmt::Display) -> TlsError {
        TlsError::BadStore { place: self.input.description(), reason: reason.to_string() }
    }

    /// Detects the format. Checks the integrity of a JKS or PKCS #12 store, and parses it.
    fn open(&self, files: &LoadedFiles, budget: &mut IterationBudget) -> Result<Format, TlsError> {
        let password = self.password_in(files);
        let bytes = self.input.contents(files);
        // `load_into` limits only files, not stores that were given as bytes.
        if bytes.len() > MAX_FILE_BYTES {
            return Err(self.invalid(&format_args!("it is larger than {} MiB", MAX_FILE_BYTES >> 20)));
        }
        let contents = match bytes {
            _ if bytes.starts_with(jks::MAGIC) => jks::read(bytes, password.as_deref()),
            _ if pkcs12::is_pkcs12(bytes) => pkcs12::read(bytes, password.as_deref(), budget),
            _ if pem::has_begin_marker(bytes) => return Ok(Format::Pem),
            _ => return Err(self.invalid(&describe_unsupported_format(bytes))),
        };
        contents.map(Format::Binary).map_err(|failure| self.error(failure))
    }

    fn password_in(&self, files: &LoadedFiles) -> Option<String> {
        self.password.as_ref()?.text(files)
    }
}

/// Reads the private keys of a PEM text, and decrypts those that are encrypted.
pub(super) fn pem_keys(
    input: &Input,
    files: &LoadedFiles,
    password: &str,
) -> Result<Vec<PrivateKeyDer<'static>>, TlsError> {
    let encrypted = pem::encrypted_keys(input.contents(files)).map_err(|reason| input.bad_pem(&reason))?;
    let plain = input.parse_pem(files, Kind::PrivateKey);
    if encrypted.is_empty() {
        return plain;
    }
    // An error in `plain` is expected here: the text may have only encrypted keys.
    let mut keys = plain.unwrap_or_default();
    let mut budget = IterationBudget::default();
    for (label, body) in encrypted {
        keys.push(pem_key::decrypt(label, &body, password, &mut budget).map_err(|failure| match failure {
            Failure::WrongPassword => failure.into_tls_error(describe_key(input)),
            failure => input.bad_pem(&format_args!("cannot decrypt the private key: {failure}")),
        })?);
    }
    Ok(keys)
}

fn describe_key(input: &Input) -> String {
    format!("the private key in {}", input.description())
}

fn describe_unsupported_format(bytes: &[u8]) -> &'static str {
    const REPLACEMENT: &[u8] = "\u{fffd}".as_bytes();
    match bytes.trim_ascii_start() {
        [] => "it is empty",
        [0xCE, 0xCE, 0xCE, 0xCE, ..] => {
            "the format JCEKS is not supported: convert the store by `keytool -importkeystore -deststoretype PKCS12`"
        }
        // 0x30 is the tag of an ASN.1 sequence. The next byte says how its length is encoded.
        [0x30, 0x80, ..] => {
            "BER with indefinite lengths, as Bouncy Castle writes it, is not supported: convert the store by \
            `keytool -importkeystore -deststoretype PKCS12`"
        }
        [0x30, 0x81..=0x84, ..] => {
            "it is DER but not PKCS #12: convert a certificate or key to PEM, and a BCFKS store to PKCS #12"
        }
        // Decoding a store as UTF-8 turns its first non-ASCII byte into U+FFFD. That is the second
        // byte of PKCS #12, and the first byte of JKS.
        [0x30, rest @ ..] | rest if rest.starts_with(REPLACEMENT) => {
            "it was damaged by a program that took it for text, such as Maven's resource filtering"
        }
        // The Base64 of a PKCS #12 store begins with "MI".
        text if [b"MI", pem::BASE64_JKS_PREFIX, pem::BASE64_PEM_PREFIX].iter().any(|start| text.starts_with(start)) => {
            "it is Base64, as in a secret of Kubernetes: decode it by `base64 -d`"
        }
        _ => "it is neither PKCS #12 nor JKS nor PEM",
    }
}

const MAX_PASSWORD_BYTES: usize = 4096;

/// A password or its file. Not even the name of the file is shown: it may be the password, given in
/// the wrong place.
#[derive(Clone)]
pub(super) enum Password {
    Given(String),
    File(Input),
}

impl Password {
    /// Reads the file, if there is one. The caller prefixes an error with the name of the store or
    /// key.
    pub(super) fn load_into(&self, files: &mut LoadedFiles) -> Result<(), String> {
        let Self::File(file) = self else { return Ok(()) };
        // `load` fails only with `Unreadable`. Omit the path, which may be a misplaced password.
        if let Err(TlsError::Unreadable { error, .. }) = files.load(file, MAX_PASSWORD_BYTES) {
            return Err(format!("cannot read its password file: {error}"));
        }
        if self.text(files).is_none() {
            return Err("its password file is neither UTF-8 nor UTF-16 with a byte-order mark".into());
        }
        Ok(())
    }

    /// Returns the password. That is never `None` after `load_into` has succeeded.
    pub(super) fn text(&self, files: &LoadedFiles) -> Option<String> {
        let bytes = match self {
            Self::Given(password) => return Some(password.clone()),
            Self::File(file) => file.contents(files),
        };
        let (text, _, had_errors) = encoding_rs::UTF_8.decode(bytes);
        // Binary files and other encodings have NULs, which decode without an error.
        let is_text = !had_errors && !text.contains('\0');
        is_text.then(|| text.trim_end_matches(['\r', '\n']).into())
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("<hidden>")
    }
}
