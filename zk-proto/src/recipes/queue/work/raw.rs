//! A work queue without its codec: its settings, the state that its clones share, and its takes.

use core::time::Duration;
use std::sync::{Arc, atomic::AtomicBool};

use super::{
    Delivery, WorkLayout,
    backoff::SavedBackoffs,
    choice::{Choice, MAX_WINDOW},
    later::{Schedule, background::BackgroundMover},
};
use crate::{
    client::{Client, Error, ErrorKind},
    recipes::{
        queue::{
            entries::{
                item::Item,
                name_format::NameFormat,
                store::{Store, num_children, sibling_path},
            },
            take::{WaitLimit, Waited},
            time_limit::TimeLimit,
        },
        tasks::futures::BoxFuture,
    },
    session::Sent,
};

const DEAD: &str = "dead";

#[derive(Clone)]
pub(in crate::recipes::queue) struct RawQueue {
    /// The parent of the entries, and the settings that all kinds of queue have.
    pub(in crate::recipes::queue) store: Store,
    /// The path that the user gave. In some layouts, the entries are one level further down.
    pub(super) path: Arc<str>,
    pub(super) layout: WorkLayout,
    pub(super) claims_path: Arc<str>,
    /// Whether `claims_path` comes from `claims_below`, and not from the layout.
    pub(super) has_custom_claims_path: bool,
    /// The setting `among`.
    pub(super) max_window: usize,
    /// The setting `divert_after`. Claims are counted only if it is set.
    pub(super) max_claims: Option<u32>,
    /// How long the guard of a claim waits before it watches its node.
    pub(super) watch_delay: Duration,
    pub(super) worker: Arc<WorkerState>,
}

/// What a worker remembers from one take to the next. A queue and its clones count as one worker,
/// and share this state. It is reset when the path of the entries or claims changes.
#[derive(Debug, Default)]
pub(super) struct WorkerState {
    pub(super) choice: Arc<Choice>,
    /// The back-offs of takes that have ended without an item.
    pub(super) backoffs: SavedBackoffs,
    /// Whether the worker has [looked](super::own_path) for another queue's items, and found none.
    pub(super) has_checked_own_path: AtomicBool,
    mover: BackgroundMover,
}

impl RawQueue {
    pub(super) fn new(client: &Client, path: &str) -> Result<Self, Error> {
        let mut store = Store::new(client, path, NameFormat::NativePriority)?;
        store.receipts_path = Some(sibling_path(path, "receipts"));
        let layout = WorkLayout::default();
        let queue = Self {
            claims_path: store.path.clone(),
            path: store.path.clone(),
            store,
            has_custom_claims_path: false,
            layout,
            max_window: MAX_WINDOW,
            max_claims: None,
            watch_delay: Duration::ZERO,
            worker: Arc::default(),
        };
        Ok(queue.with_layout(layout, layout.name_format()))
    }

    /// Sets the paths of the entries and claims, and forgets all that the worker knows.
    pub(super) fn with_layout(mut self, layout: WorkLayout, name_format: NameFormat) -> Self {
        let (entries, claims) = layout.paths(&self.path);
        if !self.has_custom_claims_path {
            self.claims_path = claims;
        }
        self.layout = layout;
        self.worker = Arc::default();
        self.store = self.store.with_path_and_format(entries, name_format);
        self
    }

    pub(super) fn dead_letters(&self) -> Self {
        let mut dead = self.clone();
        dead.path = sibling_path(&self.path, DEAD);
        dead.has_custom_claims_path = false;
        dead.max_claims = None;
        dead.store.limit = None;
        let mut dead = dead.with_layout(self.layout, self.store.name_format);
        // The parent of the claims follows that of the letters: their reader may have no rights on the queue.
        dead.store.origin = Some(dead.store.path.clone());
        dead
    }

    /// Returns where the reason of `item` is, if it can have one.
    pub(super) fn reason_path(&self, item: &Item) -> Option<String> {
        let is_dead_letters = self.path.rsplit_once('-').is_some_and(|(_, suffix)| suffix == DEAD);
        let key = item.key().filter(|_| is_dead_letters && self.layout == WorkLayout::Native)?;
        Some(format!("{}/reasons/{key}", self.path))
    }

    pub(in crate::recipes::queue) fn at(&self, operation: &'static str) -> impl FnOnce(Error) -> Error {
        self.store.client.at(operation, &self.path)
    }

    /// Counts the entries and the delayed items.
    pub(super) fn len(&self) -> BoxFuture<'_, Result<usize, Error>> {
        Box::pin(self.store.client.with_request_timeout(async move {
            let store = &self.store;
            let Some(schedule) = Schedule::of(store) else { return store.len().await };
            let mut stat = store.stat().await?;
            loop {
                let len = store.len_of(num_children(stat)).await? + schedule.len().await?;
                if len > 0 {
                    return Ok(len);
                }
                // An item that moves between the two counts is in neither of them.
                let before = std::mem::replace(&mut stat, store.stat().await?);
                if before.map(|stat| stat.pzxid) == stat.map(|stat| stat.pzxid) {
                    return Ok(0);
                }
            }
        }))
    }

    pub(super) async fn take(&self) -> Result<Delivery, Error> {
        match self.take_within(WaitLimit::unlimited(), WaitLimit::unlimited).await? {
            Some(delivery) => Ok(delivery),
            None => unreachable!("an unlimited wait cannot time out"),
        }
    }

    pub(super) fn take_timeout(&self, limit: Duration) -> BoxFuture<'_, Result<Option<Delivery>, Error>> {
        Box::pin(async move {
            let client = &self.store.client;
            let TimeLimit { for_item, mut for_server } = TimeLimit::after(client, limit);
            let start = client.driver_time();
            let time_left = || limit.saturating_sub(client.driver_time().saturating_since(start));
            let taking = async {
                self.worker.mover.catch_up(&self.store).await?;
                self.take_within(for_item, || TimeLimit::after(client, time_left()).for_item).await
            };
            match for_server.timeout(taking).await {
                Waited::Ready(taken) => taken,
                // A claim may have been counted.
                Waited::TimedOut => Err(ErrorKind::TimedOut { sent: Sent::Perhaps }.into()),
                Waited::DriverGone(error) => Err(error),
            }
        })
    }

    /// Runs `claim_or_wait`. If the standby returns its claim, starts again with the `rest` of the
    /// limit.
    fn take_within<'a>(
        &'a self,
        mut limit: WaitLimit,
        rest: impl Fn() -> WaitLimit + Send + Sync + 'a,
    ) -> BoxFuture<'a, Result<Option<Delivery>, Error>> {
        Box::pin(async move {
            self.worker.mover.start(&self.store);
            let mut restarts = 0;
            loop {
                let queue = self.after_restarts(restarts);
                let taking = async move { queue.claim_or_wait(limit).await };
                if let Some(taken) = self.store.client.unless_hung(taking).await {
                    return taken;
                }
                limit = rest();
                restarts += 1;
            }
        })
    }

    pub(super) fn try_take(&self) -> BoxFuture<'_, Result<Option<Delivery>, Error>> {
        Box::pin(self.store.client.with_request_timeout(async move {
            self.worker.mover.catch_up(&self.store).await?;
            let mut restarts = 0;
            loop {
                let queue = self.after_restarts(restarts);
                let taking = async move { queue.claim_free_entry(&mut WaitLimit::unlimited()).await };
                if let Some(taken) = self.store.client.unless_hung(taking).await {
                    return taken;
                }
                restarts += 1;
            }
        }))
    }

    /// Returns the queue for a take that the standby has withdrawn so often. Each time, it may have
    /// counted a claim whose item the program never got, which is no reason to divert that item.
    fn after_restarts(&self, restarts: u32) -> Self {
        let mut queue = self.clone();
        queue.max_claims = self.max_claims.map(|max_claims| max_claims.saturating_add(restarts));
        queue
    }
}
