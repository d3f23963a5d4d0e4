//! Fuzzes path validation and chroots.
//!
//! `../checks/path_and_chroot.rs` describes the input and the property.
#![no_main]

libfuzzer_sys::fuzz_target!(
    init: zk_fuzz::seeds::write(env!("CARGO_BIN_NAME")),
    |data: &[u8]| zk_fuzz::path_and_chroot::check(data)
);
