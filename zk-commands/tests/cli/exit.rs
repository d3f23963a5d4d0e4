//! The exit codes of `zk`, as `docs/cli.md` documents them.

pub(crate) const ERROR: i32 = 1;
pub(crate) const USAGE: i32 = 2;
pub(crate) const NO_NODE: i32 = 3;
/// The node exists, has children or has another version; or `diff` found differences.
pub(crate) const CONFLICT: i32 = 4;
pub(crate) const NO_AUTH: i32 = 5;
/// No server was reachable, a request timed out, or the session ended.
pub(crate) const CONNECTION: i32 = 6;
/// `doctor` found a problem.
pub(crate) const PROBLEMS_FOUND: i32 = 7;
/// `import` wrote all nodes, but did not restore a sequence counter.
pub(crate) const COUNTER_SKIPPED: i32 = 8;
/// The lock or the leadership was lost while a child command ran.
pub(crate) const LOCK_LOST: i32 = 121;
/// The lock was not acquired, or the condition of `wait` not met, in time.
pub(crate) const TIMED_OUT: i32 = 124;
/// `zk` itself failed, not its child command.
pub(crate) const ZK_FAILED: i32 = 125;
pub(crate) const NOT_EXECUTABLE: i32 = 126;
pub(crate) const NOT_FOUND: i32 = 127;
