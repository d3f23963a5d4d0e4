//! Saves what is needed to explain a violation, because a run cannot be repeated.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::Path;

use zk_testing::ensemble::Ensemble;

use super::history::{History, Op};
use super::schedule::FaultPeriod;

/// Writes the faults, the operations and the observations to `history.txt`, and the log of each
/// server beside it.
pub(super) fn save(folder: &Path, history: &History, faults: &[FaultPeriod], ensemble: &Ensemble) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    let mut ops: Vec<&Op> = history.ops.values().collect();
    ops.sort_by_key(|op| op.start_time);
    let mut file = BufWriter::new(File::create(folder.join("history.txt"))?);
    faults.iter().try_for_each(|fault| writeln!(file, "{fault:?}"))?;
    ops.iter().try_for_each(|op| writeln!(file, "{op}"))?;
    history.observations.iter().try_for_each(|observation| writeln!(file, "{observation:?}"))?;
    file.flush()?;
    for (number, server) in (1..).zip(ensemble.servers()) {
        fs::write(folder.join(format!("server-{number}.log")), server.log()?)?;
    }
    Ok(())
}
