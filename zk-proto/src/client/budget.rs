//! Makes a task yield when it keeps getting results without waiting.
//!
//! A loop over a backlog of events, or over the errors of an ended client, never waits. It would
//! keep the runtime from running the driver, and could not be cancelled. So such results spend the
//! task's cooperative budget, if the runtime has one. A counter in the client would not do: the
//! runtime would take its yields for ordinary wakes, and neither poll its timers nor keep the order
//! of a biased `select!`.
//!
//! A stream pays for an item when it is polled for the next one. So its first item is never
//! delayed, and polling an idle stream is free. These never pay:
//!
//! * A successful call, because it has waited for its reply.
//! * A wait for the loss of a lock, because the guarded work would continue during the yield.
//! * Walks and bulk writes, because they have to wait after about 1,000 results anyway.
//! * Recipes' background tasks, because they would use up the budget of the driver's task.

use core::{
    future::poll_fn,
    task::{Context, Poll},
};

use super::{Client, handle::Caller};

/// See [`Driver::set_budget`](super::Driver::set_budget).
pub(super) type Spend = fn(&mut Context<'_>, u8) -> Poll<()>;

/// The runtime's cooperative budget. The default is unlimited.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Budget(pub(super) Option<Spend>);

/// The unit of budget that a future or stream may owe for a result.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Debt {
    #[default]
    Paid,
    Owed {
        /// How often the task has already yielded for this result.
        yields: u8,
    },
}

impl Debt {
    pub(crate) const ONE: Self = Self::Owed { yields: 0 };

    /// Spends one unit of `budget`, if one is owed. Returns `Pending` if the task must yield first.
    #[inline]
    pub(crate) fn poll_pay(&mut self, budget: Budget, cx: &mut Context<'_>) -> Poll<()> {
        let Self::Owed { yields } = *self else { return Poll::Ready(()) };
        // A waker without data belongs to no task. Its caller, such as `now_or_never`, would take
        // a yield to mean that there is no result.
        let is_in_task = !cx.waker().data().is_null();
        if is_in_task && budget.0.is_some_and(|spend| spend(cx, yields).is_pending()) {
            *self = Self::Owed { yields: yields.saturating_add(1) };
            return Poll::Pending;
        }
        *self = Self::Paid;
        Poll::Ready(())
    }
}

impl Client {
    /// Returns the budget that the results of this handle spend.
    pub(crate) fn budget(&self) -> Budget {
        if self.caller == Caller::RecipeTask { Budget::default() } else { self.session_ref.shared.budget() }
    }

    /// Spends one unit of the task's budget. Call it before returning a result that a retry would
    /// get again without waiting.
    pub(crate) fn spend_budget(&self) -> impl Future<Output = ()> {
        let mut debt = Debt::ONE;
        poll_fn(move |cx| debt.poll_pay(self.budget(), cx))
    }
}
