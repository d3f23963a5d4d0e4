//! Limits the unanswered requests of a bulk job, such as loading a cache.
//!
//! A server answers a session's requests in order, so a job that queued 50,000 reads would delay
//! every other call. The lower of two limits applies:
//!
//! * A fair share of the session's window.
//! * A limit that starts low and ramps up as the job's replies arrive, unless they are large. The
//!   window alone would not bound memory: it may have grown on small replies to other requests,
//!   while this job's nodes have 1 MiB each.

use std::sync::Arc;

use crate::{client::Client, session::for_recipes::RECENT_BYTES};

/// The maximum number of distinct reads in a bundle.
const MAX_READS_PER_BUNDLE: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct WindowShare {
    /// A clone of the client's `job_counter`, held while the job has work. The reference count
    /// gives the number of active jobs.
    token: Option<Arc<()>>,
    /// Roughly how many replies made up the last [`RECENT_BYTES`] that the job received. Each
    /// allows one more request, so large replies keep the limit low.
    recent_replies: f32,
}

impl WindowShare {
    /// Counts a reply to the job. The earlier count decays by the reply's share of [`RECENT_BYTES`]
    /// (8 MiB). With replies of 1 MiB, for example, the count approaches 8.
    pub(crate) fn note_reply(&mut self, bytes: usize) {
        let decay_factor = (1.0 - bytes as f32 / RECENT_BYTES as f32).max(0.0);
        self.recent_replies = 1.0 + self.recent_replies * decay_factor;
    }

    /// Marks the job as active, and returns how many unanswered requests it may have: at least one.
    /// `unanswered` is how many it has now.
    pub(crate) fn limit(&mut self, client: &Client, unanswered: usize) -> usize {
        let mut state = client.session_ref.shared.lock();
        let token = self.token.get_or_insert_with(|| state.recipes.job_counter.get_or_insert_default().clone());
        // One reference belongs to the client's state.
        let active_jobs = Arc::strong_count(token) - 1;

        let session = &state.session;
        let limits = &session.config().limits;
        let bundle_size = reads_per_bundle(limits.bundled_reads, client.max_node_bytes);

        // Requests pass through the send queue (the *backlog*), so they must fit there too.
        let capacity = session.window().min(limits.backlog_requests);
        // Round up, because the session never splits a bundle.
        let window = capacity.div_ceil(bundle_size).saturating_mul(bundle_size);
        let used_by_others = (session.in_flight_len() + session.backlog_len()).saturating_sub(unanswered);
        let share_limit = fair_share(window, used_by_others, active_jobs);

        let ramp_start = limits.min_in_flight_requests.max(bundle_size);
        let ramp_up_limit = self.ramp_up_limit(ramp_start, client.max_node_bytes);

        share_limit.min(ramp_up_limit).max(1)
    }

    /// Starts at `ramp_start`, and grows by one request for each recent reply. If the size of the
    /// nodes is known, allows `RECENT_BYTES` of replies from the start.
    fn ramp_up_limit(&self, ramp_start: usize, max_node_bytes: Option<usize>) -> usize {
        let by_replies = ramp_start.saturating_add(self.recent_replies as usize);
        let by_node_size = max_node_bytes.map_or(0, |bytes| RECENT_BYTES / bytes.max(1));
        by_replies.max(by_node_size)
    }

    /// Marks the job as inactive, and resets its ramp-up.
    pub(crate) fn release(&mut self) {
        *self = Self::default();
    }
}

/// A job may use what other requests leave free, and at least an equal part. With a window of 100
/// and two jobs, it gets 90 if others use 10, and 50 if they use 80.
fn fair_share(window: usize, used_by_others: usize, active_jobs: usize) -> usize {
    window.saturating_sub(used_by_others).max(window / active_jobs)
}

/// Reads are bundled only if the program has declared a maximum node size.
fn reads_per_bundle(configured: usize, max_node_bytes: Option<usize>) -> usize {
    if max_node_bytes.is_some() { configured.clamp(1, MAX_READS_PER_BUNDLE) } else { 1 }
}
