//! Imports of *joined* exports, in which stderr is mixed into the JSON.
//!
//! After `zk export /t > backup 2>&1`, or under `ssh -t`, the file may contain a note such as "zk:
//! 1 ephemeral nodes were left out", even inside a line. `zk import` removes the note and prints it
//! again. If it finds an error message instead, it refuses the file.

use super::*;

const NOTE: &str = "zk: 1 ephemeral nodes were left out\n";

/// Part of the message with which `import` refuses the output of a failed export.
const EXPORT_FAILED: &str = "an error message";

/// The script `data/joined-exports/make` wrote these files with earlier releases of `zk`, which are
/// named by their commits. The tree had an ephemeral node, which causes a note. It also had a node
/// that overflows the output buffer, so that the note can land inside a line. A release after the
/// last one in the list writes the same files as that one.
#[test]
fn the_joined_exports_of_each_release_are_imported() {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/data/joined-exports");
    for release in [
        "b406eb0", "6a56e9e", "ad585795", "acb670b1", "cbbb3e25", "f82d07eb", "04cd2c54", "a0308f89", "be501d07",
        "c1c7c30f", "c7b03723", "4deefee5",
    ] {
        // Each release exported twice: to a file without `--acl`, and to a terminal with `--acl`.
        // Without that option, `/t/protected` is imported with the default ACL.
        for (output, acl) in [("file", "world:anyone:cdrwa"), ("terminal", "world:anyone:ra")] {
            let (server, zk) = in_memory();
            let file = format!("{folder}/{release}-{output}.txt");

            zk.run_words(&["import", "/t", &file]).warns(&["1 ephemeral nodes were left out"]);

            assert_eq!(zk.ok("ls /t"), "large\nprotected\n", "{file}");
            assert_eq!(zk.ok("get /t"), "größe", "{file}");
            assert_eq!(zk.ok("get /t/large"), "x".repeat(9000), "{file}");
            assert_eq!(zk.ok("get /t/protected"), "text", "{file}");
            assert_eq!(acl_of(&server, "/t/protected"), [acl], "{file}");
        }
    }
}

/// An export normally warns that an import does not restore data versions. `zk` omits all notes if
/// stderr and stdout go to the same place, because they would make the file invalid JSON.
#[test]
fn joined_outputs_get_no_notes() {
    let (_server, zk) = in_memory();
    // The `set` gives `/t` a data version other than 0.
    zk.run_with_stdin("shell", "create /t\nset /t new").ok();
    let snapshot = format!("snapshot --export '{}'", crate::server_files::fixture_dir("3.9.3"));
    for line in ["export /t", &snapshot] {
        let separate = zk.run_in_bash(&format!("zk {line}")).ok_with_version_note();

        let joined = zk.run_in_bash(&format!("zk {line} 2>&1")).ok();

        assert_eq!(without_slow_connect_notes(&joined), separate);
    }
    let _owner = zk.hold_ephemeral("/t/member");
    assert!(zk.run_in_bash("zk export /t 2>&1").ok().ends_with("]\n"));
}

/// `zk` cannot tell if another program joins its outputs later.
#[test]
fn the_advice_on_versions_is_removed_within_a_line_and_after_the_export() {
    let (_server, zk) = in_memory();
    zk.run_with_stdin("shell", "create /t\nset /t new").ok();
    let export = zk.run("export --acl /t");
    // Earlier releases skip an unknown message only if it has this prefix.
    assert!(export.stderr.starts_with("zk: warning: "), "{export}");
    for at in [10, export.stdout.len()] {
        let mut joined = export.stdout_text().to_owned();
        joined.insert_str(at, &export.stderr);

        zk.run_with_stdin(&format!("import /{at}"), joined).warns(&["skipped a message"]);

        assert_eq!(zk.ok(&format!("get /{at}")), "new");
    }
}

#[test]
fn an_export_that_skipped_a_snapshot_is_imported_only_if_it_is_complete() {
    let (server, zk) = in_memory();
    let stored = crate::server_files::fixture_dir("3.8.0");
    let copy = crate::server_files::empty_folder("joined");
    let run = |script: &str| zk.run_in_bash(&format!("cd '{}' && {script}", copy.display()));
    // `zk snapshot --export` reads a server's data files. Damage the newest snapshot among them. An
    // older one and the logs still give the whole tree.
    run(&format!("cp '{stored}'/* . && head -c 200 '{stored}'/snapshot.200000003 > snapshot.200000003")).ok();
    let import = "zk snapshot --export . 2>&1 | zk import --no-acl";

    run(&format!("{import} /complete")).warns(&["this snapshot is left out"]);
    // Without the logs of epochs 2 and 3, the export fails, and its error reaches the import.
    run(&format!("rm log.[23]* && {import} /partial")).fails(exit::ERROR, &[EXPORT_FAILED]);

    assert!(server.get("/complete").is_some());
    assert!(server.get("/partial").is_none());
}

#[test]
fn a_note_is_removed_at_any_byte() {
    let (_server, zk) = in_memory();
    let export = "[\n{\"path\":\"/\",\"data\":\"é\"}\n]\n".as_bytes();
    for at in 0..=export.len() {
        let joined = [&export[..at], NOTE.as_bytes(), &export[at..]].concat();

        zk.run_with_stdin(&format!("import /{at}"), joined).warns(&["left out"]);

        assert_eq!(zk.ok(&format!("get /{at}")), "é");
    }
}

/// A real note ends with a raw line break, which a JSON string cannot contain.
#[test]
fn data_that_looks_like_a_note_is_kept() {
    let (_server, zk) = in_memory();
    // `zk` looks for a note only in the last 64 KiB of a line. The last case is longer than that.
    for data in [NOTE, NOTE.trim_end(), "zk: warning: x", &NOTE.repeat(5000)] {
        zk.run_with_stdin("import --overwrite /t", format!("{:#}", json!([{ "path": "/", "data": data }]))).ok();

        assert_eq!(zk.ok("get /t"), data);
    }
}

#[test]
fn a_failed_truncated_or_ambiguous_export_is_refused() {
    let (server, zk) = in_memory();
    // This ACL lacks the read permission, so the export of `/t` fails.
    zk.ok("create /t");
    zk.ok("create /t/unreadable --acl world:anyone:a");

    zk.run_in_bash("zk export /t 2>&1 | zk import /u").fails(exit::ERROR, &[EXPORT_FAILED]);
    // The closing `]` is missing.
    zk.run_with_stdin("import /u", format!("[\n{{\"path\":\"/\"}}\n{NOTE}")).fails(exit::ERROR, &["EOF"]);
    // The data contains `zk: ` too, so it is unclear where the note begins.
    zk.run_with_stdin("import /u", format!(r#"[{{"path":"/","data":"zk: 10.{NOTE}0"}}]"#)).fails(exit::ERROR, &[]);

    assert!(server.get("/u").is_none());
}
