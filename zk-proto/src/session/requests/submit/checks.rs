//! The checks that a request must pass to enter the send queue.

use super::{SubmitOptions, draft::Draft};
use crate::{
    request::Request,
    session::{Session, error::SubmitErrorKind, link::auth::Auth, requests::layout::LENGTH_BYTES},
};

/// The room that a `setWatches` frame needs besides the path.
const WATCH_OVERHEAD_BYTES: usize = 64;

/// A server writes a transaction of any size to its log. But it cannot restart if one of them is
/// larger than `jute.maxbuffer` times this factor.
const LOG_LIMIT_FACTOR: usize = 2;

impl<T, W: Clone> Session<T, W> {
    pub(super) fn check_submission<R: Request + ?Sized>(
        &self,
        request: &R,
        options: &SubmitOptions,
    ) -> Result<(), SubmitErrorKind> {
        if let Some(end) = self.pending_end() {
            return Err(SubmitErrorKind::Ended(end));
        }
        // A pinned request may run only in the session that it names.
        if options.pin.is_some() && options.pin != self.id() {
            return Err(SubmitErrorKind::SessionChanged);
        }
        request.validate()?;
        // `may_overfill` lets a lock holder read its own node even if the queue is full.
        if self.send_queue.len() >= self.config.limits.backlog_requests && !self.may_overfill {
            return Err(SubmitErrorKind::Full);
        }
        Ok(())
    }

    /// Checks that there is room for one more watch on `path`, which includes the chroot.
    pub(super) fn check_watch_limits(&self, path: &str) -> Result<(), SubmitErrorKind> {
        let limits = &self.config.limits;
        // `has_room_for` limits the total size of the watched paths.
        if self.watches.len() >= limits.watches || !self.watches.has_room_for(path) {
            return Err(SubmitErrorKind::TooManyWatches { limit: limits.watches });
        }
        // Refuse a path that is too long for the `setWatches` that restores it after a reconnect.
        let bytes = path.len() + WATCH_OVERHEAD_BYTES;
        if bytes > limits.send_frame_bytes {
            return Err(SubmitErrorKind::TooLarge { bytes, limit: limits.send_frame_bytes });
        }
        Ok(())
    }

    #[inline(always)]
    pub(super) fn check_size(&self, draft: &Draft) -> Result<(), SubmitErrorKind> {
        // The limit stands for `jute.maxbuffer`, which excludes the frame's `i32` length prefix.
        let bytes = draft.bytes - LENGTH_BYTES;
        let limit = self.config.limits.send_frame_bytes.min(i32::MAX as usize);
        if bytes > limit {
            return Err(SubmitErrorKind::TooLarge { bytes, limit });
        }
        // The server expands each ACL entry of the scheme `auth` into all ids of the session. So a
        // request with several such entries can fit in a frame, yet be too large for the log.
        if draft.auth_entries > 1 && self.logged_bytes(draft) > LOG_LIMIT_FACTOR * limit {
            return Err(SubmitErrorKind::TooLarge { bytes: self.logged_bytes(draft), limit: LOG_LIMIT_FACTOR * limit });
        }
        let queued_bytes = self.send_queue.retained_bytes();
        // An empty queue accepts even a request above `backlog_bytes`, or it could never be sent.
        let has_room = queued_bytes == 0 || queued_bytes + draft.bytes <= self.config.limits.backlog_bytes;
        if has_room || self.may_overfill { Ok(()) } else { Err(SubmitErrorKind::Full) }
    }

    /// Returns the size of a write in a server's log, where the session's ids replace each entry of
    /// the scheme `auth`.
    #[cold]
    fn logged_bytes(&self, draft: &Draft) -> usize {
        /// Room for a Kerberos principal or the subject of a certificate.
        const OTHER_ID_BYTES: usize = 256;
        let known: usize = self.auths.iter().map(Auth::id_bytes).sum();
        // Allow for one id from SASL, if configured, and always for one from a certificate: the
        // session does not know whether its transport presents one.
        let other = OTHER_ID_BYTES * (1 + usize::from(self.config.sasl.is_some()));
        draft.auth_entries.saturating_mul(known + other).saturating_add(draft.bytes)
    }
}
