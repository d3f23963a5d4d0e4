//! Moves due items from their buckets to the tail of the queue.
//!
//! Every worker watches the three child lists above the earliest bucket, and sleeps until that is
//! due. None is elected: a random pause lets one wake first. The transaction that creates an item's
//! entry also deletes its delayed node, so two movers cannot duplicate it.

use core::time::Duration;
use std::sync::{Arc, OnceLock};

use super::{
    LEVELS, Schedule,
    clock::{READING_LIFETIME, fresh_time},
};
use crate::{
    Instant, SessionId,
    client::{Client, Error, ErrorKind},
    code::{CreateMode, ErrorCode},
    path,
    recipes::{
        queue::{
            entries::{
                failed::{RETRY_AFTER, is_caused_by_entry},
                item::Item,
                store::{Model, Store, in_one_session},
            },
            work::tag::Tag,
        },
        support::{
            backoff::{Backoff, jittered, random_duration},
            cleanup::child,
            futures::{BoxFuture, first, join, join_all, select_all},
            observable::{Observable, Subscription, status_channel},
            recheck::CheckedWatcher,
            report::{Report, warn_of_high_number},
            sequence_limit::ensure_orderable,
            session::{ErrorClass, retry_in_session, wait_for_close},
        },
    },
    record::Acl,
    request::{Create2, Op, OpResult},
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

/// How many items of a bucket are read before their size is known.
const FIRST_BATCH_ITEMS: usize = 10;

/// A bucket, or an empty node on the way to buckets, which is deleted once its time has begun.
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

    fn start(&self) -> Duration {
        Duration::from_secs(self.number << self.bits_below())
    }

    fn last_second(&self) -> u64 {
        self.start().as_secs() | ((1 << self.bits_below()) - 1)
    }

    fn child(&self, name: &str) -> Option<Self> {
        let own = u64::from_str_radix(name, 16).ok()?;
        let bits = if self.level == 0 { 48 } else { 8 };
        let number = (self.number << 8) | own;
        (own >> bits == 0).then(|| Self { path: child(&self.path, name), number, level: self.level + 1 })
    }
}

enum Moved {
    /// This worker has moved that many items, and has tried to delete the bucket.
    All(usize),
    /// Another worker is moving the items.
    Contended,
    /// The bucket has a child that cannot be moved. The error is `None` if that is no item.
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
        let look = |session| self.first_bucket(session, skipped.map(|(second, _)| second), Watching::Yes);
        let (session, (bucket, watches)) = in_one_session(client, look).await?;
        progress.watches = watches;
        let mut changed = Box::pin(async {
            let changes = select_all(Vec::from_iter(progress.watches.iter_mut().map(CheckedWatcher::changed)));
            let Some((_, until)) = skipped else { return drop(changes.await) };
            first! {
                _ = changes => {},
                _ = client.sleep_until(until) => {},
            }
        });
        let Some(bucket) = bucket else {
            next_due.update(|due| set(due, NextDue::Never));
            progress.must_pause = true;
            changed.await;
            return Ok(());
        };
        loop {
            let wait = bucket.start().saturating_sub(self.now().await?.earliest);
            if wait.is_zero() && !progress.must_pause {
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
        match self.move_bucket(session, &bucket).await? {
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
                progress.skipped = Some((bucket.last_second(), until));
            }
        }
        Ok(())
    }

    /// Moves the items of the first due bucket that has any. Returns when to look again.
    async fn move_first_due(&self, session: SessionId) -> Result<NextDue, Error> {
        let client = &self.store.client;
        let mut skipped = None;
        let next_look = client.driver_time() + LOOK_LIFETIME;
        while let (Some(bucket), _) = self.first_bucket(session, skipped, Watching::No).await? {
            let wait = bucket.start().saturating_sub(self.now().await?.earliest);
            if !wait.is_zero() {
                return Ok(NextDue::NotBefore(next_look.min(client.driver_time() + wait.min(LOOK_LIFETIME))));
            }
            match self.move_bucket(session, &bucket).await? {
                Moved::All(0) | Moved::Contended => {}
                Moved::All(_) => return Ok(NextDue::Unknown),
                Moved::Stuck(_) => skipped = Some(bucket.last_second()),
            }
        }
        Ok(NextDue::NotBefore(next_look))
    }

    /// Moves all items, whether or not they are due. Fails at the end if one cannot be moved.
    pub(in crate::recipes::queue::work) fn move_all(&self) -> BoxFuture<'_, Result<(), Error>> {
        let move_in = move |session| async move {
            let mut skipped = None;
            let mut refusal = None;
            while let (Some(bucket), _) = self.first_bucket(session, skipped, Watching::No).await? {
                if let Moved::Stuck(error) = self.move_bucket(session, &bucket).await? {
                    skipped = Some(bucket.last_second());
                    refusal = refusal.or(error);
                }
            }
            refusal.map_or(Ok(()), Err)
        };
        Box::pin(async move { in_one_session(&self.store.client, move_in).await.map(drop) })
    }

    /// Returns the earliest bucket after the second `skipped`, and the watches of the lists that
    /// lead to it.
    async fn first_bucket(
        &self,
        session: SessionId,
        skipped: Option<u64>,
        watching: Watching,
    ) -> Result<(Option<Bucket>, Vec<CheckedWatcher>), Error> {
        let store = self.store;
        let mut watches = Vec::new();
        // The earliest node is the last.
        let mut unvisited = vec![Bucket { path: self.path.clone(), number: 0, level: 0 }];
        while let Some(node) = unvisited.pop() {
            if node.level == LEVELS {
                return Ok((Some(node), watches));
            }
            let names = match watching {
                Watching::No => store.children_if_exists(session, &node.path).await?,
                Watching::Yes => store.list_and_watch_if_exists(session, &node.path).await?.map(|listed| {
                    watches.push(listed.watcher);
                    listed.names
                }),
            };
            match names {
                Some(names) if names.is_empty() && node.level > 0 => return Ok((Some(node), watches)),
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
        Ok((None, watches))
    }

    /// Moves the bucket's items in the order of their creation, and deletes it.
    async fn move_bucket(&self, session: SessionId, bucket: &Bucket) -> Result<Moved, Error> {
        let client = &self.store.client;
        let mut moved = 0;
        if bucket.level == LEVELS {
            let store = self.bucket_at(&bucket.path);
            let names = store.children_if_exists(session, &bucket.path).await?.unwrap_or_default();
            let entries = Vec::from_iter(store.sorted_entries(names.iter()).into_iter().map(|entry| entry.name));
            match self.move_items(session, &store, &entries).await? {
                Moved::All(items) if items == names.len() => moved = items,
                Moved::All(_) => return Ok(Moved::Stuck(None)),
                other => return Ok(other),
            }
        }
        match retry_in_session(client, || client.delete(&bucket.path).in_session(session)).await {
            Err(error) if !matches!(error.code(), Some(ErrorCode::NoNode | ErrorCode::NotEmpty)) => Err(error),
            _ => Ok(Moved::All(moved)),
        }
    }

    async fn move_items(&self, session: SessionId, bucket: &Store, names: &[&str]) -> Result<Moved, Error> {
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
            let reads = Vec::from_iter(batch.iter().map(|name| self.read_item(session, bucket, name)));
            let mut items = Vec::new();
            for (name, read) in batch.iter().zip(join_all(reads).await) {
                match read {
                    Ok(Some(item)) => items.push(item),
                    Ok(None) => return Ok(Moved::Contended),
                    Err(error) => refuse(&bucket.child_path(name), error)?,
                }
            }
            let largest = items.iter().map(DueItem::bytes).max().unwrap_or(1);
            batch_items = (max_bytes / largest).clamp(1, BATCH_ITEMS);
            for items in items.chunks(batch_items) {
                match self.move_batch(session, bucket, items).await {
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
    async fn move_batch(&self, session: SessionId, bucket: &Store, items: &[DueItem]) -> Result<(), Error> {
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
            store.ensure_like(&Model { path: bucket.path.clone(), containers: 1 }, &store.path).await?;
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

fn set(due: &mut NextDue, value: NextDue) -> bool {
    *due = value;
    true
}

/// The mover of a worker that takes items itself. It ends with the worker's last handle.
#[derive(Debug)]
pub(in crate::recipes::queue::work) struct BackgroundMover {
    next_due: Observable<NextDue>,
    task: OnceLock<Subscription<()>>,
}

impl Default for BackgroundMover {
    fn default() -> Self {
        Self { next_due: Observable::new(NextDue::Unknown), task: OnceLock::new() }
    }
}

impl BackgroundMover {
    /// Starts the task, unless it is running or the layout has no delayed items.
    pub(in crate::recipes::queue::work) fn start(&self, store: &Store) {
        if self.task.get().is_some() || Schedule::of(store).is_none() {
            return;
        }
        let (publisher, subscription) = status_channel(&store.client, ());
        if self.task.set(subscription).is_err() {
            return;
        }
        let next_due = self.next_due.clone();
        store.client.spawn(|client| {
            let store = store.in_background(&client);
            async move {
                // A program that makes a handle for each take must still move what is due.
                let is_needless = async {
                    publisher.unsubscribed().await;
                    next_due.wait_for(|due| (!matches!(due, NextDue::Unknown)).then_some(())).await;
                };
                first! {
                    () = wait_for_close(&client) => {},
                    () = is_needless => {},
                    () = keep_moving(&store, &next_due) => {},
                }
            }
        });
    }

    /// Moves due items now, unless the worker knows that none is due. For takes that return `None`.
    pub(in crate::recipes::queue::work) async fn catch_up(&self, store: &Store) -> Result<(), Error> {
        let Some(schedule) = Schedule::of(store) else { return Ok(()) };
        let is_known = match self.next_due.get() {
            NextDue::Unknown => false,
            NextDue::NotBefore(time) => fresh_time(&store.client).await? < time,
            NextDue::Never => true,
        };
        if !is_known {
            let (_, due) = Box::pin(in_one_session(&store.client, |session| schedule.move_first_due(session))).await?;
            // The task's knowledge lasts longer, because it watches.
            if self.task.get().is_none() {
                self.next_due.with(|known| *known = due);
            }
        }
        Ok(())
    }
}

async fn keep_moving(store: &Store, next_due: &Observable<NextDue>) {
    let client: &Client = &store.client;
    let Some(schedule) = Schedule::of(store) else { return };
    let mut backoff = Backoff::LONG;
    loop {
        let error = schedule.move_when_due(next_due).await;
        if client.ensure_open().is_err() {
            return;
        }
        Report::DelaysStuck(error).emit(client, &schedule.path);
        // This lets the task end without its handles, and makes a take look for itself.
        next_due.update(|due| set(due, NextDue::NotBefore(client.driver_time())));
        if backoff.wait(client).await.is_err() {
            return;
        }
    }
}
