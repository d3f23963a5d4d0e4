//! Certificates for TLS tests.

use std::{
    fmt, fs, io,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyIdMethod, KeyPair, KeyUsagePurpose, RevocationReason, RevokedCertParams,
    SerialNumber, date_time_ymd,
};

/// The year in which valid certificates expire.
const FAR_FUTURE_YEAR: i32 = 4000;
/// The year in which expired certificates expired, and revoked ones were revoked.
const PAST_YEAR: i32 = 2000;

/// A certificate authority for tests, which issues any certificate.
///
/// ```
/// use zk_testing::Authority;
///
/// let authority = Authority::new("test");
/// let server = authority.issue(["localhost", "127.0.0.1"]);
/// assert!(server.certificates.starts_with("-----BEGIN CERTIFICATE-----"));
/// ```
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
}

/// A certificate with its key, as PEM.
#[derive(Clone)]
pub struct Identity {
    /// The certificate.
    pub certificates: String,
    /// Its private key.
    pub key: String,
    serial: SerialNumber,
}

impl Authority {
    /// Creates an authority with this name.
    ///
    /// # Panics
    ///
    /// When the system has no randomness.
    pub fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate().expect("there is randomness");
        Self { issuer: CertifiedIssuer::self_signed(params, key).expect("an authority may sign for itself") }
    }

    /// Returns the authority's own certificate as PEM, for the trust stores of clients and servers.
    pub fn pem(&self) -> String {
        self.issuer.pem()
    }

    /// Issues a certificate that a server or a client can use. `names` are host names or IP
    /// addresses; the first is also the subject's common name.
    pub fn issue<const N: usize>(&self, names: [&str; N]) -> Identity {
        self.issue_until(names, FAR_FUTURE_YEAR)
    }

    /// As [`issue`](Self::issue), with a certificate that has expired long ago.
    pub fn issue_expired<const N: usize>(&self, names: [&str; N]) -> Identity {
        self.issue_until(names, PAST_YEAR)
    }

    /// As [`issue`](Self::issue), with a certificate that is valid for this long.
    pub fn issue_for<const N: usize>(&self, names: [&str; N], validity: Duration) -> Identity {
        let (mut params, key, serial) = params(names, FAR_FUTURE_YEAR);
        params.not_after = (SystemTime::now() + validity).into();
        self.sign(&params, &key, serial)
    }

    /// Issues a certificate for a server as old tools do: with its name as common name, and without
    /// a subject alternative name.
    pub fn issue_by_common_name(&self, name: &str) -> Identity {
        let (mut params, key, serial) = params([], FAR_FUTURE_YEAR);
        params.distinguished_name.push(DnType::CommonName, name);
        self.sign(&params, &key, serial)
    }

    fn issue_until<const N: usize>(&self, names: [&str; N], expiry_year: i32) -> Identity {
        let (params, key, serial) = params(names, expiry_year);
        self.sign(&params, &key, serial)
    }

    fn sign(&self, params: &CertificateParams, key: &KeyPair, serial: SerialNumber) -> Identity {
        let certificate = params.signed_by(key, &self.issuer).expect("the authority may sign");
        Identity { certificates: certificate.pem(), key: key.serialize_pem(), serial }
    }

    /// Returns a certificate revocation list, as PEM.
    pub fn revoke<'a>(&self, revoked: impl IntoIterator<Item = &'a Identity>) -> String {
        let revoked_certs = revoked.into_iter().map(|identity| RevokedCertParams {
            serial_number: identity.serial.clone(),
            revocation_time: date_time_ymd(PAST_YEAR, 1, 1),
            reason_code: Some(RevocationReason::KeyCompromise),
            invalidity_date: None,
        });
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(PAST_YEAR, 1, 1),
            next_update: date_time_ymd(FAR_FUTURE_YEAR, 1, 1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: revoked_certs.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = params.signed_by(&self.issuer).expect("the authority may sign");
        list.pem().expect("a list can be written")
    }
}

fn params<const N: usize>(names: [&str; N], expiry_year: i32) -> (CertificateParams, KeyPair, SerialNumber) {
    let mut params =
        CertificateParams::new(names.map(str::to_owned)).expect("what is to be certified is a name or an address");
    params.distinguished_name.push(DnType::CommonName, names.first().copied().unwrap_or("nobody"));
    params.not_before = date_time_ymd(1990, 1, 1);
    params.not_after = date_time_ymd(expiry_year, 1, 1);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    let key = KeyPair::generate().expect("there is randomness");
    // As in rcgen, the serial number is derived from the key, so it differs for each certificate.
    // It uses the last bytes, because the key begins with a constant format byte.
    let mut serial = key.public_key_raw().iter().rev().take(16).copied().collect::<Vec<u8>>();
    // Clears the sign bit, and sets the next one: the number is positive, without a leading zero.
    serial[0] = serial[0] & 0x7F | 0x40;
    let serial = SerialNumber::from(serial);
    params.serial_number = Some(serial.clone());
    (params, key, serial)
}

impl Identity {
    /// Creates a self-signed certificate for a server, as `openssl req -x509` does: it is marked as
    /// a CA certificate.
    pub fn self_signed<const N: usize>(names: [&str; N]) -> Self {
        Self::self_signed_until(names, FAR_FUTURE_YEAR, IsCa::Ca(BasicConstraints::Unconstrained))
    }

    /// As [`self_signed`](Self::self_signed), but not marked as a CA certificate, as `keytool`
    /// does.
    pub fn self_signed_leaf<const N: usize>(names: [&str; N]) -> Self {
        Self::self_signed_until(names, FAR_FUTURE_YEAR, IsCa::NoCa)
    }

    /// As [`self_signed`](Self::self_signed), with a certificate that has expired long ago.
    pub fn self_signed_expired<const N: usize>(names: [&str; N]) -> Self {
        Self::self_signed_until(names, PAST_YEAR, IsCa::Ca(BasicConstraints::Unconstrained))
    }

    fn self_signed_until<const N: usize>(names: [&str; N], expiry_year: i32, is_ca: IsCa) -> Self {
        let (mut params, key, serial) = params(names, expiry_year);
        params.is_ca = is_ca;
        let certificate = params.self_signed(&key).expect("a key may sign for itself");
        Self { certificates: certificate.pem(), key: key.serialize_pem(), serial }
    }

    /// Writes certificate and key to files in `directory`, and returns the two paths.
    ///
    /// # Errors
    ///
    /// When they cannot be written.
    pub fn write(&self, directory: &Path, name: &str) -> io::Result<(PathBuf, PathBuf)> {
        let certificates = directory.join(format!("{name}.pem"));
        let key = directory.join(format!("{name}.key"));
        fs::write(&certificates, &self.certificates)?;
        fs::write(&key, &self.key)?;
        Ok((certificates, key))
    }

    /// Returns key and certificate in one text, which is ZooKeeper's format for a PEM key store.
    pub fn key_store(&self) -> String {
        format!("{}{}", self.key, self.certificates)
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").field("serial", &self.serial).finish_non_exhaustive()
    }
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").finish_non_exhaustive()
    }
}
