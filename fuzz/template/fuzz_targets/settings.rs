//! A template for fuzzing a struct that your program stores in a node: it must be read back
//! unchanged.
#![no_main]

use arbitrary::Arbitrary;
use libfuzzer_sys::fuzz_target;
use serde::{Deserialize, Serialize};
use zk_proto::recipes::{Json, ValueCodec};

// Use your own type instead, and derive `Arbitrary` for it.
#[derive(Arbitrary, Debug, Deserialize, PartialEq, Serialize)]
struct Settings {
    host: String,
    port: Option<u16>,
    weights: Vec<i64>,
}

fuzz_target!(|settings: Settings| {
    let codec = Json::<Settings>::default();
    let data = codec.write(&settings);
    assert_eq!(codec.read(&data), Ok(settings));
});
