//! What all queues share: the nodes of a queue's items, called entries.
//!
//! [`store`] is the node above the entries, with the operations on it. [`name_format`] knows the
//! names that each library gives entries. An [`item`] is an entry that was read. [`backlog`] keeps
//! the list of a long queue from one take to the next.
//!
//! Four modules help to write: a [`receipt`] proves that a transaction was applied, [`lost_puts`]
//! looks for entries without one, [`number`] skips sequence numbers that are in use, and
//! [`protection`] chooses the ACL of a moved item.

pub(super) mod backlog;
pub(super) mod item;
mod lost_puts;
pub(super) mod name_format;
pub(super) mod number;
pub(super) mod protection;
pub(super) mod random;
pub(super) mod receipt;
pub(super) mod store;
