//! Connecting to the servers that DNS SRV records list.

mod on_async_std;
mod on_tokio;
#[path = "../../../../zk-dns/tests/support/mod.rs"]
mod support;
