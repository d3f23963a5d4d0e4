//! Checks that the table of conformance scenarios is complete.
//!
//! Not a unit test, because unit tests would compile all scenarios once more.
#![cfg(all(target_os = "linux", feature = "conformance"))]

use std::{collections::BTreeSet, fs, path::Path};

use zk_testing::conformance::scenario_names;

#[test]
fn every_scenario_that_is_written_is_in_the_table() {
    let listed = scenario_names();
    // Each `pub async fn` in these files is a scenario, and the file name is its group.
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/conformance/scenarios");
    let mut written = BTreeSet::new();
    let mut paths = vec![directory];
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
            continue;
        }
        let group = path.file_stem().unwrap().to_str().unwrap().to_owned();
        let text = fs::read_to_string(path).unwrap();
        let names = text.lines().filter_map(|line| line.strip_prefix("pub async fn ")?.split_once('('));
        written.extend(names.map(|(name, _)| format!("{group}::{name}")));
    }

    // Guards against a scan that silently misses the scenarios.
    assert!(written.len() > 200, "only {} scenarios were found", written.len());
    assert_eq!(written.difference(&listed).collect::<Vec<_>>(), [""; 0]);
}
