//! Key stores, keys and passwords that change while the program runs.

use zk_proto::tls::{KeyStore, Tls};

use crate::tls::data::{
    PASSWORD, TempFile, assert_fails, connect, connect_with, demanding_server, path, read, store, trusting_root,
};

fn is_accepted(tls: &Tls) -> bool {
    connect_with("zk1", tls, demanding_server()).is_ok()
}

#[test]
fn a_store_and_its_password_are_read_again() {
    let (file, password) = (TempFile::new("store", read("generated-ec.p12")), TempFile::new("password", PASSWORD));
    let tls = trusting_root().identity_store(KeyStore::file(&file.0).password_file(&password.0)).build().unwrap();
    assert!(!is_accepted(&tls), "the first certificate is self-signed");

    file.write(read("openssl-unicode-password.p12"));
    assert!(!is_accepted(&tls), "the password is still the old one");
    password.write("Größe 🔑");

    assert!(is_accepted(&tls));
    assert_eq!(tls.reload_failures(), 1);
}

#[test]
fn a_key_and_its_password_are_read_again() {
    let chain = TempFile::new("renewed-chain", read("client.pem"));
    let (key, password) = (TempFile::new("renewed-key", read("client.key")), TempFile::new("key-password", "old"));
    let tls = trusting_root().identity_files(&chain.0, &key.0).key_password_file(&password.0).build().unwrap();

    chain.write(read("client-rsa.pem"));
    key.write(read("traditional-rsa-des3.key"));
    password.write(PASSWORD);

    assert!(is_accepted(&tls));
    assert_eq!(tls.reload_failures(), 0);
}

#[test]
fn a_trust_store_is_read_again() {
    let file = TempFile::new("trust", read("trust-generated.jks"));
    let options = Tls::builder().roots_store(KeyStore::file(&file.0).password(PASSWORD));
    let tls = options.identity_store(store("keytool.jks")).build().unwrap();
    assert!(!is_accepted(&tls));

    file.write(read("trust.jks"));

    assert!(is_accepted(&tls));
}

#[test]
fn a_key_that_does_not_fit_counts_once_and_the_old_one_stays_in_use() {
    let (certificates, key) = (TempFile::new("chain", read("client.pem")), TempFile::new("key", read("client.key")));
    let tls = trusting_root().identity_files(&certificates.0, &key.0).build().unwrap();

    key.write(read("server.key"));
    assert!(is_accepted(&tls) && is_accepted(&tls));
    assert_eq!(tls.reload_failures(), 1);

    drop(key);
    assert!(is_accepted(&tls) && is_accepted(&tls));
    assert_eq!(tls.reload_failures(), 2);
}

#[test]
fn unchanged_files_are_not_decrypted_again_even_if_they_are_unusable() {
    let file = TempFile::new("unchanged", read("keytool-sha512.p12"));
    let tls = trusting_root().identity_store(KeyStore::file(&file.0).password(PASSWORD)).build().unwrap();
    let server = "zk1:2281".parse().unwrap();
    let allocations = || allocation_counter::measure(|| drop(tls.connection(&server).unwrap())).count_total;

    for name in ["openssl-with-root.p12", "two-keys.p12"] {
        file.write(read(name));
        let (changed, unchanged) = (allocations(), allocations());
        assert!(unchanged < changed / 2, "{name}: {unchanged} of {changed} allocations");
    }
}

#[test]
fn a_password_file_is_read_as_editors_save_it() {
    let present = |contents: &[u8]| {
        let file = TempFile::new("edited", contents);
        let of_store = trusting_root().identity_store(store("keytool.jks").password_file(&file.0));
        let of_key = trusting_root().identity_files(path("client.pem"), path("pkcs8-md5-des.key"));
        [of_store, of_key.key_password_file(&file.0)].map(|options| connect("zk1", options, demanding_server()))
    };
    let utf_16 = |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<_>>();

    for text in [format!("{PASSWORD}\n"), format!("\u{feff}{PASSWORD}\r\n")] {
        for contents in [utf_16(&text, u16::to_le_bytes), utf_16(&text, u16::to_be_bytes), text.into()] {
            assert_eq!(present(&contents), [Ok(()), Ok(())], "{contents:?}");
        }
    }
    for outcome in present(b"gr\xf6\xdfe") {
        assert_fails(outcome, "its password file is neither UTF-8 nor UTF-16");
    }
}
