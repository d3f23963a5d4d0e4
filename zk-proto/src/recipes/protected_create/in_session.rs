//! Creates an ephemeral node under a unique name, by which the client can find it if the reply is
//! lost. All steps run in one session. If the program asks for `/jobs/a`, they are:
//!
//! 1. Create `/jobs/_c_<guid>-a`. If the node is sequential, the server appends a number.
//! 2. If the reply is lost, search for that name, and resend the create if the node is missing.
//! 3. Handle a *late create*: a stalled server may still deliver the first request afterwards.
//!
//! If the call fails or is dropped, an [`OwnNode`] guard deletes the node. After a success, the
//! node belongs to the program.

use core::time::Duration;

use super::{Created, ProtectedCreate};
use crate::{
    SessionId,
    client::{Client, Error},
    recipes::support::{
        cleanup::child,
        guid::Guid,
        lost_write::{LateWriteTracker, mark_maybe_applied, with_late_write_tracker},
        node_to_delete::NodeToDelete,
        parents::{ensure_parent_for_call, with_parents},
        protected::OwnNode,
        search,
        session::retry_throttled,
    },
    record::Acl,
};

impl ProtectedCreate<'_> {
    pub(super) async fn create_in_session(&self, session: SessionId) -> Result<Created, Error> {
        let (client, request, _) = self.call.parts();
        // Exempts the search and the cleanup from the client's request timeout.
        let recipe_client = &client.for_recipe();
        let (parent, name) = split_path(request.path);
        // Recipes tag their GUIDs, so that the client can delete tagged nodes that have no guard.
        // This node must outlive its guard.
        let untagged_guid = Guid::new(recipe_client, session);
        let unique_name = &format!("_c_{}-{name}", untagged_guid.dashed());

        let to_delete = NodeToDelete::ByUniquePrefix { parent: parent.to_owned(), prefix: unique_name.clone() };
        let guard = OwnNode::with_unknown_path(recipe_client, session, to_delete);

        // `finish` gets the result of `create`, and a `tracker` of server stalls since it began.
        let create = || self.create_or_find(guard, parent, unique_name);
        let finish = |tracker, result| self.finish(tracker, result, unique_name);
        with_late_write_tracker(recipe_client, create, finish).await
    }

    /// Runs steps 1 and 2. Gives up if the create keeps causing disconnects.
    async fn create_or_find(
        &self,
        mut guard: OwnNode,
        parent: &str,
        unique_name: &str,
    ) -> Result<(OwnNode, Created), Error> {
        let recipe_client = &guard.client().clone();
        let session = guard.session();
        let requested_path = child(parent, unique_name);
        let send = |lost_attempts| self.send(&requested_path, session, lost_attempts);
        let find = || find_node(recipe_client, session, parent, unique_name);
        let created = guard.create_with_loss_limit(send, find).await?;
        Ok((guard, created))
    }

    /// Runs step 3, and hands the node over to the program.
    async fn finish(
        &self,
        tracker: LateWriteTracker,
        result: Result<(OwnNode, Created), Error>,
        unique_name: &str,
    ) -> Result<Created, Error> {
        // After an error the guard has been dropped, which removes any node of this call.
        let (guard, (path, stat)) = result?;
        self.handle_late_create(tracker, &guard, unique_name, &path).await;
        guard.hand_over();
        Ok((path, stat))
    }

    /// Step 3, once the node exists at `path`.
    async fn handle_late_create(&self, tracker: LateWriteTracker, guard: &OwnNode, unique_name: &str, path: &str) {
        let (_, request, _) = self.call.parts();
        if request.mode.is_sequential() {
            // A late create would make a second node, with another number. Delete such nodes in the
            // background. This does nothing unless a server has stalled.
            tracker.remove_late_duplicates(guard.client(), guard.session(), unique_name, path);
            return;
        }
        // A late create would bring the node back after the program has deleted it. So do not
        // return until a typical stall is over.
        if guard.may_be_created_late() {
            tracker.wait_out_stall(guard.client()).await;
        }
    }

    /// Sends the create once, and creates missing ancestors if the call asks for that.
    ///
    /// `lost_attempts` counts earlier attempts that may have caused a disconnect. After several,
    /// the session sends the create alone.
    async fn send(&self, path: &str, session: SessionId, lost_attempts: u8) -> Result<Created, Error> {
        // No `for_recipe` here: the create is the program's own write.
        let (client, request, timeout) = self.call.parts();
        let default_acl = self.default_acl_by_path();
        // The request gets a timeout of its own, besides that of the whole call. If it times
        // out before it is sent, its error says so, and no search for the node is needed.
        let create = || {
            let acl = request.acl.or(default_acl.as_deref());
            let call = client.create(path, request.data.clone()).mode(request.mode).optional_acl(acl);
            call.timeout(timeout.unwrap_or(Duration::MAX)).in_session(session).with_lost_attempts(lost_attempts)
        };
        if !self.creates_parents {
            return create().await;
        }
        let (parent, _) = split_path(path);
        let create_parents = || ensure_parent_for_call(client, parent, request.acl, self.parents_acl);
        with_parents(create_parents, create).await
    }

    /// If the call has no ACL, asks the client's function that chooses a default ACL by path. That
    /// function expects the path that the program asked for, without the `_c_<guid>-` prefix.
    fn default_acl_by_path(&self) -> Option<Vec<Acl>> {
        let (client, request, _) = self.call.parts();
        match (request.acl, client.default_acl()) {
            (None, Some(default)) => default.override_for(&client.root().to_server(request.path)),
            _ => None,
        }
    }
}

/// Searches for the node after a lost reply. Errors say that the create may have been applied.
async fn find_node(
    recipe_client: &Client,
    session: SessionId,
    parent: &str,
    unique_name: &str,
) -> Result<Option<Created>, Error> {
    let any_suffix = |_: &str| true;
    let search = || search::find_own_ephemeral_with_stat(recipe_client, session, parent, unique_name, any_suffix);
    retry_throttled(recipe_client, search).await.map_err(mark_maybe_applied)
}

/// Splits a valid path into its parent and its name. The name of a sequential node may be empty.
fn split_path(path: &str) -> (&str, &str) {
    let (parent, name) = path.rsplit_once('/').expect("a valid path begins with a slash");
    (if parent.is_empty() { "/" } else { parent }, name)
}
