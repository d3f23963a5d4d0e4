//! Restores the session's watches after a reconnect.
//!
//! A server forgets the watches of a closed connection. So the session sends them to the next
//! server in `setWatches` frames, which is called the *replay*. Each frame names the last
//! transaction whose events were all delivered (`since`), and a change since then fires at once.
//!
//! A path is *shared* if it has a persistent or recursive watch and also another kind. Before 3.9,
//! a server keeps one watch mode per path, so the watch that is set last replaces the other. A
//! one-shot watch on such a path may therefore get its events through the persistent watch.
//!
//! The order of frames thus matters, but a throttled frame is resent after later ones. If it has
//! the one-shot watch of `/a`, it may replace the persistent watch of `/a`. If it has the
//! persistent watch, the one-shot watch may miss a change until the resend. So the session then
//! replays the shared paths once more, which restores the order and fires for missed changes.
//!
//! * [`scan`] chooses the watches for each frame, and [`frame`] encodes it.
//! * [`retry`] handles a throttled or unanswered frame.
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

/// An encoded `setWatches` request. `internal` tells its purpose: `SetWatches` is part of the
/// replay, whereas `SetWatch` restores a single one-shot watch that the server has lost. If
/// throttled, both are resent in the same way.
#[derive(Debug)]
pub(in crate::session) struct ReplayFrame {
    pub(in crate::session) op: OpCode,
    pub(in crate::session) internal: Internal,
    pub(in crate::session) frame: Box<[Bytes]>,
}

/// The watches that still have to be set again.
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

    pub(in crate::session) fn add_throttled(&mut self, mut throttled: Throttled) {
        if throttled.has_replay_frame() {
            self.shared_paths = Some(ReplayCursor::over_shared_paths());
        }
        self.to_resend.append(&mut throttled.frames);
    }

    /// Returns whether this sets all watches, and not only those that a busy server has throttled.
    pub(in crate::session) fn covers_all_watches(&self) -> bool {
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
    /// Returns whether any frame is part of the replay, as opposed to a single `SetWatch`.
    pub(in crate::session) fn has_replay_frame(&self) -> bool {
        self.frames.iter().any(|frame| matches!(frame.internal, Internal::SetWatches { .. }))
    }
}
