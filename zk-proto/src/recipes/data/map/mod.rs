//! A key-value map that all clients can read and change.
//!
//! A background task watches the nodes with a [`TreeCache`]. It builds each `SharedMapView` from
//! the previous one, and decodes only the nodes that have changed. Writes are
//! [updates](super::Update) of one entry.

mod view;

use std::{
    fmt,
    sync::{Arc, Weak},
};

pub use self::view::{MapEntry, SharedMapView};
use super::{
    update::{Change, Effect, Found, Update, has_changed},
    value::{CodecError, ValueCodec, encode},
};
use crate::{
    Bytes,
    client::{Background, Client, Error, for_recipes::SkipRate},
    code::ErrorCode,
    recipes::{
        cache::{CacheView, TreeCache},
        nodes::{cleanup::child, revision::Revision},
        reporting::report::Report,
        requests::{
            retry_policy::RetryPolicy,
            session::{not_loaded_error, or_client_ended, sync_then_view},
        },
        tasks::{
            futures::first,
            observable::{Publisher, Signal, Status, Subscription, status_channel},
        },
    },
    record::{Acl, Stat},
};

/// A map from keys to values, such as a directory of settings. Any number of clients watch the map,
/// and change its entries one by one.
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::{SharedMap, Utf8};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let settings = SharedMap::new(&client, "/app/settings", Utf8)?;
/// // Sets a default in /app/settings/db/host.
/// settings.set_if_missing("db/host", &"db-7".into()).await?;
///
/// let mut seen = settings.synced().await?;
/// // Fails with `Declined` if another client has set this entry in between.
/// settings.compare_and_set(&seen, "db/port", &"5432".into()).await?;
/// loop {
///     for (key, value) in seen.iter() {
///         match value {
///             Ok(value) => println!("{key}: {value}"),
///             Err(error) => eprintln!("{error}"),
///         }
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
/// [`current`](Self::current) shows this client's own write only once the server has reported the
/// change. [`synced`](Self::synced) waits for that.
///
/// # Failures and cancellation
///
/// * **The connection is lost, or the session expires.** The view keeps the last values, and is
///   [stale](SharedMapView::is_stale) until the client has read all of them again. A write behaves
///   like an [`Update`].
/// * **A node is deleted, or its data is emptied.** The entry disappears from the view. A write
///   creates it again.
/// * **The codec cannot decode a node's data.** The entry keeps its last good value, and shows the
///   [reason](MapEntry::rejected). An entry that has had no value is an error in its place. Other
///   entries are not affected, and [`set`](Self::set) repairs it.
/// * **An ACL forbids reading a node.** Its entry, and each key below it, has that error. Whether a
///   write succeeds depends on the ACL.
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
/// The key of an entry is the path of its node relative to the map's; it may have several levels,
/// and must not be empty. A node may be an entry and have other entries below it. A node without
/// data is only a parent, not an entry. Missing parents are created as persistent nodes, which stay
/// when the entries below them are removed.
///
/// So every write refuses a value that encodes as zero bytes, such as an empty string, or a
/// protobuf message whose fields all have their defaults. To store such values, use a codec that
/// always writes at least one byte, as `Json` and `Gzip` do.
///
/// Like the data of any node, a value is limited to 1 MB.
///
/// # What it costs
///
/// The map costs as much as a [`TreeCache`], and keeps all nodes in memory. A change costs one read
/// on the server and one call of the codec, however many entries there are: views share what has
/// not changed.
pub struct SharedMap<C: ValueCodec> {
    client: Client,
    root: Arc<str>,
    acl: Option<Arc<[Acl]>>,
    retry: RetryPolicy,
    has_unique_writes: bool,
    codec: Arc<C>,
    /// Receives the latest view from the background task.
    handle: Arc<Subscription<Published<C::Value>>>,
    /// The cache that the task follows.
    cache: TreeCache,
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
            cache: self.cache.clone(),
        }
    }
}

impl<C: ValueCodec> SharedMap<C> {
    /// Starts to read and watch all nodes below `root`, in the background.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) when `root` is not a valid path.
    pub fn new(client: &Client, root: &str, codec: C) -> Result<Self, Error> {
        let cache = TreeCache::new(client, root)?;
        let codec = Arc::new(codec);
        let (publisher, handle) = status_channel(
            client,
            Published { observed: SharedMapView::not_loaded(root.into()), root_error: None, source: Weak::new() },
        );
        client.spawn(|client| run(client, cache.clone(), codec.clone(), publisher));
        Ok(Self {
            client: client.for_recipe(),
            root: root.into(),
            acl: None,
            retry: RetryPolicy::default(),
            has_unique_writes: false,
            codec,
            handle: Arc::new(handle),
            cache,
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

    /// Returns the last view, without waiting. It may be [stale](SharedMapView::is_stale), or lack
    /// the latest writes.
    ///
    /// # Errors
    ///
    /// Fails until the map has loaded: with the error of the load, or else with
    /// [`ErrorKind::NotLoaded`](crate::ErrorKind::NotLoaded).
    pub fn current(&self) -> Result<SharedMapView<C::Value>, Error> {
        let found = self.handle.with(|published| published.loaded());
        found.unwrap_or_else(|| Err(not_loaded_error(&self.client, None))).map_err(self.at("SharedMap::current"))
    }

    /// Returns a view that is as new as every reply that this client has received.
    /// [`SharedValue::synced`](super::SharedValue::synced) says what it waits for.
    ///
    /// In this view, each entry whose data the codec has rejected is an error. The view is a
    /// snapshot. Keep this handle to get later ones. This method is cancel safe.
    ///
    /// # Errors
    ///
    /// Fails if the client has ended, and while it cannot read the root, for example because of
    /// [`NoAuth`](crate::code::ErrorCode::NoAuth). You can call this method again to
    /// [retry](crate::recipes#when-the-server-refuses).
    #[doc(alias = "ready")]
    pub async fn synced(&self) -> Result<SharedMapView<C::Value>, Error> {
        let view = async {
            self.cache.synced().await?;
            self.catch_up_with_cache().await?;
            self.cache.retry_trigger().wait_for_result(&self.client, &self.handle, |published| published.fresh()).await
        };
        view.await.map_err(self.at("SharedMap::synced"))
    }

    /// As [`synced`](Self::synced), but the view shows every write that any client had completed
    /// before this call. [`TreeCache::caught_up`] gives the cost and the limits.
    ///
    /// # Errors
    ///
    /// As `synced`. Also fails on a read-only server, and at the `request_timeout`.
    pub async fn caught_up(&self) -> Result<SharedMapView<C::Value>, Error> {
        sync_then_view(&self.client, || self.synced()).await.map_err(self.at("SharedMap::caught_up"))
    }

    /// Waits until the task has published what the cache has now.
    async fn catch_up_with_cache(&self) -> Result<(), Error> {
        let latest = Arc::downgrade(&self.cache.latest());
        let is_shown = self.handle.with(|published| published.source.ptr_eq(&latest));
        if is_shown { Ok(()) } else { self.handle.catch_up(&self.client).await }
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
        or_client_ended(&self.client, found.await).await.map_err(self.at("SharedMap::changed"))
    }

    /// Sets an entry if the key has none yet. Returns `false` if it has one already. The call is
    /// safe to retry after any error.
    ///
    /// # Errors
    ///
    /// As [`set`](Self::set). After a lost reply, the client retries as long as the entry is
    /// missing. So [`ErrorKind::Lost`](crate::ErrorKind::Lost) normally means that the entry
    /// exists, but that another client may have set it.
    pub async fn set_if_missing(&self, key: &str, value: &C::Value) -> Result<bool, Error> {
        const OPERATION: &str = "SharedMap::set_if_missing";
        let (update, set) = self.prepare_set(OPERATION, key, value)?;
        let change = |found: Option<&Found>| if found.is_some_and(is_entry) { Change::None } else { set.clone() };
        has_changed(update.effect(Effect::AtLeastOnce).run_boxed(OPERATION, &change).await)
    }

    /// Sets an entry, whatever it contains now.
    ///
    /// # Errors
    ///
    /// As [`Update::run`]; [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) when `key` is not a
    /// valid path; [`ErrorKind::NotAValue`](crate::ErrorKind::NotAValue) when the codec cannot
    /// encode the value, encodes it as [zero bytes](Self#on-the-server), or could not read it back.
    ///
    #[doc = burst_docs!(takes_turns)]
    pub async fn set(&self, key: &str, value: &C::Value) -> Result<Option<Stat>, Error> {
        const OPERATION: &str = "SharedMap::set";
        let (update, set) = self.prepare_set(OPERATION, key, value)?;
        // Writing again after a lost reply could overwrite another client's newer value.
        update.effect(Effect::AtMostOnce).unconditional().run_boxed(OPERATION, &|_| set.clone()).await
    }

    /// Sets an entry if no client has set or removed it since `observed`. Changes of other entries
    /// do not matter. An entry that was missing and is missing again counts as unchanged.
    ///
    /// # Errors
    ///
    /// * [`ErrorKind::Declined`](crate::ErrorKind::Declined) if a client has changed the entry.
    ///   [`changed`](Self::changed) then returns the current value.
    /// * The entry's error in `observed`, and [`ErrorKind::NotAValue`](crate::ErrorKind::NotAValue)
    ///   if that has [rejected](MapEntry::rejected) its data. The write would undo a value that
    ///   this program has never read.
    /// * `NotAValue` if the codec cannot [keep](ValueCodec::try_rewrite) a part of the old data.
    /// * Those of [`set`](Self::set).
    pub async fn compare_and_set(
        &self,
        observed: &SharedMapView<C::Value>,
        key: &str,
        value: &C::Value,
    ) -> Result<Option<Stat>, Error> {
        const OPERATION: &str = "SharedMap::compare_and_set";
        // Refuses a bad value even if the condition fails.
        let (update, _) = self.prepare_set(OPERATION, key, value)?;
        let expected = observed.clone().into_exact().entry(key).map_err(update.at(OPERATION))?.map(MapEntry::revision);
        let attempt = |found: Option<&Found>| {
            let found = found.filter(|found| is_entry(found));
            if found.map(|found| Revision::of(&found.stat)) != expected {
                return Ok(Change::None);
            }
            encode(&*self.codec, found.map(|found| &found.data), value)
                .and_then(set_entry)
                .map_err(update.at(OPERATION))
        };
        update.run_as(OPERATION, attempt).await
    }

    /// Removes an entry, but not those below it. An entry with others below it takes two updates,
    /// each with its own time limit. Returns `false` if there is no such entry, which also costs as
    /// much as a write.
    ///
    /// # Errors
    ///
    /// As [`Update::run`]; [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) when `key` is not a
    /// valid path.
    pub async fn remove(&self, key: &str) -> Result<bool, Error> {
        const OPERATION: &str = "SharedMap::remove";
        let update = self.prepare_update(key).map_err(self.at(OPERATION))?.for_removal().unconditional();
        let if_entry_exists = |change: Change| {
            move |found: Option<&Found>| match found.filter(|found| is_entry(found)) {
                Some(_) => change.clone(),
                None => Change::None,
            }
        };
        has_changed(match update.run_boxed(OPERATION, &if_entry_exists(Change::Delete)).await {
            // A node with children cannot be deleted. Emptying its data also removes the entry.
            Err(error) if error.code() == Some(ErrorCode::NotEmpty) => {
                update.run_boxed(OPERATION, &if_entry_exists(Change::set(""))).await
            }
            removed => removed,
        })
    }

    fn latest(&self) -> SharedMapView<C::Value> {
        self.handle.with(|published| published.observed.clone())
    }

    fn at(&self, operation: &'static str) -> impl FnOnce(Error) -> Error {
        self.client.at(operation, &self.root)
    }

    fn prepare_set(&self, operation: &'static str, key: &str, value: &C::Value) -> Result<(Update, Change), Error> {
        let update = self.prepare_update(key).map_err(self.at(operation))?;
        let set = encode(&*self.codec, None, value).and_then(set_entry).map_err(update.at(operation))?;
        Ok((update, set))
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

impl<C: ValueCodec> fmt::Debug for SharedMap<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_stale = self.latest().is_stale();
        f.debug_struct("SharedMap").field("path", &self.root).field("is_stale", &is_stale).finish_non_exhaustive()
    }
}

/// Returns the change that stores an encoded value. Refuses data that would read as no entry.
fn set_entry(data: Bytes) -> Result<Change, Error> {
    if data.is_empty() {
        let message =
            "a map cannot store a value of zero bytes; use `remove`, or a codec that writes at least one byte";
        return Err(CodecError::new(message).into_write_error());
    }
    Ok(Change::Set(data))
}

/// Returns whether a node is an entry, not only the parent of others.
fn is_entry(found: &Found) -> bool {
    !found.data.is_empty()
}

/// Decodes changed nodes and publishes new views, until the last `SharedMap` clone is dropped or
/// the client ends. The task must not outlive the map, because `cache` keeps the session open.
async fn run<C: ValueCodec>(
    client: Background,
    cache: TreeCache,
    codec: Arc<C>,
    publisher: Publisher<Published<C::Value>>,
) {
    let mut view = cache.latest();
    let mut previous_view: Option<Arc<CacheView>> = None;
    let mut catch_up = None;
    // Each map has its own limit, so that one with many bad entries does not hide the others.
    let mut warnings = SkipRate::default();
    loop {
        // Clone the map, so that the codec runs without holding the publisher's mutex.
        let old_map = publisher.with(|published| published.observed.clone());
        // `None` means that any path may have changed.
        let changed_paths = previous_view.and_then(|previous| cache.changes(&previous, &view));
        let on_rejected = |path: &str, why: &CodecError| {
            if warnings.admit(client.driver_time(), path) {
                Report::ValueRejected(why.reason_for_log()).emit(&client, path);
            }
        };
        let new_map = old_map.updated(&view, changed_paths.as_deref(), &*codec, on_rejected);
        let has_changed = !new_map.is_same_as(&old_map);
        publisher.update(|published| {
            let is_new = has_changed || published.root_error.as_ref() != view.root_error();
            if is_new {
                published.observed = new_map;
                published.root_error = view.root_error().cloned();
            }
            published.source = Arc::downgrade(&view);
            is_new
        });
        if let Some(id) = catch_up.take() {
            publisher.confirm_catch_up(id);
        }
        first! {
            signal = publisher.signal() => match signal {
                // The last clone of the map was dropped.
                Signal::Stop => return,
                Signal::CatchUp(id) => {
                    catch_up = Some(id);
                    previous_view = Some(std::mem::replace(&mut view, cache.latest()));
                }
            },
            newer = cache.changed(&view) => match newer {
                Ok(newer) => previous_view = Some(std::mem::replace(&mut view, newer)),
                // The client has ended.
                Err(_) => return,
            },
        }
    }
}

/// What the task publishes to all clones of the `SharedMap`.
#[derive(Debug)]
struct Published<T> {
    observed: SharedMapView<T>,
    root_error: Option<Error>,
    /// The cache's view that the task has processed last.
    source: Weak<CacheView>,
}

impl<T> Published<T> {
    /// Returns the view, or why it has not loaded. `None` while the load is under way.
    fn loaded(&self) -> Option<Result<SharedMapView<T>, Error>> {
        if self.observed.is_loaded() { Some(Ok(self.observed.clone())) } else { self.root_error.clone().map(Err) }
    }

    /// Returns the view of the current data, or why there is none. `None` while reads are under way.
    fn fresh(&self) -> Option<Result<SharedMapView<T>, Error>> {
        if self.observed.is_stale() {
            return self.root_error.clone().map(Err);
        }
        Some(Ok(self.observed.clone().into_exact()))
    }
}

impl<T> Status for Published<T> {
    fn end(&mut self) {
        self.observed = self.observed.to_stale();
    }
}
