//! A lenient PEM parser.
//!
//! Editors, web forms and CI variables often alter PEM: it may arrive with a byte-order mark, as UTF-16
//! with one, with other line breaks, with a literal `\n`, or without any line break. The Base64 between
//! the `BEGIN` and `END` markers survives all of that. So the parser ignores white space between
//! the markers, and treats everything outside them as a comment.
//!
//! Errors name only the kinds of objects in a text, because the text may contain a private key.

use alloc::borrow::Cow;

use encoding_rs::UTF_8;
use rustls::pki_types::{PrivateKeyDer, pem::PemObject};

const BEGIN: &[u8] = b"-----BEGIN";
const END: &[u8] = b"-----END";
const DASHES: &[u8] = b"-----";

/// `-----BEGIN` in Base64.
pub(super) const BASE64_PEM_PREFIX: &[u8] = b"LS0tLS1CRUdJTi";
/// The magic number of a Java key store in Base64.
pub(super) const BASE64_JKS_PREFIX: &[u8] = b"/u3+7Q";

const ENCRYPTED: &str = if cfg!(feature = "tls-stores") {
    "the private key is encrypted, and no password was given"
} else {
    "the private key is encrypted: enable the feature `tls-stores` and give the password, or decrypt the key by \
    `openssl pkey -in KEY -out PLAIN_KEY` to a file that only this program may read"
};
const OPENSSH: &str =
    "the private key is in OpenSSH's own format: convert a copy to PKCS #8 by `ssh-keygen -p -N '' -m PKCS8 -f COPY`";

/// The kind of object to look for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Certificate,
    PrivateKey,
    RevocationList,
}

/// A known label of a `BEGIN` marker.
struct Label {
    /// Without white space.
    compact: &'static str,
    canonical: &'static str,
    /// Names the object in messages.
    description: &'static str,
}

const LABELS: [Label; 13] = [
    Label { compact: "CERTIFICATE", canonical: "CERTIFICATE", description: "a certificate" },
    Label { compact: "X509CERTIFICATE", canonical: "CERTIFICATE", description: "a certificate" },
    Label {
        compact: "TRUSTEDCERTIFICATE",
        canonical: "TRUSTED CERTIFICATE",
        description: "a certificate in OpenSSL's own format",
    },
    Label { compact: "PRIVATEKEY", canonical: "PRIVATE KEY", description: "a private key" },
    Label { compact: "RSAPRIVATEKEY", canonical: "RSA PRIVATE KEY", description: "a private key" },
    Label { compact: "ECPRIVATEKEY", canonical: "EC PRIVATE KEY", description: "a private key" },
    Label {
        compact: "ENCRYPTEDPRIVATEKEY",
        canonical: "ENCRYPTED PRIVATE KEY",
        description: "an encrypted private key",
    },
    Label {
        compact: "OPENSSHPRIVATEKEY",
        canonical: "OPENSSH PRIVATE KEY",
        description: "a private key in OpenSSH's own format",
    },
    Label { compact: "PUBLICKEY", canonical: "PUBLIC KEY", description: "a public key" },
    Label {
        compact: "CERTIFICATEREQUEST",
        canonical: "CERTIFICATE REQUEST",
        description: "a request for a certificate",
    },
    Label {
        compact: "NEWCERTIFICATEREQUEST",
        canonical: "CERTIFICATE REQUEST",
        description: "a request for a certificate",
    },
    Label { compact: "X509CRL", canonical: "X509 CRL", description: "a revocation list" },
    Label { compact: "PKCS7", canonical: "PKCS7", description: "a PKCS #7 bundle" },
];

/// One `BEGIN`/`END` block, such as a certificate or a key.
struct Object<'a> {
    /// The canonical label. `None` if it is not one of [`LABELS`].
    label: Option<&'static str>,
    description: &'static str,
    /// The text between the markers.
    body: &'a [u8],
}

/// Reads all objects of a kind, at least one.
///
/// # Errors
///
/// Returns a message, which the caller prefixes with the name of the input.
pub(super) fn read<T: PemObject>(file: &[u8], kind: Kind) -> Result<Vec<T>, String> {
    let text = to_utf8(file);
    let objects = parse_objects(text.as_bytes())?;
    if objects.is_empty() {
        return Err(describe_non_pem(kind, file, &text).into());
    }
    let mut found = Vec::new();
    for object in objects.iter().filter(|object| object.is(kind)) {
        // A key in OpenSSL's traditional encrypted format has the label of an unencrypted key, so
        // it passes the filter. `describe_missing` reports other encrypted keys.
        if object.is_encrypted_key() {
            return Err(ENCRYPTED.into());
        }
        let Some(decoded) = decode(object.label.unwrap_or_default(), &object.compact_body()) else {
            return Err(format!("it contains {} that is damaged (number {})", object.description, found.len() + 1));
        };
        found.push(decoded);
    }
    if found.is_empty() { Err(describe_missing(kind, &objects)) } else { Ok(found) }
}

pub(super) fn contains(text: &[u8], kind: Kind) -> bool {
    parse_objects(to_utf8(text).as_bytes()).is_ok_and(|objects| objects.iter().any(|object| object.is(kind)))
}

/// Returns the label of each encrypted private key, and its body without white space.
#[cfg(feature = "tls-stores")]
pub(super) fn encrypted_keys(text: &[u8]) -> Result<Vec<(&'static str, Vec<u8>)>, String> {
    let text = to_utf8(text);
    let keys = parse_objects(text.as_bytes())?.into_iter().filter(Object::is_encrypted_key);
    Ok(keys.map(|key| (key.label.unwrap_or_default(), key.compact_body())).collect())
}

#[cfg(feature = "tls-stores")]
pub(super) fn has_begin_marker(text: &[u8]) -> bool {
    find(to_utf8(text).as_bytes(), BEGIN).is_some()
}

/// Decodes the Base64 of an object, by wrapping it in clean markers for the parser of rustls.
pub(super) fn decode<T: PemObject>(label: &str, base64: &[u8]) -> Option<T> {
    let label = label.as_bytes();
    T::from_pem_slice(&[BEGIN, b" ", label, DASHES, b"\n", base64, b"\n", END, b" ", label, DASHES, b"\n"].concat())
        .ok()
}

/// Describes what the text contains instead of the wanted object.
fn describe_missing(kind: Kind, objects: &[Object<'_>]) -> String {
    if kind == Kind::PrivateKey {
        for object in objects {
            match object.label {
                Some("ENCRYPTED PRIVATE KEY") => return ENCRYPTED.into(),
                Some("OPENSSH PRIVATE KEY") => return OPENSSH.into(),
                _ => {}
            }
        }
    }
    let wanted = match kind {
        Kind::Certificate => "certificate",
        Kind::PrivateKey => "private key",
        Kind::RevocationList => "revocation list",
    };
    format!("it contains no {wanted}, but {}", objects[0].description)
}

/// Returns whether the user gave a file's contents in place of its `name`: PEM, a part of PEM, or
/// Base64 of PEM or of a key store.
pub(super) fn looks_like_contents(name: &[u8]) -> bool {
    let name = to_utf8(name);
    let name = name.as_bytes();
    let is_base64 = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/=\\ \r\n\t".contains(byte);
    // Keys and certificates are DER sequences. Their first byte, 0x30, makes the Base64 begin with
    // "MA" to "MP". Even the shortest key has 64 Base64 characters.
    let is_sequence = matches!(name, [b'M', b'A'..=b'P', ..]);
    let is_encoded = is_sequence || name.starts_with(BASE64_PEM_PREFIX) || name.starts_with(BASE64_JKS_PREFIX);
    find(name, DASHES).is_some() || (is_encoded && name.len() >= 64 && name.iter().all(is_base64))
}

/// Describes a file whose decoded `text` has no marker.
fn describe_non_pem(kind: Kind, file: &[u8], text: &str) -> &'static str {
    let text = text.trim_ascii_start();
    match file {
        _ if text.is_empty() => "it is empty",
        // The magic numbers of JKS and JCEKS.
        [0xFE, 0xED, 0xFE, 0xED, ..] | [0xCE, 0xCE, 0xCE, 0xCE, ..] => {
            "it is a Java key store instead of PEM: give it as a key store (`KeyStore`, feature `tls-stores`)"
        }
        // The tag of an ASN.1 sequence, and the first byte of a long or indefinite length.
        [0x30, 0x80..=0x84, ..] if kind == Kind::RevocationList => {
            "it is binary instead of PEM: convert it by `openssl crl -inform DER`"
        }
        [0x30, 0x80..=0x84, ..] => {
            "it is binary instead of PEM: convert it by `openssl x509 -inform DER` for a certificate or \
            `openssl pkey -inform DER` for a key, or give PKCS #12 as a key store (`KeyStore`, feature `tls-stores`)"
        }
        _ if text.contains('\0') => "it is not PEM in UTF-8, or in UTF-16 with a byte-order mark",
        _ if text.as_bytes().starts_with(BASE64_PEM_PREFIX) => {
            "it is Base64 of a PEM text, as in a secret of Kubernetes: decode it by `base64 -d`"
        }
        _ => "it is not PEM: it has no line like -----BEGIN CERTIFICATE-----",
    }
}

impl Kind {
    fn matches_label(self, label: &str) -> bool {
        match self {
            Self::Certificate => label == "CERTIFICATE",
            Self::PrivateKey => matches!(label, "PRIVATE KEY" | "RSA PRIVATE KEY" | "EC PRIVATE KEY"),
            Self::RevocationList => label == "X509 CRL",
        }
    }
}

impl Object<'_> {
    fn is(&self, kind: Kind) -> bool {
        self.label.is_some_and(|label| kind.matches_label(label))
    }

    fn is_encrypted_key(&self) -> bool {
        match self.label {
            Some("ENCRYPTED PRIVATE KEY") => true,
            // "Proc-Type: 4,ENCRYPTED", the traditional format of OpenSSL.
            Some(label) => Kind::PrivateKey.matches_label(label) && find(self.body, b",ENCRYPTED").is_some(),
            None => false,
        }
    }

    /// Returns the body without white space and quotes.
    fn compact_body(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.body.len());
        let mut bytes = self.body.iter().copied().peekable();
        while let Some(byte) = bytes.next() {
            match byte {
                // A literal `\n`, `\r` or `\t`, or a shell's line continuation.
                b'\\' => _ = bytes.next_if(|next| matches!(next, b'n' | b'r' | b't')),
                b'"' | b'\'' => {}
                _ if byte.is_ascii_whitespace() || !byte.is_ascii() => {}
                _ => out.push(byte),
            }
        }
        out
    }
}

/// Decodes UTF-16 if a byte-order mark says so. Bad bytes need no error here: outside the markers
/// they are part of a comment, and between them they damage the object.
fn to_utf8(file: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(file).0
}

fn parse_objects(mut text: &[u8]) -> Result<Vec<Object<'_>>, String> {
    let mut objects = Vec::new();
    while let Some((_comment, after_begin)) = split_once(text, BEGIN) {
        let Some((object, rest)) = parse_object(after_begin) else {
            return Err(format!("object number {} has no end: the text is truncated", objects.len() + 1));
        };
        objects.push(object);
        text = rest;
    }
    Ok(objects)
}

/// Parses the text after `-----BEGIN`. Returns the object and the remaining text, or `None` if
/// there is no matching `END` marker.
fn parse_object(text: &[u8]) -> Option<(Object<'_>, &[u8])> {
    let (begin_label, rest) = split_once(text, DASHES)?;
    let (body, rest) = split_once(rest, END)?;
    let (end_label, rest) = split_once(rest, DASHES)?;
    let label = without_whitespace(begin_label);
    if without_whitespace(end_label) != label {
        return None;
    }
    let object = match LABELS.iter().find(|known| known.compact.as_bytes() == label) {
        Some(known) => Object { label: Some(known.canonical), description: known.description, body },
        None => Object { label: None, description: "something else", body },
    };
    Some((object, rest))
}

fn split_once<'a>(text: &'a [u8], delimiter: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let start = find(text, delimiter)?;
    Some((&text[..start], &text[start + delimiter.len()..]))
}

/// Returns a label without white space, some of which may have been lost already.
fn without_whitespace(label: &[u8]) -> Vec<u8> {
    label.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect()
}

fn find(text: &[u8], wanted: &[u8]) -> Option<usize> {
    text.windows(wanted.len()).position(|window| window == wanted)
}

/// Returns the name of a private key's algorithm, if few rustls crypto providers support it.
pub(super) fn uncommon_key_type(key: &PrivateKeyDer<'_>) -> Option<&'static str> {
    // Object identifiers in DER. For Brainpool, only the part that all its curves share.
    const KINDS: [(&[u8], &str); 7] = [
        (b"\x06\x05\x2b\x81\x04\x00\x23", "ECDSA on the curve P-521"),
        (b"\x06\x05\x2b\x81\x04\x00\x21", "ECDSA on the curve P-224"),
        (b"\x06\x05\x2b\x81\x04\x00\x0a", "ECDSA on the curve secp256k1"),
        (b"\x2b\x24\x03\x03\x02\x08\x01\x01", "ECDSA on a Brainpool curve"),
        (b"\x06\x03\x2b\x65\x71", "Ed448"),
        (b"\x06\x07\x2a\x86\x48\xce\x38\x04\x01", "DSA"),
        (b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a", "RSA-PSS"),
    ];
    KINDS.iter().find(|(identifier, _)| find(key.secret_der(), identifier).is_some()).map(|(_, kind)| *kind)
}
