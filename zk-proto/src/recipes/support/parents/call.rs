//! The `parents` option of a create.

use core::{fmt, pin::Pin};

use super::{MAX_ATTEMPTS, ensure_parent_for_call};
use crate::{
    client::{Call, CallError, Error},
    code::ErrorCode,
    path,
    record::Acl,
    request::Create2,
};

impl<'a, T> Call<'a, Create2<'a>, T> {
    /// Also creates the missing ancestors, as persistent nodes. Set the node's own options first.
    ///
    /// If the ancestors exist, no extra request is sent: the client creates them only after the
    /// server has answered with `NoNode`.
    ///
    /// New ancestors get the ACL from [`parents_acl`](CreateWithParents::parents_acl), or else the
    /// client's [`default_acl`](crate::client::Builder::default_acl). If neither is set, they get
    /// the first of these ACLs that lets this client create children:
    ///
    /// 1. The node's ACL.
    /// 2. The node's ACL, plus all permissions for the client's own identities.
    /// 3. All permissions for the identities in the node's ACL, but only if that ACL grants
    ///    `CREATE` to none of them.
    ///
    /// If none does, the call returns [`NoAuth`](ErrorCode::NoAuth) and creates nothing.
    ///
    /// For a node with [`Acl::read_only`], rule 3 can open the new ancestors to all clients. Set
    /// `parents_acl` or `default_acl` to avoid that.
    ///
    /// ```
    /// # use zk_proto::client::{Client, Error};
    /// # async fn example(client: Client) -> Result<(), Error> {
    /// client.create("/app/workers/7", b"").ephemeral().parents().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn parents(self) -> CreateWithParents<'a, T> {
        CreateWithParents { call: self, parents_acl: None }
    }

    pub(in crate::recipes) fn optional_acl(self, acl: Option<&'a [Acl]>) -> Self {
        match acl {
            Some(acl) => self.acl(acl),
            None => self,
        }
    }
}

/// The creation of a node and of the missing nodes above it. Returned by [`Call::parents`]; await
/// it.
#[must_use = "nothing is created until `.await` or `.wait()`"]
pub struct CreateWithParents<'a, T> {
    pub(in crate::recipes) call: Call<'a, Create2<'a>, T>,
    pub(in crate::recipes) parents_acl: Option<&'a [Acl]>,
}

impl<'a, T> CreateWithParents<'a, T> {
    /// Sets the ACL of the missing ancestors, the chroot included. It is used unchanged, so it must
    /// let this client create children.
    pub fn parents_acl(mut self, acl: &'a [Acl]) -> Self {
        self.parents_acl = Some(acl);
        self
    }

    /// As [`Call::detailed`]. The error names the node, also when the server has refused a parent.
    pub fn detailed(self) -> impl Future<Output = Result<T, CallError>> + use<'a, T>
    where
        T: 'a,
    {
        self.call.error_context().attach_to(self.call.client(), self)
    }
}

impl<T> fmt::Debug for CreateWithParents<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CreateWithParents").field(&self.call).finish()
    }
}

impl<'a, T: 'a> IntoFuture for CreateWithParents<'a, T> {
    type Output = Result<T, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(create_with_parents(self))
    }
}

async fn create_with_parents<T>(create: CreateWithParents<'_, T>) -> Result<T, Error> {
    let CreateWithParents { call, parents_acl } = create;
    // A new parent can be deleted again before the node is created.
    for _ in 0..MAX_ATTEMPTS {
        let error = match call.clone_for_retry().await {
            Err(error) if error.code() == Some(ErrorCode::NoNode) => error,
            result => return result,
        };
        let (client, create, timeout) = call.parts();
        let Some(parent) = path::parent(create.path) else { return Err(error) };
        let create_parents = ensure_parent_for_call(client, parent, create.acl, parents_acl);
        match timeout {
            Some(timeout) => client.timeout(timeout, create_parents).await??,
            None => create_parents.await?,
        }
    }
    // The last round has created the parents again. This time, `NoNode` is final.
    call.await
}
