//! Helpers shared by the workloads of several recipes.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use zk_proto::{
    SessionId,
    client::{Client, Error, States},
    code::ErrorCode,
    recipes::ensure_path,
    session::State,
};

use crate::sim::{Oracle, Phase, Process, Violation};

/// The calls that processes are waiting for. When a world is at rest, any that is left has hung.
/// Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct PendingCalls(Rc<RefCell<Pending>>);

#[derive(Default)]
struct Pending {
    by_number: BTreeMap<u64, (u32, String)>,
    next: u64,
}

/// Marks a call as pending until this is dropped.
pub(super) struct PendingCall {
    calls: PendingCalls,
    number: u64,
}

impl PendingCalls {
    /// Notes that a process begins to wait for a call.
    pub(super) fn begin(&self, process: &Process, what: String) -> PendingCall {
        let mut pending = self.0.borrow_mut();
        pending.next += 1;
        let number = pending.next;
        pending.by_number.insert(number, (process.number(), what));
        PendingCall { calls: self.clone(), number }
    }

    /// Forgets the calls of a process that was killed.
    pub(super) fn killed(&self, process: u32) {
        self.0.borrow_mut().by_number.retain(|_, (other, _)| *other != process);
    }

    /// Returns a process that waits for this.
    pub(super) fn waiting_for(&self, what: &str) -> Option<u32> {
        self.0.borrow().by_number.values().find(|(_, other)| other == what).map(|(process, _)| *process)
    }

    /// Fails if a process still waits for a call.
    pub(super) fn check_at_rest(&self) -> Result<(), Violation> {
        match self.0.borrow().by_number.values().next() {
            Some((process, what)) => Err(Violation::new("liveness", format!("client P{process} still waits: {what}"))),
            None => Ok(()),
        }
    }
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        self.calls.0.borrow_mut().by_number.remove(&self.number);
    }
}

/// Checks that no node is left over. `reason` says why none should be.
pub(super) fn check_none_left<'a>(mut nodes: impl Iterator<Item = &'a str>, reason: &str) -> Result<(), Violation> {
    match nodes.next() {
        Some(left) => Err(Violation::new("clean-up", format!("{left} is left although {reason}"))),
        None => Ok(()),
    }
}

/// The locks or leases that clients believe to hold, by the paths of their nodes. Cheap to clone.
#[derive(Clone)]
pub(super) struct Beliefs<T>(Rc<RefCell<BTreeMap<String, T>>>);

/// Marks a lock or lease as believed to be held until this is dropped.
pub(super) struct Belief<T> {
    beliefs: Beliefs<T>,
    path: String,
}

impl<T> Default for Beliefs<T> {
    fn default() -> Self {
        Self(Rc::default())
    }
}

impl<T: Copy> Beliefs<T> {
    /// Notes that a client believes to hold `what` from now on.
    pub(super) fn hold(&self, path: &str, what: T) -> Belief<T> {
        self.0.borrow_mut().insert(path.to_owned(), what);
        Belief { beliefs: self.clone(), path: path.to_owned() }
    }

    /// Returns what clients hold rightly: their node exists.
    pub(super) fn justified(&self, oracle: &Oracle) -> Vec<T> {
        self.0.borrow().iter().filter(|(path, _)| oracle.node(path).is_some()).map(|(_, what)| *what).collect()
    }
}

impl<T> Drop for Belief<T> {
    fn drop(&mut self) {
        self.beliefs.0.borrow_mut().remove(&self.path);
    }
}

/// Returns whether the client has ended, so that it gets no other session.
pub(super) fn is_over(client: &Client) -> bool {
    let mut connected = pin!(client.connected());
    matches!(connected.as_mut().poll(&mut Context::from_waker(Waker::noop())), Poll::Ready(Err(_)))
}

/// Returns whether a client still begins new work: faults happen, and it has not ended.
pub(super) fn is_active(process: &Process, client: &Client) -> bool {
    process.phase() == Phase::Trouble && !is_over(client)
}

/// Returns whether a recipe may report this error as a refusal of the server: that of a quota or an
/// ACL of this world. Recipes send throttled requests again.
pub(super) fn is_refused(process: &Process, error: &Error) -> bool {
    process.is_refusal(error) && error.code() != Some(ErrorCode::ThrottledOp)
}

/// Returns whether a call of a recipe may give this error. A client that has ended may give any.
pub(super) fn is_expected(process: &Process, client: &Client, error: &Error) -> bool {
    matches!(error, Error::Ended { .. }) || is_over(client) || is_refused(process, error)
}

/// Reports a violation if a call must not give this error.
pub(super) fn check_error(process: &Process, check: &'static str, client: &Client, error: &Error) {
    process.ensure(is_expected(process, client, error), check, || format!("it fails: {error}"));
}

/// Waits for the first of two futures. Returns whether it was `first`.
pub(super) async fn either_of<A, B>(first: impl Future<Output = A>, second: impl Future<Output = B>) -> bool {
    let (mut first, mut second) = (pin!(first), pin!(second));
    poll_fn(|cx| {
        if first.as_mut().poll(cx).is_ready() {
            return Poll::Ready(true);
        }
        second.as_mut().poll(cx).map(|_| false)
    })
    .await
}

/// Polls a future once.
pub(super) fn now_or_never<T>(future: impl Future<Output = T>) -> Option<T> {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

/// Waits for a future, and drops it when the world reaches a phase.
pub(super) async fn before<T>(process: &Process, phase: Phase, future: impl Future<Output = T>) -> Option<T> {
    let (mut future, mut reached) = (pin!(future), pin!(process.reached(phase)));
    poll_fn(|cx| {
        if let Poll::Ready(output) = future.as_mut().poll(cx) {
            return Poll::Ready(Some(output));
        }
        reached.as_mut().poll(cx).map(|()| None)
    })
    .await
}

/// Waits for a future, and drops it after a number of polls.
pub(super) async fn for_some_polls<T>(future: impl Future<Output = T>, mut polls: usize) -> Option<T> {
    let mut future: Pin<Box<dyn Future<Output = T>>> = Box::pin(future);
    poll_fn(move |cx| {
        if polls == 0 {
            return Poll::Ready(None);
        }
        polls -= 1;
        let polled = future.as_mut().poll(cx);
        if polled.is_pending() && polls == 0 {
            return Poll::Ready(None);
        }
        polled.map(Some)
    })
    .await
}

/// Waits for a future, and drops it when all processes must leave.
pub(super) async fn unless_leaving<T>(process: &Process, future: impl Future<Output = T>) -> Option<T> {
    let mut output = None;
    either_of(async { output = Some(future.await) }, process.reached(Phase::Leaving)).await;
    output
}

/// The sessions that each process has had, in order. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Sessions(Rc<RefCell<BTreeMap<u32, Vec<SessionId>>>>);

impl Sessions {
    /// Notes the sessions of a process until its client ends.
    pub(super) async fn note(self, process: u32, mut states: States) {
        while let Some(state) = states.next().await {
            if let State::Connected { session, .. } = state {
                let mut all = self.0.borrow_mut();
                let sessions = all.entry(process).or_default();
                if sessions.last() != Some(&session) {
                    sessions.push(session);
                }
            }
        }
    }

    /// Returns the sessions of a process.
    pub(super) fn of(&self, process: u32) -> Vec<SessionId> {
        self.0.borrow().get(&process).cloned().unwrap_or_default()
    }

    /// Returns the process that a session belongs to.
    pub(super) fn owner(&self, session: SessionId) -> Option<u32> {
        self.0.borrow().iter().find(|(_, sessions)| sessions.contains(&session)).map(|(process, _)| *process)
    }
}

/// Returns the text that an entry was put with. It is in angle brackets, so that it is found in
/// Curator's framing too.
pub(super) fn content(data: &[u8]) -> String {
    let start = data.iter().position(|byte| *byte == b'<').unwrap_or(data.len());
    let text = &data[start..];
    let end = text.iter().position(|byte| *byte == b'>').map_or(text.len(), |end| end + 1);
    String::from_utf8_lossy(&text[..end]).into_owned()
}

/// Creates a child in a container once faults have ended, so that the servers do not delete the
/// container and the world comes to rest.
pub(super) async fn keep_container(process: Process, client: Client, container: String) {
    process.reached(Phase::Settling).await;
    let child = format!("{container}/{FOREIGN_CHILD}");
    while !is_over(&client) {
        let is_made = ensure_path(&client, &container, None).await.is_ok();
        let created = client.create(&child, b"").await;
        if is_made && created.map_or_else(|error| error.code() == Some(ErrorCode::NodeExists), |_| true) {
            break;
        }
        if client.sleep(Duration::from_millis(100)).await.is_err() {
            break;
        }
    }
    process.reached(Phase::Leaving).await;
}

/// A child that the recipe did not create and must ignore.
pub(super) const FOREIGN_CHILD: &str = "stranger";
