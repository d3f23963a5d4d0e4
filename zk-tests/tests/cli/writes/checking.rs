//! A command that fails a check has changed nothing, wherever in the tree the fault is.

use super::{BOB, Reply, notes, owned_by, relay, strict_server};
use crate::{prelude::*, server_files::folder};

/// Returns an export that changes the root and fills more than a batch before its last node.
fn ending_with(last: Value) -> String {
    let filling = (0..sized(50, 1100)).map(|number| json!({ "path": format!("/{number}") }));
    [json!({ "path": "/", "data": "new" })].into_iter().chain(filling).chain([last]).collect::<Value>().to_string()
}

#[test]
fn a_fault_in_the_last_node_of_an_import_changes_nothing() {
    on_each_server("checked", |zk| {
        zk.ok("create /t old");
        zk.ok("create /t/fixed old --acl world:anyone:r");
        zk.ok("create /t/mine old");
        let mut holder = zk.start("create -e /t/member");
        holder.line();
        let before = [zk.ok("--json stat /t"), zk.ok("ls -l -R /t")];
        let with_list = |path: &str, acl: &[&str]| json!({ "path": path, "data": "new", "acl": acl });

        for (last, code, said) in [
            (json!({ "path": "/member" }), 4, "/t/member: the node is ephemeral"),
            (json!({ "path": "/member/child" }), 4, "/t/member/child: "),
            (json!({ "path": "/none/child" }), 3, "/t/none/child: the parent does not exist"),
            (json!({ "path": "/fixed", "data": "new" }), 5, "/t/fixed: permission missing"),
            (json!({ "path": "/fixed/child" }), 5, "/t/fixed: permission missing"),
            (with_list("/fixed", &["world:anyone:cdrwa"]), 5, "/t/fixed: permission missing"),
            (with_list("/mine", &["auth::cdrwa"]), 1, "no credentials"),
            (with_list("/z", &["auth::cdrwa", "world:anyone:r"]), 1, "no credentials"),
            (with_list("/z", &["digest:no-hash:r"]), 1, "scheme digest"),
            (with_list("/z", &["digest:bob:x:r"]), 5, "hides hashes"),
            (with_list("/mine", &[&owned_by("bob")]), 5, "any credentials"),
            (json!({ "path": "/z", "data": "x".repeat((1 << 20) - 40) }), 1, "--max-size"),
        ] {
            zk.run_with("import --overwrite /t", ending_with(last)).fails(code, &[said, "nothing was changed"]);
        }
        zk.run_with("import /u", ending_with(json!({ "path": "/7" }))).fails(4, &["/u/7: node exists"]);

        assert_eq!([zk.ok("--json stat /t"), zk.ok("ls -l -R /t")], before);
        assert_eq!(zk.ok("ls /"), "t\n");
    });
}

#[test]
fn a_list_that_keeper_would_store_in_another_form_is_refused() {
    for (version, acl, said) in [
        (Version::Keeper26, ["world:anyone:r", "ip:10.0.0.1:cdrwa"], "scheme ip"),
        (Version::Keeper26, ["world:anyone:r", "auth::cdrwa"], "no credentials"),
        (Version::Keeper, ["world:anyone:r", "world:anyone:a"], "would drop it"),
    ] {
        let keeper = TestServer::builder().version(version).start().unwrap();
        let export = json!([{ "path": "/" }, { "path": "/a", "acl": acl }]).to_string();

        Zk::on(keeper.connect_string()).run_with("import /t", export).fails(1, &["/t/a: ", said]);

        assert!(keeper.get("/t").is_none());
    }
}

#[test]
fn a_node_is_refused_exactly_if_its_request_is_too_large() {
    let (server, zk) = in_memory();
    let source = folder("at-the-limit");
    // What a create and a change of /p/t/z take besides the data.
    for (options, overhead) in [("-p", 71), ("--overwrite", 44)] {
        let upload = |more: &str, size| {
            fs::write(source.join("z"), vec![1; size]).unwrap();
            zk.run(&format!("upload {options} {more} {} /p/t", source.display()))
        };
        let before = server.dump("/");

        upload("", (1 << 20) - overhead).fails(1, &["/p/t/z: ", "1048576 bytes"]);
        upload("--max-size 2M", (1 << 20) - overhead).fails(1, &["/p/t/z: ", "jute.maxbuffer"]);
        assert!(server.dump("/") == before);

        upload("", (1 << 20) - overhead - 1).ok();
    }
}

#[test]
fn the_default_list_of_the_settings_is_checked_and_applied() {
    let (server, zk) = in_memory();
    let line = format!("--client-config {} import /t", file("set-acl", b"zookeeper.set.acl=true\n"));
    let export = r#"[{"path":"/","acl":["world:anyone:cdrwa"]},{"path":"/a"}]"#;

    zk.run_with(&line, export).fails(1, &["/t/a: ", "no credentials"]);
    assert!(server.get("/t").is_none());

    zk.run_with(&format!("{BOB} {line}"), export).ok();
    zk.run("set /t/a x").fails(5, &[]);
}

#[test]
fn a_password_in_the_place_of_its_hash_is_refused_and_not_shown() {
    for line in ["create /a --acl", "acl set /a", "acl set -R /a", "upload . /a --acl"] {
        for id in ["bob:hunter2", "bob:hunter22", "hunter2", "hunter:x"] {
            let outcome = Zk::without_server().run(&format!("{line} digest:{id}:cdrwa"));

            assert!(!outcome.stderr.contains("hunter"), "{outcome}");
            outcome.fails(2, &["zk digest USER:PASSWORD"]);
        }
    }
}

#[test]
fn a_list_without_permissions_is_refused() {
    Zk::without_server().run("acl set -R /a world:anyone:").fails(2, &["no permission"]);
}

#[test]
fn nodes_that_shrink_make_room_in_a_quota_for_those_that_grow() {
    for line in ["mirror /new /t", "cp -r --overwrite /new /t"] {
        let (_server, zk) = strict_server();
        zk.run_with("multi", "create /new\ncreate /new/a 1234567890\ncreate /new/b 1\n").ok();
        zk.run_with("multi", "create /t\ncreate /t/a 1\ncreate /t/b 1234567890\n").ok();
        zk.ok("quota /t --hard-bytes 12");

        notes(zk.run(line));

        zk.ok("diff /new /t");
        zk.run("mv /t/a /t/c").fails(1, &["hard quota is 12", "both the source and its copy count"]);
    }
}

#[test]
fn commands_begin_with_a_sync_and_end_in_time_when_the_server_is_gone_after_it() {
    let (server, _) = in_memory();
    for (line, code) in [("get /", 6), ("lock --try /a -- true", 125), ("lock --show /a", 125)] {
        let mut is_synced = false;
        let relay = relay(server.address(), move |op| {
            is_synced |= op == OpCode::Sync;
            if is_synced { Reply::CutForGood } else { Reply::Pass }
        });

        Zk::on(relay.connect_string()).run(&format!("--timeout 1s {line}")).fails(code, &["in time"]);
    }
}
