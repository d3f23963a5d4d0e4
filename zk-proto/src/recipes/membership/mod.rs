//! Registrations, groups, and work that is divided among the members of a group.
//!
//! Begin with [`Group`].

// * `kept`: `KeptNode`, a node that the client recreates whenever it is missing.
// * `group`: a kept node for each member, and a cache of them all.
// * `partitioner`: divides items among the members of a group.
//
// Service discovery is built on kept nodes too. It has its own public module, `../discovery`.

mod group;
pub(super) mod kept;
mod partitioner;

pub use group::{Group, GroupEvent, GroupEvents, GroupLayout, GroupView, Member, Members, Membership};
pub use kept::{Kept, KeptMode, KeptNode, KeptState, OnChange, OnForeign, Presence};
pub use partitioner::{Partition, PartitionEnd, Partitioner, Share, ShareState};
