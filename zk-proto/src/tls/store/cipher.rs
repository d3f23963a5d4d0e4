//! The block ciphers of the schemes before PBES2, all in CBC mode.

use cbc::cipher::{BlockCipher, BlockDecryptMut, KeyInit, KeyIvInit, block_padding::Pkcs7};
use der::{AnyRef, Decode, Tag, Tagged};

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

/// Decrypts a DER sequence, which every key and safe is, and tells damage from a wrong password.
pub(super) fn decrypt_sequence(
    data: &[u8],
    block_bytes: usize,
    decrypt: impl FnOnce() -> Option<Vec<u8>>,
) -> Result<Vec<u8>, Failure> {
    if data.is_empty() || data.len() % block_bytes != 0 {
        return Err(Failure::Damaged);
    }
    // One wrong password in 256 gives valid padding.
    let is_sequence = |plain: &Vec<u8>| AnyRef::from_der(plain).is_ok_and(|value| value.tag() == Tag::Sequence);
    decrypt().filter(is_sequence).ok_or(Failure::WrongPassword)
}

fn cbc<C: BlockCipher + BlockDecryptMut + KeyInit>(key: &[u8], iv: &[u8], data: &[u8]) -> Option<Vec<u8>> {
    cbc::Decryptor::<C>::new_from_slices(key, iv).ok()?.decrypt_padded_vec_mut::<Pkcs7>(data).ok()
}
