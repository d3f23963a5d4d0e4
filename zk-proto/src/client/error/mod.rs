//! The error of a call to [`Client`](super::Client): its kind, and the places where it occurred.

mod connect_failure;
mod kind;
mod place;

use core::{fmt, panic::Location, time::Duration};
use std::sync::Arc;

pub(crate) use self::place::RequestPaths;
use self::place::{Operation, Place};
pub use self::{connect_failure::ConnectFailure, kind::ErrorKind};
use super::WatchEnd;
use crate::{
    Chroot, ConnectStringError,
    code::{ErrorCode, OpCode},
    path::PathError,
    request::MultiFailure,
    session::{AuthFailure, End, RequestError, Sent, SubmitErrorKind},
    wire::DecodeError,
};

#[cfg(feature = "recipes")]
const UNKNOWN_OUTCOME: &str = "outcome unknown: the write may have been applied";

/// The error of a call or a recipe. Its message says what went wrong, and where:
///
/// ```text
/// getData "/jobs/7" below the chroot "/app": no such node
/// Lock::acquire "/locks/a": create "/locks/a/_c_…-lock-": permission missing; check the ACL and the password
/// ```
///
/// * Before you retry a write, ask [`is_certainly_not_applied`](Self::is_certainly_not_applied).
/// * For the server's error code, call [`code`](Self::code). For other causes, match on
///   [`kind`](Self::kind).
///
/// Two errors are equal if their kinds are. `Debug` prints the same message as `Display`.
#[doc(alias = "KeeperException", alias = "ZkError")]
#[derive(Clone)]
pub struct Error(Arc<Inner>);

#[derive(Clone)]
struct Inner {
    kind: ErrorKind,
    /// Replaces the message of `kind`, where a more exact one is known.
    message: Option<Box<str>>,
    request: Option<Place>,
    /// The calls around that request, innermost first.
    calls: Vec<Place>,
    /// Why the client had no connection when the time ran out.
    no_connection: Option<Box<ConnectFailure>>,
}

impl Inner {
    /// Returns the places, outermost first.
    fn places(&self) -> impl Iterator<Item = &Place> {
        self.calls.iter().rev().chain(&self.request)
    }
}

impl Error {
    /// Returns what went wrong.
    pub fn kind(&self) -> &ErrorKind {
        &self.0.kind
    }

    /// Returns the operation that has failed, such as `getData` or `Lock::acquire`. If the message
    /// names several, this is the outermost one.
    pub fn operation(&self) -> Option<&str> {
        self.0.places().next().map(|place| place.operation.name())
    }

    /// Returns the path of that [`operation`](Self::operation), as the caller has passed it. For a
    /// `multi`, this is the path of the operation that the server has refused, if there is one.
    pub fn path(&self) -> Option<&str> {
        self.0.places().next()?.path.as_deref()
    }

    /// Names `operation` and `path` as the outermost place of the error, as a recipe of your own
    /// would. Earlier places stay in the message.
    #[must_use]
    pub fn at(mut self, operation: &'static str, path: &str) -> Self {
        self.inner_mut().calls.push(Place::of_call(operation, path, Chroot::default()));
        self
    }

    /// Returns whether the request certainly had no effect, so that a retry cannot apply it twice.
    ///
    /// `false` usually means that the client cannot tell. After [`ErrorKind::Malformed`] and
    /// [`ErrorKind::ReplyTooLarge`], it means that the request was applied, unless it was a `multi`
    /// that failed.
    pub fn is_certainly_not_applied(&self) -> bool {
        match self.kind() {
            ErrorKind::Server(_)
            | ErrorKind::NoChroot(_)
            | ErrorKind::NotWritable(_)
            | ErrorKind::Multi(_)
            | ErrorKind::SessionChanged
            | ErrorKind::AuthFailed(_)
            | ErrorKind::Full
            | ErrorKind::TooManyWatches { .. }
            | ErrorKind::TooManyEphemerals { .. }
            | ErrorKind::TooLarge { .. }
            | ErrorKind::Invalid(_)
            | ErrorKind::Modes(..)
            | ErrorKind::Watch(_)
            | ErrorKind::Connect(_)
            | ErrorKind::ConnectString(_)
            | ErrorKind::NotAValue(_)
            | ErrorKind::Resync => true,
            ErrorKind::TimedOut { sent } | ErrorKind::Ended { sent, .. } => *sent == Sent::No,
            ErrorKind::Lost
            | ErrorKind::LostRepeatedly { .. }
            | ErrorKind::ReplyTooLarge { .. }
            | ErrorKind::Malformed(_)
            | ErrorKind::SequenceTooHigh { .. }
            | ErrorKind::CloseIncomplete { .. } => false,
            #[cfg(feature = "recipes")]
            ErrorKind::NotAcquired { .. }
            | ErrorKind::OpenNode(_)
            | ErrorKind::ForeignContender { .. }
            | ErrorKind::ForeignItem { .. }
            | ErrorKind::LostGuard
            | ErrorKind::Declined
            | ErrorKind::GaveUp
            | ErrorKind::QueueFull
            | ErrorKind::NotHeld
            | ErrorKind::Overflow
            | ErrorKind::WentBack { .. }
            | ErrorKind::TooManyLeases { .. }
            | ErrorKind::OtherMaximum { .. }
            | ErrorKind::NotLoaded
            | ErrorKind::NoThread(_)
            | ErrorKind::NoInstance => true,
        }
    }

    /// Returns whether the error reports a failed or lost connection, a lost session, a timeout,
    /// overload, contention, or a view that has not loaded. A retry may then succeed. Back off
    /// before you retry.
    ///
    /// Every [`ErrorKind::Connect`] counts as transient, even if wrong settings have caused it.
    ///
    /// A transient error does not mean that a retry is safe: see
    /// [`is_certainly_not_applied`](Self::is_certainly_not_applied).
    ///
    /// Session expiry counts as transient, because a new session normally follows. The locks and
    /// ephemeral nodes of the old session are gone.
    ///
    /// **With [`OnExpiry::End`](super::OnExpiry::End), this returns true for an expiry although the
    /// error is permanent:** no session follows, and every retry fails at once. The error does not
    /// know the client's setting. Pause with [`Client::sleep`](super::Client::sleep), which fails
    /// once the client has ended, and leave your retry loop when it does.
    ///
    /// [`ErrorKind::SessionChanged`] is not transient: a retry would be bound to the same old
    /// session.
    pub fn is_transient(&self) -> bool {
        match self.kind() {
            ErrorKind::Lost
            | ErrorKind::TimedOut { .. }
            | ErrorKind::Full
            | ErrorKind::Connect(_)
            | ErrorKind::Resync => true,
            ErrorKind::Ended { end, .. } | ErrorKind::Watch(WatchEnd::Session(end)) => {
                matches!(end, End::Expired | End::Rejected)
            }
            ErrorKind::Server(_) | ErrorKind::Multi(_) => matches!(
                self.code(),
                Some(
                    ErrorCode::ThrottledOp
                        | ErrorCode::NotReadOnly
                        | ErrorCode::ConnectionLoss
                        | ErrorCode::OperationTimeout
                        | ErrorCode::RequestTimeout
                        | ErrorCode::SessionExpired
                        | ErrorCode::SessionMoved
                        | ErrorCode::ReconfigInProgress
                )
            ),
            ErrorKind::NoChroot(_)
            | ErrorKind::NotWritable(_)
            | ErrorKind::ReplyTooLarge { .. }
            | ErrorKind::SessionChanged
            | ErrorKind::AuthFailed(_)
            | ErrorKind::TooManyWatches { .. }
            | ErrorKind::TooManyEphemerals { .. }
            | ErrorKind::TooLarge { .. }
            | ErrorKind::Invalid(_)
            | ErrorKind::Modes(..)
            | ErrorKind::Malformed(_)
            | ErrorKind::Watch(_)
            | ErrorKind::ConnectString(_)
            | ErrorKind::NotAValue(_)
            | ErrorKind::SequenceTooHigh { .. }
            | ErrorKind::LostRepeatedly { .. }
            | ErrorKind::CloseIncomplete { .. } => false,
            #[cfg(feature = "recipes")]
            ErrorKind::NotAcquired { .. }
            | ErrorKind::GaveUp
            | ErrorKind::QueueFull
            | ErrorKind::NotLoaded
            | ErrorKind::NoThread(_)
            | ErrorKind::NoInstance => true,
            #[cfg(feature = "recipes")]
            ErrorKind::OpenNode(_)
            | ErrorKind::ForeignContender { .. }
            | ErrorKind::ForeignItem { .. }
            | ErrorKind::LostGuard
            | ErrorKind::Declined
            | ErrorKind::NotHeld
            | ErrorKind::Overflow
            | ErrorKind::WentBack { .. }
            | ErrorKind::TooManyLeases { .. }
            | ErrorKind::OtherMaximum { .. } => false,
        }
    }

    /// Returns the server's error code, or `None` if the error does not come from the server. For a
    /// `multi`, returns the code of the operation that failed.
    pub fn code(&self) -> Option<ErrorCode> {
        match self.kind() {
            ErrorKind::Server(code) => Some(*code),
            ErrorKind::NotWritable(_) => Some(ErrorCode::NoAuth),
            ErrorKind::Multi(failure) => Some(failure.error),
            _ => None,
        }
    }
}

/// Building and inspecting errors inside the client.
impl Error {
    /// Returns the error of a time limit around any future. For adapters. Not part of the API.
    #[doc(hidden)]
    pub fn time_limit(limit: Duration, caller: &Location<'_>) -> Self {
        let sent = Sent::Perhaps;
        let (file, line) = (caller.file(), caller.line());
        Self::from(ErrorKind::TimedOut { sent })
            .with_message(format!("the time limit of {limit:?} at {file}:{line} has passed; {sent}"))
    }

    pub(crate) fn with_message(mut self, message: impl Into<Box<str>>) -> Self {
        self.inner_mut().message = Some(message.into());
        self
    }

    /// Changes the kind, and keeps the places.
    pub(crate) fn with_kind(mut self, kind: ErrorKind) -> Self {
        let inner = self.inner_mut();
        inner.kind = kind;
        inner.message = None;
        self
    }

    /// Blames a missing node on the chroot `root`, which is missing too.
    pub(in crate::client) fn below_missing_chroot(self, root: &Chroot) -> Self {
        if self.code() == Some(ErrorCode::NoNode) { self.with_kind(ErrorKind::NoChroot(root.clone())) } else { self }
    }

    /// Reports the failed operation of a `multi` as a plain call would.
    #[cfg(feature = "recipes")]
    pub(crate) fn into_single(self) -> Self {
        match self.kind() {
            ErrorKind::Multi(failure) => {
                let code = failure.error;
                self.with_kind(ErrorKind::Server(code))
            }
            _ => self,
        }
    }

    /// Returns the error of a write that the client could not confirm.
    #[cfg(feature = "recipes")]
    pub(crate) fn unknown_outcome() -> Self {
        Self::from(ErrorKind::Lost).with_message(UNKNOWN_OUTCOME)
    }

    /// Returns what to report in place of this error, if an earlier attempt may have been applied.
    #[cfg(feature = "recipes")]
    pub(crate) fn after_unknown_outcome(self) -> Self {
        if *self.kind() == ErrorKind::Lost {
            return self;
        }
        Self::from(ErrorKind::Lost).with_message(format!("{UNKNOWN_OUTCOME}; a later attempt has ended with: {self}"))
    }

    /// Returns whether the server has refused a single request with `code`. Unlike
    /// [`code`](Self::code), this does not match a failed `multi`.
    pub(crate) fn is_server_code(&self, code: ErrorCode) -> bool {
        matches!(self.kind(), ErrorKind::Server(own) if *own == code)
    }

    pub(in crate::client) fn of_request(mut self, request: RequestPaths, root: &Chroot) -> Self {
        let place = request.into_place(self.kind(), root);
        self.inner_mut().request = Some(place);
        self
    }

    /// As [`at`](Self::at), for a recipe's public method. It replaces another recipe's call on the
    /// same path, which would add nothing to the message.
    #[cfg(feature = "recipes")]
    pub(in crate::client) fn of_call(mut self, operation: &'static str, path: &str, root: &Chroot) -> Self {
        if (self.operation(), self.path()) == (Some(operation), Some(path)) {
            return self;
        }
        let calls = &mut self.inner_mut().calls;
        if calls.last().is_some_and(|inner| inner.path.as_deref() == Some(path)) {
            calls.pop();
        }
        calls.push(Place::of_call(operation, path, root.clone()));
        self
    }

    /// Adds why the client has no connection, if that can explain the error.
    pub(in crate::client) fn explained_by(mut self, no_connection: impl FnOnce() -> Option<ConnectFailure>) -> Self {
        let is_timeout = match self.kind() {
            ErrorKind::TimedOut { .. } => true,
            #[cfg(feature = "recipes")]
            ErrorKind::GaveUp | ErrorKind::NotLoaded => true,
            _ => false,
        };
        if is_timeout && self.0.no_connection.is_none() {
            self.inner_mut().no_connection = no_connection().map(Box::new);
        }
        self
    }

    /// Returns the operation of the failed request, and its path as logs show it.
    #[cfg(feature = "tracing")]
    pub(in crate::client) fn logged_request(&self) -> Option<(&str, Option<String>)> {
        let Place { operation, path, root } = self.0.request.as_ref()?;
        Some((operation.name(), path.as_deref().map(|path| root.to_logged(path))))
    }

    fn inner_mut(&mut self) -> &mut Inner {
        Arc::make_mut(&mut self.0)
    }

    /// Writes what went wrong, with the hints that depend on the request.
    fn write_cause(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use OpCode::{Create, Create2, CreateContainer, CreateTtl};
        let Inner { kind, message, request, calls, .. } = &*self.0;
        if let Some(message) = message {
            return f.write_str(message);
        }
        if matches!(kind, ErrorKind::Server(_) | ErrorKind::Multi(_)) && self.code() == Some(ErrorCode::NoAuth) {
            // A server accepts any `digest` password, so a wrong one shows only here.
            return write!(f, "{kind}; check the ACL and the password");
        }
        let Some(Place { operation: Operation::Request(op), .. }) = request else {
            return match kind {
                // The caller has waited for something, and may have had no request to send.
                ErrorKind::Ended { end, sent: Sent::No } => write!(f, "session {end}{}", kind::loss_hint(*end)),
                _ => write!(f, "{kind}"),
            };
        };
        match (kind, op) {
            (ErrorKind::Server(code @ ErrorCode::Unimplemented), _) => write!(f, "{code} ({})", op.requirement()),
            (ErrorKind::Multi(failure), _) if failure.error == ErrorCode::Unimplemented => {
                let MultiFailure { index, error, .. } = &**failure;
                write!(f, "operation {index} of the multi failed: {error} ({}); none was applied", op.requirement())
            }
            // The client has validated the paths, so only the server's limits are left as a cause.
            (ErrorKind::Server(ErrorCode::BadArguments), OpCode::MultiRead) => write!(
                f,
                "{kind}; by default, ZooKeeper 3.8.8, 3.9.7 and later refuse more than 1,000 reads or 64 MiB in one \
                 multiRead: split the call, or raise `zookeeper.multiRead.maxOps` or \
                 `zookeeper.multiRead.maxResponseBytes` on the servers"
            ),
            // The caller of a recipe cannot add an option to its creates.
            (ErrorKind::Server(ErrorCode::NoNode), Create | Create2 | CreateContainer | CreateTtl)
                if calls.is_empty() =>
            {
                write!(f, "{kind}; its parent is missing, which a create with `.parents()` adds")
            }
            _ => write!(f, "{kind}"),
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown_root = &Chroot::default();
        for Place { operation, path, root } in self.0.places() {
            write!(f, "{operation}")?;
            if let Some(path) = path {
                write!(f, " {path:?}")?;
                if !root.is_none() && root != shown_root {
                    write!(f, " below the chroot {:?}", crate::path::hide_options(root.as_str()))?;
                    shown_root = root;
                }
            }
            f.write_str(": ")?;
        }
        self.write_cause(f)?;
        if let Some(failure) = &self.0.no_connection {
            write!(f, "; not connected: {}", failure.causes())?;
        }
        Ok(())
    }
}

impl core::error::Error for Error {}

/// Ignores the places. Otherwise a recipe that is refused again, with a new node name, would seem
/// to have changed its state.
impl PartialEq for Error {
    fn eq(&self, other: &Self) -> bool {
        self.kind() == other.kind()
    }
}

impl Eq for Error {}

impl From<ErrorKind> for Error {
    fn from(kind: ErrorKind) -> Self {
        Self(Arc::new(Inner { kind, message: None, request: None, calls: Vec::new(), no_connection: None }))
    }
}

impl From<WatchEnd> for Error {
    fn from(end: WatchEnd) -> Self {
        ErrorKind::Watch(end).into()
    }
}

impl From<RequestError> for Error {
    fn from(error: RequestError) -> Self {
        Self::from(match error {
            RequestError::Server(code) => ErrorKind::Server(code),
            RequestError::Lost => ErrorKind::Lost,
            RequestError::LostRepeatedly { connections } => ErrorKind::LostRepeatedly { connections },
            RequestError::ReplyTooLarge { bytes, limit } => ErrorKind::ReplyTooLarge { bytes, limit },
            RequestError::TimedOut { sent } => ErrorKind::TimedOut { sent },
            RequestError::TooManyEphemerals { limit } => ErrorKind::TooManyEphemerals { limit },
            RequestError::SessionChanged => ErrorKind::SessionChanged,
            RequestError::Ended { end, sent } => ErrorKind::Ended { end, sent },
        })
    }
}

impl From<SubmitErrorKind> for Error {
    fn from(refusal: SubmitErrorKind) -> Self {
        Self::from(match refusal {
            SubmitErrorKind::Full => ErrorKind::Full,
            SubmitErrorKind::TooManyWatches { limit } => ErrorKind::TooManyWatches { limit },
            SubmitErrorKind::TooLarge { bytes, limit } => ErrorKind::TooLarge { bytes, limit },
            SubmitErrorKind::Invalid(error) => ErrorKind::Invalid(Box::new(error)),
            SubmitErrorKind::SessionChanged => ErrorKind::SessionChanged,
            SubmitErrorKind::Ended(end) => ErrorKind::Ended { end, sent: Sent::No },
        })
    }
}

impl From<DecodeError> for Error {
    fn from(error: DecodeError) -> Self {
        ErrorKind::Malformed(Box::new(error)).into()
    }
}

impl From<MultiFailure> for Error {
    fn from(failure: MultiFailure) -> Self {
        ErrorKind::Multi(Box::new(failure)).into()
    }
}

impl From<PathError> for Error {
    fn from(error: PathError) -> Self {
        ErrorKind::Invalid(Box::new(error.into())).into()
    }
}

impl From<AuthFailure> for Error {
    fn from(failure: AuthFailure) -> Self {
        ErrorKind::AuthFailed(Box::new(failure)).into()
    }
}

impl From<ConnectFailure> for Error {
    fn from(failure: ConnectFailure) -> Self {
        ErrorKind::Connect(Box::new(failure)).into()
    }
}

impl From<ConnectStringError> for Error {
    fn from(error: ConnectStringError) -> Self {
        ErrorKind::ConnectString(Box::new(error)).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Server, session::LossCause};

    #[test]
    fn an_error_is_small_enough_to_be_returned_everywhere() {
        assert_eq!(size_of::<Error>(), size_of::<usize>());
    }

    #[test]
    fn a_request_that_was_not_sent_is_certainly_not_applied() {
        let end = End::Expired;
        let in_doubt = [
            ErrorKind::Lost,
            ErrorKind::TimedOut { sent: Sent::Perhaps },
            ErrorKind::Ended { end, sent: Sent::Perhaps },
        ];
        let not_applied = [
            ErrorKind::Server(ErrorCode::NodeExists),
            ErrorKind::TimedOut { sent: Sent::No },
            ErrorKind::Ended { end, sent: Sent::No },
            ErrorKind::Full,
            ErrorKind::TooManyWatches { limit: 1 },
            ErrorKind::SessionChanged,
        ];

        assert!(in_doubt.map(Error::from).iter().all(|error| !error.is_certainly_not_applied()));
        assert!(not_applied.map(Error::from).iter().all(Error::is_certainly_not_applied));
    }

    #[test]
    fn a_failure_to_connect_names_each_server_with_its_last_cause() {
        let failure = ConnectFailure {
            waited: Duration::from_secs(30),
            servers: vec![
                (Server::new("zk1", 2181), Some("connection refused".into())),
                (Server::new("::1", 2181), None),
            ],
            cause: None,
            is_certain: false,
        };
        let with_cause = ConnectFailure { cause: Some(LossCause::ServersDown), ..failure.clone() };

        let expected = "no session within 30s: zk1:2181: connection refused; [::1]:2181: no answer yet";
        assert_eq!(Error::from(failure).to_string(), expected);
        assert_eq!(with_cause.to_string(), format!("{expected}; probable cause: no server accepted connections"));
    }

    #[test]
    fn the_message_mentions_last_loss_after_expiry_but_not_after_close() {
        let message = |end| Error::from(ErrorKind::Ended { end, sent: Sent::No }).to_string();

        let expected = "session expired; `Client::last_loss` returns the cause";
        assert_eq!(message(End::Expired), expected);
        assert_eq!(message(End::Closed), "session closed");
    }
}
