//! Generates unique node names, by which a client recognizes its own nodes.

use std::{
    fmt::Write,
    sync::{Arc, OnceLock},
};

use crate::{
    SessionId,
    client::{Client, Error},
    hash::HashKey,
    recipes::requests::session::wait_for_session,
};

/// A random name by which a client finds its own node after the reply to the create was lost.
///
/// It has the form of a UUID of version 4. Its 122 random bits come from the client's
/// [seed](crate::client::Builder::random_seed), mixed with its session id and last zxid. So
/// clients with equal seeds still have different names.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Guid([u8; 16]);

impl Guid {
    /// Returns a new, untagged name. `session` is any session that the client has or had.
    pub(crate) fn new(client: &Client, session: SessionId) -> Self {
        let mut bytes = [0; 16];
        client.fill_random(&mut bytes);
        let session = session.0.to_le_bytes();
        // A client that resumes another's session has the same session id, so add the zxid.
        let zxid = client.last_zxid().0.to_le_bytes();
        let salt = session.into_iter().chain(zxid);
        // Skip bytes 6 and 8, which get the UUID's version and variant below. So only 14 of the
        // salt's 16 bytes are used.
        for (index, salt) in (0..16).filter(|index| !matches!(index, 6 | 8)).zip(salt) {
            bytes[index] ^= salt;
        }
        // Version 4 in the high four bits, and the variant `10` in the high two bits (RFC 4122).
        bytes[6] = bytes[6] & 0x0F | 0x40;
        bytes[8] = bytes[8] & 0x3F | 0x80;
        Self(bytes)
    }

    /// Returns a new name based on the current session. Waits for a session if there is none.
    ///
    /// # Errors
    ///
    /// When the client has ended.
    pub(crate) async fn in_any_session(client: &Client) -> Result<Self, Error> {
        match client.session() {
            Some(session) => Ok(Self::new(client, session)),
            None => Ok(Self::new(client, wait_for_session(client).await?)),
        }
    }

    /// Returns the name as the key of a hash function.
    pub(super) fn into_key(self) -> HashKey {
        let bits = u128::from_le_bytes(self.0);
        HashKey::new([bits as u64, (bits >> 64) as u64])
    }

    /// Replaces the UUID's last group with a [tag](super::orphans). 74 random bits remain.
    pub(super) fn with_tag(mut self, tag: [u8; 6]) -> Self {
        self.0[10..].copy_from_slice(&tag);
        self
    }

    /// Returns the name as 32 hexadecimal digits.
    pub(crate) fn to_hex(self) -> String {
        hex(&self.0)
    }

    /// Returns the name with the dashes of a UUID.
    pub(crate) fn dashed(self) -> String {
        let mut text = String::with_capacity(36);
        for (index, byte) in self.0.iter().enumerate() {
            if matches!(index, 4 | 6 | 8 | 10) {
                text.push('-');
            }
            _ = write!(text, "{byte:02x}");
        }
        text
    }
}

pub(super) fn hex(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(2 * bytes.len());
    for byte in bytes {
        // Writing to a string cannot fail.
        _ = write!(text, "{byte:02x}");
    }
    text
}

/// A unique node name for a recipe that may be created before the client has a session.
///
/// A `Guid` depends on the session id. So without a session, the name is provisional.
/// [`finalize`](Self::finalize) later replaces it with a final name, which all clones share.
#[derive(Clone, Debug)]
pub(crate) struct ProvisionalName {
    stem: String,
    format: NameFormat,
    provisional: String,
    final_name: Arc<OnceLock<String>>,
}

/// Makes a name from the stem, which the caller has chosen, and the unique part.
pub(crate) type NameFormat = fn(&str, Guid) -> String;

impl ProvisionalName {
    /// Creates a name, which is final if the client has a session.
    pub(crate) fn new(client: &Client, stem: &str, format: NameFormat) -> Self {
        let session = client.session();
        let provisional = format(stem, Guid::new(client, session.unwrap_or(SessionId::NONE)));
        let final_name = if session.is_some() { OnceLock::from(provisional.clone()) } else { OnceLock::new() };
        Self { stem: stem.to_string(), format, provisional, final_name: Arc::new(final_name) }
    }

    /// Makes the name final, unless it already is, and returns it. Without a session, the
    /// provisional name becomes final.
    pub(crate) fn finalize(&self, client: &Client, session: Option<SessionId>) -> &str {
        self.final_name.get_or_init(|| match session {
            Some(session) => (self.format)(&self.stem, Guid::new(client, session)),
            None => self.provisional.clone(),
        })
    }

    /// Returns the name if it is final, or else the provisional one.
    pub(crate) fn as_str(&self) -> &str {
        self.final_name.get().unwrap_or(&self.provisional)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_as_a_uuid_with_and_without_dashes() {
        let guid = Guid(*b"\x01\x23\x45\x67\x89\xAB\x4D\xEF\x80\x12\x34\x56\x78\x9A\xBC\xDE");
        assert_eq!(guid.dashed(), "01234567-89ab-4def-8012-3456789abcde");
        assert_eq!(guid.to_hex(), "0123456789ab4def80123456789abcde");
    }
}
