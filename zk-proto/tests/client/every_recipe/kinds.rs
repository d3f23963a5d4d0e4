//! What the tables need to know about a recipe. All recipes have their nodes at and below `/a`.

use smol::{Task, future::FutureExt};
use zk_proto::{recipes::discovery::ServiceRegistration, request::OpResult};

use super::questions::Questions;
use crate::prelude::*;

pub(super) type Work<'a, T = ()> = Pin<Box<dyn Future<Output = T> + 'a>>;
pub(super) type Fallible<T = ()> = Result<T, Box<dyn std::error::Error>>;

/// A write that has no error, but is not known to be applied.
#[derive(Debug, thiserror::Error)]
pub(super) enum Missed {
    #[error("the outcome is unknown")]
    Unknown,
    #[error("the write was not applied")]
    NotApplied,
}

/// Something that a client does.
pub(super) type Action<T = ()> = Rc<dyn Fn(&Client) -> Work<'static, Fallible<T>>>;

pub(super) fn action<T>(act: impl AsyncFn(Client) -> Fallible<T> + Copy + 'static) -> Action<T> {
    Rc::new(move |client| {
        let client = client.clone();
        Box::pin(async move { act(client).await })
    })
}

pub(super) enum Recipe {
    Exclusive(Exclusive),
    Followed(Followed),
    /// Keeps the node `/a/…` with the text "mine" in its data.
    Kept(fn(&Client) -> Box<dyn Keeper>),
    Waiting(Waiting),
    /// Returns a function that makes one call with the same handle each time.
    Calls(fn(&Client) -> Calls),
    /// As `Calls`, for a write whose effects on the server can be counted.
    Counted {
        new: fn(&Client) -> Calls,
        effects: fn(&Scene) -> usize,
        /// Whether it knows its outcome after a lost connection.
        is_exact: bool,
    },
}

pub(super) type Calls = Rc<dyn Fn() -> Work<'static, Fallible>>;

/// Something that one client holds at a time.
pub(super) struct Exclusive {
    /// Makes sure that there is something to take.
    pub(super) supply: Action,
    pub(super) take: Action<Box<dyn Holder>>,
    /// Takes it in a way that `take` excludes.
    pub(super) rival: Action<Box<dyn Holder>>,
}

pub(super) type Write = Box<dyn Fn(&Client, &'static str) -> Work<'static>>;

/// A text that one client writes, and another one follows.
pub(super) struct Followed {
    pub(super) write: Write,
    pub(super) follow: fn(&Client) -> View,
}

/// A future that waits for another client.
pub(super) struct Waiting {
    pub(super) block: Action,
    pub(super) wait: Action,
    pub(super) unblock: Action,
}

pub(super) trait Holder: Questions {
    fn node(&self) -> String;

    fn says_held(&self) -> bool;

    /// Makes a guarded write.
    fn write(&self) -> Work<'_, Result<Vec<OpResult>, Error>>;

    /// Waits in all ways that the handle offers until it is lost.
    fn told(&self) -> Work<'_>;

    /// Begins to release it, or drops a handle that has no such call.
    fn release(self: Box<Self>) -> Option<Release> {
        None
    }
}

type Release = Work<'static, Result<(), Error>>;

macro_rules! guards {
    ($($guard:ty: $node:ident, $release:ident $(, $also:ident)?;)*) => {$(
        impl Holder for $guard {
            fn node(&self) -> String {
                self.$node().into()
            }

            fn says_held(&self) -> bool {
                self.status() == LockStatus::Held
            }

            fn write(&self) -> Work<'_, Result<Vec<OpResult>, Error>> {
                Box::pin(self.transaction().set_data("/", b"", None).into_future())
            }

            fn told(&self) -> Work<'_> {
                Box::pin(async {
                    let (loss, _) = zip(self.lost(), self.changed(LockStatus::Held)).await;
                    $(self.$also().await;)?
                    assert_eq!((self.status(), self.valid_until()), (LockStatus::Lost(loss), None));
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

    fn says_held(&self) -> bool {
        self.iter().all(|(_, guard)| guard.says_held())
    }

    fn write(&self) -> Work<'_, Result<Vec<OpResult>, Error>> {
        Box::pin(self.transaction().into_future())
    }

    fn told(&self) -> Work<'_> {
        Box::pin(async {
            self.lost().await;
            assert_eq!(self.valid_until(), None);
        })
    }

    fn release(self: Box<Self>) -> Option<Release> {
        Some(Box::pin((*self).release()))
    }
}

impl Holder for (Candidate, Term) {
    fn node(&self) -> String {
        self.1.path().into()
    }

    fn says_held(&self) -> bool {
        self.0.leadership().term() == Some(&self.1)
    }

    fn write(&self) -> Work<'_, Result<Vec<OpResult>, Error>> {
        Box::pin(self.0.transaction(&self.1).into_future())
    }

    fn told(&self) -> Work<'_> {
        Box::pin(async { _ = zip(self.0.lost(&self.1), self.0.changed(&Leadership::Leading(self.1.clone()))).await })
    }
}

impl Holder for (Partition, Share) {
    fn node(&self) -> String {
        self.0.held().node()
    }

    fn says_held(&self) -> bool {
        self.0.held().says_held()
    }

    fn write(&self) -> Work<'_, Result<Vec<OpResult>, Error>> {
        self.0.held().write()
    }

    fn told(&self) -> Work<'_> {
        Box::pin(async {
            self.0.held().told().await;
            assert!(matches!(self.0.ended().await, PartitionEnd::Lost(_)));
        })
    }

    fn release(self: Box<Self>) -> Option<Release> {
        let (partition, share) = *self;
        Some(Box::pin(async { share.leave().await.and(partition.release().await) }))
    }
}

/// What a view says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Shown {
    /// The text, if there is one.
    Fresh(Option<String>),
    /// That it is stale, or has found something else than a text.
    Doubt,
}

impl Shown {
    pub(super) fn text(text: &str) -> Self {
        Self::Fresh(Some(text.into()))
    }

    pub(super) fn unless(is_doubtful: bool, text: Option<impl AsRef<[u8]>>) -> Self {
        if is_doubtful {
            Self::Doubt
        } else {
            Self::Fresh(text.map(|text| String::from_utf8_lossy(text.as_ref()).into()))
        }
    }
}

pub(super) struct View {
    pub(super) shown: Box<dyn Fn() -> Shown>,
    /// Waits in all ways that the handle offers until they report the end of the client.
    pub(super) told: Box<dyn Fn() -> Work<'static>>,
}

pub(super) trait Keeper {
    fn state(&self) -> KeptState;

    /// Waits in all ways that the handle offers until they report the end of the client.
    fn told(&self) -> Work<'_>;

    /// Puts another text into the data.
    fn set_text(&self, text: &'static str);

    fn remove(self: Box<Self>) -> Release;
}

macro_rules! keepers {
    ($($keeper:ty: $established:ident, $remove:ident, $set_text:expr;)*) => {$(
        impl Keeper for $keeper {
            fn state(&self) -> KeptState {
                self.state()
            }

            fn told(&self) -> Work<'_> {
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

impl Scene {
    /// Returns the result of a future that must not wait for anything but the server.
    pub(super) async fn soon<T>(&self, future: impl Future<Output = T>) -> T {
        let late = async {
            self.settle().await;
            panic!("a future still waits");
        };
        future.or(late).await
    }

    /// Takes what must be free.
    pub(super) async fn hold(&self, recipe: &Exclusive, client: &Client) -> Box<dyn Holder> {
        (recipe.supply)(&self.other).await.unwrap();
        let holder = self.soon((recipe.take)(client)).await.unwrap();
        self.settle().await;
        assert!(holder.says_held());
        holder
    }

    /// Begins to take. Fails the test if that returns a holder without a node.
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
    pub(super) async fn blocked<T>(&self, task: Task<T>) -> Task<T> {
        self.settle().await;
        assert!(!task.is_finished(), "it does not wait");
        task
    }

    /// Checks that a holder knows of its loss, and cannot write.
    pub(super) async fn expect_lost(&self, holder: &dyn Holder) {
        assert!(!holder.says_held());
        self.soon(holder.told()).await;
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
