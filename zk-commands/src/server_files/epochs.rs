//! Checks the files `currentEpoch` and `acceptedEpoch` in a backup, for `zk snapshot --check`.
//!
//! A server needs: epoch of the last transaction ≤ `currentEpoch` ≤ `acceptedEpoch`.

use std::{
    io::{self, Read},
    path::Path,
};

use zk_proto::Zxid;

use super::folder::epoch;
use crate::{
    failure::{About, Exit, Failure},
    input::file::open_regular,
};

/// How much of an epoch file is read. The file holds one decimal number, which is far shorter.
const LIMIT_BYTES: u64 = 64;

/// Checks the files beside a snapshot as `QuorumPeer.loadDataBase` does. If a file is missing, its
/// value defaults to the epoch of `last`, the last transaction.
pub(super) fn check(snapshot: &Path, last: Zxid) -> Result<(), Failure> {
    let current_file = snapshot.with_file_name("currentEpoch");
    let mut current = read(&current_file)?.unwrap_or(epoch(last));
    if current < epoch(last) {
        // After a crash during an update, the new epoch is still in `currentEpoch.tmp`.
        current = read(&current_file.with_extension("tmp"))?.ok_or_else(|| {
            refusal(&current_file, &format!("the epoch {current} is older than the transaction {last}"))
        })?;
    }
    let accepted_file = snapshot.with_file_name("acceptedEpoch");
    if read(&accepted_file)?.unwrap_or(epoch(last)) < current {
        return Err(refusal(&accepted_file, "the file is missing, or its epoch is below currentEpoch"));
    }
    Ok(())
}

/// Returns the number in the first line of a file, or `None` if the file does not exist.
fn read(path: &Path) -> Result<Option<i64>, Failure> {
    let file = match open_regular(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.about(path.display())?,
    };
    let text = io::read_to_string(file.take(LIMIT_BYTES)).about(path.display())?;
    let line = text.lines().next().unwrap_or_default();
    line.parse().map(Some).map_err(|_| refusal(path, "the file must contain only a decimal number"))
}

fn refusal(path: &Path, why: &str) -> Failure {
    Failure::new(Exit::Other, why).with_note("a server would not start").about(path.display())
}
