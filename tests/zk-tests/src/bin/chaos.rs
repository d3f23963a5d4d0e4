//! Runs clients on real servers under faults; see `zk_tests::chaos`.

fn main() -> impl std::process::Termination {
    cfg_select! {
        unix => zk_tests::chaos::main(),
        _ => eprintln!("real servers are started on Unix only"),
    }
}
