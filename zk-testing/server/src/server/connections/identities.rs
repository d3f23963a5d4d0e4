//! The identities of connections: authentication schemes, and how ACL entries match identities.

use base64::{Engine, engine::general_purpose::STANDARD};
use sha1::{Digest, Sha1};
use std::net::IpAddr;
use zk_proto::{
    SessionId,
    record::{AuthPacket, ClientInfo},
};

use crate::server::{ConnectionId, Server, java};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) scheme: &'static str,
    pub(crate) id: String,
}

impl Identity {
    /// Returns the identity that every connection has from the start.
    pub(crate) fn of_address(address: IpAddr) -> Self {
        Self { scheme: "ip", id: address.to_string() }
    }

    /// Returns whether this identity names an authenticated user. An ACL entry of the scheme `auth`
    /// expands to all such identities of the caller.
    pub(crate) fn is_authenticated(&self) -> bool {
        matches!(self.scheme, "digest" | "sasl" | "x509")
    }

    pub(crate) fn is_super(&self) -> bool {
        self.scheme == "super"
    }

    /// Returns the identity as `whoAmI` shows it: the scheme, and the user without secrets.
    pub(crate) fn info(&self) -> ClientInfo {
        let user = match self.scheme {
            "digest" => java::split_colons(&self.id).next().unwrap_or_default(),
            "super" => "",
            _ => &self.id,
        };
        ClientInfo { auth_scheme: Some(self.scheme.into()), user: Some(java::encode_string(user)) }
    }
}

/// Returns the identities that result from an auth packet, or `None` if the server refuses it.
/// `known` has the identities that the connection already has.
///
/// Passwords are not checked: a wrong password just results in a different digest identity. If the
/// digest equals the server's super digest, the connection gets the super user's identity too.
pub(crate) fn authenticate(
    packet: &AuthPacket,
    known: &[Identity],
    peer: IpAddr,
    super_digest: Option<&str>,
) -> Option<Vec<Identity>> {
    match packet.scheme.as_deref()? {
        "ip" => Some(vec![Identity::of_address(peer)]),
        "digest" => {
            let digest = digest(packet.auth.0.as_ref()?);
            let is_super = super_digest == Some(digest.as_str());
            let mut identities = Vec::new();
            if is_super {
                identities.push(Identity { scheme: "super", id: String::new() });
            }
            identities.push(Identity { scheme: "digest", id: digest });
            Some(identities)
        }
        // The identity of the certificate that the client has presented already.
        "x509" => known.iter().find(|identity| identity.scheme == "x509").map(|identity| vec![identity.clone()]),
        _ => None,
    }
}

/// Returns the id for `user:password`: `user:base64(sha1("user:password"))`.
pub(crate) fn digest(secret: &[u8]) -> String {
    let secret = java::decode_lossy(secret);
    let user = secret.split(':').next().unwrap_or_default();
    format!("{user}:{}", STANDARD.encode(Sha1::digest(secret.as_bytes())))
}

/// Returns whether an ACL entry matches this identity.
pub(crate) fn matches(identity: &Identity, scheme: &str, id: &str) -> bool {
    identity.scheme == scheme
        && match scheme {
            "ip" => Network::parse(id).is_some_and(|network| network.contains(&identity.id)),
            _ => identity.id == id,
        }
}

/// Returns whether an id is valid in an ACL, or `None` if the scheme does not exist.
pub(crate) fn is_valid(scheme: &str, id: &str) -> Option<bool> {
    match scheme {
        "digest" => Some(java::split_colons(id).count() == 2),
        "ip" => Some(Network::parse(id).is_some()),
        "sasl" => Some(is_kerberos_name(id)),
        "x509" => Some(is_distinguished_name(id)),
        _ => None,
    }
}

/// Returns whether an id has the form `primary`, `primary/instance`, or one of these with `@realm`.
fn is_kerberos_name(id: &str) -> bool {
    let is_part = |part: &str| !part.is_empty() && !part.contains(['/', '@']);
    let is_name = |name: &str| match name.split_once('/') {
        Some((primary, instance)) => is_part(primary) && is_part(instance),
        None => is_part(name),
    };
    match id.split_once('@') {
        Some((name, realm)) => is_name(name) && is_part(realm),
        None => is_name(id),
    }
}

/// Returns whether an id is a list of attributes, separated by unescaped commas.
fn is_distinguished_name(id: &str) -> bool {
    let mut is_escaped = false;
    let mut parts = id.split(|char| {
        let is_separator = char == ',' && !is_escaped;
        is_escaped = char == '\\' && !is_escaped;
        is_separator
    });
    parts.all(is_attribute)
}

fn is_attribute(text: &str) -> bool {
    let Some((kind, _value)) = text.split_once('=') else { return false };
    let kind = kind.trim();
    !kind.is_empty() && kind.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'.')
}

/// An IPv4 network: an address and a number of leading bits.
struct Network {
    address: u32,
    mask: u32,
}

impl Network {
    fn parse(text: &str) -> Option<Self> {
        let (address, bits) = match text.split_once('/') {
            None => (text, 32),
            Some((address, bits)) => (address, bits.parse::<u32>().ok().filter(|bits| *bits <= 32)?),
        };
        // For `/0`, the shift overflows. The mask is then 0, which matches every address.
        let mask = u32::MAX.checked_shl(32 - bits).unwrap_or(0);
        Some(Self { address: parse_ipv4(address)?, mask })
    }

    fn contains(&self, address: &str) -> bool {
        parse_ipv4(address).is_some_and(|address| address & self.mask == self.address & self.mask)
    }
}

/// Parses four numbers as Java does, which accepts `+1` and `001` too.
fn parse_ipv4(text: &str) -> Option<u32> {
    let mut address = 0;
    let mut parts = text.split('.');
    for _ in 0..4 {
        address = address << 8 | u32::from(parts.next()?.parse::<u8>().ok()?);
    }
    parts.next().is_none().then_some(address)
}

/// The session and the identities with which a connection sends its requests.
pub(crate) struct Sender {
    pub(crate) session: SessionId,
    identities: Vec<Identity>,
}

impl Server {
    /// Returns `None` if the connection has no session.
    pub(crate) fn sender(&self, id: ConnectionId) -> Option<Sender> {
        let connection = self.connections.get(self.connections.slot(id)?)?;
        Some(Sender { session: connection.session()?, identities: connection.identities.clone() })
    }

    /// Gives a connection the identities of `sender`.
    pub(crate) fn authenticate_as(&mut self, id: ConnectionId, sender: Sender) {
        if let Some(connection) = self.connections.slot(id).and_then(|slot| self.connections.get_mut(slot)) {
            connection.identities = sender.identities;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_x509_id_in_an_acl_is_a_distinguished_name() {
        let table = [
            ("CN=alice", true),
            ("CN=alice,O=Lab,C=US", true),
            ("CN=alice\\, the first,O=Lab", true),
            ("2.5.4.3=alice", true),
            ("alice", false),
            ("CN=alice,the first", false),
            ("=alice", false),
            ("", false),
        ];
        for (id, expected) in table {
            assert_eq!(is_valid("x509", id), Some(expected), "{id}");
        }
    }

    #[test]
    fn a_sasl_id_in_an_acl_is_a_kerberos_name() {
        let table = [
            ("bob", true),
            ("bob/host", true),
            ("bob@REALM", true),
            ("bob/host@REALM", true),
            ("", false),
            ("@REALM", false),
            ("bob/", false),
            ("bob/a/b", false),
            ("bob@", false),
            ("bob@A@B", false),
        ];
        for (id, expected) in table {
            assert_eq!(is_valid("sasl", id), Some(expected), "{id}");
        }
    }
}
