//! Checks that clients report the right cause of a lost connection; see `zk_tests::losses`.

#[cfg(target_os = "linux")]
fn main() -> Result<std::process::ExitCode, Box<dyn std::error::Error>> {
    zk_tests::losses::main()
}

#[cfg(not(target_os = "linux"))]
fn main() {
    eprintln!("this stops processes and fills the queues of sockets, which it knows how to do on Linux alone");
}
