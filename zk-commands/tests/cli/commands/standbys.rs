//! `mirror --follow` over time: it follows ACLs, survives a kill, and undoes no work of programs
//! that have moved to its target.

use std::sync::{
    LazyLock,
    atomic::{AtomicBool, Ordering},
};

use zk_testing::ensemble::{Proxy, read_frame};

use crate::prelude::*;

/// The option with the operator's credentials. `--follow` refuses `--auth`.
static OPS: LazyLock<String> = LazyLock::new(|| format!("--auth-file {}", temp_file("standby-auth", b"digest:ops:pw")));
const STOPPED: &str = "another client has created, changed or deleted this node";
const CHECKPOINT: &str = "/zookeeper/mirror-%2Fb";

#[track_caller]
fn follow(zk: &Zk, line: &str) -> Running {
    let mut mirror = zk.start(line);
    mirror.wait_for_stderr("following");
    mirror
}

#[track_caller]
fn assert_stops_at(mirror: Running, path: &str) {
    let Exited { status, stderr } = mirror.wait_for_exit();
    assert!(status.code() == Some(exit::CONFLICT) && stderr.contains(&format!("{path}: {STOPPED}")), "{stderr}");
}

#[test]
fn a_restart_stops_at_each_kind_of_change_until_a_single_run_discards_it() {
    on_each_server("forgotten", |zk| {
        zk.ok("create -p /a/config v1");
        let line = "mirror /a /b --follow --delete";
        drop(follow(zk, line));

        for (change, path) in [
            ("set /b/config v2", "/b/config"),
            ("create /b/order paid", "/b/order"),
            ("rm /b/config", "/b/config"),
            // The node looks exactly like one that the mirror has written.
            ("multi", "/b/config"),
        ] {
            zk.run_with_stdin(change, "delete /b/config\ncreate /b/config v2").ok();
            let changed = zk.run("export /b").stdout;

            for options in ["", "--yes"] {
                zk.run(&format!("{line} {options}"))
                    .fails(exit::CONFLICT, &[&format!("{path}: {STOPPED}"), "without --follow", "nothing was changed"]);
            }
            assert_eq!(zk.run("export /b").stdout, changed);

            zk.run("mirror /a /b --delete").warns(&[]);
            drop(follow(zk, line));
            assert_eq!(zk.ok("diff /a /b"), "");
        }
    });
}

#[test]
fn a_recreated_node_is_not_taken_for_the_last_write_of_the_mirror() {
    let (_server, zk) = in_memory();
    zk.ok("create -p /a/config v1");
    drop(follow(&zk, "mirror /a /b --follow"));

    zk.run_with_stdin("multi", "delete /b/config\ncreate /b/config v2").ok();

    zk.run("mirror /a /b --follow").fails(exit::CONFLICT, &[STOPPED]);
}

#[test]
fn a_running_mirror_stops_before_it_undoes_a_change() {
    for (change, event) in [
        ("set /b/config theirs", "set /a/config v2"),
        ("set /b/config theirs", "rm /a/config"),
        ("rm /b/config", "set /a/config v2"),
    ] {
        let (server, zk) = in_memory();
        zk.ok("create -p /a/config v1");
        let mirror = follow(&zk, "mirror /a /b --follow --delete");
        zk.ok(change);
        let before = server.dump("/b");

        zk.ok(event);

        assert_stops_at(mirror, "/b/config");
        assert_eq!(server.dump("/b"), before);
    }
}

#[test]
fn later_writes_of_the_mirror_do_not_hide_a_change() {
    let (_server, zk) = in_memory();
    zk.ok("create -p /a/config v1");
    let mirror = follow(&zk, "mirror /a /b --follow");
    zk.ok("set /b/config v2");
    zk.ok("create /a/later");
    zk.ok("wait /b/later --timeout 30s");
    drop(mirror);

    zk.run("mirror /a /b --follow").fails(exit::CONFLICT, &[&format!("/b/config: {STOPPED}")]);

    assert_eq!(zk.ok("get /b/config"), "v2");
}

#[test]
fn a_mirror_of_a_whole_ensemble_stops_after_the_last_step_of_a_move() {
    for version in [Version::V3_4, Version::Keeper26] {
        let [old, new] = [(); 2].map(|()| TestServer::builder().version(version).start().unwrap());
        let [zk, on_new] = [&old, &new].map(|server| Zk::on(server.connect_string()));
        let line = format!("mirror / / --no-preserve-root --delete --other {}", on_new.servers());
        zk.ok("create /config v1");
        drop(follow(&zk, &format!("{line} --follow")));
        zk.ok("create /last");
        zk.run(&line).warns(&["1 nodes created"]);

        on_new.ok("rm /last");

        zk.run(&format!("{line} --follow")).fails(exit::CONFLICT, &[&format!("/last: {STOPPED}")]);
    }
}

#[test]
fn a_deletion_that_an_ephemeral_child_has_delayed_is_made_by_a_later_pass() {
    let [(source, zk), (target, on_target)] = [in_memory(), in_memory()];
    zk.ok("create -p /a/members");
    let mut mirror = follow(&zk, &format!("mirror /a /b --follow --other {}", on_target.servers()));
    let _member = on_target.hold_ephemeral("/b/members/1");
    zk.ok("rm /a/members");
    mirror.wait_for_stderr("following");
    on_target.ok("rm --yes /b/members/1");

    source.expire_sessions();

    mirror.wait_for_stderr("following");
    assert!(target.get("/b/members").is_none());
}

/// Starts a proxy that forwards no request after the one that has made `is_done` true.
fn proxy_that_freezes(server: &TestServer, is_done: impl Fn() -> bool + Send + Sync + 'static) -> Proxy {
    Proxy::start_with(server.address(), move |mut client, mut server| {
        loop {
            let request = read_frame(client)?;
            if !is_done() {
                server.write_all(&request)?;
                client.write_all(&read_frame(server)?)?;
            }
        }
    })
    .unwrap()
}

#[test]
fn the_last_writes_of_a_killed_mirror_do_not_stop_its_restart() {
    // The mirror is killed in its first pass, or in a batch. The journal needs several nodes.
    for last_write in ["/b/599", "/b/new"] {
        let [(_source, zk), (target, on_target)] = [in_memory(), in_memory()];
        let creates = String::from_iter((0..600).map(|number| format!("create /a/{number} v1\n")));
        zk.run_with_stdin("multi", format!("create /a\n{creates}")).ok();
        let target = Arc::new(target);
        let is_written = Arc::new(AtomicBool::new(false));
        let proxy = proxy_that_freezes(&target, {
            let (target, is_written) = (target.clone(), is_written.clone());
            move || {
                is_written.store(target.get(last_write).is_some(), Ordering::Release);
                is_written.load(Ordering::Acquire)
            }
        });
        let line = |servers: &str| format!("mirror /a /b --follow --other {servers}");
        let mut mirror = zk.start(&line(&proxy.connect_string()));
        if last_write == "/b/new" {
            mirror.wait_for_stderr("following");
        }
        zk.ok("create /a/new v1");
        wait_until("the mirror has written", || is_written.load(Ordering::Acquire));
        drop(mirror);
        zk.run_with_stdin("multi", "set /a/0 v2\nset /a/599 v2\nset /a/new v2").ok();

        let _mirror = follow(&zk, &line(on_target.servers()));

        assert_eq!(zk.ok(&format!("diff /a /b --other {}", on_target.servers())), "");
    }
}

#[test]
fn a_deleted_target_or_checkpoint_starts_a_new_copy() {
    for cleanup in ["/b", CHECKPOINT] {
        let (_server, zk) = in_memory();
        zk.ok("create -p /a/config v1");
        drop(follow(&zk, "mirror /a /b --follow"));
        zk.ok("set /b/config v2");

        zk.ok(&format!("rm -r {cleanup}"));

        let _mirror = follow(&zk, "mirror /a /b --follow");
        assert_eq!(zk.ok("get /b/config"), "v1");
    }
}

#[test]
fn a_checkpoint_below_a_protected_node_is_protected_or_created_by_its_owner() {
    let ops = OPS.as_str();
    let (server, zk) = in_memory();
    zk.ok("create /a");
    zk.ok(&format!("{ops} acl set /zookeeper auth::cdrwa,world:anyone:r"));

    zk.run("mirror /a /b --follow").fails(exit::NO_AUTH, &[CHECKPOINT, "create the node"]);
    assert!(server.get("/b").is_none());

    zk.ok(&format!("{ops} create {CHECKPOINT} --acl world:anyone:cdrw"));
    drop(follow(&zk, "mirror /a /b --follow"));
    drop(follow(&zk, &format!("{ops} mirror /a /c --follow")));
    zk.run("set /zookeeper/mirror-%2Fc x").fails(exit::NO_AUTH, &[]);
    // A single run needs no checkpoint.
    zk.run("mirror /a /c").warns(&[]);
}

#[test]
fn restarts_and_later_passes_copy_acls_without_confirmation() {
    let ops = OPS.as_str();
    let (server, zk) = in_memory();
    zk.ok(&format!("{ops} create /a --acl auth::cdrwa"));
    let line = format!("{ops} mirror /a /b --follow --delete");
    let acl = |path| server.node(path).unwrap().acl;
    drop(follow(&zk, &line));

    zk.run(&format!("{ops} acl add --yes /a world:anyone:r")).warns(&[]);
    let mut mirror = follow(&zk, &line);
    assert_eq!(acl("/b"), acl("/a"));

    zk.ok(&format!("{ops} acl add /a ip:10.0.0.1:w"));
    server.expire_sessions();
    mirror.wait_for_stderr("following");
    assert_eq!(acl("/b"), acl("/a"));
}

#[test]
fn another_source_or_a_first_copy_of_acls_needs_confirmation() {
    let ops = OPS.as_str();
    let (_server, zk) = in_memory();
    for (path, reader) in [("/a", 1), ("/b", 2), ("/c", 3)] {
        zk.ok(&format!("{ops} create {path} --acl auth::cdrwa,ip:10.0.0.{reader}:r"));
    }
    drop(follow(&zk, &format!("{ops} mirror /a /b --follow --no-acl")));

    for source in ["/a", "/c"] {
        let line = format!("{ops} mirror {source} /b --follow");
        zk.run(&line).fails(exit::USAGE, &["/b: the node is protected", "--no-acl", "--yes"]);
        drop(follow(&zk, &format!("{line} --yes")));
    }
}

#[test]
#[ignore = "waits for a minute; the nightly run has it"]
fn a_comparison_each_minute_finds_what_causes_no_event() {
    let ops = OPS.as_str();
    let (server, zk) = in_memory();
    let [mut acls, unreadable, forgotten] = ["acls", "unreadable", "forgotten"].map(|tree| {
        zk.ok(&format!("create -p /{tree}/a/key old"));
        let credentials = if tree == "acls" { ops } else { "" };
        follow(&zk, &format!("{credentials} mirror /{tree}/a /{tree}/b --follow"))
    });
    zk.ok(&format!("{ops} acl set /acls/a/key auth::cdrwa"));
    zk.ok(&format!("{ops} acl set /unreadable/a/key auth::cdrwa"));
    zk.ok("set /forgotten/b/key new");

    // Events do not postpone the comparison.
    for second in 0..60 {
        zk.ok(&format!("create /acls/a/{second}"));
        thread::sleep(Duration::from_secs(1));
    }

    wait_until("the copy is protected", || server.node("/acls/b/key").unwrap().acl != Acl::open());
    let Exited { status, stderr } = unreadable.wait_for_exit();
    assert!(status.code() == Some(exit::NO_AUTH) && stderr.contains("/unreadable/a/key"), "{stderr}");
    assert_stops_at(forgotten, "/forgotten/b/key");
    zk.ok("create /acls/a/after");
    zk.ok("wait /acls/b/after --timeout 30s");
    acls.child.kill().unwrap();
    assert_eq!(acls.wait_for_exit().stderr, "");
}
