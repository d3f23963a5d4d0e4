//! Key stores and encrypted keys, as `keytool` and `openssl` write them. Some tests edit a store to
//! get input that these tools never produce.

use std::assert_matches;

use allocation_counter::measure;
use der::{AnyRef, Encode, Reader, SliceReader, Tag, Tagged};
use zk_proto::tls::{KeyStore, Tls, TlsBuilder, TlsError};

use crate::tls::{forms::pem_variants, pair::*, support::*};

fn connect_with_key_store(store: KeyStore) -> Result<(), String> {
    connect("zk1", trusting_fixture_root().identity_store(store), mutual_tls_server())
}

fn connect_with_trust_store(store: KeyStore) -> Result<(), String> {
    let options =
        Tls::builder().roots_store(store).identity_files(fixture_path("client.pem"), fixture_path("client.key"));
    connect("zk1", options, mutual_tls_server())
}

/// Returns options with the key file of this name and its matching client certificate.
fn with_key(key: &str, password: &str) -> TlsBuilder {
    let certificates = if key.contains("rsa") { "client-rsa.pem" } else { "client.pem" };
    trusting_fixture_root().identity_files(fixture_path(certificates), fixture_path(key)).key_password(password)
}

const ENCRYPTED_KEYS: [&str; 7] = [
    "pkcs8-aes128-sha1.key",
    "pkcs8-aes192-sha224.key",
    "pkcs8-des3-sha384.key",
    "pkcs8-sha1-des3.key",
    "pkcs8-md5-des.key",
    "traditional-aes256.key",
    "traditional-rsa-des3.key",
];

#[test]
fn the_client_presents_the_key_of_a_store_with_its_chain() {
    for name in [
        "keytool.jks",
        "keytool-default.p12",
        "keytool-legacy-default.p12",
        "keytool-sha512.p12",
        "openssl-default.p12",
        "openssl-legacy-default.p12",
        "openssl-rc2-128-sha384.p12",
        "openssl-no-mac.p12",
        "openssl-legacy-no-mac.p12",
        "openssl-plain.p12",
    ] {
        assert_eq!(connect_with_key_store(fixture_store(name)), Ok(()), "{name}");
    }
}

#[test]
fn the_mutual_tls_server_refuses_a_client_without_a_key() {
    assert_fails(connect("zk1", trusting_fixture_root(), mutual_tls_server()), "requires a client certificate");
    assert_fails(connect("zk1", trusting_fixture_root(), mutual_tls_server()), "CertificateRequired");
}

#[test]
fn an_ec_key_from_java_is_matched_to_its_certificate_without_a_public_key() {
    // Java omits the optional public key from an EC private key. This file has such a key and its
    // self-signed certificate, which the server trusts.
    let pem = read_fixture("generated-ec.pem");
    let attempt = |options| {
        connect(
            "zk1",
            options,
            tls_server_from_pem(&read_fixture("server.pem"), &read_fixture("server.key"), Some(pem.clone())),
        )
    };

    assert_eq!(attempt(trusting_fixture_root().identity_store(fixture_store("generated-ec.p12"))), Ok(()));
    // `client.pem` belongs to another key. The client must skip it and find the matching
    // certificate, or fail if there is none.
    assert_eq!(
        attempt(trusting_fixture_root().identity([read_fixture("client.pem"), pem.clone()].concat(), &pem)),
        Ok(())
    );
    assert_fails(
        attempt(trusting_fixture_root().identity(read_fixture("client.pem"), &pem)),
        "matches none of the certificates",
    );
}

#[test]
fn the_client_trusts_the_certificates_of_a_store() {
    for name in ["trust.jks", "trust.p12", "trust-openssl.p12", "root.pem"] {
        assert_eq!(connect_with_trust_store(fixture_store(name)), Ok(()), "{name}");
    }
    assert_eq!(connect_with_trust_store(KeyStore::bytes(read_fixture("trust.jks"))), Ok(()), "JKS needs no password");
}

#[test]
fn one_store_may_have_both_the_key_and_the_trusted_certificates() {
    let options = Tls::builder()
        .roots_store(fixture_store("key-and-trust.p12"))
        .identity_store(fixture_store("key-and-trust.p12"));

    assert_eq!(connect("zk1", options, mutual_tls_server()), Ok(()));
}

#[test]
fn the_certificate_chain_of_a_key_entry_does_not_count_as_trusted_roots() {
    for name in ["keytool.jks", "keytool-key-password.jks", "keytool-sha512.p12", "openssl-with-root.p12"] {
        assert_fails(connect_with_trust_store(fixture_store(name)), "it contains no trusted certificate");
    }
}

#[test]
fn passwords_may_be_empty_or_beyond_ascii() {
    assert_eq!(connect_with_key_store(fixture_store("openssl-empty-password.p12").password("")), Ok(()));
    assert_eq!(connect_with_key_store(KeyStore::file(fixture_path("openssl-empty-password.p12"))), Ok(()));
    assert_eq!(connect_with_key_store(fixture_store("openssl-unicode-password.p12").password("Größe 🔑")), Ok(()));
}

#[test]
fn a_key_may_have_its_own_password() {
    let options = trusting_fixture_root().identity_store(fixture_store("keytool-key-password.jks"));

    assert_fails(connect("zk1", options.clone(), mutual_tls_server()), "wrong password for the private key in ");
    assert_eq!(connect("zk1", options.key_password("another password"), mutual_tls_server()), Ok(()));
}

#[test]
fn the_alias_chooses_among_several_keys() {
    // Aliases are case-insensitive, as in Java.
    assert_eq!(connect_with_key_store(fixture_store("two-keys.p12").alias("Client")), Ok(()));
    assert_eq!(connect_with_key_store(fixture_store("keytool.jks").alias("client")), Ok(()));
    // This key exists, but the server rejects its certificate.
    assert_fails(connect_with_key_store(fixture_store("two-keys.p12").alias("other")), "alert");
    assert_fails(
        connect_with_key_store(fixture_store("two-keys.p12").alias("third")),
        "no private key with the alias \"third\"",
    );
    assert_fails(
        connect_with_key_store(fixture_store("two-keys.p12")),
        "it contains 2 private keys: choose one by its alias",
    );
}

#[test]
fn encrypted_pem_keys_are_read() {
    // `client.key` is not encrypted, so the password is ignored.
    for name in ENCRYPTED_KEYS.into_iter().chain(["pkcs8-default.key", "client.key"]) {
        assert_eq!(connect("zk1", with_key(name, PASSWORD), mutual_tls_server()), Ok(()), "{name}");
    }
}

#[test]
fn a_truncated_encrypted_key_is_not_blamed_on_its_password() {
    let key = String::from_utf8(read_fixture("traditional-aes256.key")).unwrap();
    // Without four Base64 digits, the ciphertext is no longer a whole number of blocks.
    let start = key.find("\n\n").unwrap() + 2;
    let key = [&key[..start], &key[start + 4..]].concat();
    let options = trusting_fixture_root().identity(read_fixture("client.pem"), key).key_password(PASSWORD);

    assert_fails(connect("zk1", options, mutual_tls_server()), "damaged or truncated");
}

const SELF_SIGNED_CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----
MIIBHjCBxQIUKS2Iu8obewhlAqaHj+AwxqqCJKYwCgYIKoZIzj0EAwIwETEPMA0G
A1UEAwwGY2xpZW50MCAXDTI3MDEwMzEwMzUyMFoYDzIxMjYxMjEwMTAzNTIwWjAR
MQ8wDQYDVQQDDAZjbGllbnQwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAAS5MTQr
nqm2cg6zJGQ9IIg4vG+UYrpcE5BYrKiH5HNo46SVNzItDXM0RKFPysrbbcunUPGG
B1UESfIBqDLHe2gAMAoGCCqGSM49BAMCA0gAMEUCIQCBeA/HNSF3MhBW0OYjwlOs
cfe86o1RYCqX4r6SrUFGygIgTBP6fbKa0mVnJL4Qr3V1a8TV9qG+fqhcrwHaIu4s
ZHY=
-----END CERTIFICATE-----
";

/// That certificate's key, encrypted by `openssl pkey -traditional` with AES-128 and AES-192.
const KEYS_WITH_SHORTER_AES: [&str; 2] = [
    "-----BEGIN EC PRIVATE KEY-----
Proc-Type: 4,ENCRYPTED
DEK-Info: AES-128-CBC,0482A0D33C3DE33B3799A56A9F5D95E5

jx9c5i0YvARZXvAbWeHG4Rng1kTUHflH3/PIh2CGAjebyZAygV747Rg+S8lYYpAh
7l9NzVEtj4tJx/80stbOx3CS3q7nKsPDqFtvi5NKMkznZMek5EA48DpVlvWY1x/D
TVhBD5stgXFdexxCCAEFQmU9Shzexj4PkA9N9JLjTDY=
-----END EC PRIVATE KEY-----
",
    "-----BEGIN EC PRIVATE KEY-----
Proc-Type: 4,ENCRYPTED
DEK-Info: AES-192-CBC,99562C5E83B86C33F7662C17BC2AD40B

hG3l/XqnAkfuJSiDz0iDMGaKhJUPZ7QqevYCQHv0PunXBpenbc8dhT1qMRdfn3qr
NGwagdOvcc6ur9Wy6q5hY3zYo3EfB1SeI7C/Tz+W65VPqMZTj/9kN2KsLvb0WR9y
OkMoPFOC7+BgKhcrN9q4me/HJEACk8ABCKWxvG4UcAk=
-----END EC PRIVATE KEY-----
",
];

#[test]
fn traditional_keys_are_read_with_aes_128_and_aes_192() {
    for key in KEYS_WITH_SHORTER_AES {
        let options = trusting_fixture_root().identity(SELF_SIGNED_CERTIFICATE, key).key_password(PASSWORD);

        // `build` checks that the decrypted key matches the certificate.
        let result = options.build();

        assert!(result.is_ok(), "{key}: {result:?}");
    }
}

#[test]
fn a_pem_store_with_an_encrypted_key_is_read_in_every_common_form() {
    for name in ["pkcs8-sha1-des3.key", "traditional-aes256.key"] {
        for (form, text) in
            pem_variants(&String::from_utf8([read_fixture(name), read_fixture("client.pem")].concat()).unwrap())
        {
            assert_eq!(connect_with_key_store(KeyStore::bytes(text).password(PASSWORD)), Ok(()), "{name}, {form}");
        }
    }
}

#[test]
fn a_wrong_password_fails_with_the_wrong_password_error() {
    let stores = ["keytool.jks", "keytool-sha512.p12", "openssl-no-mac.p12", "openssl-legacy-no-mac.p12"];
    let stores = stores.map(|name| trusting_fixture_root().identity_store(fixture_store(name).password("wrong")));
    let trust_stores =
        ["trust.jks", "trust.p12"].map(|name| Tls::builder().roots_store(fixture_store(name).password("")));
    let keys = ENCRYPTED_KEYS.map(|name| with_key(name, "wrong"));
    // By chance, some wrong passwords decrypt to valid padding. They must get the same error.
    let guesses = (0..1000).map(|guess| with_key("pkcs8-md5-des.key", &guess.to_string()));

    for options in stores.into_iter().chain(trust_stores).chain(keys).chain(guesses) {
        let result = options.clone().build();
        assert_matches!(result, Err(TlsError::WrongPassword { .. }), "{options:?}: {result:?}");
    }
}

#[test]
fn the_error_of_an_unusable_store_names_the_cause() {
    let without_password = |name| KeyStore::file(fixture_path(name));
    let bytes = |bytes: &[u8]| KeyStore::bytes(bytes).password(PASSWORD);
    // A binary store that a tool has corrupted by decoding it as UTF-8.
    let as_text = |name| bytes(String::from_utf8_lossy(&read_fixture(name)).as_bytes());
    for (store, expected) in [
        (without_password("keytool-sha512.p12"), "keytool-sha512.p12: it needs a password, and none was given"),
        (without_password("keytool.jks"), "keytool.jks: it needs a password, and none was given"),
        (fixture_store("trust.jks"), "it contains no private key; is it a trust store?"),
        (fixture_store("generated-dsa.jks"), "private keys of the type DSA are not supported"),
        (fixture_store("keytool.jceks"), "JCEKS is not supported"),
        (fixture_store("openssl-rc4.p12"), "RC4 is not supported"),
        (fixture_store("openssl-too-many-iterations.p12"), "more than 3000000 iterations"),
        (fixture_store("missing.p12"), "cannot read"),
        (bytes(b""), "the key store given: it is empty"),
        (bytes(&vec![0x30; (4 << 20) + 1]), "it is larger than 4 MiB"),
        // The start of PKCS #12 in BER, where the length byte 0x80 means "indefinite".
        (bytes(b"\x30\x80\x02\x01\x03\x30\x80"), "indefinite lengths"),
        // Two nested sequences, as in a certificate. PKCS #12 begins with a version number.
        (bytes(b"\x30\x82\x01\x0B\x30\x81"), "it is DER but not PKCS #12"),
        // The magic number of JKS, version 2, and an impossible number of entries.
        (bytes(b"\xFE\xED\xFE\xED\0\0\0\x02\xFF\xFF\xFF\xFF"), "damaged or truncated"),
        // The start of a PKCS #12 store in Base64, and then that of a JKS store.
        (bytes(b"MIIKTAIBAzCCCfYGCSqGSIb3"), "base64 -d"),
        (KeyStore::file(format!("/u3+7QAAAAIAAAAB{}", "A".repeat(64))), "given as the name of a file: it is Base64"),
        (as_text("keytool.jks"), "took it for text"),
        (as_text("keytool-sha512.p12"), "took it for text"),
        (bytes(b"changeit"), "neither PKCS #12 nor JKS nor PEM"),
    ] {
        assert_fails(connect_with_key_store(store), expected);
    }
}

#[test]
fn the_error_of_an_unusable_encrypted_key_names_the_cause() {
    for (options, expected) in [
        (with_key("pkcs8-scrypt.key", PASSWORD), "scrypt is not supported"),
        (with_key("pkcs8-too-many-iterations.key", PASSWORD), "more than 3000000 iterations"),
        (with_key("traditional-camellia.key", PASSWORD), "a `DEK-Info` other than AES or triple DES"),
        (
            trusting_fixture_root().identity(read_fixture("client.pem"), read_fixture("pkcs8-default.key")),
            "no password was given",
        ),
        (
            trusting_fixture_root().identity(read_fixture("client.pem"), read_fixture("keytool.jks")),
            "give it as a key store",
        ),
    ] {
        assert_fails(connect("zk1", options, mutual_tls_server()), expected);
    }
}

#[test]
fn a_truncated_store_is_not_blamed_on_its_password() {
    for name in ["keytool.jks", "keytool-sha512.p12"] {
        let whole = read_fixture(name);
        // The first 8 bytes stay, so that the format is recognized. The step is arbitrary.
        for end in (8..whole.len()).step_by(37).chain([whole.len() - 1]) {
            assert_fails(
                connect_with_key_store(KeyStore::bytes(&whole[..end]).password(PASSWORD)),
                "damaged or truncated",
            );
        }
    }
}

/// The store that the tests below edit. It has no MAC, because a MAC check would reject each edit
/// before it reached the code under test.
const STORE_WITHOUT_MAC: &str = "openssl-no-mac.p12";

/// Edits `STORE_WITHOUT_MAC` with [`replace_der_values`], and connects with the result.
fn connect_with_edited_store(start: &[u8], new: &[u8]) -> Result<(), String> {
    let edited = replace_der_values(&read_fixture(STORE_WITHOUT_MAC), start, new).unwrap();
    assert_ne!(edited, read_fixture(STORE_WITHOUT_MAC));
    connect_with_key_store(KeyStore::bytes(edited).password(PASSWORD))
}

/// Replaces each DER value that begins with `start` by `new`, at any depth, and corrects the
/// lengths of the enclosing values.
fn replace_der_values(values: &[u8], start: &[u8], new: &[u8]) -> der::Result<Vec<u8>> {
    let mut values = SliceReader::new(values)?;
    let mut edited = Vec::new();
    while !values.is_finished() {
        let value: AnyRef<'_> = values.decode()?;
        if value.to_der()?.starts_with(start) {
            edited.extend(new);
        } else {
            // Contents that are not DER themselves stay as they are.
            let contents = replace_der_values(value.value(), start, new).unwrap_or_else(|_| value.value().to_vec());
            edited.extend(encode(value.tag(), &contents));
        }
    }
    Ok(edited)
}

fn encode(tag: Tag, contents: &[u8]) -> Vec<u8> {
    AnyRef::new(tag, contents).unwrap().to_der().unwrap()
}

#[test]
fn the_hash_identifier_of_pbkdf2_may_omit_its_null_parameter() {
    // The OID 1.2.840.113549.2.`last` in DER: 9 is HMAC-SHA-256, and 12 is HMAC-SHA-512/224.
    let hmac = |last: u8| [b"\x06\x08\x2A\x86\x48\x86\xF7\x0D\x02", &[last][..]].concat();
    let sha_256 = encode(Tag::Sequence, &[hmac(9), encode(Tag::Null, &[])].concat());

    assert_eq!(connect_with_edited_store(&sha_256, &encode(Tag::Sequence, &hmac(9))), Ok(()));
    assert_fails(
        connect_with_edited_store(&sha_256, &encode(Tag::Sequence, &hmac(12))),
        "1.2.840.113549.2.12 is not supported",
    );
}

#[test]
fn a_store_with_an_unsupported_mac_is_not_read_unverified() {
    // The OID 2.16.840.1.101.3.4.2.`last` in DER: 1 is SHA-256, and 5 is SHA-512/224.
    let hash = |last: u8| [b"\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02", &[last][..]].concat();
    let edited = replace_der_values(&read_fixture("openssl-default.p12"), &hash(1), &hash(5)).unwrap();

    assert_fails(
        connect_with_key_store(KeyStore::bytes(edited).password(PASSWORD)),
        "2.16.840.1.101.3.4.2.5 is not supported",
    );
}

#[test]
fn a_short_iv_is_reported_as_damage() {
    // Replace the algorithm identifier of AES-256-CBC by triple DES with 7 bytes of IV instead of
    // 8.
    let aes_256 = b"\x30\x1D\x06\x09\x60\x86\x48\x01\x65\x03\x04\x01\x2A";
    let triple_des = b"\x06\x08\x2A\x86\x48\x86\xF7\x0D\x03\x07";
    let cipher = [&triple_des[..], &encode(Tag::OctetString, &[0; 7])].concat();

    assert_fails(connect_with_edited_store(aes_256, &encode(Tag::Sequence, &cipher)), "damaged or truncated");
}

#[test]
fn large_sets_and_deep_nesting_are_reported_as_damage() {
    // The alias "client" as a BMPString. It is the only member of a DER set.
    let alias = b"\x1E\x0C\0c\0l\0i\0e\0n\0t";
    let values = |count: u8| (0..count).flat_map(|byte| encode(Tag::OctetString, &[byte])).collect::<Vec<_>>();
    let nested = |depth| (0..depth).fold(Vec::new(), |inner, _| encode(Tag::Sequence, &inner));

    // A set may have 32 members. The nesting limit lies between the two depths.
    assert_eq!(connect_with_edited_store(alias, &values(32)), Ok(()));
    assert_fails(connect_with_edited_store(alias, &values(33)), "damaged or truncated");
    assert_eq!(connect_with_edited_store(alias, &nested(20)), Ok(()));
    assert_fails(connect_with_edited_store(alias, &nested(40)), "damaged or truncated");
}

#[test]
fn a_huge_length_field_at_any_offset_allocates_little() {
    // A DER length of 240 MiB.
    const HUGE_LENGTH: [u8; 5] = [0x84, 0x0F, 0, 0, 0];
    for name in [STORE_WITHOUT_MAC, "openssl-plain.p12", "keytool.jks"] {
        let whole = read_fixture(name);
        for at in 0..whole.len() - HUGE_LENGTH.len() {
            let mut edited = whole.clone();
            edited[at..][..HUGE_LENGTH.len()].copy_from_slice(&HUGE_LENGTH);
            let options = trusting_fixture_root().identity_store(KeyStore::bytes(edited).password(PASSWORD));

            let built = measure(|| drop(options.build()));

            assert!(built.bytes_max < 1 << 20, "{name}: {} bytes allocated with the edit at {at}", built.bytes_max);
        }
    }
}
