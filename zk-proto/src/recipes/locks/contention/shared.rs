//! Lets the calls of one client share one contender for an exclusive lock.
//!
//! If each call had a node, each would list the nodes of all others. So the calls take [`Turns`], and
//! only the first contends. Its turn lasts until its node's delete is queued, or its guard is lost.
//!
//! If the contending call is cancelled, the next call takes over its attempt and its place in the
//! queue. Otherwise calls with a time limit would keep starting at the end of the queue, and time
//! out.

use core::ptr::fn_addr_eq;
use std::sync::Arc;

use super::{Acquired, ContenderQueue, NamingRules, WaitReason, WhenBusy};
use crate::{
    Chroot, SessionId,
    client::{Error, ErrorKind},
    recipes::{
        requests::session::wait_for_session_end,
        tasks::{
            futures::{BoxFuture, first},
            observable::Observable,
            registry::PerPath,
            turns::{Turn, Turns},
        },
    },
    record::Acl,
};

/// What two calls must have in common for the node of one to serve the other.
#[derive(PartialEq)]
pub(crate) struct ContenderOptions {
    session: SessionId,
    root: Chroot,
    naming: NamingRules,
    custom_prefix: Option<Arc<str>>,
    data: Arc<[u8]>,
    acl: Option<Arc<[Acl]>>,
    has_fast_handover: bool,
}

/// A function can have two addresses. That would only give the client a second contender.
impl PartialEq for NamingRules {
    fn eq(&self, other: &Self) -> bool {
        fn_addr_eq(self.prefix, other.prefix)
            && fn_addr_eq(self.parse, other.parse)
            && fn_addr_eq(self.is_blocking, other.is_blocking)
    }
}

type Attempt = BoxFuture<'static, Result<Option<Acquired>, Error>>;

struct SharedContender {
    turns: Turns,
    wait_reason: WaitReason,
    state: Observable<SharedState>,
}

#[derive(Default)]
struct SharedState {
    /// How many calls have not returned yet.
    calls: usize,
    /// The attempt of a cancelled call, until the next call continues it.
    left_attempt: Option<Attempt>,
    /// A foreign contender takes a session timeout to fail an attempt. So that error also goes to the
    /// calls up to this number, which were waiting during that attempt.
    foreign_error: Option<(u64, Error)>,
}

impl Default for SharedContender {
    fn default() -> Self {
        Self { turns: Turns::default(), wait_reason: WaitReason::new(), state: Observable::new(SharedState::default()) }
    }
}

impl ContenderQueue {
    pub(crate) fn options(&self, session: SessionId) -> ContenderOptions {
        ContenderOptions {
            session,
            root: self.client.root().clone(),
            naming: self.naming,
            custom_prefix: self.custom_prefix.clone(),
            data: self.data.clone(),
            acl: self.acl.clone(),
            has_fast_handover: self.has_fast_handover,
        }
    }

    /// Tells a call that ends what its shared contender has seen.
    pub(crate) fn copy_wait_reason(&self, shared: &WaitReason, began_connected: bool) {
        // In an outage, a rival from before the call proves nothing.
        if began_connected || self.client.state().is_connected() {
            self.wait_reason.copy_from(shared);
        }
    }

    /// Returns whether a call of this client waits. The server may not have its node yet.
    pub(super) fn has_waiting_call(&self) -> bool {
        let Some(session) = self.client.session().filter(|_| self.shares_contender) else { return false };
        PerPath::<_, SharedContender>::get(&self.client, &self.path, &self.options(session))
            .is_some_and(|shared| shared.state.with(|state| state.calls > 0))
    }

    /// Waits for the call's turn, and then for the lock.
    pub(super) async fn join_in_turn(&self, session: SessionId) -> Result<Option<Acquired>, Error> {
        let mut call = Call::begin(self, session);
        if !call.turn.has_come() {
            first! {
                () = call.turn.wait() => {},
                error = wait_for_session_end(&self.client, session) => return Err(error),
            }
        }
        call.contend(session).await
    }
}

struct Call<'a> {
    queue: &'a ContenderQueue,
    shared: Arc<PerPath<ContenderOptions, SharedContender>>,
    attempt: Option<Attempt>,
    began_connected: bool,
    turn: Arc<Turn>,
}

impl<'a> Call<'a> {
    fn begin(queue: &'a ContenderQueue, session: SessionId) -> Self {
        let shared = PerPath::<_, SharedContender>::get_or_default(&queue.client, &queue.path, queue.options(session));
        shared.state.with(|state| state.calls += 1);
        let turn = Arc::new(shared.turns.join(shared.clone()));
        Self { queue, shared, attempt: None, began_connected: queue.client.state().is_connected(), turn }
    }

    async fn contend(&mut self, session: SessionId) -> Result<Option<Acquired>, Error> {
        if let Some((last, error)) = self.shared.state.with(|state| state.foreign_error.clone())
            && self.turn.number() <= last
        {
            return Err(error);
        }
        let last_call = self.shared.turns.last_number();
        let attempt = self.shared.state.with(|state| state.left_attempt.take()).unwrap_or_else(|| {
            let queue = self.queue.recording(&self.shared.wait_reason);
            Box::pin(async move { queue.join_alone(session, WhenBusy::Wait).await })
        });
        let mut result = self.attempt.insert(attempt).await;
        self.attempt = None;
        match &mut result {
            Ok(Some(acquired)) => {
                // The holder is the rival of the later calls.
                self.shared.wait_reason.record();
                acquired.own.set_client(&self.queue.client);
                acquired.own.keep_turn(self.turn.clone());
            }
            Err(error) if matches!(error.kind(), ErrorKind::ForeignContender { .. }) => {
                self.shared.state.with(|state| state.foreign_error = Some((last_call, error.clone())));
            }
            Ok(None) | Err(_) => {}
        }
        result
    }
}

impl Drop for Call<'_> {
    /// Runs before `turn` is dropped, so the next call finds the attempt.
    fn drop(&mut self) {
        self.queue.copy_wait_reason(&self.shared.wait_reason, self.began_connected);
        // Dropped outside the mutex, which deletes its node.
        let _unwanted = self.shared.state.with(|state| {
            state.calls -= 1;
            state.left_attempt = state.left_attempt.take().or(self.attempt.take());
            state.left_attempt.take_if(|_| state.calls == 0)
        });
    }
}
