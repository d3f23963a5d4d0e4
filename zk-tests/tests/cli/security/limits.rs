//! Files of settings and secrets that are too large, or pipes.

use super::java_files::run;
use crate::{commands::foreign_exports::gzip, prelude::*};

fn pipe(name: &str) -> String {
    let path = file(name, b"");
    fs::remove_file(&path).unwrap();
    assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
    path
}

#[test]
fn no_file_is_endless_or_outlasts_the_timeout() {
    let zk = Zk::without_server();
    let silent = pipe("silent-pipe");
    let some = file("some-file", b"");

    for (options, variable) in [
        ("--auth-file @", ""),
        ("--jaas @", ""),
        ("--client-config @", ""),
        ("--tls-ca @", ""),
        ("--tls-trust-store @", ""),
        ("--tls-cert @ --tls-key &", ""),
        ("--tls-cert & --tls-key @", ""),
        ("--tls-key-store @", ""),
        ("--tls-crl @", ""),
        ("--tls-cert & --tls-key &", "ZK_TLS_KEY_PASSWORD_FILE"),
        ("--tls-key-store &", "ZK_TLS_KEY_STORE_PASSWORD_FILE"),
        ("--tls-trust-store &", "ZK_TLS_TRUST_STORE_PASSWORD_FILE"),
    ] {
        for (path, timeout, said) in
            [(&*silent, "50ms", "did not end within 50ms"), ("/dev/zero", "60s", "the limit of")]
        {
            let line = format!("--timeout {timeout} {} ls", options.replace('@', path).replace('&', &some));
            run(&zk, &line, &[(variable, path)][..usize::from(!variable.is_empty())]).fails(2, &[said]);
        }
    }
}

#[test]
fn the_limit_of_credentials_applies_after_unpacking() {
    let path = file("packed-auth", &gzip(&vec![b'#'; (1 << 20) + 1]));

    Zk::without_server().run(&format!("--auth-file {path} ls")).fails(2, &["limit of 1048576 bytes"]);
}

#[test]
fn credentials_from_a_pipe_serve_every_session_of_a_command() {
    let (_server, zk) = in_memory();
    let path = pipe("auth-pipe");
    let writer = path.clone();
    thread::spawn(move || fs::write(writer, "digest:bob:hunter2\n"));

    let ids = zk.run_with(&format!("--auth-file {path} shell"), format!("whoami -s {}\n", zk.servers()));

    assert!(ids.ok().contains("digest: bob\n"));
}
