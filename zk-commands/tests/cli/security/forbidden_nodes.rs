//! Nodes that the client may not read, or create children of.

use crate::prelude::*;

/// Creates `/t`, in which `/t/b` grants access only to bob.
fn create_nodes(zk: &Zk) {
    for line in ["create /t top", "create /t/a 1", "create /t/b 2", "create /t/b/x", "create /t/c 3", "create /t/c/y"] {
        zk.ok(line);
    }
    // The test is not authenticated as bob, so it cannot undo this.
    zk.set_irreversible_acl("/t/b", "digest:bob:fvtaJ0hPgm0K1S2mCOcQkMxB1yQ=:cdrwa");
}

#[test]
fn a_walk_continues_after_an_unreadable_node() {
    on_each_server("closed", |zk| {
        create_nodes(zk);
        for (line, printed) in [
            ("ls -R /t", "/t\n/t/a\n/t/b\n/t/c\n/t/c/y\n"),
            ("tree /t", "/t\n├── a\n├── b\n└── c\n    └── y\n"),
            ("ephemerals /t", ""),
        ] {
            let outcome = zk.run(line);

            assert_eq!(outcome.code, Some(exit::NO_AUTH), "{line}: {outcome}");
            assert_eq!(outcome.stdout_text(), printed, "{line}: {outcome}");
            let denial = "zk: /t/b: permission missing (needs READ on this node; --auth adds credentials) (server";
            assert!(outcome.stderr.starts_with(denial), "{outcome}");
            assert_eq!(outcome.stderr.lines().count(), 1, "{outcome}");
        }

        let exported = zk.run("export /t");

        assert_eq!(exported.code, Some(exit::NO_AUTH), "{exported}");
        zk.run_with_stdin("import /u", exported.stdout_text()).fails(exit::ERROR, &["the export has failed"]);
        let nodes: Vec<Value> = serde_json::from_str(&format!("{}]", exported.stdout_text())).unwrap();
        let paths: Vec<&str> = nodes.iter().map(|node| node["path"].as_str().unwrap()).collect();
        // A listing gets the name `b` from its parent. An export needs the data, so it omits the
        // node.
        assert_eq!(paths, ["/", "/a", "/c", "/c/y"]);
    });
}

#[test]
fn an_unreadable_leaf_can_be_deleted() {
    on_each_server("closed-leaf", |zk| {
        create_nodes(zk);
        zk.ok("create /t/c/leaf --acl digest:bob:fvtaJ0hPgm0K1S2mCOcQkMxB1yQ=:cdrwa");

        assert_eq!(zk.json("rm -r /t/c/leaf")[0]["deleted"], 1);
        assert_eq!(zk.json("rm -r /t/c")[0]["deleted"], 2);
    });
}

#[test]
fn a_partial_deletion_reports_the_deleted_nodes() {
    on_each_server("closed-rm", |zk| {
        create_nodes(zk);

        // `/t/b` cannot be listed, so it and `/t` stay. `/t/a`, `/t/c` and `/t/c/y` are deleted.
        zk.run("rm -r /t").fails(
            exit::NO_AUTH,
            &["zk: /t/b: permission missing", "/t: 2 nodes could not be deleted; 3 nodes were deleted"],
        );

        assert_eq!(zk.ok("ls /t"), "b\n");
    });
}

#[test]
fn protected_nodes_stay_protected_in_a_copy() {
    on_each_server("closed-cp", |zk| {
        zk.ok("create /t");
        zk.ok("create /t/inner secret");
        zk.ok("create /t/inner/leaf secret");
        // The copied ACL forbids creating children, but the copy must still be complete.
        for path in ["/t/inner/leaf", "/t/inner"] {
            zk.ok(&format!("acl set {path} world:anyone:ra"));
        }

        assert_eq!(zk.json("cp -r /t /u")[0]["written"], 3);
        let exported = zk.ok("export --acl /t");
        zk.run_with_stdin("import /v", exported.clone()).ok();
        zk.run_with_stdin("import --overwrite /v", exported).ok();

        for copy in ["/u", "/v"] {
            for node in ["/inner", "/inner/leaf"] {
                assert_eq!(zk.ok(&format!("acl get {copy}{node}")), "world:anyone:ra\n", "{copy}{node}");
                assert_eq!(zk.ok(&format!("get {copy}{node}")), "secret", "{copy}{node}");
            }
        }
    });
}

#[test]
fn parents_are_created_below_a_read_only_ancestor() {
    on_each_server("closed-parents", |zk| {
        zk.ok("create /t");
        zk.ok("create /t/mine");
        zk.ok("acl set /t world:anyone:ra");

        assert_eq!(zk.ok("create -p /t/mine/a/b x"), "/t/mine/a/b\n");
        zk.run("create -p /t/new/a").fails(exit::NO_AUTH, &["needs CREATE on its nearest existing ancestor"]);
    });
}
