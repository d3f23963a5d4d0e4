//! Moves due items from their buckets to the tail of the queue.
//!
//! Every worker watches the three child lists above the earliest bucket, and sleeps until that is
//! due. The workers elect no mover: a random delay lets one of them wake first. The transaction
//! that creates an item's entry also deletes its delayed node, so two movers cannot duplicate it.

use core::time::Duration;
use std::sync::Arc;

use super::{LEVELS, Schedule, clock::READING_LIFETIME};
use crate::{
    Instant, SessionId,
    client::{Error, ErrorKind},
    code::{CreateMode, ErrorCode},
    path,
    recipes::{
        nodes::{cleanup::child, sequence_limit::ensure_orderable},
        queue::{
            entries::{
                failed::{RETRY_AFTER, is_caused_by_entry},
                item::Item,
                store::{Model, Store, in_one_session},
            },
            work::tag::Tag,
        },
        reporting::report::{Report, warn_of_high_number},
        requests::{
            backoff::{Backoff, jittered, random_duration},
            recheck::CheckedWatcher,
            session::{ErrorClass, retry_in_session},
        },
        tasks::{
            futures::{BoxFuture, first, join, join_all, select_all},
            observable::Observable,
        },
    },
    record::Acl,
    request::{Children, Create2, Op, OpResult},
};

/// The longest random pause before a worker moves a due bucket.
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// How long a worker leaves a bucket to another that is moving it, unless the bucket is gone sooner.
const CONTENDED_PAUSE: Duration = Duration::from_secs(1);

/// How long a look without watches shows that nothing is due. Due times are no finer than this.
const LOOK_LIFETIME: Duration = Duration::from_secs(1);

/// The most items, and bytes, that one transaction moves. A larger item moves alone.
const BATCH_ITEMS: usize = 100;
const BATCH_BYTES: usize = 256 << 10;

/// The most buckets that are moved together. One by one, a distant worker would never catch up.
const BATCH_BUCKETS: usize = 64;

/// How many items of a bucket are read before their size is known.
const FIRST_BATCH_ITEMS: usize = 10;

/// A bucket, or an empty node on the way to buckets, which is deleted once its time is over.
struct Bucket {
    path: String,
    /// The numbers in the path, joined.
    number: u64,
    /// 0 for `later` itself.
    level: usize,
}

impl Bucket {
    fn bits_below(&self) -> usize {
        8 * (LEVELS - self.level)
    }

    fn last_second(&self) -> u64 {
        (self.number << self.bits_below()) | ((1 << self.bits_below()) - 1)
    }

    fn due(&self) -> Duration {
        Duration::from_secs(self.last_second())
    }

    fn child(&self, name: &str) -> Option<Self> {
        let own = u64::from_str_radix(name, 16).ok()?;
        let bits = if self.level == 0 { 48 } else { 8 };
        let number = (self.number << 8) | own;
        (own >> bits == 0).then(|| Self { path: child(&self.path, name), number, level: self.level + 1 })
    }
}

enum Moved {
    /// This worker has moved that many items, and has tried to delete the buckets.
    All(usize),
    /// Another worker is moving the items.
    Contended,
    /// A bucket has a child that cannot be moved. The error is `None` if that is no item.
    Stuck(Option<Error>),
}

/// When the earliest bucket is due, as far as a worker knows.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::recipes::queue::work) enum NextDue {
    #[default]
    Unknown,
    NotBefore(Instant),
    Never,
}

/// What the mover remembers from one round to the next.
#[derive(Default)]
struct Progress {
    /// The buckets up to this second are skipped until that time, because one of them is stuck.
    skipped: Option<(u64, Instant)>,
    /// Whether to pause before a move. The worker that has moved one bucket continues at once.
    must_pause: bool,
    /// Dropped only after the next round has set its own, which saves the requests to remove them.
    watches: Vec<CheckedWatcher>,
}

impl Schedule<'_> {
    /// Moves items as they become due, until the server refuses or the client ends.
    pub(in crate::recipes::queue::work) fn move_when_due<'a>(
        &'a self,
        next_due: &'a Observable<NextDue>,
    ) -> BoxFuture<'a, Error> {
        Box::pin(async move {
            let client = &self.store.client;
            let mut progress = Progress::default();
            let mut backoff = Backoff::SHORT;
            loop {
                let round = self.wait_and_move(&mut progress, next_due).await;
                next_due.with(|due| *due = NextDue::Unknown);
                let Err(error) = round else { continue };
                if !error.is_transient() && ErrorClass::of(&error) != ErrorClass::SessionOver {
                    return error;
                }
                if let Err(ended) = backoff.wait(client).await {
                    return ended;
                }
            }
        })
    }

    async fn wait_and_move(&self, progress: &mut Progress, next_due: &Observable<NextDue>) -> Result<(), Error> {
        let client = &self.store.client;
        progress.skipped.take_if(|(_, until)| *until <= client.driver_time());
        let skipped = progress.skipped;
        let look = |session| self.first_buckets(session, skipped.map(|(second, _)| second), Watching::Yes);
        let (session, (mut buckets, watches)) = in_one_session(client, look).await?;
        progress.watches = watches;
        let mut changed = Box::pin(async {
            let changes = select_all(Vec::from_iter(progress.watches.iter_mut().map(CheckedWatcher::changed)));
            let Some((_, until)) = skipped else { return drop(changes.await) };
            first! {
                _ = changes => {},
                _ = client.sleep_until(until) => {},
            }
        });
        let Some(first_due) = buckets.first().map(Bucket::due) else {
            next_due.update(|due| set(due, NextDue::Never));
            progress.must_pause = true;
            changed.await;
            return Ok(());
        };
        loop {
            let now = self.now().await?.earliest;
            let wait = first_due.saturating_sub(now);
            if wait.is_zero() && !progress.must_pause {
                buckets.retain(|bucket| bucket.due() <= now);
                break;
            }
            // The monotonic clock drifts, so a long wait ends early, for a new reading.
            let wait = if wait > READING_LIFETIME { (wait - wait / 50).min(1_000 * READING_LIFETIME) } else { wait };
            next_due.update(|due| set(due, NextDue::NotBefore(client.driver_time() + wait)));
            progress.must_pause = false;
            first! {
                () = &mut changed => {
                    // A stream of new buckets must not keep a due one waiting.
                    progress.must_pause = !wait.is_zero();
                    return Ok(());
                },
                slept = client.sleep(wait + random_duration(client, MAX_PAUSE)) => slept?,
            }
        }
        match self.move_buckets(session, &buckets).await? {
            Moved::All(_) => {}
            Moved::Contended => {
                progress.must_pause = true;
                first! {
                    () = changed => {},
                    slept = client.sleep(jittered(client, CONTENDED_PAUSE)) => slept?,
                }
            }
            Moved::Stuck(_) => {
                let until = skipped.map_or_else(|| client.driver_time() + RETRY_AFTER, |(_, until)| until);
                progress.skipped = last_second(&buckets).map(|second| (second, until));
            }
        }
        Ok(())
    }

    /// Moves the first due buckets that have items. Returns when to look again.
    pub(super) async fn move_first_due(&self, session: SessionId) -> Result<NextDue, Error> {
        let client = &self.store.client;
        let mut skipped = None;
        let next_look = client.driver_time() + LOOK_LIFETIME;
        loop {
            let (mut buckets, _) = self.first_buckets(session, skipped, Watching::No).await?;
            let Some(first_due) = buckets.first().map(Bucket::due) else { return Ok(NextDue::NotBefore(next_look)) };
            let now = self.now().await?.earliest;
            buckets.retain(|bucket| bucket.due() <= now);
            if buckets.is_empty() {
                let wait = first_due.saturating_sub(now).min(LOOK_LIFETIME);
                return Ok(NextDue::NotBefore(next_look.min(client.driver_time() + wait)));
            }
            match self.move_buckets(session, &buckets).await? {
                Moved::All(0) | Moved::Contended => {}
                Moved::All(_) => return Ok(NextDue::Unknown),
                Moved::Stuck(_) => skipped = last_second(&buckets),
            }
        }
    }

    /// Moves all items, whether or not they are due. Fails at the end if one cannot be moved.
    pub(in crate::recipes::queue::work) fn move_all(&self) -> BoxFuture<'_, Result<(), Error>> {
        let move_in = move |session| async move {
            let mut skipped = None;
            let mut refusal = None;
            loop {
                let (buckets, _) = self.first_buckets(session, skipped, Watching::No).await?;
                if buckets.is_empty() {
                    return refusal.map_or(Ok(()), Err);
                }
                if let Moved::Stuck(error) = self.move_buckets(session, &buckets).await? {
                    skipped = last_second(&buckets);
                    refusal = refusal.or(error);
                }
            }
        };
        Box::pin(async move { in_one_session(&self.store.client, move_in).await.map(drop) })
    }

    /// Returns the earliest bucket after the second `skipped`, followed by its next siblings, and the
    /// watches of the lists that lead to them.
    async fn first_buckets(
        &self,
        session: SessionId,
        skipped: Option<u64>,
        watching: Watching,
    ) -> Result<(Vec<Bucket>, Vec<CheckedWatcher>), Error> {
        let store = self.store;
        let mut watches = Vec::new();
        // The earliest node is the last.
        let mut unvisited = vec![Bucket { path: self.path.clone(), number: 0, level: 0 }];
        while let Some(node) = unvisited.pop() {
            if node.level == LEVELS {
                let siblings = unvisited.into_iter().rev().take_while(|sibling| sibling.level == LEVELS);
                return Ok((std::iter::once(node).chain(siblings).take(BATCH_BUCKETS).collect(), watches));
            }
            let names = match watching {
                Watching::No => store.children_if_exists(session, &node.path).await?,
                Watching::Yes => store.list_and_watch_if_exists(session, &node.path).await?.map(|listed| {
                    watches.push(listed.watcher);
                    listed.names
                }),
            };
            match names {
                Some(names) if names.is_empty() && node.level > 0 => return Ok((vec![node], watches)),
                Some(names) => {
                    let children = names.iter().filter_map(|name| node.child(name));
                    let mut children = Vec::from_iter(children.filter(|child| Some(child.last_second()) > skipped));
                    children.sort_by_key(|child| std::cmp::Reverse(child.number));
                    unvisited.extend(children);
                }
                None if node.level == 0 && watching == Watching::Yes => {
                    match store.watch_for_creation(session, &node.path).await? {
                        Some(watcher) => watches.push(watcher),
                        None => unvisited.push(node),
                    }
                }
                None => {}
            }
        }
        Ok((Vec::new(), watches))
    }

    /// Moves the items in the order of their buckets and their creation, and deletes the buckets.
    async fn move_buckets(&self, session: SessionId, buckets: &[Bucket]) -> Result<Moved, Error> {
        let client = &self.store.client;
        let with_items = buckets.iter().filter(|bucket| bucket.level == LEVELS);
        let stores = Vec::from_iter(with_items.map(|bucket| self.bucket_at(&bucket.path)));
        let lists = join_all(Vec::from_iter(stores.iter().map(|store| store.children_if_exists(session, &store.path))));
        let lists: Vec<_> =
            lists.await.into_iter().map(|names| names.map(Option::unwrap_or_default)).collect::<Result<_, _>>()?;
        let mut items = Vec::new();
        for (store, names) in stores.iter().zip(&lists) {
            items.extend(store.sorted_entries(names.iter()).into_iter().map(|entry| (store, entry.name)));
        }
        let moved = match self.move_items(session, &items).await? {
            Moved::Contended => return Ok(Moved::Contended),
            Moved::All(items) if items < lists.iter().map(Children::len).sum() => Moved::Stuck(None),
            moved => moved,
        };
        let delete = |path| retry_in_session(client, move || client.delete(path).in_session(session));
        let deletes = Vec::from_iter(buckets.iter().map(|bucket| bucket.path.as_str()).map(delete));
        let mut errors = join_all(deletes).await.into_iter().filter_map(Result::err);
        errors
            .find(|error| !matches!(error.code(), Some(ErrorCode::NoNode | ErrorCode::NotEmpty)))
            .map_or(Ok(moved), Err)
    }

    /// `names` has the bucket and the name of each item.
    async fn move_items(&self, session: SessionId, names: &[(&Store, &str)]) -> Result<Moved, Error> {
        let client = &self.store.client;
        let max_bytes = BATCH_BYTES.min(client.write_sizes().0 / 2);
        let mut refusal = None;
        let mut refuse = |path: &str, error: Error| {
            if !is_caused_by_entry(&error, path) {
                return Err(error);
            }
            Report::ItemSkipped(error.clone()).emit(client, path);
            refusal = Some(error);
            Ok(())
        };
        let mut unread = names;
        let mut batch_items = FIRST_BATCH_ITEMS;
        while !unread.is_empty() {
            let batch = unread.split_off(..batch_items.min(unread.len())).unwrap_or_default();
            let reads = Vec::from_iter(batch.iter().map(|(bucket, name)| self.read_item(session, bucket, name)));
            let mut items = Vec::new();
            for ((bucket, name), read) in batch.iter().zip(join_all(reads).await) {
                match read {
                    Ok(Some(item)) => items.push(item),
                    Ok(None) => return Ok(Moved::Contended),
                    Err(error) => refuse(&bucket.child_path(name), error)?,
                }
            }
            let largest = items.iter().map(DueItem::bytes).max().unwrap_or(1);
            batch_items = (max_bytes / largest).clamp(1, BATCH_ITEMS);
            for items in items.chunks(batch_items) {
                match self.move_batch(session, items).await {
                    Ok(()) => {}
                    Err(error) if error.code() == Some(ErrorCode::NoNode) => return Ok(Moved::Contended),
                    Err(error) if matches!(error.kind(), ErrorKind::TooLarge { .. }) => {
                        refuse(items[0].item.path(), error)?;
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(if refusal.is_some() { Moved::Stuck(refusal) } else { Moved::All(names.len()) })
    }

    /// Returns `None` if the item is gone.
    async fn read_item(&self, session: SessionId, bucket: &Store, name: &str) -> Result<Option<DueItem>, Error> {
        let store = self.store;
        let path = bucket.child_path(name);
        let (item, acl) = join(bucket.read_entry(session, name), store.acl_like(session, &path, &store.path)).await;
        let (Some(item), Some(tag)) = (item?, Tag::of(name)) else { return Ok(None) };
        if item.has_children() {
            return Err(store.client.at("delete", &path)(ErrorKind::Server(ErrorCode::NotEmpty).into()));
        }
        let prefix = store.child_path(&store.name_format.prefix(item.label(), &tag.with_attempts(tag.attempts)));
        Ok(Some(DueItem { item, prefix, acl: acl? }))
    }

    /// Fails with `NoNode` if an item is gone. A resend of an applied transaction does that too.
    async fn move_batch(&self, session: SessionId, items: &[DueItem]) -> Result<(), Error> {
        let store = self.store;
        let client = &store.client;
        let send = || client.multi().ops(items.iter().flat_map(DueItem::ops)).in_session(session);
        let results = loop {
            let error = match retry_in_session(client, send).await {
                Ok(results) => break results,
                Err(error) => error,
            };
            let is_create = matches!(error.kind(), ErrorKind::Multi(failure) if failure.index % 2 == 1);
            if !is_create || error.code() != Some(ErrorCode::NoNode) {
                return Err(error);
            }
            // The server has deleted the empty container, whose ACL the bucket has inherited.
            let bucket = path::parent(items[0].item.path()).unwrap_or(&self.path);
            store.ensure_like(&Model { path: bucket.into(), containers: 1 }, &store.path).await?;
        };
        for (item, result) in items.iter().zip(results.into_iter().skip(1).step_by(2)) {
            if let OpResult::Created { path, .. } = result {
                warn_of_high_number(client, &path);
                ensure_orderable(path::name(&item.prefix), &path)?;
            }
        }
        Ok(())
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Watching {
    Yes,
    No,
}

struct DueItem {
    item: Item,
    /// The path of its entry, without the sequence number.
    prefix: String,
    acl: Option<Arc<[Acl]>>,
}

impl DueItem {
    fn ops(&self) -> [Op<'_>; 2] {
        let create = Create2::new(&self.prefix, self.item.raw()).mode(CreateMode::PersistentSequential);
        [Op::delete(self.item.path(), None), Op::Create(Create2 { acl: self.acl.as_deref(), ..create })]
    }

    /// Returns roughly how much the item adds to a transaction.
    fn bytes(&self) -> usize {
        const BYTES_OF_ACL_ENTRY: usize = 100;
        let acl_entries = self.acl.as_ref().map_or(1, |acl| acl.len());
        self.item.raw().len() + self.item.path().len() + self.prefix.len() + acl_entries * BYTES_OF_ACL_ENTRY
    }
}

fn last_second(buckets: &[Bucket]) -> Option<u64> {
    buckets.last().map(Bucket::last_second)
}

pub(super) fn set(due: &mut NextDue, value: NextDue) -> bool {
    *due = value;
    true
}
