//! Fuzzes the JSON, URI template and PEM parsers.
//!
//! `../checks/documents.rs` describes the input and the property.
#![no_main]

libfuzzer_sys::fuzz_target!(
    init: zk_fuzz::seeds::write(env!("CARGO_BIN_NAME")),
    |data: &[u8]| zk_fuzz_servers::documents::check(data)
);
