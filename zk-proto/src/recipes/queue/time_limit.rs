//! The time limit of a take.
//!
//! A take that returns `None` tells its caller that it has found no free item. So the caller's
//! limit ends only the wait for an item, and never a request. If servers do not answer, or other
//! consumers keep getting the items first, the take fails instead.

use std::{
    future::pending,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use super::{entries::store::TIMED_OUT_UNAPPLIED, take::WaitLimit};
use crate::{
    Instant,
    client::{Client, Error, ErrorKind},
    recipes::tasks::futures::BoxFuture,
};

/// How long a take still competes for items after its limit. It is long enough for a burst of
/// consumers with a limit of zero to get an item each.
const RACE_GRACE: Duration = Duration::from_secs(1);

pub(super) struct TimeLimit {
    /// Ends a wait for an item or for other consumers.
    pub(super) for_item: WaitLimit,
    /// Ends a wait for a server.
    pub(super) for_server: WaitLimit,
}

impl TimeLimit {
    pub(super) fn unlimited() -> Self {
        Self { for_item: WaitLimit::unlimited(), for_server: WaitLimit::unlimited() }
    }

    /// After `limit`, the take waits for a server only until the client is cut off, and for at most
    /// the request timeout.
    pub(super) fn after(client: &Client, limit: Duration) -> Self {
        let races = RaceLimit { start: client.driver_time(), limit, first_late_loss: None };
        let for_item = WaitLimit::after(client, limit).with_races(races);
        let passed = client.sleep(limit);
        let client = client.clone();
        let overdue = async move {
            passed.await?;
            match client.unless_cut_off(pending::<Result<(), Error>>()).await {
                Some(Err(error)) if !matches!(error.kind(), ErrorKind::TimedOut { .. }) => Err(error),
                Some(_) | None => Ok(()),
            }
        };
        Self { for_item, for_server: WaitLimit::until(overdue).with_races(races) }
    }
}

/// Ends a take that loses every race, as a distant consumer does beside nearer ones.
#[derive(Clone, Copy)]
pub(super) struct RaceLimit {
    start: Instant,
    limit: Duration,
    /// The grace begins here and not at the limit, because an outage may lie in between.
    first_late_loss: Option<Instant>,
}

impl RaceLimit {
    pub(super) fn note_loss(&mut self, now: Instant) -> Result<(), Error> {
        let is_late = now.saturating_since(self.start) >= self.limit;
        if is_late && now.saturating_since(*self.first_late_loss.get_or_insert(now)) >= RACE_GRACE {
            let message = "timed out: other consumers have taken each item first";
            return Err(Error::from(TIMED_OUT_UNAPPLIED).with_message(message));
        }
        Ok(())
    }
}

/// A future that ends when the time is up, and may be polled again afterwards. It fails if the
/// client's driver is gone.
pub(super) enum Timer {
    Running(BoxFuture<'static, Result<(), Error>>),
    Ended(Result<(), Error>),
}

impl Future for Timer {
    type Output = Result<(), Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let result = match &mut *self {
            Self::Running(running) => ready!(running.as_mut().poll(cx)),
            Self::Ended(result) => return Poll::Ready(result.clone()),
        };
        *self = Self::Ended(result.clone());
        Poll::Ready(result)
    }
}
