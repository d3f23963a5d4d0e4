//! Local copies of ZooKeeper nodes that are kept up to date in the background.
//!
//! A cache watches nodes and reads them when they change. Reading from a cache sends no request to
//! the server.
//!
//! | cache | contains |
//! |---|---|
//! | [`NodeCache`] | one node, which need not exist |
//! | [`ChildrenCache`] | the children of one node |
//! | [`TreeCache`] | a node and its descendants |
//!
//! Each cache returns its contents as views, which are immutable snapshots. `ChildrenCache` and
//! `TreeCache` also report their changes as a [stream of events](CacheEvents).
//!
//! ```
//! # use zk_proto::client::{Client, Error};
//! # use zk_proto::recipes::ChildrenCache;
//! # async fn example(client: Client) -> Result<(), Error> {
//! let cache = ChildrenCache::new(&client, "/members")?;
//!
//! // Waits for the initial load.
//! let view = cache.synced().await?;
//! println!("{} members", view.len());
//! # Ok(())
//! # }
//! ```
//!
//! # What every cache guarantees
//!
//! * Each cached node is in a state that the server had at some time.
//! * A local read, such as `snapshot` or `get`, fails until the cache has loaded. Afterwards it
//!   returns the last view, which may lack the latest writes.
//! * A view from [`synced`](TreeCache::synced) is as new as every reply that this client has
//!   received. One from [`caught_up`](TreeCache::caught_up) has the writes of all clients.
//! * A node that the client cannot read is an `Err` in its own place. Only an error of the root
//!   fails the load.
//! * A cache may skip intermediate states. It returns to an older state only if the servers do.
//! * While the client is disconnected, and after the client has ended, a cache keeps its last view
//!   and marks it as *stale*, which means possibly out of date.
//! * A cache detects a change by the zxids that created the node and last set its data. The version
//!   alone is not enough, because it restarts at 0 when a node is deleted and recreated
//!   (CURATOR-391).

// `NodeCache` is self-contained, in `node`. `ChildrenCache` and `TreeCache` share three parts:
//
// * `mirror` is the in-memory copy of the tree. It applies replies and watch events, and decides
//   what to read next. It does no IO. Begin reading there.
// * `engine` is the background task. It sends the reads, and receives the replies and watch events.
//   It uses `periodic_check` to find changes whose events the server withheld because of an ACL,
//   `list_watch` to choose the watches for a child list, `watches` to poll one-shot watches, and
//   `quarantine` to suspend reads that cause disconnects.
// * `shared` is the state that the task shares with callers. Callers get a `view` of all nodes, or
//   the changes as an `event_stream`. Recipes keep values parsed from a view in `decoded`.

mod children;
mod decoded;
mod engine;
mod event_stream;
mod list_watch;
mod mirror;
mod node;
mod periodic_check;
pub(super) mod persistent_map;
mod quarantine;
mod shared;
mod tree;
mod unreadable;
mod view;
mod watches;

pub use children::{ChildrenCache, ChildrenView};
pub(crate) use decoded::{Decoded, Values};
pub use event_stream::CacheEvents;
pub use mirror::nodes::CachedNode;
pub use node::{NodeCache, NodeState, NodeView};
pub use shared::CacheEvent;
pub use tree::{TreeCache, TreeCacheBuilder};
pub(crate) use unreadable::Unreadable;
pub use view::CacheView;

/// The approximate size of an `exists` request and its reply.
const REQUEST_BYTES: usize = 128;

/// Returns the default limit on a cache's reads in flight, which is higher with batched reads.
///
/// The session also limits its requests in flight, but that limit adapts to the replies. Thousands
/// of small parents would raise it, and the cache would then request all their large children at
/// once.
fn default_window(client: &crate::client::Client) -> usize {
    let batches_reads = client.max_node_bytes.is_some();
    if batches_reads { 4096 } else { 512 }
}

/// Returns the data size up to which rereading a node is cheaper than comparing its `Stat` first.
///
/// The limit is higher with batched reads: `exists` cannot be batched, and a separate request costs
/// a server more than many kilobytes in a batched reply. A read that sets a watch is never batched.
fn reread_limit(client: &crate::client::Client, reads_set_watches: bool) -> usize {
    let batches_reads = client.max_node_bytes.is_some() && !reads_set_watches;
    if batches_reads { 16 * 1024 } else { REQUEST_BYTES }
}
