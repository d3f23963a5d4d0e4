//! `log` and `snapshot` with files that are missing or damaged. The files are those of an ensemble
//! under three leaders, of which the later ones create `/epoch2` and `/epoch3`.

use crate::{
    prelude::*,
    server_files::{files, folder, offline},
};

const LOGS: [&str; 4] = ["log.100000001", "log.100000004", "log.200000001", "log.300000001"];
const SNAPSHOTS: [&str; 3] = ["snapshot.0", "snapshot.100000016", "snapshot.200000003"];

/// Returns a folder with all files but these.
fn without(name: &str, missing: &[&str]) -> String {
    let folder = folder(name);
    for name in LOGS.iter().chain(&SNAPSHOTS).filter(|name| !missing.contains(name)) {
        fs::copy(Path::new(&files("3.8.0")).join(name), folder.join(name)).unwrap();
    }
    folder.to_str().unwrap().to_string()
}

fn time_of_creation(path: &str) -> String {
    let changes = values(&offline(&["--json", "log", "--path", path, &files("3.8.0")]).ok());
    changes[0]["time"].as_str().unwrap().to_string()
}

#[test]
fn a_data_dir_without_its_logs_has_no_moments_and_no_history() {
    let data = without("data", &LOGS);
    let logs = without("logs", &SNAPSHOTS);

    for at in ["2100-01-01", "0x100000005", "0x300000002"] {
        offline(&["snapshot", &data, "--at", at, "--export"]).fails(1, &["dataLogDir"]);
    }
    offline(&["log", &data]).fails(1, &["dataLogDir"]);
    let newest = offline(&["snapshot", &data, "--list"]);
    assert!(newest.text().contains("/epoch2\n") && newest.stderr.contains("dataLogDir"), "{newest}");
    assert!(offline(&["snapshot", &data, "--at", "0x200000003", "--list"]).ok().contains("/epoch2\n"));
    assert!(offline(&["snapshot", &data, &logs, "--at", "2100-01-01", "--list"]).ok().contains("/epoch3\n"));

    let only_first = without("first", &[&LOGS[..], &SNAPSHOTS[1..]].concat());
    offline(&["snapshot", &only_first, "--export"]).fails(1, &["dataLogDir"]);
}

#[test]
fn a_moment_in_a_gap_has_no_tree_but_other_moments_have() {
    for (name, missing) in [("middle", &LOGS[1..2]), ("start", &LOGS[..2]), ("end", &LOGS[1..])] {
        let folder = without(name, missing);

        for at in [time_of_creation("/m").as_str(), "0x10000000c"] {
            offline(&["snapshot", &folder, "--at", at, "--list"]).fails(1, &["0x"]);
        }
        if name != "end" {
            let later = offline(&["snapshot", &folder, "--at", &time_of_creation("/epoch2"), "--list"]).ok();
            assert!(later.contains("/epoch2\n") && !later.contains("/epoch3"), "{later}");
        }
    }
}

#[test]
fn a_missing_log_is_reported_although_the_next_leader_begins_to_count_again() {
    let lack = "the logs lack the transactions between";
    for (name, missing, options, code, said) in [
        ("by-snapshot", &["log.100000004"][..], &["--path", "/epoch3"][..], 1, lack),
        ("by-digest", &["log.100000004", "snapshot.100000016"], &[], 1, lack),
        ("by-epoch", &["log.200000001", "snapshot.200000003"], &["--path", "/epoch3"], 0, "or their logs are missing"),
        ("at-end", &LOGS[2..], &[], 1, "the server has reached 0x200000003"),
        ("purged", &LOGS[..2], &["--since", "2000-01-01"], 0, "the logs only begin with 0x200000001"),
    ] {
        let outcome = offline(&[&["log", &without(name, missing)], options].concat());

        assert!(outcome.code == Some(code) && outcome.stderr.contains(said), "{name}: {outcome}");
    }
}

#[test]
fn a_damaged_snapshot_does_not_hide_an_older_one() {
    let expected = offline(&["snapshot", &files("3.8.0"), "--export", "--counters"]).ok_without_versions();
    let whole = fs::read(Path::new(&files("3.8.0")).join(SNAPSHOTS[2])).unwrap();
    for damaged in [&whole[..200], b"", b"\x1f\x8b\x08", b"something else", &[0; 100]] {
        let with_logs = without("damaged", &[]);
        let without_logs = without("damaged-alone", &LOGS);
        for folder in [&with_logs, &without_logs] {
            fs::write(Path::new(folder).join(SNAPSHOTS[2]), damaged).unwrap();
        }

        offline(&["snapshot", &with_logs, "--export", "--counters"]).fails_with_output(
            0,
            &expected,
            &[SNAPSHOTS[2], "left out"],
        );
        let older = offline(&["snapshot", &without_logs, "--list"]);
        assert!(older.text().contains("/zürich\n") && !older.text().contains("/epoch2"), "{older}");
        assert!(older.code == Some(1) && older.stderr.contains("has reached 0x200000003"), "{older}");
    }
}

#[test]
fn a_wrong_digest_can_be_ignored() {
    let folder = without("digest", &["log.200000001", "snapshot.200000003"]);

    offline(&["snapshot", &folder, "--list"]).fails(1, &["the digests do not match", "--ignore-digest"]);

    let outcome = offline(&["snapshot", &folder, "--list", "--ignore-digest"]);
    assert!(outcome.code == Some(0) && outcome.text().contains("/epoch3\n"), "{outcome}");
    assert!(outcome.stderr.contains("the digests do not match"), "{outcome}");
    assert!(offline(&["snapshot", &folder, "--ignore-digest"]).text().contains("digest differs\n"));
}
