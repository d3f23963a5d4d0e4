//! Helpers that check which bugs `explore` finds.

#[allow(dead_code, reason = "the tests of `zk-proto` use the rest")]
#[path = "../../../../zk-proto/tests/client/support/cluster.rs"]
pub(crate) mod cluster;
pub(crate) mod retries;

use zk_testing::tokio::{Cluster, Explorer, Fault, explore};
use zk_tokio::{Client, ErrorCode};

use crate::support::{
    cluster::{TestResult, explore_with_budget},
    retries::retry_on_fault,
};

/// Which version of a program under test to run.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Version {
    Buggy,
    Corrected,
}

/// Returns an explorer that injects only `fault`. It also makes a run without any fault.
pub(crate) fn explorer_with_only(fault: Fault) -> Explorer {
    use Fault::{Crashed, Cut, Expired, Isolated, Lagging, LateCommit, Leftover, Lost, Paused, Slow, Throttled};
    let all = [Cut, Lost, Expired, Paused, Throttled, Isolated, Slow, LateCommit, Lagging, Leftover, Crashed];
    all.into_iter().filter(|other| *other != fault).fold(Explorer::new(), Explorer::without)
}

/// Asserts that `fault` makes the buggy version fail with `message`, that the failure is
/// reproducible, and that the corrected version passes with all faults. A failed
/// `assert_eq!(2, 1, "one job")` has the message `left 2, right 1: one job`.
pub(crate) fn assert_fault_finds_bug<F: Future<Output = TestResult>>(
    test: impl Fn(Cluster, Version) -> F,
    fault: Fault,
    message: &str,
) {
    let buggy = |cluster| test(cluster, Version::Buggy);
    let failure = explorer_with_only(fault).try_run(buggy).expect_err(message);
    assert!(failure.name() != "none" && failure.to_string().contains(message), "{failure}");
    let again = Explorer::new().only(failure.name()).try_run(buggy);
    assert!(again.expect_err("the failure is reproducible").to_string().contains(message));

    explore_with_budget(usize::MAX, |cluster| test(cluster, Version::Corrected));
}

/// Asserts that the default faults miss a bug and `fault` finds it, that the failure is
/// reproducible, and that the corrected version passes. Returns the report, whose first line must
/// describe the fault with `description`.
pub(crate) fn assert_optional_fault_finds_bug<F: Future<Output = TestResult>>(
    test: impl Fn(Cluster, Version) -> F,
    fault: Fault,
    description: &str,
) -> String {
    let buggy = |cluster| test(cluster, Version::Buggy);
    let explorer = Explorer::new().with(fault);
    explore(buggy);
    let failure = explorer.try_run(buggy).unwrap_err();
    let again = Explorer::new().only(failure.name()).try_run(buggy).unwrap_err();
    assert!(again.to_string().starts_with(&format!("failed in run 1 of 1: {description}")), "{again}");
    explorer.run(|cluster| test(cluster, Version::Corrected));
    println!("{failure}");
    failure.to_string()
}

/// Returns the children that a node has now. The `sync` makes sure that they include nodes that
/// this client has created without getting the reply.
pub(crate) async fn sync_and_list(client: &Client, path: &str) -> Result<Vec<String>, zk_tokio::Error> {
    let list = async || {
        client.sync(path).await?;
        client.get_children(path).await
    };
    Ok(retry_on_fault(list).await?.0.iter().map(str::to_owned).collect())
}

/// Creates a node unless it exists. Retries after faults.
pub(crate) async fn ensure_node(client: &Client, path: &str) -> Result<(), zk_tokio::Error> {
    match retry_on_fault(|| client.create(path, b"")).await {
        Err(error) if error.code() != Some(ErrorCode::NodeExists) => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}
