//! Runs clients on real servers under faults; see `zk_tests::chaos`.

#[cfg(unix)]
fn main() -> std::process::ExitCode {
    zk_tests::chaos::main()
}

#[cfg(not(unix))]
fn main() {
    eprintln!("real servers are started on Unix only");
}
