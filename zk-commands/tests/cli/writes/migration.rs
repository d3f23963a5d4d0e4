//! Migration with `zk mirror`, `cp` and `import`. A copy keeps the sequence counters, ACLs and
//! quotas that applications depend on. `mirror` also reports its progress, and outages.
//!
//! Suppose that `/old/ids` has had six sequential children, all deleted since. A new node would
//! start at 0 and repeat those ids, so `zk` advances the copy's counter by six steps.

use zk_blocking::{
    ErrorCode,
    acl::digest_id,
    path,
    recipes::{Lock, Utf8, WorkQueue},
};
use zk_testing::ensemble::Builder;

use super::{
    AUTH_AS_BOB, AUTH_AS_SUPER, acl_of, connect_as, full_access_for, server_with_super_user_and_quotas,
    stderr_of_success,
};
use crate::prelude::*;

/// Creates two nodes whose counters are 6: `/old/log` still has its last three children, and
/// `/old/ids` has none.
fn create_sequences(zk: &Zk) {
    let mut lines = String::from("create /old\ncreate /old/log\ncreate /old/ids\n");
    for number in 0..6 {
        lines += &format!("create -s /old/log/e-\ncreate -s /old/ids/id-\ndelete /old/ids/id-{number:010}\n");
    }
    lines.extend((0..3).map(|number| format!("delete /old/log/e-{number:010}\n")));
    zk.run_with_stdin("multi", lines).ok();
}

#[test]
fn sequence_numbers_continue_in_a_copy() {
    on_each_server("counters", |zk| {
        create_sequences(zk);

        stderr_of_success(zk.run("mirror /old /mirrored"));
        zk.ok("cp -r /old /copied");
        zk.run_with_stdin("import /imported", zk.ok("export --no-counters /old")).ok();

        for copy in ["/mirrored", "/copied", "/imported"] {
            assert_eq!(zk.ok(&format!("diff /old {copy}")), "");
            assert_eq!(zk.ok(&format!("create --sequential {copy}/log/e-")), format!("{copy}/log/e-0000000006\n"));
        }
        // The export had no counters, and `ids` has no child from which the import could infer one.
        // So `/imported/ids` restarts at 0, and only the other two copies are checked.
        for copy in ["/mirrored", "/copied"] {
            assert_eq!(zk.ok(&format!("create --sequential {copy}/ids/id-")), format!("{copy}/ids/id-0000000006\n"));
        }
    });
}

#[test]
fn a_copy_of_a_work_queue_has_its_delayed_items_with_their_keys_and_attempts() {
    let (server, zk) = in_memory();
    let client = zk_blocking::connect(&server.connect_string()).unwrap();
    let queue = |root: &str| WorkQueue::new(&client, &format!("{root}/jobs")).unwrap().codec(Utf8).divert_after(9);
    queue("/old").put(&"retried".into()).wait().unwrap();
    let delivery = queue("/old").take().wait().unwrap();
    let key = delivery.item().key().unwrap().to_owned();
    delivery.nack_after(Duration::from_hours(1)).wait().unwrap();

    stderr_of_success(zk.run("mirror /old /mirrored"));
    zk.ok("cp -r /old /copied");
    // The export warns that it omits the data version of `later`, on which the queue does not rely.
    zk.run_with_stdin("import /imported", zk.run("export /old").stdout).ok();

    for copy in ["/mirrored", "/copied", "/imported"].map(queue) {
        copy.put_after(&"later".into(), Duration::from_hours(2)).wait().unwrap();
        assert!(copy.len().wait() == Ok(2) && copy.try_take().wait().unwrap().is_none());
        copy.end_delays().wait().unwrap();
        let delivery = copy.take().wait().unwrap();
        assert_eq!((delivery.item().key(), delivery.count()), (Some(key.as_str()), Some(2)));
    }
}

#[test]
fn diff_reports_counters_that_are_behind_and_mirror_advances_them() {
    let (server, zk) = in_memory();
    create_sequences(&zk);
    stderr_of_success(zk.run("mirror /old /new --no-counters"));
    let diff_with_other = format!("diff /old /new --other {}", server.connect_string());

    // Each counter of the copy equals the number of copied children: 3 for `log`, and 0 for `ids`.
    // A plain `diff` reports only `log`, whose next child would sort before `e-0000000005`.
    zk.run("diff /old /new").exits_with(exit::CONFLICT, "~ /log counter 6 -> 3\n", &[]);
    // With `--other`, even for the same server, it reports every counter below the source's.
    zk.run(&diff_with_other).exits_with(exit::CONFLICT, "~ /ids counter 6 -> 0\n~ /log counter 6 -> 3\n", &[]);
    // `diff` prints `source -> copy`, whereas a dry run prints the copy's `before -> after`.
    assert_eq!(zk.ok("mirror /old /new --dry-run"), "~ /ids counter 0 -> 6\n~ /log counter 3 -> 6\n");

    stderr_of_success(zk.run("mirror /old /new"));
    assert_eq!(zk.ok(&diff_with_other), "");
}

#[test]
fn a_counter_that_would_take_too_long_is_refused() {
    let (server, zk) = in_memory();
    create_sequences(&zk);
    server.set_sequence("/old/ids", i32::MAX - 1);

    for (line, copy) in [("mirror /old /a", "/a"), ("cp -r /old /b", "/b")] {
        zk.run(line)
            .fails(exit::ERROR, &[&format!("zk: {copy}/ids: "), "0 instead of 2147483646", "--max-counter-steps"]);
        assert!(server.get(copy).is_none());
    }

    // The copy needs 2003 steps: 2000 for `ids`, and 3 for the deleted children of `log`.
    server.set_sequence("/old/ids", 2000);
    zk.run("mirror /old /a --max-counter-steps 2002").fails(exit::ERROR, &["/a/ids"]);
    stderr_of_success(zk.run("mirror /old /a --max-counter-steps 2003"));
    assert_eq!(zk.ok("create --sequential /a/ids/id-"), "/a/ids/id-0000002000\n");
}

#[test]
fn a_name_that_ends_with_a_time_does_not_fail_an_import() {
    let (_server, zk) = in_memory();

    // The file has no counters, so `import` infers them from names that end with ten digits. This
    // name would need 1.7 billion steps. `import` takes it for a Unix time, and only prints a note.
    let stderr = stderr_of_success(zk.run_with_stdin("import /t", r#"[{"path":"/"},{"path":"/backup-1700000000"}]"#));

    assert!(stderr.starts_with("zk: /t: names with numbers from"), "{stderr}");
}

#[test]
fn trees_move_between_keeper_and_zookeeper_with_acls_and_counters() {
    for version in [Version::Keeper, Version::Keeper26] {
        let keeper = TestServer::builder().version(version).start().unwrap();
        let (zookeeper, zk) = in_memory();
        let on_keeper = Zk::on(keeper.connect_string());
        create_sequences(&on_keeper);
        // `zk` derives a counter from `cversion`, which on Keeper also counts changes of the
        // children's data. These changes must not raise the copy's counter above 6.
        on_keeper.run_with_stdin("multi", "set /old/log/e-0000000005 x\n".repeat(10)).ok();

        stderr_of_success(on_keeper.run(&format!("mirror /old /new --other {}", zookeeper.connect_string())));
        // Those sets have raised the child's data version. An import cannot restore versions, so
        // `export` prints a note, which this call expects.
        let export = on_keeper.run("export --acl --no-counters /old").ok_with_version_note();
        zk.run_with_stdin("import /imported", export).ok();
        // Keeper reports an open ACL as an empty one, so an import must treat `[]` as open.
        zk.run_with_stdin("import /empty-acl", r#"[{"path":"/","acl":[]}]"#).ok();
        on_keeper.ok("cp -r /old /copy");

        for path in ["/new/log", "/imported/log", "/empty-acl"] {
            assert_eq!(acl_of(&zookeeper, path), ["world:anyone:cdrwa"]);
        }
        assert_eq!(on_keeper.ok("acl get /copy"), "world:anyone:cdrwa\n");
        assert_eq!(zk.ok("create --sequential /new/log/e-"), "/new/log/e-0000000006\n");

        // That create has raised the counter to 7. Delete the child, so that mirroring back to
        // Keeper has to advance the counter without it.
        zk.ok("rm /new/log/e-0000000006");
        stderr_of_success(zk.run(&format!("mirror --delete /new /old --other {}", keeper.connect_string())));
        assert_eq!(on_keeper.ok("create --sequential /old/log/e-"), "/old/log/e-0000000007\n");
    }
}

#[test]
fn quotas_are_compared_and_copied_with_their_protection() {
    let (_old, zk) = server_with_super_user_and_quotas();
    let (new, on_new) = server_with_super_user_and_quotas();
    zk.ok("create -p /app/jobs/x");
    zk.ok("quota /app/jobs --hard-nodes 2");
    // Make the quota's node read-only, to give `mirror` an ACL to copy. The change is irreversible
    // for this user, because the new ACL lacks the admin permission.
    zk.set_irreversible_acl("/zookeeper/quota/app/jobs/zookeeper_limits", "world:anyone:r");
    let trees = format!("/app /moved --other {}", new.connect_string());

    // With `--no-quotas`, the copy has none. `diff` shows the source's in ZooKeeper's own format.
    stderr_of_success(zk.run(&format!("mirror {trees} --no-quotas")));
    let difference = "~ /jobs quota \"count=-1,bytes=-1=;byteHardLimit=-1;countHardLimit=2\" -> null\n";
    zk.run(&format!("diff {trees}")).exits_with(exit::CONFLICT, difference, &[]);

    // By default, `mirror` copies the quota and the ACL of its node.
    stderr_of_success(zk.run(&format!("mirror {trees}")));
    assert_eq!(zk.ok(&format!("diff {trees}")), "");
    assert_eq!(on_new.ok("quota /moved/jobs"), zk.ok("quota /app/jobs"));
    assert_eq!(acl_of(&new, "/zookeeper/quota/moved/jobs/zookeeper_limits"), ["world:anyone:r"]);

    // Raise the source's quota to 3 nodes, and add a third node. `mirror` must copy both changes,
    // although the target's quota is still 2. Both quota nodes are read-only, so only the super
    // user can change them.
    zk.ok(&format!("{AUTH_AS_SUPER} quota /app/jobs --hard-nodes 3"));
    zk.ok("create /app/jobs/y");
    stderr_of_success(zk.run(&format!("{AUTH_AS_SUPER} mirror {trees}")));
    assert_eq!(on_new.ok("quota /moved/jobs"), zk.ok("quota /app/jobs"));

    assert_mirror_refuses_a_quota_on_the_root(&zk);
}

/// Mirrors `/app/jobs`, which has a quota, to the root of an empty server. A root cannot have a
/// quota, so `mirror` must refuse before it copies anything.
fn assert_mirror_refuses_a_quota_on_the_root(zk: &Zk) {
    let (empty, _) = in_memory();
    zk.run(&format!("-s {}/app/jobs mirror / / --no-preserve-root --other {}", zk.servers(), empty.connect_string()))
        .fails(exit::USAGE, &["--no-quotas"]);
    assert!(empty.get("/x").is_none());
}

#[test]
fn commands_for_trees_check_hard_quotas_before_they_write() {
    on_each_server("hard-quota", |zk| {
        let nodes: String = (0..20).map(|number| format!("create /big/{number} 12345\n")).collect();
        zk.run_with_stdin("multi", format!("create /big\ncreate /q\n{nodes}")).ok();
        let export = zk.ok("export /big");

        // A copy needs 22 nodes (`/q`, `/q/copy` and 20 children) and 100 bytes (5 per child).
        for (limits, message) in [
            ("--hard-nodes 21", "/q: the tree would have 22 nodes, and its hard quota is 21"),
            ("--hard-nodes 22 --hard-bytes 99", "/q: the tree would have 100 bytes, and its hard quota is 99"),
        ] {
            zk.ok(&format!("quota /q {limits}"));
            zk.run("cp -r /big /q/copy").fails(exit::ERROR, &[message]);
            zk.run("mirror /big /q/copy").fails(exit::ERROR, &[message]);
            zk.run_with_stdin("import /q/copy", export.clone()).fails(exit::ERROR, &[message]);
            assert_eq!(zk.ok("ls /q"), "");
        }

        // The copy now fills the quota exactly. Overwriting it, or replacing one child with
        // another, must still succeed.
        zk.ok("quota /q --hard-bytes 100");
        zk.ok("cp -r /big /q/copy");
        zk.run_with_stdin("import --overwrite /q/copy", export).ok();
        zk.run_with_stdin("multi", "delete /big/0\ncreate /big/new 12345\n").ok();
        stderr_of_success(zk.run("mirror --delete /big /q/copy"));
    });
}

#[test]
#[ignore = "nightly"]
fn a_tree_too_large_to_keep_in_memory_is_checked_and_copied() {
    let (server, zk) = in_memory();
    let client = zk_blocking::connect(&server.connect_string()).unwrap();
    zk.ok("create /big");
    zk.ok("create -p /q/mirrored/old");
    // 70 MB exceed the 64 MiB of data that `zk` keeps in memory.
    for number in 0..70 {
        client.create(&format!("/big/{number}"), vec![number; 1_000_000]).wait().unwrap();
    }
    // One node too few for `/q` and two copies of 71 nodes each.
    zk.ok("quota /q --hard-nodes 142");

    // `/q/mirrored` exists, so only the children are created. `old` is deleted, and frees its place
    // in the quota.
    assert_eq!(
        stderr_of_success(zk.run("mirror --delete /big /q/mirrored")),
        "zk: 70 nodes created, 0 changed, 1 deleted\n"
    );
    zk.run("cp -r /big /q/copied").fails(exit::ERROR, &["143 nodes, and its hard quota is 142"]);

    assert_eq!(server.node("/q/mirrored/69").unwrap().data, server.node("/big/69").unwrap().data);
    assert!(server.get("/q/copied").is_none());
}

#[test]
#[ignore = "nightly"]
fn mirror_follow_reports_when_an_ensemble_is_unreachable_and_when_it_is_back() {
    let [(old, zk), (new, on_new)] = [in_memory(), in_memory()];
    let mut live_mirror = zk.start(&format!("mirror / / --no-preserve-root --other {} --follow", new.connect_string()));
    let mut wait_for = |text: &str| loop {
        let note = live_mirror.stderr_line();
        assert!(!note.is_empty(), "ended without saying {text:?}");
        if note.contains(text) {
            break;
        }
    };
    wait_for("following");

    for (side, server) in [("source", &old), ("target", &new)] {
        server.refuse_connections(true);
        server.cut_connections();
        wait_for(&format!("the {side}, {}, has been unreachable", server.connect_string()));
        server.refuse_connections(false);
        wait_for(&format!("the {side}, {}, is reachable again", server.connect_string()));
    }

    zk.ok("create /after");
    on_new.ok("wait /after --timeout 30s");
}

#[test]
fn mirror_shows_progress_although_nothing_differs() {
    if without_terminal() {
        return;
    }
    let (server, zk) = in_memory();
    zk.ok("create -p /a/b");
    zk.ok("cp -r /a /c");
    // Progress appears only after a delay, so slow the comparison down.
    server.delay_replies(Duration::from_millis(100));

    let shown = zk.on_terminal("mirror /a /c");

    // The two nodes are `/a` and `/a/b`.
    assert!(shown.stdout_text().contains("comparing [") && shown.stdout_text().contains(" of 2"), "{shown}");
}

/// An application with a lock, a work queue, sequential ids and a protected node.
#[derive(Default)]
struct Application {
    ids: Vec<u32>,
    done: Vec<String>,
}

impl Application {
    fn run_rounds(&mut self, client: &Client, rounds: usize) {
        for _ in 0..rounds {
            self.run_round(client);
        }
    }

    /// Under the lock: takes an id, queues two jobs and does one, and stores the id in a protected
    /// node.
    fn run_round(&mut self, client: &Client) {
        let guard = Lock::new(client, "/app/lock").unwrap().acquire().wait().unwrap();
        let (node, _) = client.create("/app/ids/id-", b"").sequential().wait().unwrap();
        client.delete(&node).wait().unwrap();
        let id = path::sequence(&node).unwrap();
        self.ids.push(id);
        let queue = WorkQueue::new(client, "/app/queue").unwrap();
        for suffix in ["a", "b"] {
            queue.put(format!("{id}{suffix}").as_bytes()).wait().unwrap();
        }
        assert!(self.do_job(&queue));
        client.set_data("/app/private/last", id.to_string().as_bytes()).wait().unwrap();
        guard.release().wait().unwrap();
    }

    /// Takes and acknowledges one job. Returns `false` if the queue is empty.
    fn do_job(&mut self, queue: &WorkQueue) -> bool {
        let Some(job) = queue.try_take().wait().unwrap() else { return false };
        self.done.push(String::from_utf8(job.item().data().to_vec()).unwrap());
        job.ack().wait().unwrap();
        true
    }
}

#[test]
#[ignore = "nightly"]
fn a_running_application_moves_between_two_real_ensembles() {
    let builder = Builder::new().super_digest(&digest_id("super", "test"));
    let builder = builder.system_property("zookeeper.enforceQuota", "true");
    // The old server must not delete the lock's empty container between the copy and the
    // comparison.
    let builder = builder.system_property("znode.container.checkIntervalMs", "3600000");
    let [old, new] = [(); 2].map(|()| builder.start().unwrap());
    let zk = Zk::on(old.connect_string());
    let on_new = Zk::on(new.connect_string());
    create_application_nodes(&zk);
    let mut application = Application::default();
    let client = connect_as(&old.connect_string(), "bob:pw");
    application.run_rounds(&client, 10);
    let mirror = format!("mirror / / --no-preserve-root --other {}", new.connect_string());

    // Mirror while the application works. After 30 rounds in all, its last id is 29.
    let mut follow = zk.command(&Vec::from_iter(mirror.split(' ').chain(["--follow"])));
    follow.env("ZK_AUTH", "digest:super:test");
    let mut live_mirror = Running::of(follow);
    application.run_rounds(&client, 10);
    live_mirror.wait_for_stderr("following");
    application.run_rounds(&client, 10);
    on_new.ok(&format!("{AUTH_AS_BOB} wait /app/private/last --data 29 --timeout 30s"));
    // Stop following, and work five more rounds (ids 30 to 34), which only the final pass copies.
    live_mirror.signal("INT");
    live_mirror.wait_for_exit();
    application.run_rounds(&client, 5);
    client.close().wait().unwrap();
    stderr_of_success(zk.run(&format!("{AUTH_AS_SUPER} {mirror} --delete")));

    assert_eq!(zk.ok(&format!("{AUTH_AS_SUPER} diff / / --other {}", new.connect_string())), "");

    // Continue on the new server: ids keep rising, and each job is done once and in order.
    old.stop().unwrap();
    let client = connect_as(&new.connect_string(), "bob:pw");
    assert_eq!(client.get_data("/app/private/last").wait().unwrap().0, "34");
    application.run_rounds(&client, 10);
    let queue = WorkQueue::new(&client, "/app/queue").unwrap();
    while application.do_job(&queue) {}
    let Application { ids, done } = application;
    assert!(ids.is_sorted_by(|a, b| a < b), "{ids:?}");
    assert_eq!(done, ids.iter().flat_map(|id| [format!("{id}a"), format!("{id}b")]).collect::<Vec<_>>());

    assert_lock_acls_and_quota_work(&client, &on_new);
}

fn create_application_nodes(zk: &Zk) {
    zk.ok("create -p /app/ids");
    zk.ok(&format!("create /app/private --acl {}", full_access_for("bob")));
    zk.ok(&format!("{AUTH_AS_BOB} create /app/private/last --acl auth::cdrwa"));
    zk.ok("create -p /app/limited/one");
    // The quota counts `/app/limited` itself, so it allows two children.
    zk.ok("quota /app/limited --hard-nodes 3");
    zk.ok("create /app/limited/two");
    zk.run("create /app/limited/three").fails(exit::ERROR, &["quota"]);
}

fn assert_lock_acls_and_quota_work(client: &Client, zk: &Zk) {
    let lock = Lock::new(client, "/app/lock").unwrap();
    let _guard = lock.acquire().wait().unwrap();
    // If the lock is taken, `--try` exits with the same code as a timeout.
    zk.run("lock --try /app/lock -- true").fails(exit::TIMED_OUT, &[]);
    zk.run("get /app/private/last").fails(exit::NO_AUTH, &[]);
    assert_eq!(zk.ok(&format!("{AUTH_AS_BOB} acl get /app/private")).trim(), full_access_for("bob"));
    let refused = client.create("/app/limited/three", b"").wait().unwrap_err();
    assert_eq!(*refused.kind(), ErrorKind::Server(ErrorCode::QuotaExceeded));
}
