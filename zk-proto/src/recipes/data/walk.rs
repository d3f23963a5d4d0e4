//! Reads a node and all nodes below it, once.
//!
//! A [`TreeWalk`] has two parts. `Traversal` decides which nodes to read next. `Reader` sends the
//! requests, and stores each node's results under a `NodeKey`.
//!
//! A program can declare a maximum node size, `max_node_bytes`. The session then batches adjacent
//! reads into one `multiRead`, which can contain only `getData` and `getChildren`.

use core::{
    fmt,
    future::{Future, poll_fn},
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};
use std::{collections::VecDeque, vec};

use futures_core::Stream;

use crate::{
    Zxid,
    client::{Call, Client, Error, ErrorKind, ResponseFuture, Sleep, for_recipes::WindowShare},
    code::ErrorCode,
    path,
    recipes::{
        nodes::cleanup::child,
        requests::{backoff::throttling_backoff, session::ErrorClass},
    },
    record::{Acl, Stat},
    request::{Children, GetChildren, GetData, NodeData, Request},
};

/// The maximum number of nodes to read ahead, which bounds memory use.
const MAX_NODES_AHEAD: usize = 1024;

/// The limit on data that is read ahead, whether received or still in flight. Above it, only the
/// next node is requested.
const MAX_BYTES_AHEAD: usize = 16 << 20;

/// Up to this `max_node_bytes`, a walk that needs only a `Stat` uses a batched `getData`.
/// Sending this much unwanted data costs a server about as much as one unbatched read.
const MAX_BYTES_READ_FOR_STAT: usize = 4 << 10;

/// The walk reports a node as unreadable after this many `ErrorKind::Lost`. The client resends
/// reads after an ordinary disconnect, so that error suggests that the reply breaks the connection.
const MAX_LOST_REPLIES: u8 = 3;

/// Each data reply shrinks `node_size_estimate` by one part in this many, so that the walk
/// gradually forgets a large node.
const ESTIMATE_DECAY: usize = 16;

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
/// * **a node has a name that only ClickHouse Keeper accepts**, such as an emoji: the same, with
///   [`ErrorKind::Invalid`]
/// * **the server throttles a read**: the walk resends it
/// * **connection lost**: the walk continues on the next connection
/// * **session expired**: the walk continues in the next session; if there is none, it ends with
///   [`ErrorKind::Ended`]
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
#[doc(alias = "get_children_recursive", alias = "listSubTreeBFS")]
#[doc(alias = "visitSubTreeDFS")]
#[must_use = "streams do nothing unless polled"]
pub struct TreeWalk<N = NodeData> {
    traversal: Traversal,
    reader: Reader,
    /// Converts the parts that were read into the caller's node type.
    convert: fn(Contents) -> N,
}

impl TreeWalk {
    /// Creates a walk that starts at `path`. Sends nothing before the first call of
    /// [`next`](Self::next).
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] when `path` is not a valid path.
    pub fn new(client: &Client, path: &str) -> Result<Self, Error> {
        path::validate(path)?;
        let convert = |contents: Contents| contents.data.expect("the data was requested");
        Ok(Self { traversal: Traversal::new(path), reader: Reader::new(client), convert })
    }

    /// Also reads the ACL of each node. This costs one more request for each node.
    ///
    /// Without the `ADMIN` permission, the digests can be [masked](Client::get_acl). The client
    /// refuses to store such an ACL.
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
    ///
    /// Filters add up, as those of an iterator do.
    pub fn filter(mut self, mut keeps: impl FnMut(&str) -> bool + Send + 'static) -> Self {
        let mut earlier = self.traversal.filter.take();
        let both = move |path: &str| earlier.as_mut().is_none_or(|earlier| earlier(path)) && keeps(path);
        self.traversal.filter = Some(Box::new(both));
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

    /// Limits the time of each read. The walk ends with [`ErrorKind::TimedOut`] when one takes
    /// longer. Time spent waiting for the walk's earlier reads does not count.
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
            if traversal.wants_read_ahead() {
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

/// A node that a [`TreeWalk`] has read.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use = "the read may have failed"]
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

/// Decides the order in which the walk returns nodes, and which of them it reads ahead.
///
/// A queue holds the upcoming nodes in that order. Suppose that it holds `/a` and `/b`, and the
/// child list of `/a` arrives. The children `/a/x` and `/a/y` enter the queue between the two, as
/// one `Unrequested` item. `request_ahead` then turns each into a `Requested` item of its own.
struct Traversal {
    queue: VecDeque<Item>,
    filter: Option<Filter>,
    children_first: bool,
    returned_since_read_ahead: usize,
}

impl Traversal {
    fn new(path: &str) -> Self {
        let first = Item::Unrequested { paths: vec![path.to_owned()].into_iter(), depth: 0 };
        Self { queue: [first].into(), filter: None, children_first: false, returned_since_read_ahead: 0 }
    }

    fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    fn clear(&mut self) {
        self.queue.clear();
    }

    /// Returns whether enough nodes were returned to call `request_ahead` again.
    fn wants_read_ahead(&self) -> bool {
        // That call rescans all requested nodes, which is too costly to do for each node.
        self.returned_since_read_ahead >= MAX_NODES_AHEAD / 4
    }

    /// Removes and returns the next node, if all its replies have arrived. Skips deleted nodes.
    fn pop_complete(&mut self, reader: &mut Reader) -> Option<WalkedNode<Contents>> {
        loop {
            let Some(Item::Requested(key)) = self.queue.front() else { return None };
            let key = *key;
            let node = reader.node_mut(key);
            if !node.is_complete() {
                return None;
            }
            match self.take_children(key, reader) {
                // The children have to be read before anything can be returned.
                Some(children) if self.children_first => {
                    self.queue.push_front(children);
                    return None;
                }
                // The children take the node's place.
                Some(children) => self.queue[0] = children,
                None => {
                    self.queue.pop_front();
                }
            }
            self.returned_since_read_ahead += 1;
            let node = reader.remove(key);
            if !node.is_deleted {
                let contents = node.error.map_or(Ok(node.contents), Err);
                return Some(WalkedNode { path: node.path, depth: node.depth, is_last: node.is_last, node: contents });
            }
        }
    }

    /// Requests nodes at the front of the queue that were not requested yet, and returns how many.
    fn request_ahead(&mut self, reader: &mut Reader) -> usize {
        self.returned_since_read_ahead = 0;
        // Requested nodes move from the queue to `scanned`, and are put back after the loop.
        let mut scanned = Vec::new();
        let mut requested = 0;
        let max_requests = reader.room_for_nodes();
        while scanned.len() < MAX_NODES_AHEAD {
            let Some(item) = self.queue.pop_front() else { break };
            match item {
                // If the node's child list has arrived, scan the children next.
                Item::Requested(key) => match self.take_children(key, reader) {
                    Some(children) if self.children_first => {
                        self.queue.push_front(Item::Requested(key));
                        self.queue.push_front(children);
                    }
                    Some(children) => {
                        scanned.push(Item::Requested(key));
                        self.queue.push_front(children);
                    }
                    None => scanned.push(Item::Requested(key)),
                },
                Item::Unrequested { mut paths, depth } => {
                    // Always request the very next node, or the walk would stall.
                    let has_room =
                        scanned.is_empty() || (requested < max_requests && reader.read_ahead_bytes() < MAX_BYTES_AHEAD);
                    if !has_room {
                        self.queue.push_front(Item::Unrequested { paths, depth });
                        break;
                    }
                    // `paths` is never empty.
                    let Some(path) = paths.next() else { break };
                    let is_last = paths.len() == 0;
                    if !is_last {
                        self.queue.push_front(Item::Unrequested { paths, depth });
                    }
                    scanned.push(Item::Requested(reader.request_node(path, depth, is_last)));
                    requested += 1;
                }
            }
        }
        reader.request_acls();
        for item in scanned.into_iter().rev() {
            self.queue.push_front(item);
        }
        requested
    }

    /// Takes a node's child list, sorted and filtered. Returns `None` if it has not arrived, was
    /// already taken, or is empty.
    fn take_children(&mut self, key: NodeKey, reader: &mut Reader) -> Option<Item> {
        let node = reader.node_mut(key);
        let children = node.children.take()?;
        let mut paths: Vec<String> = children.iter().map(|name| child(&node.path, name)).collect();
        paths.sort_unstable();
        if let Some(keeps) = &mut self.filter {
            paths.retain(|path| keeps(path));
        }
        let depth = node.depth + 1;
        (!paths.is_empty()).then(|| Item::Unrequested { paths: paths.into_iter(), depth })
    }
}

enum Item {
    Requested(NodeKey),
    Unrequested { paths: vec::IntoIter<String>, depth: usize },
}

/// Returns whether to read the node at a path.
type Filter = Box<dyn FnMut(&str) -> bool + Send>;

/// Requests in flight, and their nodes.
///
/// A node can take several [`Read`]s: for example `getData`, and then `getChildren` if the `Stat`
/// shows children. A [`RequestedNode`] collects the results until the walk returns the node.
struct Reader {
    client: Client,
    /// Limits how many of the session's requests in flight may belong to this walk.
    share: WindowShare,
    parts: Parts,
    max_depth: usize,
    timeout: Option<Duration>,
    /// In the order in which they were sent, which is also that of the replies.
    in_flight: VecDeque<(NodeKey, Read, ReplyFuture)>,
    /// Nodes whose `getACL` is postponed. A `getACL` between two `getData` would split their batch.
    acls_to_request: Vec<NodeKey>,
    /// Reads that will be resent after `backoff`.
    to_resend: Vec<(NodeKey, Read)>,
    backoff: Option<Sleep>,
    /// The requested nodes, indexed by `NodeKey`.
    nodes: Vec<RequestedNode>,
    free_keys: Vec<NodeKey>,
    /// Whether to get a `Stat` from a batched `getData`. False once a node exceeds
    /// `max_node_bytes`.
    stat_via_get_data: bool,
    /// The size of the largest recent node. Each data read in flight counts as this much.
    node_size_estimate: usize,
    data_reads_in_flight: usize,
    /// The size of the data that was received and not yet returned.
    buffered_bytes: usize,
}

impl Reader {
    fn new(client: &Client) -> Self {
        Self {
            // With `pipelined`, a read's timeout excludes its wait behind the walk's other reads.
            client: client.pipelined(),
            share: WindowShare::default(),
            parts: Parts { data: true, stat: false, acl: false },
            max_depth: usize::MAX,
            timeout: client.request_timeout(),
            in_flight: VecDeque::new(),
            acls_to_request: Vec::new(),
            to_resend: Vec::new(),
            backoff: None,
            nodes: Vec::new(),
            free_keys: Vec::new(),
            stat_via_get_data: client.max_node_bytes.is_some_and(|bytes| bytes <= MAX_BYTES_READ_FOR_STAT),
            node_size_estimate: 0,
            data_reads_in_flight: 0,
            buffered_bytes: 0,
        }
    }

    fn node_mut(&mut self, key: NodeKey) -> &mut RequestedNode {
        &mut self.nodes[key]
    }

    /// Returns the size of the buffered data plus the expected size of the data in flight.
    fn read_ahead_bytes(&self) -> usize {
        self.buffered_bytes + self.data_reads_in_flight * self.node_size_estimate
    }

    /// Returns how many more nodes can be requested within the limit of `share`.
    fn room_for_nodes(&mut self) -> usize {
        let limit = self.share.limit(&self.client, self.in_flight.len());
        let requests_per_node = 1 + usize::from(self.parts.acl);
        limit.saturating_sub(self.in_flight.len()).div_ceil(requests_per_node)
    }

    fn remove(&mut self, key: NodeKey) -> RequestedNode {
        self.free_keys.push(key);
        let node = core::mem::take(&mut self.nodes[key]);
        self.buffered_bytes -= node.contents.data.as_ref().map_or(0, data_len);
        node
    }

    /// Cancels all reads when the walk ends. `nodes` is not used again, and needs no reset.
    fn clear(&mut self) {
        self.share.release();
        self.in_flight.clear();
        self.acls_to_request.clear();
        self.to_resend.clear();
        self.backoff = None;
    }

    fn request_node(&mut self, path: String, depth: usize, is_last: bool) -> NodeKey {
        let node = RequestedNode { path, depth, is_last, ..RequestedNode::default() };
        let key = match self.free_keys.pop() {
            Some(key) => {
                self.nodes[key] = node;
                key
            }
            None => {
                self.nodes.push(node);
                self.nodes.len() - 1
            }
        };
        // Even if the caller wants no data, a read is needed for the `Stat`, to find children, or
        // to check that the walk's root exists.
        let needs_read = self.parts.stat || depth < self.max_depth || depth == 0;
        if self.parts.data || (needs_read && self.stat_via_get_data) {
            self.start_read(key, Read::Data);
        } else if needs_read {
            self.start_read(key, Read::ChildrenAndStat);
        }
        if self.parts.acl {
            self.acls_to_request.push(key);
        }
        key
    }

    /// Sends the postponed `getACL` reads. Call it after each series of `request_node` calls.
    fn request_acls(&mut self) {
        for key in core::mem::take(&mut self.acls_to_request) {
            self.start_read(key, Read::Acl);
        }
    }

    fn start_read(&mut self, key: NodeKey, read: Read) {
        self.nodes[key].pending_replies += 1;
        if let Read::Data = read {
            self.data_reads_in_flight += 1;
        }
        self.send(key, read);
    }

    fn send(&mut self, key: NodeKey, read: Read) {
        let path = &self.nodes[key].path;
        let pending = match read {
            Read::Data => ReplyFuture::Data(self.send_with_timeout(self.client.request(GetData::new(path)))),
            Read::Acl => ReplyFuture::Acl(self.send_with_timeout(self.client.get_acl(path))),
            Read::Children { expected_count } => ReplyFuture::Children(self.send_with_timeout(
                self.client.request(GetChildren::new(path)).batchable_if_few_children(expected_count),
            )),
            Read::ChildrenAndStat => {
                ReplyFuture::ChildrenAndStat(self.send_with_timeout(self.client.get_children(path)))
            }
        };
        self.in_flight.push_back((key, read, pending));
    }

    fn send_with_timeout<R: Request, T>(&self, call: Call<'_, R, T>) -> ResponseFuture<T> {
        match self.timeout {
            Some(limit) => call.timeout(limit).enqueue(),
            None => call.enqueue(),
        }
    }

    /// Processes the replies that have arrived, and returns how many. If there are none, the next
    /// one wakes the task.
    ///
    /// # Errors
    ///
    /// When the walk cannot continue.
    fn process_replies(&mut self, cx: &mut Context<'_>) -> Result<usize, Error> {
        let mut count = 0;
        loop {
            self.resend_after_backoff(cx)?;
            count += self.process_arrived(cx)?;
            if self.to_resend.is_empty() || self.backoff.is_some() {
                return Ok(count);
            }
            // Start a back-off, and loop again to poll it, so that it wakes the task.
            self.backoff = Some(throttling_backoff(&self.client));
        }
    }

    fn resend_after_backoff(&mut self, cx: &mut Context<'_>) -> Result<(), Error> {
        let Some(backoff) = &mut self.backoff else { return Ok(()) };
        let Poll::Ready(elapsed) = Pin::new(backoff).poll(cx) else { return Ok(()) };
        elapsed?;
        self.backoff = None;
        for (key, read) in core::mem::take(&mut self.to_resend) {
            self.send(key, read);
        }
        Ok(())
    }

    /// Applies each reply that has arrived, or queues its read for a resend. Returns how many.
    fn process_arrived(&mut self, cx: &mut Context<'_>) -> Result<usize, Error> {
        let mut count = 0;
        while let Some((key, read, pending)) = self.in_flight.front_mut() {
            let key = *key;
            let read = *read;
            let Poll::Ready(reply) = pending.poll(cx) else { break };
            self.in_flight.pop_front();
            let data_bytes = if let Ok(Reply::Data(node)) = &reply { data_len(node) } else { 0 };
            self.share.note_reply(data_bytes);
            if matches!(&reply, Err(error) if *error.kind() == ErrorKind::Lost) {
                self.nodes[key].lost_replies += 1;
            }
            if reply.as_ref().is_err_and(|error| self.should_resend(key, error)) {
                self.to_resend.push((key, read));
            } else {
                self.apply_reply(key, read, reply)?;
            }
            count += 1;
        }
        Ok(count)
    }

    fn should_resend(&self, key: NodeKey, error: &Error) -> bool {
        match error.kind() {
            // The server is overloaded.
            ErrorKind::Server(ErrorCode::ThrottledOp) => true,
            ErrorKind::Lost => self.nodes[key].lost_replies < MAX_LOST_REPLIES,
            // The client replaces an expired session, and the new one takes the read.
            _ => ErrorClass::of(error) == ErrorClass::SessionOver,
        }
    }

    fn apply_reply(&mut self, key: NodeKey, read: Read, reply: Result<Reply, Error>) -> Result<(), Error> {
        if let Read::Data = read {
            self.data_reads_in_flight -= 1;
        }
        let node = &mut self.nodes[key];
        node.pending_replies -= 1;
        let reply = reply.and_then(|reply| node.reject_if_recreated(reply));
        match reply {
            Ok(Reply::Data(data)) => self.apply_data(key, data),
            Ok(Reply::Acl(acl, _)) => node.contents.acl = acl,
            Ok(Reply::Children(children)) => node.children = Some(children),
            Ok(Reply::ChildrenAndStat(children, stat)) => {
                node.contents.stat = Some(stat);
                if node.depth < self.max_depth {
                    node.children = Some(children);
                }
            }
            // The data is too large, but only the `Stat` was wanted. Get that from a listing.
            Err(error)
                if matches!(error.kind(), ErrorKind::ReplyTooLarge { .. })
                    && !self.parts.data
                    && matches!(read, Read::Data) =>
            {
                self.start_read(key, Read::ChildrenAndStat);
            }
            Err(error) if error.is_server_code(ErrorCode::NoNode) && node.depth > 0 => node.is_deleted = true,
            // ClickHouse Keeper accepts names that the client refuses to send.
            Err(error) if matches!(error.kind(), ErrorKind::Invalid(_)) && node.depth > 0 => node.error = Some(error),
            Err(error) if affects_only_one_node(&error) => node.error = Some(error),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Stores a node's data or only its `Stat`, and requests its child list if that is needed.
    fn apply_data(&mut self, key: NodeKey, data: NodeData) {
        let size = data_len(&data);
        let decayed_estimate = self.node_size_estimate - self.node_size_estimate / ESTIMATE_DECAY;
        self.node_size_estimate = size.max(decayed_estimate);
        let is_small = self.client.max_node_bytes.is_some_and(|limit| size <= limit);
        if !is_small {
            self.stat_via_get_data = false;
        }

        let node = &mut self.nodes[key];
        let child_count = data.stat.num_children;
        if self.parts.data {
            self.buffered_bytes += size;
            node.contents.data = Some(data);
        } else {
            node.contents.stat = Some(data.stat);
        }
        if child_count > 0 && node.depth < self.max_depth {
            self.start_read(key, Read::Children { expected_count: child_count });
        }
    }
}

/// Identifies a requested node until it is removed.
type NodeKey = usize;

#[derive(Default)]
struct RequestedNode {
    path: String,
    depth: usize,
    /// Whether the node is the last of its siblings.
    is_last: bool,
    contents: Contents,
    /// The child list, until the traversal takes it.
    children: Option<Children>,
    /// Why the node cannot be read.
    error: Option<Error>,
    is_deleted: bool,
    /// The node's `czxid`, from the first reply that has a `Stat`.
    czxid: Option<Zxid>,
    pending_replies: u8,
    lost_replies: u8,
}

impl RequestedNode {
    fn is_complete(&self) -> bool {
        self.pending_replies == 0
    }

    /// Treats the node as deleted if it was recreated between two of its reads. Otherwise the old
    /// node's data could be returned with the new node's ACL.
    fn reject_if_recreated(&mut self, reply: Reply) -> Result<Reply, Error> {
        let Some(czxid) = reply.czxid() else { return Ok(reply) };
        let first_czxid = *self.czxid.get_or_insert(czxid);
        if czxid == first_czxid { Ok(reply) } else { Err(ErrorKind::Server(ErrorCode::NoNode).into()) }
    }
}

/// Which parts of each node to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Parts {
    data: bool,
    /// The `Stat` without the data.
    stat: bool,
    acl: bool,
}

/// The parts of a node that were read.
#[derive(Debug, Default)]
struct Contents {
    data: Option<NodeData>,
    stat: Option<Stat>,
    acl: Vec<Acl>,
}

/// One read of a node.
#[derive(Clone, Copy)]
enum Read {
    Data,
    Acl,
    Children { expected_count: i32 },
    ChildrenAndStat,
}

enum ReplyFuture {
    Data(ResponseFuture<NodeData>),
    Acl(ResponseFuture<(Vec<Acl>, Stat)>),
    Children(ResponseFuture<Children>),
    ChildrenAndStat(ResponseFuture<(Children, Stat)>),
}

impl ReplyFuture {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Reply, Error>> {
        match self {
            Self::Data(data) => Pin::new(data).poll(cx).map_ok(Reply::Data),
            Self::Acl(acl) => Pin::new(acl).poll(cx).map_ok(|(acl, stat)| Reply::Acl(acl, stat)),
            Self::Children(children) => Pin::new(children).poll(cx).map_ok(Reply::Children),
            Self::ChildrenAndStat(listing) => {
                Pin::new(listing).poll(cx).map_ok(|(children, stat)| Reply::ChildrenAndStat(children, stat))
            }
        }
    }
}

enum Reply {
    Data(NodeData),
    Acl(Vec<Acl>, Stat),
    Children(Children),
    ChildrenAndStat(Children, Stat),
}

impl Reply {
    fn czxid(&self) -> Option<Zxid> {
        match self {
            Self::Data(NodeData { stat, .. }) | Self::Acl(_, stat) | Self::ChildrenAndStat(_, stat) => Some(stat.czxid),
            Self::Children(_) => None,
        }
    }
}

fn data_len(node: &NodeData) -> usize {
    node.data.as_ref().map_or(0, bytes::Bytes::len)
}

fn affects_only_one_node(error: &Error) -> bool {
    match error.kind() {
        // `NoNode` gets here only for the root, without which the walk fails.
        ErrorKind::Server(code) => {
            !matches!(code, ErrorCode::NoNode | ErrorCode::SessionExpired | ErrorCode::SessionMoved)
        }
        ErrorKind::ReplyTooLarge { .. }
        | ErrorKind::Malformed(_)
        | ErrorKind::Lost
        | ErrorKind::LostRepeatedly { .. } => true,
        _ => false,
    }
}
