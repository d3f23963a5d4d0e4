//! How `zk` reads settings and secrets from oversized files and from pipes.

use super::java_files::run_with_env;
use crate::{commands::foreign_exports::gzip, prelude::*};

/// Creates a named pipe, and returns its path.
fn pipe(name: &str) -> String {
    let path = temp_file(name, b"");
    fs::remove_file(&path).unwrap();
    assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
    path
}

#[test]
fn every_file_has_a_size_limit_and_a_timeout() {
    struct Case<'a> {
        path: &'a str,
        timeout: &'a str,
        message: &'a str,
    }
    let zk = Zk::without_server();
    // No process writes to this pipe, so reading it blocks forever.
    let silent = pipe("silent-pipe");
    let other_file = temp_file("some-file", b"");

    // `TESTED` is replaced by the file under test, and `OTHER` by an empty file. If a row has a
    // variable, that variable is set to the file under test.
    for (options, variable) in [
        ("--auth-file TESTED", None),
        ("--jaas TESTED", None),
        ("--client-config TESTED", None),
        ("--tls-ca TESTED", None),
        ("--tls-trust-store TESTED", None),
        ("--tls-cert TESTED --tls-key OTHER", None),
        ("--tls-cert OTHER --tls-key TESTED", None),
        ("--tls-key-store TESTED", None),
        ("--tls-crl TESTED", None),
        ("--tls-cert OTHER --tls-key OTHER", Some("ZK_TLS_KEY_PASSWORD_FILE")),
        ("--tls-key-store OTHER", Some("ZK_TLS_KEY_STORE_PASSWORD_FILE")),
        ("--tls-trust-store OTHER", Some("ZK_TLS_TRUST_STORE_PASSWORD_FILE")),
    ] {
        for Case { path, timeout, message } in [
            Case { path: &silent, timeout: "50ms", message: "did not end within 50ms" },
            // This file is endless. The long timeout lets it reach the size limit first.
            Case { path: "/dev/zero", timeout: "60s", message: "the limit of" },
        ] {
            let line =
                format!("--timeout {timeout} {} ls", options.replace("TESTED", path).replace("OTHER", &other_file));
            let variables = Vec::from_iter(variable.map(|name| (name, path)));
            run_with_env(&zk, &line, &variables).fails(exit::USAGE, &[message]);
        }
    }
}

#[test]
fn the_size_limit_of_an_auth_file_applies_after_decompression() {
    // Tiny when compressed, but one byte over the limit of 1 MiB when unpacked.
    let path = temp_file("packed-auth", &gzip(&vec![b'#'; (1 << 20) + 1]));

    Zk::without_server().run(&format!("--auth-file {path} ls")).fails(exit::USAGE, &["limit of 1048576 bytes"]);
}

#[test]
fn credentials_from_a_pipe_serve_every_session_of_a_command() {
    let (_server, zk) = in_memory();
    let path = pipe("auth-pipe");
    let writer = path.clone();
    thread::spawn(move || fs::write(writer, "digest:bob:hunter2\n"));

    // `-s` makes `whoami` open a second session. The pipe can be read only once, so `zk` must reuse
    // the credentials that it read for the first.
    let ids = zk.run_with_stdin(&format!("--auth-file {path} shell"), format!("whoami -s {}\n", zk.servers()));

    assert!(ids.ok().contains("digest: bob\n"));
}
