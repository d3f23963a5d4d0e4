//! Files that are too large, and pipes.
#![cfg(unix)]

use std::{fs, path::Path, process::Command, thread, time::Duration};

use zk_proto::tls::{KeyStore, TlsBuilder};

use crate::tls::data::{
    PASSWORD, TempFile, assert_fails, connect_with, demanding_server, path, read, store, trusting_root,
};

/// An option that names a file, with valid contents and its limit.
type FileOption = (fn(&Path) -> TlsBuilder, Vec<u8>, u64);

fn file_options() -> [FileOption; 7] {
    fn complete() -> TlsBuilder {
        trusting_root().identity_files(path("client.pem"), path("pkcs8-md5-des.key")).key_password(PASSWORD)
    }
    [
        (|file| complete().roots_file(file), read("root.pem"), 4 << 20),
        (|file| complete().roots_store(KeyStore::file(file)), read("trust.jks"), 4 << 20),
        (|file| complete().identity_files(file, path("client.key")), read("client.pem"), 4 << 20),
        (|file| complete().identity_files(file, file), [read("client.pem"), read("client.key")].concat(), 4 << 20),
        (|file| complete().identity_store(KeyStore::file(file).password(PASSWORD)), read("keytool.jks"), 4 << 20),
        (|file| complete().identity_store(store("keytool.jks").password_file(file)), PASSWORD.into(), 4096),
        (|file| complete().key_password_file(file), PASSWORD.into(), 4096),
    ]
}

fn every_file_option() -> impl Iterator<Item = FileOption> {
    let lists: FileOption = (|file| trusting_root().revocations_file(file), read("lists.pem"), 64 << 20);
    file_options().into_iter().chain([lists])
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
    for (option, contents, limit) in every_file_option() {
        let file = TempFile::new("large", contents);
        fs::File::options().write(true).open(&file.0).unwrap().set_len(limit + 1).unwrap();

        assert_fails(build(option(&file.0)), &format!("larger than the limit of {limit} bytes"));
    }
}

#[test]
fn a_pipe_without_a_writer_times_out() {
    for (number, (option, ..)) in every_file_option().enumerate() {
        let pipe = TempFile::new(&format!("silent-{number}"), "");
        replace_by_pipe(&pipe);

        assert_fails(build(option(&pipe.0).pipe_timeout(Duration::from_millis(1))), "did not end within 1ms");
    }
}

#[test]
fn an_empty_pipe_is_no_empty_password_or_file() {
    for (number, (option, ..)) in every_file_option().enumerate() {
        let pipe = TempFile::new(&format!("empty-{number}"), "");
        replace_by_pipe(&pipe);

        thread::scope(|scope| {
            scope.spawn(|| pipe.write(""));
            assert_fails(build(option(&pipe.0).pipe_timeout(Duration::from_secs(600))), "the pipe is empty");
        });
    }
}

#[test]
fn a_pipe_is_read_once_and_no_connection_waits_for_one() {
    for (option, contents, _) in file_options() {
        let file = TempFile::new("pipe", &contents);
        let from_file = option(&file.0).build().unwrap();
        replace_by_pipe(&file);
        let from_pipe = thread::scope(|scope| {
            scope.spawn(|| file.write(&contents));
            option(&file.0).pipe_timeout(Duration::from_secs(600)).build().unwrap()
        });

        for (tls, failures) in [(from_pipe, 0), (from_file, 1)] {
            assert_eq!(connect_with("zk1", &tls, demanding_server()), Ok(()));
            assert_eq!(tls.reload_failures(), failures);
        }
    }
}
