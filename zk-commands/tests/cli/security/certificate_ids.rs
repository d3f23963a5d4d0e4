//! The ids of certificates in ACLs.

use crate::prelude::*;

/// Subjects as `openssl req -subj` takes them, and as `X500Principal::getName` of OpenJDK 17
/// returns them.
const SUBJECTS: [(&str, &str); 7] = [
    ("/C=US/O=Lab/CN=app", "CN=app,O=Lab,C=US"),
    ("/CN=app/O=Lab", "O=Lab,CN=app"),
    ("/O=Lab/OU=b+OU=a/CN=app", "CN=app,OU=a+OU=b,O=Lab"),
    ("/postalCode=12345/street=Main St/CN=app", "CN=app,STREET=Main St,2.5.4.17=#0c053132333435"),
    ("/DC=org/UID=7/emailAddress=a@b.c", "1.2.840.113549.1.9.1=#16056140622e63,UID=7,DC=org"),
    ("/ST=Köln/L=#1/O=Lab, Inc./CN=a=b;\"c\" ", r#"CN=a\=b\;\"c\"\ ,O=Lab\, Inc.,L=\#1,ST=Köln"#),
    ("/O=system:nodes/CN=system:node:n1", "CN=system:node:n1,O=system:nodes"),
];

fn certificate(subject: &str, format: &str) -> Vec<u8> {
    let mut openssl = Command::new("openssl");
    openssl.args("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout /dev/null -utf8".split(' '));
    let output = openssl.args(["-multivalue-rdn", "-subj", subject, "-outform", format]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    output.stdout
}

/// Returns an in-memory server that accepts `x509` ACL entries, and a `Zk` that connects to it.
fn with_certificates() -> (TestServer, Zk) {
    let server = TestServer::builder().options(|options| options.certificates = true).start().unwrap();
    let zk = Zk::on(server.connect_string());
    (server, zk)
}

#[test]
fn a_certificate_id_matches_javas_spelling_and_is_stored_unchanged() {
    if without_openssl() {
        return;
    }
    let (server, zk) = with_certificates();
    zk.ok("create /a");
    for (subject, id) in SUBJECTS {
        for format in ["PEM", "DER"] {
            assert_eq!(zk.run_with_stdin("x509 -", certificate(subject, format)).ok(), format!("{id}\n"));
        }
        // The second entry lets this client, which has no certificate, set the next ACL.
        zk.run_words(&["acl", "set", "/a", &format!("x509:{id}:r"), "world:anyone:a"]).warns(&[]);
        assert_eq!(server.node("/a").unwrap().acl[0].id.id.as_deref(), Some(id));
    }
}

#[test]
fn a_file_gives_the_id_of_its_first_certificate_or_says_what_it_contains() {
    let zk = Zk::without_server();
    let authority = Authority::new("root");
    let store = authority.issue_by_common_name("app").key_store();
    let chain = temp_file("chain.pem", (store + &authority.pem()).as_bytes());

    assert_eq!(zk.json(&format!("x509 {chain}")), [json!({ "id": "CN=app" })]);
    zk.run_with_stdin("x509 -", "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----")
        .fails(exit::ERROR, &["a private key"]);
    zk.run_with_stdin("x509 -", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----")
        .fails(exit::ERROR, &["damaged"]);
}

#[test]
fn a_subject_in_the_order_of_openssl_causes_a_warning() {
    let (_server, zk) = with_certificates();
    // OpenSSL prints a subject's parts in the reverse of the servers' order, so `CN` comes last.
    // Such an id matches no client, so `zk` warns if `CN` follows `C`, `DC` or `O`.
    for (subject, is_warned) in [
        ("C=US, O=Lab, CN=app", true),
        ("DC=org,DC=lab,CN=app", true),
        ("o=Lab, cn=app", true),
        ("CN=app, O=Lab, C=US", false),
        ("CN=app,CN=Users,DC=lab", false),
        // Spaces around `=` identify OpenSSL's output. `zk` then reverses the parts itself, so
        // neither of these needs a warning.
        ("O = Lab, CN = app", false),
        ("CN = app, O = Lab", false),
        // Inside quotes, `CN=x` is just part of the organization's name.
        (r#"O="Lab,CN=x""#, false),
    ] {
        let outcome = zk.run_words(&["create", "--sequential", "/a", "--acl", &format!("x509:{subject}:r")]);

        assert_eq!(outcome.code, Some(0), "{outcome}");
        assert_eq!(outcome.stderr.contains("zk x509 FILE"), is_warned, "{subject}: {outcome}");
    }
}

/// An ACL with a guessed id would lock the certificate's holder out.
#[test]
fn a_subject_with_an_unreadable_attribute_type_gives_no_id() {
    /// The DER of the OID 2.5.4.10, which is the type `O`.
    const ORGANIZATION: [u8; 5] = [0x06, 0x03, 0x55, 0x04, 0x0A];
    if without_openssl() {
        return;
    }
    let mut der = certificate("/O=Lab/CN=app", "DER");
    // The subject follows the issuer. With its high bit set, the OID's last number has no end.
    let start = der.windows(ORGANIZATION.len()).rposition(|bytes| bytes == ORGANIZATION).unwrap();
    der[start + ORGANIZATION.len() - 1] |= 0x80;

    let outcome = Zk::without_server().run_with_stdin("x509 -", der);

    outcome.fails(exit::ERROR, &["unsupported encoding"]);
}
