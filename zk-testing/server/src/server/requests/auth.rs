//! Auth packets, and servers that require authentication.

use bytes::Bytes;
use zk_proto::{
    code::{ErrorCode, OpCode},
    record::AuthPacket,
};

use super::answer::ReplyBody;
use super::{NO_ZXID, decode};
use crate::server::{
    Server,
    connections::{ConnectionSlot, identities::authenticate},
};

impl Server {
    /// Adds the identities that an auth packet proves to the connection in `slot`, or replies with
    /// `AuthFailed`.
    pub(super) fn serve_auth(&mut self, slot: ConnectionSlot, xid: i32, body: Bytes) {
        let Ok(packet) = decode::<AuthPacket>(body) else { return self.close_connection(slot) };
        let Some(connection) = self.connections.get_mut(slot) else { return };
        // ClickHouse Keeper supports only `digest`, and keeps the connection open after a refusal.
        let is_keeper = self.options.version.is_keeper();
        let is_supported = !is_keeper || packet.scheme.as_deref() == Some("digest");
        let known = &connection.identities;
        let peer = connection.peer.ip();
        let proven = authenticate(&packet, known, peer, self.options.super_digest.as_deref());
        let Some(identities) = proven.filter(|_| is_supported) else {
            self.reply(slot, xid, OpCode::Auth, NO_ZXID, ErrorCode::AuthFailed, &ReplyBody::Empty);
            if !is_keeper {
                self.close_connection(slot);
            }
            return;
        };
        for identity in identities {
            if !connection.identities.contains(&identity) {
                connection.identities.push(identity);
            }
        }
        self.reply(slot, xid, OpCode::Auth, NO_ZXID, ErrorCode::Ok, &ReplyBody::Empty);
    }

    /// Returns whether the server requires no authentication, or the connection has an identity in
    /// one of the required schemes.
    pub(super) fn is_authenticated(&self, slot: ConnectionSlot) -> bool {
        let required = &self.options.required_auth;
        if required.is_empty() {
            return true;
        }
        let Some(connection) = self.connections.get(slot) else { return false };
        let has_identity = |scheme: &String| connection.identities.iter().any(|identity| identity.scheme == scheme);
        required.iter().any(has_identity)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use zk_proto::wire::Secret;

    use super::*;
    use crate::server::testing::{Harness, text};

    #[test]
    fn auth_packets_do_not_keep_the_session_alive() {
        let mut harness = Harness::new();
        let connection = harness.connect();
        let packet = AuthPacket { auth_type: 0, scheme: text("digest"), auth: Secret::from("a:b") };
        // 12 s in all, which exceeds the session timeout of 10 s.
        for _ in 0..3 {
            harness.advance(Duration::from_secs(4));
            harness.exchange(connection, OpCode::Auth, &packet);
        }
        assert!(harness.wants_close(connection));
    }
}
