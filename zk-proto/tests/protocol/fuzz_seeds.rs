//! Runs the fuzz targets without a fuzzer: on their corpora, on mutations, and on random input.
//!
//! A *seed* is one input of a corpus. `fuzz/checks/seeds.rs` generates most seeds at run time. The
//! rest are files in the repository, such as `regression-….seed` for an input that caused a crash.

use std::{
    collections::BTreeMap,
    env, fs, panic,
    path::{Path, PathBuf},
};

use zk_proto::record::RECORDS;
use zk_testing::{Rng, size::sized};

// By path, because the fuzz crates are outside the workspace and depend on libFuzzer.
#[path = "../../../fuzz/checks/mod.rs"]
#[expect(dead_code, unreachable_pub, reason = "a library in its own crate")]
mod checks;
#[path = "../../../fuzz/servers/checks/mod.rs"]
#[expect(unreachable_pub, reason = "a library in its own crate")]
mod server_checks;

use checks::{
    decode::{CLIENT, SERVER},
    seeds::{FUZZ, corpus_folder, seeds},
};

/// The name of a target and its check.
type Target = (&'static str, fn(&[u8]));

const TARGETS: &[Target] = &[
    ("admin", checks::admin::check),
    ("client_server", server_checks::client_server::check),
    // `SERVER` and `CLIENT` list the records that each side sends.
    ("decode_reply", |data| checks::decode::check(SERVER, data)),
    ("decode_request", |data| checks::decode::check(CLIENT, data)),
    ("documents", server_checks::documents::check),
    ("frame", checks::frame::check),
    ("key_stores", server_checks::key_stores::check),
    ("path_and_chroot", checks::path_and_chroot::check),
    ("recipe_values", server_checks::recipe_values::check),
    ("recipes", server_checks::recipes::check),
    ("request", checks::request::check),
    ("roundtrip", checks::roundtrip::check),
    ("sasl", checks::sasl::check),
    ("server", server_checks::server::check),
    ("session", checks::session::check),
    ("settings", server_checks::settings::check),
    ("storage", checks::storage::check),
    ("text", checks::text::check),
    ("tls_link", server_checks::tls_link::check),
];

#[test]
fn every_seed_passes_its_target() {
    for (target, check) in TARGETS {
        let seeds = corpus(target);
        // An arbitrary minimum, which catches a missing corpus.
        assert!(seeds.len() >= 5, "{} seeds for {target}", seeds.len());
        for (path, data) in seeds {
            assert!(panic::catch_unwind(|| check(&data)).is_ok(), "{target} fails on {}", path.display());
        }
    }
}

#[test]
fn mutated_seeds_pass_their_target() {
    // Set `ZK_TEST_ROTATION` to try different mutations.
    let rng_seed =
        env::var("ZK_TEST_ROTATION").map_or(0, |number| number.parse().expect("ZK_TEST_ROTATION is a number"));
    println!("to reproduce these mutations, set ZK_TEST_ROTATION={rng_seed}");
    for (target, check) in TARGETS {
        let seeds: Vec<_> = corpus(target).into_values().collect();
        let mut rng = Rng::new(rng_seed);
        for seed in seeds.iter().cycle().take(sized(10, 300)) {
            let mut data = seed.clone();
            mutate(&mut data, &mut rng);
            assert!(panic::catch_unwind(|| check(&data)).is_ok(), "{target} fails on {data:02x?}");
        }
    }
}

#[test]
fn no_watch_is_lost_among_many_on_one_path() {
    let mut rng = Rng::new(1);
    for _ in 0..sized(100, 5_000) {
        // Random input instead of a seed. The exact length does not matter.
        let data: Vec<_> = (0..rng.between(30, 120)).map(|_| u8::try_from(rng.between(0, 255)).unwrap()).collect();
        // The bytes choose the actions of a session and an in-memory server. All watches are on one
        // path, where one server-side watch may replace another. The check panics if a watch has
        // missed a change.
        let outcome = panic::catch_unwind(|| server_checks::client_server::check_one_path(&data));
        assert!(outcome.is_ok(), "client_server fails on {data:02x?}");
    }
}

/// A fuzz target that is missing from `TARGETS` would never have its seeds run by these tests.
#[test]
fn every_target_is_replayed() {
    let folders = ["fuzz_targets", "servers/fuzz_targets"].map(|folder| Path::new(FUZZ).join(folder));
    let files = folders.iter().flat_map(|folder| fs::read_dir(folder).unwrap()).map(|entry| entry.unwrap().path());
    let mut names: Vec<_> = files.map(|path| path.file_stem().unwrap().to_str().unwrap().to_owned()).collect();
    names.sort();
    assert_eq!(names, TARGETS.iter().map(|(name, _)| *name).collect::<Vec<_>>());
}

#[test]
fn every_record_is_fuzzed() {
    for record in RECORDS {
        assert!(CLIENT.contains(&record.name) || SERVER.contains(&record.name), "{} is not decoded", record.name);
        // `Pre34` names a connect record without the `readOnly` flag of ZooKeeper 3.4. It has the
        // same Rust type as the newer record, so it needs no round-trip check of its own.
        let is_alias = record.name.ends_with("Pre34");
        let has_roundtrip = checks::roundtrip::RECORDS.iter().any(|(name, _)| *name == record.name);
        assert!(has_roundtrip || is_alias, "{} has no round-trip check", record.name);
    }
}

/// Applies up to four mutations: replace a byte, flip a bit, truncate, or repeat the tail.
fn mutate(data: &mut Vec<u8>, rng: &mut Rng) {
    for _ in 0..=rng.below(4) {
        if data.is_empty() {
            return;
        }
        let at = rng.below(data.len());
        match rng.below(5) {
            0 => data[at] = rng.choose(&[0, 1, 0x7f, 0x80, 0xff]),
            1 => data[at] = rng.number().to_le_bytes()[0],
            2 => data[at] ^= 1 << rng.below(8),
            3 => data.truncate(at),
            _ => data.extend_from_within(at..),
        }
    }
}

/// Returns the seeds of a target by their paths: the generated ones, and the files in its folder.
fn corpus(target: &str) -> BTreeMap<PathBuf, Vec<u8>> {
    let folder = corpus_folder(target);
    static SEEDS: std::sync::LazyLock<BTreeMap<PathBuf, Vec<u8>>> = std::sync::LazyLock::new(seeds);
    let mut seeds = SEEDS.clone();
    seeds.retain(|path, _| path.starts_with(&folder));
    if folder.exists() {
        for entry in fs::read_dir(folder).expect("the folder can be listed") {
            let path = entry.expect("the folder can be listed").path();
            seeds.entry(path).or_insert_with_key(|path| fs::read(path).expect("a readable file"));
        }
    }
    seeds
}
