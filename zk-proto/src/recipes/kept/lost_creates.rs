//! Removes the ephemeral node of a [late](crate::recipes::late) create: the twin of a sequential
//! node, or a node that the client no longer keeps. It must have the data of that create.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use super::{
    super::{
        cleanup::{Leftover, Removable},
        contention::Number,
        late::keep_removing,
        orphans::note_place,
        search::search_for,
    },
    steps::StepContext,
};
use crate::{
    SessionId,
    client::{Client, Error, Place},
    code::ErrorCode,
    path,
    session::late_writes::WriteMark,
};

/// So many creates without a reply are remembered. Each has cost a connection.
const REMEMBERED: usize = 4;

/// The latest creates of a kept node that have got no reply, with their data.
#[derive(Debug, Default)]
pub(super) struct LostCreates(Mutex<Vec<(WriteMark, Bytes)>>);

/// A copy of a plan is for another node.
impl Clone for LostCreates {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl LostCreates {
    /// Returns the mark before the oldest create.
    pub(super) fn mark(&self) -> Option<WriteMark> {
        self.lock().first().map(|(mark, _)| *mark)
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(WriteMark, Bytes)>> {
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
        let mark = self.client.write_mark();
        self.plan.lost_creates.lock().push((mark, data.clone()));
        let created = create.await;
        let mut lost = self.plan.lost_creates.lock();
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
            Naming::Numbered { kept: Some(_) } => self.plan.lost_creates.lock().clone(),
            Naming::Numbered { kept: None } | Naming::Fixed => std::mem::take(&mut *self.plan.lost_creates.lock()),
        };
        for (mark, data) in lost.into_iter().filter(|(mark, _)| self.client.may_land_late(*mark)) {
            // The removal of a node with a fixed name notes its place itself.
            if let Naming::Numbered { .. } = naming {
                let now = self.client.last_zxid();
                note_place(&self.client, self.session, Place::Node, &self.path, now..=now);
            }
            keep_removing(
                &self.client,
                self.session,
                mark,
                &LateNode { path: self.path.clone(), naming: naming.clone(), data },
            );
        }
    }
}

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
        let Some(path) = self.locate(client, session).await? else { return Ok(()) };
        match client.get_data(&path).in_session(session).await {
            Ok((data, stat)) if stat.ephemeral_owner == session && data == self.data && !self.is_kept_again(client) => {
                Leftover::Node { path }.try_remove(client, session).await
            }
            Ok(_) | Err(Error::Server(ErrorCode::NoNode)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl LateNode {
    async fn locate(&self, client: &Client, session: SessionId) -> Result<Option<String>, Error> {
        let Naming::Numbered { kept } = &self.naming else { return Ok(Some(self.path())) };
        let kept = kept.as_ref().and_then(|kept| kept.strip_prefix(&*self.path));
        let is_twin = |number: &str| Number::parse(number).is_some() && Some(number) != kept;
        search_for(client, session, path::parent(&self.path).unwrap_or("/"), path::name(&self.path), is_twin).await
    }

    /// The ledger forgets a place when the client keeps a node there again.
    fn is_kept_again(&self, client: &Client) -> bool {
        let place = Place::Node(client.root().to_server(&self.path).into());
        !client.with_ledger(|ledger| ledger.places.contains_key(&place))
    }
}
