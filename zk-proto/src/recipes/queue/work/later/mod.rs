//! The delayed items of a work queue in the native layout.
//!
//! An item that is due in second `0x6553f106` of the servers' [`clock`] waits in the *bucket*
//! `<path>/later/6553/f1/06`, under the name of an entry. So three short child lists lead to the
//! earliest bucket, however many items wait. The [`mover`] returns due items to the queue.

pub(super) mod background;
mod clock;
pub(super) mod mover;

use core::time::Duration;

use crate::{
    client::{Error, ErrorKind},
    code::ErrorCode,
    path,
    recipes::{
        nodes::cleanup::child,
        queue::entries::{
            name_format::{Label, NameFormat},
            store::{Model, Store, in_one_session, num_children},
        },
        requests::session::retry_in_any_session,
        tasks::futures::{BoxFuture, join_all},
    },
    request::InvalidRequest,
};

/// How many levels lie between `later` and an item.
const LEVELS: usize = 3;

/// Up to this many buckets, `len` reads the child count of each.
const MAX_COUNTED_BUCKETS: usize = 256;

#[derive(Debug)]
pub(super) struct Schedule<'a> {
    /// The queue's entries.
    store: &'a Store,
    /// `<path>/later`.
    path: String,
}

impl<'a> Schedule<'a> {
    /// Returns `None` in the layouts of other libraries, whose workers would not find such items.
    pub(super) fn of(store: &'a Store) -> Option<Self> {
        let queue = path::parent(&store.path).filter(|_| store.name_format == NameFormat::NativePriority)?;
        Some(Self { store, path: child(queue, "later") })
    }

    pub(super) fn required(store: &'a Store) -> Result<Self, Error> {
        Self::of(store).ok_or_else(|| ErrorKind::Invalid(Box::new(InvalidRequest::NeedsNativeLayout)).into())
    }

    /// Returns the first second of the servers' clock that certainly begins after `delay`.
    pub(super) async fn second_after(&self, delay: Duration) -> Result<u64, Error> {
        let due = self.now().await?.latest.saturating_add(delay);
        Ok(due.as_secs().saturating_add(u64::from(due.subsec_nanos() > 0)))
    }

    /// Workers delete a due bucket that is empty, perhaps faster than a distant client can create it
    /// and use it. But its item can then go straight to the entries.
    pub(super) async fn is_due(&self, second: u64) -> Result<bool, Error> {
        Ok(self.now().await?.earliest.as_secs() >= second)
    }

    pub(super) fn bucket_of(&self, second: u64) -> Store {
        self.bucket_at(&format!("{}/{:x}/{:02x}/{:02x}", self.path, second >> 16, (second >> 8) & 0xff, second & 0xff))
    }

    pub(super) fn put<'b>(&'b self, data: &'b [u8], delay: Duration) -> BoxFuture<'b, Result<(), Error>> {
        Box::pin(async move {
            if !delay.is_zero() {
                let second = self.store.before_request_timeout(self.second_after(delay)).await?;
                match self.bucket_of(second).put(Label::Nothing, &[data]).await {
                    Err(error) if error.code() == Some(ErrorCode::NoNode) => {
                        if !self.store.before_request_timeout(self.is_due(second)).await? {
                            return Err(error);
                        }
                    }
                    result => return result,
                }
            }
            self.store.put(Label::Nothing, &[data]).await
        })
    }

    /// Returns the bucket at `path` as a queue of its own.
    fn bucket_at(&self, path: &str) -> Store {
        let mut bucket = self.store.with_path_and_format(path.into(), self.store.name_format);
        bucket.limit = None;
        bucket.model = Some(Model { path: self.store.path.clone(), containers: LEVELS });
        bucket
    }

    /// Counts the delayed items. Never returns 0 if an item was there throughout.
    pub(super) async fn len(&self) -> Result<usize, Error> {
        let top = self.children_of(std::slice::from_ref(&self.path)).await?;
        let middle = self.children_of(&top).await?;
        let buckets = self.count_children(&middle).await?;
        if buckets > MAX_COUNTED_BUCKETS
            && let Some(nodes) = self.count_descendants().await?
            // Buckets that came or went between the reads distort the difference.
            && let Some(items @ 1..) = nodes.checked_sub(top.len() + middle.len() + buckets)
        {
            return Ok(items);
        }
        self.count_children(&self.children_of(&middle).await?).await
    }

    /// Returns the paths of the children of all `parents`.
    async fn children_of(&self, parents: &[String]) -> Result<Vec<String>, Error> {
        let store = self.store;
        let list = |parent| in_one_session(&store.client, move |session| store.children_if_exists(session, parent));
        let lists = join_all(Vec::from_iter(parents.iter().map(String::as_str).map(list))).await;
        let mut children = Vec::new();
        for (parent, listed) in parents.iter().zip(lists) {
            children.extend(listed?.1.unwrap_or_default().iter().map(|name| child(parent, name)));
        }
        Ok(children)
    }

    async fn count_children(&self, parents: &[String]) -> Result<usize, Error> {
        let client = &self.store.client;
        let stat = |parent| retry_in_any_session(client, move || client.exists(parent));
        let stats = join_all(Vec::from_iter(parents.iter().map(String::as_str).map(stat))).await;
        stats.into_iter().map(|stat| stat.map(num_children)).sum()
    }

    /// Returns `None` if the server cannot count them, or `later` is gone.
    async fn count_descendants(&self) -> Result<Option<usize>, Error> {
        let client = &self.store.client;
        // ClickHouse Keeper ends the session at an operation that it does not know.
        if client.may_be_on_keeper() {
            return Ok(None);
        }
        match retry_in_any_session(client, || client.get_all_children_number(&self.path)).await {
            Ok(nodes) => Ok(usize::try_from(nodes).ok()),
            Err(error) if matches!(error.code(), Some(ErrorCode::Unimplemented | ErrorCode::NoNode)) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
