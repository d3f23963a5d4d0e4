//! Applies a batch of replies to the [`Mirror`], a cache's copy of the tree.
//!
//! After a reconnect, for example, the cache is stale and checks every node again (a *resync*). The
//! replies arrive in batches, and callers see each batch as one change. After the last one, the
//! cache is up to date.
//!
//! A batch can have two more effects:
//!
//! * **Retries.** If a read fails with `NoAuth`, the cache retries it after a back-off. A program
//!   that adds credentials or calls the cache's `synced` meanwhile triggers an *early retry*. Reads
//!   that an overloaded server has *throttled* are retried after a pause.
//! * **Another kind of watch.** The cache uses either one recursive watch, or one-shot watches on
//!   each node. If it was not allowed to watch the root, it has *fallen back* to one-shot watches.
//!   Once a reply shows that the root is readable, it tries the recursive watch again.

use super::{
    Engine,
    reads::Reply,
    watching::{FallbackReason, Watch},
};
use crate::{
    client::{Error, WindowShare},
    code::ErrorCode,
    recipes::{
        cache::{
            list_watch::LONG_LIST,
            mirror::{
                Mirror,
                reads::{Answer, ReadKind},
            },
        },
        support::retry::backoff::throttling_backoff,
    },
};

struct ReplySummary {
    progress: Progress,
    is_throttled: bool,
    /// Whether a reply lists more than `LONG_LIST` children.
    has_long_list: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// The latest resync has all its replies.
    Complete,
    /// Replies are still missing, the root is unreadable, or the client is disconnected.
    Incomplete,
    /// The server has stopped refusing reads of the root. It may have withheld events meanwhile, so
    /// the view stays stale until a new resync is complete.
    RootReadableAgain,
}

impl Engine {
    pub(super) fn handle_replies(&mut self, replies: Vec<Reply>) {
        self.handle_failed_reads(&replies);
        let summary = self.apply_replies(replies);
        if summary.progress == Progress::Complete {
            // After a lost read, the session resends even reads that set a watch, to detect one
            // that causes disconnects. No lost read is left now, so that can stop.
            self.stop_resending_watched_reads();
        }
        self.schedule_retries(&summary);
        self.adjust_watch(&summary);
    }

    fn handle_failed_reads(&mut self, replies: &[Reply]) {
        for reply in replies {
            match &reply.answer {
                // Further reads would fail too, until the next connection.
                Answer::Lost if reply.connection_number == self.connection_number => self.is_connected = false,
                Answer::Refused(Error::Server(ErrorCode::NoAuth)) => self.handle_no_auth(&reply.pending.path),
                _ => {}
            }
        }
    }

    fn handle_no_auth(&mut self, path: &str) {
        if *path == *self.root {
            // Wakes any `synced` call that waits for this retry, so that it returns the error.
            self.retry_trigger.report_failed_read();
        }
        self.early_retry.get_or_insert_with(|| {
            let client = self.client.clone();
            let retry_trigger = self.retry_trigger.clone();
            Box::pin(async move { retry_trigger.triggered(&client).await })
        });
    }

    fn apply_replies(&mut self, replies: Vec<Reply>) -> ReplySummary {
        let has_long_list = replies.iter().any(Reply::is_long_list);
        let is_throttled = replies.iter().any(|reply| reply.answer.is_throttled());
        let mut progress = Progress::Incomplete;
        self.shared.change(|state| {
            let was_root_refused = state.mirror.root_error().is_some();
            for reply in replies {
                record_reply_size(&mut self.window_share, &reply.answer, state.mirror.scope.keeps_data);
                apply_reply(reply, &mut state.mirror, &mut self.watch);
            }
            let is_root_refused = state.mirror.root_error().is_some();
            if was_root_refused && !is_root_refused {
                progress = Progress::RootReadableAgain;
            } else if self.is_connected && state.mirror.is_complete() {
                progress = Progress::Complete;
            }
            if progress == Progress::Complete {
                state.set_synced(self.resync_start_zxid);
            } else if is_throttled || is_root_refused {
                state.mark_view_stale();
            }
        });
        ReplySummary { progress, is_throttled, has_long_list }
    }

    /// Starts the timers for retries: `throttle_pause` for throttled reads, `backoff` for errors.
    fn schedule_retries(&mut self, summary: &ReplySummary) {
        let is_complete = summary.progress == Progress::Complete;
        // A complete mirror has no throttled read left to send, so it needs no pause.
        let needs_pause = summary.is_throttled && !is_complete;
        if needs_pause && self.throttle_pause.is_none() {
            self.throttle_pause = Some(throttling_backoff(&self.client));
        }
        // Even a complete mirror can have errors: the server may refuse nodes below the root.
        let has_errors = self.shared.with(|state| !state.mirror.errors().is_empty());
        if has_errors {
            self.retry_later();
        } else if is_complete {
            self.backoff.reset();
        }
    }

    fn adjust_watch(&mut self, summary: &ReplySummary) {
        if self.should_try_recursive_watch(summary) {
            self.start_new_recursive_watch();
        }
        // A root that is readable again needs a resync. But until a requested recursive watch is
        // set, the resync could miss events, so leave it to `Input::WatchAdded` in that case.
        let is_waiting_for_watch = matches!(self.watch, Watch::Recursive { watcher: None, .. });
        if summary.progress == Progress::RootReadableAgain && !is_waiting_for_watch {
            self.start_resync();
        }
    }

    /// Returns whether these replies are a reason to switch from one-shot watches.
    fn should_try_recursive_watch(&self, summary: &ReplySummary) -> bool {
        if !matches!(self.watch, Watch::PerNode(_)) {
            return false;
        }
        match self.fallback_reason {
            // A `ChildrenCache` starts with one-shot watches. They are too costly for a long child
            // list, which it would have to reread for every new or deleted child.
            None => summary.has_long_list && self.is_children_cache() && self.is_connected,
            // The client can read the root again, so it may be allowed to watch the root too.
            Some(FallbackReason::Denied) => summary.progress == Progress::RootReadableAgain,
            Some(FallbackReason::Unsupported | FallbackReason::IrrelevantEvents(_)) => false,
        }
    }
}

impl Reply {
    fn is_long_list(&self) -> bool {
        matches!(&self.answer, Answer::Children(names, _) if names.len() > LONG_LIST)
    }
}

/// Records the size of a reply, which affects how many reads the cache may have in flight.
fn record_reply_size(share: &mut WindowShare, answer: &Answer, keeps_data: bool) {
    match answer {
        // Count the data even if only the `Stat` was read, because the next read may fetch it.
        Answer::Node(node) if keeps_data => share.note_reply(node.stat.data_length.unsigned_abs() as usize),
        Answer::Lost => {}
        _ => share.note_reply(0),
    }
}

/// Applies one reply to the mirror. With one-shot watches, also stores the watch that the read has
/// set, and drops the watches of removed nodes.
fn apply_reply(reply: Reply, mirror: &mut Mirror, watch: &mut Watch) {
    let Reply { pending, answer, watcher, .. } = reply;
    let Watch::PerNode(watches) = watch else {
        mirror.handle_answer(pending, answer);
        // Removed nodes have no watches of their own to drop, so discard their paths.
        mirror.take_removed();
        return;
    };
    let path = pending.path.clone();
    let read_kind = pending.read_kind;
    mirror.handle_answer(pending, answer);
    for removed in mirror.take_removed() {
        // A removed node may have been created again.
        if !mirror.contains(&removed) {
            watches.remove(&removed);
        }
    }
    let Some(watcher) = watcher else { return };
    // Keep the watch only for a cached node, or for the missing root (a `Presence` read).
    if read_kind == ReadKind::Presence || mirror.contains(&path) {
        watches.insert(path, read_kind, watcher);
    }
}
