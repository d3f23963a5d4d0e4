//! Certificates, key stores and revocation lists (CRLs) of the kinds that Java deployments use.
//!
//! "Version 1" is X.509 v1, which has no extensions. A certificate is *pinned* if the client trusts
//! it directly, although it is no CA.

use std::sync::Arc;

use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::Acceptor,
    sign::{CertifiedKey, SingleCertAndKey},
};
use zk_proto::tls::{Tls, TlsBuilder};
use zk_testing::{Authority, ensemble};

use crate::tls::{pair::*, support::*};

/// Returns whether connecting fails because the server is revoked. Panics on any other error.
#[track_caller]
fn is_refused_as_revoked(options: TlsBuilder, server: ServerProtocol) -> bool {
    let Err(error) = connect("zk1", options, server) else { return false };
    assert!(error.contains("Revoked"), "{error}");
    true
}

fn trusting_second_root() -> TlsBuilder {
    Tls::builder().roots_file(fixture_path("second-root.pem"))
}

/// Returns a server that `second-root.pem` has certified as `zk1` and `stack_zk1`. With the file
/// name of a `client_root`, it requires a client certificate from that root.
fn server(client_root: Option<&str>) -> ServerProtocol {
    tls_server_from_pem(&read_fixture("second-server.pem"), &read_fixture("server.key"), client_root.map(read_fixture))
}

fn with_version_1_identity() -> TlsBuilder {
    trusting_second_root().identity_files(fixture_path("version-1.pem"), fixture_path("client.key"))
}

/// Returns the objects of a file, each as PEM.
fn pem_objects(name: &str) -> Vec<String> {
    let text = String::from_utf8(read_fixture(name)).unwrap();
    text.split("-----BEGIN").skip(1).map(|rest| format!("-----BEGIN{rest}")).collect()
}

/// Returns a server whose certificate is signed by the key that all of `signers.pem` share.
fn server_of_signer() -> ServerProtocol {
    tls_server_from_pem(&read_fixture("server-of-signer.pem"), &read_fixture("server.key"), None)
}

#[test]
fn only_an_authority_or_a_root_of_version_1_may_sign() {
    // All three certificates have the key that signed the server's certificate. Only the first
    // counts as a CA, because a version 1 root needs no CA flag. The other two are merely pinned,
    // so the client does not trust what they have signed.
    let [version_1, not_a_ca, without_basic_constraints] = pem_objects("signers.pem").try_into().unwrap();

    assert_eq!(connect("zk1", Tls::builder().roots(version_1), server_of_signer()), Ok(()));
    for pinned in [not_a_ca, without_basic_constraints] {
        // The client builds its standard verifier only if it has a CA. Test without one, and with
        // an unrelated one.
        for options in [Tls::builder(), trusting_second_root()] {
            assert_fails(connect("zk1", options.roots(&pinned), server_of_signer()), "UnknownIssuer");
        }
    }
}

#[test]
fn the_newest_crl_of_each_scope_counts() {
    let root = &pem_objects("signers.pem")[0];
    // Oldest first. The first CRL is complete; the others are scoped to one distribution point.
    let [complete_revoking, older_empty, scoped_revoking, newer_empty]: [String; 4] =
        pem_objects("scoped-lists.pem").try_into().unwrap();
    let is_revoked_by = |first: &str, second: &str| {
        let options = Tls::builder().roots(root).revocations([first, second].concat());
        is_refused_as_revoked(options, server_of_signer())
    };

    // A scoped CRL never replaces the complete one, even if the scoped one is newer.
    assert!(is_revoked_by(&complete_revoking, &older_empty));
    assert!(is_revoked_by(&newer_empty, &complete_revoking));
    // Within one scope, the newer CRL replaces the older.
    assert!(is_revoked_by(&older_empty, &scoped_revoking));
    assert!(!is_revoked_by(&scoped_revoking, &newer_empty));
    assert!(!is_revoked_by(&older_empty, &newer_empty));
}

/// Two CAs have the same name but different keys. webpki uses the first CRL with the issuer's name,
/// so the client must recover if that CRL belongs to the wrong key.
#[test]
fn each_key_of_an_authority_has_its_own_crl() {
    let keys = [Authority::new("one name"), Authority::new("one name")];
    let roots = || Tls::builder().roots(keys[0].pem()).roots(keys[1].pem());

    for (own, other) in [(&keys[0], &keys[1]), (&keys[1], &keys[0])] {
        let [good, revoked, of_other_key] = [own, own, other].map(|key| key.issue(["zk1"]));
        // The CRL of `other` gets two entries so that webpki sees it first: of two equally new
        // CRLs, the longer sorts first. It lists `good`, which must have no effect, because `own`
        // has issued that certificate.
        let with_other_crl = || roots().revocations(other.revoke([&of_other_key, &good]));
        let with_both_crls = || with_other_crl().revocations(own.revoke([&revoked]));

        assert_eq!(connect("zk1", with_both_crls(), tls_server(&good, None)), Ok(()));
        // Recovering from the wrong CRL must not skip the name check.
        assert_fails(connect("zk2", with_both_crls(), tls_server(&good, None)), "not valid for name");
        assert_fails(connect("zk1", with_both_crls(), tls_server(&revoked, None)), "Revoked");
        // With only the wrong key's CRL, the client fails rather than skip the revocation check.
        assert_fails(connect("zk1", with_other_crl(), tls_server(&good, None)), "BadSignature");
    }
}

#[test]
fn the_newest_crl_of_an_authority_counts_also_after_it_has_expired() {
    // Each CRL is valid for one day. The first three expired in 1999 and 2021.
    let lists = pem_objects("lists.pem");
    // Whether each CRL revokes the server. They are sorted by age, so the higher index decides.
    let revokes = [false, true, false, true];

    for (first, second) in (0..4).flat_map(|first| (0..4).map(move |second| (first, second))) {
        let one_text = trusting_second_root().revocations([&*lists[first], &*lists[second]].concat());
        for options in [one_text, trusting_second_root().revocations(&lists[first]).revocations(&lists[second])] {
            let newest = first.max(second);
            assert_eq!(is_refused_as_revoked(options, server(None)), revokes[newest], "{first}, {second}");
        }
    }
}

#[test]
fn a_server_is_refused_if_no_crl_covers_its_authority() {
    let [own, other] = ["an authority", "another authority"].map(Authority::new);
    let options = Tls::builder().roots(own.pem()).roots(other.pem()).revocations(other.revoke([]));

    assert_eq!(connect("zk1", options.clone(), tls_server(&other.issue(["zk1"]), None)), Ok(()));
    assert_fails(connect("zk1", options, tls_server(&own.issue(["zk1"]), None)), "add its list");
}

/// An empty CRL of "an authority", made by `openssl ca -gencrl -md sha224`.
const SHA_224_CRL: &str = "-----BEGIN X509 CRL-----
MIGwMFgCAQEwCgYIKoZIzj0EAwEwFzEVMBMGA1UEAwwMYW4gYXV0aG9yaXR5Fw0y
MDAxMDEwMDAwMDBaGA8yMDk5MDEwMTAwMDAwMFqgDjAMMAoGA1UdFAQDAgEBMAoG
CCqGSM49BAMBA0gAMEUCIQCGlVy2MgTbgElShNPajBi28n5Thym0bRZry2ErM5C+
qgIgegp/ifsxlhj68CSvZu62HlAQXg1DNnZwHxYzmoD3yZI=
-----END X509 CRL-----
";

#[test]
fn a_crl_with_an_unsupported_signature_algorithm_is_not_skipped() {
    let authority = Authority::new("an authority");
    let server = authority.issue(["zk1"]);
    let options = Tls::builder().roots(authority.pem()).revocations(authority.revoke([]));

    assert_eq!(connect("zk1", options.clone(), tls_server(&server, None)), Ok(()));
    assert_fails(
        connect("zk1", options.revocations(SHA_224_CRL), tls_server(&server, None)),
        "a revocation list has an unsupported signature algorithm",
    );
}

#[test]
fn a_client_with_crls_accepts_at_most_32_intermediate_certificates() {
    let authority = Authority::new("an authority");
    let server = authority.issue(["zk1"]);
    let unrelated = Authority::new("another authority").issue(["other"]);
    let connect_with_intermediates = |count| {
        let chain = server.certificates.clone() + &unrelated.certificates.repeat(count);
        let options = Tls::builder().roots(authority.pem()).revocations(authority.revoke([]));
        connect("zk1", options, tls_server_from_pem(chain.as_bytes(), server.key.as_bytes(), None))
    };

    assert_eq!(connect_with_intermediates(32), Ok(()));
    assert_fails(connect_with_intermediates(33), "more than 32 intermediate certificates");
}

#[test]
fn a_pinned_certificate_needs_no_issuer_but_is_still_validated() {
    let authority = Authority::new("an authority");
    let [own, sibling, expired] =
        [authority.issue(["zk1"]), authority.issue(["zk1"]), authority.issue_expired(["zk1"])];
    let pinned = || Tls::builder().roots(&own.certificates).roots(&expired.certificates);

    assert_eq!(connect("zk1", pinned(), tls_server(&own, None)), Ok(()));
    assert_fails(connect("zk2", pinned(), tls_server(&own, None)), "not valid for name");
    assert_fails(connect("zk1", pinned(), tls_server(&sibling, None)), "UnknownIssuer");
    assert_fails(connect("zk1", pinned(), tls_server(&expired, None)), "expired");

    // A CRL can be checked only if its issuer is trusted too.
    let connect_with = |options: TlsBuilder| connect("zk1", options, tls_server(&own, None));
    let crl = || authority.revoke([&own]);
    assert_fails(connect_with(pinned().revocations(crl())), "without revocation lists");
    assert_fails(connect_with(pinned().roots(authority.pem()).revocations(crl())), "Revoked");

    // A CRL also counts if it is in the same PEM text as the roots.
    let root_and_crl = authority.pem() + &crl();
    assert_fails(connect_with(Tls::builder().roots(root_and_crl)), "Revoked");

    // These are the first bytes of a DER file. The error says how to convert it.
    let with_der_instead_of_pem = trusting_second_root().revocations([0x30, 0x82, 1, 0x0B, 0x30]);
    assert_fails(connect_with(with_der_instead_of_pem), "`openssl crl -inform DER`");
}

#[test]
fn the_client_sends_the_valid_signer_among_issuers_with_the_same_name() {
    // The store has several intermediate CA certificates with one name. Only one of them is both
    // unexpired and for the key that signed the client's certificate. The server would refuse any
    // other.
    let options = trusting_second_root().identity_store(fixture_store("rekeyed-issuer.p12"));

    assert_eq!(connect("zk1", options, server(Some("second-root.pem"))), Ok(()));
}

/// Docker's host names may contain underscores, but a Java server refuses such a name in SNI.
#[test]
fn a_name_with_an_underscore_is_verified_but_not_sent() {
    // Returns the SNI name in the ClientHello.
    let sent_name = |host: &str| {
        let mut hello = Vec::new();
        let mut acceptor = Acceptor::default();
        trusting_second_root()
            .build()
            .unwrap()
            .connection(&host.parse().unwrap())
            .unwrap()
            .write_tls(&mut hello)
            .unwrap();
        let mut rest = &hello[..];
        while acceptor.read_tls(&mut rest).unwrap() > 0 {}
        acceptor.accept().ok().flatten().unwrap().client_hello().server_name().map(String::from)
    };

    assert_eq!([sent_name("zk1"), sent_name("stack_zk1")], [Some("zk1".into()), None]);
    assert_eq!(connect("stack_zk1", trusting_second_root(), server(None)), Ok(()));
    assert_fails(connect("stack_zk2", trusting_second_root(), server(None)), "not valid for name");
}

#[test]
fn the_client_sends_a_certificate_of_version_1() {
    let mut pair = SessionAndServer::new(
        "zk1:2281",
        Some(with_version_1_identity().build().unwrap()),
        server(Some("second-root.pem")),
    );

    pair.run_to_failure();

    // A Java server accepts version 1, but rustls does not. Its error proves that the certificate
    // was sent.
    assert!(pair.server_error.unwrap().contains("UnsupportedCertVersion"));
}

#[test]
fn the_error_for_a_version_1_server_certificate_explains_the_fix() {
    // `tls_server_from_pem` cannot build this server: rustls would parse the certificate to compare
    // it with the key, and refuse version 1. A resolver skips that check.
    let chain = vec![CertificateDer::from_pem_slice(&read_fixture("version-1.pem")).unwrap()];
    let key =
        provider().key_provider.load_private_key(PrivateKeyDer::from_pem_slice(&read_fixture("client.key")).unwrap());
    let identity = Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key.unwrap())));
    let config = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().unwrap();
    let server = ServerProtocol::Tls(Arc::new(config.with_no_client_auth().with_cert_resolver(identity)));

    assert_fails(connect("client", trusting_second_root(), server), "`openssl x509 -req -extfile FILE`");
}

#[test]
#[ignore = "starts a real server"]
fn a_real_server_accepts_what_the_java_client_connects_with() {
    let server = ensemble::Builder::new().tls(fixture_path("second-server.p12"), fixture_path("second-root.pem"));
    let server = server.property("ssl.keyStore.password", PASSWORD).start().unwrap();
    let rekeyed = |options: TlsBuilder| options.identity_store(fixture_store("rekeyed-issuer.p12"));

    for (host, options) in [
        ("zk1", rekeyed(trusting_second_root())),
        // Pins the server's certificate instead of trusting its root.
        ("zk1", rekeyed(Tls::builder().roots_file(fixture_path("second-server.pem")))),
        ("stack_zk1", rekeyed(trusting_second_root())),
        ("zk1", with_version_1_identity()),
    ] {
        assert_served(&server, host, &options);
    }
}

#[test]
fn crls_without_a_number_are_ordered_by_their_time() {
    let [older_empty, newer_revoking] = pem_objects("unnumbered-lists.pem").try_into().unwrap();
    let is_revoked_by = |lists: &[&str]| {
        let options = Tls::builder().roots_file(fixture_path("unnumbered-root.pem")).revocations(lists.concat());
        let certificate = read_fixture("server-of-unnumbered-root.pem");
        is_refused_as_revoked(options, tls_server_from_pem(&certificate, &read_fixture("server.key"), None))
    };

    assert!(!is_revoked_by(&[&older_empty]));
    assert!(is_revoked_by(&[&older_empty, &newer_revoking]));
    assert!(is_revoked_by(&[&newer_revoking, &older_empty]));
}
