//! Secrets stay out of the process list, and reach the command of `lock`, `elect` and `watch`.

use super::java_files::run_with_env;
use crate::prelude::*;

#[test]
fn a_command_that_can_run_without_end_refuses_a_secret_in_an_option() {
    let (server, zk) = in_memory();
    for line in ["lock /a -- true", "elect /a -- true", "watch /a", "wait /a", "mirror --follow /a /b", "create -e /a"]
    {
        for (option, variable) in [
            ("--auth digest:app:hunter2", "ZK_AUTH"),
            ("--sasl digest-md5:app:hunter2", "ZK_SASL"),
            ("--tls-key=-----BEGIN-hunter2", "ZK_TLS_KEY"),
            (&format!("--tls-key=MC{}", "hunter2".repeat(10)), "ZK_TLS_KEY"),
        ] {
            for line in [format!("{option} {line}"), line.replacen(' ', &format!(" {option} "), 1)] {
                let outcome = zk.run(&line);

                assert!(!outcome.stderr.contains("hunter2"), "{outcome}");
                outcome.fails(exit::USAGE, &["process list", variable]);
            }
        }
    }
    assert!(server.requests().is_empty());
    if !without_terminal() {
        let outcome = zk.on_terminal("--auth digest:app:hunter2 shell");
        assert!(outcome.code == Some(exit::USAGE) && outcome.stdout_text().contains("ZK_AUTH"), "{outcome}");
    }
}

#[test]
fn an_ephemeral_create_refuses_a_password_in_its_acl() {
    let (server, zk) = in_memory();
    let app = format!("--auth-file {}", temp_file("acl-password", b"digest:app:hunter2"));
    for acl in ["auth:app:hunter2:cdrwa", "world:anyone:r,auth:digest:app:hunter2:cdrwa"] {
        let outcome = zk.run(&format!("{app} create -e /a --acl {acl}"));

        assert!(!outcome.stderr.contains("hunter2"), "{outcome}");
        outcome.fails(exit::USAGE, &["process list", "auth::PERMISSIONS"]);
    }
    assert!(server.requests().is_empty());

    zk.ok(&format!("{app} create /short --acl auth:app:hunter2:cdrwa"));
    let typed = zk.run_with_stdin(&format!("{app} shell"), "create -e /typed --acl auth:app:hunter2:cdrwa");
    assert!(typed.code == Some(0) && typed.stdout_text() == "/typed\n", "{typed}");
    for (index, acl) in ["auth::cdrwa", "auth:app:cdrwa", "auth:digest:app:cdrwa"].into_iter().enumerate() {
        zk.start(&format!("{app} create -e /{index} --acl {acl}")).wait_for_stderr("is there until");
    }
}

#[test]
fn a_variable_a_line_of_the_shell_and_a_short_command_may_have_a_secret() {
    let (_server, zk) = in_memory();
    zk.ok("--auth digest:app:pw create /a --acl auth::cdrwa");

    run_with_env(&zk, "lock /a -- true", &[("ZK_AUTH", "digest:app:pw")]).ok();
    zk.run_with_stdin("shell", "lock --auth digest:app:pw /a -- true").ok();
    zk.run_with_stdin("--auth digest:app:pw shell", "lock /a -- true").ok();
    for line in ["lock --show /a", "wait /a --timeout 30s"] {
        zk.ok(&format!("--auth digest:app:pw {line}"));
    }
}

#[test]
fn zk_in_a_command_uses_the_auth_file_unless_it_has_credentials() {
    let (_server, zk) = in_memory();
    let folder = temp_folder("inherited-auth");
    fs::write(folder.join("auth"), "digest:bob:pw\ndigest:eve:pw").unwrap();
    let users = |script: &str| {
        let outcome = zk.run_in_bash(&format!("cd '{}' && {script}", folder.display()));
        assert_eq!(outcome.code, Some(0), "{outcome}");
        Vec::from_iter(["ann", "bob", "eve"].into_iter().filter(|user| outcome.stdout_text().contains(user)))
    };

    for line in ["lock /a", "elect /b", "watch --initial -n 1 /c", "lock /a -- zk lock /d"] {
        // The path is relative, and the command changes its directory.
        assert_eq!(users(&format!("zk --auth-file auth {line} -- sh -c 'cd / && zk whoami'")), ["bob", "eve"]);
    }
    assert_eq!(users("echo 'lock /a -- zk whoami' | zk --auth-file auth shell"), ["bob", "eve"]);
    assert_eq!(users("zk --auth-file auth lock /a -- zk --auth digest:ann:pw whoami"), ["ann"]);
    assert_eq!(users("ZK_AUTH=digest:ann:pw zk --auth-file auth lock /a -- zk whoami"), ["ann"]);
    // The password goes to no other servers than those that it was given for.
    let (_other_server, other) = in_memory();
    let [own, other] = [zk.servers(), other.servers()];
    assert_eq!(
        users(&format!("zk --auth-file auth -s {own},{other} lock /a -- zk -s {own}/app whoami")),
        ["bob", "eve"]
    );
    for command in [format!("zk -s {other}"), format!("env ZK_SERVERS={other} zk"), format!("zk -s {own},{other}")] {
        assert_eq!(users(&format!("zk --auth-file auth lock /a -- {command} whoami")), [""; 0]);
    }
    for pipe in ["<(cat auth)", "/dev/stdin <auth"] {
        assert_eq!(users(&format!("zk --auth-file {pipe} lock /a -- zk whoami")), [""; 0]);
    }
}
