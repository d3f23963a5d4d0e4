//! The scenarios, grouped by subject. Each is a public function of a
//! [`TestContext`](super::TestContext), named after the behaviour that it checks. The table in
//! `table.rs` lists them all. On a shared server, each scenario has an empty chroot of its own.
//!
//! A scenario belongs here if an adapter or a real server can break it, or if it shows the ordinary
//! use of a recipe.
//!
//! Most fault tests of recipes run in virtual time instead: in `zk-proto`'s `every_recipe` tests,
//! and in the simulator. Those tests allow a recipe to report an unknown outcome after any lost
//! reply. The lost-reply scenarios here are stricter: they check when the outcome must be known.

/// Requests and their replies, on a connection that works.
mod operations {
    pub mod chroot;
    pub mod create;
    pub mod errors;
    pub mod load;
    pub mod multi;
    pub mod nodes;
    pub mod trees;
}

/// Watches and their events.
mod watching {
    pub mod persistent;
    pub mod watches;
}

/// Authentication and encryption.
mod security {
    pub mod auth;
    pub mod sasl;
    pub mod tls;
}

/// How clients reach a server, and what they do when the connection fails.
mod connections {
    pub mod names;
    pub mod reconnect;
}

/// How sessions begin, survive and end.
mod sessions {
    pub mod dropping;
    pub mod expiry;
    pub mod handover;
    pub mod lifecycle;
}

/// Servers that stop, change their role, or have another version.
mod ensembles {
    pub mod failover;
    pub mod old_servers;
    pub mod outage;
    pub mod read_only;
    pub mod reconfig;
}

/// Recipes in which clients wait for each other.
mod coordination {
    pub mod barriers;
    pub mod blocking_work;
    pub mod elections;
    pub mod jobs;
    pub mod locks;
    pub mod multi_locks;
    pub mod rw_locks;
    pub mod semaphores;
    pub mod time_leases;
}

/// Recipes that track which clients are alive.
mod membership {
    pub mod groups;
    pub mod kept_nodes;
    pub mod partitions;
    pub mod services;
}

/// Recipes that read nodes and trees, once or continuously.
mod caching {
    pub mod children_caches;
    pub mod node_caches;
    pub mod tree_caches;
    pub mod tree_walks;
}

/// Recipes that write data which clients share.
mod shared_data {
    pub mod bulk_writes;
    pub mod maps;
    pub mod numbers;
    pub mod queues;
    pub mod releases;
    pub mod transactions;
    pub mod values;
    pub mod work_queues;
}

// Flattens the groups, so that `table.rs` and test names say `locks`, not `coordination::locks`.
pub use self::{
    caching::*, connections::*, coordination::*, ensembles::*, membership::*, operations::*, security::*, sessions::*,
    shared_data::*, watching::*,
};
