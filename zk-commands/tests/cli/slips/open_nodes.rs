//! Nodes do not inherit ACLs, so a new node without one would be open.

use crate::prelude::*;

const OPS: &str = "--auth digest:ops:secret";
const REFUSAL: &str = "would be open to all clients, although /private is protected";

fn run_with_default_acl(zk: &Zk, acl: &str, line: &str) -> Outcome {
    let mut command = zk.command(&line.split(' ').collect::<Vec<_>>());
    Outcome::of(command.env("ZK_DEFAULT_ACL", acl).output().unwrap())
}

#[test]
fn a_new_node_below_a_private_one_needs_an_acl() {
    assert_new_nodes_need_an_acl("open-child", "auth::cdrwa");
}

#[test]
fn a_new_node_below_a_read_only_one_needs_an_acl() {
    assert_new_nodes_need_an_acl("read-only-parent", "auth::cdrwa,world:anyone:r");
}

fn assert_new_nodes_need_an_acl(name: &str, parent_acl: &str) {
    let folder = temp_folder("open-upload");
    let export = temp_file(&format!("{name}-export"), br#"[{"path":"/","data":"x"}]"#);
    let operations = temp_file(&format!("{name}-operations"), b"create /private/multi x");
    on_each_server(name, |zk| {
        zk.ok(&format!("{OPS} create /private --acl {parent_acl}"));
        zk.ok("create /source x");
        let children = || zk.ok(&format!("{OPS} ls /private"));

        for (line, new_node) in [
            ("create --sequential /private/ x", "/private/0000000000"),
            ("create /private/a x", "/private/a"),
            ("create -p /private/b/c x", "/private/b/c"),
            ("set --create /private/d x", "/private/d"),
            ("set --create -p /private/e/f x", "/private/e/f"),
            (&format!("multi {operations}"), "/private/multi"),
            (&format!("upload {} /private/upload", folder.display()), "/private/upload"),
            (&format!("import /private/import {export}"), "/private/import"),
            ("cp --no-acl /source /private/cp", "/private/cp"),
            ("mirror --no-acl /source /private/mirror", "/private/mirror"),
        ] {
            let before = children();
            zk.run(&format!("{OPS} {line}")).fails(exit::USAGE, &[REFUSAL, "ZK_DEFAULT_ACL"]);
            assert_eq!(children(), before);

            let outcome = run_with_default_acl(zk, "auth::cdrwa", &format!("{OPS} {line}"));
            assert_eq!(outcome.code, Some(0), "{outcome}");
            zk.run(&format!("get {new_node}")).fails(exit::NO_AUTH, &[]);
        }
    });
}

#[test]
fn a_named_acl_or_an_open_parent_lets_a_create_through() {
    let (_server, zk) = in_memory();
    zk.ok(&format!("{OPS} create /private --acl auth::cdrwa"));
    zk.ok(&format!("{OPS} create /public --acl auth::cdrwa,world:anyone:cdr"));

    for line in [
        "create /public/a x",
        "create /private/open x --acl world:anyone:cdrwa",
        "create /private/open/below",
        "set --create /private/open y",
        "set --create /private/set x --acl auth::cdrwa",
    ] {
        zk.ok(&format!("{OPS} {line}"));
    }
    run_with_default_acl(&zk, "world:anyone:cdrwa", &format!("{OPS} create /private/configured x")).ok();
    zk.run_with_stdin(&format!("{OPS} multi --acl auth::cdrwa"), "create /private/multi x").ok();

    assert_eq!(zk.ok("get /private/configured"), "x");
    zk.run("get /private/multi").fails(exit::NO_AUTH, &[]);
}

#[test]
fn a_create_that_the_server_would_refuse_keeps_its_exit_code() {
    let (_server, zk) = in_memory();
    zk.ok(&format!("{OPS} create -p /private/a --acl auth::cdrwa"));

    zk.run(&format!("{OPS} create /private/a")).fails(exit::CONFLICT, &[]);
    zk.run(&format!("{OPS} create /private/missing/b")).fails(exit::NO_NODE, &[]);
    zk.run("create /private/b").fails(exit::NO_AUTH, &[]);
    zk.run_with_stdin("multi", "create /private/b").fails(exit::NO_AUTH, &[]);
}

#[test]
#[cfg(unix)]
fn a_new_lock_below_a_protected_node_needs_a_default_acl() {
    for public in ["", ",world:anyone:r", ",world:anyone:cr", ",world:anyone:dr"] {
        let (_server, zk) = in_memory();
        zk.ok(&format!("{OPS} create /private --acl auth::cdrwa{public}"));

        let ops = format!("--auth-file {}", temp_file("ops-auth", b"digest:ops:secret"));
        for command in ["lock", "elect"] {
            let line = format!("{ops} {command} /private/{command} -- echo ran");
            zk.run(&line).fails(exit::USAGE, &[REFUSAL]);
            assert_eq!(run_with_default_acl(&zk, "auth::cdrwa", &line).stdout_text(), "ran\n");
        }
        // This lock creates no open parent for its contenders.
        zk.ok(&format!("{ops} lock /private -- true"));
    }
}

#[test]
fn new_parents_are_as_protected_as_their_node() {
    let folder = temp_folder("parents-upload");
    on_each_server("protected-parents", |zk| {
        for (top, line) in [
            ("/a", "create -p /a/db/key x"),
            ("/b", "set --create -p /b/db/key x"),
            ("/c", &format!("upload -p {} /c/db/key", folder.display())),
        ] {
            zk.ok(&format!("{OPS} {line} --acl auth::cdrwa"));

            zk.run(&format!("rm {top}/db/key")).fails(exit::NO_AUTH, &[]);
            zk.run(&format!("create {top}/other")).fails(exit::NO_AUTH, &[]);
        }

        // Under this ACL, the command could not create the node.
        let read_only = "create -p /d/key --acl world:anyone:r";
        zk.run(read_only).fails(exit::NO_AUTH, &["ZK_DEFAULT_ACL"]);
        run_with_default_acl(zk, "world:anyone:cdrwa", read_only).ok();
        assert_eq!(zk.ok("acl get -R /d"), "/d world:anyone:cdrwa\n/d/key world:anyone:r\n");
    });
}

#[test]
fn a_new_quota_below_a_protected_root_needs_a_default_acl() {
    let (server, zk) = in_memory();
    zk.ok("create /a");
    zk.ok(&format!("{OPS} acl set /zookeeper/quota auth::cdrwa,world:anyone:r"));
    let line = format!("{OPS} quota /a --nodes 5");

    zk.run("quota /a --nodes 5").fails(exit::NO_AUTH, &[]);
    zk.run(&line).fails(exit::USAGE, &["all clients could change the new limits", "ZK_DEFAULT_ACL"]);
    assert!(server.get("/zookeeper/quota/a").is_none());

    run_with_default_acl(&zk, "auth::cdrwa,world:anyone:r", &line).ok();
    zk.run("quota /a --nodes 8").fails(exit::NO_AUTH, &[]);
}

#[test]
#[cfg(unix)]
fn the_command_of_a_lock_gets_the_default_acl_of_the_properties_file() {
    let (server, zk) = in_memory();
    let folder = temp_folder("child-properties");
    fs::write(folder.join("kafka.properties"), "zookeeper.set.acl=true").unwrap();
    // The path is relative, and the command changes its directory. It cannot inherit a pipe.
    let locked = |line| {
        let lock = "lock --auth-file <(echo digest:ops:secret) --client-config kafka.properties /lock";
        zk.run_in_bash(&format!("cd '{}' && zk {lock} -- sh -c 'cd / && zk {line}'", folder.display()))
    };

    let without_credentials = locked("create /a".into());
    locked(format!("{OPS} create /b")).ok();

    assert!(without_credentials.code != Some(0) && server.get("/a").is_none(), "{without_credentials}");
    zk.run("set /b x").fails(exit::NO_AUTH, &[]);
}

#[test]
#[cfg(unix)]
fn a_download_hides_the_old_file_of_a_node_that_has_become_private() {
    use std::os::unix::fs::PermissionsExt;
    let (_server, zk) = in_memory();
    zk.run_with_stdin("multi", "create /conf\ncreate /conf/open\ncreate /conf/key").ok();
    let folder = crate::server_files::empty_folder("now-private");
    let download = format!("umask 022; zk {OPS} download --overwrite /conf '{}'", folder.display());
    zk.run_in_bash(&download).ok();
    zk.ok(&format!("{OPS} acl set /conf/key auth::cdrwa"));

    zk.run_in_bash(&download).warns(&["1 nodes are protected"]);

    let mode = |name| fs::metadata(folder.join(name)).unwrap().permissions().mode() & 0o777;
    assert_eq!([mode("open"), mode("key")], [0o644, 0o640]);
}

#[test]
fn a_comment_after_a_password_is_refused() {
    let (server, zk) = in_memory();
    let create = |name, line: &str| {
        zk.run(&format!("--auth-file {} create /a --acl auth::cdrwa", temp_file(name, line.as_bytes())))
    };

    let outcome = create("commented-auth", "digest:app:hunter2 # rotated in May");

    assert!(!outcome.stderr.contains("hunter2") && server.get("/a").is_none(), "{outcome}");
    outcome.fails(exit::USAGE, &["a comment needs a line of its own"]);
    create("hash-auth", "# the app\ndigest:app:hunter#2").ok();
    zk.ok("--auth digest:app:hunter#2 get /a");
}

#[test]
fn an_acl_that_lets_no_client_manage_a_node_does_not_freeze_its_new_parents() {
    let folder = temp_folder("frozen-parents");
    for acl in ["world:anyone:r", "world:anyone:cr"] {
        for command in ["create -p".to_owned(), format!("upload -p {}", folder.display())] {
            let (_server, zk) = in_memory();
            let line = format!("{command} /shared/app --acl {acl}");

            zk.run(&line).fails(exit::NO_AUTH, &["ZK_DEFAULT_ACL"]);
            zk.run("get /shared").fails(exit::NO_NODE, &[]);
            zk.ok(&format!("{OPS} {line}"));

            zk.ok(&format!("{OPS} rm -r /shared"));
        }
    }
}

#[test]
fn set_create_refuses_a_public_node_if_the_default_acl_is_private() {
    let (_server, zk) = in_memory();
    zk.ok("create /open old");

    run_with_default_acl(&zk, "auth::cdrwa", &format!("{OPS} set --create /open secret")).fails(exit::CONFLICT, &[]);
    assert_eq!(zk.ok("get /open"), "old");
    run_with_default_acl(&zk, "auth::cdrwa", &format!("{OPS} set /open public")).ok();
}

#[test]
fn set_create_does_not_take_another_user_for_the_creator() {
    for perms in ["r", "wa"] {
        let (_server, zk) = in_memory();
        let anna = zk_blocking::acl::digest_id("anna", "pw");
        zk.ok(&format!("{OPS} create /shared old --acl auth::cdrwa,digest:{anna}:{perms}"));

        zk.run(&format!("{OPS} set --create /shared secret --acl auth::cdrwa")).fails(exit::CONFLICT, &[]);
    }
}

#[test]
fn a_range_of_all_addresses_counts_as_opening_a_node() {
    let (_server, zk) = in_memory();
    zk.ok(&format!("{OPS} create /private x --acl auth::cdrwa"));

    let refused = zk.run(&format!("{OPS} acl add /private ip:0.0.0.0/0:r"));

    refused.fails(exit::USAGE, &["--yes"]);
    zk.run(&format!("{OPS} acl add /private ip:0.0.0.0/0:r --yes")).warns(&["grants more to all clients"]);
}
