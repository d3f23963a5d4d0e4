//! Builds the errors that explain why a client has no connection.
//!
//! A `ConnectFailure` lists each server's last error, such as "connection refused", and the likely
//! cause, which `is_certain` if all others are ruled out. It also reports that the *driver*, the
//! task that does the client's IO, could not start or has stopped.

use core::{
    task::{Context, Poll},
    time::Duration,
};

use super::{Client, ConnectFailure, Error, state::shared::Readiness};
use crate::session::{LossCause, State};

impl Client {
    /// For a `connect` that fails fast: waits until each server has failed once, and returns the
    /// error.
    pub(super) fn poll_all_servers_failed(&self, cx: &Context<'_>) -> Poll<Error> {
        let failed = self.session_ref.shared.poll(cx, |state| {
            if !state.session.has_failed_round() {
                return Readiness::Pending(&mut state.fail_fast_waker);
            }
            let time_disconnected = state.session.metrics().disconnected;
            Readiness::Ready(time_disconnected)
        });
        // The message shows whole milliseconds. But `connect_failure` also looks back by `waited`
        // for a cause. Rounding down could miss the first attempt, so round up.
        let round_up = |waited: Duration| Duration::from_millis(waited.as_nanos().div_ceil(1_000_000) as u64);
        failed.map(|waited| self.connect_failure(round_up(waited)).into())
    }

    /// Returns the error of `connect` if the driver could not start or has stopped.
    pub(super) fn driver_failure(&self) -> Option<Error> {
        if let Some(failure) = self.start_failure() {
            return Some(failure);
        }
        let cause = self.last_loss()?.cause;
        if !matches!(cause, LossCause::DriverStopped { .. }) {
            return None;
        }
        Some(ConnectFailure { cause: Some(cause), is_certain: true, ..self.connect_failure(Duration::ZERO) }.into())
    }

    /// Returns the error of `connect` if the system could not start the driver.
    pub(super) fn start_failure(&self) -> Option<Error> {
        let state = self.session_ref.shared.lock();
        // No `LossCause` describes a failed start, so show the reason as each server's last error.
        let reason = state.start_failure.as_deref()?;
        let servers =
            state.session.config().servers.iter().map(|server| (server.clone(), Some(reason.into()))).collect();
        Some(ConnectFailure { waited: Duration::ZERO, servers, cause: None, is_certain: true }.into())
    }

    /// Returns why the client has no connection, if it is trying to get one.
    pub(super) fn no_connection(&self) -> Option<ConnectFailure> {
        let is_connecting = matches!(self.state(), State::Connecting | State::Suspended { .. } | State::PresumedLost);
        is_connecting.then(|| self.connect_failure(self.metrics().disconnected))
    }

    /// Collects each server's last error, and the likely cause. `waited` is how long the client has
    /// had no connection.
    pub(super) fn connect_failure(&self, waited: Duration) -> ConnectFailure {
        let state = self.session_ref.shared.lock();
        let last_error =
            |server| state.server_failures.iter().find(|(known, _)| known.same_place(server)).map(|(_, text)| text);
        let servers =
            state.session.config().servers.iter().map(|server| (server.clone(), last_error(server).cloned())).collect();
        match state.session.cause_of_no_connection(waited) {
            Some((cause, is_certain)) => ConnectFailure { waited, servers, cause: Some(cause), is_certain },
            None => ConnectFailure { waited, servers, cause: None, is_certain: false },
        }
    }
}
