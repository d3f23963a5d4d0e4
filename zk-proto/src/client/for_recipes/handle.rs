//! What recipes need from a [`Client`]: its settings and counters, and the size limits for their
//! transactions.

use core::{future::Future, time::Duration};
use std::sync::Arc;

use crate::{
    Chroot,
    acl::DefaultAcl,
    client::{
        Background, Client, Error,
        handle::Caller,
        state::shared::{RefKind, SessionRef, Shared},
    },
    code::CreateMode,
    hash::HashKey,
    session::{End, SubmitErrorKind},
};

/// How long the client stops combining writes into transactions after such a batch was lost in a
/// disconnect. The size of the batch may have caused the disconnect.
const LOST_BATCH_COOLDOWN: Duration = Duration::from_secs(60);

/// Counts the failures of a client's recipes, for its [`Metrics`](crate::metrics::Metrics).
#[derive(Debug, Default)]
pub(crate) struct FailureCounts {
    pub(crate) locks_lost: u64,
    pub(crate) leaderships_lost: u64,
    /// Failures to keep a node in existence, such as a service registration.
    pub(crate) kept_node_failures: u64,
}

impl Client {
    /// Returns the client that a recipe stores and uses for its requests.
    ///
    /// The builder's request timeout does not apply to these requests, because a recipe needs their
    /// outcomes to keep its guarantees. For example, a waiter whose read timed out would lose its
    /// place in the queue. A delete that was withdrawn would leave a lock held until the session
    /// ends. A recipe can still limit a whole call, with `with_request_timeout`.
    pub(crate) fn for_recipe(&self) -> Self {
        let caller = match self.caller {
            Caller::User | Caller::Recipe => Caller::Recipe,
            Caller::RecipeTask => Caller::RecipeTask,
        };
        Self { caller, ..self.clone() }
    }

    /// Returns a client of the same session without a chroot.
    pub(crate) fn without_chroot(&self) -> Self {
        Self { root: Chroot::default(), ..self.clone() }
    }

    /// Returns the error that a new request would get if the client is closing or has ended.
    pub(crate) fn ensure_open(&self) -> Result<(), Error> {
        Ok(self.session_ref.shared.lock().check_accepts_requests(self.session_ref.kind)?)
    }

    /// Fills `bytes` from the client's seeded random generator.
    pub(crate) fn fill_random(&self, bytes: &mut [u8]) {
        self.session_ref.shared.lock().session.fill_random(bytes);
    }

    /// Returns the secret key for hash tables of paths, so that other clients cannot choose paths
    /// that collide.
    pub(crate) fn hash_key(&self) -> HashKey {
        self.session_ref.shared.lock().session.hash_key()
    }

    /// Returns a number that each call of `set_servers` increments.
    pub(crate) fn server_list_version(&self) -> u64 {
        self.session_ref.shared.lock().server_list_version
    }

    pub(crate) fn has_tls(&self) -> bool {
        #[cfg(feature = "tls")]
        return self.session_ref.shared.lock().tls.is_some();
        #[cfg(not(feature = "tls"))]
        false
    }

    /// Returns the builder's request timeout. Returns `None` in the background task of a recipe,
    /// which must finish its work however long an outage lasts.
    pub(crate) fn request_timeout(&self) -> Option<Duration> {
        if self.caller == Caller::RecipeTask { None } else { self.session_ref.request_timeout }
    }

    /// Applies the [`request_timeout`](Self::request_timeout) to a whole call of a recipe, and
    /// drops `call` if it times out. Use it only for calls that wait for servers, not for those
    /// that wait for other clients, such as a lock's holder.
    pub(crate) async fn with_request_timeout<T, E: From<Error>>(
        &self,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        match self.request_timeout() {
            // Boxed, or the future would be twice as large even without a limit.
            Some(limit) => Box::pin(self.timeout(limit, call)).await?,
            None => call.await,
        }
    }

    /// The session applies this ACL when it encodes a request, so recipes need it only to choose
    /// the ACL of a parent node, and to compute the size of a request.
    pub(crate) fn default_acl(&self) -> Option<Arc<DefaultAcl>> {
        self.session_ref.shared.lock().session.config().default_acl.clone()
    }

    /// Returns the mode in which recipes create the missing ancestors of their nodes.
    pub(crate) fn ancestor_mode(&self) -> CreateMode {
        let are_containers = self.session_ref.shared.lock().session.config().container_ancestors;
        if are_containers { CreateMode::Container } else { CreateMode::Persistent }
    }

    /// Returns how many connections the client has had.
    ///
    /// If the number has changed, data that a recipe read earlier may be out of date without any
    /// watch event, because the servers may have been restored from a backup in between.
    pub(crate) fn connection_count(&self) -> u64 {
        self.session_ref.shared.lock().recipes.connection_count
    }

    pub(crate) fn count_failure(&self, counter: fn(&mut FailureCounts) -> &mut u64) {
        *counter(&mut self.session_ref.shared.lock().recipes.failure_counts) += 1;
    }

    /// Notes that the sequence counter of `parent` is high. Returns whether that is new.
    pub(crate) fn note_high_counter(&self, parent: &str) -> bool {
        let server_path = self.root().to_server(parent).into();
        self.session_ref.shared.lock().recipes.high_counters.insert(server_path)
    }

    /// Notes that the client checks the ACL of the dead letters at `path`. Returns whether that is
    /// new.
    pub(crate) fn note_dead_letters(&self, path: &str) -> bool {
        /// A program may use a new queue for each job. Forgetting a path only repeats its check.
        const MAX_PATHS: usize = 1_024;

        let server_path: String = self.root().to_server(path).into();
        let mut state = self.session_ref.shared.lock();
        let checked = &mut state.recipes.checked_dead_letters;
        if checked.len() >= MAX_PATHS && !checked.contains(&server_path) {
            checked.clear();
        }
        checked.insert(server_path)
    }

    /// Notes that a leading candidate was dropped unchecked. Returns whether it is the first.
    pub(crate) fn note_unchecked_candidate(&self) -> bool {
        let mut state = self.session_ref.shared.lock();
        let is_first = !state.recipes.had_unchecked_candidate;
        state.recipes.had_unchecked_candidate = true;
        is_first
    }

    /// Lets `change` update [`Metrics::idle_leaders`](crate::metrics::Metrics::idle_leaders).
    pub(crate) fn with_idle_leaders(&self, change: impl FnOnce(&mut usize)) {
        change(&mut self.session_ref.shared.lock().recipes.idle_leaders);
    }

    /// Returns whether the program has closed the client. A recipe that ends for that reason has
    /// not failed.
    pub(crate) fn was_closed(&self) -> bool {
        // A closing client still accepts requests of background tasks, and would seem open to them.
        // So ask whether it accepts the user's requests.
        matches!(
            self.session_ref.shared.lock().check_accepts_requests(RefKind::User),
            Err(SubmitErrorKind::Ended(End::Closed))
        )
    }

    /// Returns `(frame_bytes, id_bytes)`: the maximum size of a request, and an estimate of how
    /// much an ACL grows when the server replaces an `auth` entry with the session's identities.
    pub(crate) fn write_sizes(&self) -> (usize, usize) {
        self.session_ref.shared.lock().session.write_sizes()
    }

    /// Lets `change` update the write credit. Recipes limit the average size of their transactions:
    /// a small one earns credit, in bytes, which a later large one can spend.
    pub(crate) fn with_write_credit<T>(&self, change: impl FnOnce(&mut u32) -> T) -> T {
        change(&mut self.session_ref.shared.lock().recipes.write_credit)
    }

    pub(crate) fn may_combine_writes(&self) -> bool {
        let state = self.session_ref.shared.lock();
        let Some(lost_at) = state.recipes.batch_lost_at else { return true };
        state.now() >= lost_at + LOST_BATCH_COOLDOWN
    }

    /// Records that a batch was lost in a disconnect.
    pub(crate) fn suspend_write_combining(&self) {
        let mut state = self.session_ref.shared.lock();
        state.recipes.batch_lost_at = Some(state.now());
    }

    /// Counts a write that a recipe cannot retry, because the program has asked to close.
    pub(crate) fn count_abandoned_write(&self) {
        self.session_ref.shared.lock().session.count_abandoned_write();
    }
}

impl Background {
    /// Returns a client without a chroot, for a task that all recipes share.
    pub(super) fn for_recipes(shared: Arc<Shared>) -> Self {
        let session_ref = Arc::new(SessionRef { shared, kind: RefKind::Background, request_timeout: None });
        Self(Client { caller: Caller::RecipeTask, ..Client::new(session_ref, Chroot::default()) })
    }
}
