//! Withdraws requests and watches that their callers no longer want.
//!
//! An unsent request usually leaves the send queue, and the caller gets back its *tag* (`T`). But a
//! later one-shot watch may rely on the events of the request's persistent watch. The request is
//! then only *detached* from its caller, and is still sent.

use crate::{
    code::OpCode,
    session::{
        Event, RequestError, Session,
        requests::{
            entry::{Owner, RequestId},
            send_queue::Removed,
        },
        watches::WatchId,
    },
};

impl<T, W: Clone> Session<T, W> {
    /// Withdraws a request that was not sent yet, and its watch. Returns the request's tag. No
    /// event follows for it.
    ///
    /// Returns `None` if it is too late. The event of the request then still follows, but the
    /// request is not [sent again](crate::session::SubmitOptions::resend), unless it is a `sync`.
    pub fn withdraw(&mut self, request: RequestId) -> Option<T> {
        let can_withdraw = self.send_queue.get_mut(request).is_some_and(|entry| {
            let is_internal = matches!(entry.owner, Owner::Session(_));
            // A request that awaits a resend may have been applied, so it cannot be withdrawn.
            entry.sent.is_none() && !is_internal
        });
        if !can_withdraw {
            self.stop_resending(request);
            return None;
        }
        let removed = self.cancel_if_queued(request)?;
        if removed.has_timeout {
            self.prune_deadlines();
        }
        // There is no tag if an earlier withdrawal or timeout has detached the request.
        let tag = removed.tag?;
        self.stats.withdrawn(removed.op);
        Some(tag)
    }

    /// Gives up a watch, whether or not its request was answered, and removes it from the server
    /// unless another watcher uses it.
    ///
    /// Returns `None` if the watch no longer exists. Events of the watch may already be in the
    /// queue.
    pub fn unwatch(&mut self, watch: WatchId) -> Option<W> {
        let (handle, removal) = self.watches.get_or_create().give_up(watch)?;
        self.remove_from_server(removal);
        Some(handle)
    }

    /// Ensures that a request is not resent, because its caller no longer waits for the reply. If
    /// the request is already queued to be resent, it fails with `Lost`.
    ///
    /// Has no effect on a `sync`, which later reads rely on, or on a request without a caller: one
    /// that is internal or detached.
    pub(crate) fn stop_resending(&mut self, request: RequestId) {
        let queued = self.send_queue.get_mut(request);
        let is_queued_for_resend = queued.as_ref().is_some_and(|entry| entry.sent.is_some());
        let Some(entry) = queued.or_else(|| self.phase.in_flight_mut(request)) else { return };
        let has_caller = matches!(entry.owner, Owner::Caller { .. });
        if entry.op == OpCode::Sync || !has_caller {
            return;
        }
        if is_queued_for_resend {
            self.fail_queued(request, RequestError::Lost);
        } else {
            entry.resend = false;
        }
    }

    pub(in crate::session::requests) fn fail_queued(&mut self, request: RequestId, error: RequestError) {
        let Some(removed) = self.cancel_if_queued(request) else { return };
        if removed.has_timeout {
            self.prune_deadlines();
        }
        self.stats.failed(removed.op, error);
        if let Some(tag) = removed.tag {
            self.events.push_back(Event::Reply { tag, result: Err(error) });
        }
    }

    /// Dequeues a request, or detaches it if other watches depend on its watch. Follow this with
    /// `prune_deadlines` if the request's timeout is still running.
    pub(in crate::session) fn cancel_if_queued(&mut self, request: RequestId) -> Option<Removed<T>> {
        let entry = self.send_queue.get_mut(request)?;
        let needed_watch = entry.watch().filter(|watch| self.watches.is_needed_by_other_watches(*watch));
        let Some(watch) = needed_watch else { return self.dequeue_with_watch(request) };

        let has_timeout = core::mem::take(&mut entry.has_timeout);
        let tag = entry.detach_caller().tag;
        let detached = Removed { op: entry.op, tag, watch: None, has_timeout, sent: entry.sent.is_some() };
        // The watch is not on the server yet, so `give_up` returns no removal to send.
        self.watches.get_or_create().give_up(watch);
        Some(detached)
    }

    fn dequeue_with_watch(&mut self, request: RequestId) -> Option<Removed<T>> {
        let removed = self.send_queue.remove(request)?;
        // The server will never set this watch, so `cancel` drops its record at once. If the server
        // has an earlier watch on the same path that no caller needs now, remove that one too.
        let removal = removed.watch.and_then(|watch| self.watches.get_or_create().cancel(watch));
        self.remove_from_server(removal);
        Some(removed)
    }
}
