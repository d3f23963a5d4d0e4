//! `--dry-run`, or `-n`, prints what a command would do, and changes nothing. It fails where the
//! real run would fail.
//!
//! In the output, `+` marks a new node and `~` a change.

use super::*;

#[test]
fn a_dry_import_prints_each_kind_of_change() {
    on_each_server("dry-import", |zk| {
        zk.run_with_stdin("shell", "create -p /t/same x\ncreate /t/changed old").ok();
        let before = zk.run("export --acl --counters /").stdout;
        let nodes = json!([
            { "path": "/", "data": "" },
            { "path": "/same", "data": "x", "acl": ["world:anyone:cdrwa"] },
            { "path": "/changed", "data": "new", "acl": ["world:anyone:ra"] },
            { "path": "/new", "counter": 7 },
        ]);
        let import = |options: &str| zk.run_with_stdin(&format!("import {options}"), nodes.to_string());
        let changes = "~ /t/changed data\n~ /t/changed acl world:anyone:cdrwa -> world:anyone:ra\n+ /t/new\n";

        assert_eq!(import("--dry-run --overwrite /t").ok(), format!("{changes}~ /t/new counter 0 -> 7\n"));
        import("-n /t").fails(exit::CONFLICT, &["node exists"]);
        // The counter of `/t/new` needs 7 steps.
        import("-n --overwrite --max-counter-steps 1 /t").exits_with(
            exit::COUNTER_SKIPPED,
            changes,
            &["/t/new: counter skipped"],
        );
        assert_eq!(json_lines(&import("-n --json /u").ok())[0], json!({ "path": "/u", "change": "created" }));

        assert_eq!(zk.run("export --acl --counters /").stdout, before);
        import("--overwrite /t").ok();
        assert_eq!(import("-n --overwrite /t").ok(), "");
    });
}

#[test]
fn a_dry_acl_set_prints_changes_risks_and_skipped_nodes() {
    on_each_server("dry-acl", |zk| {
        zk.ok("create /t");
        zk.ok("create /t/same --acl world:anyone:ra");
        zk.ok("create /t/fixed --acl world:anyone:r");
        zk.ok(&format!("{AUTH_AS_BOB} create /t/own --acl auth::cdrwa"));
        let acls = || zk.ok(&format!("{AUTH_AS_BOB} --json acl get -R /t"));
        let before = acls();
        let set = |line: &str| zk.run(&format!("{AUTH_AS_BOB} acl set --dry-run {line} world:anyone:ra"));
        let root = "~ /t acl world:anyone:cdrwa -> world:anyone:ra\n";
        let own = format!("~ /t/own acl {} -> world:anyone:ra\n", full_access_for("bob"));

        // `/t/same` has the new ACL already. `/t/fixed` is skipped, because its ACL lacks `a`, the
        // permission to change it. The risk is `/t/own`: it "is protected" now, and the new ACL
        // would open it to all clients.
        set("-R /t").exits_with(exit::USAGE, &format!("{root}{own}"), &["is protected", "--yes"]);
        set("--yes -R /t").exits_with(
            exit::NO_AUTH,
            &format!("{root}{own}"),
            &["/t/fixed: permission", "is protected"],
        );
        assert_eq!(set("/t --version 0").ok(), root);
        set("/t --version 1").fails(exit::CONFLICT, &[]);
        set("/t/fixed").fails(exit::NO_AUTH, &[]);
        set("/none").fails(exit::NO_NODE, &[]);

        assert_eq!(acls(), before);
    });
}

#[test]
fn a_dry_run_refuses_the_arguments_that_the_real_run_refuses() {
    let (server, zk) = in_memory();
    let (other, at_other) = in_memory();
    zk.ok("create -p /t/a");
    at_other.ok("create /kept");
    let before = server.dump("/");
    // `zk` refuses a negative version, and a final slash, which may come from `/t/$UNSET`. It
    // refuses the last line because mirroring over the other ensemble's root would delete `/kept`.
    for line in [
        "acl set -R /t/ world:anyone:ra",
        "acl set --version=-1 /t world:anyone:ra",
        "rm -r /t/",
        "rm --version=-1 /t/a",
        "rm -f --version=-1 /none",
        "import --overwrite /t/",
        "mirror /t/ /u",
        "mirror /t /u/",
        &format!("mirror /t / --other {}", other.connect_string()),
    ] {
        let [dry, real] = ["--dry-run", ""].map(|option| zk.run_with_stdin(&format!("{line} {option}"), "[]"));

        assert_eq!([dry.code, real.code], [Some(exit::USAGE); 2], "{line}: {dry}\n{real}");
        assert_eq!(dry.stderr.lines().last(), real.stderr.lines().last(), "{line}");
    }
    assert_eq!(server.dump("/"), before);
}

#[test]
fn a_dry_run_mentions_the_prompt_without_asking() {
    if without_terminal() {
        return;
    }
    let (server, zk) = in_memory();
    zk.ok("create -p /t/a");

    // The final slash is suspicious, as in `/t/$UNSET`. In a script, `zk` refuses it (see the
    // previous test). On a terminal, a real run would ask "Go on?" instead.
    let shown = zk.on_terminal("rm -r --dry-run /t/").ok();

    assert!(shown.contains("zk asks") && shown.contains("/t/a") && !shown.contains("Go on?"), "{shown}");
    assert!(server.get("/t/a").is_some());
}

#[test]
fn a_dry_upload_compares_auth_entries_by_the_ids_that_they_stand_for() {
    on_each_server("dry-auth", |zk| {
        let folder = crate::server_files::empty_folder("dry-auth");
        fs::write(folder.join("a"), "1").unwrap();
        let upload = |options: &str| zk.ok(&format!("upload {options} {} /t", folder.display()));
        upload(&format!("{AUTH_AS_BOB} {AUTH_AS_EVE} --acl auth::cdrwa"));
        let changes = |options: &str| {
            let outcome = zk.run(&format!("upload --overwrite --dry-run {options} {} /t", folder.display()));
            let count = outcome.stdout_text().lines().count();
            // Another ACL for a protected node needs confirmation.
            assert_eq!(outcome.code, Some(if count == 0 { 0 } else { exit::USAGE }), "{outcome}");
            count
        };

        assert_eq!(changes(&format!("{AUTH_AS_BOB} {AUTH_AS_EVE} --acl auth::cdrwa")), 0);
        assert_eq!(changes(&format!("{AUTH_AS_EVE} {AUTH_AS_BOB} --acl auth::cdrwa")), 0);
        assert_eq!(changes(&format!("{AUTH_AS_BOB} --acl auth::cdrwa")), 2);
        assert_eq!(changes(&format!("{AUTH_AS_BOB} {AUTH_AS_EVE} --acl auth::ra")), 2);
    });
}
