//! The application's side of a [`RandomRun`]: submits random requests, withdraws some, and removes
//! watches.

use std::time::Duration;

use arbitrary::{Arbitrary, Unstructured};
use zk_proto::{
    Chroot,
    code::{AddWatchMode, OpCode},
    fuzzing::AnyRequest,
    request::{AddWatch, Create2, Delete, Exists, GetChildren2, GetData, Request, SetData, Version, Watched},
    session::SubmitOptions,
};

use super::{
    ledger::{PendingRequest, Read},
    run::{PATHS, RandomRun},
};

/// A declared node size that is too large for a batched read.
const NEVER_BATCHED: usize = usize::MAX;

impl RandomRun {
    pub(crate) fn submit_random(&mut self) {
        let path = self.rng.choose(&PATHS);
        match self.rng.below(14) {
            0 => self.submit(&Create2::new(path, b"new"), None),
            1 => self.submit(&Delete { path, version: Version::Any }, None),
            2 => self.submit(&SetData { path, data: (&[7; 50]).into(), version: Version::Any }, None),
            3 | 4 => self.submit(&GetData::new(path), Some((Read::Data, path))),
            // An invalid path, which the session refuses.
            5 => self.submit(&GetData::new("no path"), None),
            6 | 7 => self.submit_watched(&GetData::new(path), Some(Read::Data)),
            8 => self.submit_watched(&Exists::new(path), Some(Read::Exists)),
            9 => self.submit_watched(&GetChildren2::new(path), Some(Read::Children)),
            10 => self.submit_watched(&AddWatch { path, mode: AddWatchMode::Persistent }, None),
            11 => self.submit_watched(&AddWatch { path, mode: AddWatchMode::PersistentRecursive }, None),
            _ => self.submit_arbitrary(),
        }
    }

    /// Submits a request of any type, with random paths, data, ACLs and TTLs.
    fn submit_arbitrary(&mut self) {
        let random_bytes: Vec<u8> = (0..self.rng.below(100)).map(|_| self.rng.below(256) as u8).collect();
        let Ok(request) = AnyRequest::arbitrary(&mut Unstructured::new(&random_bytes)) else { return };
        // Skip raw watch operations: they change the server's watches without the session's
        // knowledge.
        let is_about_watches = matches!(request.op(), OpCode::AddWatch | OpCode::CheckWatches | OpCode::RemoveWatches);
        if !is_about_watches {
            self.submit(&request, None);
        }
    }

    /// Draws a request's options. `root` replaces the session's chroot for that request.
    fn random_options(&mut self, is_read: bool) -> SubmitOptions {
        let root = self.rng.once_in(4).then(|| Chroot::new("/app").expect("a path"));
        let timeout = self.rng.once_in(4).then(|| Duration::from_millis(self.rng.below(5000) as u64));
        // A pinned request fails instead of being sent in a later session.
        let is_pinned = self.session.id().is_some() && self.rng.once_in(8);
        let pin = if is_pinned { self.session.id() } else { None };
        SubmitOptions { root, timeout, pin, resend: is_read && self.rng.once_in(3), ..SubmitOptions::default() }
    }

    /// Submits a request. If `read` gives its kind and path, the ledger checks the state in the
    /// reply.
    pub(crate) fn submit<R: Request>(&mut self, request: &R, read: Option<(Read, &str)>) {
        let tag = self.new_tag();
        let options = self.random_options(read.is_some());
        let read = read.map(|(read, path)| (read, self.server_path(&options, path)));
        // `submit_small` lets the session batch a read if `max_node_bytes` is small. Such a read
        // may also be resent, so declare a small size only if the options allow resending. The
        // sizes are arbitrary.
        let max_node_bytes =
            if options.resend { self.rng.choose(&[0, 1000, 1000, NEVER_BATCHED]) } else { NEVER_BATCHED };
        if let Ok(id) = self.session.submit_small(request, max_node_bytes, tag, options) {
            self.ledger.on_submit(tag, PendingRequest { id: Some(id), read, watch: None });
        }
    }

    fn submit_watched<R: Watched>(&mut self, request: &R, read: Option<Read>) {
        let tag = self.new_tag();
        let options = self.random_options(read.is_some());
        let path = self.server_path(&options, request.path());
        // The request and its watch share one tag.
        if let Ok((id, watch)) = self.session.submit_watched(request, tag, tag, options) {
            self.ledger.on_watch(tag, watch, path.clone(), request.kind());
            let read = read.map(|read| (read, path));
            self.ledger.on_submit(tag, PendingRequest { id: Some(id), read, watch: Some(tag) });
        }
    }

    fn server_path(&self, options: &SubmitOptions, path: &str) -> String {
        options.root.as_ref().unwrap_or(&self.session.config().root).to_server(path).into_owned()
    }

    pub(crate) fn new_tag(&mut self) -> u32 {
        self.last_tag += 1;
        self.last_tag
    }

    /// Cancels a random pending request, which succeeds only if it has not been sent.
    pub(crate) fn withdraw_random(&mut self) {
        // A pending `add_auth` call has no request id, and cannot be withdrawn.
        let pending: Vec<_> =
            self.ledger.pending.iter().filter_map(|(tag, pending)| Some((*tag, pending.id?))).collect();
        if !pending.is_empty() {
            let (tag, id) = self.rng.choose(&pending);
            if let Some(withdrawn) = self.session.withdraw(id) {
                assert_eq!(withdrawn, tag);
                self.ledger.on_withdraw(tag);
            } else {
                // The request was already sent. If it was waiting to be resent, it now fails with
                // `RequestError::Lost`, and the ledger must not blame a disconnect for that.
                self.ledger.withdrawn_too_late.insert(tag);
            }
        }
    }

    pub(crate) fn unwatch_random(&mut self) {
        let watches: Vec<_> = self.ledger.watches.iter().map(|(tag, watch)| (*tag, watch.id)).collect();
        if !watches.is_empty() {
            let (tag, id) = self.rng.choose(&watches);
            // `unwatch` returns `None` if the watch has already fired or its request has failed.
            // The ledger still lists such a watch until the caller polls that event.
            if let Some(removed_tag) = self.session.unwatch(id) {
                assert_eq!(removed_tag, tag);
                self.ledger.on_unwatch(tag);
            }
        }
    }
}
