//! Sets of settings that are published as one release.
//!
//! A release is an immutable version of a configuration, written to nodes of its own. `layout`
//! describes the nodes, `store` writes releases and deletes old ones, and `follow` shows the
//! current one. Begin reading at [`ConfigReleases`], which explains the pointer to the current
//! release.

mod codec;
mod draft;
mod follow;
mod layout;
mod read;
mod store;
mod view;

use std::{fmt, sync::Arc};

use super::value::{CodecError, Published, if_readable};
use crate::{
    client::{Client, Error, ErrorKind},
    path,
    recipes::{
        cache::NodeCache,
        lost_write::retry_loop::{RetryLoop, Timed},
        requests::{retry_policy::RetryPolicy, session::sync_then_view},
        tasks::observable::{self, Subscription},
    },
    record::Acl,
    session::Sent,
};

use follow::Follower;
use layout::Paths;
use store::ExpectedPointer;
use store::Store;
use view::NamedRelease;

pub use codec::{RawSettings, ReleaseCodec, Settings};
pub use view::ReleaseView;

/// Settings that are published together. Subscribers see a whole release or none of it, and an
/// earlier release can be restored.
///
/// ```
/// use bytes::Bytes;
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::{RawSettings, ConfigReleases, Settings};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let releases = ConfigReleases::new(&client, "/app/config", RawSettings)?.keep(5);
///
/// let settings = Settings::from([
///     ("db/host".to_string(), Bytes::from("db-7")),
///     ("db/port".to_string(), Bytes::from("5432")),
/// ]);
/// let name = releases.publish(&settings).await?;
/// println!("{name} is now current");
///
/// // Any process can subscribe:
/// let followed = releases.follow()?;
/// let mut seen = followed.synced().await?;
/// loop {
///     println!("{:?}: {:?}", seen.name(), seen.value());
///     seen = followed.changed(&seen).await?;
/// }
/// # }
/// ```
///
/// # What it guarantees
///
/// A release is first written completely, and then the *pointer*, a node that names the current
/// release, is set to it by compare-and-set. Its contents do not change afterwards.
/// [Subscribers](Self::follow) watch the pointer, and show a release only if it is complete, which
/// they verify by the number of settings and their checksum. They never mix the settings of two
/// releases.
///
/// Effects of faults and other events:
///
/// * **another client publishes at the same time**: [`publish`](Self::publish) retries, and
///   sets the pointer after that client. A retry reuses the nodes and name of a large release.
///   [`publish_after`](Self::publish_after) fails with [`ErrorKind::Declined`]
/// * **connection lost before a reply**: the client sends a `sync` and a read to learn whether the
///   write was applied. If other clients have set the pointer since, and the release was deleted
///   too, the call fails with [`ErrorKind::Lost`]
/// * **session expired before the outcome is known**: as for an [`Update`](super::Update)
/// * **session expired while a release is written**: the release is written again; the next
///   [`prune`](Self::prune) deletes the nodes of the first attempt
/// * **the future is dropped**: the release may be current or not; an incomplete one never becomes
///   current, and the next [`prune`](Self::prune) deletes it
/// * **the program [blocks](crate::recipes#blocking) the driver**: subscribers get no updates
///   meanwhile
/// * **a release is deleted while a client reads it**: the pointer names another release by then,
///   and the view is stale until the client has read that release
/// * **the current release is damaged, or the pointer names no release**: subscribers keep the last
///   release, and report the [reason](ReleaseView::rejected), and new subscribers do not load. Both
///   retry a damaged or missing release with a back-off of up to about a minute
/// * **the server [refuses](crate::recipes#when-the-server-refuses)**: the call fails, and its
///   incomplete release is deleted; subscribers keep the last release, and retry
/// * **reading a release [keeps causing disconnects](ErrorKind::LostRepeatedly)**: subscribers keep
///   the last release, are stale, and report the reason. They retry after a back-off that grows
///   from 30 seconds to 16 minutes
/// * **the pointer is deleted**: subscribers show no release; the next publish recreates the
///   pointer
/// * **the pointer is deleted and recreated between a client's read and its write**: if the new
///   node has reached the same version, the client overwrites it without noticing, because the
///   server can only compare versions
///
/// A release that is current or being written is not deleted. Before a release is deleted, it is
/// marked in a transaction. That transaction fails if the pointer was set to the release since it
/// was read, or if a client is writing it. A marked release cannot become current or be written
/// further. The pointer can name a deleted release only if a client writes it directly instead of
/// calling [`switch_to`](Self::switch_to).
///
/// # On the server
///
/// Below the path are three nodes. The data of `current` begins with the name of the current
/// release. `releases` has a node for each release, and below that a node for each setting.
/// `writing` has ephemeral nodes that show which releases are being written. The node of a release
/// contains the word `published`, its number of settings and a checksum (FNV-1a). The name of a
/// setting's node is its key, percent-encoded. Names of releases begin with a number that grows.
/// Other ZooKeeper libraries have no such recipe, but can read these nodes.
///
/// A small release (up to 256 settings and 256 KB) is written in the same transaction that sets the
/// pointer, a larger one in several. A setting may have up to 1 MB, like any node.
#[derive(Debug)]
pub struct ConfigReleases<C: ReleaseCodec> {
    store: Store,
    codec: Arc<C>,
}

impl<C: ReleaseCodec> Clone for ConfigReleases<C> {
    fn clone(&self) -> Self {
        Self { store: self.store.clone(), codec: self.codec.clone() }
    }
}

impl<C: ReleaseCodec> ConfigReleases<C> {
    /// Creates a handle for the releases below a path. Sends nothing yet.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] when the path is not valid.
    pub fn new(client: &Client, path: &str, codec: C) -> Result<Self, Error> {
        path::validate(path)?;
        let store = Store {
            client: client.for_recipe(),
            paths: Arc::new(Paths::new(path)),
            acl: None,
            retry: RetryPolicy::default(),
            batch: 256,
            keep: 10,
        };
        Ok(Self { store, codec: Arc::new(codec) })
    }

    /// Sets how many releases are kept when old ones are deleted: those with the highest numbers,
    /// and the current one. With 2 or more, the release that was current before it is kept too, so
    /// that the last change can be undone. Default 10.
    pub fn keep(mut self, releases: usize) -> Self {
        self.store.keep = releases;
        self
    }

    /// Sets how many settings one transaction writes at most. Default 256.
    pub fn batch(mut self, settings: usize) -> Self {
        self.store.batch = settings;
        self
    }

    /// Sets how often to retry while other clients publish, and for how long in total. Default:
    /// [`RetryPolicy::default`], which never gives up. A deadline covers the whole call, including
    /// the time that its requests wait behind each other.
    pub fn retry(mut self, retry: RetryPolicy) -> Self {
        self.store.retry = retry;
        self
    }

    /// Sets the ACL of all nodes that this handle creates. Default: the client's
    /// [`default_acl`](crate::client::Builder::default_acl).
    pub fn acl(mut self, acl: &[Acl]) -> Self {
        self.store.acl = Some(acl.into());
        self
    }

    /// Returns the path.
    pub fn path(&self) -> &str {
        &self.store.paths.root
    }

    /// Publishes a release, regardless of which one is current, and returns its name. Then
    /// [deletes](Self::prune) old ones in the background.
    ///
    /// # Errors
    ///
    /// As [`Update::run`](super::Update::run); [`ErrorKind::TooLarge`] when a setting is too large;
    /// [`ErrorKind::NotAValue`] if the codec cannot encode the value, or could not read it back.
    ///
    #[doc = burst_docs!(conflicts)]
    pub async fn publish(&self, value: &C::Value) -> Result<String, Error> {
        self.publish_if(ExpectedPointer::Anything, None, value).await.map_err(self.at("ConfigReleases::publish"))
    }

    /// Publishes a release if no client has set the pointer since `observed`, not even to the same
    /// release. The codec can [keep](ReleaseCodec::try_rewrite) parts of that release, as `Json`
    /// keeps the settings that its type does not know.
    ///
    /// # Errors
    ///
    /// * [`ErrorKind::Declined`] if a client has set the pointer.
    /// * [`ErrorKind::NotAValue`] if `observed` has [rejected](ReleaseView::rejected) the current
    ///   release. The call would undo a release that this program has never read. Also if the codec
    ///   cannot keep a part of it.
    /// * Those of [`publish`](Self::publish).
    pub async fn publish_after(&self, observed: &ReleaseView<C::Value>, value: &C::Value) -> Result<String, Error> {
        let published = async { self.publish_if(observed.expected_pointer()?, observed.settings(), value).await };
        published.await.map_err(self.at("ConfigReleases::publish_after"))
    }

    /// `old` has the settings that `value` was computed from.
    async fn publish_if(
        &self,
        expected: ExpectedPointer,
        old: Option<&Settings>,
        value: &C::Value,
    ) -> Result<String, Error> {
        let settings = match old {
            Some(old) => self.codec.try_rewrite(old, value).map_err(CodecError::into_write_error)?,
            None => self.codec.try_write(value).map_err(CodecError::into_write_error)?,
        };
        let settings = if_readable(settings, |settings| self.codec.read(settings))?;
        let name = self.store.publish(expected, &settings).await?;
        let store = self.store.clone();
        self.store.client.spawn(move |client| async move {
            // Use the task's client, which does not keep the session open.
            Store { client: (*client).clone(), ..store }.prune_in_background().await;
        });
        Ok(name)
    }

    /// Makes the release `name` current, regardless of which one is current now. It may be an
    /// earlier or a later release.
    ///
    /// # Errors
    ///
    /// As [`Update::run`](super::Update::run); [`ErrorKind::Declined`] if the release does not
    /// exist or is not complete.
    ///
    #[doc = burst_docs!(conflicts)]
    pub async fn switch_to(&self, name: &str) -> Result<(), Error> {
        self.store.point_to(ExpectedPointer::Anything, name).await.map_err(self.at("ConfigReleases::switch_to"))
    }

    /// Makes another release current, if no client has set the pointer since `observed`.
    ///
    /// # Errors
    ///
    /// As [`switch_to`](Self::switch_to) and [`publish_after`](Self::publish_after).
    pub async fn switch_after(&self, observed: &ReleaseView<C::Value>, name: &str) -> Result<(), Error> {
        let switched = async { self.store.point_to(observed.expected_pointer()?, name).await };
        switched.await.map_err(self.at("ConfigReleases::switch_after"))
    }

    fn at(&self, operation: &'static str) -> impl FnOnce(Error) -> Error {
        self.store.client.at(operation, self.path())
    }

    /// Returns the names of all releases that can be made current, in the order of their numbers.
    ///
    /// # Errors
    ///
    /// When the client has ended, or the server refuses a request; [`ErrorKind::TimedOut`] at the
    /// deadline of the [policy](Self::retry).
    pub async fn list(&self) -> Result<Vec<String>, Error> {
        let at = || self.at("ConfigReleases::list");
        let retries = RetryLoop::begin(&self.store.client, self.store.retry).await.map_err(at())?;
        let Timed::Done(releases) = retries.retry_step(|| self.store.published()).await.map_err(at())? else {
            return Err(at()(ErrorKind::TimedOut { sent: Sent::Perhaps }.into()));
        };
        Ok(releases.into_iter().map(|release| release.name).collect())
    }

    /// Deletes old releases beyond those to [keep](Self::keep), and abandoned incomplete releases.
    /// Returns how many were deleted. Does nothing while no release is current.
    ///
    /// Every successful publish also prunes, in the background. Closing the client interrupts that
    /// work, so call this method before you close.
    ///
    /// # Errors
    ///
    /// As [`list`](Self::list). Some releases may have been deleted by then.
    pub async fn prune(&self) -> Result<usize, Error> {
        self.store.prune().await.map_err(self.at("ConfigReleases::prune"))
    }

    /// Subscribes to the current release. A background task reads each release that becomes
    /// current.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`] when the path is not valid.
    pub fn follow(&self) -> Result<FollowedRelease<C::Value>, Error> {
        let Store { client, paths, .. } = &self.store;
        let cache = NodeCache::without_placeholder(client, &paths.current)?;
        let (publisher, published) = observable::status_channel(client, Published::default());
        let codec = self.codec.clone();
        client.spawn(|client| Follower { client, cache: cache.clone(), paths: paths.clone(), codec, publisher }.run());
        Ok(FollowedRelease(Arc::new(Handle { published, cache, paths: paths.clone(), client: client.for_recipe() })))
    }
}

/// A view of the current release of [`ConfigReleases`], kept up to date. When the last clone is
/// dropped, its watch is removed from the server.
pub struct FollowedRelease<T: Send + Sync + 'static>(Arc<Handle<T>>);

/// Dropping it ends the background task.
struct Handle<T: Send + Sync + 'static> {
    published: Subscription<Published<NamedRelease<T>>>,
    /// The cache of the pointer, which the task follows.
    cache: NodeCache,
    paths: Arc<Paths>,
    client: Client,
}

impl<T: Send + Sync + 'static> Clone for FollowedRelease<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: Send + Sync + 'static> FollowedRelease<T> {
    /// Returns the last view, without waiting. It may be [stale](ReleaseView::is_stale), or lack
    /// the latest release.
    ///
    /// # Errors
    ///
    /// Fails until the view has loaded: as [`synced`](Self::synced), or else with
    /// [`ErrorKind::NotLoaded`].
    pub fn current(&self) -> Result<ReleaseView<T>, Error> {
        self.0.published.current(&self.0.client).map(ReleaseView).map_err(self.at("FollowedRelease::current"))
    }

    /// Returns a view that is as new as every reply that this client has received. It has no value
    /// if nothing was published. [`SharedValue::synced`](super::SharedValue::synced) says what the
    /// call waits for.
    ///
    /// The view is a snapshot. Keep this handle to get later ones. This method is cancel safe.
    ///
    /// # Errors
    ///
    /// * [`ErrorKind::NotAValue`] while the release is damaged or rejected.
    /// * The error of the read while the client cannot read the release, such as
    ///   [`NoAuth`](crate::code::ErrorCode::NoAuth) or [`ErrorKind::LostRepeatedly`]. You can call
    ///   this method again to [retry](crate::recipes#when-the-server-refuses).
    /// * [`ErrorKind::Ended`] if the client has ended.
    #[doc(alias = "ready")]
    pub async fn synced(&self) -> Result<ReleaseView<T>, Error> {
        let Handle { published, cache, client, .. } = &*self.0;
        published.synced(client, cache).await.map(ReleaseView).map_err(self.at("FollowedRelease::synced"))
    }

    fn at(&self, operation: &'static str) -> impl FnOnce(Error) -> Error {
        self.0.client.at(operation, &self.0.paths.root)
    }

    /// Returns a view that shows every write that any client had completed before this call.
    /// [`TreeCache::caught_up`](crate::recipes::TreeCache::caught_up) gives the cost and the limits.
    ///
    /// While releases are [deleted](ConfigReleases::keep) faster than this client can read them,
    /// the view is stale and does not advance. This call and [`synced`](Self::synced) then wait.
    ///
    /// # Errors
    ///
    /// As [`synced`](Self::synced). Also fails on a read-only server, and at the `request_timeout`.
    pub async fn caught_up(&self) -> Result<ReleaseView<T>, Error> {
        sync_then_view(&self.0.client, || self.synced()).await.map_err(self.at("FollowedRelease::caught_up"))
    }

    /// Waits until the view differs from `known`, and returns the new view.
    ///
    /// The view changes when the pointer is set (even to the same release), when the view becomes
    /// stale or stops being stale, and when a release is rejected. This method is cancel safe.
    ///
    /// # Errors
    ///
    /// When the client has ended, so the view can no longer change.
    pub async fn changed(&self, known: &ReleaseView<T>) -> Result<ReleaseView<T>, Error> {
        let differs = |published: &Published<_>| !published.observed.is_same_as(&known.0);
        self.0
            .published
            .view_when(&self.0.client, differs)
            .await
            .map(ReleaseView)
            .map_err(self.at("FollowedRelease::changed"))
    }
}

impl<T: Send + Sync + 'static> fmt::Debug for FollowedRelease<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_stale = self.0.published.view().is_stale();
        f.debug_struct("FollowedRelease")
            .field("path", &self.0.paths.root)
            .field("is_stale", &is_stale)
            .finish_non_exhaustive()
    }
}
