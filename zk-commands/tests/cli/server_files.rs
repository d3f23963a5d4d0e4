//! `zk log` and `zk snapshot`, which read a server's transaction logs and snapshots.
//!
//! The files are zk-proto's test data, written by real servers of 3.4.13, 3.8.0 and 3.9.3. The
//! zxids, session ids and counts below come from these files. Both `OLD` and `NEW` record that:
//!
//! * `/config/db` is created with `host=db1`, set to `host=db2`, and deleted.
//! * A multi creates `/config/m` with the data `m`, which is then set to `n`.
//! * The session that owns `/member` expires.
//!
//! A file's suffix is a zxid in hex: `log.16` begins at 0x16, and `snapshot.14` was taken at 0x14.

use zk_testing::ensemble::Builder;

use crate::prelude::*;

const OLD: &str = "3.4.13";
const NEW: &str = "3.9.3";

#[test]
fn a_log_names_the_session_that_deleted_a_node_and_its_data() {
    for release in [OLD, NEW] {
        let folder = fixture_dir(release);

        let changes = json_lines(&run_offline(&["--json", "log", "--path", "/config/db", &folder]).ok());

        let operations: Vec<_> = changes.iter().map(|change| change["operation"].as_str().unwrap()).collect();
        assert_eq!(operations, ["create", "setData", "delete"], "{release}");
        assert_eq!(changes[1]["data"], "host=db2");
        assert_eq!(changes[1]["was"]["data"], "host=db1");
        assert_eq!(changes[2]["was"], json!({ "data": "host=db2", "version": 1 }));
        // A session id begins with the server's id, and the files were recorded in 2026.
        assert!(changes[2]["session"].as_str().unwrap().starts_with("0x1000"), "{:?}", changes[2]);
        assert!(changes[2]["time"].as_str().unwrap().starts_with("2026-"), "{:?}", changes[2]);
    }
}

#[test]
fn the_server_log_option_adds_the_client_address_to_a_change() {
    let folder = fixture_dir(OLD);
    let deleted = "0x21 0x100001af96c000a delete /config/db, was \"host=db2\"\n";
    let outcome = run_offline(&["log", "--path", "/config/db", &folder]);
    assert!(outcome.stdout_text().ends_with(deleted), "{outcome}");
    assert!(outcome.stderr.contains("--server-log"), "{outcome}");

    let line = "Established session 0x100001af96c000a with negotiated timeout 30000 for client /10.0.0.7:40370";
    let log = temp_file("server.log", line.as_bytes());
    let outcome = run_offline(&["log", "--path", "/config/db", "--server-log", &log, &folder]).ok();

    assert!(outcome.contains(" 0x100001af96c000a@10.0.0.7:40370 delete /config/db"), "{outcome}");
    let changes =
        json_lines(&run_offline(&["--json", "log", "--path", "/config/db", "--server-log", &log, &folder]).ok());
    assert_eq!(changes[2]["addresses"], json!(["10.0.0.7:40370"]));
    // Another session created the node, and the server log does not mention that one.
    assert_eq!(changes[0]["addresses"], json!([]));
}

#[test]
fn log_shows_deleted_ephemerals_and_optionally_refused_requests() {
    for release in [OLD, NEW] {
        let folder = fixture_dir(release);
        let changes = run_offline(&["log", &folder]).ok();
        assert!(changes.contains(" delete /member (closeSession), was \"me\"\n"), "{changes}");
        assert!(changes.contains(" create /config/m (multi) \"m\"\n"), "{changes}");
        assert!(changes.contains(" setData /config/größe 0xff00, was \"ü\"\n"), "{changes}");
        assert!(!changes.contains("refused"), "{changes}");
        assert!(run_offline(&["log", "--refused", &folder]).ok().contains("refused, error no such node"));
    }
}

#[test]
fn the_history_can_be_filtered() {
    let folder = fixture_dir(NEW);
    let lines = |options: &[&str]| run_offline(&[&["log", &folder], options].concat()).ok().lines().count();

    // Both bounds are inclusive, and each change is one line. The log runs from 0x1 to 0x20.
    assert_eq!(lines(&["--since", "0x1e"]), 3);
    assert_eq!(lines(&["--until", "0x2"]), 2);
    assert_eq!(lines(&["--since", "2100-01-01"]), 0);
    assert_eq!(lines(&["--session", "0x100001b38f1000a"]), 3);
    run_offline(&["log", "--path", "/config/nothing", &folder])
        .fails(exit::NO_NODE, &["/config/nothing", "no transaction"]);
    // The error shows an example of a valid time.
    run_offline(&["log", "--since", "yesterday", &folder]).fails(exit::USAGE, &["2026-11-22T10:00:00Z"]);
}

#[test]
fn times_may_be_relative_or_in_a_zone() {
    let folder = fixture_dir(NEW);
    let log = |options: &[&str]| run_offline(&[&["log", &folder], options].concat()).ok();
    let time = |line: &str| line.split(' ').next().unwrap().to_string();
    let in_utc = log(&["--since", "0x1e"]);
    let in_india = log(&["--since", "0x1e", "--time-zone", "Asia/Kolkata"]);
    let local = time(&in_india).strip_suffix("+05:30").unwrap().to_string();

    // The zone changes the time of day, not only the suffix.
    assert_ne!(format!("{local}Z"), time(&in_utc));
    let expected = log(&["--since", &time(&in_utc)]);
    assert_eq!(log(&["--since", &time(&in_india)]), expected);
    assert_eq!(log(&["--since", &format!("{local} Asia/Kolkata")]), expected);
    let mut command = Zk::without_server().command(&["log", &folder, "--since", &local, "--tz", "local"]);
    let with_zone_of_system = Outcome::of(command.env("TZ", "Asia/Kolkata").output().unwrap()).ok();
    assert_eq!(with_zone_of_system, log(&["--since", &time(&in_utc), "--tz", "+05:30"]));
    // "500y" means 500 years ago.
    assert_eq!(log(&["--since", "500y"]), log(&[]));
    assert_eq!(log(&["--until", "500y"]), "");
    run_offline(&["log", &folder, "--tz", "Mars/Olympus"]).fails(exit::USAGE, &["unknown time zone"]);
}

/// A server stores a digest of its tree, which hashes each path in the JVM's default charset. The
/// files do not record that charset, so `zk` has to try the common ones.
#[test]
fn the_digest_matches_for_non_ascii_paths_whatever_the_servers_charset() {
    // This server used ASCII, and has the node `/zürich`.
    assert!(run_offline(&["snapshot", &fixture_dir("3.8.0")]).ok().contains("digest matches\n"));
    if skip::without_server() {
        return;
    }
    let real = Builder::new().system_property("file.encoding", "GBK").start().unwrap();
    Zk::on(real.connect_string()).ok("create -p /配置/größe x");
    real.stop().unwrap();

    let summary = run_offline(&["snapshot", real.data_directory().to_str().unwrap()]).ok();

    assert!(summary.contains("digest matches\n"), "{summary}");
}

/// The 3.8.0 log contains a multi of a create and a delete, in which the delete failed with
/// `NoNode`. A follower logged the multi while it caught up after being down.
///
/// The follower marked both operations as errors, but kept the body of the create. `zk` must not
/// decode that body as an error code, and must report the error of the delete.
#[test]
fn a_failed_multi_in_a_followers_log_shows_the_failed_operations_error() {
    let log = run_offline(&["log", "--refused", &fixture_dir("3.8.0")]).ok();

    let refused: Vec<_> = log.lines().filter_map(|line| Some(line.split_once(" refused, ")?.1)).collect();
    assert_eq!(refused, ["error no such node"]);
}

#[test]
fn log_reports_corrupt_and_incomplete_records() {
    let folder = empty_folder("gap");
    for name in ["log.1", "snapshot.14", "log.16"] {
        fs::copy(Path::new(&fixture_dir(OLD)).join(name), folder.join(name)).unwrap();
    }
    let path = folder.to_str().unwrap();
    run_offline(&["log", path]).ok();

    // Flip a bit in the last record of the first log, transaction 0x15. Only zero padding follows
    // that record, so `end` is the offset of its end marker, and `end - 2` is inside its body.
    let mut log = fs::read(folder.join("log.1")).unwrap();
    let end = log.iter().rposition(|byte| *byte != 0).unwrap();
    log[end - 2] ^= 1;
    fs::write(folder.join("log.1"), &log).unwrap();
    let outcome = run_offline(&["log", path]);
    assert_eq!(outcome.code, Some(exit::ERROR), "{outcome}");
    assert!(outcome.stderr.contains("log.1: the checksum does not match, at byte"), "{outcome}");
    // The message names the intact transactions on both sides of the gap.
    assert!(outcome.stderr.contains("0x14 to 0x16: the logs lack the transactions between"), "{outcome}");
    // The corrupt record may have changed the node, so `zk` cannot tell what data was deleted.
    assert!(outcome.stdout_text().contains("delete /config/db, the state before is not in these files"), "{outcome}");

    // Zero the tail of that record, as if the server had crashed while writing it. That is normal
    // at the end of the newest log, so it only causes a warning. `log.16` is removed, because a
    // later log would show that a transaction is missing.
    log[end - 20..=end].fill(0);
    fs::write(folder.join("log.1"), &log).unwrap();
    fs::remove_file(folder.join("log.16")).unwrap();
    let outcome = run_offline(&["log", path]);
    assert_eq!(outcome.code, Some(0), "{outcome}");
    assert!(outcome.stderr.contains("a record is incomplete"), "{outcome}");
}

#[test]
fn a_log_without_earlier_state_reports_it_as_unknown() {
    let log = Path::new(&fixture_dir(OLD)).join("log.16");

    let outcome = run_offline(&["log", "--path", "/config/db", log.to_str().unwrap()]);

    assert!(
        outcome.stdout_text().ends_with("delete /config/db, the state before is not in these files\n"),
        "{outcome}"
    );
    // A snapshot provides the node's earlier data. Copy `snapshot.14` as `snapshot.15`, because
    // otherwise transaction 0x15 would be missing between the snapshot and `log.16`.
    let folder = empty_folder("snapshot");
    fs::copy(log, folder.join("log.16")).unwrap();
    fs::copy(Path::new(&fixture_dir(OLD)).join("snapshot.14"), folder.join("snapshot.15")).unwrap();
    let outcome = run_offline(&["log", "--path", "/config/db", folder.to_str().unwrap()]);
    assert!(outcome.stdout_text().ends_with("delete /config/db, was \"host=db2\"\n"), "{outcome}");
}

#[test]
fn snapshot_rebuilds_the_tree_at_any_transaction() {
    for release in [OLD, NEW] {
        let folder = fixture_dir(release);
        let export = |options: &[&str]| {
            // An export warns of what an import would lose. `--counters` keeps the counters that
            // number sequential nodes, so only the warning about data versions remains.
            let outcome = run_offline(&[&["snapshot", &folder, "--export", "--counters"], options].concat());
            let has_only_version_notes =
                outcome.stderr.lines().all(|line| line.contains("does not restore the data version"));
            assert!(outcome.code == Some(0) && has_only_version_notes, "{outcome}");
            let nodes: Vec<Value> = serde_json::from_str(outcome.stdout_text()).unwrap();
            nodes.iter().map(|node| node["path"].as_str().unwrap().to_string()).collect::<Vec<_>>()
        };

        assert_eq!(export(&[]), ["/", "/config", "/config/größe", "/config/m"], "{release}");
        assert_eq!(export(&["--at", "0x8"]), ["/", "/config", "/config/db"], "{release}");
        assert_eq!(export(&["--below", "/config"]), ["/", "/größe", "/m"], "{release}");
        assert_eq!(run_offline(&["snapshot", &folder, "--get", "/config/größe"]).stdout, b"\xff\x00");
        run_offline(&["snapshot", &folder, "--get", "/config/db"])
            .fails(exit::NO_NODE, &["/config/db", "the node did not exist"]);
    }
    let summary = run_offline(&["snapshot", &fixture_dir(NEW)]).ok();
    assert!(summary.contains("digest matches\n"), "{summary}");
}

#[test]
fn an_exported_snapshot_is_imported_with_its_access_control_lists() {
    let (server, zk) = in_memory();
    // An import cannot restore data versions, and the export notes that.
    let tree = run_offline(&["snapshot", &fixture_dir(NEW), "--export"]).ok_with_version_note();
    assert!(tree.contains("\"counter\""));
    assert!(
        !run_offline(&["snapshot", &fixture_dir(NEW), "--export", "--no-counters"]).stdout_text().contains("counter")
    );

    let outcome = zk.run_with_stdin("import --overwrite --no-preserve-root /", tree);

    assert_eq!(outcome.code, Some(0), "{outcome}");
    assert_eq!(server.node("/config/m").unwrap().data.as_deref(), Some(&b"n"[..]));
    assert_eq!(zk.ok("acl get /config/größe"), "world:anyone:r\n");
}

#[test]
fn a_snapshot_export_warns_that_it_omits_quotas() {
    if skip::without_server() {
        return;
    }
    let real = Builder::new().start().unwrap();
    Zk::on(real.connect_string()).run_with_stdin("shell", "create -p /a/b\ncreate /c\nquota /a/b --nodes 5").ok();
    real.stop().unwrap();
    let folder = real.data_directory().display().to_string();
    let export = |below| run_offline(&["snapshot", &folder, "--export", "--counters", "--below", below]);

    assert!(export("/a").stderr.contains("/a/b: an import does not restore the quota"));
    // `/c` has no quota, so there is no warning.
    export("/c").ok();
}

#[test]
fn differences_are_printed_node_by_node() {
    // One folder gets the log of `NEW`, and the other its snapshot. Both give the same tree.
    let log_only = empty_folder("diff-log-only");
    let snapshot_only = empty_folder("diff-snapshot-only");
    fs::copy(Path::new(&fixture_dir(NEW)).join("log.1"), log_only.join("log.1")).unwrap();
    fs::copy(Path::new(&fixture_dir(NEW)).join("snapshot.20"), snapshot_only.join("snapshot.20")).unwrap();
    let log_only = log_only.to_str().unwrap();
    let snapshot_only = snapshot_only.to_str().unwrap();
    assert_eq!(run_offline(&["snapshot", "--diff", log_only, &format!("{snapshot_only}/snapshot.20")]).ok(), "");

    // Up to transaction 0x8, the files of both releases have the same nodes.
    let differences = run_offline(&["snapshot", "--diff", "--at", "0x8", log_only, &fixture_dir(OLD)]).ok();
    assert_eq!(differences, "");
    // `/config/db` is deleted, and `/config/m` created, after this snapshot was taken.
    let before = Path::new(&fixture_dir(OLD)).join("snapshot.14");
    let differences = run_offline(&["snapshot", "--diff", before.to_str().unwrap(), &fixture_dir(OLD)]).ok();
    assert_eq!(differences, "- /config/db \"host=db2\"\n+ /config/m \"n\"\n");
    run_offline(&["snapshot", "--diff", log_only]).fails(exit::USAGE, &["takes two"]);
}

#[test]
#[ignore = "nightly"]
fn compressed_snapshots_can_be_exported_and_unpacked_for_the_in_memory_server() {
    // The empty method means no compression.
    for method in ["gz", "snappy", ""] {
        let real = Builder::new().system_property("zookeeper.snapshot.compression.method", method).start().unwrap();
        let zk = Zk::on(real.connect_string());
        zk.ok("create /config host=db1");
        // About 100 kB of data to compress. No assertion depends on the amount.
        let creates: Vec<_> = (0..100).map(|number| format!("create /config/{number} {}", "x".repeat(1000))).collect();
        zk.run_with_stdin("multi -", creates.join("\n")).ok();
        // At its start, a server writes a snapshot of the data that it has read.
        real.stop().unwrap();
        real.start_again().unwrap();
        let expected = zk.ok("export --acl /");
        real.stop().unwrap();
        let snapshot = newest_snapshot(&real.data_directory().join("version-2"));

        let exported = run_offline(&["snapshot", snapshot.to_str().unwrap(), "--export"]).ok();
        assert_eq!(sorted_nodes(&exported), sorted_nodes(&expected), "{method}");

        let plain = temp_file(
            &format!("plain-{method}"),
            &run_offline(&["snapshot", snapshot.to_str().unwrap(), "--unpack"]).stdout,
        );
        let memory = TestServer::builder().snapshot(plain).start().unwrap();
        let zk = Zk::on(memory.connect_string());
        assert_eq!(sorted_nodes(&zk.ok("export --acl /")), sorted_nodes(&expected), "{method}");
        zk.ok("create /config/new after");
        // The in-memory server loads only uncompressed snapshots.
        let started = TestServer::builder().snapshot(&snapshot).start();
        assert_eq!(started.is_ok(), method.is_empty(), "{started:?}");
    }
}

#[test]
fn other_files_are_refused() {
    let text = temp_file("text", b"hello");
    run_offline(&["log", &text]).fails(exit::USAGE, &[&text, "neither a transaction log nor a snapshot"]);
    run_offline(&["snapshot", &text]).fails(exit::USAGE, &[&text, "neither a transaction log nor a snapshot"]);
    run_offline(&["log", "/nowhere"]).fails(exit::ERROR, &["/nowhere"]);
    run_offline(&["log", empty_folder("empty").to_str().unwrap()])
        .fails(exit::USAGE, &["no transaction log and no snapshot"]);
}

pub(crate) fn run_offline(words: &[&str]) -> Outcome {
    Zk::without_server().run_words(words)
}

/// Returns the folder with the logs and snapshots that a server of this release has written.
pub(crate) fn fixture_dir(release: &str) -> String {
    format!("{}/../zk-proto/tests/data/storage/{release}", env!("CARGO_MANIFEST_DIR"))
}

pub(crate) fn empty_folder(name: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("past-{}-{name}", std::process::id()));
    _ = fs::remove_dir_all(&folder);
    fs::create_dir_all(&folder).unwrap();
    folder
}

fn newest_snapshot(folder: &Path) -> PathBuf {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let number = |path: &PathBuf| {
        let name = path.file_name()?.to_str()?.strip_prefix("snapshot.")?;
        i64::from_str_radix(name.split('.').next()?, 16).ok()
    };
    paths.filter(|path| number(path).is_some()).max_by_key(number).unwrap()
}

/// Returns the nodes of an export as sorted JSON strings.
fn sorted_nodes(export: &str) -> Vec<String> {
    let nodes: Vec<Value> = serde_json::from_str(export).unwrap_or_else(|error| panic!("{error}: {export}"));
    let mut lines: Vec<_> = nodes.iter().map(Value::to_string).collect();
    lines.sort();
    lines
}
