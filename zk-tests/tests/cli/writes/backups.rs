//! What an export and its import keep: counters of sequential nodes, but no versions or quotas.

use super::*;

#[test]
fn hashes_and_times_beside_a_sequence_do_not_stop_an_import() {
    let (_server, zk) = in_memory();
    let names = [
        ("log", "log-0000000005", 6),
        ("nodes", "node10000000042", 43),
        ("jobs", "job-202612280000012000", 12_001),
        ("blocks", "202601_1234567890123456789_11223344550000345678", 1),
        ("uuids", "a5c25259-3e76-4bd0-ab73-4c0953598389", 1),
        ("rs", "rs1,16020,1700012345678", 1),
    ];
    zk.run_with("shell", names.map(|(parent, name, _)| format!("create -p /t/{parent}/{name}\n")).concat()).ok();

    let said = notes(zk.run_with("import /u", zk.ok("export /t")));

    assert!(said.contains("times or hashes") && said.lines().count() == 1, "{said}");
    for (parent, _, next) in names {
        assert_eq!(zk.ok(&format!("create -s /u/{parent}/")), format!("/u/{parent}/{next:010}\n"));
    }
}

#[test]
fn an_export_keeps_the_counter_of_a_drained_queue_or_says_that_it_is_lost() {
    let back_up = |zk: &Zk| {
        let drained = "create -p -s /t/q/\ncreate -s /t/q/\nrm /t/q/0000000000 /t/q/0000000001\n";
        let in_use = "create -p -s /t/r/\ncreate -s /t/r/\nrm /t/r/0000000000\n";
        let others = "create -p /t/phones/0987654321\nset /t/r a\nset /t/r b\n";
        zk.run_with("shell", [drained, in_use, others].concat()).ok();

        let plain = zk.run("export /t");
        zk.run_with("import /u", zk.run("export --counters /t").ok_without_versions()).ok();

        assert!(!plain.text().contains("counter") && plain.text() == zk.run("export --no-counters /t").text());
        assert!(plain.stderr.contains("/t/phones: an import skips this counter"), "{plain}");
        assert!(notes(plain).starts_with("zk: 1 counter is lost, that of /t/q: "));
        for (parent, next) in [("/u", 3), ("/u/q", 2), ("/u/r", 2), ("/u/phones", 1)] {
            assert_eq!(zk.ok(&format!("create -s {parent}/")), format!("{parent}/{next:010}\n"));
        }
    };
    on_each_server("counters", back_up);
    let keeper = TestServer::builder().version(Version::Keeper26).start().unwrap();
    back_up(&Zk::on(keeper.connect_string()));
}

#[test]
fn an_invalid_counter_changes_nothing() {
    let (server, zk) = in_memory();
    for counter in ["-1", "2147483648"] {
        zk.run_with("import /t", format!(r#"[{{"counter":{counter},"path":"/"}}]"#)).fails(1, &["whole number"]);
    }
    assert!(server.get("/t").is_none());
}

/// Returns a server with an idle lock that was taken so often, and a queue whose item has number 9.
fn with_lock_and_queue(acquisitions: i32) -> (TestServer, Zk) {
    let (server, zk) = in_memory();
    zk.run_with("shell", "create -p /t/lock\ncreate /t/q").ok();
    server.set_sequence("/t/lock", acquisitions);
    server.set_sequence("/t/q", 9);
    zk.ok("create -s /t/q/item-");
    (server, zk)
}

#[test]
fn a_costly_counter_is_named_by_the_export_and_skipped_by_the_import() {
    let (_server, zk) = with_lock_and_queue(1_000_100);

    let exported = zk.run("export --counters /t");
    let imported = zk.run_with("import /u", exported.text());

    assert!(notes(exported).starts_with("zk: /t/lock: an import skips this counter"));
    imported.fails(8, &["/u/lock: counter skipped", "0 instead of 1000100", "two events"]);
    assert_eq!(zk.ok("create -s /u/q/"), "/u/q/0000000010\n");
}

#[test]
fn counters_with_children_come_first_and_the_advised_run_finishes_the_others() {
    let (_server, zk) = with_lock_and_queue(5);
    let backup = zk.ok("export --counters /t");
    let advice = "--overwrite --max-counter-steps 5 ";

    zk.run_with("import /u --max-counter-steps 9", &*backup).fails(8, &["/u/lock: counter skipped", advice]);
    zk.run_with(&format!("import /u {advice}"), backup).ok();

    assert_eq!(zk.ok("create -s /u/lock/") + &zk.ok("create -s /u/q/"), "/u/lock/0000000005\n/u/q/0000000010\n");
}

#[test]
fn no_command_leaves_a_counter_below_a_child_in_silence() {
    let (_server, zk) = with_lock_and_queue(5);
    let backup = file("queue-backup", zk.ok("export --counters /t").as_bytes());
    zk.ok(&format!("download /t {backup}.d"));
    for (line, code) in [
        (&*format!("import /u {backup} --max-counter-steps 0"), 8),
        (&format!("import /u {backup} --no-counters"), 0),
        (&format!("upload {backup}.d /u"), 0),
        ("cp -r /t /u --no-counters", 0),
        ("mirror /t /u --no-counters", 0),
        ("mv /t /u --no-counters", 0),
    ] {
        zk.run(line).fails(code, &["/u/q: ", "stays below the number of a child"]);
        zk.ok("rm -r /u");
    }
}

#[test]
fn an_export_names_the_options_that_its_import_needs() {
    let server = TestServer::builder().jute_max_buffer(4 << 20).start().unwrap();
    let zk = Zk::on(server.connect_string());
    zk.run_with("--max-size 2M create /large -", vec![b'x'; 1 << 20]).ok();
    zk.ok("create -p /fixed/child");
    zk.lock_out("/fixed", "world:anyone:r");
    for (path, option, value) in [("/large", "--max-size", "2M"), ("/fixed", "--auth", "digest:bob:pw")] {
        let exported = zk.run(&format!("--max-size 2M export --acl {path}"));

        zk.run_with(&format!("{option} {value} import {path}-copy"), exported.text()).ok();
        assert!(notes(exported).contains(option), "{path}");
    }
}

#[test]
fn a_backup_names_the_versions_and_quotas_that_it_lacks() {
    on_each_server("unexported", |zk| {
        zk.run_with("shell", "create -p /t/brokers/seqid\ncreate /t/config\ncreate /other\nquota /other --nodes 9")
            .ok();
        let unchanged = zk.ok("export --acl --counters /t");
        zk.run_with("shell", "set /t/brokers/seqid ''\nset /t/config ''\nquota /t/brokers --nodes 9").ok();

        for option in ["--acl", "--counters"] {
            let said = notes(zk.run(&format!("export {option} /t")));

            assert!(said.contains("/t/brokers/seqid: an import does not restore the data version"), "{said}");
            assert!(said.contains("1 other node\nzk: /t/brokers: an import does not restore the quota"), "{said}");
        }
        assert_eq!(zk.run("export --acl --counters /t").text(), unchanged);
        zk.ok("export /t");
        assert!(!notes(zk.run("export --acl /t/brokers/seqid")).contains("quota"), "that quota is above the tree");
    });
}

#[test]
fn an_import_says_first_if_its_credentials_cannot_finish_and_names_those_that_can() {
    let bob = owned_by("bob");
    let open = "world:anyone:cdrwa";
    for (counter_list, other_list, can_finish) in [
        (&[&*bob, "world:anyone:r"][..], open, false),
        (&[&bob, "world:anyone:cdr"], open, false),
        (&[open], &bob, false),
        (&[&bob, "world:anyone:a"], "world:anyone:r", true),
        (&[&bob, &owned_by("eve")], open, true),
        (&["world:anyone:cdr"], open, true),
    ] {
        let (server, zk) = in_memory();
        let nodes = json!([{ "path": "/" }, { "path": "/log", "acl": counter_list, "counter": 20 }, { "path": "/other", "acl": [other_list] }]);
        let import = |options: &str| zk.run_with(&format!("import /t {options}"), nodes.to_string());

        let first = import(&format!("{EVE} --max-counter-steps 5"));

        assert_eq!(first.code, Some(8), "{first}");
        assert_eq!(server.dump("/t").len(), 3);
        assert_eq!(first.stderr.starts_with("zk: warning: "), !can_finish, "{nodes}: {first}");
        let advice = "--max-counter-steps 20 and the credentials of digest:bob or the super user before";
        assert_eq!(first.stderr.contains(advice), !can_finish, "{nodes}: {first}");
        assert_eq!(import(&format!("{EVE} --overwrite")).code == Some(0), can_finish, "{nodes}");
        if !can_finish {
            notes(import(&format!("{BOB} --overwrite")));
        }
        assert_eq!(zk.ok(&format!("{BOB} create -s /t/log/")), "/t/log/0000000020\n");
    }
}

#[test]
fn an_import_says_if_the_list_of_an_existing_node_keeps_it_from_finishing() {
    let (_server, zk) = in_memory();
    zk.ok("create /t --acl world:anyone:rw");

    let imported = zk.run_with("import /t --overwrite --max-counter-steps 5", r#"[{"path":"/","counter":20}]"#);

    imported.fails(8, &["zk: warning: /t: ", "20 and credentials with the permissions \"c\" and \"d\""]);
}
