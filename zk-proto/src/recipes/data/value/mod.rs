//! A value in a node, which all clients see and change.
//!
//! A `NodeCache` watches the node. The background task [`follow`] decodes each new version with a
//! [codec](ValueCodec), stores it in `Published`, and wakes the [`SharedValue`] handles. Writes are
//! [updates](super::Update).

mod codec;
#[cfg(feature = "gzip")]
mod gzip;
#[cfg(feature = "json")]
mod json;
mod view;

use std::{fmt, sync::Arc};

use bytes::Bytes;

use super::{
    change::is_placeholder,
    update::{Change, Effect, Found, Transaction, Update, has_changed},
};
use crate::{
    client::{Background, Client, Error},
    recipes::{
        cache::{NodeCache, NodeView},
        nodes::revision::Revision,
        reporting::report::Report,
        requests::{retry_policy::RetryPolicy, session::sync_then_view},
        tasks::{
            futures::first,
            observable::{Observable, Publisher, Signal, Subscription, status_channel},
        },
    },
    record::{Acl, Stat},
};
pub use codec::{CodecError, Count, Raw, Utf8, ValueCodec};
pub(in crate::recipes) use codec::{encode, if_readable, reject_on_panic};
#[cfg(feature = "gzip")]
pub use gzip::Gzip;
#[cfg(feature = "json")]
pub use json::{FromJson, Json};
pub(super) use view::Published;
pub use view::SharedView;

/// A value in a node, such as a setting, an address or a count. Any number of clients watch it, and
/// each can change it on condition that it has seen the latest value. Works beside Curator's
/// `SharedValue`, with a codec that matches its bytes.
///
/// ```
/// # use zk_proto::client::{Client, Error};
/// # use zk_proto::recipes::{SharedValue, Utf8};
/// # async fn example(client: Client) -> Result<(), Error> {
/// let motto = SharedValue::new(&client, "/app/motto", Utf8)?;
/// motto.set_if_missing(&"first come, first served".into()).await?;
///
/// let mut seen = motto.synced().await?;
/// // Fails with `Declined` if another client has written in between.
/// motto.compare_and_set(&seen, &"last come".into()).await?;
/// loop {
///     println!("{:?}", seen.value());
///     seen = motto.changed(&seen).await?;
/// }
/// # }
/// ```
///
/// # What it guarantees
///
/// A [`SharedView`] is a snapshot of the client's cached copy. It shows a value that the server has
/// had. Within a session, the view returns to an older value only if the servers are restored from
/// a backup.
///
/// When the value stops changing and the client has a connection, the view shows the current value.
/// It may skip intermediate values.
///
/// A conditional write succeeds only if no client has written since the view was taken. It first
/// reads the node, and so also detects a node that was deleted and created again. [`Update`] says
/// what protects it between that read and the write.
///
/// # Failures and cancellation
///
/// * **Connection lost, or session expired:** the view keeps the last value, and is
///   [stale](SharedView::is_stale) until it is read again. A write behaves like an [`Update`].
/// * **The node is deleted:** the view has no value (Curator's `SharedValue` keeps the old one). A
///   write creates the node again.
/// * **The codec cannot read the data:** a loaded view keeps its last good state, even if that is a
///   missing node, and shows the [reason](SharedView::rejected). If it is the first data, the value
///   does not load until it is repaired, for example with [`set`](Self::set). An empty node that
///   was never written counts as missing instead.
/// * **The server [refuses](crate::recipes#when-the-server-refuses):** a write fails; the view is
///   stale until a retry succeeds.
/// * **The last clone of the handle is dropped:** the client stops watching the node.
/// * **A write's future is dropped:** the write may or may not be applied.
/// * **The program [blocks](crate::recipes#blocking) the driver:** the view does not change
///   meanwhile.
///
/// [`current`](Self::current) shows this client's own write only once the server has reported the
/// change. [`synced`](Self::synced) waits for that. A write returns the node's new [`Stat`], if that
/// is [known](Update::run).
///
/// A value has up to 1 MB, as any node. It costs one watch, and one read for each change.
///
/// # Storing settings
///
/// [`set`](Self::set) replaces the value. If it has several writers, use [`update`](Self::update).
/// By default, every client may change it: see [`acl`](Self::acl).
///
/// Keep settings small, because each client reads the whole value after each change. Put settings
/// that change together into one node: a write replaces its data atomically, whereas a cache can
/// show a part of a transaction. Put settings that different people change into separate nodes, and
/// watch their parent with a [`TreeCache`](crate::recipes::TreeCache).
///
/// # Starting during an outage
///
/// A program that starts during an outage has no value yet. To outlast the outage, connect with
/// [`connect_lazy`](crate::client::Builder::connect_lazy). The program then has three choices:
///
/// * Wait for the value, with [`synced`](Self::synced).
/// * Fail after a time limit, by wrapping `synced` in [`timeout`](crate::client::Client::timeout).
/// * Start with defaults, and apply the value when it arrives. Read it with
///   [`current`](Self::current), which fails until then.
pub struct SharedValue<C: ValueCodec> {
    update: Update,
    codec: Arc<C>,
    /// The latest view, which the background task updates. The task ends with the last clone.
    handle: Arc<Subscription<Published<C::Value>>>,
    /// The cache that the task follows.
    cache: NodeCache,
}

/// A shared count, as Curator's `SharedCount`.
///
/// The node holds a binary number, which cannot be told from four bytes of text: a typed `1000` is
/// read as 825,241,648. If operators type the number, write a [codec](ValueCodec) for decimal text.
///
/// Curator's `SharedCount` can miss that its node was deleted and created again, and then returns
/// the old node's last count, because it sets no watch on a missing node.
pub type SharedCount = SharedValue<Count>;

impl<C: ValueCodec> Clone for SharedValue<C> {
    fn clone(&self) -> Self {
        Self {
            update: self.update.clone(),
            codec: self.codec.clone(),
            handle: self.handle.clone(),
            cache: self.cache.clone(),
        }
    }
}

impl<C: ValueCodec> SharedValue<C> {
    /// Starts watching the value at `path`, in the background.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) when `path` is not a valid path.
    pub fn new(client: &Client, path: &str, codec: C) -> Result<Self, Error> {
        let update = Update::new(client, path)?.never_deleted();
        let cache = NodeCache::new(client, path)?;
        let codec = Arc::new(codec);
        let (publisher, handle) = status_channel(client, Published::default());
        client.spawn(|client| follow(client, cache.clone(), codec.clone(), publisher));
        Ok(Self { update, codec, handle: Arc::new(handle), cache })
    }

    /// Sets how often and how long a write is retried while other clients write too. Default:
    /// [`RetryPolicy::default`], which never gives up.
    pub fn retry(mut self, retry: RetryPolicy) -> Self {
        self.update = self.update.retry(retry);
        self
    }

    /// Sets the ACL of the nodes that this client creates: that of the value, and missing ones
    /// above it. Default: the client's [`default_acl`](crate::client::Builder::default_acl).
    pub fn acl(mut self, acl: &[Acl]) -> Self {
        self.update = self.update.acl(acl);
        self
    }

    /// Declares that no other client writes the same bytes: see [`Update::unique_writes`].
    pub fn unique_writes(mut self) -> Self {
        self.update = self.update.unique_writes();
        self
    }

    /// Returns the path.
    pub fn path(&self) -> &str {
        self.update.path()
    }

    /// Returns the last view, without waiting. It may be [stale](SharedView::is_stale), or lack the
    /// latest writes.
    ///
    /// # Errors
    ///
    /// Fails until the value has loaded: as [`synced`](Self::synced), or else with
    /// [`ErrorKind::NotLoaded`](crate::ErrorKind::NotLoaded).
    #[doc(alias = "snapshot", alias = "get", alias = "getValue")]
    #[doc(alias = "getCount")]
    pub fn current(&self) -> Result<SharedView<C::Value>, Error> {
        self.handle.current(self.update.client()).map_err(self.update.at("SharedValue::current"))
    }

    /// Returns a view that is as new as every reply that this client has received. So it has this
    /// client's writes, and those of the earlier holders of a lock that it holds.
    ///
    /// The call waits for the first read, for a pending one, and for that after a reconnect. During
    /// an outage, it waits for the next connection, so a request handler should call
    /// [`current`](Self::current). It sends no request of its own, and has the
    /// [limits](crate::recipes::TreeCache::caught_up) of `caught_up`.
    ///
    /// The view is a snapshot. Keep this handle to get later ones. This method is cancel safe.
    ///
    /// # Errors
    ///
    /// * [`ErrorKind::NotAValue`](crate::ErrorKind::NotAValue) while the codec rejects the data.
    /// * The error of the read while the client cannot read the node, such as
    ///   [`NoAuth`](crate::code::ErrorCode::NoAuth). You can call this method again to
    ///   [retry](crate::recipes#when-the-server-refuses).
    /// * [`ErrorKind::Ended`](crate::ErrorKind::Ended) if the client has ended.
    #[doc(alias = "ready")]
    pub async fn synced(&self) -> Result<SharedView<C::Value>, Error> {
        self.handle.synced(self.update.client(), &self.cache).await.map_err(self.update.at("SharedValue::synced"))
    }

    /// Returns a view that shows every write that any client had completed before this call.
    /// [`TreeCache::caught_up`](crate::recipes::TreeCache::caught_up) gives the cost and the limits.
    ///
    /// # Errors
    ///
    /// As [`synced`](Self::synced). Also fails on a read-only server, and at the `request_timeout`.
    pub async fn caught_up(&self) -> Result<SharedView<C::Value>, Error> {
        sync_then_view(self.update.client(), || self.synced()).await.map_err(self.update.at("SharedValue::caught_up"))
    }

    /// Waits until the view differs from `known`, and returns it. Another write of the same value
    /// counts, and so does a change of [`is_stale`](SharedView::is_stale). This method is cancel
    /// safe.
    ///
    /// # Errors
    ///
    /// When the client has ended.
    pub async fn changed(&self, known: &SharedView<C::Value>) -> Result<SharedView<C::Value>, Error> {
        self.handle
            .view_when(self.update.client(), |published| !published.observed.is_same_as(known))
            .await
            .map_err(self.update.at("SharedValue::changed"))
    }

    /// Writes the value if there is none yet. Returns `false` if there is one already. The call is
    /// safe to retry after any error.
    ///
    /// **If the codec can read empty data, an empty node counts as a value,** such as one that
    /// another recipe has created as its ancestor. So give the value a path with no recipe below
    /// it, or write it with [`set`](Self::set).
    ///
    /// # Errors
    ///
    /// As [`set`](Self::set). After a lost reply, the client retries as long as the node is
    /// missing. So [`ErrorKind::Lost`](crate::ErrorKind::Lost) normally means that the node exists,
    /// but that another client may have created it.
    pub async fn set_if_missing(&self, value: &C::Value) -> Result<bool, Error> {
        const OPERATION: &str = "SharedValue::set_if_missing";
        let set = self.change_to(value).map_err(self.update.at(OPERATION))?;
        let change = |found: Option<&Found>| if self.stored(found).is_none() { set.clone() } else { Change::None };
        has_changed(self.update.clone().effect(Effect::AtLeastOnce).run_boxed(OPERATION, &change).await)
    }

    /// Writes the value, whatever the node contains now.
    ///
    /// # Errors
    ///
    /// As [`Update::run`]; [`ErrorKind::NotAValue`](crate::ErrorKind::NotAValue) if the codec cannot
    /// encode the value, or could not read it back.
    ///
    #[doc = burst_docs!(takes_turns)]
    #[doc(alias = "setValue", alias = "setCount")]
    pub async fn set(&self, value: &C::Value) -> Result<Option<Stat>, Error> {
        const OPERATION: &str = "SharedValue::set";
        let set = self.change_to(value).map_err(self.update.at(OPERATION))?;
        // Writing again after a lost reply could overwrite another client's newer value.
        self.update.clone().effect(Effect::AtMostOnce).unconditional().run_boxed(OPERATION, &|_| set.clone()).await
    }

    /// Writes the value if no client has written since `observed`. A node that was missing and is
    /// missing again counts as unchanged.
    ///
    /// # Errors
    ///
    /// * [`ErrorKind::Declined`](crate::ErrorKind::Declined) if a client has written.
    ///   [`changed`](Self::changed) then returns the current value.
    /// * [`ErrorKind::NotAValue`](crate::ErrorKind::NotAValue) if `observed` has
    ///   [rejected](SharedView::rejected) the node's data. The write would undo a value that this
    ///   program has never read.
    /// * Those of [`update`](Self::update).
    #[doc(alias = "trySetValue", alias = "trySetCount")]
    pub async fn compare_and_set(
        &self,
        observed: &SharedView<C::Value>,
        value: &C::Value,
    ) -> Result<Option<Stat>, Error> {
        const OPERATION: &str = "SharedValue::compare_and_set";
        observed.ensure_accepted().map_err(self.update.at(OPERATION))?;
        let attempt = |found: Option<&Found>| {
            let found = self.stored(found);
            let is_expected = found.map(|found| Revision::of(&found.stat)) == observed.revision;
            if !is_expected {
                return Ok(Change::None);
            }
            encode(&*self.codec, found.map(|found| &found.data), value)
                .map(Change::Set)
                .map_err(self.update.at(OPERATION))
        };
        self.update.run_as(OPERATION, attempt).await
    }

    /// Reads the value, computes a new one from it, and writes that. If another client has written
    /// in between, it starts again.
    ///
    /// `change` gets the current value, or `None` when there is no node, and returns the new one,
    /// or `None` to fail with [`ErrorKind::Declined`](crate::ErrorKind::Declined). It may be called
    /// several times, so it should have no side effects.
    ///
    /// ```
    /// # use zk_proto::{client::{Client, Error}, recipes::SharedCount};
    /// # async fn example(rate: SharedCount) -> Result<(), Error> {
    /// rate.update(|rate| rate.map(|rate| rate * 2)).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// As [`set`](Self::set); also [`ErrorKind::NotAValue`](crate::ErrorKind::NotAValue) when the
    /// codec cannot read the current data, or cannot [keep](ValueCodec::try_rewrite) a part of it.
    ///
    #[doc = burst_docs!(takes_turns)]
    pub async fn update(
        &self,
        mut change: impl FnMut(Option<C::Value>) -> Option<C::Value>,
    ) -> Result<Option<Stat>, Error> {
        self.update_as("SharedValue::update", |value| Ok(change(value))).await
    }

    /// As [`update`](Self::update), with a function that can fail: then nothing is written, and the
    /// call returns the function's error.
    ///
    /// # Errors
    ///
    /// As `update`, and the function's.
    ///
    #[doc = burst_docs!(takes_turns)]
    pub async fn try_update<E: From<Error>>(
        &self,
        change: impl FnMut(Option<C::Value>) -> Result<Option<C::Value>, E>,
    ) -> Result<Option<Stat>, E> {
        self.update_as("SharedValue::try_update", change).await
    }

    /// Reads the value in a transaction, from the server. Returns `None` if there is none.
    ///
    /// # Errors
    ///
    /// As [`Transaction::read`]; [`ErrorKind::NotAValue`](crate::client::ErrorKind::NotAValue) if the
    /// codec rejects the data; [`ErrorKind::Invalid`](crate::client::ErrorKind::Invalid) if the
    /// transaction has another client or chroot.
    pub async fn get_in(&self, nodes: &mut Transaction) -> Result<Option<C::Value>, Error> {
        let at = || self.update.at("SharedValue::get_in");
        let data = nodes.read_for(&self.update).await.map_err(at())?;
        if nodes.unchanged_node(self.path()).is_some_and(|found| self.stored(Some(&found)).is_none()) {
            return Ok(None);
        }
        data.map(|data| self.codec.read(&data)).transpose().map_err(|why| at()(why.into()))
    }

    /// Sets the value in a transaction, with this handle's ACL. The commit first creates missing
    /// ancestors. The handle's [`retry`](Self::retry) does not apply.
    ///
    /// After [`get_in`](Self::get_in), the codec can [keep](ValueCodec::try_rewrite) parts of the old
    /// data, as in an [`update`](Self::update).
    ///
    /// # Errors
    ///
    /// [`ErrorKind::NotAValue`](crate::ErrorKind::NotAValue) if the codec refuses the write, as in
    /// an `update`; [`ErrorKind::Invalid`](crate::ErrorKind::Invalid) if the transaction has another
    /// client or chroot.
    pub fn set_in(&self, nodes: &mut Transaction, value: &C::Value) -> Result<(), Error> {
        let old = nodes.known_data(self.path()).filter(|old| self.codec.read(old).is_ok());
        let written = encode(&*self.codec, old.as_ref(), value).and_then(|data| nodes.write_for(&self.update, data));
        written.map_err(self.update.at("SharedValue::set_in"))
    }

    async fn update_as<E: From<Error>>(
        &self,
        operation: &'static str,
        mut change: impl FnMut(Option<C::Value>) -> Result<Option<C::Value>, E>,
    ) -> Result<Option<Stat>, E> {
        let at = || self.update.at(operation);
        let read = |found: &Found| self.codec.read(&found.data).map_err(Error::from).map_err(at());
        let attempt = |found: Option<&Found>| {
            let found = self.stored(found);
            let Some(value) = change(found.map(read).transpose()?)? else { return Ok(Change::None) };
            Ok(Change::Set(encode(&*self.codec, found.map(|found| &found.data), &value).map_err(at())?))
        };
        self.update.run_as(operation, attempt).await
    }

    fn change_to(&self, value: &C::Value) -> Result<Change, Error> {
        encode(&*self.codec, None, value).map(Change::Set)
    }

    /// Returns the node, unless it [counts as missing](counts_as_missing).
    fn stored<'a>(&self, found: Option<&'a Found>) -> Option<&'a Found> {
        found.filter(|found| !counts_as_missing(&*self.codec, &found.data, &found.stat))
    }
}

impl<C: ValueCodec> fmt::Debug for SharedValue<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_stale = self.handle.view().is_stale();
        f.debug_struct("SharedValue").field("path", &self.path()).field("is_stale", &is_stale).finish_non_exhaustive()
    }
}

/// Returns whether a node is empty, was never written, and has no value for the codec. If it were
/// rejected instead, one `ensure_path` would keep every process from loading the value.
fn counts_as_missing(codec: &impl ValueCodec, data: &Bytes, stat: &Stat) -> bool {
    is_placeholder(data, stat) && reject_on_panic(|| codec.read(data)).is_err()
}

/// Decodes the node whenever it changes, until all handles were dropped or the client has ended.
/// The task owns the cache, which keeps the session open, so it has to end when the last handle is
/// dropped.
async fn follow<C: ValueCodec>(
    client: Background,
    cache: NodeCache,
    codec: Arc<C>,
    publisher: Publisher<Published<C::Value>>,
) {
    let mut view = cache.latest();
    let mut catch_up = None;
    loop {
        publish(&view, &*codec, &publisher, |why| {
            Report::ValueRejected(why.reason_for_log()).emit(&client, cache.path())
        });
        if let Some(id) = catch_up.take() {
            publisher.confirm_catch_up(id);
        }
        first! {
            signal = publisher.signal() => match signal {
                // The last handle was dropped.
                Signal::Stop => return,
                Signal::CatchUp(id) => {
                    catch_up = Some(id);
                    view = cache.latest();
                }
            },
            newer = cache.changed(&view) => match newer {
                Ok(newer) => view = newer,
                // The client has ended.
                Err(_) => return,
            },
        }
    }
}

/// Decodes the cached node, and publishes the result. Calls `on_rejected` if the codec fails.
fn publish<C: ValueCodec>(
    view: &NodeView,
    codec: &C,
    publisher: &Observable<Published<C::Value>>,
    on_rejected: impl Fn(&CodecError),
) {
    let previous = publisher.view();
    // The codec runs outside the lock.
    let node = view.data().zip(view.stat()).filter(|(data, stat)| !counts_as_missing(codec, data, stat));
    let revision = node.map(|(_, stat)| Revision::of(stat));
    let change = match node.map(|(data, _)| data) {
        None => ValueChange::NodeMissing,
        Some(_) if revision == previous.revision => ValueChange::Unchanged,
        Some(data) => match reject_on_panic(|| codec.read(data)) {
            Ok(value) => ValueChange::Decoded(value),
            Err(error) => {
                on_rejected(&error);
                ValueChange::Rejected(error)
            }
        },
    };
    publisher.update(|published| {
        let observed = &mut published.observed;
        match change {
            ValueChange::Decoded(value) => {
                observed.value = Some(Arc::new(value));
                observed.rejected = None;
            }
            // Keep the last valid value.
            ValueChange::Rejected(error) => observed.rejected = Some(error),
            ValueChange::NodeMissing => {
                observed.value = None;
                observed.rejected = None;
            }
            ValueChange::Unchanged => {}
        }
        observed.revision = revision;
        observed.is_stale = view.is_stale;
        published.is_loaded |= view.is_loaded && observed.rejected.is_none();
        published.read_error.clone_from(&view.trouble);
        true // Wake the handles.
    });
}

enum ValueChange<T> {
    Decoded(T),
    Rejected(CodecError),
    NodeMissing,
    Unchanged,
}
