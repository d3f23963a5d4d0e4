//! `create(..).protected()`: creates exactly one ephemeral node, even if replies are lost.
//!
//! After a lost reply, the client does not know whether the node exists, and a plain retry could
//! create a second one. So the name gets a unique prefix. The client searches for that prefix, and
//! resends the create only if the node is missing.

mod in_session;

use core::{fmt, pin::Pin, time::Duration};

use super::CreateWithParents;
use crate::{
    client::{Call, CallError, Error},
    recipes::support::{
        futures::first,
        lost_write::mark_maybe_applied,
        session::{ErrorClass, wait_for_session},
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
/// the name has no number, but is still unique: two calls never conflict. A
/// [`default_acl_by_path`](crate::client::Builder::default_acl_by_path) rule gets the path without
/// the prefix.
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
/// # Errors
///
/// Those of a plain call, and:
///
/// * [`Error::Invalid`], before anything is sent: the node is not ephemeral. If the session ended
///   before the reply, a persistent node would stay, and no client would know of it. Use a
///   [`Queue`](super::Queue) with [`exact`](super::Queue::exact) instead.
/// * [`Error::Lost`], only if the server refuses the search after a lost reply. On servers before
///   3.6, the search needs read permission on the parent. Without that permission, the node stays
///   until the session ends.
/// * [`Error::LostRepeatedly`]: four connections were lost while the create was in flight, for
///   example because its data is too large for the server.
/// * [`Error::TimedOut`]: the call's [time limit](Call::timeout) has passed. It covers all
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
    /// [`sequential`](Self::sequential) and compare the numbers, or use a [`Lock`](super::Lock).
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

    /// As [`Call::detailed`]. The error names the path without the unique prefix.
    pub fn detailed(self) -> impl Future<Output = Result<Created, CallError>> + use<'a> {
        self.call.error_context().attach_to(self.call.client(), self)
    }

    /// Creates the node within the call's time limit, and starts again if the session expires.
    async fn run(self) -> Result<Created, Error> {
        self.call.validate()?;
        let (client, request, limit) = self.call.parts();
        if !request.mode.is_ephemeral() {
            return Err(Error::Invalid(Box::new(InvalidRequest::PersistentNotProtected)));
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

/// Converts the timer's result to an error: a timeout, or the error with which the client ended.
fn timer_error(elapsed: Result<(), Error>) -> Error {
    elapsed.err().unwrap_or(Error::TimedOut { sent: Sent::No })
}

impl<'a> IntoFuture for ProtectedCreate<'a> {
    type Output = Result<Created, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.run())
    }
}

impl fmt::Debug for ProtectedCreate<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ProtectedCreate").field(&self.call).finish()
    }
}
