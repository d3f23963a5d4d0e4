//! Workloads of nodes that a client keeps in place, by themselves or as members of a group and
//! instances of a service.
//!
//! Begin with `nodes`. A kept node may only be deleted for one of the `reasons`.

mod groups;
mod nodes;
mod reasons;
mod services;

pub use groups::Groups;
pub use nodes::KeptNodes;
pub use services::Services;
