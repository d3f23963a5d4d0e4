//! Replays the session's watches after a reconnect.
//!
//! A server forgets the watches of a closed connection. So the session sends them to the next
//! server in `setWatches` frames: the *replay*. Each frame has a zxid, `since`, up to which all
//! events were delivered. If a node has changed after that, the server fires its one-shot watches
//! at once, but not its persistent ones.
//!
//! A path is *shared* if it has a persistent or recursive watch and a watch of another kind. A
//! server before 3.9 keeps only the last watch set on a path, so the order matters. The one-shot
//! watch is set first, and fires if a change was missed. The persistent watch then replaces it on
//! the server, and the session fires both watches from the persistent watch's events.
//!
//! * [`scan`] chooses the watches for each frame, and [`frame`] encodes it.
//! * [`retry`] handles a frame that a busy server has throttled (refused), or not answered.
//! * [`queued_requests`] keeps requests queued earlier from replacing a persistent watch.

pub(super) mod frame;
mod queued_requests;
pub(super) mod retry;
mod scan;

use alloc::{boxed::Box, collections::VecDeque};

use bytes::Bytes;

use super::Registry;
use crate::{Instant, Zxid, code::OpCode, session::requests::entry::Internal};
use scan::ReplayCursor;

/// An encoded `setWatches` request, waiting to be sent or resent.
///
/// Besides the replay, the session uses `setWatches` to set a single one-shot watch that the server
/// lacks. If throttled, both kinds are resent in the same way.
#[derive(Debug)]
pub(in crate::session) struct ReplayFrame {
    /// `SetWatches2` if there are persistent watches, otherwise `SetWatches`.
    pub(in crate::session) op: OpCode,
    /// `Internal::SetWatches` for the replay; another variant for a single watch.
    pub(in crate::session) purpose: Internal,
    pub(in crate::session) frame: Box<[Bytes]>,
}

/// The watches that still have to be replayed.
#[derive(Debug, Default)]
pub(in crate::session) struct Replay {
    /// Throttled frames whose back-off is over.
    pub(super) to_resend: VecDeque<ReplayFrame>,
    /// The position in the replay that follows a reconnect.
    all_paths: Option<ReplayCursor>,
    /// The position in the extra replay that follows throttled frames.
    shared_paths: Option<ReplayCursor>,
}

impl Replay {
    pub(in crate::session) fn of_all() -> Self {
        Self { to_resend: VecDeque::new(), all_paths: Some(ReplayCursor::default()), shared_paths: None }
    }

    /// Queues throttled frames for a resend.
    ///
    /// Resent frames arrive out of order, which causes two problems on a shared path:
    ///
    /// * A resent one-shot watch replaces the persistent watch.
    /// * Until a persistent watch is resent, one-shot watches that rely on it miss changes.
    ///
    /// So the shared paths are replayed once more. That corrects the order, and fires the one-shot
    /// watches for missed changes.
    pub(in crate::session) fn add_throttled(&mut self, mut throttled: Throttled) {
        if throttled.has_replay_frame() {
            self.shared_paths = Some(ReplayCursor::over_shared_paths());
        }
        self.to_resend.append(&mut throttled.frames);
    }

    /// Returns whether this began with a reconnect, rather than with a resend of throttled frames.
    pub(in crate::session) fn follows_reconnect(&self) -> bool {
        self.all_paths.is_some()
    }

    /// Returns whether this builds new frames from the registry, besides resending throttled ones.
    pub(super) fn scans_registry(&self) -> bool {
        self.all_paths.is_some() || self.shared_paths.is_some()
    }

    /// Returns the next frame. It has at most `limit_bytes`, unless a single path is longer.
    /// `watches` is `None` if the session has never had a watch.
    pub(in crate::session) fn next<W: Clone>(
        &mut self,
        watches: Option<&mut Registry<W>>,
        since: Zxid,
        limit_bytes: usize,
    ) -> Option<ReplayFrame> {
        if let Some(frame) = self.to_resend.pop_front() {
            return Some(frame);
        }
        let watches = watches?;
        let mut cursors = [&mut self.all_paths, &mut self.shared_paths].into_iter().flatten();
        cursors.find_map(|cursor| watches.next_replay_frame(cursor, since, limit_bytes))
    }
}

/// Frames that a busy server has throttled. They wait here until the back-off ends.
#[derive(Debug)]
pub(in crate::session) struct Throttled {
    pub(in crate::session) until: Instant,
    pub(in crate::session) frames: VecDeque<ReplayFrame>,
}

impl Throttled {
    /// Returns whether the replay itself was throttled, and not just requests for single watches.
    pub(in crate::session) fn has_replay_frame(&self) -> bool {
        self.frames.iter().any(|frame| matches!(frame.purpose, Internal::SetWatches { .. }))
    }
}
