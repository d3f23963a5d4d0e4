//! Workloads of queues: some clients put and others take. Operators delete entries, and futures are
//! dropped at any await.
//!
//! Each item has unique data. So the committed history shows which process put it, how often, and
//! which session deleted it. In `plain`, taking removes an item from its queue. In `work`, a worker
//! claims it first, and acknowledges it later.
//!
//! Both consist of the workload itself, the `script` that its clients follow, the `history` of what
//! was put and taken, and `checks` on each item that a client gets. [`client`] has what the scripts
//! share. Begin there, and read `plain` next.

/// Evaluates an expression with a queue of any kind.
macro_rules! each {
    ($queue:expr, $($kind:ident)|+, $inner:ident => $do:expr) => {
        match $queue {
            $(AnyQueue::$kind($inner) => $do,)+
        }
    };
}

/// Maps a queue of any kind to another queue of the same kind.
macro_rules! map {
    ($queue:expr, $($kind:ident)|+, $inner:ident => $do:expr) => {
        match $queue {
            $(AnyQueue::$kind($inner) => AnyQueue::$kind($do),)+
        }
    };
}

mod client;
mod plain;
mod work;

pub use plain::Queues;
pub use work::WorkQueues;

/// Numbers of entries above which clients keep the list of a queue. The queues of a world are
/// short, so the number is low in most worlds.
const KEEPS_ABOVE: [usize; 4] = [0, 0, 2, 100];
