//! PKCS #12 (RFC 7292): a list of safes with a MAC over it. Each safe may be encrypted, and
//! contains bags with one key or certificate each.

use cms::{
    content_info::{CmsVersion, ContentInfo},
    enveloped_data::EncryptedContentInfo,
};
use der::{Any, AnyRef, Decode, Reader, asn1::OctetStringRef, oid::ObjectIdentifier, referenced::OwnedToRef};
use hmac::{
    Mac, SimpleHmac,
    digest::{Digest, FixedOutputReset, core_api::BlockSizeUser},
};
use pkcs12::{
    cert_type::CertBag,
    kdf::{Pkcs12KeyType, derive_key},
    mac_data::MacData,
    pfx::Pfx,
    safe_bag::{SafeBag, SafeContents},
};

use super::{
    cipher::{self, IterationBudget},
    contents::{Contents, StoredCertificate, StoredKey},
    decode::decode,
    failure::Failure,
    scheme,
};
use crate::tls::asn1::{INTEGER, SEQUENCE};

const DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.1");
const ENCRYPTED_DATA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.7.6");

const FRIENDLY_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.20");
const LOCAL_KEY_ID: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.21");
/// Marks Java's trusted entries.
const TRUSTED_KEY_USAGE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.113894.746875.1.1");

// The hash functions of the MAC.
const SHA_1: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.14.3.2.26");
const SHA_224: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.4");
const SHA_256: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.1");
const SHA_384: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.2");
const SHA_512: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.101.3.4.2.3");

/// Returns whether the bytes begin as a store does: a sequence of definite length, and version 3.
pub(super) fn is_pkcs12(bytes: &[u8]) -> bool {
    // A DER length below 0x80 is one byte. Otherwise its low bits count the length bytes that
    // follow.
    let header_bytes = match bytes {
        [SEQUENCE, 0..=0x7F, ..] => 2,
        [SEQUENCE, long @ 0x81..=0x84, ..] => 2 + usize::from(long & 0x7F),
        _ => return false,
    };
    // The version field: tag, length 1, value 3.
    bytes.get(header_bytes..).is_some_and(|fields| fields.starts_with(&[INTEGER, 1, 3]))
}

/// Reads a store. Without a password, tries the empty one.
pub(super) fn read(store: &[u8], password: Option<&str>, budget: &mut IterationBudget) -> Result<Contents, Failure> {
    read_with(store, password.unwrap_or_default(), budget).map_err(|failure| failure.or_missing_password(password))
}

fn read_with(store: &[u8], password: &str, budget: &mut IterationBudget) -> Result<Contents, Failure> {
    let Pfx { auth_safe, mac_data, .. } = decode(store)?;
    if auth_safe.content_type != DATA {
        return Err(Failure::Unsupported("a store that is signed with a public key".into()));
    }
    let safes = octets(&auth_safe.content)?;
    if let Some(mac) = mac_data {
        verify_mac(&mac, safes, password, budget)?;
    }

    let mut contents = Contents::default();
    for safe in decode::<Vec<ContentInfo>>(safes)? {
        let bags: SafeContents = match safe.content_type {
            DATA => decode(octets(&safe.content)?)?,
            ENCRYPTED_DATA => decode(&decrypt_safe(&safe.content, password, budget)?)?,
            _ => return Err(Failure::Unsupported("a store that is encrypted with a public key".into())),
        };
        bags.iter().try_for_each(|bag| add_bag(bag, &mut contents))?;
    }
    Ok(contents)
}

fn verify_mac(mac: &MacData, data: &[u8], password: &str, budget: &mut IterationBudget) -> Result<(), Failure> {
    let check_mac = match mac.mac.algorithm.oid {
        SHA_1 => mac_matches::<sha1::Sha1>,
        SHA_224 => mac_matches::<sha2::Sha224>,
        SHA_256 => mac_matches::<sha2::Sha256>,
        SHA_384 => mac_matches::<sha2::Sha384>,
        SHA_512 => mac_matches::<sha2::Sha512>,
        _ => return Err(Failure::unsupported(mac.mac.algorithm.oid)),
    };
    budget.spend(mac.iterations)?;
    if check_mac(mac, data, &cipher::terminated_utf_16(password)) { Ok(()) } else { Err(Failure::WrongPassword) }
}

fn mac_matches<D: Digest + FixedOutputReset + BlockSizeUser>(mac: &MacData, data: &[u8], password: &[u8]) -> bool {
    let len = <D as Digest>::output_size();
    let key = derive_key::<D>(password, mac.mac_salt.as_bytes(), Pkcs12KeyType::Mac, mac.iterations, len);
    let expected = mac.mac.digest.as_bytes();
    SimpleHmac::<D>::new_from_slice(&key).is_ok_and(|hmac| hmac.chain_update(data).verify_slice(expected).is_ok())
}

fn decrypt_safe(safe: &Any, password: &str, budget: &mut IterationBudget) -> Result<Vec<u8>, Failure> {
    // Decode the fields one by one, to leave the attributes unparsed. `EncryptedData` of `cms`
    // would sort them as a set, in quadratic time. Our `decode` limits the size of sets, but cannot
    // recognize this one, because it has an implicit tag.
    let (_version, content, _attributes): (CmsVersion, EncryptedContentInfo, Option<AnyRef<'_>>) =
        safe.sequence(|fields| Ok((fields.decode()?, fields.decode()?, fields.decode()?)))?;
    let data = content.encrypted_content.ok_or(Failure::Damaged)?;
    scheme::decrypt(content.content_enc_alg.owned_to_ref(), data.as_bytes(), password, budget)
}

fn add_bag(bag: &SafeBag, contents: &mut Contents) -> Result<(), Failure> {
    let attribute = |id| bag.bag_attributes.as_ref()?.iter().find(|attribute| attribute.oid == id);
    let attribute_bytes = |id| attribute(id)?.values.get(0).map(Any::value);
    let key_id = attribute_bytes(LOCAL_KEY_ID).map(<[u8]>::to_vec);
    // Strip the explicit `[0]` tag around the value.
    let value = AnyRef::from_der(&bag.bag_value)?.value();
    match bag.bag_id {
        pkcs12::PKCS_12_KEY_BAG_OID | pkcs12::PKCS_12_PKCS8_KEY_BAG_OID => {
            // Decode the UTF-16 alias here, because `BmpString` of `der` refuses characters beyond
            // U+FFFF, which Java accepts.
            let alias = String::from_utf16be_lossy(attribute_bytes(FRIENDLY_NAME).unwrap_or_default());
            // This is the RFC's `pkcs8ShroudedKeyBag`.
            let is_encrypted = bag.bag_id == pkcs12::PKCS_12_PKCS8_KEY_BAG_OID;
            contents.keys.push(StoredKey { alias, id: key_id, der: value.to_vec(), is_encrypted });
        }
        pkcs12::PKCS_12_CERT_BAG_OID => {
            let der = decode::<CertBag>(value)?.cert_value.into_bytes().into();
            let is_trusted = attribute(TRUSTED_KEY_USAGE).is_some();
            contents.certificates.push(StoredCertificate { der, key_id, is_trusted });
        }
        // Secret keys and revocation lists, which Java's TLS does not take from a store either.
        _ => {}
    }
    Ok(())
}

fn octets(value: &Any) -> der::Result<&[u8]> {
    value.decode_as::<OctetStringRef<'_>>().map(|octets| octets.as_bytes())
}
