//! Tests `zk log` and `zk snapshot` on a server's data folder with missing or damaged files. The
//! files are those of an ensemble that ran for three epochs. `/m` and `/zürich` were created in the
//! first, `/epoch2` in the second and `/epoch3` in the third.
//!
//! File names end in a hexadecimal zxid, whose first digit here is the epoch. A log is named after
//! its first transaction, and a snapshot after the last one that it certainly contains.

use crate::{
    prelude::*,
    server_files::{empty_folder, fixture_dir, run_offline},
};

const LOGS: [&str; 4] = ["log.100000001", "log.100000004", "log.200000001", "log.300000001"];
const SNAPSHOTS: [&str; 3] = ["snapshot.0", "snapshot.100000016", "snapshot.200000003"];

/// Copies all files except `missing` into a folder called `folder_name`, and returns its path.
fn copy_without(folder_name: &str, missing: &[&str]) -> String {
    let folder = empty_folder(folder_name);
    for name in LOGS.iter().chain(&SNAPSHOTS).filter(|name| !missing.contains(name)) {
        fs::copy(Path::new(&fixture_dir("3.8.0")).join(name), folder.join(name)).unwrap();
    }
    folder.to_str().unwrap().to_string()
}

fn time_of_creation(path: &str) -> String {
    let changes = json_lines(&run_offline(&["--json", "log", "--path", path, &fixture_dir("3.8.0")]).ok());
    changes[0]["time"].as_str().unwrap().to_string()
}

/// A server can keep its logs in a separate folder, its `dataLogDir`. When `zk` finds no logs, it
/// suggests adding that folder.
#[test]
fn without_logs_only_the_states_of_snapshots_are_available() {
    let data = copy_without("data", &LOGS);
    let logs = copy_without("logs", &SNAPSHOTS);

    // `--at` selects the state to rebuild. It needs logs for a date, for a zxid between two
    // snapshots, and for a zxid after the newest snapshot.
    for at in ["2100-01-01", "0x100000005", "0x300000002"] {
        run_offline(&["snapshot", &data, "--at", at, "--export"]).fails(exit::ERROR, &["dataLogDir"]);
    }
    run_offline(&["log", &data]).fails(exit::ERROR, &["dataLogDir"]);
    // Without `--at`, the newest snapshot is printed with a note. `--at` also works without logs if
    // it names exactly that snapshot's zxid.
    let newest = run_offline(&["snapshot", &data, "--list"]);
    assert!(newest.stdout_text().contains("/epoch2\n") && newest.stderr.contains("dataLogDir"), "{newest}");
    assert!(run_offline(&["snapshot", &data, "--at", "0x200000003", "--list"]).ok().contains("/epoch2\n"));
    assert!(run_offline(&["snapshot", &data, &logs, "--at", "2100-01-01", "--list"]).ok().contains("/epoch3\n"));

    // `snapshot.0` precedes every transaction, so its export would be an empty backup.
    let only_first = copy_without("first", &[&LOGS[..], &SNAPSHOTS[1..]].concat());
    run_offline(&["snapshot", &only_first, "--export"]).fails(exit::ERROR, &["dataLogDir"]);
}

#[test]
fn snapshot_at_fails_inside_a_gap_of_the_logs() {
    for (name, missing) in [("middle", &LOGS[1..2]), ("start", &LOGS[..2]), ("end", &LOGS[1..])] {
        let folder = copy_without(name, missing);

        // Both `--at` values refer to transactions in `log.100000004`, which every case lacks. "0x"
        // checks that the error names a zxid.
        for at in [time_of_creation("/m").as_str(), "0x10000000c"] {
            run_offline(&["snapshot", &folder, "--at", at, "--list"]).fails(exit::ERROR, &["0x"]);
        }
    }
}

/// The replay starts from `snapshot.100000016`, which already contains what the missing logs had.
#[test]
fn snapshot_at_works_after_a_gap_of_the_logs() {
    for (name, missing) in [("after-middle", &LOGS[1..2]), ("after-start", &LOGS[..2])] {
        let folder = copy_without(name, missing);

        let later = run_offline(&["snapshot", &folder, "--at", &time_of_creation("/epoch2"), "--list"]).ok();
        assert!(later.contains("/epoch2\n") && !later.contains("/epoch3"), "{later}");
    }
}

/// The counter of a zxid restarts in each epoch, so zxids alone do not show whether the end of an
/// epoch is missing. `zk log` fails if other evidence proves a gap, and otherwise prints at most a
/// note.
///
/// One kind of evidence is the digest of the whole tree, which is logged with each transaction.
/// `--path` turns the digest check off, because `zk` then tracks only one node.
#[test]
fn a_missing_log_is_reported_across_an_epoch_change() {
    struct Case<'a> {
        /// Names the folder. `by-…` says what proves or suggests the gap.
        name: &'a str,
        missing: &'a [&'a str],
        options: &'a [&'a str],
        code: i32,
        message: &'a str,
    }
    let gap_message = "the logs lack the transactions between";
    for Case { name, missing, options, code, message } in [
        // The remaining log of epoch 1 ends at 0x100000003, but the name `snapshot.100000016`
        // proves that the epoch went on.
        Case {
            name: "by-snapshot",
            missing: &["log.100000004"],
            options: &["--path", "/epoch3"],
            code: exit::ERROR,
            message: gap_message,
        },
        // Without that snapshot, the proof is that the replayed tree does not match the next
        // digest.
        Case {
            name: "by-digest",
            missing: &["log.100000004", "snapshot.100000016"],
            options: &[],
            code: exit::ERROR,
            message: gap_message,
        },
        // The logs jump from epoch 1 to 3. That proves nothing: epoch 2 may have had no writes.
        Case {
            name: "by-epoch",
            missing: &["log.200000001", "snapshot.200000003"],
            options: &["--path", "/epoch3"],
            code: 0,
            message: "or their logs are missing",
        },
        // The logs end in epoch 1, but there is a snapshot from epoch 2.
        Case {
            name: "at-end",
            missing: &LOGS[2..],
            options: &[],
            code: exit::ERROR,
            message: "the server has reached 0x200000003",
        },
        // Servers purge their oldest logs routinely, so this is no error. There is a note only
        // because `--since` asks for earlier changes.
        Case {
            name: "purged",
            missing: &LOGS[..2],
            options: &["--since", "2000-01-01"],
            code: 0,
            message: "the logs only begin with 0x200000001",
        },
    ] {
        let outcome = run_offline(&[&["log", &copy_without(name, missing)], options].concat());

        assert!(outcome.code == Some(code) && outcome.stderr.contains(message), "{name}: {outcome}");
    }
}

#[test]
fn a_damaged_snapshot_is_skipped_for_an_older_one() {
    let expected = run_offline(&["snapshot", &fixture_dir("3.8.0"), "--export", "--counters"]).ok_with_version_note();
    let whole = fs::read(Path::new(&fixture_dir("3.8.0")).join(SNAPSHOTS[2])).unwrap();
    // Truncated, empty, only the start of a gzip header, text, and zeros.
    for damaged in [&whole[..200], b"", b"\x1f\x8b\x08", b"something else", &[0; 100]] {
        let with_logs = copy_without("damaged", &[]);
        let without_logs = copy_without("damaged-alone", &LOGS);
        for folder in [&with_logs, &without_logs] {
            fs::write(Path::new(folder).join(SNAPSHOTS[2]), damaged).unwrap();
        }

        run_offline(&["snapshot", &with_logs, "--export", "--counters"]).exits_with(
            0,
            &expected,
            &[SNAPSHOTS[2], "left out"],
        );
        // Without logs, `zk` prints the older snapshot, and fails because newer changes are
        // missing.
        let older = run_offline(&["snapshot", &without_logs, "--list"]);
        assert!(older.stdout_text().contains("/zürich\n") && !older.stdout_text().contains("/epoch2"), "{older}");
        assert!(older.code == Some(exit::ERROR) && older.stderr.contains("has reached 0x200000003"), "{older}");
    }
}

#[test]
fn a_wrong_digest_can_be_ignored() {
    // Without the second epoch, the replayed tree no longer matches the digests in the last log.
    let folder = copy_without("digest", &["log.200000001", "snapshot.200000003"]);

    run_offline(&["snapshot", &folder, "--list"]).fails(exit::ERROR, &["the digests do not match", "--ignore-digest"]);

    let outcome = run_offline(&["snapshot", &folder, "--list", "--ignore-digest"]);
    assert!(outcome.code == Some(0) && outcome.stdout_text().contains("/epoch3\n"), "{outcome}");
    assert!(outcome.stderr.contains("the digests do not match"), "{outcome}");
    assert!(run_offline(&["snapshot", &folder, "--ignore-digest"]).stdout_text().contains("digest differs\n"));
}
