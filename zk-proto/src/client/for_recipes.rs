//! The client as recipes see it: how the builder's defaults apply to them, their counters, the
//! limits of their batches, and how they learn of its end.

use core::{future::Future, task::Waker, time::Duration};
use std::sync::Arc;

use super::{
    Client, Error,
    handle::Caller,
    state::{
        shared::{RefKind, Shared},
        slots::Key,
    },
};
use crate::{
    acl::DefaultAcl,
    code::CreateMode,
    session::{
        End, SubmitErrorKind,
        late_writes::{Stall, WriteMark},
    },
};

/// The failures of a client's recipes, for its [`Metrics`](crate::metrics::Metrics).
#[derive(Debug, Default)]
pub(crate) struct FailureCounts {
    pub(crate) locks_lost: u64,
    pub(crate) leaderships_lost: u64,
    pub(crate) kept_node_failures: u64,
}

impl Client {
    /// Returns the client that a recipe keeps and makes its requests with.
    ///
    /// These requests have no default time limit. A recipe needs their outcomes to keep its
    /// guarantees: a waiter that gave up a read would lose its place, and a deletion that was
    /// withdrawn would leave a lock held for as long as the session lives.
    pub(crate) fn for_recipe(&self) -> Self {
        let caller = if self.caller == Caller::User { Caller::Recipe } else { self.caller };
        Self { caller, ..self.clone() }
    }

    /// Returns how often [`set_servers`](Self::set_servers) was called.
    pub(crate) fn lists_set(&self) -> u64 {
        self.session_ref.shared.lock().lists_set
    }

    /// Returns whether the builder was given a TLS configuration.
    pub(crate) fn has_tls(&self) -> bool {
        #[cfg(feature = "tls")]
        return self.session_ref.shared.lock().tls.is_some();
        #[cfg(not(feature = "tls"))]
        false
    }

    /// Returns the time limit of the user's calls. `None` in the background task of a recipe,
    /// which must finish its work after any outage.
    pub(crate) fn request_timeout(&self) -> Option<Duration> {
        self.session_ref.request_timeout.filter(|_| self.caller != Caller::RecipeTask)
    }

    /// Limits a whole call of a recipe by the [`request_timeout`](Self::request_timeout). Drops the
    /// future when that passes. For calls that need only the servers, and wait for no other client.
    pub(crate) async fn limit_call<T, E: From<Error>>(&self, call: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        match self.request_timeout() {
            // Boxed, or the future would be twice as large also without a limit.
            Some(limit) => Box::pin(self.timeout(limit, call)).await?,
            None => call.await,
        }
    }

    /// Returns the default access control list. The session applies it when it encodes a request;
    /// recipes need it only to choose the list of a parent, and to count bytes.
    pub(crate) fn default_acl(&self) -> Option<Arc<DefaultAcl>> {
        self.session_ref.shared.lock().session.config().default_acl.clone()
    }

    /// Returns the mode in which a recipe creates missing nodes above its own.
    pub(crate) fn ancestor_mode(&self) -> CreateMode {
        let are_containers = self.session_ref.shared.lock().session.config().container_ancestors;
        if are_containers { CreateMode::Container } else { CreateMode::Persistent }
    }

    /// Returns how many connections have served the client. What a recipe has read on one of them
    /// may be wrong on the next without any event, if the servers were restored in between.
    pub(crate) fn connections(&self) -> u64 {
        self.session_ref.shared.lock().connections
    }

    /// Returns the mark to take before a write. For `lost_write` alone.
    pub(crate) fn write_mark(&self) -> WriteMark {
        self.session_ref.shared.lock().session.write_mark()
    }

    /// See [`Session::stall_since`](crate::Session::stall_since). For `lost_write` alone.
    pub(crate) fn stall_since(&self, mark: WriteMark) -> Option<Stall> {
        self.session_ref.shared.lock().session.stall_since(mark)
    }

    /// Returns whether the create of this ephemeral node has succeeded for any caller, so that it
    /// was no late one.
    pub(crate) fn has_created(&self, path: &str, created: crate::Zxid) -> bool {
        self.session_ref.shared.lock().session.has_created(&self.root.to_server(path), created)
    }

    /// Adds one to a counter.
    pub(crate) fn count_failure(&self, counter: fn(&mut FailureCounts) -> &mut u64) {
        *counter(&mut self.session_ref.shared.lock().recipe_failures) += 1;
    }

    /// Returns whether the program has closed the client. What ends then is no failure.
    pub(crate) fn was_closed(&self) -> bool {
        matches!(self.session_ref.shared.lock().admit(RefKind::User), Err(SubmitErrorKind::Ended(End::Closed)))
    }
}

/// How long the client combines no writes after such a batch was lost with its connection, because
/// its size may have been the reason.
const AFTER_LOST_BATCH: Duration = Duration::from_secs(60);

impl Client {
    /// See [`Session::write_sizes`](crate::Session::write_sizes).
    pub(crate) fn write_sizes(&self) -> (usize, usize) {
        self.session_ref.shared.lock().session.write_sizes()
    }

    /// Passes to `change` by how many bytes recent batches have stayed below their budget.
    pub(crate) fn with_write_credit<T>(&self, change: impl FnOnce(&mut u32) -> T) -> T {
        change(&mut self.session_ref.shared.lock().write_credit)
    }

    /// Returns whether a batch may be sent as one transaction.
    pub(crate) fn may_combine_writes(&self) -> bool {
        let state = self.session_ref.shared.lock();
        state.batch_lost.is_none_or(|lost| lost + AFTER_LOST_BATCH <= state.now())
    }

    /// Notes that a batch was lost with its connection.
    pub(crate) fn note_lost_batch(&self) {
        let mut state = self.session_ref.shared.lock();
        state.batch_lost = Some(state.now());
    }
}

/// A waker that is woken when the client ends, whether or not the driver runs again, unless this is
/// dropped first. Does not keep the session open.
#[derive(Debug)]
pub(crate) struct EndHook {
    shared: Arc<Shared>,
    key: Key,
}

impl EndHook {
    pub(crate) fn new(client: &Client, waker: Waker) -> Self {
        let shared = client.session_ref.shared.clone();
        let key = shared.lock().end_hooks.get_or_insert_default().insert(Some(waker));
        Self { shared, key }
    }
}

impl Drop for EndHook {
    fn drop(&mut self) {
        // The waker is dropped after the lock is released.
        let _waker = self.shared.lock().end_hooks.as_mut().and_then(|hooks| hooks.remove(self.key));
    }
}
