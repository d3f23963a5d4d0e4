//! Many nodes: listing, drawing, copying, deleting, exporting, importing.
//!
//! An export warns if it loses ACLs or the counters of sequential nodes. Tests pass `--no-acl` and
//! `--no-counters` to silence these warnings.

use crate::{
    prelude::*,
    reply_hook::{ReplyAction, proxy_with_reply_hook},
};

/// Creates a tree of six nodes at `/t`.
fn create_nodes(zk: &Zk) {
    for line in ["create /t top", "create /t/b", "create /t/a 123", "create /t/a/x", "create /t/a/y", "create /t/b/z"] {
        zk.ok(line);
    }
}

#[test]
fn children_are_listed_by_name() {
    on_each_server("ls", |zk| {
        assert_eq!(zk.ok("ls"), "");
        create_nodes(zk);
        assert_eq!(zk.ok("ls"), "t\n");
        assert_eq!(zk.ok("ls /t"), "a\nb\n");
        assert_eq!(zk.ok("ls /t/a/x"), "");
        assert_eq!(zk.ok("ls -R /t"), "/t\n/t/a\n/t/a/x\n/t/a/y\n/t/b\n/t/b/z\n");
        assert_eq!(zk.json("ls /t"), [json!({ "path": "/t/a" }), json!({ "path": "/t/b" })]);
    });
}

#[test]
fn long_lists_have_columns() {
    on_each_server("ls-long", |zk| {
        create_nodes(zk);
        zk.ok("set /t/b 12345678");

        let list = zk.ok("ls -l /t");

        // Columns: modification time, version, data length, children, ephemeral owner, name.
        let columns: Vec<Vec<&str>> = list.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!(columns[0][1..], ["0", "3", "2", "-", "a"]);
        assert_eq!(columns[1][1..], ["1", "8", "1", "-", "b"]);
        assert!(columns[0][0].starts_with("20") && columns[0][0].ends_with('Z'));
        assert!(zk.ok("ls -l -R /t").contains(" - /t/a/x\n"));
        assert_eq!(zk.json("ls -l /t")[1]["stat"]["dataLength"], 8);
    });
}

#[test]
fn a_tree_is_drawn() {
    on_each_server("tree", |zk| {
        create_nodes(zk);
        assert_eq!(zk.ok("tree /t"), "/t\n├── a\n│   ├── x\n│   └── y\n└── b\n    └── z\n");
        assert_eq!(zk.ok("tree /t -d 1"), "/t\n├── a\n└── b\n");
        assert_eq!(zk.json("tree /t -d 1")[1], json!({ "path": "/t/a", "depth": 1, "children": 2 }));
    });
}

#[test]
fn recursive_rm_deletes_a_node_and_its_descendants() {
    on_each_server("rm", |zk| {
        create_nodes(zk);
        zk.run("rm /t").fails(exit::CONFLICT, &["/t: node has children"]);
        assert_eq!(zk.ok("rm -r /t/b"), "");
        assert_eq!(zk.json("rm -r /t")[0], json!({ "path": "/t", "deleted": 4 }));
        assert_eq!(zk.ok("ls"), "");
    });
}

#[test]
fn rm_of_the_root_needs_a_flag_and_keeps_the_zookeeper_node() {
    let (server, zk) = in_memory();
    create_nodes(&zk);
    zk.run("rm /").fails(exit::USAGE, &["this is the root"]);
    zk.run("rm -r /").fails(exit::USAGE, &["--no-preserve-root"]);
    // The flag counts only together with `-r`.
    zk.run("rm --no-preserve-root /").fails(exit::USAGE, &["this is the root"]);
    zk.run("rm -r /zookeeper").fails(exit::USAGE, &["the servers' own nodes cannot be deleted"]);
    assert!(server.get("/t/a").is_some());

    assert_eq!(zk.json("rm -r --no-preserve-root /")[0]["deleted"], 6);

    assert_eq!(zk.ok("ls -R /"), "/\n/zookeeper\n/zookeeper/config\n/zookeeper/quota\n");
    assert_eq!(zk.ok("rm -r --no-preserve-root /"), "");
}

#[test]
fn rm_of_a_chroot_keeps_its_root_but_deletes_a_child_named_zookeeper() {
    let (server, zk) = in_memory();
    create_nodes(&zk);
    zk.ok("create /t/zookeeper");
    let below = Zk::on(format!("{}/t", server.connect_string()));

    // The five nodes below `/t`, and `/t/zookeeper`.
    assert_eq!(below.json("rm -r --no-preserve-root /")[0]["deleted"], 6);

    assert_eq!(zk.ok("ls -R /t"), "/t\n");
}

#[test]
fn a_node_that_is_created_while_its_tree_is_deleted_is_deleted_too() {
    let (server, zk) = in_memory();
    create_nodes(&zk);
    let other = zk_blocking::connect(&server.connect_string()).unwrap();
    let mut is_listed = false;
    let proxy = proxy_with_reply_hook(server.address(), move |op| {
        if op == OpCode::GetChildren2 && !is_listed {
            is_listed = true;
            // The server has built its reply with the children of `/t`, so `rm` does not see these
            // two nodes at first. It must still delete them, in addition to the six others.
            other.multi().create("/t/late", b"").create("/t/late/child", b"").wait().unwrap();
        }
        ReplyAction::Forward
    });

    let printed = Zk::on(proxy.connect_string()).json("rm -r /t");

    assert_eq!(printed[0]["deleted"], 8);
    assert!(server.get("/t").is_none());
}

#[test]
fn recursive_rm_retries_after_a_disconnect() {
    let (server, zk) = in_memory();
    create_nodes(&zk);
    // The server applies the first batch of deletes, but never replies to it.
    server.swallow_reply(OpCode::Multi);
    // If a later reply arrived, the client would notice the gap and disconnect by itself. Delay the
    // replies, so that the cut below is what interrupts `rm`.
    server.delay_replies(Duration::from_millis(200));
    let removing = zk.start("rm -r /t");
    wait_until("the deletes are applied", || server.requests().contains_key(&OpCode::Multi));

    server.cut_connections();

    let Exited { status, stderr } = removing.wait_for_exit();
    assert_eq!(status.code(), Some(0));
    assert_eq!(stderr, "");
    assert!(server.get("/t").is_none());
}

#[test]
fn cp_copies_a_node_or_a_tree() {
    on_each_server("cp", |zk| {
        create_nodes(zk);
        zk.ok("acl set /t/a world:anyone:cdrwa ip:127.0.0.1:r");
        zk.ok("create /one");
        zk.ok("cp --overwrite /t /one");
        assert_eq!(zk.ok("get /one"), "top");
        assert_eq!(zk.ok("ls -R /one"), "/one\n");

        assert_eq!(zk.json("cp -r /t /all")[0]["written"], 6);

        assert_eq!(zk.ok("ls -R /all"), "/all\n/all/a\n/all/a/x\n/all/a/y\n/all/b\n/all/b/z\n");
        assert_eq!(zk.ok("get /all/a"), "123");
        assert_eq!(zk.ok("acl get /all/a"), "world:anyone:cdrwa\nip:127.0.0.1:r\n");
        // `/tt` begins with `/t` but is not inside it, so the copy is allowed.
        zk.ok("cp -r --no-acl /t /tt");
        assert_eq!(zk.ok("acl get /tt/a"), "world:anyone:cdrwa\n");
    });
}

#[test]
fn a_copy_overwrites_only_with_the_flag() {
    on_each_server("cp-over", |zk| {
        create_nodes(zk);
        zk.ok("create /u keep");
        zk.run("cp -r /t /u").fails(exit::CONFLICT, &["zk: /u: node exists (--overwrite replaces it)"]);
        assert_eq!(zk.ok("get /u"), "keep");
        assert_eq!(zk.ok("ls /u"), String::new());

        zk.ok("cp -r --overwrite /t /u");

        assert_eq!(zk.ok("get /u"), "top");
        assert_eq!(zk.ok("ls /u"), "a\nb\n");
        zk.run_with_stdin("import /u", zk.ok("export /t")).fails(exit::CONFLICT, &["zk: /u: node exists"]);
        zk.run("cp -r /t /none/here").fails(exit::NO_NODE, &["/none/here: the parent does not exist"]);
        for line in ["cp -r /t /t", "cp -r /t /t/a/copy", "cp -r / /t/copy", "cp /t /t"] {
            zk.run(line).fails(exit::USAGE, &["cannot copy a node into itself"]);
        }
    });
}

#[test]
fn cp_replaces_a_restrictive_acl_before_it_creates_children() {
    on_each_server("cp-closed", |zk| {
        create_nodes(zk);
        zk.ok("create /t/a/x/deep");
        zk.ok("create /u");
        // Read and admin permissions allow replacing the ACL, but not creating a child.
        zk.ok("create /u/a --acl world:anyone:ra");
        zk.run("create /u/a/x").fails(exit::NO_AUTH, &["permission missing"]);

        let outcome = zk.run("--json cp -r --overwrite /t /u");

        // Any client could have opened `/u/a`, so that needs no confirmation.
        assert_eq!(json_lines(&outcome.ok())[0]["written"], 7);
        assert_eq!(zk.ok("ls -R /u"), "/u\n/u/a\n/u/a/x\n/u/a/x/deep\n/u/a/y\n/u/b\n/u/b/z\n");
        assert_eq!(zk.ok("acl get /u/a"), "world:anyone:cdrwa\n");
    });
}

/// `--small-nodes SIZE` declares a maximum data size for all nodes, so `zk` can use `multiRead`.
#[test]
fn reads_are_batched_only_with_small_nodes() {
    let (server, zk) = in_memory();
    let node = |path: String, data: &str| json!({ "path": path, "data": data });
    let tree_json = |data| {
        let below = (0..3_000).map(|number| node(format!("/{number}"), data));
        serde_json::to_string(&[node("/".into(), data)].into_iter().chain(below).collect::<Vec<_>>()).unwrap()
    };
    zk.run_with_stdin("import /t", tree_json("old")).ok();
    // With one node missing, the second import must create a node as well as overwrite the others.
    zk.ok("rm /t/7");
    let batches = || server.requests().get(&OpCode::MultiRead).copied().unwrap_or_default();
    let exported = zk.ok("export --no-acl --no-counters /t");
    assert_eq!(batches(), 0);

    assert_eq!(zk.ok("export --no-acl --no-counters --small-nodes 3 /t"), exported);
    let batches_after_export = batches();
    zk.run_with_stdin("import --small-nodes 1K --overwrite /t", tree_json("new")).ok();

    // Both the export and the import sent batches. How many depends on thread timing.
    assert!(0 < batches_after_export && batches_after_export < batches());
    assert_eq!(server.dump("/t").len(), 3_001);
    assert!(server.dump("/t").iter().all(|node| node.data.as_deref() == Some(b"new")));
}

#[test]
fn a_node_above_the_small_nodes_limit_causes_a_warning() {
    let (_server, zk) = in_memory();
    zk.ok("create /t four");

    let outcome = zk.run("get --small-nodes 3 /t");

    assert_eq!(outcome.code, Some(0));
    assert_eq!(&outcome.stdout[..], &b"four"[..]);
    assert!(outcome.stderr.starts_with("zk: warning: a node has 4 bytes"), "{}", outcome.stderr);
}

#[test]
#[ignore = "nightly"]
fn a_long_walk_mentions_small_nodes_at_a_terminal() {
    let (_server, zk) = in_memory();
    let below = (0..10_000).map(|number| json!({ "path": format!("/{number}"), "data": "four" }));
    let nodes: Vec<_> = [json!({ "path": "/" })].into_iter().chain(below).collect();
    zk.run_with_stdin("import /t", serde_json::to_string(&nodes).unwrap()).ok();
    let mentions = |line| String::from_utf8(zk.on_terminal(line).stdout).unwrap().matches("--small-nodes").count();

    // `diff` walks two trees, but gives the hint only once.
    assert_eq!(mentions("diff /t /t"), 1);
    // There is no hint if the option is already given, or if the walk is short.
    assert_eq!(mentions("du --small-nodes 4 /t"), 0);
    assert_eq!(mentions("du /t/0"), 0);
    // Without a terminal there is no hint.
    zk.ok("du /t");
}

#[test]
fn recursive_rm_leaves_only_the_nodes_that_it_may_not_delete() {
    let (server, zk) = in_memory();
    let nodes: Vec<Value> = ["/", "/open", "/closed", "/closed/stays"]
        .into_iter()
        .map(str::to_owned)
        .chain((0..3_000).map(|number| format!("/open/{number}")))
        .map(|path| json!({ "path": path }))
        .collect();
    zk.run_with_stdin("import /t", serde_json::to_string(&nodes).unwrap()).ok();
    // Without the delete permission here, `stays` cannot be deleted, nor can its two ancestors.
    zk.ok("acl set /t/closed world:anyone:ra");

    let removed = zk.run("rm -r /t");

    removed.fails(
        exit::NO_AUTH,
        &["/t/closed/stays: permission missing", "3 nodes could not be deleted", "3001 nodes were deleted"],
    );
    assert_eq!(
        server.dump("/t").into_iter().map(|node| node.path).collect::<Vec<_>>(),
        ["/t", "/t/closed", "/t/closed/stays"]
    );
}

#[test]
fn ephemeral_nodes_are_not_copied() {
    let (_server, zk) = in_memory();
    create_nodes(&zk);
    let _owner = zk.hold_ephemeral("/t/e");

    let copied = zk.run("cp -r /t /u");
    // Creating `/t/e` has advanced the counter that numbers the sequential children of `/t`.
    // Without `--no-counters`, the export would warn about that too.
    let exported = zk.run("export --no-counters /t");

    assert_eq!(copied.code, Some(0));
    assert_eq!(copied.stderr, "zk: 1 ephemeral nodes were left out\n");
    assert_eq!(exported.stderr, "zk: 1 ephemeral nodes were left out\n");
    assert!(!exported.stdout_text().contains("/e\""));
    assert_eq!(zk.ok("ls /u"), "a\nb\n");
}

#[test]
fn a_tree_is_exported_and_imported_elsewhere() {
    on_each_server("export", |zk| {
        create_nodes(zk);
        zk.run_with_stdin("set /t/b -", &b"\xff\x00"[..]).ok();

        let exported = zk.run("export /t").ok_with_version_note();

        let nodes: Vec<Value> = serde_json::from_str(&exported).unwrap();
        let open = ["world:anyone:cdrwa"];
        assert_eq!(nodes[0], json!({ "path": "/", "data": "top", "acl": open, "counter": 2 }));
        assert_eq!(nodes[4], json!({ "path": "/b", "base64": "/wA=", "acl": open, "counter": 1 }));
        assert_eq!(zk.run_with_stdin("import /u", exported.clone()).ok(), "");
        assert_eq!(zk.ok("export /u"), exported);
        let path = temp_file("export", exported.as_bytes());
        zk.run(&format!("import /u {path}")).fails(exit::CONFLICT, &["zk: /u: node exists (--overwrite replaces it)"]);
        zk.ok("set /u/a changed");
        // The count includes the five nodes whose data was already right.
        assert_eq!(zk.json(&format!("import --overwrite /u {path}"))[0]["written"], 6);
        assert_eq!(zk.run("export /u").ok_with_version_note(), exported);
    });
}

#[test]
fn acls_are_exported_and_imported_unless_they_are_left_out() {
    on_each_server("export-acl", |zk| {
        zk.ok("create /t");
        zk.ok("create /t/a --acl world:anyone:ra");

        let exported = zk.ok("export /t");
        assert_eq!(zk.ok("export --acl --counters /t"), exported);
        // By default, an import applies the ACLs in the file.
        zk.run_with_stdin("import /u", exported.clone()).ok();
        zk.run_with_stdin("import /w", zk.ok("export --no-acl /t")).ok();
        zk.run_with_stdin("import --no-acl /v", exported.clone()).ok();

        assert!(exported.contains(r#"{"acl":["world:anyone:ra"],"data":"","path":"/a"}"#), "{exported}");
        assert_eq!(zk.ok("acl get /u/a"), "world:anyone:ra\n");
        assert_eq!(zk.ok("acl get /w/a"), "world:anyone:cdrwa\n");
        assert_eq!(zk.ok("acl get /v/a"), "world:anyone:cdrwa\n");
    });
}

#[test]
fn null_and_empty_are_not_the_same() {
    let (server, zk) = in_memory();
    let exported = "[{\"path\":\"/\",\"data\":null},{\"path\":\"/a\",\"data\":\"\"}]";

    zk.run_with_stdin("import /t", exported).ok();
    zk.ok("cp -r /t /u");

    assert_eq!(server.node("/u").unwrap().data, None);
    assert_eq!(server.node("/u/a").unwrap().data, Some("".into()));
    assert!(zk.ok("export /t").contains(r#""data":null,"path":"/"}"#));
}

#[test]
fn an_export_of_the_root_imports_into_another_root() {
    let (server, zk) = in_memory();
    create_nodes(&zk);
    let exported = zk.ok("export /");
    assert!(!exported.contains("zookeeper"));
    let other = TestServer::start().unwrap();
    let there = Zk::on(other.connect_string());

    // The root always exists, which does not count as a conflict. The second import fails on `/t`.
    there.run_with_stdin("import /", exported.clone()).ok();
    there.run_with_stdin("import /", exported).fails(exit::CONFLICT, &["zk: /t: node exists"]);

    assert_eq!(data_by_path(&other, "/t"), data_by_path(&server, "/t"));
}

#[test]
fn a_file_that_is_not_an_export_is_refused() {
    let (server, zk) = in_memory();
    for (contents, message) in [
        ("", "EOF"),
        ("{}", "expected an array of nodes"),
        ("[1]", "unknown format"),
        ("[{\"path\":\"/\"},", "standard input: EOF"),
        ("[{\"data\":\"x\"}]", "has no \"path\""),
        ("[{\"path\":\"a\"}]", "invalid path"),
        ("[{\"path\":\"/\",\"data\":1}]", "\"data\" must be a string"),
        ("[{\"path\":\"/\",\"base64\":\"?\"}]", "bad base64"),
        ("[{\"path\":\"/\",\"acl\":[\"x\"]}]", "SCHEME:ID:PERMISSIONS"),
    ] {
        zk.run_with_stdin("import /t", contents).fails(exit::ERROR, &[message]);
        assert!(server.get("/t").is_none(), "{contents}");
    }
}

#[test]
#[ignore = "nightly"]
fn ten_thousand_nodes_make_the_round_trip() {
    on_each_server("large", |zk| {
        let mut nodes = vec![json!({ "path": "/" })];
        for branch in 0..100 {
            nodes.push(json!({ "path": format!("/branch-{branch:03}"), "data": "b".repeat(branch) }));
            let leaves =
                (0..99).map(|leaf| json!({ "path": format!("/branch-{branch:03}/leaf-{leaf}"), "base64": "/wA=" }));
            nodes.extend(leaves);
        }
        let file = temp_file("large", serde_json::to_string(&nodes).unwrap().as_bytes());

        assert_eq!(zk.json(&format!("import /t {file}"))[0]["written"], 10_001);
        let exported = zk.ok("export --no-acl /t");
        zk.run_with_stdin("import /u", exported.clone()).ok();

        // One line per node, and two for the brackets of the array.
        assert_eq!(exported.lines().count(), 10_003);
        assert_eq!(zk.ok("export --no-acl /u"), exported);
        assert_eq!(zk.ok("export /u").matches(r#""acl":["world:anyone:cdrwa"]"#).count(), 10_001);
        assert_eq!(zk.ok("ls -R /u").lines().count(), 10_001);
        assert_eq!(zk.json("cp -r /t /v")[0]["written"], 10_001);
        assert_eq!(zk.json("rm -r /t")[0]["deleted"], 10_001);
    });
}

#[test]
fn a_deep_tree_is_walked_like_a_broad_one() {
    let (server, zk) = in_memory();
    let deep = "/d".repeat(400);
    zk.run_words(&["create", "-p", &deep, "x"]).ok();

    assert_eq!(zk.ok("ls -R /d").lines().count(), 400);
    assert_eq!(zk.json("rm -r /d")[0]["deleted"], 400);
    assert!(server.get("/d").is_none());
}

#[test]
fn a_walk_succeeds_while_nodes_are_being_deleted() {
    let (server, zk) = in_memory();
    create_nodes(&zk);
    server.delay_replies(Duration::from_millis(500));
    let mut listing = zk.start("ls -R /t");
    wait_until("the children are listed", || server.requests().contains_key(&OpCode::GetChildren2));
    // The delayed child list of `/t` contains `b`, so the walk will visit that subtree, and may
    // find nodes missing. That must not be an error.
    zk.ok("rm /t/b/z");
    zk.ok("rm /t/b");

    // Whether `/t/b` is printed depends on timing, so compare only the lines before it.
    let lines: Vec<String> = (0..4).map(|_| listing.stdout_line()).collect();

    assert_eq!(lines, ["/t", "/t/a", "/t/a/x", "/t/a/y"]);
    assert_eq!(listing.wait_for_exit().status.code(), Some(0));
}

fn data_by_path(server: &TestServer, root: &str) -> BTreeMap<String, Option<bytes::Bytes>> {
    server.dump(root).into_iter().map(|NodeInfo { path, data, .. }| (path, data)).collect()
}
