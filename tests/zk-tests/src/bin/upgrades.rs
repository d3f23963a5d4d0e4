//! Runs clients on real servers that change their version; see `zk_tests::chaos::upgrades`.

fn main() -> impl std::process::Termination {
    cfg_select! {
        unix => zk_tests::chaos::upgrades::main(),
        _ => eprintln!("real servers are started on Unix only"),
    }
}
