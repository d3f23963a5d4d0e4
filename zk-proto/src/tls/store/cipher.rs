//! Decrypts password-protected keys and key stores that use a scheme older than PBES2 (RFC 8018),
//! which the `pkcs5` crate does not cover. All ciphers are in CBC mode. This file also limits the
//! key derivation work that one file can demand.

use cbc::cipher::{BlockCipher, BlockDecryptMut, KeyInit, KeyIvInit, block_padding::Pkcs7};
use der::{AnyRef, Decode, Tag, Tagged};
use md5::{Digest, Md5};

use super::failure::Failure;

#[derive(Clone, Copy)]
pub(super) enum Cipher {
    Aes128,
    Aes192,
    Aes256,
    Des,
    TripleDes,
    Rc2 { key_bytes: usize },
}

impl Cipher {
    pub(super) fn key_bytes(self) -> usize {
        match self {
            Self::Des => 8,
            Self::Aes128 => 16,
            Self::Aes192 | Self::TripleDes => 24,
            Self::Aes256 => 32,
            Self::Rc2 { key_bytes } => key_bytes,
        }
    }

    pub(super) fn block_bytes(self) -> usize {
        match self {
            Self::Aes128 | Self::Aes192 | Self::Aes256 => 16,
            Self::Des | Self::TripleDes | Self::Rc2 { .. } => 8,
        }
    }

    pub(super) fn decrypt(self, key: &[u8], iv: &[u8], data: &[u8]) -> Result<Vec<u8>, Failure> {
        decrypt_sequence(data, self.block_bytes(), || match self {
            Self::Aes128 => cbc::<aes::Aes128Dec>(key, iv, data),
            Self::Aes192 => cbc::<aes::Aes192Dec>(key, iv, data),
            Self::Aes256 => cbc::<aes::Aes256Dec>(key, iv, data),
            Self::Des => cbc::<des::Des>(key, iv, data),
            Self::TripleDes => cbc::<des::TdesEde3>(key, iv, data),
            Self::Rc2 { .. } => cbc::<rc2::Rc2>(key, iv, data),
        })
    }
}

/// Decrypts a DER sequence, such as a key or a PKCS #12 safe. Distinguishes damaged data from a
/// wrong password.
pub(super) fn decrypt_sequence(
    data: &[u8],
    block_bytes: usize,
    decrypt: impl FnOnce() -> Option<Vec<u8>>,
) -> Result<Vec<u8>, Failure> {
    if data.is_empty() || !data.len().is_multiple_of(block_bytes) {
        return Err(Failure::Damaged);
    }
    // One wrong password in 256 gives valid padding, so also check that the plaintext is DER.
    let is_sequence = |plain: &Vec<u8>| AnyRef::from_der(plain).is_ok_and(|value| value.tag() == Tag::Sequence);
    decrypt().filter(is_sequence).ok_or(Failure::WrongPassword)
}

fn cbc<C: BlockCipher + BlockDecryptMut + KeyInit>(key: &[u8], iv: &[u8], data: &[u8]) -> Option<Vec<u8>> {
    cbc::Decryptor::<C>::new_from_slices(key, iv).ok()?.decrypt_padded_vec_mut::<Pkcs7>(data).ok()
}

/// The most iterations for one file: a million each for the MAC, the certificates and the key.
const MAX_ITERATIONS: u32 = 3_000_000;

/// Counts the iterations that a file has asked for.
#[derive(Default)]
pub(super) struct IterationBudget {
    spent: u32,
}

impl IterationBudget {
    /// Charges `iterations` to the budget. Fails if they exceed it, or are not a positive `u32`.
    pub(super) fn spend(&mut self, iterations: impl TryInto<u32>) -> Result<(), Failure> {
        let Ok(iterations @ 1..) = iterations.try_into() else { return Err(Failure::Damaged) };
        self.spent = self.spent.saturating_add(iterations);
        if self.spent > MAX_ITERATIONS { Err(Failure::TooManyIterations(MAX_ITERATIONS)) } else { Ok(()) }
    }
}

/// Derives a key and an IV by PBKDF1 of RFC 8018.
pub(super) fn pbkdf1_md5(password: &str, salt: &[u8], iterations: i32) -> [u8; 16] {
    let mut hash = Md5::digest([password.as_bytes(), salt].concat());
    for _ in 1..iterations {
        hash = Md5::digest(hash);
    }
    hash.into()
}

/// Derives the key of a traditional PEM key, as OpenSSL's `EVP_BytesToKey` does.
pub(super) fn openssl_md5(password: &str, salt: &[u8], len: usize) -> Vec<u8> {
    let mut key = Vec::new();
    let mut hash = Vec::new();
    while key.len() < len {
        hash = Md5::digest([&hash, password.as_bytes(), salt].concat()).to_vec();
        key.extend_from_slice(&hash);
    }
    key.truncate(len);
    key
}

/// Returns a password as JKS hashes it.
pub(super) fn utf_16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

/// Returns a password as PKCS #12 hashes it. The conversion in `pkcs12` refuses characters beyond
/// U+FFFF, which OpenSSL accepts.
pub(super) fn terminated_utf_16(password: &str) -> Vec<u8> {
    [utf_16(password), vec![0, 0]].concat()
}
