#![no_main]

use zk_fuzz::decode;

libfuzzer_sys::fuzz_target!(|data: &[u8]| decode::check(decode::CLIENT, data));
