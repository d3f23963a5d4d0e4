//! Tests that need several crates of the workspace, or the clients of other languages.

mod any_runtime;
mod careless_forms;
mod dialer;
mod dns_srv;
mod embedding;
#[cfg(feature = "foreign")]
mod foreign;
#[cfg(feature = "foreign")]
mod peers;
mod pump;
#[cfg(target_os = "linux")]
mod read_pause;
mod readmes;
#[cfg_attr(not(unix), expect(dead_code, reason = "the tests in `secrets` need Unix"))]
mod secret_search;
mod secrets;
#[cfg(unix)]
mod slow_leader;
mod slow_loops;
mod storage;
mod tls;
mod tower_balance;
#[cfg_attr(not(unix), expect(dead_code, reason = "the tests in `embedding` and `secrets` need Unix"))]
mod virtual_server;

#[cfg(not(feature = "foreign"))]
#[test]
fn the_tests_with_clients_of_other_languages_are_skipped() {
    // Prints a "skipped" notice, or panics if `ZK_TEST_STRICT` is set.
    assert!(zk_testing::ensemble::skip::without("the feature foreign, Curator and kazoo", false));
}
