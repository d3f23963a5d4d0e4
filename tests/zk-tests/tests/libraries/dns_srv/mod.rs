//! Connecting to the servers that DNS SRV records list.

mod on_async_std;
mod on_tokio;
// The DNS server of zk-dns's tests, which that crate does not export.
#[path = "../../../../../internal/zk-dns/tests/support/mod.rs"]
mod support;
