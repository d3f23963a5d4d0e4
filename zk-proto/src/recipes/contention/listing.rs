//! Lists a lock's queue for a contender, and checks that the contender's own node is still in it.
//!
//! A node's name normally contains a GUID, so finding the name is enough. A name without a GUID is
//! *reusable*: by now it may belong to another client's node.

use std::sync::OnceLock;

use super::ContenderQueue;
use crate::{
    SessionId,
    client::Error,
    code::ErrorCode,
    recipes::support::{
        futures::join,
        protected::{self, OwnNode},
        session::retry_in_session,
    },
    request::Children,
};

impl ContenderQueue {
    /// Pipelines the create and a list, so that an uncontended lock takes one round trip. The list
    /// is `None` if its request has failed.
    pub(super) async fn create_and_list(
        &self,
        session: SessionId,
        prefix: &str,
    ) -> Result<(OwnNode, Option<Children>), Error> {
        let spec = self.node_spec(prefix);
        let list_request = || self.client.get_children(&self.path).in_session(session);
        // If the parent is missing, both requests fail. `create_followed_by` then creates the
        // parent, resends the create, and calls `list_again` to pipeline a second list.
        let second_list = OnceLock::new();
        let list_again = || _ = second_list.get_or_init(|| list_request().send());
        let create = protected::create_followed_by(&self.client, session, &spec, &list_again);
        // `join` polls `create` first, so the list is sent behind it.
        let (own, first_list) = join(create, list_request().into_future()).await;
        let own = own?;
        let latest_list = match second_list.into_inner() {
            Some(reply) => reply.await,
            None => first_list,
        };
        Ok((own, latest_list.ok().map(|(names, _)| names)))
    }

    /// Lists the nodes of the queue. Returns `None` if the contender's own node is known to be
    /// deleted. The caller still has to look for the node's name in the list.
    pub(super) async fn list_unless_deleted(
        &self,
        session: SessionId,
        own: &OwnNode,
    ) -> Result<Option<Children>, Error> {
        match retry_in_session(&self.client, || self.list_once(session, own)).await {
            Err(Error::Server(ErrorCode::NoNode)) => Ok(None),
            names => names,
        }
    }

    async fn list_once(&self, session: SessionId, own: &OwnNode) -> Result<Option<Children>, Error> {
        let list = self.client.get_children(&self.path).in_session(session).resend();
        if !own.has_reusable_name() {
            return list.await.map(|(names, _)| Some(names));
        }
        // A later node can have the same name, so the `Stat` must confirm that the node is ours.
        let stat = self.client.exists(own.path()).in_session(session).resend();
        let (list, stat) = join(list.into_future(), stat.into_future()).await;
        let (names, _) = list?;
        let is_own = stat?.is_some_and(|stat| stat.ephemeral_owner == session && stat.czxid == own.created());
        Ok(is_own.then_some(names))
    }
}

pub(super) fn proves_own_node_exists(names: &Children, own: &OwnNode) -> bool {
    !own.has_reusable_name() && names.iter().any(|name| name == own.name())
}
