//! The options of a request.

use core::time::Duration;

use super::entry::WriteKind;
use crate::{Chroot, SessionId};

/// Options of a request. Later versions may have more fields: end a literal with
/// `..SubmitOptions::default()`.
#[derive(Clone, Debug, Default)]
pub struct SubmitOptions {
    /// The chroot of its paths. `None` for the chroot of the configuration.
    pub root: Option<Chroot>,
    /// The time limit, which starts when the session next learns the time. `None` for no limit. A
    /// request that was sent by then may still be applied.
    pub timeout: Option<Duration>,
    /// Whether the time limit restarts whenever another request with a limit is answered. The
    /// request then does not time out merely because it waits behind many others.
    pub pipelined: bool,
    /// The session that the request depends on. In another session, it is not sent and fails with
    /// [`SessionChanged`](crate::session::RequestError::SessionChanged).
    pub pin: Option<SessionId>,
    /// Whether to send the request again if the link is lost before the reply and the session is
    /// resumed. Use it only for [reads](crate::code::OpCode::is_read), because a write may have been
    /// applied already.
    ///
    /// Resending stops in two cases. First, if the server violates the protocol twice while this is
    /// the oldest request in flight, its reply would break the next link too. The request then
    /// fails with [`Lost`](crate::session::RequestError::Lost).
    ///
    /// Second, if links are repeatedly lost with the request in flight, it is sent alone. If the
    /// losses continue, it fails with
    /// [`LostRepeatedly`](crate::session::RequestError::LostRepeatedly).
    pub resend: bool,
    /// Whether a read overtakes the queued requests, as a lock holder's check of its node must. A
    /// read that has overtaken others cannot be withdrawn, and is not resent. It stays behind a
    /// `sync` with priority.
    ///
    /// These keep their place: a write, a request with a time limit, and a read with a watch while a
    /// change of the watches on its path is queued.
    pub priority: bool,
    /// Whether to queue the request even if the send queue is [full](crate::Limits::backlog_requests).
    /// The caller must then limit the number of such requests itself.
    pub overfill: bool,
    /// Whether the caller awaits this write's reply before it relies on the write. If a disconnect
    /// loses it, queued independent writes then do not fail, unless they follow a write without this
    /// option.
    ///
    /// The session expects the caller to retry such a write. If writes of one size keep causing
    /// disconnects, it refuses that size with
    /// [`TooLarge`](crate::session::SubmitErrorKind::TooLarge) for one session timeout.
    pub independent: bool,
    /// For a write that the caller retries: how many earlier attempts were lost with their link.
    ///
    /// From three losses on, the session sends the write alone, because it may cause the disconnects.
    /// A retry that may have caused one fails with
    /// [`LostRepeatedly`](crate::session::RequestError::LostRepeatedly): count that as a loss too.
    pub earlier_losses: u8,
}

impl SubmitOptions {
    #[inline(always)]
    pub(super) fn write_kind(&self) -> WriteKind {
        if self.independent { WriteKind::Recipe } else { WriteKind::Program }
    }
}
