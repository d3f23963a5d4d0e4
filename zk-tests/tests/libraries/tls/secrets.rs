//! No error shows a private key, however damaged its text is.

use zk_proto::tls::{Tls, TlsBuilder};
use zk_testing::Authority;

use crate::{
    search::{Printed, shows},
    tls::forms::forms,
};

/// Builds a configuration from a text.
type Way<'a> = &'a dyn Fn(&[u8]) -> TlsBuilder;

#[test]
fn no_error_shows_a_private_key() {
    let authority = Authority::new("an authority");
    let client = authority.issue(["a client"]);
    let trusting = || Tls::builder().roots(authority.pem());
    let secret: String = client.key.lines().filter(|line| !line.starts_with('-')).collect();
    let as_name = |text: &[u8]| String::from_utf8_lossy(text).into_owned();
    let ways: [(&str, Way<'_>); 6] = [
        ("roots", &|text| Tls::builder().roots(text)),
        ("certificates", &|text| trusting().identity(text, &client.key)),
        ("key", &|text| trusting().identity(&client.certificates, text)),
        ("revocations", &|text| trusting().revocations(text)),
        ("name of a key", &|text| trusting().identity_files(&client.certificates, as_name(text))),
        ("name of a certificate", &|text| trusting().identity_files(as_name(text), &client.key)),
    ];

    let mut refused = 0;
    for (form, text) in forms(&client.key) {
        let mut broken = vec![text.clone(), text[1..].to_vec(), [&text[..], &text[..]].concat()];
        // Without the first line.
        broken.extend(text.iter().position(|byte| *byte == b'\n').map(|end| text[end + 1..].to_vec()));
        // Truncated at many places, and with single bytes replaced.
        broken.extend((0..text.len()).step_by(31).map(|end| text[..end].to_vec()));
        broken.extend((0..text.len()).step_by(23).map(|at| [&text[..at], b"-", &text[at + 1..]].concat()));
        for text in broken {
            for (way, builder) in &ways {
                let builder = builder(&text);
                let mut printed = Printed::default();
                printed.value(&builder);
                if let Err(error) = builder.build() {
                    refused += 1;
                    printed.error(&error);
                }
                assert!(!shows(&printed.0, secret.as_bytes()), "{way}, {form}: {}", printed.0);
            }
        }
    }
    assert!(refused > 300, "{refused}");
}
