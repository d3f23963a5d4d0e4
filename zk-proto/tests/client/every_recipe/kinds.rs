//! Groups the recipes into kinds with a common interface, so that one suite can test them all.
//!
//! Every recipe under test keeps its nodes at and below `/a`.
//!
//! A `Scene` is an in-memory server with two clients, in virtual time: `client` is under test, and
//! `other` prepares nodes and competes.

use smol::{Task, future::FutureExt};
use zk_proto::{recipes::discovery::ServiceRegistration, request::OpResult};

use super::queries::Queries;
use crate::prelude::*;

pub(super) type LocalFuture<'a, T = ()> = Pin<Box<dyn Future<Output = T> + 'a>>;
pub(super) type Fallible<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// A write that has no error, but is not known to be applied.
#[derive(Debug, thiserror::Error)]
pub(super) enum Unconfirmed {
    #[error("the outcome is unknown")]
    Unknown,
    #[error("the write was not applied")]
    NotApplied,
}

/// An async operation on a client.
pub(super) type Action<T = ()> = Rc<dyn Fn(&Client) -> LocalFuture<'static, Fallible<T>>>;

pub(super) fn action<T>(act: impl AsyncFn(Client) -> Fallible<T> + Copy + 'static) -> Action<T> {
    Rc::new(move |client| {
        let client = client.clone();
        Box::pin(async move { act(client).await })
    })
}

/// A recipe under test, by its kind.
pub(super) enum Recipe {
    Exclusive(Exclusive),
    Followed(Followed),
    /// Starts a recipe that keeps a node alive below `/a`. The node's data contains "mine".
    Kept(fn(&Client) -> Box<dyn Keeper>),
    Waiting(Waiting),
    /// A recipe with one-shot calls. The function creates its handle.
    Calls(fn(&Client) -> Calls),
    /// As `Calls`, for a write whose effects on the server can be counted.
    Counted {
        new: fn(&Client) -> Calls,
        effects: fn(&Scene) -> usize,
        /// Whether the recipe can tell if its write was applied, even after a lost connection.
        is_exact: bool,
    },
}

/// Makes one call each time it is invoked, always on the same recipe handle.
pub(super) type Calls = Rc<dyn Fn() -> LocalFuture<'static, Fallible>>;

/// A recipe with one holder at a time, such as a lock, a leadership or a work item.
pub(super) struct Exclusive {
    /// Creates what `take` needs, such as a queue item.
    pub(super) prepare: Action,
    pub(super) take: Action<Box<dyn Holder>>,
    /// Acquires in a mode that conflicts with `take`.
    pub(super) rival: Action<Box<dyn Holder>>,
}

/// Stores the text that a `Followed` recipe is to observe.
pub(super) type Write = Box<dyn Fn(&Client, &'static str) -> LocalFuture<'static>>;

/// A recipe, such as a cache, with which one client follows a text that another writes.
pub(super) struct Followed {
    pub(super) write: Write,
    pub(super) follow: fn(&Client) -> View,
}

/// A recipe, such as a barrier, whose `wait` blocks until another client calls `unblock`.
pub(super) struct Waiting {
    pub(super) block: Action,
    pub(super) wait: Action,
    pub(super) unblock: Action,
}

/// The guard of an [`Exclusive`] recipe.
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

/// Implements `Holder`. Each row names the guard's path getter, its release method, and optionally
/// another method that must return on a loss.
macro_rules! guards {
    ($($guard:ty: $node:ident, $release:ident $(, $also:ident)?;)*) => {$(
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

guards! {
    LockGuard: path, release, revoked;
    WriteGuard: path, release, revoked;
    Lease: path, release;
    Delivery: claim, nack;
}

impl Holder for MultiLockGuard {
    fn node(&self) -> String {
        self.iter().next().unwrap().1.node()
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

/// The owner of a partition, with its membership (`Share`). `held` returns the partition's lock
/// guard.
impl Holder for (Partition, Share) {
    fn node(&self) -> String {
        self.0.held().node()
    }

    fn reports_held(&self) -> bool {
        self.0.held().reports_held()
    }

    fn write(&self) -> LocalFuture<'_, Result<Vec<OpResult>, Error>> {
        self.0.held().write()
    }

    fn wait_for_loss(&self) -> LocalFuture<'_> {
        Box::pin(async {
            self.0.held().wait_for_loss().await;
            assert!(matches!(self.0.ended().await, PartitionEnd::Lost(_)));
        })
    }

    fn release(self: Box<Self>) -> Option<Release> {
        let (partition, share) = *self;
        Some(Box::pin(async { share.leave().await.and(partition.release().await) }))
    }
}

/// The state that a [`View`] reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ViewState {
    /// The text, if there is one.
    Fresh(Option<String>),
    /// The view is stale, or has found invalid data.
    Unreliable,
}

impl ViewState {
    pub(super) fn text(text: &str) -> Self {
        Self::Fresh(Some(text.into()))
    }

    pub(super) fn new(is_unreliable: bool, text: Option<impl AsRef<[u8]>>) -> Self {
        if is_unreliable {
            Self::Unreliable
        } else {
            Self::Fresh(text.map(|text| String::from_utf8_lossy(text.as_ref()).into()))
        }
    }
}

/// The handle of a [`Followed`] recipe.
pub(super) struct View {
    pub(super) state: Box<dyn Fn() -> ViewState>,
    /// Awaits every method of the handle that reports the end of the client.
    pub(super) wait_for_end: Box<dyn Fn() -> LocalFuture<'static>>,
}

/// The handle of a [`Recipe::Kept`].
pub(super) trait Keeper {
    fn state(&self) -> KeptState;

    /// Awaits every method of the handle that reports the end of the client.
    fn wait_for_end(&self) -> LocalFuture<'_>;

    /// Puts another text into the data.
    fn set_text(&self, text: &'static str);

    fn remove(self: Box<Self>) -> Release;
}

/// Implements `Keeper`. Each row has the method that waits for the node, the method that removes
/// it, and a closure that changes its data.
macro_rules! keepers {
    ($($keeper:ty: $established:ident, $remove:ident, $set_text:expr;)*) => {$(
        impl Keeper for $keeper {
            fn state(&self) -> KeptState {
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

keepers! {
    Kept: established, remove, |kept, text| kept.set_data(text);
    Membership: joined, leave, |member, text| member.set_payload(text);
    ServiceRegistration: registered, unregister, |kept, text| kept.update(|one| one.address = Some(text.into()));
}

/// Steps and assertions that the suites share.
impl Scene {
    /// Awaits `future`, and panics if it takes longer than `settle` (12 s of virtual time).
    pub(super) async fn expect_soon<T>(&self, future: impl Future<Output = T>) -> T {
        let timeout = async {
            self.settle().await;
            panic!("a future still waits");
        };
        future.or(timeout).await
    }

    /// Acquires a recipe that has no holder.
    pub(super) async fn hold(&self, recipe: &Exclusive, client: &Client) -> Box<dyn Holder> {
        (recipe.prepare)(&self.other).await.unwrap();
        let holder = self.expect_soon((recipe.take)(client)).await.unwrap();
        self.settle().await;
        assert!(holder.reports_held());
        holder
    }

    /// Starts to acquire in a task. Panics if that returns a guard without a node.
    pub(super) fn contend(&self, take: &Action<Box<dyn Holder>>, client: &Client) -> Task<Fallible<Box<dyn Holder>>> {
        let scene = self.clone();
        let taking = take(client);
        self.spawn(async move {
            let holder = taking.await?;
            assert!(scene.data(&holder.node()).is_some(), "the holder's node is gone");
            Ok(holder)
        })
    }

    /// Lets a task run, and checks that it waits.
    pub(super) async fn expect_blocked<T>(&self, task: Task<T>) -> Task<T> {
        self.settle().await;
        assert!(!task.is_finished(), "it does not wait");
        task
    }

    /// Checks that a holder knows of its loss, and cannot write.
    pub(super) async fn expect_lost(&self, holder: &dyn Holder) {
        assert!(!holder.reports_held());
        self.expect_soon(holder.wait_for_loss()).await;
        assert!(holder.write().await.is_err(), "a guarded write was applied");
    }

    /// Checks that a keeper has its node, and returns the path.
    pub(super) async fn expect_present(&self, keeper: &dyn Keeper) -> String {
        self.settle().await;
        let KeptState::Present(presence) = keeper.state() else { panic!("{:?}", keeper.state()) };
        assert!(presence.is_current);
        assert!(String::from_utf8_lossy(&self.data(&presence.path).unwrap()).contains("mine"));
        assert!(self.ephemerals().iter().all(|path| **path == *presence.path), "{:?}", self.ephemerals());
        presence.path.to_string()
    }

    /// Returns the paths of the recipe's nodes.
    pub(super) fn nodes(&self) -> Vec<String> {
        self.acls().into_keys().filter(|path| path.starts_with("/a")).collect()
    }
}
