//! Decides the order in which a [`TreeWalk`](super::TreeWalk) returns nodes, and which of them it
//! reads ahead.
//!
//! A queue holds the upcoming nodes in that order. Siblings that were not requested yet share one
//! item, which lists their paths. Reading ahead turns the paths at the front of the queue into
//! requested nodes.
//!
//! `Replies` sends the reads, and stores each node's results under a `Key`.

use std::{collections::VecDeque, vec};

use super::{
    contents::Contents,
    replies::{Key, Replies},
};
use crate::{client::Error, recipes::support::cleanup::child};

/// How many nodes at the front of the queue are requested at most, which bounds the memory.
const MAX_NODES_AHEAD: usize = 1024;

/// The limit on data that is read ahead, whether received or still in flight. Above it, only the
/// next node is requested.
const MAX_BYTES_AHEAD: usize = 16 << 20;

/// Returns whether to read the node at a path.
type Filter = Box<dyn FnMut(&str) -> bool + Send>;

pub(super) struct Window {
    queue: VecDeque<Item>,
    pub(super) filter: Option<Filter>,
    pub(super) children_first: bool,
    /// How many nodes were returned since nodes were last requested.
    yielded: usize,
}

enum Item {
    /// A requested node.
    Node(Key),
    /// Nodes that were not requested yet.
    Siblings { paths: vec::IntoIter<String>, depth: usize },
}

/// A node that is returned next.
pub(super) struct Read {
    pub(super) path: String,
    pub(super) depth: usize,
    /// Whether the node is the last of its siblings.
    pub(super) is_last: bool,
    pub(super) outcome: Result<Contents, Error>,
}

impl Window {
    pub(super) fn new(path: &str) -> Self {
        let first = Item::Siblings { paths: vec![path.to_owned()].into_iter(), depth: 0 };
        Self { queue: [first].into(), filter: None, children_first: false, yielded: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.queue.clear();
    }

    /// Returns whether it is time to read ahead again: the caller has consumed a quarter of the
    /// maximum read-ahead since the last time.
    pub(super) fn is_due(&self) -> bool {
        self.yielded >= MAX_NODES_AHEAD / 4
    }

    /// Removes and returns the next node, if all its replies have arrived. Skips deleted nodes.
    pub(super) fn next(&mut self, replies: &mut Replies) -> Option<Read> {
        loop {
            let Some(Item::Node(key)) = self.queue.front() else { return None };
            let key = *key;
            let entry = replies.entry(key);
            if !entry.is_complete() {
                return None;
            }
            match self.take_children(key, replies) {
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
            self.yielded += 1;
            let entry = replies.remove(key);
            if !entry.is_gone {
                let outcome = entry.error.map_or(Ok(entry.contents), Err);
                return Some(Read { path: entry.path, depth: entry.depth, is_last: entry.is_last, outcome });
            }
        }
    }

    /// Requests nodes at the front of the queue that were not requested yet, and returns how many.
    pub(super) fn request_ahead(&mut self, replies: &mut Replies) -> usize {
        self.yielded = 0;
        // Requested nodes move from the queue to `scanned`, and are put back after the loop.
        let mut scanned = Vec::new();
        let mut requested = 0;
        let max_requests = replies.room();
        while scanned.len() < MAX_NODES_AHEAD {
            let Some(item) = self.queue.pop_front() else { break };
            match item {
                // If the node's child list has arrived, scan the children next.
                Item::Node(key) => match self.take_children(key, replies) {
                    Some(children) if self.children_first => {
                        self.queue.push_front(Item::Node(key));
                        self.queue.push_front(children);
                    }
                    Some(children) => {
                        scanned.push(Item::Node(key));
                        self.queue.push_front(children);
                    }
                    None => scanned.push(Item::Node(key)),
                },
                Item::Siblings { mut paths, depth } => {
                    // Always request the very next node, or the walk would stall.
                    let has_room =
                        scanned.is_empty() || (requested < max_requests && replies.bytes() < MAX_BYTES_AHEAD);
                    if !has_room {
                        self.queue.push_front(Item::Siblings { paths, depth });
                        break;
                    }
                    let Some(path) = paths.next() else { break };
                    let is_last = paths.len() == 0;
                    if !is_last {
                        self.queue.push_front(Item::Siblings { paths, depth });
                    }
                    scanned.push(Item::Node(replies.request(path, depth, is_last)));
                    requested += 1;
                }
            }
        }
        replies.request_acls();
        for item in scanned.into_iter().rev() {
            self.queue.push_front(item);
        }
        requested
    }

    /// Takes a node's child list, sorted and filtered. Returns `None` if it has not arrived, was
    /// already taken, or is empty.
    fn take_children(&mut self, key: Key, replies: &mut Replies) -> Option<Item> {
        let entry = replies.entry(key);
        let children = entry.children.take()?;
        let mut paths: Vec<String> = children.iter().map(|name| child(&entry.path, name)).collect();
        paths.sort_unstable();
        if let Some(keeps) = &mut self.filter {
            paths.retain(|path| keeps(path));
        }
        let depth = entry.depth + 1;
        (!paths.is_empty()).then(|| Item::Siblings { paths: paths.into_iter(), depth })
    }
}
