//! DIGEST-MD5 (RFC 2831): authenticates by user and password without sending the password, and
//! verifies that the server knows it too.
//!
//! ```
//! use std::sync::Arc;
//! # use zk_proto::{Config, ConnectString, sasl::DigestMd5};
//!
//! # fn main() -> Result<(), zk_proto::ConnectStringError> {
//! let mut config = Config::from("zk1:2181,zk2:2181".parse::<ConnectString>()?);
//! config.sasl = Some(Arc::new(DigestMd5::new("bob", "secret")));
//! # Ok(())
//! # }
//! ```
//!
//! It takes two rounds: the client answers the server's challenge, and then verifies the server's
//! proof. The connection then has the id `sasl:bob`, to which
//! [`Acl::sasl`](crate::record::Acl::sasl) grants permissions.
//!
//! ZooKeeper offers one realm, `zk-sasl-md5`, and also expects that string in place of its real
//! host name. The quality of protection is `auth`: later messages are neither signed nor encrypted,
//! and MD5 is weak. Use it with TLS. Servers after 3.9.5 refuse it unless they have the system
//! property `zookeeper.fips-mode=false` (ZOOKEEPER-5043).

mod directives;
mod proof;

use alloc::{borrow::Cow, boxed::Box, format, string::String, vec::Vec};
use core::fmt;

use bytes::Bytes;
use zeroize::Zeroizing;

use super::{Factory, Mechanism, SaslFailure, Step};
use crate::Server;

pub use directives::{Directives, Malformed, quote};
pub use proof::{Proof, encode, hex};

/// How often the server's nonce was used, which is part of every hash.
const NONCE_COUNT: &[u8] = b"00000001";

/// Authentication by user and password. `Debug` does not show the password, and dropping the last
/// clone wipes it from memory.
#[derive(Clone)]
pub struct DigestMd5 {
    user: String,
    password: Zeroizing<String>,
    realm: Option<String>,
    service: String,
    host: String,
}

impl DigestMd5 {
    /// Authenticates as `user`.
    pub fn new(user: &str, password: &str) -> Self {
        Self {
            user: user.into(),
            password: Zeroizing::new(password.into()),
            realm: None,
            service: "zookeeper".into(),
            host: "zk-sasl-md5".into(),
        }
    }

    /// Sets the realm, which the server must offer. Default: the first one that it offers.
    pub fn realm(mut self, realm: &str) -> Self {
        self.realm = Some(realm.into());
        self
    }

    /// Sets the name of the service. Default `zookeeper`, which ZooKeeper requires.
    pub fn service(mut self, service: &str) -> Self {
        self.service = service.into();
        self
    }

    /// Sets the name of the host. Default `zk-sasl-md5`, which ZooKeeper requires.
    pub fn host(mut self, host: &str) -> Self {
        self.host = host.into();
        self
    }
}

impl fmt::Debug for DigestMd5 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DigestMd5").field("user", &self.user).field("realm", &self.realm).finish_non_exhaustive()
    }
}

impl Factory for DigestMd5 {
    fn start(&self, _: &Server, nonce: [u8; 16]) -> Box<dyn Mechanism> {
        Box::new(Exchange { login: self.clone(), nonce, state: ExchangeState::Initial })
    }
}

/// Why an exchange failed.
type Reason = Cow<'static, str>;

/// The fields of the server's challenge that are used.
struct Challenge {
    realms: Vec<Vec<u8>>,
    nonce: Vec<u8>,
    /// Whether text is sent as UTF-8 instead of Latin-1. Either way, RFC 2831 hashes it as Latin-1
    /// whenever that is possible.
    is_utf8: bool,
}

impl Challenge {
    fn parse(token: &[u8]) -> Result<Self, Reason> {
        let directives = Directives::parse(token).map_err(|error| format!("the challenge is malformed: {error}"))?;
        let once = |name| match directives.once(name) {
            Ok(value) => Ok(value),
            Err(Malformed) => Err(format!("the challenge has more than one {name}")),
        };
        let nonce = once("nonce")?.filter(|nonce| !nonce.is_empty()).ok_or("the challenge has no nonce")?;
        match once("algorithm")? {
            Some(b"md5-sess") => {}
            Some(_) => return Err("the server requires an algorithm other than md5-sess".into()),
            None => return Err("the challenge names no algorithm".into()),
        }
        let is_utf8 = match once("charset")? {
            Some(charset) if charset.eq_ignore_ascii_case(b"utf-8") => true,
            Some(_) => return Err("the server requires a charset other than utf-8".into()),
            None => false,
        };
        let qop = once("qop")?.unwrap_or(b"auth");
        if !qop.split(|byte| *byte == b',').any(|offer| offer.trim_ascii() == b"auth") {
            return Err(
                "the server insists on signing or encryption, which ZooKeeper's protocol has no place for".into()
            );
        }
        let realms = directives.all("realm").map(<[u8]>::to_vec).collect();
        Ok(Self { realms, nonce: nonce.to_vec(), is_utf8 })
    }

    fn encode_for_wire(&self, text: &str) -> Result<Vec<u8>, Reason> {
        // Without UTF-8, the bytes to send are the same as the bytes to hash.
        if self.is_utf8 { Ok(text.into()) } else { self.encode_for_hash(text) }
    }

    fn encode_for_hash(&self, text: &str) -> Result<Vec<u8>, Reason> {
        encode(text, self.is_utf8)
            .ok_or_else(|| "user or password is outside of Latin-1, and the server does not do UTF-8".into())
    }

    fn recode_for_hash(&self, wire_text: &[u8]) -> Vec<u8> {
        match core::str::from_utf8(wire_text) {
            Ok(text) if self.is_utf8 => encode(text, self.is_utf8).unwrap_or_else(|| text.into()),
            Ok(_) | Err(_) => wire_text.into(),
        }
    }
}

/// One login on one connection.
struct Exchange {
    login: DigestMd5,
    nonce: [u8; 16],
    state: ExchangeState,
}

enum ExchangeState {
    Initial,
    AwaitingChallenge,
    /// Holds the expected value of the server's `rspauth`.
    AwaitingProof([u8; 32]),
    Finished,
}

impl Mechanism for Exchange {
    fn step(&mut self, token: Option<Bytes>) -> Step {
        let outcome = match (core::mem::replace(&mut self.state, ExchangeState::Finished), token) {
            // The server only answers requests, so an empty token asks for its challenge.
            (ExchangeState::Initial, None) => Ok((Step::Send(Bytes::new()), ExchangeState::AwaitingChallenge)),
            (ExchangeState::AwaitingChallenge, Some(challenge)) => self.respond(&challenge),
            (ExchangeState::AwaitingProof(expected), Some(proof)) => {
                verify_server_proof(&expected, &proof).map(|()| (Step::Done, ExchangeState::Finished))
            }
            _ => Err("a token that is not due".into()),
        };
        match outcome {
            Ok((step, state)) => {
                self.state = state;
                step
            }
            Err(what) => Step::Fail(SaslFailure(format!("DIGEST-MD5: {what}"))),
        }
    }
}

impl Exchange {
    fn respond(&self, token: &[u8]) -> Result<(Step, ExchangeState), Reason> {
        let challenge = Challenge::parse(token)?;
        let Some(configured_realm) = &self.login.realm else {
            let first_offered = challenge.realms.first().map(Vec::as_slice);
            return self.build_response(&challenge, first_offered);
        };
        // `challenge.realms` are in the wire encoding.
        let realm = challenge.encode_for_wire(configured_realm)?;
        let accepts_any_realm = challenge.realms.is_empty();
        if !accepts_any_realm && !challenge.realms.contains(&realm) {
            return Err("the server does not offer the realm that was configured".into());
        }
        self.build_response(&challenge, Some(&realm))
    }

    /// Builds the RFC's `digest-response`. `quote` appends one directive as `name="value",`.
    fn build_response(&self, challenge: &Challenge, realm: Option<&[u8]>) -> Result<(Step, ExchangeState), Reason> {
        let login = &self.login;
        let cnonce = hex(&self.nonce);
        let uri = format!("{}/{}", login.service, login.host);
        let proof = Proof {
            user: &challenge.encode_for_hash(&login.user)?,
            realm: &challenge.recode_for_hash(realm.unwrap_or_default()),
            password: &Zeroizing::new(challenge.encode_for_hash(&login.password)?),
            nonce: &challenge.nonce,
            cnonce: &cnonce,
            nonce_count: NONCE_COUNT,
            uri: uri.as_bytes(),
        };
        // Room for a typical response.
        let mut response = Vec::with_capacity(320);
        if challenge.is_utf8 {
            response.extend_from_slice(b"charset=utf-8,");
        }
        quote(&mut response, "username", &challenge.encode_for_wire(&login.user)?);
        if let Some(realm) = realm {
            quote(&mut response, "realm", realm);
        }
        quote(&mut response, "nonce", &challenge.nonce);
        response.extend_from_slice(b"nc=00000001,");
        quote(&mut response, "cnonce", &cnonce);
        quote(&mut response, "digest-uri", uri.as_bytes());
        // 65536 is the RFC's default for `maxbuf`, which matters only with signing or encryption.
        response.extend_from_slice(b"maxbuf=65536,response=");
        response.extend_from_slice(&proof.response());
        response.extend_from_slice(b",qop=auth");
        Ok((Step::Send(response.into()), ExchangeState::AwaitingProof(proof.rspauth())))
    }
}

fn verify_server_proof(expected: &[u8; 32], token: &[u8]) -> Result<(), Reason> {
    let directives = Directives::parse(token).map_err(|error| format!("the server's proof is malformed: {error}"))?;
    match directives.once("rspauth") {
        Ok(Some(proof)) if proof.eq_ignore_ascii_case(expected) => Ok(()),
        Ok(Some(_)) => Err("the server does not know the password: its proof (rspauth) is wrong".into()),
        Ok(None) | Err(Malformed) => Err("the server does not prove that it knows the password (no rspauth)".into()),
    }
}

/// Tests with the examples of RFC 2831, with messages of a real server, and with dishonest servers.
#[cfg(test)]
mod tests {
    use alloc::{string::ToString, vec};
    use core::assert_matches;

    use super::*;

    /// RFC 2831, 4: a login with IMAP, and one with ACAP.
    #[test]
    fn proofs_match_the_rfc_examples() {
        let imap = Proof {
            user: b"chris",
            realm: b"elwood.innosoft.com",
            password: b"secret",
            nonce: b"OA6MG9tEQGm2hh",
            cnonce: b"OA6MHXh6VqTrRk",
            nonce_count: NONCE_COUNT,
            uri: b"imap/elwood.innosoft.com",
        };
        assert_eq!(&imap.response(), b"d388dad90d4bbd760a152321f2143af7");
        assert_eq!(&imap.rspauth(), b"ea40f60335c427b5527b84dbabcdfffd");

        let acap =
            Proof { nonce: b"OA9BSXrbuRhWay", cnonce: b"OA9BSuZWMSpW8m", uri: b"acap/elwood.innosoft.com", ..imap };
        assert_eq!(&acap.response(), b"6084c6db3fede7352c551284490fd0fc");
        assert_eq!(&acap.rspauth(), b"2f0b3d7c3c2e486600ef710726aa2eae");
    }

    const CHALLENGE: &str =
        r#"realm="zk-sasl-md5",nonce="6Oll3QpXk4XNootDyK4s8HlHSA5ulXNqe5IqGbq+",charset=utf-8,algorithm=md5-sess"#;

    /// Returns the proof for [`CHALLENGE`].
    fn proof_of_bob(cnonce: &[u8]) -> Proof<'_> {
        Proof {
            user: b"bob",
            realm: b"zk-sasl-md5",
            password: b"bobsecret",
            nonce: b"6Oll3QpXk4XNootDyK4s8HlHSA5ulXNqe5IqGbq+",
            cnonce,
            nonce_count: NONCE_COUNT,
            uri: b"zookeeper/zk-sasl-md5",
        }
    }

    /// Starts a login. The client's first token is empty, and only asks for the challenge.
    fn begin(login: &DigestMd5) -> Box<dyn Mechanism> {
        let mut exchange = login.start(&Server::new("zk1", 2181), [7; 16]);
        assert_eq!(exchange.step(None), Step::Send(Bytes::new()));
        exchange
    }

    fn bob() -> DigestMd5 {
        DigestMd5::new("bob", "bobsecret")
    }

    fn response(login: &DigestMd5, challenge: &str) -> String {
        match begin(login).step(Some(Bytes::copy_from_slice(challenge.as_bytes()))) {
            Step::Send(token) => String::from_utf8(token.to_vec()).unwrap(),
            other => panic!("{other:?}"),
        }
    }

    fn failure(login: &DigestMd5, challenge: &[u8]) -> String {
        match begin(login).step(Some(Bytes::copy_from_slice(challenge))) {
            Step::Fail(SaslFailure(text)) => text,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_response_looks_as_the_server_expects() {
        // The client nonce that `begin` passes in, in hexadecimal.
        let cnonce = "07".repeat(16);
        let proof = proof_of_bob(cnonce.as_bytes());
        let expected = format!(
            "charset=utf-8,username=\"bob\",realm=\"zk-sasl-md5\",nonce=\"6Oll3QpXk4XNootDyK4s8HlHSA5ulXNqe5IqGbq+\",\
             nc=00000001,cnonce=\"{cnonce}\",digest-uri=\"zookeeper/zk-sasl-md5\",maxbuf=65536,response={},qop=auth",
            core::str::from_utf8(&proof.response()).unwrap()
        );
        assert_eq!(response(&bob(), CHALLENGE), expected);
    }

    #[test]
    fn an_answer_without_a_valid_proof_is_refused() {
        for token in ["", "rspauth", "rspauth=", "ok=yes", "rspauth=a,rspauth=a", "\0\0\0"] {
            let mut exchange = begin(&bob());
            assert_matches!(exchange.step(Some(CHALLENGE.into())), Step::Send(_));
            assert_matches!(exchange.step(Some(token.into())), Step::Fail(_), "{token}");
        }
    }

    #[test]
    fn optional_directives_have_defaults() {
        let bare = response(&bob(), r#"nonce="n",algorithm=md5-sess"#);
        assert!(bare.starts_with(r#"username="bob",nonce="n","#), "no realm, no charset: {bare}");
        let several =
            r#"realm="one",realm="two",nonce="n",qop="auth-int, auth",algorithm=md5-sess,stale=true,maxbuf=1"#;
        // The default is the first realm that the server offers.
        assert!(response(&bob(), several).contains(r#"realm="one""#));
        assert!(response(&bob().realm("two"), several).contains(r#"realm="two""#));
        assert!(response(&bob().realm("mine"), r#"nonce="n",algorithm=md5-sess"#).contains(r#"realm="mine""#));
        let elsewhere = bob().service("kafka").host("zk1");
        assert!(response(&elsewhere, CHALLENGE).contains(r#"digest-uri="kafka/zk1""#));
    }

    #[test]
    fn names_are_quoted() {
        let login = DigestMd5::new(r#"o"neill\"#, "x");
        assert!(response(&login, CHALLENGE).contains(r#"username="o\"neill\\""#));
        let challenge = r#"realm="a \"b\" \\c",nonce="n\"",algorithm=md5-sess"#;
        let answer = response(&bob(), challenge);
        assert!(answer.contains(r#"realm="a \"b\" \\c",nonce="n\"","#), "{answer}");
    }

    /// RFC 2831 requires this even if the text is sent as UTF-8. Latin-1 has `é`, but no `€`.
    #[test]
    fn text_is_hashed_as_latin_where_it_can_be() {
        let with_utf8 = |text| encode(text, true);
        let latin_only = |text| encode(text, false);
        assert_eq!(with_utf8("bob").as_deref(), Some(&b"bob"[..]));
        assert_eq!(latin_only("bob").as_deref(), Some(&b"bob"[..]));
        assert_eq!(with_utf8("é").as_deref(), Some(&b"\xe9"[..]));
        assert_eq!(latin_only("é").as_deref(), Some(&b"\xe9"[..]));
        assert_eq!(with_utf8("é€").as_deref(), Some("é€".as_bytes()));
        assert_eq!(latin_only("é€").as_deref(), None);
    }

    #[test]
    fn text_goes_over_the_wire_in_the_servers_charset() {
        let login = DigestMd5::new("é", "ü");
        assert!(response(&login, CHALLENGE).contains("username=\"é\""));
        // A challenge without `charset=utf-8` allows only Latin-1.
        let Step::Send(latin) = begin(&login).step(Some(r#"nonce="n",algorithm=md5-sess"#.into())) else { panic!() };
        assert!(latin.starts_with(b"username=\"\xe9\","));
        let euro = DigestMd5::new("bob", "€");
        assert!(failure(&euro, br#"nonce="n",algorithm=md5-sess"#).contains("outside of Latin-1"));
    }

    #[test]
    fn a_bad_challenge_is_refused_and_the_reason_says_why() {
        // `Directives::parse` limits a token to 4 KiB.
        let long = format!("nonce=\"{}\",algorithm=md5-sess", "n".repeat(5000));
        let table = [
            ("", "no nonce"),
            ("nonce=\"\",algorithm=md5-sess", "no nonce"),
            ("nonce=\"n\"", "no algorithm"),
            ("nonce=\"n\",algorithm=md5", "an algorithm other than"),
            ("nonce=\"a\",nonce=\"b\",algorithm=md5-sess", "more than one nonce"),
            ("nonce=\"n\",algorithm=md5-sess,algorithm=md5-sess", "more than one algorithm"),
            ("nonce=\"n\",algorithm=md5-sess,charset=ebcdic", "a charset other than"),
            ("nonce=\"n\",algorithm=md5-sess,qop=\"auth-conf\"", "signing or encryption"),
            ("nonce=\"n", "malformed"),
            ("\u{0}\u{1}", "malformed"),
            (&long, "malformed"),
        ];
        for (challenge, reason) in table {
            let text = failure(&bob(), challenge.as_bytes());
            assert!(text.starts_with("DIGEST-MD5: ") && text.contains(reason), "{challenge}: {text}");
        }
        let realm = failure(&bob().realm("mine"), CHALLENGE.as_bytes());
        assert!(realm.contains("does not offer the realm"), "{realm}");
    }

    #[test]
    fn every_truncation_of_a_challenge_is_answered_or_refused() {
        for end in 0..CHALLENGE.len() {
            let step = begin(&bob()).step(Some(Bytes::copy_from_slice(&CHALLENGE.as_bytes()[..end])));
            assert_matches!(step, Step::Send(_) | Step::Fail(_), "{end}: {step:?}");
        }
    }

    #[test]
    fn debug_hides_the_password() {
        let shown = vec![format!("{:?}", bob()), format!("{:?}", begin(&bob()).step(Some(CHALLENGE.into())))];
        assert!(shown.iter().all(|text| !text.contains("secret")), "{shown:?}");
        assert!(shown[0].to_string().contains("bob"));
    }
}
