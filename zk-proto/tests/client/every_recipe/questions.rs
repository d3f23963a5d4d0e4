//! Each public way to ask a holder whether it still holds, or to wait until it does not.

use std::future::pending;

use super::kinds::Work;
use crate::prelude::*;

pub(super) enum Question<'a> {
    /// Returns whether the holder may go on working.
    Getter(Box<dyn Fn() -> bool + 'a>),
    /// Returns when the holder must stop.
    Wait(Work<'a>),
    /// As `Wait`, and gives up the node.
    Lost(Work<'a>),
}

pub(super) type Named<'a> = (&'static str, Question<'a>);

pub(super) trait Questions {
    fn questions(&self) -> Vec<Named<'_>>;
}

fn getter<'a>(name: &'static str, holds: impl Fn() -> bool + 'a) -> Named<'a> {
    (name, Question::Getter(Box::new(holds)))
}

fn wait<'a>(name: &'static str, future: impl Future + 'a) -> Named<'a> {
    (name, Question::Wait(Box::pin(async { _ = future.await })))
}

fn lost<'a>(future: impl Future + 'a) -> Named<'a> {
    ("lost", Question::Lost(Box::pin(async { _ = future.await })))
}

macro_rules! guards {
    ($($guard:ty $(: $also:ident)?;)*) => {$(
        impl Questions for $guard {
            fn questions(&self) -> Vec<Named<'_>> {
                let changes = async {
                    let mut known = LockStatus::Held;
                    while !matches!(known, LockStatus::Lost(_)) {
                        known = self.changed(known).await;
                    }
                };
                vec![
                    getter("status", || !matches!(self.status(), LockStatus::Lost(_))),
                    getter("valid_until", || self.valid_until().is_some()),
                    wait("changed", changes),
                    lost(self.lost()),
                    $(wait(stringify!($also), self.$also()),)?
                ]
            }
        }
    )*};
}

guards! {
    LockGuard: revoked;
    WriteGuard: revoked;
    Lease;
    Delivery;
}

impl Questions for MultiLockGuard {
    fn questions(&self) -> Vec<Named<'_>> {
        vec![
            getter("status", || self.iter().all(|(_, guard)| !matches!(guard.status(), LockStatus::Lost(_)))),
            getter("valid_until", || self.valid_until().is_some()),
            lost(self.lost()),
        ]
    }
}

impl Questions for (Candidate, Term) {
    fn questions(&self) -> Vec<Named<'_>> {
        let (candidate, term) = self;
        vec![
            getter("is_leading", || candidate.is_leading()),
            getter("leadership", || candidate.leadership().is_leading()),
            getter("valid_until", || candidate.valid_until().is_some()),
            wait("changed", async { candidate.changed(&Leadership::Leading(term.clone())).await }),
            wait("lost", candidate.lost(term)),
            wait("lead", candidate.lead(|_| pending::<()>())),
        ]
    }
}

impl Questions for (Partition, Share) {
    fn questions(&self) -> Vec<Named<'_>> {
        self.0.held().questions().into_iter().chain([wait("ended", self.0.ended())]).collect()
    }
}
