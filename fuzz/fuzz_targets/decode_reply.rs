//! Fuzzes the decoder of server records.
//!
//! `../checks/decode.rs` describes the input and the property.
#![no_main]

use zk_fuzz::decode;

libfuzzer_sys::fuzz_target!(
    init: zk_fuzz::seeds::write(env!("CARGO_BIN_NAME")),
    |data: &[u8]| decode::check(decode::SERVER, data)
);
