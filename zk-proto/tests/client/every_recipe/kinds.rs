//! Groups the recipes into kinds with a common interface, so that one suite can test them all.
//!
//! Every recipe under test keeps its nodes at and below `/a`, with the exceptions in
//! `allowed_roots` of `faults.rs`.

use zk_proto::{recipes::discovery::ServiceRegistration, request::OpResult};

use super::queries::Queries;
use crate::prelude::*;

pub(super) type LocalFuture<'a, T = ()> = Pin<Box<dyn Future<Output = T> + 'a>>;
pub(super) type Fallible<T = ()> = Result<T, Box<dyn std::error::Error>>;

pub(super) type Action<T = ()> = Rc<dyn Fn(&Client) -> LocalFuture<'static, Fallible<T>>>;

pub(super) fn action<T>(act: impl AsyncFn(Client) -> Fallible<T> + Copy + 'static) -> Action<T> {
    Rc::new(move |client| {
        let client = client.clone();
        Box::pin(async move { act(client).await })
    })
}

pub(super) enum Recipe {
    Exclusive(Exclusive),
    Watching(Watching),
    /// Starts a recipe that keeps a node alive below `/a`. The node's data contains "mine".
    KeptNode(fn(&Client) -> Box<dyn Keeper>),
    Waiting(Waiting),
    /// A recipe with one-shot calls. The function creates its handle.
    OneShot(fn(&Client) -> Calls),
    CountedWrite(CountedWrite),
}

/// A recipe with one-shot writes whose effects on the server can be counted.
pub(super) struct CountedWrite {
    pub(super) new: fn(&Client) -> Calls,
    pub(super) count_applied: fn(&TestEnv) -> usize,
    /// Whether the recipe can tell if its write was applied, even after a lost connection.
    pub(super) is_exact: bool,
}

/// Makes one call each time it is invoked, always on the same recipe handle.
pub(super) type Calls = Rc<dyn Fn() -> LocalFuture<'static, Fallible>>;

/// Marks an error that a write may return after a lost connection.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub(super) struct Unconfirmed(pub(super) Error);

/// Lets a script continue after a write whose outcome is unknown.
pub(super) fn ignore_lost<T>(result: Result<T, Error>) -> Fallible {
    match result {
        Err(error) if *error.kind() != ErrorKind::Lost => Err(error.into()),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// A recipe, such as a barrier, whose `wait` blocks until another client calls `unblock`.
pub(super) struct Waiting {
    pub(super) block: Action,
    pub(super) wait: Action,
    pub(super) unblock: Action,
}

/// A recipe with one holder at a time, such as a lock, a leadership or a work item.
pub(super) struct Exclusive {
    /// Creates what `acquire` needs, such as a queue item.
    pub(super) prepare: Action,
    pub(super) acquire: Action<Box<dyn Holder>>,
    /// Acquires in a mode that conflicts with `acquire`.
    pub(super) acquire_as_rival: Action<Box<dyn Holder>>,
    /// Whether the guard reports that it is held for as long as its session exists, as a leader
    /// with `OnSuspend::UntilExpired` does.
    pub(super) is_held_until_expiry: bool,
}

/// The guard of an [`Exclusive`] recipe. [`Queries`] lists its methods that report whether it is
/// still held.
pub(super) trait Holder: Queries {
    /// Returns the path of the guard's ephemeral node.
    fn node(&self) -> String;

    fn reports_held(&self) -> bool;

    /// Makes a write that the server applies only while the guard's node exists.
    fn write(&self) -> LocalFuture<'_, Result<Vec<OpResult>, Error>>;

    /// Awaits every method of the guard that reports its loss.
    fn wait_for_loss(&self) -> LocalFuture<'_>;

    /// Returns the future that releases the guard. A guard without a release method is dropped, and
    /// returns `None`.
    fn release(self: Box<Self>) -> Option<Release> {
        None
    }
}

type Release = LocalFuture<'static, Result<(), Error>>;

/// Implements [`Holder`] for lock-like guards. Each field names a method of the guard:
///
/// * `node` returns the path of its node.
/// * `release` releases it.
/// * `also_returns_on_loss` must complete when the guard is lost, as `lost` and `changed` do.
macro_rules! impl_holder {
    ($($guard:ty { node: $node:ident, release: $release:ident $(, also_returns_on_loss: $also:ident)? })*) => {$(
        impl Holder for $guard {
            fn node(&self) -> String {
                self.$node().into()
            }

            fn reports_held(&self) -> bool {
                self.status() == LockStatus::Held
            }

            fn write(&self) -> LocalFuture<'_, Result<Vec<OpResult>, Error>> {
                Box::pin(self.transaction().set_data("/", b"", None).into_future())
            }

            fn wait_for_loss(&self) -> LocalFuture<'_> {
                Box::pin(async {
                    let (loss, _) = zip(self.lost(), self.changed(LockStatus::Held)).await;
                    $(self.$also().await;)?
                    assert_eq!(self.status(), LockStatus::Lost(loss));
                    assert_eq!(self.valid_until(), None);
                })
            }

            fn release(self: Box<Self>) -> Option<Release> {
                Some(Box::pin((*self).$release()))
            }
        }
    )*};
}

impl_holder! {
    LockGuard { node: path, release: release, also_returns_on_loss: revoked }
    WriteGuard { node: path, release: release, also_returns_on_loss: revoked }
    Lease { node: path, release: release }
    Delivery { node: claim, release: nack }
}

impl Holder for MultiLockGuard {
    fn node(&self) -> String {
        let (_, first_guard) = self.iter().next().unwrap();
        first_guard.node()
    }

    fn reports_held(&self) -> bool {
        self.iter().all(|(_, guard)| guard.reports_held())
    }

    fn write(&self) -> LocalFuture<'_, Result<Vec<OpResult>, Error>> {
        Box::pin(self.transaction().into_future())
    }

    fn wait_for_loss(&self) -> LocalFuture<'_> {
        Box::pin(async {
            self.lost().await;
            assert_eq!(self.valid_until(), None);
        })
    }

    fn release(self: Box<Self>) -> Option<Release> {
        Some(Box::pin((*self).release()))
    }
}

/// A leader: its candidate in the election, and its current term.
impl Holder for (Candidate, Term) {
    fn node(&self) -> String {
        let (_, term) = self;
        term.path().into()
    }

    fn reports_held(&self) -> bool {
        let (candidate, term) = self;
        candidate.leadership().term() == Some(term)
    }

    fn write(&self) -> LocalFuture<'_, Result<Vec<OpResult>, Error>> {
        let (candidate, term) = self;
        Box::pin(candidate.transaction(term).into_future())
    }

    fn wait_for_loss(&self) -> LocalFuture<'_> {
        let (candidate, term) = self;
        Box::pin(
            async move { _ = zip(candidate.lost(term), candidate.changed(&Leadership::Leading(term.clone()))).await },
        )
    }
}

/// An owned partition, and its owner's membership. Delegates to the partition's lock guard.
impl Holder for (Partition, Share) {
    fn node(&self) -> String {
        let (partition, _) = self;
        partition.held().node()
    }

    fn reports_held(&self) -> bool {
        let (partition, _) = self;
        partition.held().reports_held()
    }

    fn write(&self) -> LocalFuture<'_, Result<Vec<OpResult>, Error>> {
        let (partition, _) = self;
        partition.held().write()
    }

    fn wait_for_loss(&self) -> LocalFuture<'_> {
        let (partition, _) = self;
        Box::pin(async move {
            partition.held().wait_for_loss().await;
            assert_matches!(partition.ended().await, PartitionEnd::Lost(_));
        })
    }

    fn release(self: Box<Self>) -> Option<Release> {
        let (partition, share) = *self;
        Some(Box::pin(async { share.leave().await.and(partition.release().await) }))
    }
}

/// Stores the text that a `Watching` recipe is to observe.
pub(super) type Write = Box<dyn Fn(&Client, &'static str) -> LocalFuture<'static>>;

/// A recipe, such as a cache, with which one client follows a text that another writes.
pub(super) struct Watching {
    pub(super) write: Write,
    pub(super) follow: fn(&Client) -> View,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ViewState {
    /// The text, if there is one.
    Fresh(Option<String>),
    /// The view has not loaded, is stale, or has found invalid data.
    Unreliable,
}

impl ViewState {
    pub(super) fn text(text: &str) -> Self {
        Self::Fresh(Some(text.into()))
    }

    /// As `new`, for an entry that may be unreadable.
    pub(super) fn of_entry(is_stale: bool, entry: Result<Option<impl AsRef<[u8]>>, Error>) -> Self {
        entry.map_or(Self::Unreliable, |text| Self::new(is_stale, text))
    }

    pub(super) fn new(is_unreliable: bool, text: Option<impl AsRef<[u8]>>) -> Self {
        if is_unreliable {
            Self::Unreliable
        } else {
            Self::Fresh(text.map(|text| String::from_utf8_lossy(text.as_ref()).into()))
        }
    }
}

/// The handle of a [`Watching`] recipe.
pub(super) struct View {
    pub(super) state: Box<dyn Fn() -> ViewState>,
    /// Awaits every method of the handle that reports the end of the client.
    pub(super) wait_for_end: Box<dyn Fn() -> LocalFuture<'static>>,
    /// `None` for an event stream or an observer, which have no such method.
    pub(super) caught_up: Option<CaughtUp>,
}

/// Calls a handle's `caught_up`, and returns the state of that view.
pub(super) type CaughtUp = Box<dyn Fn() -> LocalFuture<'static, Result<ViewState, Error>>>;

/// The handle of a [`Recipe::KeptNode`].
pub(super) trait Keeper {
    fn state(&self) -> KeptState;

    /// Awaits every method of the handle that reports the end of the client.
    fn wait_for_end(&self) -> LocalFuture<'_>;

    /// Changes the node's data, so that it contains `text`.
    fn set_text(&self, text: &'static str);

    fn remove(self: Box<Self>) -> Release;
}

macro_rules! impl_keeper {
    ($($keeper:ty { wait_for_node: $established:ident, remove: $remove:ident, set_text: $set_text:expr })*) => {$(
        impl Keeper for $keeper {
            fn state(&self) -> KeptState {
                // Calls the recipe's inherent method, which takes precedence over this one.
                self.state()
            }

            fn wait_for_end(&self) -> LocalFuture<'_> {
                Box::pin(async {
                    let mut known = self.state();
                    while known != KeptState::Ended {
                        known = self.changed(&known).await;
                    }
                    assert!(self.$established().await.is_err());
                })
            }

            fn set_text(&self, text: &'static str) {
                let set_text: fn(&Self, &'static str) = $set_text;
                set_text(self, text);
            }

            fn remove(self: Box<Self>) -> Release {
                Box::pin((*self).$remove())
            }
        }
    )*};
}

impl_keeper! {
    Kept { wait_for_node: established, remove: remove, set_text: |kept, text| kept.set_data(text) }
    Membership { wait_for_node: joined, remove: leave, set_text: |member, text| member.set_payload(text) }
    ServiceRegistration {
        wait_for_node: registered,
        remove: unregister,
        set_text: |registration, text| registration.update(|instance| instance.address = Some(text.into()))
    }
}
