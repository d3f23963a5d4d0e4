//! Fuzzes the key store and encrypted key parsers.
//!
//! `../checks/key_stores.rs` describes the input and the property.
#![no_main]

libfuzzer_sys::fuzz_target!(
    init: zk_fuzz::seeds::write(env!("CARGO_BIN_NAME")),
    |data: &[u8]| zk_fuzz_servers::key_stores::check(data)
);
