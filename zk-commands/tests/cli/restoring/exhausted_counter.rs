//! The files of a server that logs wrong digests, because a sequence counter is exhausted.

use super::check::{assert_verdict, changed_copy_of};
use crate::server_files::run_offline;

/// The files of a ZooKeeper 3.8.0 follower. In its snapshot, the counter of `/lock` is exhausted.
/// Each epoch has one log:
///
/// 1. A session begins, and creates `/monday`. A multi then creates two nodes below `/lock`.
/// 2. The session creates `/tuesday`.
/// 3. It creates two nodes below `/lock`, and `/wednesday`, without waiting for replies. So the
///    last digest is wrong too.
/// 4. One request fails, and has no digest.
const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/data/exhausted-counter");

const WARNING: &str = "the sequence counter of /lock is exhausted";

fn copy(name: &str, change: &str) -> String {
    changed_copy_of(FILES, name, change)
}

#[test]
fn a_complete_copy_passes_with_a_warning() {
    for change in ["true", "rm log.4*", "rm log.[234]*"] {
        for command in [&["snapshot", "--check"][..], &["snapshot"]] {
            let outcome = run_offline(&[command, &[&copy("exhausted-complete", change)]].concat());

            assert_eq!(outcome.code, Some(0), "{change}: {outcome}");
            assert!(outcome.stderr.contains(WARNING), "{change}: {outcome}");
            assert!(outcome.stdout.ends_with(b"digest not checked\n"), "{change}: {outcome}");
        }
    }
}

#[test]
fn a_digest_that_is_right_again_is_checked() {
    let summary = run_offline(&["snapshot", "--check", &copy("exhausted-right", "rm log.[34]*")]);

    assert_eq!((summary.code, &*summary.stderr), (Some(0), ""), "{summary}");
    assert!(summary.stdout.ends_with(b"digest matches\n"), "{summary}");
}

#[test]
fn a_copy_without_the_log_of_an_epoch_still_fails() {
    for change in ["rm log.2*", "rm log.[24]*", "rm log.1*", "rm log.[134]*"] {
        assert_verdict(&copy("exhausted-incomplete", change), Some("digests do not match"));
    }
}

#[test]
fn the_history_has_no_gap() {
    let history = run_offline(&["log", FILES]).ok();

    assert!(history.contains("/wednesday"), "{history}");
}
