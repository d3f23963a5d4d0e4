//! `find`, `du` and `quota`.

use crate::prelude::*;

#[test]
fn nodes_are_found_by_name_size_and_kind() {
    on_each_server("find", |zk| {
        for line in [
            "create /t",
            "create /t/a.conf host=db1",
            "create /t/b.conf host=db2",
            &format!("create /t/big {}", "x".repeat(2_000)),
            "create /t/mine x --acl world:anyone:ra",
            "create /t/sub",
            "create /t/sub/c.conf host=db1",
        ] {
            zk.ok(line);
        }
        zk.run_with_stdin("create /t/binary -", &b"a\xca\xfe\x00"[..]).ok();

        for (line, found) in [
            ("--name *.conf", "/t/a.conf\n/t/b.conf\n/t/sub/c.conf\n"),
            ("--name [ab].conf --data db1", "/t/a.conf\n"),
            ("--data db1", "/t/a.conf\n/t/sub/c.conf\n"),
            ("--bytes cafe", "/t/binary\n"),
            ("--larger 1k", "/t/big\n"),
            ("--smaller 1 --no-children", ""),
            ("--smaller 1", "/t\n/t/sub\n"),
            ("--min-children 1", "/t\n/t/sub\n"),
            ("--min-children 2", "/t\n"),
            ("--older 1h", ""),
            ("--newer 1h --name big", "/t/big\n"),
            ("--ephemeral", ""),
            ("--session 0x1", ""),
            ("--acl world:anyone:w --name m*", ""),
            ("--acl world:anyone:r --name m*", "/t/mine\n"),
        ] {
            assert_eq!(zk.ok(&format!("find /t {line}")), found, "{line}");
        }
        // The column before the path has `e` for an ephemeral node, and otherwise `-`.
        assert!(zk.ok("find /t --name big -l").ends_with("- /t/big\n"));
        zk.run("find / --bytes xyz").fails(exit::USAGE, &["hexadecimal"]);
        zk.run("find / --name [").fails(exit::USAGE, &["invalid value"]);
    });
}

#[test]
fn sizes_are_added_up() {
    on_each_server("du", |zk| {
        for line in ["create /t 12", "create /t/a 345", "create /t/a/b 6789", "create /t/c"] {
            zk.ok(line);
        }

        // Columns: data bytes, nodes, path. Both counts include the node itself.
        assert_eq!(zk.ok("du /t"), "         7       2 /t/a\n         0       1 /t/c\n         9       4 /t\n");
        assert_eq!(zk.json("du /t -d 0"), [json!({ "path": "/t", "bytes": 9, "nodes": 4 })]);
    });
}

#[test]
fn a_quota_is_set_changed_and_removed() {
    on_each_server("quota", |zk| {
        zk.ok("create /t 12");
        zk.run("quota /t").fails(exit::NO_NODE, &["/t: there is no quota"]);
        zk.run("quota /none --nodes 1").fails(exit::NO_NODE, &["/none"]);

        zk.ok("quota /t --nodes 3 --bytes 1k");
        zk.ok("create /t/a 345");
        zk.ok("quota /t --hard-nodes 5");

        assert_eq!(zk.ok("quota /t"), "nodes 2, limit 3, hard limit 5\nbytes 5, limit 1024, hard limit none\n");
        assert_eq!(zk.json("quota /t")[0]["bytes"], json!({ "now": 5, "limit": 1024, "hardLimit": null }));
        // Quotas cannot be nested, in either order.
        zk.run("quota /t/a --nodes 1").fails(exit::CONFLICT, &["/t: this node already has a quota"]);
        zk.ok("quota /t --delete");
        zk.run("quota /t").fails(exit::NO_NODE, &["there is no quota"]);
        zk.ok("quota /t/a --nodes 1");
        zk.run("quota /t --nodes 1").fails(exit::CONFLICT, &["/t/a: this node already has a quota"]);
        zk.ok("quota /t/a --delete");
    });
}

#[test]
fn find_limits_the_depth() {
    on_each_server("find-depth", |zk| {
        zk.ok("create -p /t/a/b/c");

        for (line, found) in [
            ("--min-depth 1", "/t/a\n/t/a/b\n/t/a/b/c\n"),
            ("--max-depth 0", "/t\n"),
            ("--min-depth 1 --max-depth 2", "/t/a\n/t/a/b\n"),
            ("--min-depth 2 --max-depth 2 --acl world:anyone:r", "/t/a/b\n"),
            // A node at the limit has children, although they are not read.
            ("--max-depth 1 --no-children", ""),
            ("--min-depth 4", ""),
        ] {
            assert_eq!(zk.ok(&format!("find /t {line}")), found, "{line}");
        }
    });
}

#[test]
fn find_sends_no_requests_for_nodes_below_the_maximum_depth() {
    let (server, zk) = in_memory();
    let requests =
        || -> u64 { server.requests().into_iter().filter(|(op, _)| *op != OpCode::Ping).map(|(_, count)| count).sum() };
    let requests_of_find = || {
        let before = requests();
        assert_eq!(zk.ok("find /t --max-depth 1"), "/t\n/t/a\n");
        requests() - before
    };
    zk.ok("create -p /t/a");
    let without_deeper_nodes = requests_of_find();

    zk.ok("create -p /t/a/b/c/d");

    assert_eq!(requests_of_find(), without_deeper_nodes);
}

#[test]
fn the_documented_way_to_prune_deletes_only_matching_leaves() {
    let (_server, zk) = in_memory();
    for line in ["create /jobs old", "create /jobs/a old", "create /jobs/b old", "create /jobs/b/new"] {
        zk.ok(line);
    }

    // The second pass finds nothing.
    for _ in 0..2 {
        let found = zk.ok("find /jobs --min-depth 1 --no-children --data old");
        zk.run_with_stdin("rm -f -", found).ok();
    }

    assert_eq!(zk.ok("ls -R /jobs"), "/jobs\n/jobs/b\n/jobs/b/new\n");
}

#[test]
fn an_age_needs_a_unit() {
    let (_server, zk) = in_memory();
    zk.ok("create /a");

    for line in ["find /a --newer 3600", "find /a --older 3600", "snapshot --check --max-age 3600 ."] {
        zk.run(line).fails(exit::USAGE, &["needs a unit", "3600s", "3600d"]);
    }

    assert_eq!(zk.ok("find /a --newer 3600s"), "/a\n");
}
