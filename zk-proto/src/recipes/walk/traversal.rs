//! Decides the order in which a [`TreeWalk`](super::TreeWalk) returns nodes, and which of them it
//! reads ahead.
//!
//! A queue holds the upcoming nodes in that order. Suppose that it holds `/a` and `/b`, and the
//! child list of `/a` arrives. The children `/a/x` and `/a/y` enter the queue between the two, as
//! one `Unrequested` item. `request_ahead` then turns each into a `Requested` item of its own.
//!
//! `Reader` sends the reads, and stores each node's results under a `NodeKey`.

use std::{collections::VecDeque, vec};

use super::{
    WalkedNode,
    contents::Contents,
    reader::{NodeKey, Reader},
};
use crate::recipes::support::cleanup::child;

/// The maximum number of nodes to read ahead, which bounds memory use.
const MAX_NODES_AHEAD: usize = 1024;

/// The limit on data that is read ahead, whether received or still in flight. Above it, only the
/// next node is requested.
const MAX_BYTES_AHEAD: usize = 16 << 20;

/// Returns whether to read the node at a path.
type Filter = Box<dyn FnMut(&str) -> bool + Send>;

pub(super) struct Traversal {
    queue: VecDeque<Item>,
    pub(super) filter: Option<Filter>,
    pub(super) children_first: bool,
    returned_since_refill: usize,
}

enum Item {
    Requested(NodeKey),
    Unrequested { paths: vec::IntoIter<String>, depth: usize },
}

impl Traversal {
    pub(super) fn new(path: &str) -> Self {
        let first = Item::Unrequested { paths: vec![path.to_owned()].into_iter(), depth: 0 };
        Self { queue: [first].into(), filter: None, children_first: false, returned_since_refill: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.queue.clear();
    }

    /// Returns whether enough nodes were returned for a *refill*: another call of `request_ahead`.
    pub(super) fn needs_refill(&self) -> bool {
        // A refill rescans all requested nodes, which is too costly to do for each node.
        self.returned_since_refill >= MAX_NODES_AHEAD / 4
    }

    /// Removes and returns the next node, if all its replies have arrived. Skips deleted nodes.
    pub(super) fn pop_complete(&mut self, reader: &mut Reader) -> Option<WalkedNode<Contents>> {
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
            self.returned_since_refill += 1;
            let node = reader.remove(key);
            if !node.is_deleted {
                let contents = node.error.map_or(Ok(node.contents), Err);
                return Some(WalkedNode { path: node.path, depth: node.depth, is_last: node.is_last, node: contents });
            }
        }
    }

    /// Requests nodes at the front of the queue that were not requested yet, and returns how many.
    pub(super) fn request_ahead(&mut self, reader: &mut Reader) -> usize {
        self.returned_since_refill = 0;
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
