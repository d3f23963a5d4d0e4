//! Helpers that these tests share with those of other crates.

#[allow(dead_code, reason = "the tests of `zk-proto` use the rest")]
#[path = "../../../../zk-proto/tests/client/support/cluster.rs"]
pub(crate) mod cluster;
#[path = "../../../../zk-testing/tests/explore/support/retries.rs"]
pub(crate) mod retries;
