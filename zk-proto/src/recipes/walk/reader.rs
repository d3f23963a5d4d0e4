//! Sends the reads of a [`TreeWalk`](super::TreeWalk), and collects their replies.
//!
//! A node can take several [`Read`]s: for example `getData`, and then `getChildren` if the `Stat`
//! shows children. A [`RequestedNode`] collects the results until the walk returns the node.
//!
//! A program can declare a maximum node size, `max_node_bytes`. The session then *batches* adjacent
//! reads into one `multiRead`, which can contain only `getData` and `getChildren`.

use core::{
    future::Future,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};
use std::collections::VecDeque;

use super::contents::{Contents, Parts};
use crate::{
    Zxid,
    client::{Call, Client, Error, ResponseFuture, Sleep, WindowShare},
    code::ErrorCode,
    recipes::support::{retry::backoff::throttling_backoff, session::ErrorClass},
    record::{Acl, Stat},
    request::{Children, GetChildren, GetData, NodeData, Request},
};

/// Up to this `max_node_bytes`, a walk that needs only a `Stat` uses a batched `getData`.
/// Sending this much unwanted data costs a server about as much as one unbatched read.
const MAX_BYTES_READ_FOR_STAT: usize = 4 << 10;

/// The walk reports a node as unreadable after this many `Error::Lost`. The client resends reads
/// after an ordinary disconnect, so that error suggests that the reply breaks the connection.
const MAX_LOST_REPLIES: u8 = 3;

/// Each data reply shrinks `node_size_estimate` by one part in this many, so that the walk
/// gradually forgets a large node.
const ESTIMATE_DECAY: usize = 16;

/// Identifies a requested node until it is removed.
pub(super) type NodeKey = usize;

/// Requests in flight, and their nodes.
pub(super) struct Reader {
    client: Client,
    /// Limits how many of the session's requests in flight may belong to this walk.
    share: WindowShare,
    pub(super) parts: Parts,
    pub(super) max_depth: usize,
    pub(super) timeout: Option<Duration>,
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

#[derive(Default)]
pub(super) struct RequestedNode {
    pub(super) path: String,
    pub(super) depth: usize,
    /// Whether the node is the last of its siblings.
    pub(super) is_last: bool,
    pub(super) contents: Contents,
    /// The child list, until the traversal takes it.
    pub(super) children: Option<Children>,
    /// Why the node cannot be read.
    pub(super) error: Option<Error>,
    pub(super) is_deleted: bool,
    /// The node's `czxid`, from the first reply that has a `Stat`.
    czxid: Option<Zxid>,
    pending_replies: u8,
    lost_replies: u8,
}

impl RequestedNode {
    pub(super) fn is_complete(&self) -> bool {
        self.pending_replies == 0
    }

    /// Treats the node as deleted if it was recreated between two of its reads. Otherwise the old
    /// node's data could be returned with the new node's ACL.
    fn reject_if_recreated(&mut self, reply: Reply) -> Result<Reply, Error> {
        let Some(czxid) = reply.czxid() else { return Ok(reply) };
        let first_czxid = *self.czxid.get_or_insert(czxid);
        if czxid == first_czxid { Ok(reply) } else { Err(Error::Server(ErrorCode::NoNode)) }
    }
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

impl Reader {
    pub(super) fn new(client: &Client) -> Self {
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

    pub(super) fn node_mut(&mut self, key: NodeKey) -> &mut RequestedNode {
        &mut self.nodes[key]
    }

    /// Returns the size of the buffered data plus the expected size of the data in flight.
    pub(super) fn read_ahead_bytes(&self) -> usize {
        self.buffered_bytes + self.data_reads_in_flight * self.node_size_estimate
    }

    /// Returns how many more nodes can be requested within the limit of `share`.
    pub(super) fn room_for_nodes(&mut self) -> usize {
        let limit = self.share.limit(&self.client, self.in_flight.len());
        let requests_per_node = 1 + usize::from(self.parts.acl);
        limit.saturating_sub(self.in_flight.len()).div_ceil(requests_per_node)
    }

    pub(super) fn remove(&mut self, key: NodeKey) -> RequestedNode {
        self.free_keys.push(key);
        let node = core::mem::take(&mut self.nodes[key]);
        self.buffered_bytes -= node.contents.data.as_ref().map_or(0, data_len);
        node
    }

    /// Cancels all reads when the walk ends. `nodes` is not used again, and needs no reset.
    pub(super) fn clear(&mut self) {
        self.share.release();
        self.in_flight.clear();
        self.acls_to_request.clear();
        self.to_resend.clear();
        self.backoff = None;
    }

    pub(super) fn request_node(&mut self, path: String, depth: usize, is_last: bool) -> NodeKey {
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
    pub(super) fn request_acls(&mut self) {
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
            Some(limit) => call.timeout(limit).send(),
            None => call.send(),
        }
    }

    /// Processes the replies that have arrived, and returns how many. If there are none, the next
    /// one wakes the task.
    ///
    /// # Errors
    ///
    /// When the walk cannot continue.
    pub(super) fn process_replies(&mut self, cx: &mut Context<'_>) -> Result<usize, Error> {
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
            if matches!(reply, Err(Error::Lost)) {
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
        match error {
            // The send queue or the server is overloaded.
            Error::Full | Error::Server(ErrorCode::ThrottledOp) => true,
            Error::Lost => self.nodes[key].lost_replies < MAX_LOST_REPLIES,
            // The client replaces an expired session, and the new one takes the read.
            error => ErrorClass::of(error) == ErrorClass::SessionOver,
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
            Err(Error::ReplyTooLarge { .. }) if !self.parts.data && matches!(read, Read::Data) => {
                self.start_read(key, Read::ChildrenAndStat);
            }
            Err(Error::Server(ErrorCode::NoNode)) if node.depth > 0 => node.is_deleted = true,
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

fn data_len(node: &NodeData) -> usize {
    node.data.as_ref().map_or(0, bytes::Bytes::len)
}

fn affects_only_one_node(error: &Error) -> bool {
    match error {
        // `NoNode` gets here only for the root, without which the walk fails.
        Error::Server(code) => !matches!(code, ErrorCode::NoNode | ErrorCode::SessionExpired | ErrorCode::SessionMoved),
        Error::ReplyTooLarge { .. } | Error::Malformed(_) | Error::Lost | Error::LostRepeatedly { .. } => true,
        _ => false,
    }
}
