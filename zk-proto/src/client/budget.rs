//! Makes a task yield when it keeps getting results without waiting.
//!
//! A loop over a backlog of events, or over the errors of an ended client, never waits. It would
//! keep the runtime from running the driver, and could not be cancelled. So such results spend the
//! task's cooperative budget, if the runtime has one.
//!
//! A stream pays for an item when it is polled for the next one. So its first item is never
//! delayed, and polling an idle stream is free. Waits for the loss of a lock never pay: the guarded
//! work would run on meanwhile. Walks and bulk writes do not pay either: they have to wait after
//! about 1,000 results anyway.

use core::task::{Context, Poll};

use super::{Client, handle::Caller};

/// See [`Driver::set_budget`](super::Driver::set_budget).
pub(super) type Spend = fn(&mut Context<'_>, u8) -> Poll<()>;

/// The runtime's cooperative budget. The default is unlimited.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Budget(pub(super) Option<Spend>);

/// Whether a result has yet to be paid for, and if so, how often the task has yielded for it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Debt(Option<u8>);

impl Debt {
    pub(crate) const ONE: Self = Self(Some(0));

    /// Spends one unit of `budget`, if one is owed.
    #[inline]
    pub(crate) fn poll_pay(&mut self, budget: Budget, cx: &mut Context<'_>) -> Poll<()> {
        let (Some(yields), Some(spend)) = (self.0.take(), budget.0) else { return Poll::Ready(()) };
        // A waker without data belongs to no task. Its caller, such as `now_or_never`, would take
        // a yield to mean that there is no result.
        if cx.waker().data().is_null() || spend(cx, yields).is_ready() {
            return Poll::Ready(());
        }
        self.0 = Some(yields.saturating_add(1));
        Poll::Pending
    }
}

impl Client {
    /// Recipes' background tasks run in the driver's task, and must not use up its budget.
    pub(crate) fn budget(&self) -> Budget {
        if self.caller == Caller::RecipeTask { Budget::default() } else { self.session_ref.shared.budget() }
    }

    /// Spends one unit of the task's budget. Call it before returning an error that a retry would
    /// get again without waiting.
    pub(crate) fn spend_budget(&self) -> impl Future<Output = ()> {
        let mut debt = Debt::ONE;
        core::future::poll_fn(move |cx| debt.poll_pay(self.budget(), cx))
    }
}
