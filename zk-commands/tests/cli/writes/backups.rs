//! What an export and its import preserve: sequence counters, but no data versions or quotas.
//!
//! Restoring an empty queue whose counter was 20 takes 20 steps. If `--max-counter-steps` allows
//! too few, the import skips that counter, and advises a second run with `--overwrite`.

use super::*;

#[test]
fn an_import_guesses_counters_from_sequence_numbers_but_not_from_hashes_or_times() {
    struct Case {
        parent: &'static str,
        name: &'static str,
        next: u32,
    }
    let (_server, zk) = in_memory();
    // If an export has no counters, the import guesses them from the last ten digits of the
    // children's names. `next` is the parent's counter after the import.
    let cases = [
        // These end in 5, 42 and 12,000, which are plausible sequence numbers.
        Case { parent: "log", name: "log-0000000005", next: 6 },
        Case { parent: "nodes", name: "node10000000042", next: 43 },
        Case { parent: "jobs", name: "job-202612280000012000", next: 12_001 },
        // The import recognizes the hash of a ClickHouse block, and takes no steps for it. Creating
        // the child itself raises the counter to 1.
        Case { parent: "blocks", name: "202601_1234567890123456789_11223344550000345678", next: 1 },
        // A UUID and a time. Their last ten digits exceed the default limit of a million steps.
        Case { parent: "uuids", name: "a5c25259-3e76-4bd0-ab73-4c0953598389", next: 1 },
        Case { parent: "rs", name: "rs1,16020,1700012345678", next: 1 },
    ];
    zk.run_with_stdin(
        "shell",
        cases.each_ref().map(|Case { parent, name, .. }| format!("create -p /t/{parent}/{name}\n")).concat(),
    )
    .ok();

    let stderr = stderr_of_success(zk.run_with_stdin("import /u", zk.ok("export --no-counters /t")));

    assert!(
        stderr.contains("12047 steps") && stderr.contains("times or hashes") && stderr.lines().count() == 2,
        "{stderr}"
    );
    for Case { parent, next, .. } in cases {
        assert_eq!(zk.ok(&format!("create --sequential /u/{parent}/")), format!("/u/{parent}/{next:010}\n"));
    }
}

#[test]
fn an_export_keeps_the_counter_of_a_drained_queue() {
    let check_export_and_import = |zk: &Zk| {
        create_queues_and_phone_number(zk);
        assert_export_without_counters_warns_of_a_wrong_guess(zk);
        assert_exported_counters_are_restored(zk);
    };
    on_each_server("counters", check_export_and_import);
    let keeper = TestServer::builder().version(Version::Keeper26).start().unwrap();
    check_export_and_import(&Zk::on(keeper.connect_string()));
}

/// Creates these nodes below `/t`:
///
/// | node | counter | remaining child |
/// |---|---|---|
/// | `q`, a drained queue | 2 | none |
/// | `r`, a queue in use | 2 | `0000000001` |
/// | `phones` | 1 | `0987654321`, which only looks like a sequence number |
fn create_queues_and_phone_number(zk: &Zk) {
    let drained = "create -p -s /t/q/\ncreate -s /t/q/\nrm /t/q/0000000000\nrm /t/q/0000000001\n";
    let in_use = "create -p -s /t/r/\ncreate -s /t/r/\nrm /t/r/0000000000\n";
    let phone_number = "create -p /t/phones/0987654321\n";
    // The export computes a counter from `cversion`, which ClickHouse Keeper also raises when a
    // child's data is set. So set a child's data, to check that the counter of `/t` stays at 3.
    let sets = "set /t/r a\nset /t/r b\n";
    zk.run_with_stdin("shell", [drained, in_use, phone_number, sets].concat()).ok();
}

fn assert_export_without_counters_warns_of_a_wrong_guess(zk: &Zk) {
    let export = zk.run("export --no-counters /t");

    assert!(!export.stdout_text().contains("counter"));
    // Taken for a sequence number, the phone number needs too many steps.
    assert!(stderr_of_success(export).contains("/t/phones: an import skips this counter"));
}

fn assert_exported_counters_are_restored(zk: &Zk) {
    // The only warning is that an import does not restore the data version of `/t/r`.
    let backup = zk.run("export /t").ok_with_version_note();
    zk.run_with_stdin("import /u", backup).ok();

    // Each counter is the number of children ever created under the original.
    for (parent, next) in [("/u", 3), ("/u/q", 2), ("/u/r", 2), ("/u/phones", 1)] {
        assert_eq!(zk.ok(&format!("create --sequential {parent}/")), format!("{parent}/{next:010}\n"));
    }
}

#[test]
fn an_invalid_counter_changes_nothing() {
    let (server, zk) = in_memory();
    for counter in ["-1", "2147483648"] {
        zk.run_with_stdin("import /t", format!(r#"[{{"counter":{counter},"path":"/"}}]"#))
            .fails(exit::ERROR, &["whole number"]);
    }
    assert!(server.get("/t").is_none());
}

/// Returns a server on which `/t/lock` has no children and the counter `lock_counter`, and `/t/q`
/// has one child, with the sequence number 9.
fn with_lock_and_queue(lock_counter: i32) -> (TestServer, Zk) {
    let (server, zk) = in_memory();
    zk.run_with_stdin("shell", "create -p /t/lock\ncreate /t/q").ok();
    server.set_sequence("/t/lock", lock_counter);
    server.set_sequence("/t/q", 9);
    zk.ok("create --sequential /t/q/item-");
    (server, zk)
}

#[test]
fn a_counter_above_the_step_limit_is_reported_by_the_export_and_skipped_by_the_import() {
    // This counter needs more steps than the default `--max-counter-steps` allows.
    let (_server, zk) = with_lock_and_queue(1_000_100);

    let exported = zk.run("export --counters /t");
    let imported = zk.run_with_stdin("import /u", exported.stdout_text());

    assert!(stderr_of_success(exported).starts_with("zk: /t/lock: an import skips this counter"));
    // The message explains the limit: each step sends two events to every recursive watcher.
    imported.fails(exit::COUNTER_SKIPPED, &["/u/lock: counter skipped", "0 instead of 1000100", "two events"]);
    assert_eq!(zk.ok("create --sequential /u/q/"), "/u/q/0000000010\n");
}

#[test]
fn an_import_restores_counters_of_nonempty_nodes_first_and_the_rest_in_a_second_run() {
    let (_server, zk) = with_lock_and_queue(5);
    let backup = zk.ok("export --counters /t");
    let advice = "--overwrite --max-counter-steps 5 ";

    // The queue comes first, because with a low counter its new items would sort before the
    // existing one. Its counter must reach 10: one for creating that item, and 9 steps. That leaves
    // none of the 5 steps that the lock needs.
    zk.run_with_stdin("import /u --max-counter-steps 9", &*backup)
        .fails(exit::COUNTER_SKIPPED, &["/u/lock: counter skipped", advice]);
    zk.run_with_stdin(&format!("import /u {advice}"), backup).ok();

    assert_eq!(
        zk.ok("create --sequential /u/lock/") + &zk.ok("create --sequential /u/q/"),
        "/u/lock/0000000005\n/u/q/0000000010\n"
    );
}

#[test]
fn every_command_warns_if_a_counter_stays_below_a_childs_number() {
    let (_server, zk) = with_lock_and_queue(5);
    let backup = temp_file("queue-backup", zk.ok("export --counters /t").as_bytes());
    // `upload` needs the tree as a directory.
    zk.ok(&format!("download /t {backup}.d"));
    // Each command copies the child with the number 9, but does not advance the counter past it.
    // Only the first was asked to restore counters, so it fails. The others succeed with a warning.
    for (line, code) in [
        (&*format!("import /u {backup} --max-counter-steps 0"), exit::COUNTER_SKIPPED),
        (&format!("import /u {backup} --no-counters"), 0),
        (&format!("upload {backup}.d /u"), 0),
        ("cp -r /t /u --no-counters", 0),
        ("mirror /t /u --no-counters", 0),
        ("mv /t /u --no-counters", 0),
    ] {
        zk.run(line).exits_with(code, "", &["/u/q: ", "stays below the number of a child"]);
        zk.ok("rm -r /u");
    }
}

#[test]
fn an_export_names_the_options_that_its_import_needs() {
    struct Case {
        path: &'static str,
        option: &'static str,
        value: &'static str,
    }
    let server = TestServer::builder().jute_max_buffer(4 << 20).start().unwrap();
    let zk = Zk::on(server.connect_string());
    zk.run_with_stdin("--max-size 2M create /large -", vec![b'x'; 1 << 20]).ok();
    zk.ok("create -p /fixed/child");
    zk.set_irreversible_acl("/fixed", "world:anyone:r");
    for Case { path, option, value } in [
        // With its header, a request with 1 MiB of data exceeds the default size limit.
        Case { path: "/large", option: "--max-size", value: "2M" },
        // The read-only ACL forbids creating the child, so the import must add a temporary ACL
        // entry for itself. That entry needs an identity, which any credentials provide.
        Case { path: "/fixed", option: "--auth", value: "digest:bob:pw" },
    ] {
        let exported = zk.run(&format!("--max-size 2M export --acl {path}"));

        zk.run_with_stdin(&format!("{option} {value} import {path}-copy"), exported.stdout_text()).ok();
        assert!(stderr_of_success(exported).contains(option), "{path}");
    }
}

#[test]
fn a_backup_names_the_versions_and_quotas_that_it_lacks() {
    on_each_server("unexported", |zk| {
        zk.run_with_stdin(
            "shell",
            "create -p /t/brokers/seqid\ncreate /t/config\ncreate /other\nquota /other --nodes 9",
        )
        .ok();
        let export_before_changes = zk.ok("export --acl --counters /t");
        zk.run_with_stdin("shell", "set /t/brokers/seqid ''\nset /t/config ''\nquota /t/brokers --nodes 9").ok();

        for option in ["", "--no-acl", "--no-counters"] {
            let stderr = stderr_of_success(zk.run(&format!("export {option} /t")));

            assert!(stderr.contains("/t/brokers/seqid: an import does not restore the data version"), "{stderr}");
            // This text spans two notes. The one on versions ends with "1 other node", which means
            // `/t/config`. The one on quotas omits `/other`, which is outside the exported tree.
            assert!(stderr.contains("1 other node\nzk: /t/brokers: an import does not restore the quota"), "{stderr}");
        }
        // Only data versions and a quota have changed. An export has neither, so it is the same.
        assert_eq!(zk.run("export --acl --counters /t").stdout_text(), export_before_changes);
        // An export of only the data prints no such note.
        zk.ok("export --no-acl --no-counters /t");
        assert!(
            !stderr_of_success(zk.run("export --acl /t/brokers/seqid")).contains("quota"),
            "the export must not report the quota of an ancestor"
        );
    });
}

const OPEN: &str = "world:anyone:cdrwa";
/// An excerpt from the import's warning that a second run needs 20 steps and other credentials.
const CREDENTIALS_ADVICE: &str = "--max-counter-steps 20 and the credentials of digest:bob or the super user before";

/// Returns an export of `/log`, whose counter is 20, and `/other`.
fn export_with_acls(log_acl: &[&str], other_acl: &str) -> String {
    let nodes = json!([
        { "path": "/" },
        { "path": "/log", "acl": log_acl, "counter": 20 },
        { "path": "/other", "acl": [other_acl] },
    ]);
    nodes.to_string()
}

/// Imports all three nodes, with too few steps for the counter. Returns standard error.
fn import_as_eve_skipping_counter(server: &TestServer, zk: &Zk, export: &str) -> String {
    let outcome = zk.run_with_stdin(&format!("import --yes /t {AUTH_AS_EVE} --max-counter-steps 5"), export);
    assert_eq!(outcome.code, Some(exit::COUNTER_SKIPPED), "{outcome}");
    assert_eq!(server.dump("/t").len(), 3);
    outcome.stderr
}

/// Eve's import skips a counter, which only a second run can restore. But the imported ACLs deny
/// her a permission for that run, so Bob has to make it. The first run must warn of this before it
/// writes, so the warning is the first line of stderr.
#[test]
fn import_warns_early_if_a_second_run_needs_other_credentials() {
    let bob = full_access_for("bob");
    for export in [
        // Eve cannot create and delete the children of `/log` that advance the counter.
        export_with_acls(&[&bob, "world:anyone:r"], OPEN),
        // Eve can advance the counter, but lacks `a` (admin), so the server hides Bob's password
        // hash from her. The ACL of `/log` then seems to differ from the export's, and she may not
        // set it.
        export_with_acls(&[&bob, "world:anyone:cdr"], OPEN),
        // Eve cannot read `/other` to see that it is up to date.
        export_with_acls(&[OPEN], &bob),
    ] {
        let (server, zk) = in_memory();

        let stderr = import_as_eve_skipping_counter(&server, &zk, &export);

        assert!(stderr.starts_with("zk: warning: ") && stderr.contains(CREDENTIALS_ADVICE), "{export}: {stderr}");
        let rerun_by_eve = zk.run_with_stdin(&format!("import --yes /t {AUTH_AS_EVE} --overwrite"), export.as_str());
        assert_ne!(rerun_by_eve.code, Some(0), "{export}");
        stderr_of_success(zk.run_with_stdin(&format!("import /t {AUTH_AS_BOB} --overwrite"), export));
        assert_eq!(zk.ok(&format!("{AUTH_AS_BOB} create --sequential /t/log/ --acl {OPEN}")), "/t/log/0000000020\n");
    }
}

#[test]
fn import_does_not_warn_if_the_same_credentials_suffice_for_a_second_run() {
    let bob = full_access_for("bob");
    for export in [
        // With `a` (admin) on `/log`, Eve can grant herself the missing permissions. `/other` only
        // has to be readable.
        export_with_acls(&[&bob, "world:anyone:a"], "world:anyone:r"),
        export_with_acls(&[&bob, &full_access_for("eve")], OPEN),
        // Unlike in the previous test, `cdr` suffices, because this ACL has no hash to hide.
        export_with_acls(&["world:anyone:cdr"], OPEN),
    ] {
        let (server, zk) = in_memory();

        let stderr = import_as_eve_skipping_counter(&server, &zk, &export);

        assert!(!stderr.contains("finishing it later") && !stderr.contains(CREDENTIALS_ADVICE), "{export}: {stderr}");
        stderr_of_success(zk.run_with_stdin(&format!("import --yes /t {AUTH_AS_EVE} --overwrite"), export));
        assert_eq!(zk.ok(&format!("{AUTH_AS_BOB} create --sequential /t/log/ --acl {OPEN}")), "/t/log/0000000020\n");
    }
}

#[test]
fn import_warns_if_an_existing_acl_blocks_a_second_run() {
    let (_server, zk) = in_memory();
    zk.ok("create /t --acl world:anyone:rw");

    let imported = zk.run_with_stdin("import /t --overwrite --max-counter-steps 5", r#"[{"path":"/","counter":20}]"#);

    // The file has no ACL, so `/t` keeps `rw`. A second run needs a limit of 20 steps, and the
    // permissions to create and delete children.
    imported.fails(
        exit::COUNTER_SKIPPED,
        &["zk: warning: /t: ", "20 and credentials with the permissions \"c\" and \"d\""],
    );
}

#[test]
fn an_import_needs_confirmation_to_restore_acls_that_lock_the_caller_out() {
    let (_server, zk) = in_memory();
    zk.ok(&format!("{AUTH_AS_EVE} create /t --acl auth::cdrwa"));
    zk.ok(&format!("{AUTH_AS_EVE} create /t/a --acl auth::cdrwa"));
    let backup = zk.ok(&format!("{AUTH_AS_EVE} export --acl /t"));
    zk.run(&format!("{AUTH_AS_EVE} acl set --yes -R /t {}", full_access_for("bob"))).warns(&["need to undo it"]);
    let import = |line: &str| zk.run_with_stdin(line, backup.as_str());

    for (options, path) in [("--overwrite --dry-run", "/t"), ("--overwrite", "/t"), ("", "/new")] {
        let refused = import(&format!("{AUTH_AS_BOB} import {options} {path}"));
        assert!(refused.code == Some(exit::USAGE) && refused.stderr.contains("--yes"), "{refused}");

        let warnings = stderr_of_success(import(&format!("{AUTH_AS_BOB} import --yes {options} {path}")));

        for part in [&format!("warning: in the new ACL of {path},"), "need to undo it", "1 other node"] {
            assert!(warnings.contains(part), "{options}: {warnings}");
        }
    }
    import(&format!("{AUTH_AS_EVE} import /own")).ok();
    import(&format!("{AUTH_AS_BOB} import --no-acl /open")).ok();
}

#[test]
fn an_import_without_credentials_finishes_a_restricted_parent_on_keeper() {
    let keeper = TestServer::builder().version(Version::Keeper26).start().unwrap();
    let nodes = json!([{ "path": "/", "acl": ["world:anyone:ra"] }, { "path": "/a", "acl": ["world:anyone:ra"] }]);

    Zk::on(keeper.connect_string()).run_with_stdin("import /t", nodes.to_string()).ok();

    assert_eq!([acl_of(&keeper, "/t"), acl_of(&keeper, "/t/a")], [["world:anyone:ra"]; 2]);
}

#[test]
fn the_warnings_about_versions_name_solr() {
    let (_server, zk) = in_memory();
    zk.run_with_stdin("shell", "create /t\nset /t new").ok();

    for line in ["export --acl /t", "mirror /t /u"] {
        let messages = stderr_of_success(zk.run(line));

        assert!(messages.contains("Solr rely on versions"), "{line}: {messages}");
    }
}

#[test]
fn an_export_leaves_out_the_descendants_of_a_node_that_was_briefly_deleted() {
    let (server, zk) = in_memory();
    zk.run_with_stdin("shell", "create -p /t/job/a/b\ncreate -p /t/job-2/a").ok();
    let other = Zk::on(zk.servers());
    // The export first reads all data, and then the ACLs of `/t`, `/t/job` and so on.
    let mut after_acl_reads = ["rm -r /t/job", "create -p /t/job/a/b"].into_iter();
    let proxy = proxy_with_reply_hook(server.address(), move |op| {
        if op == OpCode::GetAcl
            && let Some(line) = after_acl_reads.next()
        {
            other.ok(line);
        }
        ReplyAction::Forward
    });

    let export = Zk::on(proxy.connect_string()).ok("export --acl --no-counters /t");

    zk.run_with_stdin("import /u", export).ok();
    assert_eq!(zk.ok("find /u"), "/u\n/u/job-2\n/u/job-2/a\n");
}

#[test]
fn a_server_without_the_digest_provider_restores_its_export() {
    if skip::without_server() {
        return;
    }
    let builder = zk_testing::ensemble::Builder::new();
    let server = builder.system_property("zookeeper.DigestAuthenticationProvider.enabled", "false").start().unwrap();
    let zk = Zk::on(server.connect_string());
    zk.ok("create /t --acl ip:127.0.0.1:cdrwa --acl world:anyone:r");

    zk.run_with_stdin("import /u", zk.ok("export --acl /t")).ok();

    assert_eq!(zk.ok("acl get /u"), "ip:127.0.0.1:cdrwa\nworld:anyone:r\n");
    // The checks still tell an invalid entry, and one that locks the caller out.
    zk.run(&format!("acl set /u world:anyone:r {}", full_access_for("bob"))).fails(exit::ERROR, &["scheme digest"]);
    zk.set_irreversible_acl("/u", "world:anyone:r");
}
