//! Runs parts of zk-proto for counting their instructions: `bench-instructions CASE ITERATIONS`.
//! Without arguments, it prints the names of the cases.
//!
//! `.ci/nightly instructions` runs each case under valgrind with two numbers of iterations. The
//! difference gives the exact instruction count of one iteration, regardless of the machine's load.
//! The rest of `bench` measures time.

mod cache;
mod codec;
mod in_memory;

use std::{env, process::ExitCode};

/// A name, and the function that runs a number of iterations.
type Case = (&'static str, fn(usize));

const CASES: &[Case] = &[
    ("encode-get-data", codec::encode_get_data),
    ("encode-set-data", codec::encode_set_data),
    ("encode-multi", codec::encode_multi),
    ("decode-get-data", codec::decode_get_data),
    ("decode-children", codec::decode_children),
    ("split-frames", codec::split_frames),
    ("session-one-by-one", in_memory::session_one_by_one),
    ("session-batch", in_memory::session_batch),
    ("session-writes", in_memory::session_writes),
    ("session-watches", in_memory::session_watches),
    ("client-one-by-one", in_memory::client_one_by_one),
    ("client-batch", in_memory::client_batch),
    ("client-writes", in_memory::client_writes),
    ("cache-nodes", cache::cache_nodes),
];

fn main() -> ExitCode {
    let args: Vec<String> = env::args().skip(1).collect();
    match &args[..] {
        [] => CASES.iter().for_each(|(name, _)| println!("{name}")),
        [name, iterations] => {
            let case = CASES.iter().find(|(case, _)| case == name);
            let (Some((_, run)), Ok(iterations)) = (case, iterations.parse()) else {
                eprintln!("there is no case {name}, or {iterations} is no number");
                return ExitCode::from(2);
            };
            run(iterations);
        }
        _ => {
            eprintln!("usage: bench-instructions [CASE ITERATIONS]");
            return ExitCode::from(2);
        }
    }
    ExitCode::SUCCESS
}
