//! Local copies of a node, its children or a tree, which are kept up to date.
//!
//! A cache watches and reads nodes in the background. Callers read the copy, without a request to
//! the server. Each node has a state that the server had at some time; it may skip intermediate
//! states, and goes back only if the servers do. While there is no connection, and after the client
//! has ended, the last view stays, marked as stale.
//!
//! A node has changed if the transaction that created it or last set its data has changed. Its
//! version is not enough, because it starts from 0 when the node is deleted and created again
//! (CURATOR-391).

// `NodeCache` reads a single node. The other two have the same three parts:
//
// * `mirror` is the copy. It applies replies and events, and decides what to read next. It does
//   no IO. Begin reading there.
// * `engine` is the background task. It sends the reads, and receives the replies and events.
//   Its `sweep` looks for changes whose events were withheld, and `list_watch` chooses the
//   watches of a list. `quarantine` holds back the reads that cost the connection.
// * `shared` is what the task shares with callers. They get a `view` of all nodes, or the
//   changes as an `event_stream`.

mod children;
mod decoded;
mod engine;
mod event_stream;
mod list_watch;
mod mirror;
mod node;
mod quarantine;
mod shared;
mod sweep;
mod tree;
mod view;
mod watches;

pub use children::{ChildrenCache, ChildrenView};
pub(crate) use decoded::{Decoded, Values};
pub use event_stream::CacheEvents;
pub use mirror::nodes::CachedNode;
pub use node::{NodeCache, NodeState, NodeView};
pub use shared::events::CacheEvent;
pub use tree::{TreeCache, TreeCacheBuilder};
pub use view::CacheView;

/// About the size of an `exists` with its reply.
const REQUEST_BYTES: usize = 128;

/// Returns how many reads of one cache are in flight at most: more if they share requests. The
/// session's window alone would let thousands of small parents admit all their large children.
fn default_window(client: &crate::client::Client) -> usize {
    if client.small_nodes.is_some() { 4096 } else { 512 }
}

/// Returns up to how many bytes it is cheaper to read a node's data again than to compare its `Stat`
/// first. `exists` cannot share a request, and a request costs a server more than many kilobytes of
/// a shared reply.
fn reread_limit(client: &crate::client::Client) -> usize {
    if client.small_nodes.is_some() { 16 * 1024 } else { REQUEST_BYTES }
}
