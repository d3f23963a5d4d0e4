//! Reads a node and all nodes below it, once.
//!
//! [`traversal`] decides which nodes to read next, and [`reader`] sends the requests and collects
//! the replies. Begin reading at [`TreeWalk`].

mod contents;
mod reader;
mod traversal;

use core::{
    fmt,
    future::poll_fn,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use futures_core::Stream;

use self::{
    contents::{Contents, Parts},
    reader::Reader,
    traversal::Traversal,
};
use crate::{
    client::{Client, Error},
    path,
    record::{Acl, Stat},
    request::NodeData,
};

/// Reads a node and all nodes below it, as a stream of [`WalkedNode`]s.
///
/// ```
/// # use zk_proto::{client::{Client, Error}, recipes::TreeWalk};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let mut walk = TreeWalk::new(&client, "/app")?.filter(|path| !path.ends_with("/locks"));
/// while let Some(walked) = walk.next().await {
///     let walked = walked?;
///     match walked.node {
///         Ok(node) => println!("{}: {} bytes", walked.path, node.stat.data_length),
///         Err(error) => println!("{}: {error}", walked.path),
///     }
/// }
/// # Ok(())
/// # }
/// ```
///
/// Suited to large trees: many reads are in flight at a time, and a node without children costs one
/// read. A client from [`Client::with_small_nodes`] batches these reads.
///
/// # Order
///
/// A node comes before its children, or [after](Self::children_first) them. The children of a node
/// come in the order of their names, compared as bytes, each with all nodes below it.
///
/// # What it guarantees
///
/// Effects of faults and other events:
///
/// * **the tree changes meanwhile**: each node is in a state that it had at some moment of the
///   walk, but not all at the same moment
/// * **a node below the first one is deleted meanwhile**: the walk leaves it out, with the nodes
///   below it that were not read yet
/// * **the client may not read a node, or it is larger than
///   [`receive_frame_bytes`](crate::Limits::receive_frame_bytes)**: [`WalkedNode::node`] contains
///   the error; the walk leaves out the nodes below it, and continues
/// * **the server throttles a read**: the walk resends it
/// * **connection lost**: the walk continues on the next connection
/// * **session expired**: the walk continues in the next session; if there is none, it ends with
///   [`Error::Ended`]
///
/// # Limits
///
/// The walk shares the session's [request window](crate::Limits::min_in_flight_requests) with other
/// requests.
///
/// The walk reads up to 1,024 nodes ahead. It pauses while about 16 MiB of data are buffered or in
/// flight, so a slow caller slows down the walk. The size in flight is estimated from recent nodes:
/// if many large nodes follow small ones, up to 1,024 large nodes can arrive at once. The walk also
/// keeps the child list of each ancestor of the current node.
#[must_use = "streams do nothing unless polled"]
pub struct TreeWalk<N = NodeData> {
    traversal: Traversal,
    reader: Reader,
    /// Converts the parts that were read into the caller's node type.
    convert: fn(Contents) -> N,
}

/// A node that a [`TreeWalk`] has read.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WalkedNode<N = NodeData> {
    /// The path.
    pub path: String,
    /// How many levels the node is below the first one.
    pub depth: usize,
    /// Whether the node was the last child of its parent when the walk listed the parent's
    /// children.
    pub is_last: bool,
    /// The contents, or why they cannot be read.
    pub node: Result<N, Error>,
}

impl TreeWalk {
    /// Creates a walk that starts at `path`. Sends nothing before the first call of
    /// [`next`](Self::next).
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] when `path` is not a valid path.
    pub fn new(client: &Client, path: &str) -> Result<Self, Error> {
        path::validate(path)?;
        let convert = |contents: Contents| contents.data.expect("the data was requested");
        Ok(Self { traversal: Traversal::new(path), reader: Reader::new(client), convert })
    }

    /// Also reads the ACL of each node. This costs one more request for each node.
    pub fn with_acl(self) -> TreeWalk<(NodeData, Vec<Acl>)> {
        self.with_parts(Parts { data: true, stat: false, acl: true }, |contents| {
            (contents.data.expect("the data was requested"), contents.acl)
        })
    }

    /// Returns only the paths. Like [`stats_only`](Self::stats_only), this reads no data unless
    /// batching makes that cheaper.
    pub fn paths_only(self) -> TreeWalk<()> {
        self.with_parts(Parts { data: false, stat: false, acl: false }, |_| ())
    }

    /// Reads the `Stat` of each node, and not its data. If the client [batches
    /// reads](Client::with_small_nodes) for nodes of up to 4 KiB, the walk reads the data and
    /// discards it, because reads of only a `Stat` cannot be batched.
    pub fn stats_only(self) -> TreeWalk<Stat> {
        self.with_parts(Parts { data: false, stat: true, acl: false }, |contents| {
            contents.stat.expect("the stat was requested")
        })
    }

    fn with_parts<N>(mut self, parts: Parts, convert: fn(Contents) -> N) -> TreeWalk<N> {
        self.reader.parts = parts;
        TreeWalk { traversal: self.traversal, reader: self.reader, convert }
    }
}

impl<N> TreeWalk<N> {
    /// Skips a node and its descendants, without reading them, if the filter returns false for the
    /// node's path. The filter is not called for the first node.
    pub fn filter(mut self, keeps: impl FnMut(&str) -> bool + Send + 'static) -> Self {
        self.traversal.filter = Some(Box::new(keeps));
        self
    }

    /// Limits the walk to `depth` levels below the first node. With 0, it reads only the first
    /// node.
    pub fn max_depth(mut self, depth: usize) -> Self {
        self.reader.max_depth = depth;
        self
    }

    /// Returns each node after all nodes below it, for deletions and sums.
    pub fn children_first(mut self) -> Self {
        self.traversal.children_first = true;
        self
    }

    /// Limits the time of each read. The walk ends with [`Error::TimedOut`] when one takes longer.
    /// Time spent waiting for the walk's earlier reads does not count.
    pub fn request_timeout(mut self, limit: Duration) -> Self {
        self.reader.timeout = Some(limit);
        self
    }

    /// Waits for the next node. Returns `None` after the last one. This method is cancel safe.
    ///
    /// # Errors
    ///
    /// When the walk cannot continue: the first node does not exist, a read timed out, or the
    /// session has ended. No further nodes follow.
    pub async fn next(&mut self) -> Option<Result<WalkedNode<N>, Error>> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }
}

impl<N> Stream for TreeWalk<N> {
    type Item = Result<WalkedNode<N>, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self { traversal, reader, convert } = &mut *self;
        loop {
            // Keep reading ahead, even while complete nodes are waiting to be returned.
            if traversal.needs_refill() {
                traversal.request_ahead(reader);
            }
            if let Some(WalkedNode { path, depth, is_last, node }) = traversal.pop_complete(reader) {
                let walked = WalkedNode { path, depth, is_last, node: node.map(*convert) };
                return Poll::Ready(Some(Ok(walked)));
            }
            if traversal.is_empty() {
                reader.clear();
                return Poll::Ready(None);
            }
            // The next node is not complete yet. If any replies have arrived, check it again.
            match reader.process_replies(cx) {
                Ok(0) => {}
                Ok(_) => continue,
                Err(error) => {
                    traversal.clear();
                    reader.clear();
                    return Poll::Ready(Some(Err(error)));
                }
            }
            // If this sends new requests, loop again to poll them.
            let newly_requested = traversal.request_ahead(reader);
            if newly_requested == 0 {
                return Poll::Pending;
            }
        }
    }
}

impl<N> fmt::Debug for TreeWalk<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TreeWalk").finish_non_exhaustive()
    }
}
