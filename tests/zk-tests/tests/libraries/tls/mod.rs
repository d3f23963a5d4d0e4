//! Tests of the TLS layer, with rustls as the server, and with servers that do not speak TLS.

mod common_names;
mod file_limits;
mod files;
mod forms;
mod issuers;
mod large;
pub(crate) mod pair;
mod platform_roots;
mod renewal;
mod stores;
pub(crate) mod support;

use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::BytesMut;
use rustls::{ClientConfig, RootCertStore, pki_types::pem::PemObject};
use zk_proto::{
    Machine, Session,
    tls::{Secured, Tls, TlsBuilder, TlsError},
};
use zk_testing::{Authority, Identity};

use self::{pair::*, support::*};
use crate::secret_search::Printed;

fn authority_and_server_identity(names: [&str; 2]) -> (Authority, Identity) {
    let authority = Authority::new("an authority");
    let identity = authority.issue(names);
    (authority, identity)
}

fn trusting(authority: &Authority) -> Tls {
    Tls::builder().roots(authority.pem()).build().unwrap()
}

fn silent_server() -> ServerProtocol {
    ServerProtocol::FixedBytes(Vec::new())
}

fn connected() -> SessionAndServer {
    let (authority, identity) = authority_and_server_identity(["zk1", "zk2"]);
    let mut pair = SessionAndServer::new("zk1:2281", Some(trusting(&authority)), tls_server(&identity, None));
    pair.run();
    assert!(pair.is_connected, "{:?}", pair.client_error);
    pair
}

/// Connects to a server, and returns why that fails.
fn connect_error(tls: Tls, protocol: ServerProtocol) -> String {
    SessionAndServer::new("zk1:2281", Some(tls), protocol).run_to_failure()
}

#[test]
fn a_session_works_over_tls_with_chunks_of_any_size() {
    let (authority, identity) = authority_and_server_identity(["zk1", "zk2"]);
    // The sizes include those of a TLS record's header (5) and of its largest payload (16,384).
    for chunk_size in [1, 2, 5, 6, 7, 100, 16_384, usize::MAX] {
        let mut pair = SessionAndServer::new("zk1:2281", Some(trusting(&authority)), tls_server(&identity, None));
        pair.chunk_size = chunk_size;
        (0..50).for_each(|number| pair.submit_read(number));

        pair.run();

        assert!(pair.is_connected, "chunks of {chunk_size}: {:?}", pair.client_error);
        let numbers: Vec<u32> = pair.reads.iter().map(|(number, _)| *number).collect();
        assert_eq!(numbers, Vec::from_iter(0..50), "chunks of {chunk_size}");
    }
}

#[test]
fn an_ip_address_is_verified_against_the_certificate() {
    let (authority, identity) = authority_and_server_identity(["10.0.0.7", "::1"]);
    let attempt = |host| connect_with(host, &trusting(&authority), tls_server(&identity, None));

    assert_eq!(["10.0.0.7", "[::1]"].map(attempt), [Ok(()), Ok(())]);
    assert_fails(attempt("10.0.0.8"), "not valid for name");
}

#[test]
fn the_client_sends_an_alert_to_an_untrusted_server_and_disconnects() {
    struct Case<'a> {
        tls: Tls,
        identity: &'a Identity,
        expected: &'a str,
    }
    let (authority, identity) = authority_and_server_identity(["zk1", "zk2"]);
    let other = Authority::new("another authority");
    let named_otherwise = authority.issue(["zk3"]);
    let expired = authority.issue_expired(["zk1"]);
    let revoking = Tls::builder().roots(authority.pem()).revocations(authority.revoke([&identity])).build().unwrap();

    for Case { tls, identity, expected } in [
        Case { tls: trusting(&other), identity: &identity, expected: "UnknownIssuer" },
        Case { tls: trusting(&authority), identity: &named_otherwise, expected: "not valid for name" },
        Case {
            tls: trusting(&authority),
            identity: &authority.issue_by_common_name("zk1"),
            expected: "it has no subject alternative name",
        },
        Case { tls: trusting(&authority), identity: &expired, expected: "expired" },
        Case { tls: revoking, identity: &identity, expected: "Revoked" },
    ] {
        let mut pair = SessionAndServer::new("zk1:2281", Some(tls), tls_server(identity, None));
        let failure = pair.run_to_failure();

        assert!(failure.starts_with("TLS: ") && failure.contains(expected), "{failure:?} lacks {expected:?}");
        // `failure` is the TLS layer's error. The session inside must also emit `LinkFailed`.
        assert!(pair.reported_failures > 0, "the session did not emit `LinkFailed`");
        let alert = pair.server_error.expect("the server gets an alert");
        assert!(alert.contains("alert"), "{alert}");
    }
}

#[test]
fn revocation_lists_can_be_combined_with_an_explicit_server_name() {
    let (authority, identity) = authority_and_server_identity(["zk1", "zk2"]);
    let tls = Tls::builder().roots(authority.pem()).revocations(authority.revoke([&identity])).build().unwrap();

    // This only builds the configuration. A revoked certificate is refused later, in a handshake.
    assert!(tls.server_name("zk1").is_ok());
}

#[test]
fn issuer_expiry_and_revocation_are_checked_without_hostname_verification() {
    struct Case<'a> {
        options: TlsBuilder,
        identity: &'a Identity,
        expected: &'a str,
    }
    let (authority, identity) = authority_and_server_identity(["somebody", "else"]);
    let lenient = |roots: &Authority| Tls::builder().roots(roots.pem()).dangerous_without_name_check();

    assert_eq!(connect("zk1", lenient(&authority), tls_server(&identity, None)), Ok(()));
    for Case { options, identity, expected } in [
        Case { options: lenient(&Authority::new("another")), identity: &identity, expected: "UnknownIssuer" },
        Case { options: lenient(&authority), identity: &authority.issue_expired(["somebody"]), expected: "expired" },
        Case {
            options: lenient(&authority).revocations(authority.revoke([&identity])),
            identity: &identity,
            expected: "Revoked",
        },
    ] {
        assert_fails(connect("zk1", options, tls_server(identity, None)), expected);
    }
}

#[test]
fn an_explicit_server_name_is_verified_instead_of_the_host() {
    let (authority, identity) = authority_and_server_identity(["ensemble.example.com", "x"]);
    let tls = trusting(&authority).server_name("ensemble.example.com").unwrap();

    assert_eq!(connect_with("10.1.2.3", &tls, tls_server(&identity, None)), Ok(()));
    let error = trusting(&authority).server_name("no name").unwrap_err();
    assert!(error.to_string().contains("\"no name\""), "{error}");
}

#[test]
fn the_error_shows_whether_the_server_uses_tls() {
    let (authority, _) = authority_and_server_identity(["zk1", "zk2"]);
    let failure_of = |bytes: &[u8]| connect_error(trusting(&authority), ServerProtocol::FixedBytes(bytes.to_vec()));

    // A frame of the size of a plain-text connect response.
    let handshake = [&37_u32.to_be_bytes()[..], &[0; 37]].concat();
    assert!(failure_of(&handshake).contains("is this its plain-text port?"), "{}", failure_of(&handshake));
    // A TLS record has a type (22 handshake, 21 alert), the version 3.3, two length bytes and a
    // body.
    let oversized_record = [22, 3, 3, 0xFF, 0xFF];
    let oversized_hello = [22, 3, 3, 0, 4, 2, 0xFF, 0xFF, 0xFF];
    let internal_error_alert = [21, 3, 3, 0, 2, 2, 80];
    for noise in [&oversized_record[..], &oversized_hello, &internal_error_alert] {
        assert!(failure_of(noise).starts_with("TLS: "), "{}", failure_of(noise));
    }
}

#[test]
fn the_error_names_an_alert_or_http_response_even_if_the_connection_then_closes() {
    let (authority, _) = authority_and_server_identity(["zk1", "zk2"]);
    // An alert record (21) with two bytes of body: fatal (2), unknown_ca (48).
    let unknown_ca_alert = [21, 3, 3, 0, 2, 2, 48];
    for (answer, expected) in [(&unknown_ca_alert[..], "UnknownCA"), (b"HTTP/1.1 400 Bad", "the answer is HTTP")] {
        let mut pair = SessionAndServer::new("zk1:2281", Some(trusting(&authority)), silent_server());
        pair.run();

        pair.tls_session.handle_input(pair.link(), &mut answer.into(), pair.now);
        pair.tls_session.handle_failure(pair.link(), &"connection closed", pair.now);

        let failure = pair.tls_session.last_failure().unwrap();
        assert!(failure.contains(expected), "{failure:?} lacks {expected:?}");
    }
}

#[test]
fn the_client_abandons_a_server_that_is_silent_in_the_handshake() {
    let (authority, _) = authority_and_server_identity(["zk1", "zk2"]);
    let mut pair = SessionAndServer::new("zk1:2281,zk2:2281", Some(trusting(&authority)), silent_server());
    pair.run();
    // `wants` names the link that the session asks for, so it changes when the session gives one
    // up.
    let first_link = pair.tls_session.wants();

    let due = pair.tls_session.poll_timeout().expect("the handshake has a deadline");
    pair.now = due;
    pair.run();

    // The exact deadline does not matter here, so 10 s is only a rough upper bound.
    assert!(due < zk_proto::Instant::ORIGIN + Duration::from_secs(10), "{due:?}");
    let next_link = pair.tls_session.wants();
    assert_ne!(next_link, first_link);
}

#[test]
fn tampered_data_fails_the_link() {
    let mut pair = connected();

    pair.submit_and_tamper(1, |bytes| {
        let last = bytes.len() - 1;
        bytes[last] ^= 1;
    });

    let failure = pair.run_to_failure();
    assert!(failure.contains("decrypt"), "{failure}");
    assert!(pair.reads.is_empty(), "{:?}", pair.reads);
}

#[test]
fn a_link_accepts_no_input_after_a_forged_record_and_reports_that_record() {
    let mut pair = connected();
    let link = pair.link();
    let mut reply = BytesMut::new();
    pair.submit_and_tamper(1, |bytes| reply = bytes.split());
    let reply_bytes = reply.len();
    // The header of a record with 32 bytes of application data.
    let mut forged = BytesMut::from(&b"\x17\x03\x03\x00\x20"[..]);
    forged.extend_from_slice(&[0; 32]);

    pair.tls_session.handle_input(link, &mut forged, pair.now);
    pair.tls_session.handle_input(link, &mut reply, pair.now);
    pair.tls_session.handle_disconnected(link, pair.now);

    assert!(reply_bytes > 0 && reply.len() == reply_bytes, "{} of {reply_bytes} bytes are left", reply.len());
    let failure = pair.run_to_failure();
    assert!(failure.contains("decrypt"), "{failure}");
    assert!(pair.reads.is_empty(), "{:?}", pair.reads);
}

#[test]
fn the_link_fails_at_once_when_the_server_closes_tls() {
    let mut pair = connected();

    pair.close_tls();
    pair.run();

    assert_eq!(pair.client_error.as_deref(), Some("TLS: the server has closed the connection"));
    assert!(!pair.is_connected);
}

#[test]
fn debug_output_shows_no_decrypted_bytes() {
    let mut pair = connected();
    // The frame is incomplete, so its plaintext stays in the TLS layer.
    pair.send_unsolicited(&[&1000_u32.to_be_bytes()[..], PASSWORD.as_bytes()].concat());
    pair.run();
    let mut printed = Printed::default();

    printed.add_debug(&pair.tls_session);

    assert!(pair.is_connected, "{:?}", pair.client_error);
    printed.assert_no_leak_of(PASSWORD.as_bytes());
}

#[test]
fn the_server_can_change_the_keys_at_any_time() {
    let mut pair = connected();
    pair.chunk_size = 3;
    for number in 0..5 {
        pair.change_keys();
        pair.submit_read(number);
        pair.run();
    }

    assert_eq!(pair.reads.len(), 5, "{:?}", pair.client_error);
}

#[test]
fn the_scheme_tcp_disables_tls_and_the_scheme_tls_requires_it() {
    let (authority, identity) = authority_and_server_identity(["zk1", "zk2"]);
    let mut plain = SessionAndServer::new("tcp://zk1:2181", Some(trusting(&authority)), ServerProtocol::Plain);
    plain.run();
    assert!(plain.is_connected);

    let mut secure = SessionAndServer::new("tls://zk1:2281", Some(trusting(&authority)), tls_server(&identity, None));
    secure.run();
    assert!(secure.is_connected);

    let mut without = SessionAndServer::new("tls://zk1:2281", None, ServerProtocol::Plain);
    let failure = without.run_to_failure();
    assert!(failure.contains("not configured"), "{failure}");
    assert!(!without.is_connected);
}

#[test]
fn the_loop_may_not_wait_while_the_tls_layer_holds_back_replies() {
    let (authority, identity) = authority_and_server_identity(["zk1", "zk2"]);
    let mut pair = SessionAndServer::new("zk1:2281", None, tls_server(&identity, None));
    let mut config = pair.tls_session.get_ref().config().clone();
    config.limits.events = 2;
    pair.tls_session = Secured::new(Session::new(config, [7; 32]), Some(trusting(&authority)));
    (0..10).for_each(|number| pair.submit_read(number));
    pair.run();
    assert!(pair.reads.len() < 10);

    while pair.tls_session.poll_work(&mut Context::from_waker(Waker::noop()), pair.now).is_ready() {
        pair.tls_session.handle_input(pair.link(), &mut BytesMut::new(), pair.now);
        pair.run();
    }

    assert_eq!(pair.reads.len(), 10);
}

#[test]
fn an_idle_link_does_not_enlarge_the_input_buffer() {
    let mut pair = connected();
    // Heavy traffic first, so that the TLS layer's own buffers grow.
    (0..500).for_each(|number| pair.submit_read(number));
    pair.run();

    // `handle_input` must leave the caller's empty buffer as it is, not swap in a larger one of its
    // own.
    let mut input = BytesMut::with_capacity(4096);
    let before = input.capacity();
    pair.tls_session.handle_input(pair.link(), &mut input, pair.now);

    assert!(input.is_empty() && input.capacity() == before);
}

#[test]
fn invalid_options_are_reported_by_build() {
    let authority = Authority::new("an authority");
    let identity = authority.issue(["x"]);
    let trusting = || Tls::builder().roots(authority.pem());
    let foreign = authority.issue(["y"]);
    let not_pem = "no PEM at all";

    for (builder, expected) in [
        (Tls::builder().roots_file("/no/such/file.pem"), "/no/such/file.pem"),
        (Tls::builder().roots(not_pem), "the roots given"),
        // If a valid key does not match the certificate, the error names the certificate.
        (trusting().identity(&identity.certificates, &foreign.key), "the certificates given"),
        (trusting().identity(&identity.certificates, not_pem), "the key given"),
        (trusting().identity(not_pem, &identity.key), "the certificates given"),
        (trusting().revocations(not_pem), "the revocations given"),
    ] {
        let error = builder.build().map(|_| ()).unwrap_err();
        assert!(error.to_string().contains(expected), "{error} lacks {expected:?}");
    }
}

#[test]
fn a_session_connects_with_a_custom_rustls_config() {
    let (authority, identity) = authority_and_server_identity(["zk1", "zk2"]);
    let mut roots = RootCertStore::empty();
    let pem = authority.pem();
    let root = PemObject::from_pem_slice(pem.as_bytes()).unwrap();
    roots.add(root).unwrap();
    let config = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().unwrap();
    let config = config.with_root_certificates(roots).with_no_client_auth();

    assert_eq!(connect_with("zk1", &Tls::from(config), tls_server(&identity, None)), Ok(()));
}

#[test]
fn a_client_certificate_counts_as_credentials() {
    use zk_proto::{Config, ConnectString, client::Builder, request::Create2, session::SubmitOptions};

    let authority = Authority::new("an authority");
    let own = authority.issue(["billing"]);
    let certified = Tls::builder().roots(authority.pem()).identity(&own.certificates, &own.key).build().unwrap();
    for (servers, tls, needs_acl) in
        [("zk", &certified, true), ("tcp://zk", &certified, false), ("zk", &trusting(&authority), false)]
    {
        let config = Config::from(servers.parse::<ConnectString>().unwrap());
        let mut bare = Secured::new(Session::<()>::new(config, [7; 32]), Some(tls.clone()));
        let (client, _driver) = Builder::new(servers).unwrap().tls(tls.clone()).build([7; 32]);

        let submitted = bare.get_mut().submit(&Create2::new("/node", b""), (), SubmitOptions::default());
        let sent = std::pin::pin!(client.create("/node", b"").send()).poll(&mut Context::from_waker(Waker::noop()));

        assert_eq!(format!("{submitted:?}").contains("must name the ACL"), needs_acl, "{servers}: {submitted:?}");
        assert_eq!(format!("{sent:?}").contains("must name the ACL"), needs_acl, "{servers}: {sent:?}");
    }
}

#[test]
fn a_config_source_error_fails_the_link() {
    struct FailingSource;

    impl zk_proto::tls::Source for FailingSource {
        fn config(&self) -> Result<Arc<ClientConfig>, TlsError> {
            Err(TlsError::Other("the vault is sealed".into()))
        }
    }

    let failure = connect_error(Tls::from_source(FailingSource), ServerProtocol::Plain);

    assert_eq!(failure, "TLS: the vault is sealed");
}
