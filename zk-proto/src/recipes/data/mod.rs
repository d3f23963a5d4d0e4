//! Shared values, maps and counters, updates, and operations on whole trees.
//!
//! Begin with [`SharedValue`].

// * `update`: read-modify-write of one or several nodes, with the types in `change` and `fence`.
// * `value`, `map`, `number` and `release`: typed data, which those updates write.
// * `bulk`, `walk` and `delete`: operations on many nodes.
// * `upsert`: sets a node's data, whether or not the node exists.

mod bulk;
pub(super) mod change;
mod delete;
pub(super) mod fence;
mod map;
mod number;
mod release;
pub(super) mod update;
mod upsert;
pub(super) mod value;
mod walk;

pub use super::lost_write::idempotent::IdempotentCall;
pub use super::lost_write::protected_create::ProtectedCreate;
pub use super::nodes::parents::{CreateWithParents, ensure_path};
pub use super::requests::retry_policy::RetryPolicy;
pub use bulk::{BulkWrites, WriteBatcher, Written};
pub use delete::delete_recursive;
pub use fence::Fence;
pub use map::{MapEntry, SharedMap, SharedMapView};
pub use number::{AtomicNumber, Counted, IdAllocator, NumberLayout};
pub use release::{ConfigReleases, FollowedRelease, RawSettings, ReleaseCodec, ReleaseView, Settings};
pub use update::{Change, Effect, Found, Transaction, Update, transact, try_update, update};
#[cfg(feature = "gzip")]
pub use value::Gzip;
pub use value::{CodecError, Count, Raw, SharedCount, SharedValue, SharedView, Utf8, ValueCodec};
#[cfg(feature = "json")]
pub use value::{FromJson, Json};
pub use walk::{TreeWalk, WalkedNode};
