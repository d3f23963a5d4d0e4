//! Checks that short-lived clients leak nothing; see `zk_tests::soak`.

#[cfg(unix)]
fn main() -> std::process::ExitCode {
    #[global_allocator]
    static ALLOCATOR: cap::Cap<std::alloc::System> = cap::Cap::new(std::alloc::System, usize::MAX);

    zk_tests::soak::main(|| ALLOCATOR.allocated())
}

#[cfg(not(unix))]
fn main() {
    eprintln!("the soak runs on Unix only");
}
