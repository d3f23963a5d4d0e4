//! The verdicts of `snapshot --check`, and what a real server does with the same files.
//!
//! The test data has these files, each named after a zxid whose first digit is the epoch:
//!
//! * `snapshot.0`, `snapshot.100000016` and `snapshot.200000003`
//! * `log.100000001`, `log.100000004`, `log.200000001` and `log.300000001`
//!
//! A server loads its newest readable snapshot, and replays the logs from the one that contains the
//! snapshot's zxid. So here it needs only the last snapshot and the last two logs. If logs are
//! missing or truncated, it starts anyway, and silently loses their transactions.

use std::{
    sync::atomic::{AtomicI32, Ordering},
    time::UNIX_EPOCH,
};

use zk_testing::ensemble::{Builder, Server};

use super::{
    busy_server::{NEXT_ZXID, add_log},
    runbook::RunbookStep,
};
use crate::{
    prelude::*,
    server_files::{empty_folder, fixture_dir, run_offline},
};

/// The result of starting a real server on a copy of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ServerStart {
    Complete,
    LosesNodes,
    Fails,
}

/// A modified copy of the test data: the snapshots and logs that a ZooKeeper 3.8.0 wrote.
struct Case {
    /// A shell script that modifies the copy. `damage FILE OFFSET` overwrites one byte, and
    /// `resize SIZE FILE…` truncates or pads files. `$LOG` and `$SNAPSHOT` are the newest files.
    /// The header of `$LOG` ends at byte 16, and its first record at byte 77.
    change: &'static str,
    /// A part of the expected error message; `None` if the check must pass.
    refusal: Option<&'static str>,
    start: ServerStart,
}

// `true` is the shell command that changes nothing.
const PASSES: Case = Case { change: "true", refusal: None, start: ServerStart::Complete };
const CASES: &[Case] = &[
    PASSES,
    // These older files are not needed.
    Case { change: "rm snapshot.0 snapshot.1* log.1*", ..PASSES },
    // A server can read compressed snapshots.
    Case { change: "gzip $SNAPSHOT", ..PASSES },
    // In the next two cases, the server falls back to the previous snapshot, and replays more logs.
    Case { change: "resize 200 $SNAPSHOT", ..PASSES },
    Case { change: "damage $SNAPSHOT 700", ..PASSES },
    // The server never reads this old log.
    Case { change: "damage log.100000001 40", ..PASSES },
    // A crash during the first record of a new log. The server ignores the partial record.
    Case { change: "head -c 40 $LOG > log.400000001; resize 4096 log.400000001", ..PASSES },
    // The check cannot detect that the newest log is missing.
    Case { change: "rm $LOG", refusal: None, start: ServerStart::LosesNodes },
    // The log ends inside its second record.
    Case { change: "resize 100 $LOG", refusal: Some("is truncated"), start: ServerStart::LosesNodes },
    // These cuts leave no visible partial record: 16 and 77 are record boundaries, and the bytes
    // from 77 to 80 are zeros. The only sign of loss is that the log lacks the padding that a
    // server preallocates.
    Case { change: "resize 77 $LOG", refusal: Some("looks truncated"), start: ServerStart::LosesNodes },
    Case { change: "resize 80 $LOG", refusal: Some("looks truncated"), start: ServerStart::LosesNodes },
    Case { change: "resize 16 $LOG", refusal: Some("looks truncated"), start: ServerStart::LosesNodes },
    // The server takes these zeros for the end of the log, although more records follow.
    Case {
        change: "dd if=/dev/zero of=$LOG bs=1 seek=77 count=20 conv=notrunc 2>/dev/null",
        refusal: Some("log.300000001"),
        start: ServerStart::LosesNodes,
    },
    Case { change: "rm log.*", refusal: Some("no transaction log"), start: ServerStart::LosesNodes },
    Case { change: "rm log.2* $LOG", refusal: Some("before this snapshot"), start: ServerStart::LosesNodes },
    // All of epoch 2 is missing. An epoch may have no transactions, so the zxids prove no gap. Only
    // the tree's digest, which the server logs with each transaction, reveals the loss.
    Case { change: "rm log.2* $SNAPSHOT", refusal: Some("digests do not match"), start: ServerStart::LosesNodes },
    // The replay must start from `snapshot.0`, but the first three transactions are missing.
    Case { change: "rm log.100000001 snapshot.[12]*", refusal: Some("the logs lack"), start: ServerStart::LosesNodes },
    // Without any files, a server starts as a new one. With logs but no snapshot, it fails.
    Case { change: "rm log.* snapshot.*", refusal: Some("no readable snapshot"), start: ServerStart::LosesNodes },
    Case { change: "rm snapshot.*", refusal: Some("no readable snapshot"), start: ServerStart::Fails },
    Case { change: "resize 99 snapshot.*", refusal: Some("no readable snapshot"), start: ServerStart::Fails },
    // In the next four cases, the server cannot read a log that it needs.
    Case { change: "resize 0 log.2*", refusal: Some("no header"), start: ServerStart::Fails },
    Case { change: "damage $LOG 40", refusal: Some("checksum"), start: ServerStart::Fails },
    Case { change: "damage log.200000001 40", refusal: Some("checksum"), start: ServerStart::Fails },
    Case { change: "gzip $LOG", refusal: Some("uncompressed"), start: ServerStart::Fails },
    // The only remaining snapshot is named `.gz`, but is not compressed.
    Case {
        change: "rm snapshot.[01]*; mv $SNAPSHOT $SNAPSHOT.gz",
        refusal: Some("its name"),
        start: ServerStart::Fails,
    },
];

/// Copies the test data to a new folder, runs the script `change` there, and returns the folder.
pub(super) fn changed_copy(name: &str, change: &str) -> String {
    changed_copy_of(&fixture_dir("3.8.0"), name, change)
}

pub(super) fn changed_copy_of(source: &str, name: &str, change: &str) -> String {
    const PRELUDE: &str = r#"cp "$0"/* .; LOG=log.300000001 SNAPSHOT=snapshot.200000003
        damage() { printf '!' | dd of="$1" bs=1 seek="$2" conv=notrunc 2>/dev/null; }
        resize() { size=$1; shift; for file; do dd if=/dev/null of="$file" bs=1 seek="$size" 2>/dev/null; done; }"#;
    let folder = empty_folder(name);
    let script = format!("{PRELUDE}\n{change}");
    Outcome::of(isolated_command("sh").args(["-ec", &script, source]).current_dir(&folder).output().unwrap()).ok();
    folder.display().to_string()
}

#[track_caller]
pub(super) fn assert_verdict(folder: &str, refusal: Option<&str>) {
    let outcome = run_offline(&["snapshot", "--check", folder]);
    match refusal {
        Some(message) => outcome.fails(exit::ERROR, &[message]),
        None => assert_eq!(outcome.code, Some(0), "{outcome}"),
    }
}

#[test]
fn only_copies_that_look_complete_pass() {
    for case in CASES {
        println!("{}", case.change);
        assert_verdict(&changed_copy("verdict", case.change), case.refusal);
    }
}

#[test]
fn the_last_transaction_is_printed_with_its_time() {
    for release in ["3.4.13", "3.8.0", "3.9.3"] {
        let last = json_lines(&run_offline(&["--json", "log", &fixture_dir(release)]).ok()).pop().unwrap();

        let outcome = run_offline(&["snapshot", "--check", &fixture_dir(release)]);

        // Only 3.9.3 has logged a `create2` inside a multi.
        let warnings = usize::from(release == "3.9.3");
        assert_eq!((outcome.code, outcome.stderr.lines().count()), (Some(0), warnings), "{outcome}");
        let summary = String::from_utf8(outcome.stdout).unwrap();
        let [zxid, time] = ["zxid", "time"].map(|name| last[name].as_str().unwrap());
        assert!(summary.starts_with(&format!("zxid {zxid}\ntime {time}\n")), "{last}: {summary}");
    }
}

#[test]
fn a_create2_inside_a_multi_gets_a_warning_that_says_whether_the_snapshot_is_newer() {
    // The snapshot is at 0x20.
    let check =
        |change| run_offline(&["snapshot", "--check", &changed_copy_of(&fixture_dir("3.9.3"), "create2", change)]);
    let cases = [("true", "the snapshot is newer"), ("mv snapshot.20 snapshot.0", "the snapshot is older")];
    for (change, consequence) in cases {
        let outcome = check(change);

        assert_eq!(outcome.code, Some(0), "{outcome}");
        // The multi at 0x19 has failed, so no server applies it.
        for part in ["3.8.1, lose data", "The last is 0x16 by session 0x100001b38f10007", consequence] {
            assert!(outcome.stderr.contains(part), "{outcome}");
        }
    }
}

#[test]
fn a_copy_that_is_older_than_the_maximum_age_is_refused() {
    let check = |hours_ago: i64, max_age| {
        let copy = changed_copy("age", "true");
        let now_ms = i64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
        add_log(&copy, NEXT_ZXID, now_ms - hours_ago * 3_600_000, OpCode::CloseSession, &[]);
        run_offline(&["snapshot", "--check", "--max-age", max_age, &copy])
    };

    check(25, "26h").ok();
    check(25, "1d").fails(exit::ERROR, &["0x300000004: ", "older than --max-age"]);
    // The server's clock is ahead.
    check(-2, "1h").ok();
}

#[test]
fn a_maximum_age_without_a_check_is_refused() {
    for option in ["--json", "--list", "--get=/", "--export", "--unpack", "--at=1h", "--below=/", "--ignore-digest"] {
        run_offline(&["snapshot", "--max-age=1s", option, &fixture_dir("3.8.0")]).fails(exit::USAGE, &["--max-age"]);
    }
}

#[test]
fn a_skipped_snapshot_is_reported_with_the_exit_code_zero() {
    let copy = changed_copy("skipped", "resize 200 snapshot.0 $SNAPSHOT");
    for command in [&["snapshot", "--check"][..], &["snapshot"], &["log"]] {
        let outcome = run_offline(&[command, &["--json", &copy]].concat());

        assert_eq!(outcome.code, Some(0), "{outcome}");
        assert!(outcome.stderr.contains("/snapshot.") && outcome.stderr.contains("\"exit\":0"), "{outcome}");
        assert!(!outcome.stderr.contains("\"exit\":1"), "{outcome}");
    }
}

#[test]
fn a_file_is_refused_with_the_advice_to_name_its_folder() {
    assert_verdict(&format!("{}/snapshot.0", fixture_dir("3.8.0")), Some("snapshot.0: --check takes folders"));
}

#[test]
fn all_logs_must_be_in_one_folder() {
    let check = |change| {
        let copy = changed_copy("layout", change);
        run_offline(&["snapshot", "--check", &copy, &format!("{copy}/logs")])
    };

    check("mkdir -p version-2 logs/version-2; mv snapshot.* version-2; mv log.* logs/version-2").ok();
    check("mkdir logs; mv $LOG logs").fails(exit::ERROR, &["the same folder"]);
}

#[test]
fn files_that_a_server_would_not_find_are_refused() {
    // The folders of the snapshots and of the logs, and the files that a server does not find.
    for (snapshots, logs, misplaced) in [
        ("data/version-2", "logs/version-2", None),
        ("data/version-2", "data/version-2", Some("logs")),
        ("logs/version-2", "logs/version-2", Some("snapshots")),
        ("data", "logs/version-2", Some("snapshots")),
        ("data/version-2", "logs", Some("logs")),
        ("logs/version-2", "data/version-2", Some("snapshots")),
    ] {
        let change = format!("mkdir -p data logs {snapshots} {logs}; mv snapshot.* {snapshots}; mv log.* {logs}");
        let copy = changed_copy("misplaced", &change);

        let outcome = run_offline(&["snapshot", "--check", &format!("{copy}/data"), &format!("{copy}/logs")]);

        match misplaced {
            Some(kind) => outcome.fails(exit::ERROR, &[&format!("it needs the {kind} in")]),
            None => _ = outcome.ok(),
        }
    }
}

#[test]
fn the_folders_named_version_2_may_be_given_directly() {
    let change = "mkdir -p a/version-2 b/version-2; mv snapshot.* a/version-2; mv log.* b/version-2";
    let copy = changed_copy("inner", change);

    run_offline(&["snapshot", "--check", &format!("{copy}/a/version-2"), &format!("{copy}/b/version-2/.")]).ok();
}

#[test]
fn a_folder_may_be_given_under_two_names() {
    let copy = changed_copy("two-names", "mkdir version-2; mv snapshot.* log.* version-2; ln -s . logs");

    run_offline(&["snapshot", "--check", &copy, &format!("{copy}/logs")]).ok();
}

#[test]
fn a_copy_that_may_be_from_an_idle_server_is_refused_with_advice() {
    // A server that is new or has just received the leader's snapshot logs nothing until the next
    // transaction, so its files look like these.
    for change in ["rm log.*", "rm log.2* $LOG"] {
        assert_verdict(&changed_copy("idle", change), Some("zk create /marker"));
    }
}

/// Cases with epoch files. A server requires that `acceptedEpoch` ≥ `currentEpoch` ≥ the epoch of
/// the last transaction, which is 3 here. A missing file counts as that epoch.
const EPOCH_CASES: &[Case] = &[
    Case { change: "echo 7 > currentEpoch; printf 8 > acceptedEpoch", ..PASSES },
    // After a crash during an update, the server takes the new epoch from the temporary file.
    Case { change: "echo 2 > currentEpoch; echo 3 > currentEpoch.tmp", ..PASSES },
    Case { change: "echo 2 > currentEpoch", refusal: Some("older than"), start: ServerStart::Fails },
    // The missing `acceptedEpoch` counts as 3, which is below 4.
    Case { change: "echo 4 > currentEpoch", refusal: Some("acceptedEpoch"), start: ServerStart::Fails },
    Case { change: "touch acceptedEpoch", refusal: Some("decimal number"), start: ServerStart::Fails },
];

#[test]
fn epoch_files_must_fit_the_transactions() {
    for case in EPOCH_CASES {
        println!("{}", case.change);
        assert_verdict(&changed_copy("epochs", case.change), case.refusal);
    }
}

/// Replaces the files of a stopped server, and starts it.
pub(super) fn start_from(server: &Server, copy: &str) -> std::io::Result<Zk> {
    let target = server.data_directory().join("version-2");
    fs::remove_dir_all(&target).unwrap();
    assert!(isolated_command("cp").args(["-R", copy]).arg(target).status().unwrap().success());
    server.start_again()?;
    server.wait_ready(Duration::from_mins(2))?;
    Ok(Zk::on(server.connect_string()))
}

#[test]
#[ignore = "nightly"]
fn a_real_server_confirms_the_verdicts() {
    let all = run_offline(&["snapshot", "--list", &fixture_dir("3.8.0")]).ok();
    // Only a member of an ensemble reads the epoch files.
    let ensemble = Builder::new().start_ensemble(1).unwrap();
    let server = ensemble.server(0);
    server.kill().unwrap();
    for case in CASES.iter().chain(EPOCH_CASES) {
        let start = match start_from(server, &changed_copy("confirmed", case.change)) {
            Ok(zk) => {
                let is_complete = all.lines().all(|path| zk.run_words(&["stat", path]).code != Some(exit::NO_NODE));
                server.kill().unwrap();
                if is_complete { ServerStart::Complete } else { ServerStart::LosesNodes }
            }
            Err(error) => {
                assert_ne!(error.kind(), std::io::ErrorKind::TimedOut, "{error}");
                ServerStart::Fails
            }
        };

        assert_eq!(start, case.start, "{}", case.change);
    }
}

/// Changes `/load` until the server is gone, and records the last acknowledged version.
fn write_until_failure(client: &Client, acknowledged: &AtomicI32) {
    loop {
        let write = |_| client.set_data("/load", &[b'x'; 300][..]).timeout(Duration::from_secs(10)).send();
        for reply in (0..20).map(write).collect::<Vec<_>>() {
            let Ok(stat) = reply.wait() else { return };
            acknowledged.store(stat.version, Ordering::SeqCst);
        }
        // Some backups then end with a failed request, which has no digest.
        _ = client.create("/load", b"").timeout(Duration::from_secs(10)).wait();
    }
}

#[test]
#[ignore = "nightly"]
fn backups_taken_under_load_or_after_a_crash_pass_the_check_and_restore() {
    // The server takes a snapshot and starts a new log every 1,000 to 2,000 writes, so that this
    // happens during the test. Preallocating only 1 MiB per log keeps the copies small.
    let server = Builder::new().property("snapCount", "2000").property("preAllocSize", "1024").start().unwrap();
    let data = server.data_directory().display().to_string();
    Zk::on(server.connect_string()).ok("create /load");
    let client = zk_blocking::builder(&server.connect_string()).unwrap().connect().wait().unwrap();
    let acknowledged = Arc::new(AtomicI32::new(0));
    let writer = thread::spawn({
        let acknowledged = acknowledged.clone();
        move || write_until_failure(&client, &acknowledged)
    });
    let version = || acknowledged.load(Ordering::SeqCst);
    // Each backup's folder, with the version of `/load` that was acknowledged before the backup.
    let mut copies = Vec::new();

    // Four backups while the writer runs, and a fifth after killing the server. `BackUp` ends with
    // `snapshot --check`.
    for round in 1..=4 {
        wait_until("the writer has made progress", || version() > round * 1000);
        let backup = format!("{}/backup", empty_folder(&format!("load-{round}")).display());
        copies.push((backup.clone(), version()));
        let back_up = || RunbookStep::BackUp.try_run(&server, &[("BACKUP", &backup), ("LOG_DIR", &data)]);
        let mut outcome = back_up();
        // The page's remedy for a copy with a gap in its last log.
        for _ in 0..3 {
            if outcome.to_string().contains("unexpected data after the end") {
                fs::remove_dir_all(format!("{backup}.partial")).unwrap();
                outcome = back_up();
            }
        }
        assert_eq!(outcome.code, Some(0), "{outcome}");
        assert!(outcome.stdout_text().ends_with("digest matches\n"), "{outcome}");
    }
    server.kill().unwrap();
    writer.join().unwrap();
    let crashed = format!("{}/backup", empty_folder("crashed").display());
    assert!(isolated_command("cp").args(["-R", &format!("{data}/version-2"), &crashed]).status().unwrap().success());
    assert_verdict(&crashed, None);
    copies.push((crashed, version()));

    // Each backup restores the state that `zk snapshot` predicts, and loses no acknowledged write.
    for (backup, acknowledged) in copies {
        RunbookStep::ReplaceData.run(&server, &[("BACKUP", &backup), ("LOG_DIR", &data)]);
        server.start_again().unwrap();
        let restored = Zk::on(server.connect_string()).json("get /load").remove(0);
        server.kill().unwrap();

        let predicted =
            json_lines(run_offline(&["--json", "snapshot", &backup, "--get", "/load"]).stdout_text()).remove(0);
        assert_eq!(restored["stat"], predicted["stat"]);
        assert!(restored["stat"]["version"].as_i64().unwrap() >= i64::from(acknowledged), "{restored}");
    }
}

#[test]
fn logs_that_end_before_a_damaged_snapshot_are_refused() {
    let copy = changed_copy("damaged-and-short", "damage $SNAPSHOT 700; rm log.2* $LOG");

    assert_verdict(&copy, Some("0x200000003"));
}

#[test]
fn logs_without_a_transaction_are_refused() {
    let change = "rm snapshot.[12]* log.100000004 log.2* $LOG; resize 16 log.1*; resize 4096 log.1*";

    assert_verdict(&changed_copy("no-transaction", change), Some("no transaction"));
}

#[test]
fn an_export_reports_a_damaged_log_instead_of_ending_before_it() {
    // The header, the length of the first record, and its contents.
    for offset in [0, 24, 40] {
        let copy = changed_copy("damaged-log", &format!("damage $LOG {offset}"));

        let outcome = run_offline(&["snapshot", &copy, "--export"]);

        assert_eq!(outcome.code, Some(exit::ERROR), "{offset}: {outcome}");
        assert!(outcome.stderr.contains("log.300000001"), "{offset}: {outcome}");
    }
}

#[test]
fn an_export_reports_a_log_that_ends_inside_its_first_record() {
    let copy = changed_copy("partial-record", "resize 40 $LOG");

    let outcome = run_offline(&["snapshot", &copy, "--export"]);

    assert!(outcome.stderr.contains("log.300000001"), "{outcome}");
    let without_log = run_offline(&["snapshot", &changed_copy("no-last-log", "rm $LOG"), "--export"]);
    assert_eq!(outcome.stdout_text(), without_log.stdout_text());
}

#[test]
fn a_snapshot_without_its_zxid_in_the_name_is_not_combined_with_logs() {
    let copy = changed_copy("renamed-snapshot", "mv $SNAPSHOT backup");

    run_offline(&["log", &format!("{copy}/backup"), &format!("{copy}/log.300000001")])
        .fails(exit::USAGE, &["the name that the server gave it"]);
}
