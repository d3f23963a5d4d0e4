//! Safeguards against unintended changes and deletions: overlapping trees, `/zookeeper`, swapped
//! arguments, and concurrent writers.
//!
//! Error messages end with the side that failed, as in `(server 127.0.0.1:2181, target)`.

use super::{
    AUTH_AS_SUPER, ReplyAction, full_access_for, proxy_with_reply_hook, server_with_super_user_and_quotas,
    stderr_of_success,
};
use crate::prelude::*;

#[test]
fn a_mirror_detects_overlapping_trees_despite_chroots_and_host_aliases() {
    on_each_server("overlap", |zk| {
        zk.ok("create -p /app/v2/db host=db1");
        zk.ok("create /app/other keep");
        let before = zk.ok("ls -l -R /");
        let servers = zk.servers();
        let alias = zk.servers().replace("127.0.0.1", "localhost");

        for line in [
            format!("-s {servers}/app/v2 mirror / / --no-preserve-root --other {servers}/app"),
            format!("-s {servers}/app mirror / / --no-preserve-root --other {alias}/app/v2 --follow"),
            format!("-s {servers}/app mirror /v2 /app --other {alias} --dry-run"),
            format!("mirror /app /app/new/copy --other {alias}"),
            format!("mirror / / --no-preserve-root --other {alias}"),
        ] {
            zk.run(&line).fails(exit::USAGE, &["overlap", "the same ensemble"]);
        }

        assert_eq!(zk.ok("ls -l -R /"), before);
        // Trees that do not overlap may be on the same ensemble.
        stderr_of_success(zk.run(&format!("-s {servers}/app/v2 mirror / /beside --other {alias}")));
    });
}

// Different addresses may belong to one ensemble. To detect that, `mirror` commits empty
// transactions on both sides, and compares their zxids. These two ensembles start at the same zxid,
// and must still be told apart.
#[test]
fn two_ensembles_with_the_same_history_do_not_overlap() {
    let [(_old, on_old), (new, on_new)] = [in_memory(), in_memory()];
    on_old.ok("create /a old");
    on_new.ok("create /a new");

    let stderr =
        stderr_of_success(on_old.run(&format!("mirror / / --no-preserve-root --other {}", new.connect_string())));

    assert_eq!(stderr, "zk: 0 nodes created, 1 changed, 0 deleted\n");
    assert_eq!(on_new.ok("get /a").as_str(), "old");
}

#[test]
fn a_copy_into_a_node_above_the_source_never_replaces_the_source() {
    let (_server, zk) = in_memory();
    zk.ok("create -p /app/v2/db new");
    zk.ok("cp -r --overwrite /app/v2 /app");
    // The copy of this node would be `/app/v2/db`, which is part of the source.
    zk.ok("create -p /app/v2/v2/db inner");

    zk.run("cp -r --overwrite /app/v2 /app").fails(exit::USAGE, &["/app/v2/v2", "overlap"]);

    assert_eq!([zk.ok("get /app/db"), zk.ok("get /app/v2/db")], ["new", "new"]);
}

#[test]
fn mirror_follow_does_not_copy_changes_of_system_nodes() {
    let [(_old, on_old), (new, on_new)] = [server_with_super_user_and_quotas(), server_with_super_user_and_quotas()];
    let system_nodes = || ["/zookeeper/config", "/zookeeper/quota"].map(|path| new.dump(path));
    let before = system_nodes();
    let auth = temp_file("super-auth", AUTH_AS_SUPER.trim_prefix("--auth ").as_bytes());
    let mut live_mirror = on_old
        .start(&format!("--auth-file {auth} mirror / / --no-preserve-root --other {} --follow", new.connect_string()));
    live_mirror.wait_for_stderr("following");

    on_old.ok(&format!("{AUTH_AS_SUPER} set /zookeeper/config server.1=old"));
    on_old.ok("create /zookeeper/quota/x");
    // Once this later change is mirrored, the mirror has also seen the two above.
    on_old.ok("create /mark");
    on_new.ok("wait /mark --timeout 30s");

    assert_eq!(system_nodes(), before);
    assert_eq!(on_new.ok("ls /zookeeper"), "config\nmirror-%2F\nquota\n");
    live_mirror.signal("INT");
    assert!(live_mirror.wait_for_exit().stderr.contains("zk: 1 nodes created, 0 changed, 0 deleted\n"));
}

#[test]
fn no_recursive_command_writes_system_nodes() {
    let [(_old, zk), (new, on_new)] = [server_with_super_user_and_quotas(), server_with_super_user_and_quotas()];
    zk.ok("create -p /app/zookeeper/config mine");
    on_new.ok("create -p /app/zookeeper/config mine");
    let before = new.dump("/zookeeper");
    let export = zk.ok("export /app");

    // The target `/` is valid, but the copy of `/app/zookeeper` conflicts with `/zookeeper`.
    let refusal = ["/zookeeper: not written, because the servers own"];
    on_new.run(&format!("{AUTH_AS_SUPER} cp -r --overwrite --no-preserve-root /app /")).fails(exit::CONFLICT, &refusal);
    zk.run(&format!(
        "{AUTH_AS_SUPER} -s {}/app mirror / / --no-preserve-root --other {}",
        zk.servers(),
        new.connect_string()
    ))
    .fails(exit::CONFLICT, &refusal);
    // `import` only warns and skips these nodes, because exports of other programs include them.
    assert!(
        stderr_of_success(
            on_new.run_with_stdin(&format!("{AUTH_AS_SUPER} import --overwrite --no-preserve-root /"), export.clone())
        )
        .contains(refusal[0])
    );
    // Naming a target in `/zookeeper` is a usage error.
    on_new
        .run_with_stdin(&format!("{AUTH_AS_SUPER} import --overwrite /zookeeper"), export)
        .fails(exit::USAGE, &["own nodes"]);
    zk.run(&format!("{AUTH_AS_SUPER} mirror /app /quota --other {}/zookeeper", new.connect_string()))
        .fails(exit::USAGE, &["own nodes"]);
    on_new.run("rm -r /zookeeper/quota").fails(exit::USAGE, &["own nodes"]);

    assert_eq!(new.dump("/zookeeper"), before);
}

#[test]
fn system_nodes_of_clickhouse_keeper_are_neither_copied_nor_deleted() {
    let (zookeeper, zk) = in_memory();
    let keeper = TestServer::builder().version(Version::Keeper26).start().unwrap();
    let before = keeper.dump("/keeper");
    zk.ok("create /app x");

    stderr_of_success(zk.run(&format!("mirror / / --no-preserve-root --other {}", keeper.connect_string())));
    stderr_of_success(
        Zk::on(keeper.connect_string())
            .run(&format!("mirror / / --no-preserve-root --other {}", zookeeper.connect_string())),
    );

    assert_eq!(keeper.dump("/keeper"), before);
    assert_eq!(zk.ok("ls /"), "app\nzookeeper\n");
}

/// Creates `/empty` and `/prod`, for a `mirror` whose arguments were swapped by accident.
fn with_swapped_trees() -> (TestServer, Zk) {
    let (server, zk) = in_memory();
    zk.ok("create /empty new");
    zk.ok("create -p /prod/kafka/brokers x");
    (server, zk)
}

#[test]
fn a_mirror_deletes_only_what_its_options_allow() {
    for allowing in ["--delete", "--max-deletes 2"] {
        let (server, zk) = with_swapped_trees();
        let before = server.dump("/");

        for (options, message) in [
            ("", "only the target has /prod/kafka; the same holds for 1 other node (--delete"),
            ("--yes", "only the target has"),
            ("--follow", "only the target has"),
            ("--max-deletes 1", "2 nodes would be deleted"),
            ("--max-deletes 1 --delete --follow", "2 nodes would be deleted"),
        ] {
            zk.run(&format!("mirror /empty /prod {options}"))
                .fails(exit::CONFLICT, &[message, "nothing was changed", "target)"]);
        }
        assert_eq!(zk.run("mirror -n /empty /prod").code, Some(exit::CONFLICT));
        assert_eq!(server.dump("/"), before);

        let messages = stderr_of_success(zk.run(&format!("mirror /empty /prod {allowing}")));
        assert_eq!(messages, "zk: 0 nodes created, 1 changed, 2 deleted\n");
    }
}

#[test]
fn mirror_follow_counts_all_its_deletions_against_the_limit() {
    let (server, zk) = in_memory();
    zk.run_with_stdin("multi", "create /a\ncreate /a/1\ncreate /a/2\ncreate /a/3\n").ok();
    let mut live_mirror = zk.start("mirror /a /b --follow --max-deletes 2");
    live_mirror.wait_for_stderr("following");

    for node in [1, 2] {
        zk.ok(&format!("rm /a/{node}"));
        zk.ok(&format!("wait --gone /b/{node} --timeout 30s"));
    }
    zk.ok("rm /a/3");

    let Exited { status, stderr } = live_mirror.wait_for_exit();
    assert!(
        status.code() == Some(exit::CONFLICT) && stderr.contains("after 2 others, and --max-deletes is 2"),
        "{stderr}"
    );
    assert!(server.get("/b/3").is_some() && !stderr.contains("nothing was changed"), "{stderr}");
}

#[test]
fn replacing_a_root_needs_its_own_option() {
    let backup = temp_file("root-backup", br#"[{"path":"/"},{"path":"/new"}]"#);
    let directory = format!("{backup}.d");
    fs::create_dir_all(format!("{directory}/new")).unwrap();
    // The root is the chroot `/all` or the server's own. Each line changes `/all`.
    for line in [
        "-s SERVER mirror /template / --other SERVER/all",
        "-s SERVER/template mirror / / --other SERVER/all",
        "-s SERVER/all cp -r --overwrite /app /",
        &format!("-s SERVER/all import --overwrite / {backup}"),
        &format!("-s SERVER/all upload --overwrite {directory} /"),
        "-s SERVER/all acl add -R / ip:10.0.0.1:r",
        "-s SERVER acl set -R / world:anyone:ra",
    ] {
        let (server, zk) = in_memory();
        zk.run_with_stdin("shell", "create -p /template/app/new x\ncreate -p /all/app/new").ok();
        let before = server.dump("/all");
        let line = line.replace("SERVER", zk.servers());

        zk.run(&format!("--yes {line}")).fails(exit::USAGE, &["the whole tree", "--no-preserve-root"]);
        assert_eq!(server.dump("/all"), before, "{line}");

        stderr_of_success(zk.run(&format!("{line} --no-preserve-root")));
        assert_ne!(server.dump("/all"), before, "{line}");
    }
}

#[test]
fn a_node_that_cannot_be_read_stops_a_command_that_replaces_nodes() {
    for (unreadable, line) in [
        ("/a/vault", "mirror /a /b"),
        ("/b/vault", "mirror /a /b"),
        ("/a/vault", "mirror /a /b --follow"),
        ("/a/vault", "cp -r --overwrite /a /b"),
    ] {
        let (server, zk) = in_memory();
        zk.run_with_stdin("multi", "create /a new\ncreate /a/vault\ncreate /b\ncreate /b/vault\ncreate /b/key\n").ok();
        zk.set_irreversible_acl(unreadable, &full_access_for("bob"));
        let before = server.dump("/");

        zk.run(line).fails(exit::NO_AUTH, &[&format!("{unreadable}: permission missing"), "nothing was changed"]);

        assert_eq!(server.dump("/"), before, "{line}");
    }
}

#[test]
fn a_source_that_is_missing_or_ephemeral_changes_nothing() {
    let (server, zk) = with_swapped_trees();
    let _owner = zk.hold_ephemeral("/member");
    let before = server.dump("/");

    zk.run("mirror /none /new/copy").fails(exit::NO_NODE, &["/none", "source)"]);
    zk.run("mirror /member /prod").fails(exit::CONFLICT, &["/member: the node is ephemeral"]);
    // Without `--overwrite`, a copy onto an existing node changes nothing either.
    zk.run("cp /empty /").fails(exit::CONFLICT, &["node exists"]);

    assert_eq!(server.dump("/"), before);
}

#[test]
fn a_node_of_another_session_is_not_overwritten() {
    on_each_server("foreign", |zk| {
        zk.ok("create /a");
        zk.ok("create /a/leader copy --acl world:anyone:rwa");
        zk.ok("create /b");
        let _owner = zk.hold_ephemeral("/b/leader me");

        zk.run("cp -r --overwrite /a /b")
            .fails(exit::CONFLICT, &["/b/leader: the node is ephemeral, and belongs to session"]);
        zk.run_with_stdin("import --overwrite /b", zk.ok("export --acl /a"))
            .fails(exit::CONFLICT, &["/b/leader: the node is ephemeral"]);
        zk.run("mirror /a /b").fails(exit::CONFLICT, &["/b/leader: the node is ephemeral", "target)"]);
        let mut live_mirror = zk.start("mirror /a /b --follow");
        live_mirror.wait_for_stderr("following");
        zk.ok("set /a/leader again");
        assert!(live_mirror.stderr_line().contains("/b/leader: the node is ephemeral"));

        assert_eq!([zk.ok("get /b/leader"), zk.ok("acl get /b/leader")], ["me", "world:anyone:cdrwa\n"]);
    });
}

#[test]
fn an_edit_is_not_written_to_a_node_that_was_created_again() {
    let (_server, zk) = in_memory();
    zk.ok("create /a x");
    // The editor recreates the node with `zk` (`$PROGRAM`), and then saves its file (`$0`).
    let editor = r#"sh -c '"$PROGRAM" rm /a; "$PROGRAM" create /a theirs >/dev/null; echo mine > $0'"#;
    let mut command = zk.command(&["edit", "/a"]);
    command.env("VISUAL", editor).env("PROGRAM", crate::zk_binary()).env("TMPDIR", env!("CARGO_TARGET_TMPDIR"));

    Outcome::of(command.output().unwrap()).fails(exit::CONFLICT, &["the node was changed meanwhile; your text is in"]);

    assert_eq!(zk.ok("get /a"), "theirs");
}

#[test]
fn a_mirror_does_not_delete_a_node_that_was_created_again_after_the_comparison() {
    let (server, zk) = in_memory();
    zk.ok("create -p /a/new");
    zk.ok("create -p /b/old");
    let other = zk_blocking::connect(&server.connect_string()).unwrap();
    let proxy = proxy_with_reply_hook(server.address(), move |op| {
        // `mirror` has compared the trees and created `/b/new`. It deletes `/b/old` next.
        if op == OpCode::Multi {
            other.delete("/b/old").wait().unwrap();
            other.create("/b/old", b"theirs").wait().unwrap();
        }
        ReplyAction::Forward
    });

    Zk::on(proxy.connect_string())
        .run("mirror --delete /a /b")
        .fails(exit::CONFLICT, &["/b/old: another client has changed"]);

    assert_eq!(zk.ok("get /b/old"), "theirs");
}

#[test]
fn a_node_that_changes_between_read_and_write_keeps_the_change() {
    for (line, path) in
        [("cp --no-acl --overwrite /a /b", "/b"), ("quota /a --bytes 9", "/zookeeper/quota/a/zookeeper_limits")]
    {
        let (server, zk) = in_memory();
        for line in ["create /a 1", "create /b 2", "quota /a --nodes 5"] {
            zk.ok(line);
        }
        let other = zk_blocking::connect(&server.connect_string()).unwrap();
        let proxy = proxy_with_reply_hook(server.address(), move |_| {
            // Change the node after every request, so any version that `zk` has read is stale.
            other.set_data(path, b"count=7").wait().unwrap();
            ReplyAction::Forward
        });

        Zk::on(proxy.connect_string()).run(line).fails(exit::CONFLICT, &[path]);
    }
}

#[test]
fn a_failure_names_its_side_and_server() {
    let [(old, zk), (new, on_new)] = [in_memory(), in_memory()];
    let on_closed_port = Zk::without_server();
    let old = old.connect_string();
    let new = new.connect_string();
    zk.ok("create -p /a/b");
    on_new.ok("create /a --acl world:anyone:r");

    zk.run(&format!("mirror /a /a --other {new}")).fails(exit::NO_AUTH, &[&format!("(server {new}, target)")]);
    zk.run(&format!("mirror /x /a --other {new}")).fails(exit::NO_NODE, &[&format!("(server {old}, source)")]);
    zk.run(&format!("diff /x /a --other {new}")).fails(exit::NO_NODE, &[&format!("(server {old}, first tree)")]);
    zk.run(&format!("diff /a/b /x --other {new}")).fails(exit::NO_NODE, &[&format!("(server {new}, second tree)")]);
    zk.run("cp -r /a /x/y").fails(exit::NO_NODE, &[&format!("(server {old}, target)")]);
    zk.run("--json cp /x /y").fails(exit::NO_NODE, &[r#""side":"source""#]);
    let unreachable = format!("(server {}, target)", on_closed_port.servers());
    zk.times_out(&format!("mirror /a /a --other {}", on_closed_port.servers()), exit::CONNECTION, &[&unreachable]);
    on_closed_port.times_out(&format!("mirror /a /a --other {new}"), exit::CONNECTION, &["(source)"]);
}

/// Returns a server on which a mirror from `/a` to `/b` first sets the data of `/b`, and then
/// deletes `/b/old`.
fn with_node_to_delete() -> (TestServer, Zk) {
    let (server, zk) = in_memory();
    zk.run_with_stdin("multi", "create /a new\ncreate /b old\ncreate /b/old\n").ok();
    (server, zk)
}

#[test]
fn a_mirror_keeps_a_node_that_changes_just_before_its_deletion() {
    let (server, zk) = with_node_to_delete();
    // The `exists` after the write is the last check before the deletion.
    let proxy = proxy_with_reply_hook(server.address(), move |op| {
        if op == OpCode::Exists && zk.ok("get /b") == "new" {
            zk.ok("set /b/old theirs");
        }
        ReplyAction::Forward
    });

    Zk::on(proxy.connect_string()).run("mirror --delete /a /b").fails(exit::CONFLICT, &["/b/old"]);

    assert_eq!(server.node("/b/old").unwrap().data.unwrap(), "theirs");
}

#[test]
fn a_mirror_fails_if_the_reply_to_a_deletion_is_lost() {
    let (server, zk) = with_node_to_delete();
    let proxy = proxy_with_reply_hook(server.address(), move |op| {
        let is_deletion = matches!(op, OpCode::Multi | OpCode::Delete) && zk.ok("ls /b").is_empty();
        if is_deletion { ReplyAction::Disconnect } else { ReplyAction::Forward }
    });

    Zk::on(proxy.connect_string()).run("mirror --delete /a /b").fails(exit::CONNECTION, &["/b/old", "connection lost"]);
}

#[test]
fn a_copy_fails_if_the_reply_to_a_counter_step_is_lost() {
    let (server, zk) = in_memory();
    zk.run_with_stdin("multi", "create /a\ncreate -s /a/n-\ndelete /a/n-0000000000\n").ok();
    let other = zk_blocking::connect(&server.connect_string()).unwrap();
    let proxy = proxy_with_reply_hook(server.address(), move |op| {
        let has_advanced = other.exists("/b").wait().unwrap().is_some_and(|stat| stat.cversion > 0);
        if op == OpCode::Multi && has_advanced { ReplyAction::Disconnect } else { ReplyAction::Forward }
    });

    let outcome = Zk::on(proxy.connect_string()).run("cp -r /a /b");

    outcome.fails(exit::CONNECTION, &["/b", "sequential numbers may repeat"]);
}

#[test]
fn a_mirror_changes_nothing_if_a_hard_quota_has_no_room_for_a_counter_step() {
    let (server, zk) = server_with_super_user_and_quotas();
    zk.run_with_stdin("multi", "create /a new\ncreate -s /a/n-\ndelete /a/n-0000000000\ncreate /b old\n").ok();
    stderr_of_success(zk.run("quota /b --hard-nodes 1"));
    let before = server.dump("/");

    zk.run("mirror /a /b --no-quotas").fails(exit::ERROR, &["/b: the hard quota has no room"]);
    assert_eq!(server.dump("/"), before);

    stderr_of_success(zk.run("mirror /a /b --no-quotas --no-counters"));
    assert_eq!(zk.ok("get /b"), "new");
}

/// `cp -r /a/b /a` would copy `/a/b/b` onto `/a/b`.
#[test]
fn a_copy_never_replaces_its_source_with_a_node_that_appears_meanwhile() {
    for create_after_request in 1.. {
        let (server, zk) = in_memory();
        zk.ok("create -p /a/b source");
        let mut requests = 0;
        let proxy = proxy_with_reply_hook(server.address(), move |_| {
            requests += 1;
            if requests == create_after_request {
                zk.ok("create /a/b/b theirs");
            }
            ReplyAction::Forward
        });

        let outcome = Zk::on(proxy.connect_string()).run("cp -r --overwrite /a/b /a");

        assert_eq!(server.node("/a/b").unwrap().data.unwrap(), "source", "{outcome}");
        // From here on, the node appears after the copy has listed the children.
        if outcome.code == Some(0) {
            assert!(create_after_request > 1, "the node never appeared in time");
            break;
        }
        outcome.fails(exit::USAGE, &["/a/b/b", "would replace the source"]);
    }
}

#[test]
fn rm_fails_if_another_client_keeps_the_tree_from_becoming_empty() {
    let (server, zk) = in_memory();
    zk.ok("create -p /a/0");
    let other = zk_blocking::connect(&server.connect_string()).unwrap();
    let mut child = 0;
    // Each child list is outdated when it arrives.
    let proxy = proxy_with_reply_hook(server.address(), move |_| {
        _ = other.delete(&format!("/a/{child}")).wait();
        child += 1;
        other.create(&format!("/a/{child}"), &b""[..]).wait().unwrap();
        ReplyAction::Forward
    });

    Zk::on(proxy.connect_string()).run("rm -r /a").fails(exit::CONFLICT, &["/a: not empty after"]);
}

#[test]
fn set_with_create_retries_and_then_fails_if_another_client_creates_and_deletes_the_node() {
    for (interferences, code) in [(1, 0), (usize::MAX, exit::CONFLICT)] {
        let (server, _) = in_memory();
        let other = zk_blocking::connect(&server.connect_string()).unwrap();
        let mut created = 0;
        // The node is missing at each `setData`, and exists at each create.
        let proxy = proxy_with_reply_hook(server.address(), move |op| {
            match op {
                OpCode::SetData if created < interferences => {
                    created += 1;
                    other.create("/a", &b"theirs"[..]).wait().unwrap();
                }
                OpCode::Create | OpCode::Create2 => other.delete("/a").wait().unwrap_or_default(),
                _ => {}
            }
            ReplyAction::Forward
        });

        let outcome = Zk::on(proxy.connect_string()).run("set --create /a mine");

        assert_eq!(outcome.code, Some(code), "{outcome}");
        assert_eq!(outcome.stderr.contains("keep creating and deleting"), code != 0, "{outcome}");
    }
}

/// Before 3.8.4, `exists` gives the version of a node that the command may not read.
#[test]
fn an_import_overwrites_a_write_only_node_if_the_server_shows_its_version() {
    let server = TestServer::builder().version(Version::V3_8).start().unwrap();
    let zk = Zk::on(server.connect_string());
    zk.ok("create /t old");
    zk.set_irreversible_acl("/t", "world:anyone:w");

    stderr_of_success(zk.run_with_stdin("import --overwrite /t", r#"[{"path":"/","data":"new"}]"#));

    assert_eq!(server.node("/t").unwrap().data.unwrap(), "new");
}

#[test]
fn an_import_skips_numbers_rather_than_repeat_them_if_it_cannot_read_a_counter() {
    let server = TestServer::builder().version(Version::V3_8).start().unwrap();
    let zk = Zk::on(server.connect_string());
    zk.run_with_stdin("multi", "create /t\ncreate /t/a\ncreate /t/b\n").ok();
    zk.set_irreversible_acl("/t", "world:anyone:cdw");

    stderr_of_success(zk.run_with_stdin("import --overwrite /t", r#"[{"path":"/","counter":5}]"#));

    // The counter was at 2, and the import has advanced it by all five steps.
    assert_eq!(zk.ok("create --sequential /t/n- --acl world:anyone:r"), "/t/n-0000000007\n");
}
