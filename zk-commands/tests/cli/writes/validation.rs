//! `zk` commands validate the whole tree before they write. For example, if the last node of an
//! import has an invalid ACL, not even the first node is written. The last tests cover two other
//! preparations: ordering the writes to fit a quota, and the initial `sync`.

use super::{
    AUTH_AS_BOB, ReplyAction, full_access_for, proxy_with_reply_hook, server_with_super_user_and_quotas,
    stderr_of_success,
};
use crate::{prelude::*, server_files::empty_folder};

/// Returns an export that changes the root, adds many nodes, and ends with `last`. In a full-size
/// run, the added nodes exceed one write batch.
fn export_ending_with(last: Value) -> String {
    let padding = (0..sized(50, 1100)).map(|number| json!({ "path": format!("/{number}") }));
    [json!({ "path": "/", "data": "new" })].into_iter().chain(padding).chain([last]).collect::<Value>().to_string()
}

#[test]
fn an_error_in_the_last_node_of_an_import_changes_nothing() {
    struct Case {
        last: Value,
        code: i32,
        message: &'static str,
    }
    on_each_server("checked", |zk| {
        zk.ok("create /t old");
        zk.ok("create /t/fixed old --acl world:anyone:r");
        zk.ok("create /t/mine old");
        let _owner = zk.hold_ephemeral("/t/member");
        let before = [zk.ok("--json stat /t"), zk.ok("ls -l -R /t")];
        let with_acl = |path: &str, acl: &[&str]| json!({ "path": path, "data": "new", "acl": acl });

        for Case { last, code, message } in [
            Case {
                last: json!({ "path": "/member" }),
                code: exit::CONFLICT,
                message: "/t/member: the node is ephemeral",
            },
            Case { last: json!({ "path": "/member/child" }), code: exit::CONFLICT, message: "/t/member/child: " },
            Case {
                last: json!({ "path": "/none/child" }),
                code: exit::NO_NODE,
                message: "/t/none/child: the parent does not exist",
            },
            Case {
                last: json!({ "path": "/fixed", "data": "new" }),
                code: exit::NO_AUTH,
                message: "/t/fixed: permission missing",
            },
            Case {
                last: json!({ "path": "/fixed/child" }),
                code: exit::NO_AUTH,
                message: "/t/fixed: permission missing",
            },
            Case {
                last: with_acl("/fixed", &["world:anyone:cdrwa"]),
                code: exit::NO_AUTH,
                message: "/t/fixed: permission missing",
            },
            // The scheme `auth` stands for the caller's own identities, and this command has none.
            Case { last: with_acl("/mine", &["auth::cdrwa"]), code: exit::ERROR, message: "no credentials" },
            Case {
                last: with_acl("/z", &["auth::cdrwa", "world:anyone:r"]),
                code: exit::ERROR,
                message: "no credentials",
            },
            Case { last: with_acl("/z", &["digest:no-hash:r"]), code: exit::ERROR, message: "scheme digest" },
            // `x` is what a server shows in place of the hash to a client without `ADMIN`.
            Case { last: with_acl("/z", &["digest:bob:x:r"]), code: exit::NO_AUTH, message: "hides hashes" },
            // Only bob may read the new data, so `zk` must set the ACL before the data. To write
            // the data after that, `zk` needs a temporary ACL entry for itself. It has no identity
            // for such an entry, so the error asks for "any credentials".
            Case {
                last: with_acl("/mine", &[&full_access_for("bob")]),
                code: exit::NO_AUTH,
                message: "any credentials",
            },
            Case {
                // The data is below the 1 MiB limit, but the whole request is not.
                last: json!({ "path": "/z", "data": "x".repeat((1 << 20) - 40) }),
                code: exit::ERROR,
                message: "--max-size",
            },
        ] {
            zk.run_with_stdin("import --overwrite /t", export_ending_with(last))
                .fails(code, &[message, "nothing was changed"]);
        }
        // The export already has a node `/7`.
        zk.run_with_stdin("import /u", export_ending_with(json!({ "path": "/7" })))
            .fails(exit::CONFLICT, &["/u/7: node exists"]);

        assert_eq!([zk.ok("--json stat /t"), zk.ok("ls -l -R /t")], before);
        assert_eq!(zk.ok("ls /"), "t\n");
    });
}

#[test]
fn an_acl_that_keeper_would_alter_is_refused() {
    struct Case {
        version: Version,
        acl: [&'static str; 2],
        message: &'static str,
    }
    for Case { version, acl, message } in [
        // ClickHouse Keeper 26 rejects the scheme `ip`, and `auth` from a client without
        // credentials.
        Case { version: Version::Keeper26, acl: ["world:anyone:r", "ip:10.0.0.1:cdrwa"], message: "scheme ip" },
        Case { version: Version::Keeper26, acl: ["world:anyone:r", "auth::cdrwa"], message: "no credentials" },
        // Old Keeper accepts `world` entries but does not store them, which leaves the node open.
        Case { version: Version::Keeper, acl: ["world:anyone:r", "world:anyone:a"], message: "would drop it" },
    ] {
        let keeper = TestServer::builder().version(version).start().unwrap();
        let export = json!([{ "path": "/" }, { "path": "/a", "acl": acl }]).to_string();

        Zk::on(keeper.connect_string()).run_with_stdin("import /t", export).fails(exit::ERROR, &["/t/a: ", message]);

        assert!(keeper.get("/t").is_none());
    }
}

#[test]
fn a_node_is_refused_exactly_if_its_request_is_too_large() {
    let (server, zk) = in_memory();
    let source = empty_folder("at-the-limit");
    // The size of each request without its data. A `multi` with one operation takes 38 bytes plus
    // the path. A create adds 27 bytes for the ACL `world:anyone`.
    let set_overhead = 38 + "/p/t/z".len();
    let create_overhead = set_overhead + 27;
    // The first round creates `/p/t/z`, and the second overwrites it.
    for (options, overhead) in [("-p", create_overhead), ("--overwrite", set_overhead)] {
        let upload = |size_option: &str, size| {
            fs::write(source.join("z"), vec![1; size]).unwrap();
            zk.run(&format!("upload {options} {size_option} {} /p/t", source.display()))
        };
        let before = server.dump("/");

        // The default limit of both client and server is one byte less than 1 MiB. `--max-size`
        // raises only the client's. The command then probes the server's limit before it writes.
        let one_byte_too_many = (1 << 20) - overhead;
        upload("", one_byte_too_many).fails(exit::ERROR, &["/p/t/z: ", "1048576 bytes"]);
        upload("--max-size 2M", one_byte_too_many).fails(exit::ERROR, &["/p/t/z: ", "jute.maxbuffer"]);
        assert!(server.dump("/") == before);

        upload("", one_byte_too_many - 1).ok();
    }
}

#[test]
fn the_default_acl_is_checked_and_applied() {
    let (server, zk) = in_memory();
    // With this Kafka setting, the default ACL lets only a node's creator write, so it needs
    // credentials. It applies to `/a`, which has no ACL in the export.
    let line = format!("--client-config {} import /t", temp_file("set-acl", b"zookeeper.set.acl=true\n"));
    let export = r#"[{"path":"/","acl":["world:anyone:cdrwa"]},{"path":"/a"}]"#;

    zk.run_with_stdin(&line, export).fails(exit::ERROR, &["/t/a: ", "no credentials"]);
    assert!(server.get("/t").is_none());

    zk.run_with_stdin(&format!("{AUTH_AS_BOB} {line}"), export).ok();
    zk.run("set /t/a x").fails(exit::NO_AUTH, &[]);
}

#[test]
fn a_password_in_the_place_of_its_hash_is_refused_and_not_shown() {
    for line in ["create /a --acl", "acl set /a", "acl set -R /a", "upload . /a --acl"] {
        // None of these has a Base64 hash after the user name. Any part may be a password.
        for id in ["bob:hunter2", "bob:hunter22", "hunter2", "hunter:x"] {
            let outcome = Zk::without_server().run(&format!("{line} digest:{id}:cdrwa"));

            assert!(!outcome.stderr.contains("hunter"), "{outcome}");
            outcome.fails(exit::USAGE, &["zk digest USER:PASSWORD"]);
        }
    }
}

#[test]
fn an_acl_without_permissions_is_refused() {
    Zk::without_server().run("acl set -R /a world:anyone:").fails(exit::USAGE, &["no permission"]);
}

#[test]
fn nodes_that_shrink_make_room_in_a_quota_for_those_that_grow() {
    for line in ["mirror /new /t", "cp -r --overwrite /new /t"] {
        // Both trees have 11 bytes, but writing `a` first would need 20.
        let (_server, zk) = server_with_super_user_and_quotas();
        zk.run_with_stdin("multi", "create /new\ncreate /new/a 1234567890\ncreate /new/b 1\n").ok();
        zk.run_with_stdin("multi", "create /t\ncreate /t/a 1\ncreate /t/b 1234567890\n").ok();
        zk.ok("quota /t --hard-bytes 12");

        stderr_of_success(zk.run(line));

        zk.ok("diff /new /t");
        // No order of writes helps `mv`: it copies the 10 bytes before it deletes them.
        zk.run("mv /t/a /t/c").fails(exit::ERROR, &["hard quota is 12", "both the source and its copy count"]);
    }
}

#[test]
fn commands_begin_with_a_sync_and_time_out_if_the_server_then_becomes_unreachable() {
    let (server, _) = in_memory();
    // `zk lock` passes on the exit code of its child, so it reports its own failures as
    // `ZK_FAILED`.
    for (line, code) in
        [("get /", exit::CONNECTION), ("lock --try /a -- true", exit::ZK_FAILED), ("lock --show /a", exit::ZK_FAILED)]
    {
        // The server becomes unreachable at the first `sync`, so only a command that syncs fails.
        let outcome = with_growing_timeout(|timeout| {
            let mut is_synced = false;
            let proxy = proxy_with_reply_hook(server.address(), move |op| {
                is_synced |= op == OpCode::Sync;
                if is_synced { ReplyAction::DisconnectPermanently } else { ReplyAction::Forward }
            });

            let outcome = Zk::on(proxy.connect_string()).run(&format!("--timeout {timeout} {line}"));
            (!outcome.stderr.contains("no session within")).then_some(outcome)
        });

        // Each timeout message has these words, as in "no reply in time".
        outcome.fails(code, &["in time"]);
    }
}

#[test]
fn an_import_writes_nothing_if_a_node_comes_before_its_parent() {
    let (server, zk) = in_memory();
    let export = json!([{ "path": "/" }, { "path": "/a/b" }, { "path": "/a" }]).to_string();

    zk.run_with_stdin("import /t", export).fails(exit::NO_NODE, &["/t/a/b: the node comes before its parent"]);

    assert!(server.get("/t").is_none());
}
