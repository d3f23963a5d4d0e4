//! Key, certificate and password files that are too large, or that are pipes.

#![cfg(unix)]

use std::{fs, path::Path, process::Command, thread, time::Duration};

use zk_proto::tls::{KeyStore, TlsBuilder};

use crate::tls::support::{
    PASSWORD, TempFile, assert_fails, connect_with, fixture_path, fixture_store, mutual_tls_server, read_fixture,
    trusting_fixture_root,
};

/// A builder option that names a file, with valid contents and the size limit in bytes.
struct FileOption {
    configure: fn(&Path) -> TlsBuilder,
    contents: Vec<u8>,
    limit: u64,
}

/// Returns the options whose `contents` let the client connect to `mutual_tls_server`.
fn connectable_options() -> [FileOption; 7] {
    /// Returns options that can connect as they are. Each case sets one file on top of them.
    fn valid_options() -> TlsBuilder {
        trusting_fixture_root()
            .identity_files(fixture_path("client.pem"), fixture_path("pkcs8-md5-des.key"))
            .key_password(PASSWORD)
    }
    [
        FileOption {
            configure: |file| valid_options().roots_file(file),
            contents: read_fixture("root.pem"),
            limit: 4 << 20,
        },
        FileOption {
            configure: |file| valid_options().roots_store(KeyStore::file(file)),
            contents: read_fixture("trust.jks"),
            limit: 4 << 20,
        },
        FileOption {
            configure: |file| valid_options().identity_files(file, fixture_path("client.key")),
            contents: read_fixture("client.pem"),
            limit: 4 << 20,
        },
        FileOption {
            configure: |file| valid_options().identity_files(file, file),
            contents: [read_fixture("client.pem"), read_fixture("client.key")].concat(),
            limit: 4 << 20,
        },
        FileOption {
            configure: |file| valid_options().identity_store(KeyStore::file(file).password(PASSWORD)),
            contents: read_fixture("keytool.jks"),
            limit: 4 << 20,
        },
        FileOption {
            configure: |file| valid_options().identity_store(fixture_store("keytool.jks").password_file(file)),
            contents: PASSWORD.into(),
            limit: 4096,
        },
        FileOption {
            configure: |file| valid_options().key_password_file(file),
            contents: PASSWORD.into(),
            limit: 4096,
        },
    ]
}

/// Returns `connectable_options` and the option for revocation lists.
fn every_file_option() -> impl Iterator<Item = FileOption> {
    let revocations = FileOption {
        configure: |file| trusting_fixture_root().revocations_file(file),
        contents: read_fixture("lists.pem"),
        limit: 64 << 20,
    };
    connectable_options().into_iter().chain([revocations])
}

fn replace_by_pipe(file: &TempFile) {
    fs::remove_file(&file.path).unwrap();
    assert!(Command::new("mkfifo").arg(&file.path).status().unwrap().success());
}

fn build(options: TlsBuilder) -> Result<(), String> {
    options.build().map(drop).map_err(|error| error.to_string())
}

#[test]
fn every_file_has_a_limit() {
    for FileOption { configure, contents, limit } in every_file_option() {
        let file = TempFile::new("large", contents);
        fs::File::options().write(true).open(&file.path).unwrap().set_len(limit + 1).unwrap();

        assert_fails(build(configure(&file.path)), &format!("larger than the limit of {limit} bytes"));
    }
}

#[test]
fn a_silent_pipe_times_out_and_an_empty_pipe_is_an_error() {
    for (number, FileOption { configure, .. }) in every_file_option().enumerate() {
        // No writer ever opens `silent`. A writer opens `empty`, and closes it without any data.
        let [silent, empty] = ["silent", "empty"].map(|name| TempFile::new(&format!("{name}-{number}"), ""));
        replace_by_pipe(&silent);
        replace_by_pipe(&empty);

        assert_fails(build(configure(&silent.path).pipe_timeout(Duration::from_millis(1))), "did not end within 1ms");
        thread::scope(|scope| {
            scope.spawn(|| empty.write(""));
            assert_fails(build(configure(&empty.path).pipe_timeout(Duration::from_mins(10))), "the pipe is empty");
        });
    }
}

#[test]
fn a_pipe_is_read_once_by_build_and_never_blocks_a_connection() {
    for FileOption { configure, contents, .. } in connectable_options() {
        let file = TempFile::new("pipe", &contents);
        let from_file = configure(&file.path).build().unwrap();
        replace_by_pipe(&file);
        let from_pipe = thread::scope(|scope| {
            scope.spawn(|| file.write(&contents));
            configure(&file.path).pipe_timeout(Duration::from_mins(10)).build().unwrap()
        });

        // Each connection reloads changed files. `from_pipe` never reads the path again.
        // `from_file` finds a pipe in place of its file, and counts a reload failure instead of
        // blocking.
        for (tls, failures) in [(from_pipe, 0), (from_file, 1)] {
            assert_eq!(connect_with("zk1", &tls, mutual_tls_server()), Ok(()));
            assert_eq!(tls.reload_failures(), failures);
        }
    }
}
