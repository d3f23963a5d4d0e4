//! Counts the disconnects that one write may have caused, so that it is not resent forever.
//!
//! A write that is too large for the server, for example, breaks the connection each time. But a
//! write can also be lost through no fault of its own, and that must not use up its attempts.
//!
//! The session judges the cause of a loss only for a resend, which carries a count above zero. So
//! the first loss always counts. The session fails a lost resend with:
//!
//! * `Error::LostRepeatedly` if the write may be the cause. This loss counts.
//! * `Error::Lost` otherwise, for example if the write was still queued. This loss does not count.

use core::sync::atomic::{AtomicU8, Ordering::Relaxed};

use crate::client::Error;

/// The client stops resending a write that may have caused this many disconnects.
///
/// By then the write is probably the cause. The session sends the last attempt alone, so that no
/// other write can be the cause.
const MAX_DISCONNECTS: u8 = 4;

/// One write's count. Atomic only so that a `Send` future can share it with a closure.
#[derive(Default)]
pub(crate) struct DisconnectCount(AtomicU8);

/// What the error of an attempt means for the write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AttemptError {
    /// The error is not a lost connection.
    Other,
    /// The first loss, or a later one that is not blamed on this write.
    Lost,
    /// The connection was lost, and this write may be the cause.
    LostMaybeByThisWrite,
    /// The write may have caused too many disconnects. Do not resend it.
    LostTooOften,
}

impl DisconnectCount {
    /// Returns the count for a write whose first attempt was lost.
    pub(crate) fn after_first_loss() -> Self {
        Self(AtomicU8::new(1))
    }

    pub(crate) fn get(&self) -> u8 {
        self.0.load(Relaxed)
    }

    /// Classifies the error of an attempt, and updates the count.
    pub(crate) fn count_error(&self, error: &Error) -> AttemptError {
        match error {
            Error::Lost => {
                // Counts only a first loss: raises 0 to 1.
                self.0.fetch_max(1, Relaxed);
                AttemptError::Lost
            }
            Error::LostRepeatedly { .. } => {
                let count = self.0.fetch_add(1, Relaxed) + 1;
                if count < MAX_DISCONNECTS { AttemptError::LostMaybeByThisWrite } else { AttemptError::LostTooOften }
            }
            _ => AttemptError::Other,
        }
    }
}
