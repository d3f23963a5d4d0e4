//! Runs clients on real servers that change their version; see `zk_tests::chaos::upgrades`.

#[cfg(unix)]
fn main() -> std::process::ExitCode {
    zk_tests::chaos::upgrades::main()
}

#[cfg(not(unix))]
fn main() {
    eprintln!("real servers are started on Unix only");
}
