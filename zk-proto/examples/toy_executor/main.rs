//! The client without a runtime: tasks on a small executor, which waits in `poll(2)`, and one on a
//! plain thread. `docs/embedding/event-loops.md` explains it.
//!
//! All of them increment a counter in one node: each reads it, and writes only if the version is
//! still the same.
//!
//! ```text
//! # with an in-memory server:
//! cargo run -q -p zk-proto --example toy_executor
//! # with your own server:
//! ZK_SERVERS=localhost:2181 cargo run -q -p zk-proto --example toy_executor
//! ```

#[cfg(unix)]
pub(crate) mod count;
#[cfg(unix)]
pub(crate) mod executor;
#[cfg(unix)]
pub(crate) mod io;

#[cfg(unix)]
fn main() -> Result<(), Box<dyn std::error::Error>> {
    if let Ok(servers) = std::env::var("ZK_SERVERS") {
        return count::run(&servers);
    }
    count::run(&zk_testing::TestServer::start()?.connect_string())
}

#[cfg(not(unix))]
fn main() {
    println!("this example needs poll(2), which this system does not have");
}
