//! Files of keys, certificates and passwords: those that change while the program runs, those that
//! are too large, and pipes.
//!
//! `Tls` checks its files for changes at each connection. `read`, `path` and `store` give access to
//! fixtures made with `keytool` and `openssl`.
//!
//! `trusting_root()` returns options that trust the fixtures' root certificate. The field `.0` of a
//! `TempFile` is its path.

use zk_proto::tls::{KeyStore, Tls};
use zk_testing::Authority;

use crate::tls::{pair::*, support::*};

/// Connects to a server that requires a client certificate. Returns whether that succeeds.
fn is_accepted(tls: &Tls) -> bool {
    connect_with("zk1", tls, mutual_tls_server()).is_ok()
}

#[test]
fn a_store_and_its_password_are_read_again() {
    let file = TempFile::new("store", read("generated-ec.p12"));
    let password = TempFile::new("password", PASSWORD);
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
    let key = TempFile::new("renewed-key", read("client.key"));
    let password = TempFile::new("key-password", "old");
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
fn changed_roots_are_read_again_and_incomplete_ones_are_ignored() {
    let [old, new] = ["old", "new"].map(Authority::new);
    let roots = TempFile::new("roots", old.pem());
    let tls = Tls::builder().roots_file(&roots.0).build().unwrap();
    let trusts = |authority: &Authority| connect_with("zk1", &tls, tls_server(&authority.issue(["zk1"]), None)).is_ok();
    assert!(trusts(&old) && !trusts(&new));

    roots.write(&new.pem()[..100]);
    assert!(trusts(&old), "the last good one stays in force");

    roots.write(new.pem());
    assert!(trusts(&new) && !trusts(&old));
}

#[test]
fn a_mismatched_key_is_one_reload_failure_and_the_old_key_stays_in_use() {
    let certificates = TempFile::new("chain", read("client.pem"));
    let key = TempFile::new("key", read("client.key"));
    let tls = trusting_root().identity_files(&certificates.0, &key.0).build().unwrap();

    // Each bad state of the file counts once, although two connections see it.
    key.write(read("server.key"));
    assert!(is_accepted(&tls) && is_accepted(&tls));
    assert_eq!(tls.reload_failures(), 1);

    // This deletes the file.
    drop(key);
    assert!(is_accepted(&tls) && is_accepted(&tls));
    assert_eq!(tls.reload_failures(), 2);
}

#[test]
fn unchanged_files_are_not_decrypted_again_even_if_they_are_unusable() {
    let file = TempFile::new("unchanged", read("keytool-sha512.p12"));
    let tls = trusting_root().identity_store(KeyStore::file(&file.0).password(PASSWORD)).build().unwrap();
    let server = "zk1:2281".parse().unwrap();
    // Decrypting a store allocates, so the allocation count shows whether it was decrypted.
    let allocations = || allocation_counter::measure(|| drop(tls.connection(&server).unwrap())).count_total;

    // The second store is unusable, because no alias chooses between its two keys.
    for name in ["openssl-with-root.p12", "two-keys.p12"] {
        file.write(read(name));
        let changed = allocations();
        let unchanged = allocations();
        assert!(unchanged < changed / 2, "{name}: {unchanged} of {changed} allocations");
    }
}

#[test]
fn a_password_file_is_read_as_editors_save_it() {
    let connect_with_password_file = |contents: &[u8]| {
        let file = TempFile::new("edited", contents);
        let of_store = trusting_root().identity_store(store("keytool.jks").password_file(&file.0));
        let of_key = trusting_root().identity_files(path("client.pem"), path("pkcs8-md5-des.key"));
        [of_store, of_key.key_password_file(&file.0)].map(|options| connect("zk1", options, mutual_tls_server()))
    };
    let utf_16 = |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<_>>();

    for text in [format!("{PASSWORD}\n"), format!("\u{feff}{PASSWORD}\r\n")] {
        for contents in [utf_16(&text, u16::to_le_bytes), utf_16(&text, u16::to_be_bytes), text.into()] {
            assert_eq!(connect_with_password_file(&contents), [Ok(()), Ok(())], "{contents:?}");
        }
    }
    // "größe" in Latin-1.
    for outcome in connect_with_password_file(b"gr\xf6\xdfe") {
        assert_fails(outcome, "its password file is neither UTF-8 nor UTF-16");
    }
}

#[cfg(unix)]
mod limits {
    use std::{fs, path::Path, process::Command, thread, time::Duration};

    use zk_proto::tls::{KeyStore, TlsBuilder};

    use crate::tls::support::{
        PASSWORD, TempFile, assert_fails, connect_with, mutual_tls_server, path, read, store, trusting_root,
    };

    /// A builder option that names a file, with valid contents and the size limit in bytes.
    struct FileOption {
        configure: fn(&Path) -> TlsBuilder,
        contents: Vec<u8>,
        limit: u64,
    }

    /// Returns the options whose `contents` let the client connect to `mutual_tls_server`.
    fn connectable_options() -> [FileOption; 7] {
        fn complete() -> TlsBuilder {
            trusting_root().identity_files(path("client.pem"), path("pkcs8-md5-des.key")).key_password(PASSWORD)
        }
        [
            FileOption { configure: |file| complete().roots_file(file), contents: read("root.pem"), limit: 4 << 20 },
            FileOption {
                configure: |file| complete().roots_store(KeyStore::file(file)),
                contents: read("trust.jks"),
                limit: 4 << 20,
            },
            FileOption {
                configure: |file| complete().identity_files(file, path("client.key")),
                contents: read("client.pem"),
                limit: 4 << 20,
            },
            FileOption {
                configure: |file| complete().identity_files(file, file),
                contents: [read("client.pem"), read("client.key")].concat(),
                limit: 4 << 20,
            },
            FileOption {
                configure: |file| complete().identity_store(KeyStore::file(file).password(PASSWORD)),
                contents: read("keytool.jks"),
                limit: 4 << 20,
            },
            FileOption {
                configure: |file| complete().identity_store(store("keytool.jks").password_file(file)),
                contents: PASSWORD.into(),
                limit: 4096,
            },
            FileOption { configure: |file| complete().key_password_file(file), contents: PASSWORD.into(), limit: 4096 },
        ]
    }

    /// Returns `connectable_options` and the option for revocation lists.
    fn every_file_option() -> impl Iterator<Item = FileOption> {
        let revocations = FileOption {
            configure: |file| trusting_root().revocations_file(file),
            contents: read("lists.pem"),
            limit: 64 << 20,
        };
        connectable_options().into_iter().chain([revocations])
    }

    fn replace_by_pipe(file: &TempFile) {
        fs::remove_file(&file.0).unwrap();
        assert!(Command::new("mkfifo").arg(&file.0).status().unwrap().success());
    }

    fn build(options: TlsBuilder) -> Result<(), String> {
        options.build().map(drop).map_err(|error| error.to_string())
    }

    #[test]
    fn every_file_has_a_limit() {
        for FileOption { configure, contents, limit } in every_file_option() {
            let file = TempFile::new("large", contents);
            fs::File::options().write(true).open(&file.0).unwrap().set_len(limit + 1).unwrap();

            assert_fails(build(configure(&file.0)), &format!("larger than the limit of {limit} bytes"));
        }
    }

    #[test]
    fn a_silent_pipe_times_out_and_an_empty_pipe_is_an_error() {
        for (number, FileOption { configure, .. }) in every_file_option().enumerate() {
            let [silent, pipe] = ["silent", "empty"].map(|name| TempFile::new(&format!("{name}-{number}"), ""));
            replace_by_pipe(&silent);
            replace_by_pipe(&pipe);

            assert_fails(build(configure(&silent.0).pipe_timeout(Duration::from_millis(1))), "did not end within 1ms");
            thread::scope(|scope| {
                scope.spawn(|| pipe.write(""));
                assert_fails(build(configure(&pipe.0).pipe_timeout(Duration::from_secs(600))), "the pipe is empty");
            });
        }
    }

    #[test]
    fn a_pipe_is_read_once_and_no_connection_waits_for_one() {
        for FileOption { configure, contents, .. } in connectable_options() {
            let file = TempFile::new("pipe", &contents);
            let from_file = configure(&file.0).build().unwrap();
            replace_by_pipe(&file);
            let from_pipe = thread::scope(|scope| {
                scope.spawn(|| file.write(&contents));
                configure(&file.0).pipe_timeout(Duration::from_secs(600)).build().unwrap()
            });

            // `from_pipe` never reads the path again. `from_file` finds a pipe in place of its
            // file, and counts a reload failure instead of blocking.
            for (tls, failures) in [(from_pipe, 0), (from_file, 1)] {
                assert_eq!(connect_with("zk1", &tls, mutual_tls_server()), Ok(()));
                assert_eq!(tls.reload_failures(), failures);
            }
        }
    }
}
