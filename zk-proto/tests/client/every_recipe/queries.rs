//! Lists, for each guard type, the public methods that report whether it is still held.
//! [`losses`](super::losses) tests each of them.

use std::future::pending;

use super::kinds::LocalFuture;
use crate::prelude::*;

pub(super) enum Query<'a> {
    /// Returns whether the holder may continue working.
    Getter(Box<dyn Fn() -> bool + 'a>),
    /// Returns when the holder must stop.
    Wait(LocalFuture<'a>),
    /// As `Wait`, and also releases the node.
    Lost(LocalFuture<'a>),
}

pub(super) type NamedQuery<'a> = (&'static str, Query<'a>);

pub(super) trait Queries {
    fn queries(&self) -> Vec<NamedQuery<'_>>;
}

fn getter<'a>(name: &'static str, holds: impl Fn() -> bool + 'a) -> NamedQuery<'a> {
    (name, Query::Getter(Box::new(holds)))
}

fn wait<'a>(name: &'static str, future: impl Future + 'a) -> NamedQuery<'a> {
    (name, Query::Wait(Box::pin(async { _ = future.await })))
}

fn lost<'a>(future: impl Future + 'a) -> NamedQuery<'a> {
    ("lost", Query::Lost(Box::pin(async { _ = future.await })))
}

macro_rules! impl_queries {
    ($($guard:ty $(, also_returns_on_loss: $also:ident)?;)*) => {$(
        impl Queries for $guard {
            fn queries(&self) -> Vec<NamedQuery<'_>> {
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

impl_queries! {
    LockGuard, also_returns_on_loss: revoked;
    WriteGuard, also_returns_on_loss: revoked;
    Lease;
    Delivery;
}

impl Queries for MultiLockGuard {
    fn queries(&self) -> Vec<NamedQuery<'_>> {
        vec![
            getter("status", || self.iter().all(|(_, guard)| !matches!(guard.status(), LockStatus::Lost(_)))),
            getter("valid_until", || self.valid_until().is_some()),
            lost(self.lost()),
        ]
    }
}

/// The guard of an election: a candidate, and the term in which it leads.
impl Queries for (Candidate, Term) {
    fn queries(&self) -> Vec<NamedQuery<'_>> {
        let (candidate, term) = self;
        vec![
            getter("is_leading", || candidate.is_leading()),
            getter("leadership", || candidate.leadership().is_leading()),
            getter("valid_until", || candidate.valid_until().is_some()),
            wait("changed", async { candidate.changed(&Leadership::Leading(term.clone())).await }),
            // Unlike a lock guard's `lost`, this one only waits.
            wait("lost", candidate.lost(term)),
            wait("lead", async {
                _ = candidate.lead(|_| pending::<()>()).await;
                // Otherwise the candidate would be idle, and give up its node.
                poll_once(candidate.gained()).await.is_some()
            }),
        ]
    }
}

/// A partition's queries are those of its lock guard, plus `ended`. The `Share` is the owner's
/// group membership. It has no queries, but dropping it would leave the group.
impl Queries for (Partition, Share) {
    fn queries(&self) -> Vec<NamedQuery<'_>> {
        let (partition, _) = self;
        partition.held().queries().into_iter().chain([wait("ended", partition.ended())]).collect()
    }
}
