//! Java's own format, JKS. OpenJDK's `JavaKeyStore` and `KeyProtector` define it.
//!
//! A store has a header, the entries, and a SHA-1 hash of the password, header and entries. Numbers
//! are big-endian. Only private keys are encrypted.
//!
//! The crate `jks` is not used, because it allocates by the counts that a file claims, so a damaged
//! store aborts the process.

use bytes::Buf;
use sha1::{Digest, Sha1};

use super::{
    cipher::utf_16,
    contents::{Contents, StoredCertificate, StoredKey},
    failure::Failure,
};

pub(super) const MAGIC: &[u8] = &[0xFE, 0xED, 0xFE, 0xED];

const PRIVATE_KEY: u32 = 1;
const TRUSTED_CERTIFICATE: u32 = 2;

/// Hashed between the password and the store.
const WHITENER: &[u8] = b"Mighty Aphrodite";

/// The size of a SHA-1 hash, and of a key's salt.
const HASH_BYTES: usize = 20;

/// Reads a store. Checks its integrity if there is a password.
pub(super) fn read(store: &[u8], password: Option<&str>) -> Result<Contents, Failure> {
    let mut rest = store;
    take(&mut rest, MAGIC.len())?;
    let version = rest.try_get_u32()?;
    if !matches!(version, 1 | 2) {
        return Err(Failure::Unsupported(format!("version {version} of JKS")));
    }
    let mut contents = Contents::default();
    let entry_count = rest.try_get_u32()?;
    for index in 0..entry_count {
        let kind = rest.try_get_u32()?;
        let alias = String::from_utf8_lossy(take_string(&mut rest)?);
        let _created = rest.try_get_u64()?;
        match kind {
            PRIVATE_KEY => {
                // JKS has no key ids, so the entry's index links the key to its certificates.
                let id = Some(index.to_be_bytes().to_vec());
                let der = take_bytes(&mut rest)?.to_vec();
                let chain_length = rest.try_get_u32()?;
                for _ in 0..chain_length {
                    let der = take_certificate(&mut rest, version)?.into();
                    contents.certificates.push(StoredCertificate { der, key_id: id.clone(), is_trusted: false });
                }
                contents.keys.push(StoredKey { alias: alias.into(), id, der, is_encrypted: true });
            }
            TRUSTED_CERTIFICATE => {
                let der = take_certificate(&mut rest, version)?.into();
                contents.certificates.push(StoredCertificate { der, key_id: None, is_trusted: true });
            }
            _ => return Err(Failure::Damaged),
        }
    }
    let hashed = &store[..store.len() - rest.len()];
    let expected = take(&mut rest, HASH_BYTES)?;
    match password {
        Some(password) if hash(&[&utf_16(password), WHITENER, hashed]) != expected => Err(Failure::WrongPassword),
        _ => Ok(contents),
    }
}

/// Decrypts a private key. `data` consists of a salt, the encrypted key and a checksum. The cipher
/// is XOR with a key stream of chained SHA-1 hashes.
pub(super) fn decrypt_key(mut data: &[u8], password: &str) -> Result<Vec<u8>, Failure> {
    let salt = take(&mut data, HASH_BYTES)?;
    let (encrypted, checksum) = data.split_last_chunk::<HASH_BYTES>().ok_or(Failure::Damaged)?;
    let password = utf_16(password);
    let mut key = encrypted.to_vec();
    let mut stream = hash(&[&password, salt]);
    for chunk in key.chunks_mut(HASH_BYTES) {
        chunk.iter_mut().zip(stream).for_each(|(byte, mask)| *byte ^= mask);
        stream = hash(&[&password, &stream]);
    }
    if hash(&[&password, &key]) == *checksum { Ok(key) } else { Err(Failure::WrongPassword) }
}

fn hash(parts: &[&[u8]]) -> [u8; HASH_BYTES] {
    parts.iter().fold(Sha1::new(), Sha1::chain_update).finalize().into()
}

fn take_certificate(rest: &mut &[u8], version: u32) -> Result<Vec<u8>, Failure> {
    if version == 2 {
        let _type = take_string(rest)?;
    }
    Ok(take_bytes(rest)?.to_vec())
}

fn take_string<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], Failure> {
    let len = rest.try_get_u16()?;
    take(rest, len.into())
}

fn take_bytes<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], Failure> {
    let len = rest.try_get_u32()?;
    take(rest, len as usize)
}

fn take<'a>(rest: &mut &'a [u8], len: usize) -> Result<&'a [u8], Failure> {
    let (taken, after) = rest.split_at_checked(len).ok_or(Failure::Damaged)?;
    *rest = after;
    Ok(taken)
}
