//! What all queues share: the code that names, reads and restores entries.
//!
//! * [`store`] represents the parent of the entries, and reads from it. It also looks for the entry
//!   of a put that has neither a reply nor a receipt.
//! * [`name_format`] writes and parses the entry names of each library.
//! * [`item`] is an entry that was read, with its data.
//! * [`list_cache`] caches the child list of a long queue from one take to the next.
//! * [`random`] spreads competing consumers over the first entries.
//! * [`failed`] lets a consumer get past an entry that it cannot take.
//! * [`foreign`] finds the items of another queue or layout.
//!
//! Five modules support writes:
//!
//! * A [`receipt`] proves that a transaction was applied.
//! * [`put_back`] restores an item that no take has returned.
//! * [`sequence`] skips sequence numbers that are in use.
//! * A [`fence`] protects entries whose names repeat.
//! * [`acl`] chooses the ACL of an item that is moved or put back.

pub(super) mod acl;
pub(super) mod failed;
pub(super) mod fence;
pub(super) mod foreign;
pub(super) mod item;
pub(super) mod list_cache;
pub(super) mod name_format;
pub(super) mod put_back;
pub(super) mod random;
pub(super) mod receipt;
pub(super) mod sequence;
pub(super) mod store;
