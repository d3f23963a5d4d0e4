//! The types that read-modify-write recipes share: the node as it was read, the change to make, and
//! how often it may take effect.

use bytes::Bytes;

use crate::{
    client::{Client, Error},
    code::ErrorCode,
    recipes::requests::session::{retry_throttled, sync_if_possible_then_read, sync_then_read},
    record::Stat,
};

/// A node as the client found it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// Its data.
    pub data: Bytes,
    /// Its [`Stat`].
    pub stat: Stat,
}

impl Found {
    /// Reads a node. Returns `None` if it does not exist.
    pub(in crate::recipes) async fn read(client: &Client, path: &str) -> Result<Option<Self>, Error> {
        Self::from_reply(client.get_data(path).retry_throttled().await)
    }

    /// Reads a node [after a `sync`](sync_then_read), so the result shows this session's writes.
    pub(in crate::recipes) async fn read_after_sync(client: &Client, path: &str) -> Result<Option<Self>, Error> {
        Self::from_reply(retry_throttled(client, || sync_then_read(client.sync(path), client.get_data(path))).await)
    }

    /// Reads the latest state that the connected server can provide. Unlike `read_after_sync`, this
    /// also works on a read-only server, which cannot `sync` and so may be behind the leader.
    pub(in crate::recipes) async fn read_after_sync_if_possible(
        client: &Client,
        path: &str,
    ) -> Result<Option<Self>, Error> {
        Self::from_reply(
            retry_throttled(client, || sync_if_possible_then_read(client.sync(path), client.get_data(path))).await,
        )
    }

    /// Reads a node with the completed writes of all clients, unless the server is read-only. This
    /// costs a transaction, so use it only before reporting that there is nothing to remove.
    pub(in crate::recipes) async fn read_latest(client: &Client, path: &str) -> Result<Option<Self>, Error> {
        let read = || sync_if_possible_then_read(client.quorum_sync(), client.get_data(path));
        Self::from_reply(retry_throttled(client, read).await)
    }

    fn from_reply(found: Result<(Bytes, Stat), Error>) -> Result<Option<Self>, Error> {
        match found {
            Ok((data, stat)) => Ok(Some(Self { data, stat })),
            Err(error) if error.is_server_code(ErrorCode::NoNode) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// Returns whether a node is empty and was never written, as `ensure_path` leaves it.
pub(in crate::recipes) fn is_placeholder(data: &[u8], stat: &Stat) -> bool {
    data.is_empty() && stat.version == 0
}

/// The change to make to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Sets the data, and creates the node if it is missing.
    Set(Bytes),
    /// Deletes the node. Without a node, the same as [`None`](Self::None).
    Delete,
    /// Leaves the node unchanged.
    None,
}

impl Change {
    /// Returns the change that sets this data.
    pub fn set(data: impl Into<Bytes>) -> Self {
        Self::Set(data.into())
    }
}

/// How often a write may take effect when its reply is lost and the client cannot find out whether
/// it was applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Effect {
    /// At most once. The call then fails with [`ErrorKind::Lost`](crate::ErrorKind::Lost).
    #[default]
    AtMostOnce,
    /// Once or twice: the client writes again. Curator's and kazoo's counters always do that.
    AtLeastOnce,
    /// Exactly once. The same transaction also creates an ephemeral marker node with a unique name
    /// below `<path>-ops`. After a lost reply, the marker shows whether the write was applied. A
    /// background task deletes it. This costs two more writes for each change.
    ///
    /// The call fails with [`ErrorKind::Lost`](crate::ErrorKind::Lost) only if the time limit
    /// passes, or if the reply is lost and then:
    ///
    /// * the session ends, which deletes the marker before the client has checked it; or
    /// * the server refuses a request of that check, which reads the marker and may create it.
    ///
    /// Markers must not pile up, because a session's ephemeral nodes are
    /// [limited](crate::ErrorKind::TooManyEphemerals). There are two safeguards:
    ///
    /// * After a refused delete, or while more than 1,024 requests are queued, each write also
    ///   tests the permission to delete its marker. Without it, the write fails with `NoAuth`.
    /// * A session with many ephemeral nodes sends the deletes ahead of other queued requests.
    ///   [`Queue::exact`](crate::recipes::Queue::exact) does the same, and documents the threshold.
    ExactlyOnce,
}
