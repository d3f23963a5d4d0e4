//! `zk acl add` and `zk acl remove`, and the warning of `zk acl set -R` that names them.

use zk_testing::ensemble::{Proxy, read_frame};

use super::*;

fn id_of(user: &str) -> String {
    format!("digest:{}", digest_id(user, "pw"))
}

#[test]
fn only_the_named_permissions_of_the_named_identity_change() {
    on_each_server("acl-edit", |zk| {
        let [bob, eve, ann] = ["bob", "eve", "ann"].map(id_of);
        let as_bob = |line: &str| zk.ok(&format!("{AUTH_AS_BOB} {line}"));
        let changed = |line: &str| json_lines(&as_bob(&format!("--json acl {line}")))[0]["set"].clone();
        as_bob(&format!("create /t --acl {bob}:cdrwa,{eve}:r"));
        as_bob(&format!("create /t/key --acl {bob}:cdrwa"));

        assert_eq!(changed(&format!("add -R /t {ann}:rw")), 2);
        assert_eq!(changed(&format!("add -R /t {ann}:r")), 0);
        assert_eq!(changed(&format!("add /t {eve}:w")), 1);
        assert_eq!(as_bob("acl get -R /t"), format!("/t {bob}:cdrwa,{eve}:rw,{ann}:rw\n/t/key {bob}:cdrwa,{ann}:rw\n"));

        assert_eq!(changed(&format!("remove -R /t {ann}:w {eve}:cdrwa")), 2);
        assert_eq!(changed(&format!("remove -f -R /t {ann}:w {eve}:cdrwa")), 0);
        assert_eq!(as_bob("acl get -R /t"), format!("/t {bob}:cdrwa,{ann}:r\n/t/key {bob}:cdrwa,{ann}:r\n"));
    });
}

#[test]
fn an_identity_loses_a_permission_in_all_of_its_entries() {
    let (server, zk) = in_memory();
    zk.ok("create /a --acl world:anyone:ra,ip:10.0.0.1:rw,ip:10.0.0.1:cw");

    zk.ok("acl add /a ip:10.0.0.1:c");
    assert_eq!(server.node("/a").unwrap().stat.aversion, 0);
    zk.ok("acl remove /a ip:10.0.0.1:w");

    assert_eq!(acl_of(&server, "/a"), ["world:anyone:ra", "ip:10.0.0.1:r", "ip:10.0.0.1:c"]);
}

#[test]
fn auth_stands_for_the_credentials_of_the_command() {
    let (server, zk) = in_memory();
    zk.ok(&format!("{AUTH_AS_BOB} create /a --acl auth::cdrwa"));

    for _ in 0..2 {
        zk.ok(&format!("{AUTH_AS_BOB} {AUTH_AS_EVE} acl add /a auth::cdrwa"));
        assert_eq!(acl_of(&server, "/a"), [full_access_for("bob"), full_access_for("eve")]);
        assert_eq!(server.node("/a").unwrap().stat.aversion, 1);
    }
    zk.run(&format!("{AUTH_AS_BOB} acl remove --yes /a auth::cdrwa")).warns(&["need to undo it"]);
    assert_eq!(acl_of(&server, "/a"), [full_access_for("eve")]);

    zk.run("acl add / auth::r").fails(exit::ERROR, &["no credentials", "nothing was changed"]);
    zk.run_with_stdin("shell", "addauth digest eve:pw\nacl add / auth::r").ok();
    assert_eq!(acl_of(&server, "/")[1], format!("{}:r", id_of("eve")));
}

#[test]
fn an_auth_entry_that_names_other_credentials_is_refused() {
    let (server, zk) = in_memory();
    zk.ok(&format!("{AUTH_AS_BOB} create /a --acl auth::cdrwa,{}:rw", id_of("eve")));

    for command in ["add", "remove", "remove -Rn"] {
        for name in
            ["eve", "eve:hunter2", "eve:", "bob:hunter2", ":hunter2", "digest:eve:pw", "digest:bob:hunter2", "sasl:bob"]
        {
            let outcome = zk.run(&format!("{AUTH_AS_BOB} acl {command} /a auth:{name}:w"));

            assert!(!outcome.stderr.contains("hunter2"), "{outcome}");
            outcome.fails(exit::USAGE, &["auth::PERMISSIONS", "zk digest", "nothing was changed"]);
        }
    }
    assert_eq!(server.node("/a").unwrap().stat.aversion, 0);
}

#[test]
fn an_auth_entry_that_names_own_credentials_stands_for_only_those() {
    for name in ["eve", "eve:", "eve:pw", "digest:eve:pw", &digest_id("eve", "pw"), ":", "\"\""] {
        let (server, zk) = in_memory();
        zk.ok(&format!("{AUTH_AS_BOB} {AUTH_AS_EVE} create /a --acl auth::cdrwa"));

        let entry = format!("auth:{name}:w");
        let mut remove =
            zk.command(&["--auth", "digest:bob:pw", "--auth", "digest:eve:pw", "acl", "remove", "/a", &entry]);
        Outcome::of(remove.output().unwrap()).ok();

        let of_bob = if name.contains("eve") { "cdrwa" } else { "cdra" };
        let expected = [format!("{}:{of_bob}", id_of("bob")), format!("{}:cdra", id_of("eve"))];
        assert_eq!(acl_of(&server, "/a"), expected, "{name}");
    }
}

#[test]
fn an_auth_entry_may_name_the_own_sasl_user() {
    let server = TestServer::builder().sasl_user("bob", "pw").start().unwrap();
    let zk = Zk::on(server.connect_string());
    let as_bob = |line: &str| zk.run(&format!("--sasl digest-md5:bob:pw {line}"));
    as_bob("create /a --acl auth::ra").ok();

    as_bob("acl add /a auth:bob:w auth:bob:pw:c").ok();
    as_bob("acl add /a auth:eve:d").fails(exit::USAGE, &["zk digest"]);

    assert_eq!(acl_of(&server, "/a"), ["sasl:bob:crwa"]);
}

#[test]
fn a_removal_fails_if_no_node_has_the_identity_of_an_entry() {
    let (server, zk) = in_memory();
    zk.ok("create /a");
    zk.ok("create /a/b --acl world:anyone:ra,ip:10.0.0.1:r");

    for (line, entry) in
        [("/a ip:10.0.0.1:r", 1), ("-Rn /a ip:10.0.0.2:r", 1), ("-R /a ip:10.0.0.1:r ip:10.0.0.2:r", 2)]
    {
        zk.run(&format!("acl remove {line}")).fails(exit::CONFLICT, &[&format!("identity of entry {entry}"), "-f"]);
    }
    // The identity is right, and lacks this permission already.
    zk.ok("acl remove -R /a ip:10.0.0.1:w");
    assert_eq!(acl_of(&server, "/a/b"), ["world:anyone:ra", "ip:10.0.0.1:r"]);

    zk.ok("acl remove -f -R /a ip:10.0.0.1:r ip:10.0.0.2:r");

    assert_eq!(acl_of(&server, "/a/b"), ["world:anyone:ra"]);
}

fn start_keeper(version: Version) -> (TestServer, Zk) {
    let keeper = TestServer::builder().version(version).super_digest(&digest_id("super", "test")).start().unwrap();
    let zk = Zk::on(keeper.connect_string());
    (keeper, zk)
}

#[test]
fn an_acl_whose_open_entry_keeper_would_drop_is_refused_before_the_first_write() {
    let eve = format!("{}:r", id_of("eve"));
    for version in [Version::Keeper, Version::Keeper26] {
        let (keeper, zk) = start_keeper(version);
        zk.ok(&format!("{AUTH_AS_BOB} create /t --acl auth::cdrwa"));
        zk.ok(&format!("{AUTH_AS_BOB} create /t/open --acl world:anyone:cdrwa"));
        let before = keeper.dump("/");

        // The super user passes every ACL, so no trial can show that an entry is dropped.
        for (credentials, advice) in [(AUTH_AS_BOB, "does not have both"), (AUTH_AS_SUPER, "cannot test")] {
            for command in ["add -R /t", "add -Rn /t", "add /t/open"] {
                zk.run(&format!("{credentials} acl {command} {eve}"))
                    .fails(exit::ERROR, &["drops world:anyone:cdrwa", advice, "nothing was changed"]);
            }
        }
        zk.run(&format!("{AUTH_AS_BOB} acl set -R /t world:anyone:cdrwa {eve}"))
            .fails(exit::ERROR, &["drops world:anyone:cdrwa", "nothing was changed"]);

        assert_eq!(keeper.dump("/"), before);
        zk.ok(&format!("{AUTH_AS_BOB} acl add /t {eve}"));
    }
}

/// Starts a server that keeps the open entry, as fixed releases of Keeper do. The proxy makes it
/// look like Keeper: it turns `exists /keeper` into `exists /`, whose `czxid` is 0 too.
fn start_fixed_keeper() -> (TestServer, Proxy, Zk) {
    let (server, _) = server_with_super_user_and_quotas();
    let proxy = Proxy::start_with(server.address(), |mut client, mut server| {
        loop {
            let mut request = read_frame(client)?;
            // The opcode, the path and the watch flag follow the length and the xid.
            if request.ends_with(b"\0\0\0\x03\0\0\0\x07/keeper\0") {
                request = [&14_u32.to_be_bytes(), &request[4..12], b"\0\0\0\x01/\0"].concat();
            }
            server.write_all(&request)?;
            client.write_all(&read_frame(server)?)?;
        }
    })
    .unwrap();
    let zk = Zk::on(proxy.address().to_string());
    (server, proxy, zk)
}

#[test]
fn acl_set_needs_confirmation_if_no_trial_shows_whether_keeper_drops_the_open_entry() {
    let (server, _proxy, zk) = start_fixed_keeper();
    zk.ok("create -p /t/a");
    let set = |target: &str| zk.run(&format!("{AUTH_AS_SUPER} acl set {target} world:anyone:cdrwa ip:10.0.0.1:r"));

    set("/t/a").fails(exit::USAGE, &["cannot test"]);
    set("--yes /t/a").warns(&["drops world:anyone:cdrwa", "cannot test"]);

    assert_eq!(acl_of(&server, "/t/a"), ["world:anyone:cdrwa", "ip:10.0.0.1:r"]);
    // That ACL now shows that the server keeps the entry.
    set("/t/a").ok();
    assert!(!stderr_of_success(set("-R /t")).contains("drops"));
}

#[test]
fn a_stored_acl_shows_an_edit_that_keeper_keeps_the_open_entry() {
    let (server, _proxy, zk) = start_fixed_keeper();
    zk.ok("create /t");
    let edit = |line: &str| zk.run(&format!("{AUTH_AS_SUPER} acl {line}"));
    edit("add -R /t ip:10.0.0.2:r").fails(exit::ERROR, &["cannot test"]);
    zk.ok("create /t/a --acl world:anyone:cdrwa,ip:10.0.0.1:r");

    edit("add -R /t ip:10.0.0.2:r").ok();
    edit("remove /t/a ip:10.0.0.1:r").ok();

    for path in ["/t", "/t/a"] {
        assert_eq!(acl_of(&server, path), ["world:anyone:cdrwa", "ip:10.0.0.2:r"]);
    }
}

#[test]
fn the_super_user_can_add_an_entry_to_an_open_node_of_zookeeper() {
    let (server, zk) = server_with_super_user_and_quotas();
    zk.ok("create /a");

    zk.ok(&format!("{AUTH_AS_SUPER} acl add /a ip:10.0.0.1:r"));

    assert_eq!(acl_of(&server, "/a"), ["world:anyone:cdrwa", "ip:10.0.0.1:r"]);
}

#[test]
fn an_open_node_that_appears_on_keeper_after_the_check_stays_open() {
    let (keeper, zk) = start_keeper(Version::Keeper26);
    zk.ok(&format!("{AUTH_AS_BOB} create /t --acl auth::cdrwa"));
    let mut late_node = Some(format!("{AUTH_AS_BOB} create /t/open --acl world:anyone:cdrwa"));
    // The trials follow the walk of the check.
    let proxy = proxy_with_reply_hook(keeper.address(), move |op| {
        if let Some(line) = late_node.take_if(|_| op == OpCode::Multi) {
            zk.ok(&line);
        }
        ReplyAction::Forward
    });

    Zk::on(proxy.address().to_string())
        .run(&format!("{AUTH_AS_BOB} acl add -R /t {}:r", id_of("eve")))
        .fails(exit::ERROR, &["/t/open: ClickHouse Keeper", "1 nodes have the new ACL"]);

    assert_eq!(keeper.node("/t/open").unwrap().stat.aversion, 0);
}

#[test]
fn world_entries_with_fewer_permissions_are_dropped_only_by_the_old_keeper() {
    for (version, is_dropped) in [(Version::Keeper, true), (Version::Keeper26, false)] {
        let (_keeper, zk) = start_keeper(version);
        zk.ok(&format!("{AUTH_AS_BOB} create /a --acl auth::cdrwa"));
        for perms in ["r", "w", "c", "da", "cdra", "cdrw"] {
            let warnings =
                stderr_of_success(zk.run(&format!("{AUTH_AS_BOB} acl add --yes -n /a world:anyone:{perms}")));

            assert_eq!(warnings.contains("the server drops"), is_dropped, "{version:?} {perms}: {warnings}");
        }
    }
}

#[test]
fn one_node_of_each_new_acl_is_written_before_the_others() {
    const TENANTS: usize = 3;
    let server = Arc::new(TestServer::start().unwrap());
    let zk = Zk::on(server.connect_string());
    for tenant in 0..TENANTS {
        let acl = format!("--acl world:anyone:cdrwa,ip:10.0.0.{tenant}:r");
        let lines = ["", "/a", "/b"].map(|child| format!("create /t{tenant}{child} {acl}\n"));
        zk.run_with_stdin("shell", lines.concat()).ok();
    }
    // How many tenants have an edited node after each write.
    let (sender, counts) = std::sync::mpsc::channel();
    let proxy = proxy_with_reply_hook(server.address(), move |op| {
        let is_edited = |tenant: &usize| server.dump(&format!("/t{tenant}")).iter().any(|node| node.stat.aversion > 0);
        if op == OpCode::SetAcl {
            sender.send((0..TENANTS).filter(is_edited).count()).unwrap();
        }
        ReplyAction::Forward
    });

    let edited = Zk::on(proxy.address().to_string()).run("--json acl add -R --no-preserve-root / ip:10.0.1.1:r");

    // The root has a fourth ACL, and its turn comes first.
    assert_eq!(json_lines(edited.stdout_text())[0]["set"], 10, "{edited}");
    assert_eq!(Vec::from_iter(counts.try_iter()), [0, 1, 2, 3, 3, 3, 3, 3, 3, 3]);
}

#[test]
fn a_removal_that_locks_the_command_out_reaches_all_nodes_of_different_acls() {
    on_each_server("acl-edit-samples", |zk| {
        let bob = full_access_for("bob");
        for (path, other) in [("/t", "ann"), ("/t/a", "eve"), ("/t/b", "eve")] {
            zk.ok(&format!("{AUTH_AS_BOB} create {path} --acl {bob},{}", full_access_for(other)));
        }

        zk.run(&format!("{AUTH_AS_BOB} --json --yes acl remove -R /t {bob}")).exits_with(
            0,
            "{\"path\":\"/t\",\"set\":3}\n",
            &["need to undo it"],
        );
    });
}

#[test]
fn an_empty_result_and_invalid_entries_change_nothing() {
    let (server, zk) = in_memory();
    zk.ok("create /a --acl world:anyone:cdrwa,ip:127.0.0.1:cdrwa");
    zk.ok("create /a/b");

    for option in ["", "--dry-run"] {
        zk.run(&format!("acl remove -R {option} /a world:anyone:cdrwa"))
            .fails(exit::USAGE, &["/a/b", "would grant no permission", "nothing was changed"]);
    }
    for command in ["add", "remove"] {
        zk.run(&format!("acl {command} /a world:anyone:")).fails(exit::USAGE, &["names no permission"]);
        zk.run(&format!("acl {command} /a digest:bob:pw:r")).fails(exit::USAGE, &["not a password"]);
        zk.run(&format!("acl {command} /a ip:nowhere:r")).fails(exit::ERROR, &["invalid ACL"]);
        zk.run(&format!("acl {command} -R /a/ world:anyone:r")).fails(exit::USAGE, &[]);
        zk.run(&format!("acl {command} -R /none world:anyone:r")).fails(exit::NO_NODE, &[]);
    }
    assert!(server.dump("/a").iter().all(|node| node.stat.aversion == 0));
}

#[test]
fn a_node_with_masked_hashes_is_reported_and_skipped() {
    on_each_server("acl-masked", |zk| {
        let acl = format!("{},world:anyone:r", full_access_for("bob"));
        zk.ok("create /t");
        zk.ok(&format!("{AUTH_AS_BOB} create /t/b --acl {acl}"));

        // The masked ACL seems not to contain bob's id, but that must not count as success.
        for option in ["", "-n"] {
            zk.run(&format!("acl remove {option} /t/b {}", full_access_for("bob"))).fails(exit::NO_AUTH, &["/t/b"]);
        }
        zk.run(&format!("acl add -R /t {}:r", id_of("eve")))
            .fails(exit::NO_AUTH, &["/t/b", "1 nodes have the new ACL", "1 were skipped"]);

        assert_eq!(zk.ok(&format!("{AUTH_AS_BOB} acl get -R /t/b")), format!("/t/b {acl}\n"));
    });
}

#[test]
fn a_dry_run_prints_the_risks_and_the_changes() {
    let (server, zk) = in_memory();
    zk.ok("create /a");
    zk.ok("create /a/b --acl ip:127.0.0.1:ra");

    zk.run("acl add -Rn /a world:anyone:r").exits_with(
        exit::USAGE,
        "~ /a/b acl ip:127.0.0.1:ra -> ip:127.0.0.1:ra,world:anyone:r\n",
        &["/a/b is protected"],
    );
    zk.run("acl remove --yes -n /a/b ip:127.0.0.1:a").exits_with(
        0,
        "~ /a/b acl ip:127.0.0.1:ra -> ip:127.0.0.1:r\n",
        &["need to undo it"],
    );
    assert_eq!(acl_of(&server, "/a/b"), ["ip:127.0.0.1:ra"]);
}

#[test]
fn on_a_terminal_a_lockout_needs_confirmation() {
    if without_terminal() {
        return;
    }
    let (server, zk) = in_memory();
    zk.ok("create /a");
    for (answer, acl) in [("n\n", "world:anyone:cdrwa"), ("y\n", "world:anyone:cdrw")] {
        let shown = type_into(&zk.command(&["acl", "remove", "/a", "world:anyone:a"]), answer);

        assert!(shown.contains("undo it. Go on?"), "{shown}");
        assert_eq!(acl_of(&server, "/a"), [acl]);
    }
}

#[test]
fn revoking_and_granting_read_reaches_the_whole_tree() {
    on_each_server("acl-edit-read", |zk| {
        zk.ok("create -p /t/a/b/c");

        assert_eq!(zk.json("acl remove -R /t world:anyone:r")[0]["set"], 4);
        zk.run("acl remove -R /t world:anyone:w").fails(exit::NO_AUTH, &["the nodes below it are left out"]);
        zk.run("acl add --yes -R /t world:anyone:rw").warns(&["cannot be checked, as those below /t"]);

        assert_eq!(zk.ok("find /t --acl world:anyone:cdrwa").lines().count(), 4);
    });
}

#[test]
fn a_concurrent_change_of_the_acl_is_kept() {
    for option in ["", "-R"] {
        let (server, zk) = in_memory();
        zk.ok("create /a");
        // Another client adds an entry after each of the first five reads of the ACL.
        let mut addresses = 1..=5;
        let proxy = proxy_with_reply_hook(server.address(), move |op| {
            if let Some(number) = (op == OpCode::GetAcl).then(|| addresses.next()).flatten() {
                zk.ok(&format!("acl add /a ip:10.0.0.{number}:r"));
            }
            ReplyAction::Forward
        });

        Zk::on(proxy.address().to_string()).ok(&format!("acl add {option} /a ip:10.0.0.6:r"));

        let added = Vec::from_iter((1..=6).map(|number| format!("ip:10.0.0.{number}:r")));
        assert_eq!(acl_of(&server, "/a")[1..], added);
    }
}

#[test]
fn after_a_lost_reply_the_acl_shows_whether_the_edit_was_applied() {
    for option in ["", "-R"] {
        let (server, zk) = in_memory();
        zk.ok("create /a");

        server.cut_after(OpCode::SetAcl);
        assert_eq!(zk.json(&format!("acl remove {option} /a world:anyone:w"))[0]["set"], 1);
        assert_eq!(server.node("/a").unwrap().stat.aversion, 1);

        // This edit makes the ACL unreadable.
        server.cut_after(OpCode::SetAcl);
        zk.run(&format!("acl remove --yes {option} /a world:anyone:ra")).fails(exit::CONNECTION, &["/a"]);
    }
}

#[test]
fn acl_set_warns_if_it_replaces_acls_that_differ() {
    let (_server, zk) = in_memory();
    zk.ok("create /t --acl world:anyone:cdrwa,ip:10.0.0.1:r");
    zk.ok("create /t/reordered --acl ip:10.0.0.1:r,world:anyone:cdrwa");
    // The command cannot replace this ACL, so it does not count.
    zk.ok("create /t/foreign --acl world:anyone:r");
    let skipping = zk.run("acl set -Rn /t ip:127.0.0.1:cdrwa");
    assert!(skipping.code == Some(exit::NO_AUTH) && !skipping.stderr.contains("differ"), "{skipping}");
    zk.ok("rm /t/foreign");
    zk.ok("create /t/other");

    zk.run("acl set -R /t ip:127.0.0.1:cdrwa").warns(&["those of /t and /t/other", "zk acl add", "zk acl remove"]);
    zk.ok("acl set -R /t ip:127.0.0.1:cdrwa");
}

#[cfg(unix)]
#[test]
fn the_warning_of_acl_set_follows_the_result() {
    let (_server, zk) = in_memory();
    zk.ok("create /t");
    zk.ok("create /t/a --acl ip:127.0.0.1:ra");

    let joined = zk.run_in_bash("zk --json acl set -R /t ip:127.0.0.1:cdrwa 2>&1").ok();

    let (result, warning) = joined.split_once('\n').unwrap();
    assert_eq!(json_lines(result)[0]["set"], 2);
    assert!(warning.starts_with("zk: warning: -R replaces"), "{joined}");
}

#[test]
fn an_edit_that_lands_on_a_recreated_node_is_reported() {
    for option in ["", "-R"] {
        let (server, zk) = in_memory();
        zk.ok("create /a");
        let proxy = proxy_with_reply_hook(server.address(), move |op| {
            if op == OpCode::GetAcl {
                zk.run_with_stdin("multi", "delete /a\ncreate /a\n").ok();
            }
            ReplyAction::Forward
        });

        let outcome = Zk::on(proxy.connect_string()).run(&format!("acl add {option} /a ip:10.0.0.1:r"));

        outcome.fails(exit::CONFLICT, &["/a: the node was recreated meanwhile"]);
    }
}

#[test]
fn auth_is_refused_if_the_server_cannot_tell_the_ids_of_the_session() {
    let server = TestServer::builder().version(Version::V3_5).start().unwrap();
    let zk = Zk::on(server.connect_string());
    zk.ok("create /a");

    zk.run(&format!("{AUTH_AS_BOB} acl add /a auth::r")).fails(exit::ERROR, &["cannot tell which ids", "before 3.7"]);

    assert_eq!(acl_of(&server, "/a"), ["world:anyone:cdrwa"]);
}

#[test]
fn a_dry_run_reports_a_node_whose_acl_the_command_may_not_change() {
    let (_server, zk) = in_memory();
    zk.ok("create /a");
    zk.set_irreversible_acl("/a", "world:anyone:r");

    zk.run("acl add --dry-run /a ip:10.0.0.1:r").fails(exit::NO_AUTH, &["/a: permission missing"]);
}

#[test]
fn an_edit_keeps_the_last_entry_if_another_client_removes_the_rest_meanwhile() {
    for option in ["", "-R"] {
        for change_after_read in 1.. {
            let (server, zk) = in_memory();
            zk.ok("create /a --acl world:anyone:ra,ip:127.0.0.1:ra");
            let mut reads = 0;
            let proxy = proxy_with_reply_hook(server.address(), move |op| {
                reads += usize::from(op == OpCode::GetAcl);
                if op == OpCode::GetAcl && reads == change_after_read {
                    zk.ok("acl set /a world:anyone:ra");
                }
                ReplyAction::Forward
            });

            let outcome = Zk::on(proxy.connect_string()).run(&format!("acl remove {option} /a world:anyone:ra"));

            // From here on, the command has finished before the other client's change.
            if outcome.code == Some(0) {
                assert!(change_after_read > 1, "the ACL never changed in time");
                assert_eq!(acl_of(&server, "/a"), ["ip:127.0.0.1:ra"]);
                break;
            }
            outcome.fails(exit::USAGE, &["/a: the ACL would grant no permission"]);
            assert_eq!(acl_of(&server, "/a"), ["world:anyone:ra"]);
        }
    }
}
