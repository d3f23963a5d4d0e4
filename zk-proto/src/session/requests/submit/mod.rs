//! Submits requests to the send queue.
//!
//! A request is validated, and then encoded into the queue's buffer as a [`Draft`]. Only then is
//! its size known, so the draft is either enqueued or discarded. The caller's *tag* comes back with
//! the reply.
//!
//! These steps are inlined, because copying just-written structs for a call stalls the processor.

mod checks;
#[cfg(feature = "client")]
mod client_hooks;
pub(super) mod draft;
mod withdraw;

use alloc::boxed::Box;
use core::time::Duration;

use super::{
    bundle::limits::PromisedSize,
    capabilities::keeper,
    entry::{Extras, Internal, Owner, RequestId},
};
use crate::{
    Chroot, SessionId,
    code::{AddWatchMode, OpCode},
    request::{Request, Watched},
    session::{
        Session,
        error::{SubmitError, SubmitErrorKind},
        frames::{next_xid, xid},
        watches::{WatchId, WireMode},
    },
    wire::Encoder,
};
use draft::Draft;

/// `submit_small` ignores a size this large, and then acts as a plain `submit`.
const NO_SIZE_PROMISE: usize = usize::MAX;

/// Options of a request. Later versions may have more fields: end a literal with
/// `..SubmitOptions::default()`.
#[derive(Clone, Debug, Default)]
pub struct SubmitOptions {
    /// The chroot of its paths. `None` for the chroot of the configuration.
    pub root: Option<Chroot>,
    /// The time limit, which starts when the session next learns the time. `None` for no limit. A
    /// request that was sent by then may still be applied.
    pub timeout: Option<Duration>,
    /// The session that the request depends on. In another session, it is not sent and fails with
    /// [`RequestError::SessionChanged`](crate::session::RequestError::SessionChanged).
    pub pin: Option<SessionId>,
    /// Whether to send the request again if the link is lost before the reply and the session is
    /// resumed. Use it only for reads, because a write may have been applied already.
    ///
    /// Resending stops in two cases. First, if the server violates the protocol twice while this is
    /// the oldest request in flight, its reply would break the next link too. The request then
    /// fails with [`RequestError::Lost`](crate::session::RequestError::Lost).
    ///
    /// Second, if links are repeatedly lost with the request in flight, it is sent alone. If the
    /// losses continue, it fails with
    /// [`LostRepeatedly`](crate::session::RequestError::LostRepeatedly).
    pub resend: bool,
}

impl<T, W: Clone> Session<T, W> {
    /// Queues a request. Requests are sent in the order of these calls, at once or when there is a
    /// link.
    ///
    /// # Errors
    ///
    /// Returns the reason and the tag when the request is invalid, too large or bound to another
    /// session, or when the send queue is full or the session has ended. Then nothing is sent, and
    /// no event follows.
    #[inline]
    pub fn submit<R: Request + ?Sized>(
        &mut self,
        request: &R,
        tag: T,
        options: SubmitOptions,
    ) -> Result<RequestId, SubmitError<T>> {
        self.submit_small(request, NO_SIZE_PROMISE, tag, options)
    }

    /// Queues a request as [`submit`](Self::submit) does, with the promise that the data of a
    /// [`GetData`](crate::request::GetData), or the encoded names of a
    /// [`GetChildren`](crate::request::GetChildren), have at most `bytes`. For other requests, and
    /// above about 512 KiB, the promise is ignored.
    ///
    /// The session combines consecutive queued reads of this kind into one `multiRead`: up to
    /// [`bundled_reads`](crate::Limits::bundled_reads) of them, whose promises add up to 1 MiB.
    /// Each gets its own reply, and is [sent again](SubmitOptions::resend) if the link is lost.
    ///
    /// A false promise can exhaust a server's heap, because the server builds the reply in one
    /// piece. So if a result is larger than promised, the session ignores later promises below that
    /// result's size. It tracks one such size for child lists and one for data, which
    /// [`oversized_node_bytes`](crate::metrics::Metrics::oversized_node_bytes) reports.
    ///
    /// # Errors
    ///
    /// As [`submit`](Self::submit).
    #[inline]
    pub fn submit_small<R: Request + ?Sized>(
        &mut self,
        request: &R,
        bytes: usize,
        tag: T,
        mut options: SubmitOptions,
    ) -> Result<RequestId, SubmitError<T>> {
        let promised_size = PromisedSize::new(bytes).filter(|_| request.can_be_bundled());
        // A read with a promised size may share a `multiRead` with others. If their combined size
        // causes a disconnect, the read must be resent instead of failing.
        options.resend |= promised_size.is_some();
        let root = options.root.take().unwrap_or_else(|| self.config.root.clone());
        if let Err(reason) = self.check_submission(request, &options) {
            return Err(SubmitError { tag, reason });
        }

        // The opcodes inside a multi, which the results in its reply must match.
        let ops = request.inner_ops();
        // An empty multi or `multiRead` crashes ClickHouse Keeper, so another request replaces it.
        let is_empty_multi = ops.as_deref().is_some_and(<[_]>::is_empty);
        let op = if is_empty_multi { keeper::substitute_op(request.op()) } else { request.op() };
        let encode = |out: &mut Encoder<'_>| {
            if is_empty_multi { keeper::encode_substitute(op, out) } else { request.encode(out) }
        };
        let watch_flag = false;
        let mut draft = match self.encode_draft(op, &root, watch_flag, encode) {
            Ok(draft) => draft,
            Err(reason) => return Err(SubmitError { tag, reason }),
        };

        // An old server may lack an operation inside a multi, so record the newest one.
        draft.required_op = request.latest_op();
        draft.promised_size = promised_size.filter(|_| self.bundling.trusts_promise(request.op(), bytes));
        // The session tracks its ephemeral nodes, but a create or delete counts only once its reply
        // arrives. So note them under the id that `enqueue_draft` will assign.
        let id = RequestId(self.last_request_id + 1);
        let path_hash_key = self.watches.hash_key;
        self.ephemerals.note_request(id, request, &root, path_hash_key);
        let watch = None;
        Ok(self.enqueue_draft(draft, root, tag, watch, ops, &options))
    }

    /// Queues a request that leaves a watch if it succeeds. An exists also leaves one if the node
    /// does not exist.
    ///
    /// The watch is set once the reply has arrived. If the request fails otherwise, there is no
    /// watch. A one-shot watch ends with its event, a persistent one when it is given up, and every
    /// watch with the session. All survive a lost link.
    ///
    /// # Errors
    ///
    /// As [`submit`](Self::submit). The watch is dropped then.
    pub fn submit_watched<R: Watched + ?Sized>(
        &mut self,
        request: &R,
        tag: T,
        watch: W,
        options: SubmitOptions,
    ) -> Result<(RequestId, WatchId), SubmitError<T>> {
        let root = options.root.as_ref().unwrap_or(&self.config.root).clone();
        let path = root.to_server(request.path());
        if let Err(reason) = self.check_submission(request, &options).and_then(|()| self.check_watch_limits(&path)) {
            return Err(SubmitError { tag, reason });
        }
        let kind = request.kind();
        // Before 3.9, a new watch replaces a persistent one on the same path. To prevent that, the
        // request may have to go without its watch flag, or ask for a recursive watch.
        let (wire_mode, path_lookup) = self.watches.get_or_create().wire_mode(kind, &path);
        let encode = |out: &mut Encoder<'_>| match wire_mode {
            // The request is an `addWatch`. Replace its mode.
            WireMode::Recursive => {
                out.path(request.path());
                out.put(&AddWatchMode::PersistentRecursive);
            }
            WireMode::AsRequested | WireMode::WithoutFlag => request.encode(out),
        };
        let watch_flag = wire_mode != WireMode::WithoutFlag;
        let draft = match self.encode_draft(request.op(), &root, watch_flag, encode) {
            Ok(draft) => draft,
            Err(reason) => return Err(SubmitError { tag, reason }),
        };
        // `path_lookup` saves a second search for the path.
        let watch_id = self.watches.get_or_create().add_pending(kind, wire_mode, &path, path_lookup, &root, watch);
        let ops = None;
        Ok((self.enqueue_draft(draft, root.clone(), tag, Some(watch_id), ops, &options), watch_id))
    }

    #[inline(always)]
    fn encode_draft(
        &mut self,
        op: OpCode,
        root: &Chroot,
        watch_flag: bool,
        encode: impl FnOnce(&mut Encoder<'_>),
    ) -> Result<Draft, SubmitErrorKind> {
        let default_acl = self.config.default_acl.as_deref();
        let draft = self.send_queue.draft(self.next_xid, op, root, default_acl, watch_flag, encode);
        if let Err(reason) = self.check_size(&draft) {
            self.send_queue.discard(draft);
            return Err(reason);
        }
        Ok(draft)
    }

    #[inline(always)]
    fn enqueue_draft(
        &mut self,
        draft: Draft,
        root: Chroot,
        tag: T,
        watch: Option<WatchId>,
        ops: Option<Box<[OpCode]>>,
        options: &SubmitOptions,
    ) -> RequestId {
        // The draft was encoded with `next_xid`. Advance it only now that the draft is accepted.
        self.take_xid();
        let id = self.take_request_id();
        let pin = options.pin;
        let extras = (pin.is_some() || ops.is_some()).then(|| Box::new(Extras { pin, ops, ..Extras::default() }));
        let owner = Owner::Caller { tag, root, extras, watch };
        self.send_queue.push(draft, id, owner, options.resend, options.timeout.is_some());
        if let Some(timeout) = options.timeout {
            self.deadlines.add(id, timeout);
        }
        id
    }

    /// Returns the next xid. Zero and the negative ones are reserved by the protocol.
    pub(in crate::session) fn take_xid(&mut self) -> i32 {
        next_xid(&mut self.next_xid)
    }

    pub(super) fn take_request_id(&mut self) -> RequestId {
        self.last_request_id += 1;
        RequestId(self.last_request_id)
    }

    /// Queues one of the session's own requests.
    pub(in crate::session) fn submit_internal(
        &mut self,
        op: OpCode,
        internal: Internal,
        encode: impl FnOnce(&mut Encoder<'_>),
    ) {
        // `setWatches` and auth requests have reserved xids.
        let is_set_watches = matches!(internal, Internal::SetMissingWatch { .. } | Internal::SetTrackerWatch(_));
        let xid = match internal {
            Internal::Auth(_) => xid::AUTH,
            _ if is_set_watches => xid::SET_WATCHES,
            _ => self.take_xid(),
        };
        let id = self.take_request_id();
        let draft = self.send_queue.draft_plain(xid, op, encode);
        // Keep the frames of these requests, which are retried if the server throttles them.
        let resend = is_set_watches || matches!(internal, Internal::RemoveWatches { .. });
        let has_timeout = false;
        self.send_queue.push(draft, id, Owner::Session(internal), resend, has_timeout);
    }
}
