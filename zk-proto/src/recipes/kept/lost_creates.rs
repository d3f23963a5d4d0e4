//! Cleans up after creates that [land late](crate::recipes::support::lost_write), for `KeptNode`,
//! the recipe that keeps a node in existence while the process runs.
//!
//! A create is *lost* if its connection breaks before the reply. A stalled server can still apply
//! it later, after the client has moved on. The resulting ephemeral node is unwanted in two cases:
//!
//! * The kept node is sequential. A resend has created `worker-0000000007`, and the late create
//!   adds the duplicate `worker-0000000008`.
//! * The program has removed the kept node, and the late create brings it back.
//!
//! So the client remembers each create that got no reply, and looks for its node for as long as it
//! can land. The name alone does not identify that node, since the program may have created a node
//! with the same name on purpose. [`LateNode::remove_if_late`] has the exact conditions.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::steps::StepContext;
use crate::{
    SessionId,
    client::{Client, Error},
    code::ErrorCode,
    path,
    recipes::{
        contention::Number,
        support::{
            cleanup::Removable, lost_write::LateWriteTracker, node_to_delete::NodeToDelete, registry::Registry,
            search::find_own_ephemeral,
        },
    },
};

/// How many lost creates are remembered. Few are needed, as each one means a disconnect.
const MAX_REMEMBERED: usize = 4;

/// A create that is in flight, or whose reply was lost.
#[derive(Clone, Debug)]
struct LostCreate {
    /// Knows for how long a stalled server could still apply this create.
    tracker: LateWriteTracker,
    data: Bytes,
}

/// The latest creates of one kept node that got no reply, oldest first.
#[derive(Debug, Default)]
pub(super) struct LostCreates(Mutex<Vec<LostCreate>>);

/// A clone starts empty, because a cloned [`KeptNode`](super::KeptNode) keeps a node of its own.
impl Clone for LostCreates {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl LostCreates {
    /// Returns the tracker of the oldest lost create. A tracker also covers all later writes.
    pub(super) fn oldest_tracker(&self) -> Option<LateWriteTracker> {
        self.lock().first().map(|create| create.tracker)
    }

    pub(super) fn has_data(&self, data: &Bytes) -> bool {
        self.lock().iter().any(|create| create.data == *data)
    }

    fn lock(&self) -> MutexGuard<'_, Vec<LostCreate>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Which paths a late create can have used.
#[derive(Clone)]
pub(super) enum Naming {
    /// Exactly the path in the request.
    Fixed,
    /// The path in the request, followed by any sequence number.
    Sequential {
        /// The path of the node that is being kept, which must stay.
        kept_path: Option<String>,
    },
}

impl StepContext {
    /// Awaits `create`, whose data is `data`, and remembers it if its outcome stays unknown.
    pub(super) async fn track_create<T>(
        &self,
        data: &Bytes,
        create: impl IntoFuture<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        // Record the create before sending it. `sweep_late_creates` needs the tracker later, even
        // if this future is dropped.
        let tracker = LateWriteTracker::begin(&self.client);
        self.spec.lost_creates.lock().push(LostCreate { tracker, data: data.clone() });
        let result = create.await;

        let is_outcome_known = match &result {
            Ok(_) => true,
            Err(error) => error.is_certainly_not_applied(),
        };
        let mut lost = self.spec.lost_creates.lock();
        if is_outcome_known {
            // A kept node runs one step at a time, so the last entry is this create.
            lost.pop();
        }
        let excess = lost.len().saturating_sub(MAX_REMEMBERED);
        lost.drain(..excess);
        result
    }

    /// Starts a [sweep](LateWriteTracker::remove_if_created_late) for each lost create, which
    /// deletes its node if it appears.
    pub(super) fn sweep_late_creates(&self, naming: Naming) {
        let lost = match naming {
            // This sweep spares `kept_path`, so keep the list for another sweep after that node is
            // removed. A late create can get the same path, because sequence numbers restart if
            // the parent is recreated.
            Naming::Sequential { kept_path: Some(_) } => self.spec.lost_creates.lock().clone(),
            Naming::Sequential { kept_path: None } | Naming::Fixed => {
                std::mem::take(&mut *self.spec.lost_creates.lock())
            }
        };
        for LostCreate { tracker, data } in lost {
            let node = LateNode { path: self.path.clone(), naming: naming.clone(), data };
            tracker.remove_if_created_late(&self.client, self.session, &node);
        }
    }
}

/// Marks a path in the client's [`Registry`] as that of a kept node, so that sweeps spare it.
#[derive(Clone)]
pub(super) struct KeptPath;

/// The node that one lost create would leave.
#[derive(Clone)]
struct LateNode {
    /// The path in the request.
    path: Arc<str>,
    naming: Naming,
    data: Bytes,
}

impl Removable for LateNode {
    fn path(&self) -> String {
        self.path.to_string()
    }

    async fn try_remove(&mut self, client: &Client, session: SessionId) -> Result<(), Error> {
        match &self.naming {
            Naming::Fixed => self.remove_if_late(client, session, &self.path).await,
            Naming::Sequential { kept_path } => self.remove_sequential(client, session, kept_path.as_deref()).await,
        }
    }
}

impl LateNode {
    /// Checks each node of the session that has this path and a sequence number.
    async fn remove_sequential(
        &self,
        client: &Client,
        session: SessionId,
        kept_path: Option<&str>,
    ) -> Result<(), Error> {
        let parent = path::parent(&self.path).unwrap_or("/");
        let prefix = path::name(&self.path);
        let mut skipped = Vec::from_iter(kept_path.map(str::to_owned));
        loop {
            // `find_own_ephemeral` passes in the part of each name that follows `prefix`.
            let needs_check = |number: &str| {
                let path = [&self.path, number].concat();
                Number::parse(number).is_some() && !skipped.contains(&path) && !is_kept(client, &path)
            };
            let Some(path) = find_own_ephemeral(client, session, parent, prefix, &needs_check).await? else {
                return Ok(());
            };
            self.remove_if_late(client, session, &path).await?;
            skipped.push(path);
        }
    }

    /// Deletes the node at `path` if all of these hold:
    ///
    /// * The node belongs to `session`, and has the data of the lost create.
    /// * No caller of this client has received a successful reply for creating it.
    /// * The client does not currently keep a node at this path.
    async fn remove_if_late(&self, client: &Client, session: SessionId, path: &str) -> Result<(), Error> {
        let (data, stat) = match client.get_data(path).in_session(session).await {
            Err(Error::Server(ErrorCode::NoNode)) => return Ok(()),
            read => read?,
        };
        let matches_create = stat.ephemeral_owner == session && data == self.data;
        let is_wanted = client.has_created(path, stat.czxid) || is_kept(client, path);
        if !matches_create || is_wanted {
            return Ok(());
        }
        NodeToDelete::AtPath { path: path.to_owned() }.try_remove(client, session).await
    }
}

fn is_kept(client: &Client, path: &str) -> bool {
    Registry::<KeptPath>::values_at(client, path).next().is_some()
}
