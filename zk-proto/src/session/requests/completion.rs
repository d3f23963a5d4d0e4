//! Delivers a reply to the owner of its request: a caller, or the session itself.
//!
//! For example, the reply to a caller's `getData` with a watch stops the request's timeout,
//! activates the watch, and updates the statistics. It then becomes an [`Event::Reply`].

use alloc::boxed::Box;

use bytes::Bytes;

use super::{
    bundle,
    entry::{Entry, Extras, Internal, Owner, WriteKind},
};
use crate::{
    Chroot, Instant, Zxid,
    code::{ErrorCode, OpCode},
    record::ReplyHeader,
    request::MultiFailure,
    session::{
        Session,
        error::{End, RequestError, Violation},
        event::{Event, Reply},
        link::phase::Phase,
    },
    wire::Decoder,
};

impl<T, W: Clone> Session<T, W> {
    /// Ends a request with its reply. `zxid_before` is the last zxid seen before the reply.
    // Inlined to avoid copying `entry`.
    #[inline(always)]
    pub(in crate::session) fn complete(
        &mut self,
        entry: Entry<T>,
        header: &ReplyHeader,
        zxid_before: Zxid,
        body: Bytes,
    ) -> Result<(), Violation> {
        // A frame that was kept for a resend has counted towards the queue's size until now.
        self.send_queue.release_kept_frame(&entry);
        if entry.has_timeout {
            // Some timeouts exclude the wait behind other requests, so this reply restarts them.
            self.deadlines.note_reply(self.now);
            self.prune_deadlines();
        }
        if let Some(watch) = entry.watch() {
            self.complete_watch(watch, entry.op, header.err, zxid_before);
        }
        let is_from_caller = matches!(entry.owner, Owner::Caller { .. } | Owner::Detached { .. });
        if let Some(sent) = entry.sent.filter(|_| is_from_caller) {
            self.update_reply_stats(&entry, header.err, &body, sent);
            let is_get_data_or_children = bundle::fits_multi_read(entry.op);
            if is_get_data_or_children {
                // Reads may be bundled if the caller promises a small result, so check the promise.
                if header.err == ErrorCode::Ok {
                    self.check_promised_size(entry.op, entry.promised_size, body.len());
                }
            } else {
                self.track_ephemerals(&entry, header, &body);
            }
        }
        match entry.owner {
            Owner::Session(internal) => return self.complete_internal(&entry, internal, header.err, body),
            // The caller no longer waits.
            Owner::Detached { .. } => {}
            Owner::Caller { tag, root, extras, .. } => {
                let result = match header.err {
                    ErrorCode::Ok => Ok(self.build_reply(header.zxid, body, root, extras)),
                    // A body may follow an error; it has no meaning.
                    error => Err(RequestError::Server(error)),
                };
                self.events.push_back(Event::Reply { tag, result });
            }
        }
        self.end_if_sasl_required(header.err);
        Ok(())
    }

    #[inline(always)]
    fn build_reply(&self, zxid: Zxid, body: Bytes, root: Chroot, mut extras: Option<Box<Extras>>) -> Reply {
        let session = self.session_id();
        // A server without `create2` returns no `Stat`, so the client fills it in.
        let body = match extras.as_ref().and_then(|extras| extras.stat_fields) {
            Some(stat_fields) => stat_fields.complete(&body, zxid, session),
            None => body,
        };
        if body.len() >= Reply::LARGE_BYTES {
            self.record_buffer_size(&body, &mut extras);
        }
        Reply { zxid, session, body, root, extras }
    }

    #[inline(always)]
    fn update_reply_stats(&mut self, entry: &Entry<T>, error: ErrorCode, body: &Bytes, sent: Instant) {
        let caller_waits = matches!(entry.owner, Owner::Caller { .. });
        let is_ok = error == ErrorCode::Ok;
        let took_nanos = self.now.nanos_since(sent);
        self.stats.answered(entry.op, caller_waits.then_some(is_ok), took_nanos);
        if !is_ok {
            self.stats.server_error(error);
        } else if entry.op == OpCode::Multi {
            // The header of a failed transaction reports success.
            if let Some(failure) = MultiFailure::in_reply(body) {
                self.stats.server_error(failure.error);
            }
        }
    }

    #[inline(always)]
    fn track_ephemerals(&mut self, entry: &Entry<T>, header: &ReplyHeader, body: &Bytes) {
        self.ephemerals.note_reply(entry.id, entry.op, header, body, self.watches.hash_key);
        // A *receipt* is an ephemeral node that proves a write in case its reply is lost. This
        // caller gets the reply, so its receipt may be deleted.
        if entry.write_kind == WriteKind::WithReceipt && matches!(entry.owner, Owner::Caller { .. }) {
            self.handle_receipt_reply(header.err, body);
        }
    }

    /// Notes how much memory a slice of `body` keeps alive. Read buffers are reused, so `body` may
    /// lie in a buffer that was allocated for a much larger reply.
    #[cold]
    fn record_buffer_size(&self, body: &[u8], extras: &mut Option<Box<Extras>>) {
        let Phase::Ready(ready) = &self.phase else { return };
        if let Some(bytes) = ready.buffer_pool.size_of_buffer_containing(body) {
            extras.get_or_insert_default().buffer_bytes = bytes;
        }
    }

    /// Handles the reply to a request that the session has sent for itself.
    fn complete_internal(
        &mut self,
        entry: &Entry<T>,
        internal: Internal,
        error: ErrorCode,
        body: Bytes,
    ) -> Result<(), Violation> {
        match internal {
            Internal::Close => {
                // The session ends as closed, whatever the error.
                self.end(End::Closed);
                return Ok(());
            }
            Internal::FeatureFlags => self.handle_feature_reply(error, Decoder::new(body)),
            // An `exists` that asks for the size of a node.
            Internal::Measure(node) => self.handle_node_size(node, body),
            // An `exists` of a *tracker*, which detects changes of one node's children.
            Internal::TrackerStat(tracker) => self.handle_tracker_stat(tracker, error, Decoder::new(body))?,

            // `end_if_sasl_required` will end the session. The arms below would misread this error,
            // for example as a refusal of watches.
            _ if error == ErrorCode::SessionClosedRequireSaslAuth => {}

            Internal::SetWatches { persistent: true } if error == ErrorCode::Unimplemented => {
                // Either the server is older than 3.6 and is about to close the connection, or it
                // has set only the one-shot watches (`WatchManagerOptimized`).
                self.drop_persistent_watches();
            }
            // `SetMissingWatch` and `SetTrackerWatch` are `setWatches` requests for one watch.
            Internal::SetWatches { .. } | Internal::SetMissingWatch { .. } => check_watches_set(error)?,
            Internal::SetTrackerWatch(tracker) => {
                check_watches_set(error)?;
                self.watches.get_or_create().confirm_tracker_watch(tracker);
            }
            Internal::RemoveWatches { lists } => match error {
                ErrorCode::ThrottledOp => self.handle_throttled_removal(entry, lists),
                // The server is not throttling now, so retry a removal that it throttled earlier.
                // Other errors do not matter, because no watcher uses the watch.
                _ => self.retry_removal(),
            },
            Internal::DeleteReceipt { path_hash } if error == ErrorCode::Ok => self.ephemerals.note_deleted(path_hash),
            // A failed delete needs no retry: the recipe deletes its receipt too.
            Internal::DeleteReceipt { .. } | Internal::Sync | Internal::Auth(_) => {}
        }
        self.end_if_sasl_required(error);
        Ok(())
    }
}

fn check_watches_set(error: ErrorCode) -> Result<(), Violation> {
    if error == ErrorCode::Ok { Ok(()) } else { Err(Violation::Refused { operation: "set watches", error }) }
}
