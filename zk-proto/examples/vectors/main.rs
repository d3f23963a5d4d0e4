//! Checks a folder of test vectors: frames and transcripts of ZooKeeper, in hex, with the expected
//! fields.
//!
//! ```text
//! cargo run -p zk-proto --example vectors -- zk-proto/tests/data/vectors
//! ```
//!
//! The program checks every `*.json` below the folder. A file's JSON keys determine its kind of
//! vector; see the folder's `README.md`. A vector names the type of its record and the expected
//! fields. The bytes must decode to these fields, and encoding either the decoded record or the
//! expected fields must reproduce the bytes. The program prints a line for each vector that fails,
//! then the totals. The exit status is 0 when at least one vector was checked and none failed.

use std::{env, path::Path, process::ExitCode};

mod check;

fn main() -> ExitCode {
    let mut arguments = env::args_os().skip(1);
    let (Some(folder), None) = (arguments.next(), arguments.next()) else {
        eprintln!("usage: vectors FOLDER");
        return ExitCode::from(2);
    };
    let folder = Path::new(&folder);

    let report = check::check_folder(folder);
    for path in &report.others {
        eprintln!("note: {} is not a vector", path.display());
    }
    for (path, failure) in &report.failed {
        println!("{}: {failure}", path.display());
    }
    println!("{} passed, {} failed", report.passed, report.failed.len());

    if report.passed == 0 && report.failed.is_empty() {
        eprintln!("error: there are no vectors in {}", folder.display());
        return ExitCode::FAILURE;
    }
    if report.failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
