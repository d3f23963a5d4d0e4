//! Fuzzes the TLS layer around a session.
//!
//! `../checks/tls_link.rs` describes the input and the property.
#![no_main]

libfuzzer_sys::fuzz_target!(
    init: zk_fuzz::seeds::write(env!("CARGO_BIN_NAME")),
    |data: &[u8]| zk_fuzz_servers::tls_link::check(data)
);
