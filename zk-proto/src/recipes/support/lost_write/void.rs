//! Makes a late transaction fail, by a node that it would create.

use super::{Verdict, Write};
use crate::{
    SessionId,
    client::{Client, Error},
    code::{CreateMode, ErrorCode},
    path,
    recipes::support::{
        cleanup::{Removable, clean_up},
        parents::{ensure_container, with_parents},
        protected::OwnNode,
        session::{exists_now, retry_in_session, sleep_while_open},
    },
    record::Acl,
};

impl Write {
    /// Creates the transaction's marker, unless the transaction has landed. The marker gets data,
    /// which the transaction's own lacks.
    ///
    /// # Errors
    ///
    /// When the session has ended, and those of the server.
    pub(crate) async fn void(self, marker: OwnNode, acl: Option<&[Acl]>) -> Result<Verdict, Error> {
        let client = marker.client();
        let session = marker.session();
        let path = marker.path();
        let ensure = || ensure_container(client, path::parent(path).unwrap_or("/"), acl);
        let create = || client.create(path, b"void").mode(CreateMode::Ephemeral).optional_acl(acl).in_session(session);
        match retry_in_session(client, || with_parents(ensure, create)).await {
            Ok(_) => {}
            Err(Error::Server(ErrorCode::NodeExists)) => match exists_now(client, session, path).await? {
                Some(stat) if stat.data_length > 0 => {}
                Some(_) => return Ok(Verdict::Applied(())),
                None => return Ok(Verdict::Unknown),
            },
            Err(error) => return Err(error),
        }
        marker.delete_when_settled(self);
        Ok(Verdict::NotApplied)
    }

    /// Removes an ephemeral node as soon as the write cannot land. Until then, the node voids it.
    pub(crate) fn remove_when_settled(self, client: &Client, session: SessionId, node: impl Removable) {
        let Some(until) = self.lands_until(client) else { return clean_up(client, session, node) };
        client.for_recipe().spawn(move |client| async move {
            if sleep_while_open(&client, until.saturating_since(client.driver_time())).await {
                clean_up(&client, session, node);
            }
        });
    }
}
