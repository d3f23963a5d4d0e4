//! Errors that name the operation and the path.

use core::fmt;

use super::call::Call;
use crate::{
    Chroot,
    client::{Client, ConnectFailure, Error},
    code::{ErrorCode, OpCode},
    request::{MultiFailure, Request},
};

/// An [`Error`] together with the operation and the path of its call. Returned by
/// [`Call::detailed`].
///
/// Both `Display` and `Debug` print a message such as
/// `getData "/jobs/7" below the chroot "/app": no such node`. If the call timed out while the
/// client was disconnected, the message also says what went wrong with each server. After
/// [`ErrorCode::Unimplemented`], it says which server or setting the operation needs.
#[derive(Clone, PartialEq, Eq)]
// `Debug` is implemented in `crate::errors`.
#[non_exhaustive]
pub struct CallError {
    /// The operation. For a `multi`, this is the operation that the server refused, if there is
    /// one.
    pub operation: OpCode,
    /// The path as the caller passed it. `None` if the operation has no path, such as a whole
    /// `multi`.
    pub path: Option<String>,
    /// The chroot of the client.
    pub root: Chroot,
    /// What went wrong.
    pub error: Error,
    /// Why the client had no connection, if the call timed out while it was disconnected.
    no_connection: Option<Box<ConnectFailure>>,
}

impl CallError {
    fn lacks_parent(&self) -> bool {
        use OpCode::{Create, Create2, CreateContainer, CreateTtl};
        matches!(self.operation, Create | Create2 | CreateContainer | CreateTtl)
            && self.error == Error::Server(ErrorCode::NoNode)
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.operation)?;
        if let Some(path) = &self.path {
            write!(f, " {path:?}")?;
            if !self.root.is_none() {
                write!(f, " below the chroot {:?}", crate::path::hide_options(self.root.as_str()))?;
            }
        }
        match &self.error {
            Error::Server(code @ ErrorCode::Unimplemented) => write!(f, ": {code} ({})", self.operation.requirement())?,
            Error::Multi(failure) if failure.error == ErrorCode::Unimplemented => {
                let MultiFailure { index, error, .. } = &**failure;
                let requirement = self.operation.requirement();
                write!(f, ": operation {index} of the multi failed: {error} ({requirement}); none was applied")?;
            }
            error => write!(f, ": {error}")?,
        }
        if self.lacks_parent() {
            f.write_str("; its parent is missing, which a create with `.parents()` adds")?;
        }
        if let Some(failure) = &self.no_connection {
            write!(f, "; not connected: {}", failure.causes())?;
        }
        Ok(())
    }
}

impl core::error::Error for CallError {}

/// Drops the operation and the path, so that you can match on the error as for a plain call.
impl From<CallError> for Error {
    fn from(detailed: CallError) -> Self {
        detailed.error
    }
}

impl<'a, R: Request, T> Call<'a, R, T> {
    /// Returns a future of the call whose error names the operation and the path. Call this after
    /// all other options. It costs one copy of each path.
    ///
    /// In a function that returns [`Error`], `?` drops the operation and the path. To keep them,
    /// return [`CallError`] or a boxed error.
    ///
    /// ```
    /// # use zk_proto::client::{CallError, Client};
    /// # async fn example(client: Client) -> Result<(), CallError> {
    /// // Fails with `getData "/settings": no such node`.
    /// let (data, _) = client.get_data("/settings").detailed().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn detailed(self) -> impl Future<Output = Result<T, CallError>> + use<'a, R, T> {
        self.error_context().attach_to(self.client(), self)
    }
}

/// The operation and the paths of a request, for an error message. They are copied, because the
/// request is dropped once it is encoded.
#[derive(Debug)]
pub(crate) struct ErrorContext {
    pub(super) operation: OpCode,
    pub(super) root: Chroot,
    /// Each path that the request names, with its operation. A `multi` has one per operation.
    pub(super) nodes: Vec<(OpCode, String)>,
}

impl ErrorContext {
    pub(super) fn new(request: &impl Request, root: &Chroot) -> Self {
        let mut nodes = Vec::new();
        request.named_nodes(&mut |operation, path| nodes.push((operation, path.into())));
        Self { operation: request.op(), root: root.clone(), nodes }
    }

    /// Awaits `call`, and adds the operation and the path to its error.
    pub(crate) fn attach_to<'a, T, C>(
        self,
        client: &'a Client,
        call: C,
    ) -> impl Future<Output = Result<T, CallError>> + use<'a, T, C>
    where
        C: IntoFuture<Output = Result<T, Error>>,
    {
        let call = call.into_future();
        async move {
            call.await.map_err(|error| {
                let no_connection = if matches!(error, Error::TimedOut { .. }) { client.no_connection() } else { None };
                CallError { no_connection: no_connection.map(Box::new), ..self.into_call_error(error) }
            })
        }
    }

    pub(super) fn into_call_error(self, error: Error) -> CallError {
        let failed_node = match (self.operation, &error) {
            (OpCode::Multi, Error::Multi(failure)) => self.nodes.into_iter().nth(failure.index),
            // The `multi` failed as a whole.
            (OpCode::Multi, _) => None,
            _ => self.nodes.into_iter().next(),
        };
        let (operation, path) = match failed_node {
            Some((operation, path)) => (operation, Some(path)),
            None => (self.operation, None),
        };
        CallError { operation, path, root: self.root, error, no_connection: None }
    }
}
