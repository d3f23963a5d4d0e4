//! Commands for a single node: `create`, `get`, `set`, `stat`, `rm` and `sync`.

use crate::prelude::*;

#[test]
fn a_node_is_created_read_replaced_and_deleted() {
    on_each_server("life", |zk| {
        assert_eq!(zk.ok("create /a hello"), "/a\n");
        assert_eq!(zk.ok("get /a"), "hello");
        assert_eq!(zk.ok("set /a world"), "");
        assert_eq!(zk.ok("set --version 1 /a -- -1"), "");
        assert_eq!(zk.ok("get /a"), "-1");
        assert_eq!(zk.ok("rm --version 2 /a"), "");
        zk.run("get /a").fails(exit::NO_NODE, &["zk: /a: no such node (server 127.0.0.1:"]);
    });
}

#[test]
fn json_results_include_the_stat() {
    on_each_server("json", |zk| {
        let created = &zk.json("create /a hello")[0];
        assert_eq!(created["path"].as_str(), Some("/a"));
        assert_eq!(created["stat"]["dataLength"].as_i64(), Some(5));
        let set = &zk.json("set /a hi")[0];
        assert_eq!(set["stat"]["version"].as_i64(), Some(1));
        assert_eq!(set["stat"]["dataLength"].as_i64(), Some(2));
        let got = &zk.json("get /a")[0];
        assert_eq!(got["path"].as_str(), Some("/a"));
        assert_eq!(got["data"].as_str(), Some("hi"));
        assert_eq!(got["stat"], set["stat"]);
        assert_eq!(zk.json("stat /a")[0]["stat"], set["stat"]);
        assert_eq!(zk.json("rm /a"), [] as [Value; 0]);
    });
}

#[test]
fn the_fields_of_a_stat_are_printed_by_their_names() {
    on_each_server("figures", |zk| {
        zk.ok("create /a 12345");
        zk.ok("create /a/b");

        let stat = zk.ok("stat /a");

        let names: Vec<&str> = stat.lines().map(|line| line.split_once(": ").unwrap().0).collect();
        assert_eq!(names[..5], ["czxid", "mzxid", "pzxid", "ctime", "mtime"]);
        assert!(stat.contains("\ndataLength: 5\nnumChildren: 1\n"), "{stat}");
        assert!(stat.contains("\nephemeralOwner: 0x0\n"), "{stat}");
    });
}

#[test]
fn binary_data_round_trips() {
    let all: Vec<u8> = (0..=255).collect();
    on_each_server("bytes", |zk| {
        let path = temp_file("all-bytes", &all);
        zk.ok(&format!("create /file -f {path}"));
        assert_eq!(zk.run_with_stdin("create /input -", all.clone()).ok(), "/input\n");
        assert_eq!(zk.run_with_stdin("create /input-too -f -", all.clone()).ok(), "/input-too\n");
        for node in ["/file", "/input", "/input-too"] {
            assert_eq!(zk.run(&format!("get {node}")).stdout, all);
        }
        let got = &zk.json("get /file")[0];
        assert!(got.get("data").is_none());
        assert!(got["base64"].as_str().unwrap().starts_with("AAECAwQF"));
    });
}

#[cfg(unix)]
#[test]
fn an_argument_need_not_be_text() {
    use std::{ffi::OsStr, os::unix::ffi::OsStrExt};
    let (server, zk) = in_memory();

    let words = [OsStr::new("create"), OsStr::new("/a"), OsStr::from_bytes(b"\xff\xfe")];
    zk.run_words(&words).ok();

    assert_eq!(server.node("/a").unwrap().data.unwrap(), b"\xff\xfe"[..]);
}

#[test]
fn a_terminal_gets_no_binary_data() {
    if without_terminal() {
        return;
    }
    let (_server, zk) = in_memory();
    zk.run_with_stdin("create /a -", &b"\x1b[31m\xffred"[..]).ok();
    zk.ok("create /line text");

    assert_eq!(zk.on_terminal("get /a").ok(), "\\u{1b}[31m\\xffred\r\n");
    assert_eq!(zk.on_terminal("get /line").ok(), "text\r\n");
}

#[test]
fn nodes_of_every_kind_are_created() {
    on_each_server("kinds", |zk| {
        assert_eq!(zk.ok("create --sequential /job- x"), "/job-0000000000\n");
        assert_eq!(zk.ok("create --sequential /job- x"), "/job-0000000001\n");
        assert_eq!(zk.ok("create -c /container"), "/container\n");
        assert_eq!(zk.ok("create --ttl 1h /ttl"), "/ttl\n");
        // The sequence number counts all four earlier children, sequential or not.
        assert_eq!(zk.ok("create --sequential --ttl 1h /ttl-"), "/ttl-0000000004\n");
        zk.run("create --sequential -c /x").fails(exit::USAGE, &["cannot be used with"]);
        zk.run("create -e --ttl 5s /x").fails(exit::USAGE, &["cannot be used with"]);
        zk.run("create --ttl 0s /x").fails(exit::USAGE, &["greater than zero"]);
        zk.run("create --ttl 3600 /x").fails(exit::USAGE, &["needs a unit"]);
    });
}

#[test]
fn parents_are_created_when_asked_for() {
    on_each_server("parents", |zk| {
        zk.run("create /a/b/c x").fails(exit::NO_NODE, &["/a/b/c", "the parent does not exist (-p creates it)"]);
        assert_eq!(zk.ok("create -p /a/b/c x"), "/a/b/c\n");
        assert_eq!(zk.ok("create -p /a/b/d/e y"), "/a/b/d/e\n");
        assert_eq!(zk.ok("ls -R /a"), "/a\n/a/b\n/a/b/c\n/a/b/d\n/a/b/d/e\n");
        zk.run("create -p /a/b/c x").fails(exit::CONFLICT, &["node exists"]);
    });
}

#[test]
fn only_a_create_of_the_root_creates_a_missing_chroot() {
    let server = TestServer::start().unwrap();
    let zk = Zk::on(format!("{}/not/yet", server.connect_string()));

    for line in ["create /a", "create -p /a/b", "create -p --sequential /", "set --create -p /a x"] {
        zk.run(line).fails(exit::NO_NODE, &["the chroot \"/not/yet\" does not exist", "zk create -p /"]);
    }
    assert!(server.get("/not").is_none());

    assert_eq!(zk.ok("create -p /"), "/\n");
    assert_eq!(zk.ok("create -p /a/b x"), "/a/b\n");
    assert!(server.get("/not/yet/a/b").is_some());
}

#[test]
fn a_start_script_may_create_its_chroot_each_time() {
    on_each_server("ensure-chroot", |zk| {
        zk.ok("create /parent");
        let below = Zk::on(format!("{}/parent/app", zk.servers()));
        let created = below.json("create -p /");

        assert_eq!(below.json("create -p /"), created);
        zk.set_irreversible_acl("/parent", "world:anyone:d");
        assert_eq!(below.ok("create -p /"), "/\n");
    });
    let (_server, zk) = in_memory();
    assert_eq!(zk.ok("create -p /"), "/\n");
    let below = Zk::on(format!("{}/app", zk.servers()));
    below.ok("create -p /");
    // The existing node may differ from what these lines ask for.
    for line in ["create /", "create -p / data", "create -p / --acl world:anyone:r", "create -p -c /"] {
        below.run(line).fails(exit::CONFLICT, &["node exists"]);
    }
}

#[test]
fn create_sets_the_given_acl() {
    on_each_server("create-acl", |zk| {
        zk.ok("create --acl world:anyone:r --acl ip:127.0.0.1:cdrwa /a x");
        assert_eq!(zk.ok("acl get /a"), "world:anyone:r\nip:127.0.0.1:cdrwa\n");
        zk.run("create --acl nonsense /b").fails(exit::USAGE, &["SCHEME:ID:PERMISSIONS"]);
    });
}

#[test]
fn sync_prints_nothing() {
    on_each_server("sync", |zk| {
        assert_eq!(zk.ok("sync"), "");
        assert_eq!(zk.json("sync /")[0]["path"], "/");
    });
}

#[test]
fn shell_commands_default_to_the_current_node() {
    let (_server, zk) = in_memory();
    zk.ok("create -p /a/b/c");

    let shown = zk.run_with_stdin("shell", "cd a\nls\nls -R\nfind --name c\ndu -d 0\ncd\nls\n").ok();

    // `ls`, `ls -R`, `find` and `du` show `/a`. A bare `cd` returns to the root for the last `ls`.
    assert_eq!(shown, "b\n/a\n/a/b\n/a/b/c\n/a/b/c\n         0       3 /a\na\nzookeeper\n");
    assert_eq!(zk.ok("ls"), "a\nzookeeper\n");
}

#[test]
fn set_with_create_creates_or_replaces_a_node() {
    on_each_server("set-create", |zk| {
        for (data, version) in [("first", 0), ("second", 1)] {
            assert_eq!(zk.json(&format!("set --create /a {data}"))[0]["stat"]["version"], version);
            assert_eq!(zk.ok("get /a"), data);
        }
        zk.run("set --create /none/a x").fails(exit::NO_NODE, &["the parent does not exist"]);
        zk.run("set --create --version 0 /a x").fails(exit::USAGE, &[]);
        // Empty input may come from a program that has failed, so it needs an explicit option.
        zk.run_with_stdin("set --create /b -", "").fails(exit::ERROR, &["--allow-empty"]);

        let mut with_default = zk.command(&["set", "--create", "/b", "x"]);
        Outcome::of(with_default.env("ZK_DEFAULT_ACL", "world:anyone:ra").output().unwrap()).ok();
        assert_eq!(zk.ok("acl get /b"), "world:anyone:ra\n");
    });
}

#[test]
fn set_with_create_protects_a_new_node_from_the_start() {
    on_each_server("set-create-acl", |zk| {
        let as_bob = |line: &str| zk.json(&format!("--auth digest:bob:pw {line}")).remove(0);

        let created = as_bob("set --create --acl auth::cdrwa /secret first");
        as_bob("set --create --acl world:anyone:r /secret second");

        // The ACL came with the create, not with a later `setACL`.
        assert_eq!(created["stat"]["aversion"], 0);
        // The second `set` replaced only the data: `--acl` does not apply to an existing node.
        assert_eq!(as_bob("get /secret")["data"], "second");
        zk.run("get /secret").fails(exit::NO_AUTH, &[]);
        zk.run("set --acl world:anyone:r /secret x").fails(exit::USAGE, &["--create"]);
        zk.run("set --acl world:anyone:r --version 1 /secret x").fails(exit::USAGE, &[]);
        zk.run("set --create --acl nonsense /other x").fails(exit::USAGE, &[]);
    });
}

#[test]
fn set_refuses_an_existing_node_with_a_more_open_acl() {
    on_each_server("kept-acl", |zk| {
        let set = |path: &str| zk.run(&format!("--auth digest:bob:pw set --create --acl auth::cdrwa {path} secret"));
        zk.ok("create /open");
        zk.ok("create /local --acl ip:127.0.0.1:rw");

        set("/open").fails(exit::CONFLICT, &["/open: ", "its ACL lets all clients read"]);
        set("/local").fails(exit::CONFLICT, &["its ACL grants more than --acl"]);
        assert_eq!([zk.ok("get /open"), zk.ok("get /local")], ["", ""]);
        set("/new").ok();
        set("/new").ok();
        zk.ok("set --create --acl world:anyone:cdrwa /open secret");

        assert_eq!(zk.ok("get /open"), "secret");
    });
}

#[test]
fn set_create_makes_missing_parents_with_p() {
    on_each_server("set-parents", |zk| {
        zk.run("set --create /a/b/c x").fails(exit::NO_NODE, &["the parent does not exist (-p creates it)"]);
        zk.run("set -p /a/b/c x").fails(exit::USAGE, &["--create"]);
        zk.run("set -p --version 0 /a/b/c x").fails(exit::USAGE, &["cannot be used with"]);
        zk.run("set --create -p /a/b/c x --acl world:anyone:crw").fails(exit::NO_AUTH, &["the missing parents"]);

        for data in ["first", "second"] {
            assert_eq!(zk.ok(&format!("set --create -p /a/b/c {data} --acl world:anyone:cdrw")), "");
            assert_eq!(zk.ok("get /a/b/c"), data);
        }

        assert_eq!(zk.ok("get /a/b"), "");
        assert_eq!(zk.ok("acl get /a/b"), "world:anyone:cdrw\n");
        assert_eq!(zk.ok("acl get /a/b/c"), "world:anyone:cdrw\n");
    });
}

/// A version wraps around after 2^31 writes. A conflict shows that the server has compared it.
#[test]
fn a_version_may_be_negative_but_not_the_wildcard() {
    on_each_server("negative-version", |zk| {
        zk.ok("create /a keep");

        for (version, code) in [("-2", exit::CONFLICT), ("-2147483648", exit::CONFLICT), ("-1", exit::USAGE)] {
            for line in ["set --version N /a -7", "rm --version N /a", "acl set --version N /a world:anyone:cdrwa"] {
                zk.run(&line.replace('N', version)).fails(code, &["version"]);
            }
            for line in ["check --version N /a", "set --version N /a x", "delete --version N /a"] {
                zk.run_with_stdin("multi", line.replace('N', version)).fails(code, &["version"]);
            }
            for line in ["set --version N /a x", "set -v N /a x", "delete /a N"] {
                zk.run_with_stdin("shell", line.replace('N', version)).fails(code, &["version"]);
            }
        }

        assert_eq!(zk.ok("get /a"), "keep");
    });
}

#[test]
fn rm_with_a_version_refuses_several_nodes() {
    let (_server, zk) = in_memory();
    zk.ok("create /a");
    zk.ok("create /b");

    zk.run("rm --version 0 /a /b").fails(exit::USAGE, &["--version can only be used with a single node"]);

    assert_eq!(zk.ok("ls /"), "a\nb\nzookeeper\n");
}

#[test]
fn a_dry_run_of_rm_predicts_the_refusals() {
    let (server, zk) = in_memory();
    zk.ok("create -p /a/b");
    let before = server.dump("/");

    zk.run("rm --dry-run /none").fails(exit::NO_NODE, &["/none"]);
    zk.run("rm --dry-run /a").fails(exit::CONFLICT, &["/a", "children"]);
    zk.run("rm --dry-run --version 1 /a/b").fails(exit::CONFLICT, &["/a/b", "version"]);

    assert_eq!(server.dump("/"), before);
}

#[test]
fn set_explains_why_the_container_of_a_lock_takes_no_data() {
    let (server, zk) = in_memory();
    let client = zk_blocking::connect(&server.connect_string()).unwrap();
    let _guard = zk_blocking::recipes::Lock::new(&client, "/job").unwrap().acquire().wait().unwrap();

    for line in ["set /job x", "set --create /job x"] {
        zk.run(line).fails(exit::NO_AUTH, &["may belong to a lock", "a path of its own"]);
    }
}
