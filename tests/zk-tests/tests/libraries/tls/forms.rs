//! PEM input in unusual encodings or damaged, and self-signed server certificates. No error message
//! may contain a private key.

use zk_proto::tls::{Tls, TlsBuilder};
use zk_testing::{Authority, Identity};

use crate::{
    secret_search::{Printed, leaks_secret},
    tls::{pair::*, support::*},
};

/// A key on a curve that `ring` does not support, made for this test.
const P521_KEY: &str = "-----BEGIN EC PRIVATE KEY-----
MFACAQEEQgDqpAhxST9KXuNDobK5zfXuOy5Pr7112bGJ2pqJmuz5hPoXZ3Ad/84o
QRH6+ce1O2zAfQQU9rvjTgGgH9GkQncrUaAHBgUrgQQAIw==
-----END EC PRIVATE KEY-----
";

fn build_error(builder: TlsBuilder) -> String {
    builder.build().map(|_| ()).unwrap_err().to_string()
}

/// Returns a PEM text in the forms in which it may arrive, with the name of each.
pub(crate) fn pem_variants(pem: &str) -> Vec<(&'static str, Vec<u8>)> {
    let utf_16 = |order: fn(u16) -> [u8; 2], text: &str| text.encode_utf16().flat_map(order).collect::<Vec<_>>();
    let marked = format!("\u{feff}{pem}");
    vec![
        ("as it is", pem.into()),
        ("CRLF", pem.replace('\n', "\r\n").into()),
        ("CR", pem.replace('\n', "\r").into()),
        ("a byte-order mark", marked.clone().into()),
        ("UTF-16LE", utf_16(u16::to_le_bytes, &marked)),
        ("UTF-16BE", utf_16(u16::to_be_bytes, &marked)),
        ("escaped line breaks", pem.replace('\n', "\\n").into()),
        ("doubly escaped line breaks", pem.replace('\n', "\\\\r\\\\n").into()),
        ("line breaks lost", pem.replace('\n', "").into()),
        ("blanks for line breaks", pem.replace('\n', " ").into()),
        ("no blanks at all", pem.replace([' ', '\n'], "").into()),
        ("indented and quoted", format!("\"{}\"", pem.replace('\n', "\n    ")).into()),
        ("no-break spaces at line ends", pem.replace('\n', "\u{a0}\n").into()),
        ("blanks around", format!("\n\n \t{pem}\n\n").into()),
        ("a comment", format!("subject=CN = Größe\nBag Attributes: <None>\n{pem}").into()),
    ]
}

#[test]
fn certificates_and_keys_are_read_in_every_common_form() {
    let authority = Authority::new("an authority");
    let server = authority.issue(["zk1"]);
    let client = authority.issue(["a client"]);
    let root_variants = pem_variants(&authority.pem());
    let identity_variants = pem_variants(&client.certificates).into_iter().zip(pem_variants(&client.key));

    for ((form, roots), identity) in root_variants.into_iter().zip(identity_variants) {
        let ((_, certificates), (_, key)) = identity;
        let options = Tls::builder().roots(roots).identity(certificates, key);
        assert_eq!(connect("zk1", options, tls_server(&server, Some(&authority))), Ok(()), "{form}");
    }
}

#[test]
fn utf_16_without_a_byte_order_mark_is_refused() {
    for order in [u16::to_le_bytes, u16::to_be_bytes] {
        let roots = Vec::from_iter(Authority::new("an authority").pem().encode_utf16().flat_map(order));

        let error = Tls::builder().roots(roots).build().map(|_| ()).unwrap_err().to_string();

        assert!(error.contains("UTF-16 with a byte-order mark"), "{error}");
    }
}

#[test]
fn pem_text_is_accepted_in_place_of_a_file_name() {
    let authority = Authority::new("an authority");
    let server = authority.issue(["zk1"]);
    let client = authority.issue(["a client"]);
    let escape_newlines = |pem: &str| pem.replace('\n', "\\n");
    let builder = Tls::builder().roots_file(escape_newlines(&authority.pem()));

    let options = builder.identity_files(&client.certificates, escape_newlines(&client.key));

    assert_eq!(connect("zk1", options, tls_server(&server, Some(&authority))), Ok(()));
}

#[test]
fn the_matching_certificate_and_key_are_found_among_several() {
    let authority = Authority::new("an authority");
    let server = authority.issue(["zk1"]);
    let client = authority.issue(["a client"]);
    let other = authority.issue(["another"]);
    let everything = [&authority.pem(), &other.key, &client.key, &*client.certificates].concat();

    let options = Tls::builder().roots(&everything).identity(&everything, &everything);

    assert_eq!(connect("zk1", options, tls_server(&server, Some(&authority))), Ok(()));
}

#[test]
fn the_error_for_unusable_pem_names_the_cause() {
    let authority = Authority::new("an authority");
    let client = authority.issue(["a client"]);
    let with_key = |key: &[u8]| build_error(Tls::builder().roots(authority.pem()).identity(&client.certificates, key));
    let with_roots = |roots: &[u8]| build_error(Tls::builder().roots(roots));
    let relabelled = |label: &str| client.key.replace("PRIVATE KEY", label);
    // OpenSSL's traditional encryption headers. The key's Base64 text begins with `M`.
    let old_encrypted =
        client.key.replace("KEY-----\nM", "KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,0A\n\nM");

    for (message, expected) in [
        (with_key(relabelled("ENCRYPTED PRIVATE KEY").as_bytes()), "the private key is encrypted"),
        (with_key(old_encrypted.as_bytes()), "the private key is encrypted"),
        (with_key(old_encrypted.replace('\n', " ").as_bytes()), "the private key is encrypted"),
        (with_key(relabelled("OPENSSH PRIVATE KEY").as_bytes()), "OpenSSH's own format"),
        (
            with_key(P521_KEY.as_bytes()),
            "the key given: private keys of the type ECDSA on the curve P-521 are not supported",
        ),
        (with_key(P521_KEY.as_bytes()), "P-256 or P-384"),
        (with_key(client.certificates.as_bytes()), "it contains no private key, but a certificate"),
        (with_key(&client.key.as_bytes()[..100]), "truncated"),
        (with_key(client.key.replace("\nM", "\n%").as_bytes()), "it contains a private key that is damaged"),
        (with_roots(client.key.as_bytes()), "it contains no certificate, but a private key"),
        (with_roots(b""), "it is empty"),
        // The first bytes of DER, of JKS, of PEM encoded in Base64 again, and of PEM without its
        // header.
        (with_roots(&[0x30, 0x82, 1, 0x0B, 0x30]), "openssl x509 -inform DER"),
        (with_roots(b"\xFE\xED\xFE\xED\0\0\0\x02"), "Java key store"),
        (with_roots(b"LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0t"), "base64 -d"),
        (with_roots(b"MIIBszCCAVmgAwIBAgIU"), "no line like -----BEGIN CERTIFICATE-----"),
    ] {
        assert!(message.contains(expected), "{message:?} lacks {expected:?}");
    }
}

#[test]
fn a_self_signed_certificate_is_trusted_when_it_is_among_the_roots() {
    struct Case<'a> {
        host: &'a str,
        builder: TlsBuilder,
        presented: &'a Identity,
        /// A part of the error message: the cause, or the advice on what to do.
        expected: &'a str,
    }
    let server = Identity::self_signed(["zk1"]);
    let trusting = |identity: &Identity| Tls::builder().roots(&identity.certificates);

    // The first certificate is marked as a CA, as by OpenSSL. The second is not, as by `keytool`.
    for server in [&server, &Identity::self_signed_leaf(["zk1"])] {
        assert_eq!(connect("zk1", trusting(server), tls_server(server, None)), Ok(()));
    }

    let expired = Identity::self_signed_expired(["zk1"]);
    let other = Identity::self_signed(["zk1"]);
    // Once there is any revocation list, a certificate is no longer trusted just for being among
    // the roots. So `server` is refused, although this list revokes only `other`.
    let revoking = trusting(&server).revocations(Authority::new("an authority").revoke([&other]));
    for Case { host, builder, presented, expected } in [
        Case { host: "zk2", builder: trusting(&server), presented: &server, expected: "not valid for name" },
        Case { host: "zk1", builder: trusting(&expired), presented: &expired, expected: "expired" },
        Case { host: "zk1", builder: trusting(&server), presented: &other, expected: "trust that very certificate" },
        Case { host: "zk1", builder: revoking, presented: &server, expected: "without revocation lists" },
    ] {
        assert_fails(connect(host, builder, tls_server(presented, None)), expected);
    }
    assert_eq!(connect("zk2", trusting(&server).dangerous_without_name_check(), tls_server(&server, None)), Ok(()));
}

#[test]
fn the_error_for_a_missing_file_hides_a_password_in_its_name() {
    let message = build_error(Tls::builder().roots_file(format!("missing.pem -Dssl.trustStorePassword={PASSWORD}")));

    assert!(message.contains("missing.pem -Dssl.trustStorePassword=…"), "{message}");
    assert!(!leaks_secret(&message, PASSWORD.as_bytes()), "{message}");
}

/// Returns `text` itself, and copies that are damaged in various ways.
fn damaged_variants(text: &[u8]) -> Vec<Vec<u8>> {
    // Intact, without the first byte, and doubled.
    let mut variants = vec![text.to_vec(), text[1..].to_vec(), text.repeat(2)];
    // Without the first line.
    variants.extend(text.iter().position(|byte| *byte == b'\n').map(|end| text[end + 1..].to_vec()));
    // Truncated, and with one byte replaced. The strides only limit the number of cases.
    variants.extend((0..text.len()).step_by(31).map(|end| text[..end].to_vec()));
    variants.extend((0..text.len()).step_by(23).map(|at| [&text[..at], b"-", &text[at + 1..]].concat()));
    variants
}

/// Builds a configuration from a text.
type BuilderFromText<'a> = &'a dyn Fn(&[u8]) -> TlsBuilder;

#[test]
fn no_error_shows_a_private_key() {
    let authority = Authority::new("an authority");
    let client = authority.issue(["a client"]);
    let trusting = || Tls::builder().roots(authority.pem());
    // The Base64 text of the key, without its BEGIN and END lines.
    let secret: String = client.key.lines().filter(|line| !line.starts_with('-')).collect();
    let as_file_name = |text: &[u8]| String::from_utf8_lossy(text).into_owned();
    // Every parameter to which a user might pass the key, rightly or by mistake.
    let inputs: [(&str, BuilderFromText<'_>); 6] = [
        ("roots", &|text| Tls::builder().roots(text)),
        ("certificates", &|text| trusting().identity(text, &client.key)),
        ("key", &|text| trusting().identity(&client.certificates, text)),
        ("revocations", &|text| trusting().revocations(text)),
        ("key file name", &|text| trusting().identity_files(&client.certificates, as_file_name(text))),
        ("certificate file name", &|text| trusting().identity_files(as_file_name(text), &client.key)),
    ];

    let mut refused = 0;
    for (form, text) in pem_variants(&client.key) {
        for text in damaged_variants(&text) {
            for (input, builder) in &inputs {
                let builder = builder(&text);
                let mut printed = Printed::default();
                printed.add_debug(&builder);
                if let Err(error) = builder.build() {
                    refused += 1;
                    printed.add_error(&error);
                }
                assert!(!leaks_secret(&printed.text, secret.as_bytes()), "{input}, {form}: {}", printed.text);
            }
        }
    }
    // The search proves something only if many of the inputs caused an error.
    assert!(refused > 300, "only {refused} inputs were refused");
}
