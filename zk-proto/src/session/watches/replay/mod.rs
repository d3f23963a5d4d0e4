//! Restores the session's watches after a reconnect.
//!
//! A server forgets the watches of a closed connection. So the session sends them to the next
//! server in `setWatches` frames, which is called the *replay*. Each frame names the last
//! transaction whose events were all delivered (`since`). If a node has changed since then, the
//! server fires its one-shot watches at once. It does not do that for persistent watches.
//!
//! Suppose `/a` has a one-shot watch and a persistent watch. Before 3.9, a server keeps only the
//! watch mode that was set last on a path. So the replay sets the one-shot watch first, to learn of
//! a missed change. It sets the persistent watch last, whose events then serve both. Such a path,
//! with a persistent or recursive watch and another kind, is called *shared*.
//!
//! A busy server may *throttle* (refuse) a frame. The session resends that frame after later ones,
//! which can do harm if the two watches of `/a` are in different frames:
//!
//! * A late one-shot watch replaces the persistent watch.
//! * A late persistent watch leaves a gap. A read that watches `/a` meanwhile omits its watch flag,
//!   so as not to replace the persistent watch. Its own watch can thus miss a change too.
//!
//! So after the resend, the session replays the shared paths once more. That restores the order,
//! and fires the one-shot watches for missed changes.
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

/// An encoded `setWatches` request, waiting to be sent or resent.
#[derive(Debug)]
pub(in crate::session) struct ReplayFrame {
    /// `SetWatches2` if there are persistent watches, otherwise `SetWatches`.
    pub(in crate::session) op: OpCode,
    /// The purpose: `Internal::SetWatches` for the replay. Other values mark a throttled request
    /// that sets a single watch, such as one that a recursive watch had replaced.
    pub(in crate::session) internal: Internal,
    /// The encoded bytes, in chunks.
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

    /// Queues frames for a resend, followed by the shared paths if the replay is now out of order.
    pub(in crate::session) fn add_throttled(&mut self, mut throttled: Throttled) {
        let is_replay_out_of_order = throttled.has_replay_frame();
        if is_replay_out_of_order {
            self.shared_paths = Some(ReplayCursor::over_shared_paths());
        }
        self.to_resend.append(&mut throttled.frames);
    }

    /// Returns whether this began as the full replay after a reconnect, even if it is now finished.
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
    /// Returns whether the replay itself was throttled, and not just requests for single watches.
    pub(in crate::session) fn has_replay_frame(&self) -> bool {
        self.frames.iter().any(|frame| matches!(frame.internal, Internal::SetWatches { .. }))
    }
}
