//! The limit on the work of deriving keys, and the derivations by MD5, which `pkcs5` does not have.

use md5::{Digest, Md5};

use super::failure::Failure;

/// The most iterations for one file: a million each for the MAC, the certificates and the key.
const MAX_ITERATIONS: u32 = 3_000_000;

/// Counts the iterations that a file has asked for.
#[derive(Default)]
pub(super) struct Budget {
    spent: u32,
}

impl Budget {
    /// Fails unless this many iterations are left.
    pub(super) fn spend(&mut self, iterations: impl TryInto<u32>) -> Result<(), Failure> {
        let Ok(iterations @ 1..) = iterations.try_into() else { return Err(Failure::Damaged) };
        self.spent = self.spent.saturating_add(iterations);
        if self.spent > MAX_ITERATIONS { Err(Failure::TooManyIterations(MAX_ITERATIONS)) } else { Ok(()) }
    }
}

/// Derives a key and an IV by PBKDF1 of RFC 8018.
pub(super) fn pbkdf1_md5(password: &str, salt: &[u8], iterations: i32) -> [u8; 16] {
    (1..iterations).fold(Md5::digest([password.as_bytes(), salt].concat()), |hash, _| Md5::digest(hash)).into()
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
