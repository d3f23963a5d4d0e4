//! Key, certificate and password files that change while the program runs.
//!
//! `Tls` checks its files for changes at each connection. If it cannot use the changed files, it
//! keeps what it loaded before, and counts a *reload failure*.

use zk_proto::tls::{KeyStore, Tls};
use zk_testing::Authority;

use crate::tls::{pair::*, support::*};

/// Connects to a server that requires a client certificate. Returns whether that succeeds.
fn is_accepted(tls: &Tls) -> bool {
    connect_with("zk1", tls, mutual_tls_server()).is_ok()
}

#[test]
fn a_store_and_its_password_are_read_again() {
    let file = TempFile::new("store", read_fixture("generated-ec.p12"));
    let password = TempFile::new("password", PASSWORD);
    let tls = trusting_fixture_root()
        .identity_store(KeyStore::file(&file.path).password_file(&password.path))
        .build()
        .unwrap();
    assert!(!is_accepted(&tls), "the first certificate is self-signed");

    file.write(read_fixture("openssl-unicode-password.p12"));
    assert!(!is_accepted(&tls), "the password is still the old one");
    password.write("Größe 🔑");

    assert!(is_accepted(&tls));
    // The one failure was the attempt to open the new store with the old password.
    assert_eq!(tls.reload_failures(), 1);
}

#[test]
fn a_key_and_its_password_are_read_again() {
    let chain = TempFile::new("renewed-chain", read_fixture("client.pem"));
    let key = TempFile::new("renewed-key", read_fixture("client.key"));
    // `client.key` is not encrypted, so any password will do. The key that replaces it below is
    // encrypted with `PASSWORD`.
    let password = TempFile::new("key-password", "old");
    let tls = trusting_fixture_root()
        .identity_files(&chain.path, &key.path)
        .key_password_file(&password.path)
        .build()
        .unwrap();

    chain.write(read_fixture("client-rsa.pem"));
    key.write(read_fixture("traditional-rsa-des3.key"));
    password.write(PASSWORD);

    assert!(is_accepted(&tls));
    // Decrypting the new key with the old password would have counted as a failure.
    assert_eq!(tls.reload_failures(), 0);
}

#[test]
fn a_trust_store_is_read_again() {
    let file = TempFile::new("trust", read_fixture("trust-generated.jks"));
    let options = Tls::builder().roots_store(KeyStore::file(&file.path).password(PASSWORD));
    let tls = options.identity_store(fixture_store("keytool.jks")).build().unwrap();
    // The first store lacks the root of the server's certificate, so the client refuses the server.
    assert!(!is_accepted(&tls));

    file.write(read_fixture("trust.jks"));

    assert!(is_accepted(&tls));
}

#[test]
fn changed_roots_are_read_again_and_incomplete_ones_are_ignored() {
    let [old, new] = ["old", "new"].map(Authority::new);
    let roots = TempFile::new("roots", old.pem());
    let tls = Tls::builder().roots_file(&roots.path).build().unwrap();
    let trusts = |authority: &Authority| connect_with("zk1", &tls, tls_server(&authority.issue(["zk1"]), None)).is_ok();
    assert!(trusts(&old) && !trusts(&new));

    roots.write(&new.pem()[..100]);
    assert!(trusts(&old), "a truncated file must leave the old root in use");

    roots.write(new.pem());
    assert!(trusts(&new) && !trusts(&old));
}

#[test]
fn a_mismatched_key_is_one_reload_failure_and_the_old_key_stays_in_use() {
    let certificates = TempFile::new("chain", read_fixture("client.pem"));
    let key = TempFile::new("key", read_fixture("client.key"));
    let tls = trusting_fixture_root().identity_files(&certificates.path, &key.path).build().unwrap();

    // Each bad state of the file counts once, although two connections see it.
    key.write(read_fixture("server.key"));
    assert!(is_accepted(&tls) && is_accepted(&tls));
    assert_eq!(tls.reload_failures(), 1);

    // This deletes the file.
    drop(key);
    assert!(is_accepted(&tls) && is_accepted(&tls));
    assert_eq!(tls.reload_failures(), 2);
}

#[test]
fn unchanged_files_are_not_decrypted_again_even_if_they_are_unusable() {
    let file = TempFile::new("unchanged", read_fixture("keytool-sha512.p12"));
    let tls = trusting_fixture_root().identity_store(KeyStore::file(&file.path).password(PASSWORD)).build().unwrap();
    let server = "zk1:2281".parse().unwrap();
    // Decrypting a store allocates, so the allocation count shows whether it was decrypted.
    let allocations = || allocation_counter::measure(|| drop(tls.connection(&server).unwrap())).count_total;

    // The second store is unusable, because no alias chooses between its two keys.
    for name in ["openssl-with-root.p12", "two-keys.p12"] {
        file.write(read_fixture(name));
        let changed = allocations();
        let unchanged = allocations();
        assert!(unchanged < changed / 2, "{name}: {unchanged} of {changed} allocations");
    }
}

#[test]
fn a_password_file_may_be_utf_16_and_have_a_byte_order_mark_or_final_newline() {
    let connect_with_password_file = |contents: &[u8]| {
        let file = TempFile::new("edited", contents);
        let of_store = trusting_fixture_root().identity_store(fixture_store("keytool.jks").password_file(&file.path));
        let of_key =
            trusting_fixture_root().identity_files(fixture_path("client.pem"), fixture_path("pkcs8-md5-des.key"));
        [of_store, of_key.key_password_file(&file.path)].map(|options| connect("zk1", options, mutual_tls_server()))
    };
    let utf_16 = |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<_>>();

    let (text, marked) = (format!("{PASSWORD}\n"), format!("\u{feff}{PASSWORD}\r\n"));

    for contents in [text.into(), utf_16(&marked, u16::to_le_bytes), utf_16(&marked, u16::to_be_bytes), marked.into()] {
        assert_eq!(connect_with_password_file(&contents), [Ok(()), Ok(())], "{contents:?}");
    }
    // "größe" in Latin-1, and UTF-16 without a mark.
    for contents in [&b"gr\xf6\xdfe"[..], &utf_16(PASSWORD, u16::to_le_bytes)] {
        for outcome in connect_with_password_file(contents) {
            assert_fails(outcome, "its password file is neither UTF-8 nor UTF-16 with a byte-order mark");
        }
    }
}
