//! Checks that clients report the right cause of a lost connection; see `zk_tests::losses`.

fn main() -> impl std::process::Termination {
    cfg_select! {
        target_os = "linux" => zk_tests::losses::main(),
        _ => eprintln!("this stops processes and fills the queues of sockets, which it knows how to do on Linux alone"),
    }
}
