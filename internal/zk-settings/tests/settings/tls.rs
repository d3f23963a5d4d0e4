//! TLS versions, cipher suites and host name checks from settings.

use std::net::TcpStream;

use zk_settings::Settings;
use zk_testing::{Authority, TestServer};

use crate::support::{Directory, assert_error_contains, connect, toml};

#[test]
fn the_handshake_keeps_to_the_allowed_versions_and_suites() {
    let authority = Authority::new("an authority");
    let server = TestServer::builder().tls(&authority.issue(["127.0.0.1"])).start().unwrap();
    let build = |text: &str| toml(&format!("[tls]\nca = '''{}'''\n{text}", authority.pem())).tls.build();
    let negotiated = |text| {
        let tls = build(text).unwrap().unwrap();
        let mut connection = tls.connection(&server.connect_string().parse().unwrap()).unwrap();
        connection.complete_io(&mut TcpStream::connect(server.address()).unwrap()).unwrap();
        format!("{:?}", connection.negotiated_cipher_suite().unwrap().suite())
    };

    assert!(negotiated("").starts_with("TLS13_"));
    // Unsupported names, here `TLSv1.1` and `OTHER`, are ignored. The suite reveals the version:
    // rustls's names begin with `TLS13_` for TLS 1.3, and with `TLS_ECDHE_` for TLS 1.2.
    assert!(negotiated("versions = 'TLSv1.1,TLSv1.2'").starts_with("TLS_ECDHE_"));
    assert_eq!(negotiated("cipher_suites = 'OTHER,TLS_AES_128_GCM_SHA256'"), "TLS13_AES_128_GCM_SHA256");
    // It is an error if nothing usable is left. `TLS_AES_128_GCM_SHA256` exists only in TLS 1.3.
    assert_error_contains(build("versions = 'TLSv1.1'"), &["zookeeper.ssl.protocol", "TLSv1.3, TLSv1.2"]);
    assert_error_contains(build("versions = 'TLSv1.2'\ncipher_suites = 'TLS_AES_128_GCM_SHA256'"), &["ciphersuites"]);
}

#[test]
fn properties_check_names_as_java_does() {
    let directory = Directory::new("names");
    let authority = Authority::new("an authority");
    let server = TestServer::builder().tls(&authority.issue_by_common_name("elsewhere")).start().unwrap();
    // A backslash in a Windows path would start an escape sequence in the properties.
    let store = directory.write("ca.pem", authority.pem()).display().to_string().replace('\\', "/");
    let settings = |more: &str| {
        let servers = server.connect_string();
        let text = format!(
            "zookeeper.connect={servers}\nzookeeper.client.secure=true\nzookeeper.ssl.trustStore.location={store}\n{more}"
        );
        Settings::from_properties(text.as_bytes()).unwrap()
    };

    assert!(connect(&settings("")).is_err(), "the certificate names another host");
    // The certificate has this name only as its common name. Java accepts that, so a trust store
    // from Java properties makes this client accept it too.
    assert!(connect(&toml("tls.name = 'elsewhere'").or(settings(""))).is_ok());
    assert!(connect(&settings("zookeeper.ssl.hostnameVerification=false")).is_ok());
}
