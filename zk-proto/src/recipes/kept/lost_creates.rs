//! Removes the ephemeral node of a [late](crate::recipes::support::lost_write) create: the twin of a sequential
//! node, or a node that the client no longer keeps. It must have the data of that create. A node
//! stays if the client keeps it, or has seen its create succeed.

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
            cleanup::{Leftover, Removable},
            lost_write::Write,
            registry::Registry,
            search::search_for,
        },
    },
};

/// So many creates without a reply are remembered. Each has cost a connection.
const REMEMBERED: usize = 4;

/// The latest creates of a kept node that have got no reply, with their data.
#[derive(Debug, Default)]
pub(super) struct LostCreates(Mutex<Vec<(Write, Bytes)>>);

/// A copy of a plan is for another node.
impl Clone for LostCreates {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl LostCreates {
    /// Returns the oldest create.
    pub(super) fn oldest(&self) -> Option<Write> {
        self.lock().first().map(|(write, _)| *write)
    }

    pub(super) fn has_data(&self, data: &Bytes) -> bool {
        self.lock().iter().any(|(_, written)| written == data)
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(Write, Bytes)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StepContext {
    /// Waits for a create, and remembers it unless it gets a reply.
    pub(super) async fn noting_loss<T>(
        &self,
        data: &Bytes,
        create: impl IntoFuture<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let write = Write::begin(&self.client);
        self.spec.lost_creates.lock().push((write, data.clone()));
        let created = create.await;
        let mut lost = self.spec.lost_creates.lock();
        if created.as_ref().err().is_none_or(Error::is_certainly_not_applied) {
            lost.pop();
        }
        let excess = lost.len().saturating_sub(REMEMBERED);
        lost.drain(..excess);
        created
    }

    /// Removes the node whenever one of the lost creates lands.
    pub(super) fn remove_late_nodes(&self, naming: Naming) {
        let lost = match naming {
            // Once that node and its parent are gone, a late create can get the same number.
            Naming::Numbered { kept: Some(_) } => self.spec.lost_creates.lock().clone(),
            Naming::Numbered { kept: None } | Naming::Fixed => std::mem::take(&mut *self.spec.lost_creates.lock()),
        };
        for (write, data) in lost {
            write.sweep(
                &self.client,
                self.session,
                &LateNode { path: self.path.clone(), naming: naming.clone(), data },
            );
        }
    }
}

/// Marks the path of a node that the client keeps, in a [`Registry`].
#[derive(Clone)]
pub(super) struct KeptPath;

/// How a create names its node.
#[derive(Clone)]
pub(super) enum Naming {
    Fixed,
    /// The server adds a number. The node at `kept` is wanted.
    Numbered {
        kept: Option<String>,
    },
}

#[derive(Clone)]
struct LateNode {
    path: Arc<str>,
    naming: Naming,
    data: Bytes,
}

impl Removable for LateNode {
    fn path(&self) -> String {
        self.path.to_string()
    }

    async fn try_remove(&mut self, client: &Client, session: SessionId) -> Result<(), Error> {
        let Naming::Numbered { kept } = &self.naming else {
            return self.remove_if_late(client, session, &self.path).await;
        };
        let parent = path::parent(&self.path).unwrap_or("/");
        let prefix = path::name(&self.path);
        let mut checked = Vec::from_iter(kept.clone());
        loop {
            let is_suspect = |number: &str| {
                let path = [&self.path, number].concat();
                Number::parse(number).is_some() && !checked.contains(&path) && !is_kept(client, &path)
            };
            let Some(path) = search_for(client, session, parent, prefix, &is_suspect).await? else { return Ok(()) };
            self.remove_if_late(client, session, &path).await?;
            checked.push(path);
        }
    }
}

impl LateNode {
    async fn remove_if_late(&self, client: &Client, session: SessionId, path: &str) -> Result<(), Error> {
        let (data, stat) = match client.get_data(path).in_session(session).await {
            Err(Error::Server(ErrorCode::NoNode)) => return Ok(()),
            read => read?,
        };
        let is_wanted = client.has_created(path, stat.czxid) || is_kept(client, path);
        if stat.ephemeral_owner != session || data != self.data || is_wanted {
            return Ok(());
        }
        Leftover::Node { path: path.to_owned() }.try_remove(client, session).await
    }
}

fn is_kept(client: &Client, path: &str) -> bool {
    Registry::<KeptPath>::at(client, path).next().is_some()
}
