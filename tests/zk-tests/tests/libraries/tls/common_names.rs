//! Servers whose certificates have a common name (CN) but no subject alternative name. "Plain
//! keytool", which is `keytool -genkeypair` without extensions, makes such certificates.

use zk_proto::tls::Tls;
use zk_testing::{Authority, ensemble};

use crate::tls::{pair::*, support::*};

fn server(certificates: &[&str]) -> ServerProtocol {
    let chain: Vec<u8> = certificates.iter().flat_map(|name| read_fixture(name)).collect();
    tls_server_from_pem(&chain, &read_fixture("server.key"), None)
}

#[test]
fn certificates_of_plain_keytool_are_accepted_for_their_name_only() {
    // This file has a self-signed certificate for `CN=zk1` and its key. The client uses the same
    // identity, so the file is the server's chain, its key and its root for client certificates.
    let pem = read_fixture("generated-rsa.pem");
    let server = || tls_server_from_pem(&pem, &pem, Some(pem.clone()));
    let strict = Tls::builder()
        .roots_store(fixture_store("trust-generated.jks"))
        .identity_store(fixture_store("generated-rsa.p12"));
    let accepting = strict.clone().accept_common_name();

    assert_eq!(connect("zk1", accepting.clone(), server()), Ok(()));
    assert_fails(connect("zk2", accepting, server()), "only valid for the common name \"zk1\"");
    assert_fails(connect("zk1", strict, server()), "accept_common_name");
}

#[test]
fn a_common_name_is_compared_without_case_and_with_one_wildcard() {
    struct Case {
        common_name: &'static str,
        host: &'static str,
        is_accepted: bool,
    }
    let authority = Authority::new("an authority");
    for Case { common_name, host, is_accepted } in [
        Case { common_name: "ZK1.Example.com", host: "zk1.example.COM", is_accepted: true },
        Case { common_name: "zk1.example.com", host: "zk1.example.com.", is_accepted: true },
        Case { common_name: "zk1.example.com", host: "zk1", is_accepted: false },
        Case { common_name: "zk1", host: "zk10", is_accepted: false },
        Case { common_name: "zk1\0.example.com", host: "zk1", is_accepted: false },
        Case { common_name: "*.example.com", host: "zk1.example.com", is_accepted: true },
        Case { common_name: "*.example.com", host: "a.zk1.example.com", is_accepted: false },
        Case { common_name: "*.example.com", host: "example.com", is_accepted: false },
        Case { common_name: "zk*.example.com", host: "zk1.example.com", is_accepted: true },
        Case { common_name: "zk*.example.com", host: "db1.example.com", is_accepted: false },
        // The host's only `k` cannot match on both sides of the wildcard.
        Case { common_name: "zk*k", host: "zk", is_accepted: false },
        Case { common_name: "*.*.com", host: "zk1.example.com", is_accepted: false },
        Case { common_name: "10.0.0.7", host: "10.0.0.7", is_accepted: true },
        Case { common_name: "10.0.0.*", host: "10.0.0.7", is_accepted: false },
        Case { common_name: "0:0:0:0:0:0:0:1", host: "[::1]", is_accepted: true },
        Case { common_name: "", host: "zk1", is_accepted: false },
    ] {
        let options = Tls::builder().roots(authority.pem()).accept_common_name();
        let result = connect(host, options, tls_server(&authority.issue_by_common_name(common_name), None));
        assert_eq!(result.is_ok(), is_accepted, "{common_name:?} for {host}: {result:?}");
        if let Err(error) = result {
            assert!(error.contains("not valid for name"), "{error}");
            assert!(!error.contains('\0'), "the certificate's name must be escaped");
        }
    }
}

#[test]
fn the_last_common_name_is_used_unless_there_is_a_dns_or_ip_alternative_name() {
    let attempt = |host, name| connect(host, trusting_fixture_root().accept_common_name(), server(&[name]));

    // CN=other, with the alternative name DNS:zk1.
    assert_eq!(attempt("zk1", "server.pem"), Ok(()));
    assert_fails(attempt("other", "server.pem"), "not valid for name");
    // CN=zk1 in both. An IP address as the alternative name disables the common name; a URI does
    // not.
    assert_fails(attempt("zk1", "server-with-address.pem"), "not valid for name");
    assert_eq!(attempt("zk1", "server-with-uri.pem"), Ok(()));
    // CN=general followed by CN=zk1, without alternative names.
    assert_eq!(attempt("zk1", "server-with-two-names.pem"), Ok(()));
    assert_fails(attempt("general", "server-with-two-names.pem"), "not valid for name");
}

#[test]
fn a_common_name_does_not_evade_name_constraints() {
    // The constrained authorities may certify only `example.com`, but have signed `CN=zk1`. webpki
    // checks constraints only on alternative names, so the client must refuse these itself.
    let options = trusting_fixture_root().roots_file(fixture_path("constrained-root.pem")).accept_common_name();
    let attempt = |chain| connect("zk1", options.clone(), server(chain));

    assert_fails(attempt(&["server-of-constrained-root.pem"]), "name constraints");
    assert_fails(
        attempt(&["server-of-constrained-intermediate.pem", "constrained-intermediate.pem"]),
        "name constraints",
    );
    assert_eq!(attempt(&["server-with-two-names.pem"]), Ok(()), "an unconstrained root must still work");
}

#[test]
fn a_common_name_does_not_replace_the_other_checks() {
    let authority = Authority::new("an authority");
    let identity = authority.issue_by_common_name("zk1");
    let revoking = Tls::builder().roots(authority.pem()).revocations(authority.revoke([&identity]));

    assert_fails(
        connect("zk1", trusting_fixture_root().accept_common_name(), tls_server(&identity, None)),
        "UnknownIssuer",
    );
    assert_fails(connect("zk1", revoking.accept_common_name(), tls_server(&identity, None)), "Revoked");
}

#[test]
#[ignore = "starts a real server"]
fn a_real_server_and_the_client_use_the_same_stores_of_plain_keytool() {
    let identity = "generated-ec.p12";
    let roots = "trust-generated.jks";
    let server = ensemble::Builder::new()
        .tls(fixture_path(identity), fixture_path(roots))
        .property("ssl.keyStore.password", PASSWORD)
        .property("ssl.trustStore.password", PASSWORD)
        .start()
        .unwrap();
    let options =
        Tls::builder().roots_store(fixture_store(roots)).identity_store(fixture_store(identity)).accept_common_name();

    assert_served(&server, "zk1", &options);
}
