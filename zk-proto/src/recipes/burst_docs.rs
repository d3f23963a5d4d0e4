//! A shared doc section for the methods that do not scale to many concurrent calls.
//!
//! `tests/zk-simulator/tests/bursts` lists which methods scale linearly, and which do not.

/// Expands to a section that states how many calls of a method may run at once. The argument
/// selects the reason for the limit, as in `#[doc = burst_docs!(holds_node)]`. The last rule adds
/// the heading and advice that all sections share.
macro_rules! burst_docs {
    (contends) => {
        burst_docs!(
            "Each call lists the nodes of the others, so `n` calls on one path cause traffic of the order of `n²`. \
             Run at most a few dozen at once on one path. Each call also has an ephemeral node, so run at most a \
             few thousand in one session."
        )
    };
    (shares_contender) => {
        "# Many calls at once\n\n\
         The calls of one client for one path [share a contender](crate::recipes::Lock#many-tasks), so their number \
         does not raise the cost of each. Calls for different paths each have an ephemeral node, so run at most \
         [a few thousand](crate::recipes#many-calls-at-once) of those in one session."
    };
    (takes_turns) => {
        "# Many calls at once\n\n\
         The calls of one client for one node take turns, so they do not make each other retry. A call waits for its \
         turn for at most half of its time limit, and a call that is no longer polled is skipped."
    };
    (conflicts) => {
        burst_docs!(
            "Calls that write the same node make each other retry, so `n` of them take up to `n²` attempts. Run at \
             most a few dozen at once on one node."
        )
    };
    (takes) => {
        burst_docs!(
            "Calls on one queue compete for the same entries, so `n` of them take up to `n²` attempts, each of which \
             may list the queue. Run at most a few dozen at once on one queue, and a few thousand in one session."
        )
    };
    (holds_node) => {
        burst_docs!(
            "Each call can add ephemeral nodes to the session, whose paths are limited to about 2 MiB in total. Beyond \
             that, calls fail with `ErrorKind::TooManyEphemerals`."
        )
    };
    ($limit_text:literal) => {
        concat!(
            "# Many calls at once\n\n",
            $limit_text,
            " Use `stream::iter(jobs).map(run_job).buffer_unordered(16)`, as in \
             [this example](crate::recipes#many-calls-at-once)."
        )
    };
}
