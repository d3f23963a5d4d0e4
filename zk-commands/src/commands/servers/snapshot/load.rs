//! Loads a tree from a server's snapshots and logs, and verifies its digest: the checksum of all
//! nodes that servers write since 3.6.

use std::path::{Path, PathBuf};

use serde_json::{Map, Value};
use zk_proto::{
    Zxid,
    storage::{Owner, Scope, Tree, TxnDigest},
};

use crate::{
    failure::{Exit, Failure},
    note::note,
    options::Options,
    output::Output,
    server_files::{
        Files, Moment, NO_LOGS, Replay, WRONG_DIGEST, is_snapshot, last_possible_zxid, matches_digest, read_snapshot,
    },
};

/// How a tree's digest compares with the server's. Not all servers write a digest.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DigestCheck {
    Matches,
    Differs,
    NotChecked,
}

pub(super) struct LoadedTree {
    pub(super) tree: Tree,
    /// The last transaction that the tree contains.
    pub(super) last: Zxid,
    pub(super) digest: DigestCheck,
    /// Set if the logs end before the zxid in a snapshot's file name, so that `tree` is outdated.
    /// The command prints the tree, and then returns this failure.
    pub(super) incomplete_log_failure: Option<Failure>,
}

impl LoadedTree {
    /// Loads the tree as of `at`, or else the latest one, by replaying the logs over a snapshot.
    pub(super) fn read(
        options: &Options,
        paths: &[PathBuf],
        at: Option<Moment>,
        ignores_digest: bool,
    ) -> Result<Self, Failure> {
        if let ([path], None) = (paths, at)
            && is_snapshot(path)?
        {
            return Self::of_single_snapshot(path);
        }
        let files = Files::find(paths)?;
        // Only the logs can translate a time into a zxid.
        if let Some(time @ Moment::Time(_)) = at
            && !files.has_logs()
        {
            return Err(Failure::new(Exit::Other, NO_LOGS).about(time));
        }
        let replayed = Replay::from_newest_snapshot(options, &files, at)?.run(|_, _| Ok(()))?;
        let last = replayed.last;
        match replayed.incomplete_log_failure {
            None => check_moment_reached(&files, at, last)?,
            // The logs end too early. The user asked for a specific moment, and an older tree is no
            // substitute, so fail.
            Some(failure) if at.is_some() => return Err(failure),
            // The logs end too early, but the user named no moment. The newest available tree is
            // still useful, so defer the failure until that tree is printed.
            Some(_) => {}
        }

        // If the logs skip an epoch, either its leader wrote nothing or a log file is missing. Only
        // a matching digest proves that nothing is missing, so both other cases warn of such gaps.
        let digest = match replayed.check_digest() {
            Some(true) => DigestCheck::Matches,
            Some(false) => {
                replayed.print_possible_gaps();
                report_wrong_digest(last, ignores_digest)?;
                DigestCheck::Differs
            }
            None => {
                replayed.print_possible_gaps();
                DigestCheck::NotChecked
            }
        };
        Ok(Self { tree: replayed.tree, last, digest, incomplete_log_failure: replayed.incomplete_log_failure })
    }

    fn of_single_snapshot(path: &Path) -> Result<Self, Failure> {
        let (tree, trailer) = read_snapshot(path, Scope::All)?;
        let last = last_possible_zxid(&tree, &trailer);
        let stored_digest =
            trailer.digest.map(|stored| TxnDigest { version: stored.version, tree_digest: stored.digest });
        // A server keeps applying transactions while it writes a snapshot, so even an intact file
        // may differ from its digest. A mismatch therefore counts as `NotChecked`, not `Differs`.
        let is_verified = matches_digest(&tree, stored_digest) == Some(true);
        if stored_digest.is_some() && !is_verified {
            let what =
                "the server wrote this file while it processed requests, so it may contain only some of their changes";
            note(format_args!("zk: {}: {what}; pass the whole folder to add the rest", path.display()));
        }
        let digest = if is_verified { DigestCheck::Matches } else { DigestCheck::NotChecked };
        Ok(Self { tree, last, digest, incomplete_log_failure: None })
    }

    /// Prints the summary, with the time of the last transaction if that is given.
    pub(super) fn print_summary(&self, output: &mut Output, time: Option<String>) -> Result<(), Failure> {
        let ephemeral = self.tree.nodes().filter(|(_, node)| matches!(node.owner(), Owner::Session(_))).count();
        let bytes: usize = self.tree.nodes().filter_map(|(_, node)| node.data.as_ref()).map(|data| data.len()).sum();
        let digest = match self.digest {
            DigestCheck::Matches => "matches",
            DigestCheck::Differs => "differs",
            DigestCheck::NotChecked => "not checked",
        };
        let mut summary = vec![("zxid", Value::from(self.last.to_string()))];
        summary.extend(time.map(|time| ("time", time.into())));
        summary.extend([
            ("nodes", self.tree.nodes().count().into()),
            ("ephemerals", ephemeral.into()),
            ("bytes", bytes.into()),
            ("sessions", self.tree.sessions().count().into()),
            ("digest", digest.into()),
        ]);
        if output.is_json() {
            let object: Map<_, _> = summary.into_iter().map(|(name, value)| (name.to_string(), value)).collect();
            return output.value(&object.into());
        }
        for (name, value) in &summary {
            let unquoted = match value {
                Value::String(text) => text.clone(),
                number => number.to_string(),
            };
            output.line(format_args!("{name} {unquoted}"))?;
        }
        Ok(())
    }
}

fn report_wrong_digest(last: Zxid, ignores_digest: bool) -> Result<(), Failure> {
    if !ignores_digest {
        return Err(Failure::new(Exit::Other, WRONG_DIGEST).with_note("--ignore-digest reads it anyway").about(last));
    }
    note(format_args!("zk: {last}: {WRONG_DIGEST}"));
    Ok(())
}

/// Fails or warns if the tree after transaction `last` may not be the one that the user asked for:
/// the tree as of `at`, or the latest one if `at` is `None`.
///
/// If `at` is a time, no exact match is expected: it normally falls between two transactions.
fn check_moment_reached(files: &Files, at: Option<Moment>, last: Zxid) -> Result<(), Failure> {
    if matches!(at, Some(Moment::Zxid(zxid)) if zxid == last) {
        return Ok(());
    }
    if !files.has_logs() {
        // At its first start, a server writes a snapshot with zxid 0, before any transaction.
        // Without the logs, that snapshot would misleadingly show an empty tree, so fail.
        let is_all_data_in_logs = last == Zxid(0);
        let needs_replay = at.is_some() || is_all_data_in_logs;
        if needs_replay {
            return Err(Failure::new(Exit::Other, NO_LOGS));
        }
        note(format_args!("zk: this is the tree of the snapshot {last}; {NO_LOGS}"));
    } else if let Some(Moment::Zxid(at)) = at {
        let message = format!("these files lack this transaction; the last one before it is {last}");
        return Err(Failure::new(Exit::Other, message).about(at));
    }
    Ok(())
}
