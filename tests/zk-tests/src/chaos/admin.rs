//! A client that bypasses the faulty proxies. It creates the initial nodes of a chaos run, and
//! reads the final state.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant};

use zk_blocking::{Client, Wait};
use zk_proto::code::ErrorCode;
use zk_proto::recipes::{Queue, WorkQueue};

use super::history::{FinalState, NodeRevision, writer_of};
use super::{EPHEMERALS, LOCKS, QUEUE, REGISTERS, SEQUENTIALS, TREE, WORK_QUEUE};

/// Connects a client that may write to servers of any version.
pub(crate) fn connect(servers: &str) -> io::Result<Client> {
    let builder = zk_blocking::builder(servers).map_err(io::Error::other)?.compatible_with_3_4();
    builder.session_timeout(Duration::from_secs(30)).connect().wait().map_err(io::Error::other)
}

pub(crate) struct Admin {
    client: Client,
}

impl Admin {
    pub(crate) fn connect(servers: &str) -> io::Result<Self> {
        Ok(Self { client: connect(servers)? })
    }

    /// Creates the nodes that exist throughout a run: the parents, the registers, a node of its own
    /// for each client, and the node that each lock guards.
    pub(crate) fn create_initial_nodes(&self, processes: usize, clients_per_process: u32) -> io::Result<()> {
        let mut paths: Vec<String> =
            ["/chaos", "/chaos/reg", TREE, EPHEMERALS, SEQUENTIALS, "/chaos/own", "/chaos/locks", "/chaos/guarded"]
                .map(str::to_owned)
                .to_vec();
        paths.extend((0..REGISTERS).map(|register| format!("/chaos/reg/{register}")));
        for process in 0..processes {
            paths.extend((0..clients_per_process).map(|client| format!("/chaos/own/{process}-{client}")));
        }
        paths.extend(LOCKS.map(|(_, guarded)| guarded.to_owned()));
        for path in paths {
            // The data of a node is the id of the operation that wrote it, or 0 for none.
            match self.client.create(&path, b"0").wait() {
                Ok(_) => {}
                Err(error) if error.code() == Some(ErrorCode::NodeExists) => {}
                Err(error) => return Err(io::Error::other(format!("{path}: {error}"))),
            }
        }
        Ok(())
    }

    /// Reads the final state when all clients are idle, and empties the queues to list their items.
    /// First waits up to `timeout` for lock nodes that are still being deleted.
    pub(crate) fn read_final_state(&self, timeout: Duration) -> io::Result<FinalState> {
        let mut final_state = FinalState::default();
        let deadline = Instant::now() + timeout;
        for (lock, _) in LOCKS {
            final_state.children.insert(lock.to_owned(), self.wait_until_childless(lock, deadline)?);
        }
        for path in [SEQUENTIALS, EPHEMERALS] {
            final_state.children.insert(path.to_owned(), self.child_names(path)?);
        }
        for root in ["/chaos/reg", "/chaos/own", "/chaos/guarded", TREE] {
            self.read_tree(root, &mut final_state.nodes)?;
        }
        final_state.queue_items.insert(QUEUE.to_owned(), self.drain_queue()?);
        final_state.queue_items.insert(WORK_QUEUE.to_owned(), self.drain_work_queue()?);
        Ok(final_state)
    }

    /// Waits until a node has no children, and returns the names of those that remain.
    pub(crate) fn wait_until_childless(&self, path: &str, deadline: Instant) -> io::Result<BTreeSet<String>> {
        loop {
            let names = self.child_names(path)?;
            if names.is_empty() || Instant::now() >= deadline {
                return Ok(names);
            }
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// Returns the names of a node's current children, or none if the node does not exist.
    fn child_names(&self, path: &str) -> io::Result<BTreeSet<String>> {
        self.client.quorum_sync().wait().map_err(io::Error::other)?;
        match self.client.get_children(path).wait() {
            Ok((names, _)) => Ok(names.iter().map(|name| name.to_string()).collect()),
            Err(error) if error.code() == Some(ErrorCode::NoNode) => Ok(BTreeSet::new()),
            Err(error) => Err(io::Error::other(format!("{path}: {error}"))),
        }
    }

    /// Adds each node of a tree to `nodes`, with its version, its zxids and the id of the operation
    /// that wrote its data.
    fn read_tree(&self, path: &str, nodes: &mut BTreeMap<String, NodeRevision>) -> io::Result<()> {
        let (data, stat) = self.client.get_data(path).wait().map_err(io::Error::other)?;
        nodes.insert(path.to_owned(), NodeRevision::new(&stat, writer_of(&data)));
        for name in self.child_names(path)? {
            self.read_tree(&format!("{path}/{name}"), nodes)?;
        }
        Ok(())
    }

    /// Takes all items, and returns the ids of the operations that put them.
    fn drain_queue(&self) -> io::Result<Vec<u64>> {
        let queue = Queue::new(&self.client, QUEUE).map_err(io::Error::other)?;
        let mut items = Vec::new();
        while let Some(taken) = queue.try_take().wait().map_err(io::Error::other)? {
            items.push(writer_of(&taken.into_item().data()));
        }
        Ok(items)
    }

    fn drain_work_queue(&self) -> io::Result<Vec<u64>> {
        let queue = WorkQueue::new(&self.client, WORK_QUEUE).map_err(io::Error::other)?;
        let mut items = Vec::new();
        while let Some(delivery) = queue.try_take().wait().map_err(io::Error::other)? {
            items.push(writer_of(&delivery.item().data()));
            delivery.ack().wait().map_err(io::Error::other)?;
        }
        Ok(items)
    }
}
