//! Fuzzes the encoding and decoding of every record.
//!
//! `../checks/roundtrip.rs` describes the input and the property.
#![no_main]

libfuzzer_sys::fuzz_target!(
    init: zk_fuzz::seeds::write(env!("CARGO_BIN_NAME")),
    |data: &[u8]| zk_fuzz::roundtrip::check(data)
);
