//! Tests that need several crates of the workspace, or the clients of other languages.

mod dns_srv;
mod embedding;
mod foreign;
mod peers;
mod pump;
mod search;
mod secrets;
mod storage;
mod tls;
