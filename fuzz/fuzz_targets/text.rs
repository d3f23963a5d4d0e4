//! Fuzzes the parsers of connect strings, ACLs and other text.
//!
//! `../checks/text.rs` describes the input and the property.
#![no_main]

libfuzzer_sys::fuzz_target!(
    init: zk_fuzz::seeds::write(env!("CARGO_BIN_NAME")),
    |data: &[u8]| zk_fuzz::text::check(data)
);
