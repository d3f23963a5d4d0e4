//! `diff` and `mirror`, between two trees and two ensembles.

use std::{
    net::Shutdown,
    sync::atomic::{AtomicBool, Ordering},
};

use zk_blocking::ErrorCode;
use zk_testing::ensemble::{Proxy, read_frame, shared};

use crate::prelude::*;

/// Runs `mirror`, which must succeed. Returns its JSON result and stderr.
#[track_caller]
fn mirror(zk: &Zk, arguments: &str) -> (Value, String) {
    let outcome = zk.run(&format!("--json mirror {arguments}"));
    assert_eq!(outcome.code, Some(0), "{outcome}");
    (serde_json::from_str(outcome.stdout_text()).unwrap(), outcome.stderr)
}

/// Creates `/a` and `/b`, which differ in data (`other`), ACL (`closed`) and nodes (`new`, `old`).
fn create_nodes(zk: &Zk) {
    for line in [
        "create /a top",
        "create /a/same 1",
        "create /a/other 2",
        "create /a/new",
        "create /a/new/below 3",
        "create /a/closed 4 --acl world:anyone:ra",
        "create /b top",
        "create /b/same 1",
        "create /b/other x",
        "create /b/old",
        "create /b/old/below y",
        "create /b/closed 4",
    ] {
        zk.ok(line);
    }
}

#[test]
fn differences_are_printed_and_then_removed() {
    on_each_server("mirror", |zk| {
        create_nodes(zk);
        let changes = "~ /closed \"4\" world:anyone:cdrwa -> \"4\" world:anyone:ra\n\
                       + /new \"\"\n+ /new/below \"3\"\n- /old \"\"\n- /old/below \"y\"\n~ /other \"x\" -> \"2\"\n";

        // `diff OLD NEW` prints what turns `OLD` into `NEW`. `mirror SOURCE TARGET` turns `TARGET`
        // into `SOURCE`, so the same changes need the paths in the opposite order.
        let outcome = zk.run("diff /b /a");
        assert_eq!(outcome.code, Some(exit::CONFLICT));
        assert_eq!(outcome.stdout_text(), changes);
        assert_eq!(outcome.stderr, "");
        assert_eq!(zk.ok("mirror /a /b --delete --dry-run"), changes);
        assert_eq!(zk.ok("get /b/other"), "x");

        let (result, notes) = mirror(zk, "/a /b --delete");

        assert_eq!(result, json!({ "path": "/b", "written": 4, "deleted": 2 }));
        assert_eq!(notes, "zk: 2 nodes created, 2 changed, 2 deleted\n");

        assert_eq!(zk.ok("diff /b /a"), "");
        assert_eq!(zk.ok("acl get /b/closed"), "world:anyone:ra\n");
        assert_eq!(mirror(zk, "/a /b").0, json!({ "path": "/b", "written": 0, "deleted": 0 }));
        // Creates a missing target, with its parents.
        mirror(zk, "/a /c/d");
        assert_eq!(zk.ok("diff /a /c/d"), "");
    });
}

#[test]
fn a_difference_beyond_the_excerpts_causes_one_hint() {
    const HINT: &str = "zk: warning: some data differs only after the part that is shown (--json prints all of it)\n";
    let (_server, zk) = in_memory();
    // A line shows 200 bytes of text, or 100 of binary data.
    for (name, shown) in [("text", vec![b'x'; 200]), ("binary", vec![0xff; 100])] {
        for (tree, end) in [("a", b"1"), ("b", b"2")] {
            zk.run_with_stdin(&format!("create -p /{tree}/{name} -"), [&shown[..], end].concat()).ok();
        }
    }
    zk.run_with_stdin("create /other-acl - --acl world:anyone:ra", zk.ok("get /a/text")).ok();

    for line in ["diff /a/text /b/text", "diff /a/binary /b/binary", "diff /a /b", "mirror --dry-run /a /b"] {
        assert_eq!(zk.run(line).stderr, HINT, "{line}");
    }
    for line in ["--json diff /a /b", "diff /a/text /a/binary", "diff /a/text /other-acl"] {
        assert_eq!(zk.run(line).stderr, "", "{line}");
    }
    let joined = zk.run_in_bash("zk diff /a/text /b/text 2>&1");
    assert!(joined.stdout_text().ends_with(&format!("(201 bytes)\n{HINT}")), "{joined}");
}

#[test]
fn overlapping_trees_and_a_missing_source_are_refused() {
    let (_server, zk) = in_memory();
    zk.ok("create /a");
    for line in ["mirror /a /a", "mirror /a /a/b", "mirror /a/b /a", "mirror / /a"] {
        zk.run(line).fails(exit::USAGE, &["overlap"]);
    }
    zk.run("mirror /none /b").fails(exit::NO_NODE, &["/none"]);
    assert_eq!(zk.ok("ls"), "a\nzookeeper\n");
}

#[test]
fn ephemeral_nodes_are_neither_copied_nor_deleted() {
    on_each_server("mirror-ephemeral", |zk| {
        for line in ["create /a", "create /a/members", "create /b", "create /b/members"] {
            zk.ok(line);
        }
        let mut one = zk.start("create -e /a/members/1");
        let mut two = zk.start("create -e /b/members/2");
        // Each command prints the path once its node exists, and keeps its session open.
        one.stdout_line();
        two.stdout_line();

        assert_eq!(zk.ok("diff /a /b"), "");
        // The note counts only the source's ephemeral node.
        assert!(mirror(zk, "/a /b").1.starts_with("zk: 1 ephemeral nodes were left out\n"));

        assert_eq!(zk.ok("ls /b/members"), "2\n");
    });
}

/// Creates, sets and deletes children of `/app` until `stop` is set. Returns the final data of each
/// path, or `None` if the node was deleted.
fn write_until_stopped(client: &Client, stop: &AtomicBool) -> BTreeMap<String, Option<String>> {
    let mut written = BTreeMap::new();
    for round in 0_u32.. {
        if stop.load(Ordering::Acquire) {
            break;
        }
        // Cycles through 40 names, out of order.
        let path = format!("/app/{}", round * 7 % 40);
        let data = round.to_string();
        match client.create(&path, data.as_bytes()).wait() {
            Ok(_) => {}
            Err(error) if *error.kind() == ErrorKind::Server(ErrorCode::NodeExists) && round % 3 == 0 => {
                client.delete(&path).wait().unwrap();
                written.insert(path, None);
                continue;
            }
            Err(error) if *error.kind() == ErrorKind::Server(ErrorCode::NodeExists) => {
                client.set_data(&path, data.as_bytes()).wait().unwrap();
            }
            Err(error) => panic!("{path}: {error}"),
        }
        written.insert(path, Some(data));
    }
    written
}

#[test]
fn follow_polls_a_server_without_persistent_watches() {
    for version in [Version::V3_4, Version::V3_5] {
        let old = TestServer::builder().version(version).start().unwrap();
        let new = TestServer::start().unwrap();
        let zk = Zk::on(old.connect_string());
        let target = Zk::on(new.connect_string());
        zk.ok("create /app 1");

        let mut live_mirror =
            zk.start(&format!("mirror / / --no-preserve-root --other {} --follow", new.connect_string()));
        let first = live_mirror.stderr_line();
        assert!(first.contains("1 nodes written, 0 deleted; following / by comparing"), "{first}");
        zk.ok("set /app 2");

        target.ok("wait /app --data 2 --timeout 30s");
        zk.ok("rm /app");
        target.ok("wait /app --gone --timeout 30s");
        live_mirror.signal("INT");
        live_mirror.wait_for_exit();
    }
}

#[test]
fn moving_to_another_ensemble_loses_nothing_while_others_write() {
    if skip::without_server() {
        return;
    }
    let old = TestServer::start().unwrap();
    // The target is a chroot on the real server that all tests share.
    let new_root = shared().chroot("mirror-move").unwrap();
    let new = format!("{}{new_root}", shared().connect_string());
    let zk = Zk::on(old.connect_string());
    let target = Zk::on(&new);
    zk.ok("create /app");
    let client = zk_blocking::connect(&old.connect_string()).unwrap();
    let stop = AtomicBool::new(false);

    let written = thread::scope(|scope| {
        let writing = scope.spawn(|| write_until_stopped(&client, &stop));
        let mut live_mirror = zk.start(&format!("mirror / / --no-preserve-root --other {new} --follow"));
        let first = live_mirror.stderr_line();
        assert!(first.starts_with("zk: ") && first.ends_with("; following /"), "{first}");
        zk.ok("create /mark x");
        target.ok("wait /mark --data x --timeout 30s");
        // The mirror survives a lost connection.
        let writer = client.session().unwrap();
        let other_sessions = old.sessions().into_iter().filter(|session| session.id != writer);
        other_sessions.for_each(|session| _ = old.cut_session(session.id));
        zk.ok("set /mark y");
        target.ok("wait /mark --data y --timeout 30s");
        stop.store(true, Ordering::Release);
        live_mirror.signal("INT");
        live_mirror.wait_for_exit();
        writing.join().unwrap()
    });

    // The writer has stopped. A last pass copies what the interrupted mirror has missed.
    mirror(&zk, &format!("/ / --no-preserve-root --delete --other {new}"));

    assert_eq!(zk.ok(&format!("diff / / --other {new}")), "");
    // Checks that the writer really ran. The exact threshold does not matter.
    assert!(written.len() > 10, "{written:?}");
    for (path, data) in written {
        match data {
            Some(data) => assert_eq!(target.ok(&format!("get {path}")), data, "{path}"),
            None => target.run(&format!("get {path}")).fails(exit::NO_NODE, &[]),
        }
    }
}

#[test]
fn a_mirror_changes_nothing_if_it_would_delete_the_parent_of_an_ephemeral_node() {
    let (server, zk) = in_memory();
    zk.run_with_stdin("multi", "create /a new\ncreate /b old\ncreate /b/locks\ncreate /b/locks/data\n").ok();
    let _holder = zk.hold_ephemeral("/b/locks/holder");
    let before = server.dump("/b");

    zk.run("mirror --delete /a /b")
        .fails(exit::CONFLICT, &["/b/locks: the node cannot be deleted", "nothing was changed"]);

    assert_eq!(server.dump("/b"), before);
}

#[test]
fn follow_copies_what_changed_while_its_session_was_expired() {
    let (server, zk) = in_memory();
    let (target, _) = in_memory();
    zk.ok("create /a old");
    let mut live_mirror = zk.start(&format!("mirror /a /a --other {} --follow", target.connect_string()));
    live_mirror.wait_for_stderr("following");

    // The stopped mirror cannot set a new watch before the change.
    live_mirror.signal("STOP");
    server.expire_sessions();
    zk.ok("create /a/missed");
    live_mirror.signal("CONT");

    wait_until("the node is copied", || target.get("/a/missed").is_some());
}

#[test]
fn follow_deletes_the_copies_of_nodes_that_it_has_seen_even_after_an_outage() {
    let (server, zk) = in_memory();
    let (target, _) = in_memory();
    zk.ok("create -p /a/early");
    let mut live_mirror = zk.start(&format!("mirror /a /a --other {} --follow", target.connect_string()));
    live_mirror.wait_for_stderr("following");
    zk.ok("create /a/late");
    wait_until("the node is copied", || target.get("/a/late").is_some());

    live_mirror.signal("STOP");
    server.expire_sessions();
    zk.ok("rm /a/early /a/late");
    live_mirror.signal("CONT");

    wait_until("the copies are deleted", || target.children("/a").unwrap().is_empty());
}

#[test]
fn follow_stops_before_it_undoes_the_work_of_a_program_that_has_moved() {
    let (server, zk) = in_memory();
    let (_target, on_target) = in_memory();
    zk.ok("create /a old");
    let line = format!("mirror /a /a --other {} --follow", on_target.servers());
    let mut live_mirror = zk.start(&line);
    live_mirror.wait_for_stderr("following");
    on_target.ok("create /a/order paid");
    on_target.ok("set /a new");

    server.expire_sessions();

    assert_eq!(live_mirror.wait_for_exit().status.code(), Some(exit::CONFLICT));
    zk.run(&line).fails(exit::CONFLICT, &["/a: another client has created, changed", "1 other node"]);
    assert_eq!([on_target.ok("get /a"), on_target.ok("get /a/order")], ["new", "paid"]);
}

#[test]
fn a_mirror_deletes_nothing_below_a_node_that_is_unreadable_in_the_source() {
    let (server, zk) = in_memory();
    zk.ok("create -p /a/closed");
    zk.set_irreversible_acl("/a/closed", "world:anyone:c");
    zk.ok("create -p /b/closed/child/grandchild kept");
    let before = server.dump("/b/closed");

    zk.run("mirror /a /b").fails(exit::NO_AUTH, &["/a/closed"]);

    assert_eq!(server.dump("/b/closed"), before);
}

#[test]
fn follow_compares_again_if_the_parent_of_a_change_is_missing_in_the_target() {
    let (server, zk) = in_memory();
    zk.ok("create -p /a/parent/old");
    let mut live_mirror = zk.start("mirror /a /b --follow");
    live_mirror.wait_for_stderr("following");
    zk.ok("rm -r /b");

    zk.ok("create /a/parent/new");

    live_mirror.wait_for_stderr("following");
    assert_eq!(server.children("/b/parent").unwrap(), ["new", "old"]);
}

#[test]
#[ignore = "waits for a minute; the nightly run has it"]
fn follow_copies_what_changed_while_the_source_was_unreadable() {
    const AS_BOB: &str = "--auth digest:bob:pw";
    let (_server, zk) = in_memory();
    zk.ok("create /a old");
    let mut live_mirror = zk.start("mirror /a /b --no-acl --follow");
    live_mirror.wait_for_stderr("following");
    zk.ok(&format!("{AS_BOB} acl set /a auth::cdrwa"));
    zk.ok(&format!("{AS_BOB} set /a new"));

    zk.run(&format!("{AS_BOB} acl set --yes /a world:anyone:cdrwa")).warns(&["/a is protected"]);

    zk.ok("wait /b --data new --timeout 90s");
}

/// Starts a proxy that forwards reads of quota nodes only in groups of `group`. A client that waits
/// for each reply before it sends the next read thus gets none.
fn proxy_that_groups_quota_reads(server: &TestServer, group: usize) -> Proxy {
    Proxy::start_with(server.address(), move |mut client, mut server| {
        let mut forward_requests = move || -> std::io::Result<()> {
            let mut waiting = Vec::new();
            loop {
                let request = read_frame(client)?;
                // A read ends with its path, and then the flag for a watch.
                let is_quota_read = request[8..12] == i32::from(OpCode::GetData).to_be_bytes()
                    && (request.ends_with(b"/zookeeper_limits\0") || request.ends_with(b"/zookeeper_stats\0"));
                if !is_quota_read {
                    server.write_all(&request)?;
                    continue;
                }
                waiting.push(request);
                if waiting.len() == group {
                    server.write_all(&std::mem::take(&mut waiting).concat())?;
                }
            }
        };
        thread::scope(|scope| {
            scope.spawn(move || std::io::copy(&mut server, &mut client));
            forward_requests().or_else(|_| server.shutdown(Shutdown::Both))
        })
    })
    .unwrap()
}

#[test]
fn follow_pipelines_its_reads_of_the_quotas_of_the_target() {
    // Each quota has two nodes, and all reads fit into the minimum window.
    const QUOTAS: usize = 10;
    let (_source, zk) = in_memory();
    let (target, on_target) = in_memory();
    let script = |line: fn(usize) -> String| String::from_iter((0..QUOTAS).map(line));
    for zk in [&zk, &on_target] {
        zk.run_with_stdin("shell", script(|number| format!("create -p /a/{number}\n"))).ok();
    }
    on_target.run_with_stdin("shell", script(|number| format!("quota /a/{number} --hard-nodes 2\n"))).ok();
    let proxy = proxy_that_groups_quota_reads(&target, 2 * QUOTAS);
    let mut live_mirror = zk.start(&format!("mirror /a /a --no-quotas --follow --other {}", proxy.connect_string()));
    let first = live_mirror.stderr_line();
    assert!(first.contains("following"), "{first}");

    zk.ok("create /a/0/new");

    wait_until("the node is copied", || target.get("/a/0/new").is_some());
    // Each batch sees the current limits.
    on_target.ok("quota /a/9 --hard-nodes 1");
    zk.ok("create /a/9/new");
    live_mirror.wait_for_stderr("/a/9: the tree would have 2 nodes, and its hard quota is 1");
}

#[test]
fn incomplete_and_unreadable_quotas_do_not_affect_the_others() {
    let (_server, zk) = in_memory();
    let limits = [1, 1, 1, 1, 2, 1];
    for (name, limit) in limits.iter().enumerate() {
        zk.run_with_stdin("shell", format!("create -p /a/{name}\nquota /a/{name} --hard-nodes {limit}")).ok();
    }
    zk.ok("rm /zookeeper/quota/a/0/zookeeper_stats /zookeeper/quota/a/1/zookeeper_limits");
    zk.ok("acl set /zookeeper/quota/a/2/zookeeper_limits world:anyone:a");
    zk.ok("acl set /zookeeper/quota/a/3/zookeeper_stats world:anyone:a");

    let refused = Vec::from_iter((0..limits.len()).filter(|name| {
        let outcome = zk.run_with_stdin("import -n --overwrite /a", format!(r#"[{{"path":"/{name}/new"}}]"#));
        outcome.code != Some(0)
    }));

    assert_eq!(refused, [5]);
}
