//! SASL with DIGEST-MD5, as on real servers: one exchange for each connection, which is closed if
//! authentication fails.

use std::{collections::BTreeMap, fmt};

use bytes::Bytes;
use zk_proto::{
    code::ErrorCode,
    record::{GetSaslRequest, SetSaslResponse},
    sasl::digest_md5::{Directives, Proof, encode, quote},
    wire::Secret,
};

use super::{NO_ZXID, answer::encode_header, decode};
use crate::server::{
    Server,
    connections::{ConnectionSlot, identities::Identity},
    options::Version,
};

const REALM: &str = "zk-sasl-md5";
const URI: &str = "zookeeper/zk-sasl-md5";

/// The users that may authenticate by SASL, with their passwords. `Debug` does not show the
/// passwords.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Users(BTreeMap<String, String>);

impl Users {
    /// Adds a user, or changes a user's password.
    pub fn add(&mut self, user: &str, password: &str) {
        self.0.insert(user.to_owned(), password.to_owned());
    }

    /// Returns whether there are no users. Then the server does not support SASL.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Debug for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum SaslExchange {
    #[default]
    NotBegun,
    /// The server has sent this nonce.
    Challenged(String),
    /// The exchange has ended. A connection has only one.
    Over,
}

impl Server {
    pub(crate) fn serve_sasl(&mut self, slot: ConnectionSlot, xid: i32, body: Bytes) {
        let Ok(GetSaslRequest { token: Secret(Some(token)) }) = decode(body) else {
            return self.close_connection(slot);
        };
        if self.options.sasl_users.is_empty() {
            // A server without SASL answers with success and a null token.
            return self.send_token(slot, xid, ErrorCode::Ok, None);
        }
        match self.evaluate(slot, &token) {
            Some(answer) => self.send_token(slot, xid, ErrorCode::Ok, Some(answer)),
            // 3.4 refuses a token by disconnecting without a reply.
            None if self.options.version < Version::V3_5 => self.close_connection(slot),
            None => {
                let is_required = self.options.required_auth.iter().any(|scheme| scheme == "sasl");
                let error = if is_required { ErrorCode::SessionClosedRequireSaslAuth } else { ErrorCode::AuthFailed };
                self.send_token(slot, xid, error, None);
                self.close_connection(slot);
            }
        }
    }

    /// Returns the answer to a client's token, or `None` if the server refuses it.
    fn evaluate(&mut self, slot: ConnectionSlot, token: &[u8]) -> Option<Vec<u8>> {
        let exchange = std::mem::replace(&mut self.connections.get_mut(slot)?.sasl, SaslExchange::Over);
        match exchange {
            SaslExchange::NotBegun if token.is_empty() => {
                self.sasl_exchange_count += 1;
                // A real server's nonce is unpredictable. For tests, a unique one is enough.
                let nonce = format!("{:016x}{:016x}", self.now.as_nanos(), self.sasl_exchange_count);
                let mut challenge = Vec::new();
                quote(&mut challenge, "realm", REALM.as_bytes());
                quote(&mut challenge, "nonce", nonce.as_bytes());
                challenge.extend_from_slice(b"charset=utf-8,algorithm=md5-sess");
                self.connections.get_mut(slot)?.sasl = SaslExchange::Challenged(nonce);
                Some(challenge)
            }
            SaslExchange::Challenged(nonce) => {
                let (user, rspauth) = self.options.sasl_users.verify(token, &nonce)?;
                let identity = Identity { scheme: "sasl", id: user };
                self.connections.get_mut(slot)?.identities.push(identity);
                Some([&b"rspauth="[..], &rspauth].concat())
            }
            SaslExchange::NotBegun | SaslExchange::Over => None,
        }
    }

    fn send_token(&mut self, slot: ConnectionSlot, xid: i32, error: ErrorCode, token: Option<Vec<u8>>) {
        self.statistics.sent += 1;
        self.connections.send(slot, self.options.output_limit_bytes, |out| {
            encode_header(out, xid, NO_ZXID, error);
            out.put(&SetSaslResponse { token: Secret(token.map(Bytes::from)) });
        });
    }
}

impl Users {
    /// Checks a client's response to the challenge with `nonce`. Returns the user's name and
    /// `rspauth`, which proves that the server knows the password too. Returns `None` if the
    /// response is wrong.
    fn verify(&self, response: &[u8], nonce: &str) -> Option<(String, [u8; 32])> {
        let directives = Directives::parse(response).ok()?;
        let value = |name| directives.once(name).ok().flatten();
        // Without `charset`, names and passwords are ISO 8859-1.
        let is_utf8 = value("charset").is_some();
        let name = value("username")?;
        let user = if is_utf8 {
            String::from_utf8(name.to_vec()).ok()?
        } else {
            name.iter().map(|byte| char::from(*byte)).collect()
        };
        let matches_challenge = value("realm")? == REALM.as_bytes()
            && value("nonce")? == nonce.as_bytes()
            && value("nc")? == b"00000001"
            && value("digest-uri")? == URI.as_bytes()
            && value("qop").unwrap_or(b"auth") == b"auth";
        let proof = Proof {
            user: &encode(&user, is_utf8)?,
            realm: REALM.as_bytes(),
            password: &encode(self.0.get(&user)?, is_utf8)?,
            nonce: nonce.as_bytes(),
            cnonce: value("cnonce")?,
            nonce_count: b"00000001",
            uri: URI.as_bytes(),
        };
        let is_valid = matches_challenge && value("response")? == proof.response();
        is_valid.then(|| (user, proof.rspauth()))
    }
}

#[cfg(test)]
mod tests {
    use zk_proto::{
        code::OpCode,
        sasl::{DigestMd5, Factory, Mechanism, Step},
    };

    use super::*;
    use crate::server::testing::{Harness, NO_BODY};

    /// Returns a server that knows the user `bob`, and requires these authentication schemes.
    fn harness(required: &[&str]) -> Harness {
        Harness::with(|options| {
            options.sasl_users.add("bob", "secret");
            options.required_auth = required.iter().map(|scheme| (*scheme).to_owned()).collect();
        })
    }

    /// Starts the client's side of an exchange as `bob`, with fixed bytes in place of random ones.
    fn mechanism(password: &str) -> Box<dyn Mechanism> {
        DigestMd5::new("bob", password).start(&zk_proto::Server::new("zk", 2181), [1; 16])
    }

    fn token(step: Step) -> GetSaslRequest {
        let Step::Send(token) = step else { panic!("{step:?}") };
        GetSaslRequest { token: token.into() }
    }

    #[test]
    fn a_client_with_the_password_is_authenticated() {
        let mut harness = harness(&["sasl"]);
        let connection = harness.connect();
        let mut bob = mechanism("secret");

        let challenge = harness.call(connection, OpCode::Sasl, &token(bob.step(None))).decode::<SetSaslResponse>();
        let response = token(bob.step(challenge.token.0));
        let proof = harness.call(connection, OpCode::Sasl, &response).decode::<SetSaslResponse>();

        assert_eq!(bob.step(proof.token.0), Step::Done);
        // This server requires SASL, and now serves the connection.
        assert_eq!(harness.call_without_body(connection, OpCode::Ping).header.err, ErrorCode::Ok);
        let again = harness.call(connection, OpCode::Sasl, &token(mechanism("secret").step(None)));
        assert_eq!(again.header.err, ErrorCode::SessionClosedRequireSaslAuth, "a second login is refused");
    }

    #[test]
    fn old_servers_disconnect_a_client_with_a_wrong_password_without_an_answer() {
        let mut harness = Harness::with(|options| {
            options.version = Version::V3_4;
            options.sasl_users.add("bob", "secret");
        });
        let connection = harness.connect();
        let mut bob = mechanism("wrong");
        let challenge = harness.call(connection, OpCode::Sasl, &token(bob.step(None))).decode::<SetSaslResponse>();

        assert_eq!(harness.exchange(connection, OpCode::Sasl, &token(bob.step(challenge.token.0))), []);
        assert!(harness.wants_close(connection));
    }

    #[test]
    fn a_response_to_another_challenge_is_refused() {
        let mut harness = harness(&[]);
        let one = harness.connect();
        let other = harness.connect();
        let mut bob = mechanism("secret");
        let challenge = harness.call(one, OpCode::Sasl, &token(bob.step(None))).decode::<SetSaslResponse>();
        let response = token(bob.step(challenge.token.0));
        // The empty token starts a second exchange, which gets a different nonce.
        harness.call(other, OpCode::Sasl, &GetSaslRequest { token: Vec::new().into() });

        assert_eq!(harness.call(other, OpCode::Sasl, &response).header.err, ErrorCode::AuthFailed);
    }

    #[test]
    fn an_invalid_token_fails_only_its_connection() {
        for bytes in [&b"x"[..], b"username=\"bob\"", &[0xff; 5000]] {
            let mut harness = harness(&[]);
            let connection = harness.connect();
            let request = GetSaslRequest { token: bytes.to_vec().into() };
            assert_eq!(harness.call(connection, OpCode::Sasl, &request).header.err, ErrorCode::AuthFailed);
            // A request without any token gets no reply at all.
            let connection = harness.connect();
            assert_eq!(harness.exchange(connection, OpCode::Sasl, &NO_BODY), []);
        }
    }

    #[test]
    fn debug_output_contains_no_passwords() {
        let mut users = Users::default();
        users.add("bob", "secret");
        assert_eq!(format!("{users:?}"), "{\"bob\"}");
    }
}
