//! `create(..).protected()`: creates exactly one ephemeral node, even if replies are lost.
//!
//! After a lost reply, the client does not know whether the node exists, and a plain retry could
//! create a second one. So the name gets a unique prefix. The client searches for that prefix, and
//! resends the create only if the node is missing.

use core::{fmt, pin::Pin, time::Duration};

use super::{LateWriteTracker, mark_maybe_applied, search, with_late_write_tracker};
use crate::{
    SessionId,
    client::{Call, Client, Error, ErrorKind},
    recipes::{
        CreateWithParents,
        nodes::{
            cleanup::child,
            guid::Guid,
            node_to_delete::NodeToDelete,
            own_node::OwnNode,
            parents::{ensure_parent_for_call, with_parents},
        },
        requests::session::{ErrorClass, retry_throttled, wait_for_session},
        tasks::futures::first,
    },
    record::{Acl, Stat},
    request::{Create2, InvalidRequest},
    session::Sent,
};

/// The path and the `Stat` of the new node.
type Created = (String, Stat);

/// A call that creates exactly one ephemeral node, even if replies are lost. Returned by
/// [`Call::protected`]. Await it to run it. Curator calls this `withProtection()`.
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let (path, stat) = client.create("/slots/slot-", b"").ephemeral().sequential().protected().await?;
/// println!("{path}"); // /slots/_c_<uuid>-slot-0000000007
/// println!("lives as long as session {}", stat.ephemeral_owner);
/// # Ok(())
/// # }
/// ```
///
/// The client puts `_c_`, a new UUID and a dash before the name, as Curator does. So **sort such
/// nodes by their last ten digits,** not by their names. Without [`sequential`](Call::sequential),
/// the name has no number, but is still unique: two calls never conflict. An
/// [`acl_rule`](crate::client::Builder::acl_rule) gets the path without the prefix.
///
/// The caller owns the node. It stays until the program deletes it, or its session ends.
///
/// | what happens during the call | what the client does |
/// |---|---|
/// | the server answers | sends only one request, as for a plain create |
/// | the reply is lost | searches the session's nodes for the UUID, and resends the create if the node is missing |
/// | the server throttles | retries after a back-off |
/// | the session expires | creates the node in the next session, unless the call is [bound](Call::in_session) to one |
/// | the call fails, times out or is dropped | deletes the node in the background, if it was created |
/// | a stalled server delivers a lost create later | deletes a sequential duplicate within 2 s; a non-sequential call waits for [`late_write_wait`](crate::client::Builder::late_write_wait) instead |
///
/// Later requests can overtake this call: a resend goes to the end of the send queue, and the first
/// attempt is not queued until the client has a session. That is why this type has no `send`
/// method. Await the call before you begin a write that must follow it.
///
/// # Cancelling during an outage
///
/// If you cancel a `protected` create, for example with `tokio::time::timeout`, the client has to
/// check later whether the node exists. During an outage, it keeps a task for each such create
/// until it reconnects. A service that starts a create for each incoming request can use much
/// memory that way.
///
/// Set a [`request_timeout`](crate::client::Builder::request_timeout) that is shorter than your own
/// timeout. The create then fails without having been sent, and the client keeps nothing.
///
/// # Errors
///
/// Those of a plain call, and:
///
/// * [`ErrorKind::Invalid`], before anything is sent: the node is not ephemeral. If the session
///   ended before the reply, a persistent node would stay, and no client would know of it. Use a
///   [`Queue`](crate::recipes::Queue) with [`exact`](crate::recipes::Queue::exact) instead.
/// * [`ErrorKind::Lost`], only if the server refuses the search after a lost reply. On servers
///   before 3.6, the search needs read permission on the parent. Without that permission, the node
///   stays until the session ends.
/// * [`ErrorKind::LostRepeatedly`]: four connections were lost while the create was in flight, for
///   example because its data is too large for the server.
/// * [`ErrorKind::TimedOut`]: the call's [time limit](Call::timeout) has passed. It covers all
///   attempts.
#[must_use = "nothing is created until `.await` or `.wait()`"]
pub struct ProtectedCreate<'a> {
    call: Call<'a, Create2<'a>, Created>,
    creates_parents: bool,
    parents_acl: Option<&'a [Acl]>,
}

impl<'a> Call<'a, Create2<'a>, Created> {
    /// Creates exactly one ephemeral node, even if a reply is lost, and none if the call is
    /// cancelled. The name gets a unique prefix: see [`ProtectedCreate`]. Set all other options
    /// first.
    ///
    /// **The prefix changes the node's name, so the call never fails with `NodeExists`.** If
    /// several clients claim `/worker-0` in this way, all of them succeed. To pick one winner, add
    /// [`sequential`](Self::sequential) and compare the numbers, or use a
    /// [`Lock`](crate::recipes::Lock).
    ///
    #[doc = burst_docs!(holds_node)]
    #[doc(alias = "withProtection")]
    pub fn protected(self) -> ProtectedCreate<'a> {
        ProtectedCreate { call: self, creates_parents: false, parents_acl: None }
    }
}

impl<'a> CreateWithParents<'a, Created> {
    /// Creates exactly one ephemeral node, as [`Call::protected`] does.
    ///
    #[doc = burst_docs!(holds_node)]
    pub fn protected(self) -> ProtectedCreate<'a> {
        ProtectedCreate { call: self.call, creates_parents: true, parents_acl: self.parents_acl }
    }
}

impl<'a> ProtectedCreate<'a> {
    /// Also creates missing ancestors, as [`Call::parents`] does.
    pub fn parents(self) -> Self {
        Self { creates_parents: true, ..self }
    }

    /// Creates the node within the call's time limit, and starts again if the session expires.
    async fn run(self) -> Result<Created, Error> {
        self.call.validate()?;
        let (client, request, limit) = self.call.parts();
        if !request.mode.is_ephemeral() {
            return Err(ErrorKind::Invalid(Box::new(InvalidRequest::PersistentNotProtected)).into());
        }
        let mut timer = client.sleep(limit.unwrap_or(Duration::MAX));
        // `Some` if the caller has restricted the call to one session, with `in_session`.
        let bound_session = self.call.bound_session();
        // If there is a session, use it without waiting for a connection. The first attempt is then
        // queued at once, so that calls keep their order.
        let mut first_session = bound_session.or(client.session());
        loop {
            let current_session = match first_session.take() {
                Some(session) => session,
                None => first! {
                    next_session = wait_for_session(client) => next_session?,
                    elapsed = &mut timer => return Err(timer_error(elapsed)),
                },
            };
            let result = first! {
                result = self.create_in_session(current_session) => result,
                elapsed = &mut timer => return Err(mark_maybe_applied(timer_error(elapsed))),
            };
            match result {
                // If the node was created, the server deletes it with its session. So another
                // attempt in the next session makes no duplicate.
                Err(error) if bound_session.is_none() && ErrorClass::of(&error) == ErrorClass::SessionOver => {}
                result => return result,
            }
        }
    }
}

impl ProtectedCreate<'_> {
    /// Creates the node in one session. If the program asks for `/jobs/a`, the steps are:
    ///
    /// 1. Create `/jobs/_c_<guid>-a`. If the node is sequential, the server appends a number.
    /// 2. If the reply is lost, search for that name, and resend the create if the node is missing.
    /// 3. Handle a late create: the first request may still land.
    ///
    /// If the call fails or is dropped, an [`OwnNode`] guard deletes the node. After a success, the
    /// node belongs to the program.
    async fn create_in_session(&self, session: SessionId) -> Result<Created, Error> {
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
        let default_acl = self.acl_of_rule();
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
        let bound_session = self.call.bound_session();
        let create_parents =
            || ensure_parent_for_call(client, Some(parent), request.acl, self.parents_acl, bound_session);
        with_parents(create_parents, create).await
    }

    /// If the call has no ACL, asks the client's rules. They expect the path that the program asked
    /// for, without the `_c_<guid>-` prefix.
    fn acl_of_rule(&self) -> Option<Vec<Acl>> {
        let (client, request, _) = self.call.parts();
        match (request.acl, client.default_acl()) {
            (None, Some(default)) => default.override_for(&client.root().to_server(request.path)),
            _ => None,
        }
    }
}

impl<'a> IntoFuture for ProtectedCreate<'a> {
    type Output = Result<Created, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        let (client, create, _) = self.call.parts();
        let at = client.at("create", create.path);
        Box::pin(async move { self.run().await.map_err(at) })
    }
}

impl fmt::Debug for ProtectedCreate<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ProtectedCreate").field(&self.call).finish()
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

/// Converts the timer's result to an error: a timeout, or the error with which the client ended.
fn timer_error(elapsed: Result<(), Error>) -> Error {
    elapsed.err().unwrap_or(ErrorKind::TimedOut { sent: Sent::No }.into())
}
