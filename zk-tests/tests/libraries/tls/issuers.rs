//! Certificates, stores and revocation lists as the authorities of Java services issue them.

use std::sync::Arc;

use rustls::{
    ServerConfig,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::Acceptor,
    sign::{CertifiedKey, SingleCertAndKey},
};
use zk_proto::tls::{Tls, TlsBuilder};
use zk_testing::{Authority, Identity, ensemble};

use crate::tls::{pair::*, support::*};

fn trusting() -> TlsBuilder {
    Tls::builder().roots_file(path("second-root.pem"))
}

fn server(clients: Option<&str>) -> ServerProtocol {
    tls_server_from_pem(&read("second-server.pem"), &read("server.key"), clients.map(read))
}

fn with_version_1() -> TlsBuilder {
    trusting().identity_files(path("version-1.pem"), path("client.key"))
}

/// Returns the objects of a file, each as PEM.
fn pem_objects(name: &str) -> Vec<String> {
    let text = String::from_utf8(read(name)).unwrap();
    text.split("-----BEGIN").skip(1).map(|rest| format!("-----BEGIN{rest}")).collect()
}

fn server_of_signer() -> ServerProtocol {
    tls_server_from_pem(&read("server-of-signer.pem"), &read("server.key"), None)
}

#[test]
fn only_an_authority_or_a_root_of_version_1_may_sign() {
    let [version_1, no_authority, unmarked] = pem_objects("signers.pem").try_into().unwrap();

    assert_eq!(connect("zk1", Tls::builder().roots(version_1), server_of_signer()), Ok(()));
    for pinned in [no_authority, unmarked] {
        for options in [Tls::builder(), trusting()] {
            assert_fails(connect("zk1", options.roots(&pinned), server_of_signer()), "UnknownIssuer");
        }
    }
}

#[test]
fn the_newest_crl_of_each_scope_counts() {
    let root = &pem_objects("signers.pem")[0];
    let lists = pem_objects("scoped-lists.pem");

    for (chosen, is_revoked) in [([0, 1], true), ([3, 0], true), ([1, 2], true), ([2, 3], false), ([1, 3], false)] {
        let options = Tls::builder().roots(root).revocations(chosen.map(|index| &*lists[index]).concat());
        let outcome = connect("zk1", options, server_of_signer()).map_err(|error| error.contains("Revoked"));
        assert_eq!(outcome, if is_revoked { Err(true) } else { Ok(()) }, "{chosen:?}");
    }
}

#[test]
fn each_key_of_an_authority_has_its_own_crl() {
    let keys = [Authority::new("one name"), Authority::new("one name")];
    let roots = || Tls::builder().roots(keys[0].pem()).roots(keys[1].pem());

    for (own, other) in [(&keys[0], &keys[1]), (&keys[1], &keys[0])] {
        let [good, revoked, stranger] = [own, own, other].map(|key| key.issue(["zk1"]));
        // The longest list is the first that webpki sees.
        let others = || roots().revocations(other.revoke([&stranger, &good]));
        let both = || others().revocations(own.revoke([&revoked]));

        assert_eq!(connect("zk1", both(), tls_server(&good, None)), Ok(()));
        assert_fails(connect("zk2", both(), tls_server(&good, None)), "not valid for name");
        assert_fails(connect("zk1", both(), tls_server(&revoked, None)), "Revoked");
        assert_fails(connect("zk1", others(), tls_server(&good, None)), "BadSignature");
    }
}

#[test]
fn the_newest_crl_of_an_authority_counts_also_after_it_has_expired() {
    let lists = pem_objects("lists.pem");
    let revokes = [false, true, false, true];

    for (first, second) in (0..4).flat_map(|first| (0..4).map(move |second| (first, second))) {
        let one_text = trusting().revocations([&*lists[first], &*lists[second]].concat());
        for options in [one_text, trusting().revocations(&lists[first]).revocations(&lists[second])] {
            let outcome = connect("zk1", options, server(None)).map_err(|error| error.contains("Revoked"));
            assert_eq!(outcome, if revokes[first.max(second)] { Err(true) } else { Ok(()) }, "{first}, {second}");
        }
    }
}

#[test]
fn a_pinned_certificate_needs_no_issuer_but_is_still_validated() {
    struct Case<'a> {
        host: &'a str,
        options: TlsBuilder,
        presented: &'a Identity,
        expected: &'a str,
    }
    let authority = Authority::new("an authority");
    let [own, sibling, expired] =
        [authority.issue(["zk1"]), authority.issue(["zk1"]), authority.issue_expired(["zk1"])];
    let pinned = || Tls::builder().roots(&own.certificates).roots(&expired.certificates);

    assert_eq!(connect("zk1", pinned(), tls_server(&own, None)), Ok(()));
    for Case { host, options, presented, expected } in [
        Case { host: "zk2", options: pinned(), presented: &own, expected: "not valid for name" },
        Case { host: "zk1", options: pinned(), presented: &sibling, expected: "UnknownIssuer" },
        Case { host: "zk1", options: pinned(), presented: &expired, expected: "expired" },
        Case {
            host: "zk1",
            options: pinned().revocations(authority.revoke([&own])),
            presented: &own,
            expected: "without revocation lists",
        },
        Case {
            host: "zk1",
            options: pinned().roots(authority.pem()).revocations(authority.revoke([&own])),
            presented: &own,
            expected: "Revoked",
        },
        Case {
            host: "zk1",
            options: Tls::builder().roots(authority.pem() + &authority.revoke([&own])),
            presented: &own,
            expected: "Revoked",
        },
        Case {
            host: "zk1",
            options: trusting().revocations([0x30, 0x82, 1, 0x0B, 0x30]),
            presented: &own,
            expected: "`openssl crl -inform DER`",
        },
    ] {
        assert_fails(connect(host, options, tls_server(presented, None)), expected);
    }
}

#[test]
fn the_client_sends_the_valid_signer_among_issuers_with_the_same_name() {
    let options = trusting().identity_store(store("rekeyed-issuer.p12"));

    assert_eq!(connect("zk1", options, server(Some("second-root.pem"))), Ok(()));
}

#[test]
fn a_name_with_an_underscore_is_verified_but_not_sent() {
    let sent_name = |host: &str| {
        let mut hello = Vec::new();
        let mut acceptor = Acceptor::default();
        trusting().build().unwrap().connection(&host.parse().unwrap()).unwrap().write_tls(&mut hello).unwrap();
        let mut rest = &hello[..];
        while acceptor.read_tls(&mut rest).unwrap() > 0 {}
        acceptor.accept().ok().flatten().unwrap().client_hello().server_name().map(String::from)
    };

    assert_eq!([sent_name("zk1"), sent_name("stack_zk1")], [Some("zk1".into()), None]);
    assert_eq!(connect("stack_zk1", trusting(), server(None)), Ok(()));
    assert_fails(connect("stack_zk2", trusting(), server(None)), "not valid for name");
}

#[test]
fn the_client_sends_a_certificate_of_version_1() {
    let mut pair = Pair::new("zk1:2281", Some(with_version_1().build().unwrap()), server(Some("second-root.pem")));

    pair.run_to_failure();

    // Unlike Java's, this server refuses it.
    assert!(pair.server_error.unwrap().contains("UnsupportedCertVersion"));
}

#[test]
fn the_error_for_a_version_1_server_certificate_explains_the_fix() {
    let chain = vec![CertificateDer::from_pem_slice(&read("version-1.pem")).unwrap()];
    let key = provider().key_provider.load_private_key(PrivateKeyDer::from_pem_slice(&read("client.key")).unwrap());
    let identity = Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, key.unwrap())));
    let config = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions().unwrap();
    let server = ServerProtocol::Tls(Arc::new(config.with_no_client_auth().with_cert_resolver(identity)));

    assert_fails(connect("client", trusting(), server), "`openssl x509 -req -extfile FILE`");
}

#[test]
#[ignore = "starts a real server"]
fn a_real_server_accepts_what_the_java_client_connects_with() {
    let server = ensemble::Builder::new().tls(path("second-server.p12"), path("second-root.pem"));
    let server = server.property("ssl.keyStore.password", PASSWORD).start().unwrap();
    let rekeyed = |options: TlsBuilder| options.identity_store(store("rekeyed-issuer.p12"));

    for (host, options) in [
        ("zk1", rekeyed(trusting())),
        ("zk1", rekeyed(Tls::builder().roots_file(path("second-server.pem")))),
        ("stack_zk1", rekeyed(trusting())),
        ("zk1", with_version_1()),
    ] {
        assert_served(&server, host, &options);
    }
}
