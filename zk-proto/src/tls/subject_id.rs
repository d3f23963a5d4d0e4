//! The id that a server gives the holder of a certificate: Java's `X500Principal::getName`.

use rustls::pki_types::CertificateDer;

use super::{
    asn1::{Der, Malformed, SET, UNREADABLE_OID},
    certificate::Certificate,
    pem::{self, Kind},
};
use crate::acl::subject::{NAMED, escape};

/// The types that Java writes as text: `UTF8String`, `PrintableString`, `T61String`, `IA5String`
/// and `BMPString`. It reads all of them as UTF-8.
const TEXT_TAGS: [u8; 5] = [0x0C, 0x13, 0x14, 0x16, 0x1E];

/// Returns the id of the scheme `x509` for the first certificate of a file, in PEM or DER.
///
/// A server knows the certificate's holder by this id, so use it in ACLs. OpenSSL prints subjects
/// differently.
///
/// # Errors
///
/// What is wrong with the file, without its contents.
pub fn subject_id(file: &[u8]) -> Result<String, String> {
    // A file that does not parse as DER must be PEM.
    let der = match Certificate::parse(file) {
        Ok(_) => CertificateDer::from(file),
        Err(Malformed) => pem::read::<CertificateDer<'static>>(file, Kind::Certificate)?.swap_remove(0),
    };
    match Certificate::parse(&der).and_then(|certificate| format_subject(Der(certificate.subject))) {
        Ok(id) if id.is_empty() => Err("the certificate has no subject".into()),
        Ok(id) => Ok(id),
        Err(Malformed) => Err("the certificate is damaged, or its subject has an unsupported encoding".into()),
    }
}

/// Formats a subject, such as `CN=a+UID=b,O=c`. Its comma-separated parts (relative distinguished
/// names) are written in reverse order. The attributes within a part keep their order.
fn format_subject(mut subject: Der<'_>) -> Result<String, Malformed> {
    let mut parts = Vec::new();
    while !subject.is_empty() {
        let mut part = subject.enter(SET)?;
        let mut attributes = Vec::new();
        while !part.is_empty() {
            let (oid, value) = part.sequence_with_oid()?;
            attributes.push(attribute(&oid, value)?);
        }
        parts.push(attributes.join("+"));
    }
    parts.reverse();
    Ok(parts.join(","))
}

/// Formats an attribute as `name=text`. If its type has no name or its value is not text, the value
/// is written as `#` and its DER in hexadecimal.
fn attribute(oid: &str, mut value: Der<'_>) -> Result<String, Malformed> {
    // The parser returns this placeholder for an OID that it cannot decode.
    if oid == UNREADABLE_OID {
        return Err(Malformed);
    }
    let short_name = NAMED.iter().find(|(_, known)| *known == oid).map(|(name, _)| *name);
    let is_text = value.0.first().is_some_and(|tag| TEXT_TAGS.contains(tag));
    let name = short_name.unwrap_or(oid);
    if short_name.is_some() && is_text {
        return Ok(format!("{name}={}", escape(&String::from_utf8_lossy(value.read_any()?))));
    }
    let digits: Vec<_> = value.read_with_header()?.iter().map(|byte| format!("{byte:02x}")).collect();
    Ok(format!("{name}=#{}", digits.concat()))
}
