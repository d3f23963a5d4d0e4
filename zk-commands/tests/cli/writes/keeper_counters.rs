//! Sequence counters on ClickHouse Keeper, whose `cversion` makes them look too high.

use super::*;

/// A ZooKeeper and a Keeper, each with a node `/q` that has no children.
struct Migration {
    source: TestServer,
    target: TestServer,
    on_source: Zk,
    on_target: Zk,
}

impl Migration {
    /// The target's counter is `in_target`, but looks higher by `inflation`.
    fn new(in_source: i32, in_target: i32, inflation: usize) -> Self {
        let (source, on_source) = in_memory();
        let target = TestServer::builder().version(Version::Keeper26).start().unwrap();
        let on_target = Zk::on(target.connect_string());
        on_source.ok("create /q");
        on_target.ok("create /q");
        source.set_sequence("/q", in_source);
        target.set_sequence("/q", in_target - 1);
        let changes = "set /q/a x\n".repeat(2 * inflation);
        on_target.run_with_stdin("multi", format!("create /q/a\n{changes}delete /q/a\n")).ok();
        Self { source, target, on_source, on_target }
    }

    fn run(&self, command: &str) -> Outcome {
        self.on_source.run(&format!("{command} /q /q --other {}", self.target.connect_string()))
    }

    #[track_caller]
    fn assert_counter(&self, expected: i32) {
        assert_eq!(self.on_target.ok("create --sequential /q/n-"), format!("/q/n-{expected:010}\n"));
    }
}

#[test]
fn a_mirror_reaches_the_counter_of_its_source_and_then_changes_nothing() {
    for (in_source, in_target, inflation) in
        [(3, 1, 2), (9, 2, 3), (5, 5, 4), (5, 40, 1), (3_000_200, 3_000_000, 300), (100_000, 200_000, 1)]
    {
        let migration = Migration::new(in_source, in_target, inflation);

        stderr_of_success(migration.run("mirror"));
        let mirrored = migration.target.dump("/q");
        stderr_of_success(migration.run("mirror"));

        assert_eq!(migration.target.dump("/q"), mirrored);
        migration.assert_counter(in_source.max(in_target));
    }
}

#[test]
fn an_import_and_a_copy_reach_the_counter_of_their_source() {
    let imported = Migration::new(7, 1, 10);
    let export = imported.on_source.ok("export --counters /q");
    let copied = Migration::new(7, 1, 10);
    stderr_of_success(copied.on_target.run_with_stdin("import /original", export.clone()));

    stderr_of_success(imported.on_target.run_with_stdin("import --overwrite /q", export));
    stderr_of_success(copied.on_target.run("cp -r --overwrite /original /q"));

    imported.assert_counter(7);
    copied.assert_counter(7);
}

#[test]
fn diff_says_when_it_cannot_compare_counters_and_a_dry_run_measures_them() {
    const WARNING: &str = "/: the counters cannot be compared";
    let migration = Migration::new(7, 2, 10);
    let from_keeper = format!("diff /q /q --other {}", migration.source.connect_string());

    migration.run("diff").warns(&[WARNING]);
    migration.on_target.run(&from_keeper).exits_with(exit::CONFLICT, "~ / counter 12 -> 7\n", &[WARNING]);
    assert_eq!(migration.run("diff --no-counters").ok(), "");
    assert_eq!(migration.run("mirror --dry-run").ok(), "~ / counter 2 -> 7\n");

    migration.assert_counter(2);
}

#[test]
fn a_mirror_warns_if_it_may_not_measure_a_counter() {
    let migration = Migration::new(7, 2, 10);
    migration.on_target.ok("acl set /q world:anyone:ra");

    migration.run("mirror --no-acl").warns(&["/q: the counter may stay too low"]);
}

#[test]
fn a_following_mirror_measures_unchanged_counters_only_once() {
    const PARENTS: u64 = 50;
    let server = TestServer::builder().version(Version::Keeper26).start().unwrap();
    let zk = Zk::on(server.connect_string());
    zk.ok("create /old");
    let used_parents: Vec<_> =
        (0..PARENTS).map(|n| format!("create /old/{n}\ncreate /old/{n}/a\ndelete /old/{n}/a\n")).collect();
    zk.run_with_stdin("multi", used_parents.concat()).ok();
    let mut live_mirror = zk.start("mirror /old /new --follow");
    live_mirror.wait_for_stderr("following");
    let before = server.requests()[&OpCode::Multi];

    zk.ok("set /old changed");
    zk.ok("wait /new --data changed --timeout 30s");

    assert!(server.requests()[&OpCode::Multi] - before < PARENTS);
    #[cfg(unix)]
    {
        live_mirror.signal("INT");
        live_mirror.wait_for_exit();
    }
}

#[test]
fn a_counter_on_zookeeper_is_not_measured() {
    let (server, zk) = in_memory();
    for path in ["/old", "/new"] {
        zk.ok(&format!("create {path}"));
        server.set_sequence(path, 7);
    }
    let before = server.requests();

    stderr_of_success(zk.run("mirror /old /new"));

    assert_eq!(server.requests().get(&OpCode::Multi), before.get(&OpCode::Multi));
}
