//! Verifies servers with the platform's trust store.

use std::assert_matches;

use zk_proto::tls::{Tls, TlsError};

use crate::tls::support::read_fixture;

/// On Linux, `SSL_CERT_FILE` replaces the platform's store. Setting it would affect other tests, so
/// this test runs itself again in a child process.
#[cfg(target_os = "linux")]
#[test]
fn only_authorities_in_the_platform_store_are_trusted() {
    use std::{env, process::Command};

    use crate::tls::{pair::*, support::*};

    const IS_CHILD: &str = "PLATFORM_ROOTS_TEST_CHILD";
    if env::var_os(IS_CHILD).is_none() {
        let child = Command::new(env::current_exe().unwrap())
            .arg("only_authorities_in_the_platform_store_are_trusted")
            .env(IS_CHILD, "1")
            .env("SSL_CERT_FILE", fixture_path("root.pem"))
            .env_remove("SSL_CERT_DIR")
            .output()
            .unwrap();
        let report = String::from_utf8_lossy(&child.stdout);
        assert!(child.status.success() && report.contains(" 1 passed"), "{child:?}");
        return;
    }

    // `root.pem` has signed this certificate, which is valid for `zk1`.
    let trusted_server = || tls_server_from_pem(&read_fixture("server.pem"), &read_fixture("server.key"), None);
    let untrusted = zk_testing::Authority::new("not in the store").issue(["zk1"]);
    // The platform's store is also the default.
    for options in [Tls::builder().platform_roots(), Tls::builder()] {
        let tls = options.build().unwrap();

        assert_eq!(connect_with("zk1", &tls, trusted_server()), Ok(()));
        assert_fails(connect_with("other", &tls, trusted_server()), "not valid for name");
        assert_fails(connect_with("zk1", &tls, tls_server(&untrusted, None)), "UnknownIssuer");
    }
}

#[test]
fn platform_roots_cannot_be_combined_with_other_roots() {
    let result = Tls::builder().platform_roots().roots(read_fixture("root.pem")).build();

    assert_matches!(result, Err(TlsError::Contradiction(_)));
}

/// The platform's verifier would ignore these options, and so accept a revoked server.
#[test]
fn platform_roots_cannot_be_combined_with_revocation_lists_or_other_name_checks() {
    let crl = zk_testing::Authority::new("an authority").revoke([]);
    let platform = || Tls::builder().platform_roots();

    for (options, expected) in [
        (platform().revocations(crl), "revocation lists"),
        (platform().dangerous_without_name_check(), "without the check of names"),
        (platform().accept_common_name(), "common names"),
    ] {
        let result = options.build();
        assert_matches!(result, Err(TlsError::Contradiction(reason)) if reason.contains(expected));
    }
}
