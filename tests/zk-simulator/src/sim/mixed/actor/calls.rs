//! Awaits, detaches or cancels calls at random, as applications do, and checks their outcomes.
//!
//! The argument `what` describes a call in traces and messages.

use std::future::{Future, IntoFuture};
use std::time::Duration;

use bytes::Bytes;
use zk_proto::{
    SessionId, Zxid,
    client::{Call, Client, Error},
    record::Stat,
    request::Request,
};

use super::Actor;
use crate::sim::check::exceptions::Exception;
use crate::{
    Rng,
    sim::{NodeState, Violation, futures::cancel_on, mixed::ledger::WriteOutcome, names, report::ensure},
};

/// What the application does with a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    /// Awaits it.
    Await,
    /// Sends it, then awaits the response.
    Send,
    /// Sends it, and drops the response future. A write stays queued.
    Detach,
    /// Queues it with `send`, and withdraws it before it is transmitted.
    Drop,
    /// Awaits it for some time, then drops it.
    Abandon(Duration),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct CallMode {
    pub(super) style: Style,
    pub(super) timeout: Option<Duration>,
    /// Whether the call is restricted to the current session.
    pub(super) is_pinned_to_session: bool,
}

impl CallMode {
    pub(super) fn random(rng: &mut Rng) -> Self {
        let style = match rng.below(12) {
            0 => Style::Detach,
            1 => Style::Drop,
            2 | 3 => Style::Abandon(rng.millis(0, 300)),
            4..=6 => Style::Send,
            _ => Style::Await,
        };
        let timeout = rng.once_in(4).then(|| rng.millis(1, 3_000));
        Self { style, timeout, is_pinned_to_session: rng.once_in(8) }
    }
}

#[derive(Debug)]
pub(super) enum CallOutcome<T> {
    Returned(Result<T, Error>),
    /// It was dropped before the driver could transmit it.
    Cancelled,
    /// The application did not wait for the response.
    Ignored,
}

async fn make_call<R: Request, T>(client: &Client, call: Call<'_, R, T>, mode: CallMode) -> CallOutcome<T> {
    let call = match mode.timeout {
        Some(timeout) => call.timeout(timeout),
        None => call,
    };
    let call = match client.session() {
        Some(session) if mode.is_pinned_to_session => call.in_session(session),
        Some(_) | None => call,
    };
    match mode.style {
        Style::Await => CallOutcome::Returned(call.await),
        Style::Send => CallOutcome::Returned(call.send().await),
        Style::Detach => {
            drop(call.send());
            CallOutcome::Ignored
        }
        Style::Drop => {
            // The simulator has one thread, so the driver cannot run between these two steps.
            call.send().withdraw();
            CallOutcome::Cancelled
        }
        Style::Abandon(time_limit) => cancel_on(call.into_future(), client.sleep(time_limit))
            .await
            .map_or(CallOutcome::Ignored, CallOutcome::Returned),
    }
}

/// What the client knew when it made a request.
pub(super) struct KnownBeforeCall {
    pub(super) session: Option<SessionId>,
    pub(super) zxid: Zxid,
}

impl KnownBeforeCall {
    /// No prior knowledge, so a reply may show a committed state of any age.
    pub(super) const NOTHING: Self = Self { session: None, zxid: Zxid(0) };
}

/// What a reply shows of a node.
#[derive(Clone, Copy)]
pub(super) enum Observed<'a> {
    Missing,
    Stat(&'a Stat),
    Data(&'a [u8], &'a Stat),
}

impl<'a> Observed<'a> {
    pub(super) fn from_exists(stat: Option<&'a Stat>) -> Self {
        stat.map_or(Self::Missing, Self::Stat)
    }

    fn stat(self) -> Option<&'a Stat> {
        match self {
            Self::Missing => None,
            Self::Stat(stat) | Self::Data(_, stat) => Some(stat),
        }
    }

    /// `node` is a committed state, or `None` if the node did not exist.
    fn agrees_with(self, node: Option<&NodeState>) -> bool {
        let Some(node) = node else { return matches!(self, Self::Missing) };
        match self {
            Self::Missing => false,
            Self::Stat(stat) => node.is_shown_by(stat),
            Self::Data(data, stat) => node.is_shown_by(stat) && node.data.as_deref().unwrap_or_default() == data,
        }
    }
}

impl Actor {
    pub(super) fn draw_call_mode(&self) -> CallMode {
        self.process.rng(CallMode::random)
    }

    pub(super) fn count_error(&self, error: &Error) {
        self.process.count_in("error", names::error(error));
        if let Some(code) = error.code() {
            self.process.count_in("code", names::code(code));
        }
    }

    /// Awaits a future. Meanwhile it is listed in the ledger, so that a call that hangs is
    /// reported.
    pub(super) async fn track_pending<T>(&self, what: &str, future: impl Future<Output = T>) -> T {
        let call_id = self.shared.borrow_mut().ledger.begin_call(self.process.number(), what, self.process.now());
        let output = future.await;
        self.shared.borrow_mut().ledger.end_call(call_id);
        output
    }

    /// Makes a call in a random way. Returns its result, if it has succeeded and the application
    /// has waited for it.
    pub(super) async fn call_in_random_mode<R: Request, T>(&self, what: &str, call: Call<'_, R, T>) -> Option<T> {
        match self.call(what, call, self.draw_call_mode()).await {
            CallOutcome::Returned(result) => result.ok(),
            CallOutcome::Cancelled | CallOutcome::Ignored => None,
        }
    }

    /// Makes a call, and checks that it returns within its timeout.
    pub(super) async fn call<R: Request, T>(&self, what: &str, call: Call<'_, R, T>, mode: CallMode) -> CallOutcome<T> {
        let begun = self.process.now();
        let outcome = self.track_pending(what, make_call(&self.client, call, mode)).await;
        // A process that the simulator has paused cannot meet its deadlines.
        if !self.process.has_paused_since(begun) {
            self.process.expect(check_timeout(what, mode.timeout, self.process.now().saturating_since(begun)));
        }
        if let CallOutcome::Returned(Err(error)) = &outcome {
            self.count_error(error);
            self.process.note(|| format!("{what}: {error}"));
        }
        outcome
    }

    /// Makes a write, and checks the reported outcome against the committed history. `payload` is
    /// the data that `call` writes, and identifies the write in that history.
    ///
    /// Returns `None` if the call has failed, or if `mode` has dropped or detached it.
    pub(super) async fn checked_write<R: Request, T>(
        &self,
        what: String,
        payload: &Bytes,
        call: Call<'_, R, T>,
        mode: CallMode,
    ) -> Option<T> {
        self.record_write(payload, &what);
        self.process.note(|| format!("{what}, {:?}", mode.style));
        let (outcome, result) = match self.call(&what, call, mode).await {
            CallOutcome::Returned(result) => (WriteOutcome::of(&result), result.ok()),
            CallOutcome::Cancelled => {
                self.process.count("write taken back");
                (WriteOutcome::NotApplied, None)
            }
            CallOutcome::Ignored => {
                let name = if mode.style == Style::Detach { "write detached" } else { "write abandoned" };
                self.process.count(name);
                (WriteOutcome::InDoubt, None)
            }
        };
        self.record_outcome(payload, outcome);
        result
    }

    pub(super) fn record_write(&self, payload: &Bytes, what: &str) {
        self.shared.borrow_mut().ledger.begin_write(self.process.number(), payload, what);
    }

    /// Records the outcome of a write in the ledger, which checks it against the committed history.
    pub(super) fn record_outcome(&self, payload: &Bytes, outcome: WriteOutcome) {
        let checked =
            self.process.oracle(|oracle| self.shared.borrow_mut().ledger.record_outcome(payload, outcome, oracle));
        self.process.expect(checked);
    }

    pub(super) fn known_before_call(&self) -> KnownBeforeCall {
        KnownBeforeCall { session: self.client.session(), zxid: self.client.last_zxid() }
    }

    /// Checks that a reply shows a state that the node really had, and none older than what the
    /// client knew `before`.
    pub(super) fn check_against_history(&self, path: &str, observed: Observed<'_>, before: &KnownBeforeCall) {
        let stat = observed.stat();
        let path = self.server_path(path);
        // Reads are monotonic only within a session. After a change of session, any state is valid.
        let is_same_session = before.session.is_some() && before.session == self.client.session();
        let from = if is_same_session { before.zxid } else { Zxid(0) };
        let checked = self.process.oracle(|oracle| {
            let states = oracle.states(&path, from, oracle.last());
            let was_committed = states.iter().any(|state| observed.agrees_with(*state));
            ensure(was_committed, "reads", || {
                format!("a reply shows {path} as {stat:?}, which matches none of its states since {from}: {states:?}")
            })
        });
        self.process.expect(checked);
        if let Some(stat) = stat {
            self.check_watches_fired_first(&path, stat);
        }
    }

    /// Checks that watches have fired before a reply shows the change.
    fn check_watches_fired_first(&self, server_path: &str, stat: &Stat) {
        // If the server has throttled `setWatches` after a reconnect, the watches are not yet
        // restored, so a reply may show a change before its event.
        if self.process.allow_if(self.process.was_set_watches_throttled(), Exception::ThrottledSetWatches) {
            return;
        }
        let mut watch_set = self.watch_set.borrow_mut();
        let events_checked = watch_set.poll_events(&self.process, self.client.session());
        self.process.expect(events_checked);
        let checked = self.process.oracle(|oracle| watch_set.check_fired_before_read(server_path, stat, oracle));
        self.process.expect(checked);
    }
}

/// Checks that a call with a timeout ended in time. Allows 10 % for a slow clock, plus 10 ms.
fn check_timeout(what: &str, limit: Option<Duration>, took: Duration) -> Result<(), Violation> {
    let is_late = limit.is_some_and(|limit| took > limit * 11 / 10 + Duration::from_millis(10));
    ensure(!is_late, "time limits", || format!("{what} took {took:?}, its limit is {limit:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_may_exceed_its_timeout_by_a_tenth() {
        let limit = Some(Duration::from_secs(1));
        for (took_ms, is_valid) in [(1, true), (1_100, true), (1_200, false)] {
            assert_eq!(check_timeout("get", limit, Duration::from_millis(took_ms)).is_ok(), is_valid, "{took_ms}");
            assert_eq!(check_timeout("get", None, Duration::from_millis(took_ms)), Ok(()));
        }
    }
}
