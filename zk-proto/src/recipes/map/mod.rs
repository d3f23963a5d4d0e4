//! A key-value map that all clients can read and change.
//!
//! A background task watches the nodes with a [`TreeCache`], and decodes those that have changed.
//! [`view`] is what callers see. Writes are [updates](super::Update) of one entry. Begin reading at
//! [`SharedMap`].

mod task;
mod view;

use std::sync::Arc;

use super::{
    cache::TreeCache,
    update::{Change, Effect, Found, Outcome, Update},
    value::ValueCodec,
};
use crate::{
    client::{Client, Error},
    code::ErrorCode,
    recipes::support::{
        cleanup::child,
        observable::{Subscription, status_channel},
        retry::{RetryPolicy, trigger::RetryTrigger},
        revision::Revision,
        session::client_ended_error,
    },
    record::{Acl, Stat},
};

use task::Published;
pub use view::{MapEntry, SharedMapView};

/// A map from keys to values, such as a directory of settings. Any number of clients watch the map,
/// and change its entries one by one.
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::{Outcome, SharedMap, Utf8};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let settings = SharedMap::new(&client, "/app/settings", Utf8)?;
/// // Sets a default in /app/settings/db/host. An unknown outcome is safe to retry.
/// while settings.set_if_missing("db/host", &"db-7".into()).await? == Outcome::Unknown {}
///
/// let mut seen = settings.ready().await?;
/// if let Outcome::Applied(_) = settings.compare_and_set(&seen, "db/port", &"5432".into()).await? {
///     println!("set, and no other client has set this entry in between");
/// }
/// loop {
///     for (key, value) in seen.iter() {
///         println!("{key}: {value}");
///     }
///     for (key, why) in seen.rejected() {
///         println!("{key} cannot be read: {why}");
///     }
///     seen = settings.changed(&seen).await?;
/// }
/// # }
/// ```
///
/// # What it guarantees
///
/// Each entry gives the guarantees of a [`SharedValue`](super::SharedValue): a view shows a value
/// that the server has had, and catches up with the latest value while the client is connected.
/// Clients set and see entries one by one, so they may see writes to two entries out of order.
/// [Publish](super::ConfigReleases) settings that belong together as one release instead.
///
/// A client's own write appears in its view only when the server reports the change, like any other
/// client's write. The outcome [`Applied`](Outcome::Applied) contains the node's new [`Stat`] if
/// that is known, but not the value.
///
/// # Failures and cancellation
///
/// * **The connection is lost, or the session expires.** The view keeps the last values, and is
///   [stale](SharedMapView::is_stale) until the client has read all of them again. A write behaves
///   like an [`Update`].
/// * **A node is deleted, or its data is emptied.** The entry disappears from the view. A write
///   creates it again.
/// * **The codec cannot decode a node's data.** The view keeps the entry's last decoded value, and
///   shows the [reason](SharedMapView::rejected). Other entries are not affected. A write
///   overwrites the data, if its condition allows that.
/// * **An ACL forbids reading a node.** The view keeps the entry's last known state, if any, and
///   shows the [error](SharedMapView::errors). Whether a write succeeds depends on the ACL.
/// * **The map's path is missing or deleted.** The view is empty. A write creates the path.
/// * **The server [refuses](crate::recipes#when-the-server-refuses) a request.** A write fails. The
///   client retries reads.
/// * **The last clone of the map is dropped.** The client stops watching the nodes.
/// * **The future of a write is dropped.** The write may or may not be applied.
/// * **The program [blocks](crate::recipes#blocking) the driver.** The view is not updated
///   meanwhile.
///
/// # On the server
///
/// The key of an entry is the path of its node relative to the map's; it may have several levels. A
/// node may be an entry and have other entries below it. A node without data is only a parent, not
/// an entry. So setting a value that the codec encodes as zero bytes removes the entry. Missing
/// parents are created as persistent nodes, which stay when the entries below them are removed.
///
/// Like the data of any node, a value is limited to 1 MB.
///
/// # What it costs
///
/// The map costs as much as a [`TreeCache`], and keeps all nodes in memory. A change costs one read
/// on the server and one call of the codec, however many entries there are: views share what has
/// not changed.
#[derive(Debug)]
pub struct SharedMap<C: ValueCodec> {
    client: Client,
    root: Arc<str>,
    acl: Option<Arc<[Acl]>>,
    retry: RetryPolicy,
    has_unique_writes: bool,
    codec: Arc<C>,
    /// Receives the latest view from the background task, like the receiver of a watch channel.
    handle: Arc<Subscription<Published<C::Value>>>,
    /// Lets `ready` ask the cache to retry a read that the server has denied.
    retry_trigger: Arc<RetryTrigger>,
}

impl<C: ValueCodec> Clone for SharedMap<C> {
    fn clone(&self) -> Self {
        Self {
            client: self.client.clone(),
            root: self.root.clone(),
            acl: self.acl.clone(),
            retry: self.retry,
            has_unique_writes: self.has_unique_writes,
            codec: self.codec.clone(),
            handle: self.handle.clone(),
            retry_trigger: self.retry_trigger.clone(),
        }
    }
}

impl<C: ValueCodec> SharedMap<C> {
    /// Starts to read and watch all nodes below `root`, in the background.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] when `root` is not a valid path.
    pub fn new(client: &Client, root: &str, codec: C) -> Result<Self, Error> {
        let cache = TreeCache::new(client, root)?;
        let retry_trigger = cache.retry_trigger().clone();
        let codec = Arc::new(codec);
        let (publisher, handle) = status_channel(client, Published::default());
        client.spawn(|client| task::run(client, cache, codec.clone(), publisher));
        Ok(Self {
            client: client.for_recipe(),
            root: root.into(),
            acl: None,
            retry: RetryPolicy::default(),
            has_unique_writes: false,
            codec,
            handle: Arc::new(handle),
            retry_trigger,
        })
    }

    /// Sets how often and how long a write is retried while other clients write the same entry.
    /// Default: [`RetryPolicy::default`], which never gives up.
    pub fn retry(mut self, retry: RetryPolicy) -> Self {
        self.retry = retry;
        self
    }

    /// Sets the ACL of all nodes that this client creates. Default: the client's
    /// [`default_acl`](crate::client::Builder::default_acl).
    pub fn acl(mut self, acl: &[Acl]) -> Self {
        self.acl = Some(acl.into());
        self
    }

    /// Declares that no other client writes the same bytes: see [`Update::unique_writes`].
    pub fn unique_writes(mut self) -> Self {
        self.has_unique_writes = true;
        self
    }

    /// Returns the path.
    pub fn path(&self) -> &str {
        &self.root
    }

    /// Returns the latest view.
    pub fn current(&self) -> SharedMapView<C::Value> {
        self.handle.with(|published| published.observed.clone())
    }

    /// Waits until the client has read all entries, and returns the view. The view may not include
    /// this client's latest successful write yet; [`changed`](Self::changed) reports that write a
    /// moment later. This method is cancel safe.
    ///
    /// The view is a snapshot. Keep this handle to get later ones.
    ///
    /// # Errors
    ///
    /// Fails if the client has ended, or if the first read of the root fails, for example with
    /// [`NoAuth`](crate::code::ErrorCode::NoAuth). You can call this method again to
    /// [retry](crate::recipes#when-the-server-refuses). If the server refuses a later read of
    /// the root, the view becomes stale instead.
    #[doc(alias = "synced")]
    pub async fn ready(&self) -> Result<SharedMapView<C::Value>, Error> {
        // Waits until the closure returns `Some`: all entries were read, or reading the root has
        // failed.
        let found =
            self.retry_trigger.wait_for_result(&self.client, &self.handle, |Published { observed, is_initialized }| {
                if *is_initialized {
                    Some(Ok(observed.clone()))
                } else {
                    observed.errors().get(&*self.root).cloned().map(Err)
                }
            });
        found.await
    }

    /// Waits until the view differs from `known`, and returns it. Rewriting the same value counts
    /// as a difference, and so does a change of [`is_stale`](SharedMapView::is_stale). This method
    /// is cancel safe.
    ///
    /// # Errors
    ///
    /// When the client has ended.
    pub async fn changed(&self, known: &SharedMapView<C::Value>) -> Result<SharedMapView<C::Value>, Error> {
        let found = self
            .handle
            .wait_for_or_end(|Published { observed, .. }| (!observed.is_same_as(known)).then(|| observed.clone()));
        found.await.ok_or_else(|| client_ended_error(&self.client))
    }

    /// Sets an entry if the key has none yet. Otherwise the outcome is
    /// [`NotApplied`](Outcome::NotApplied).
    ///
    /// After a lost reply, the client retries as long as the entry is missing. So the outcome
    /// [`Unknown`](Outcome::Unknown) normally means that the entry exists, but that another client
    /// may have set it. After a timeout or a refusal by the server, the entry may also be missing.
    /// The call is always safe to retry.
    ///
    /// # Errors
    ///
    /// As [`Update::run`]; [`Error::Invalid`] when `key` is not a valid path.
    pub async fn set_if_missing(&self, key: &str, value: &C::Value) -> Result<Outcome<Option<Stat>>, Error> {
        self.write_if(key, value, Effect::AtLeastOnce, |found| found.is_none()).await
    }

    /// Sets an entry unconditionally.
    ///
    /// # Errors
    ///
    /// As [`set_if_missing`](Self::set_if_missing).
    ///
    #[doc = burst_docs!(conflicts)]
    pub async fn set(&self, key: &str, value: &C::Value) -> Result<Outcome<Option<Stat>>, Error> {
        // Writing again after a lost reply could overwrite another client's newer value.
        self.write_if(key, value, Effect::AtMostOnce, |_| true).await
    }

    /// Sets an entry if no client has set or removed it since `observed`. Otherwise the outcome is
    /// [`NotApplied`](Outcome::NotApplied), and [`changed`](Self::changed) returns the current
    /// value. Changes of other entries do not matter. An entry that was missing and is missing
    /// again counts as unchanged.
    ///
    /// # Errors
    ///
    /// As [`set_if_missing`](Self::set_if_missing).
    pub async fn compare_and_set(
        &self,
        observed: &SharedMapView<C::Value>,
        key: &str,
        value: &C::Value,
    ) -> Result<Outcome<Option<Stat>>, Error> {
        let expected = observed.entry(key);
        // A `Revision` is the part of a `Stat` that changes when the node is created or set.
        let is_expected =
            |found: Option<&Found>| found.map(|found| Revision::of(&found.stat)) == expected.map(MapEntry::revision);
        self.write_if(key, value, Effect::AtMostOnce, is_expected).await
    }

    /// Removes an entry, but not those below it. If there is no such entry, the outcome is
    /// [`NotApplied`](Outcome::NotApplied) ([`Declined`](super::Reason::Declined)).
    ///
    /// # Errors
    ///
    /// As [`set_if_missing`](Self::set_if_missing).
    pub async fn remove(&self, key: &str) -> Result<Outcome<Option<Stat>>, Error> {
        let update = self.prepare_update(key)?;
        let if_entry_exists = |change: Change| {
            move |found: Option<&Found>| match found.filter(|found| is_entry(found)) {
                Some(_) => change.clone(),
                None => Change::None,
            }
        };
        match update.run_boxed(&if_entry_exists(Change::Delete)).await {
            // A node with children cannot be deleted. Emptying its data also removes the entry.
            Err(error) if error.code() == Some(ErrorCode::NotEmpty) => {
                update.run_boxed(&if_entry_exists(Change::set(""))).await
            }
            removed => removed,
        }
    }

    /// Writes `value` if `should_write` accepts the current entry, which is `None` if there is
    /// none. `effect` says whether to write again when a lost reply leaves the outcome unknown.
    async fn write_if(
        &self,
        key: &str,
        value: &C::Value,
        effect: Effect,
        should_write: impl Fn(Option<&Found>) -> bool + Sync,
    ) -> Result<Outcome<Option<Stat>>, Error> {
        let data = self.codec.try_write(value)?;
        let change = |found: Option<&Found>| {
            let found = found.filter(|found| is_entry(found));
            if should_write(found) { Change::Set(data.clone()) } else { Change::None }
        };
        self.prepare_update(key)?.effect(effect).run_boxed(&change).await
    }

    fn prepare_update(&self, key: &str) -> Result<Update, Error> {
        // Ancestors may become entries later, so they must not be containers, which the server
        // deletes.
        let update = Update::new(&self.client, &child(&self.root, key))?.retry(self.retry).with_persistent_ancestors();
        let update = if self.has_unique_writes { update.unique_writes() } else { update };
        Ok(match &self.acl {
            Some(acl) => update.acl(acl),
            None => update,
        })
    }
}

/// Returns whether a node is an entry, not only the parent of others.
fn is_entry(found: &Found) -> bool {
    !found.data.is_empty()
}
