//! Finds the contenders of another layout, recipe or library.
//!
//! A contender never acquires the lock while such a node is ahead of it, and fails if the node
//! stays for a session timeout. It must not fail at once: contenders that retry would keep failing
//! on the nodes that the others are about to delete. A foreign node behind it only causes a
//! warning, because its owner either waits, or ignores any holder anyway.
//!
//! Any ephemeral child with a number at the end of its name counts. The number alone is not enough:
//! `/locks/order-0000000042` may be the path of another lock.

use core::cell::Cell;

use super::{Contender, ContenderQueue};
use crate::recipes::nodes::sequence_number::Number;
use crate::{
    SessionId,
    client::{Error, ErrorKind, for_recipes::Skip},
    code::ErrorCode,
    recipes::{
        nodes::{cleanup::child, own_node::OwnNode},
        reporting::report::Report,
        requests::session::{retry_in_any_session, session_timeout_once_connected},
        tasks::futures::{BoxFuture, join_all},
    },
    record::Stat,
    request::Children,
};

/// Parses a child list, and notes on the way what the ignored names look like.
///
/// The notes are in cells, because the functions that order contenders clone their iterator.
pub(crate) struct ChildScan<'q, 'a> {
    queue: &'q ContenderQueue,
    names: &'a Children,
    /// The first ignored name that a known library uses, and what would recognize it.
    foreign: Cell<Option<(&'a str, &'static str)>>,
    /// An ignored name that has an unknown prefix before a sequence number.
    numbered: Cell<Option<&'a str>>,
    /// Whether an ignored name ends with a sequence number.
    has_number: Cell<bool>,
    has_leases: Cell<bool>,
    /// Whether an ignored name is neither `leases` nor `locks`.
    has_other_name: Cell<bool>,
}

impl<'q, 'a> ChildScan<'q, 'a> {
    pub(crate) fn new(queue: &'q ContenderQueue, names: &'a Children) -> Self {
        Self {
            queue,
            names,
            foreign: Cell::new(None),
            numbered: Cell::new(None),
            has_number: Cell::new(false),
            has_leases: Cell::new(false),
            has_other_name: Cell::new(false),
        }
    }

    /// Returns the contenders. The warnings cover only the names that this iterator has passed.
    pub(crate) fn contenders(&self) -> impl Iterator<Item = Contender<'a>> + Clone {
        self.names.iter().filter_map(|name| {
            let contender = (self.queue.naming.parse)(name);
            if contender.is_none() {
                self.note_ignored(name);
            }
            contender
        })
    }

    #[cold]
    fn note_ignored(&self, name: &'a str) {
        if self.foreign.get().is_some() {
            return;
        }
        match name {
            "leases" => self.has_leases.set(true),
            "locks" => {}
            _ => self.has_other_name.set(true),
        }
        self.has_number.set(self.has_number.get() || number_of(name).is_some());
        let Some(prefix) = prefix_of(name) else { return };
        match recognized_by(prefix) {
            Some(recipe) => self.foreign.set(Some((name, recipe))),
            None => self.numbered.set(Some(name)),
        }
    }

    /// Returns whether an ignored name suggests a foreign contender.
    pub(super) fn has_suspect(&self) -> bool {
        self.has_number.get() || self.has_leases.get()
    }

    pub(crate) fn warn_of_foreign_contender(&self) {
        if let Some((name, recipe)) = self.foreign.get() {
            self.warn_of(name, recipe);
        } else if self.has_leases.get() && !self.has_other_name.get() {
            // Curator's `InterProcessSemaphoreMutex` has only `leases` and `locks`. The server
            // deletes `locks` while no client waits.
            self.warn_of("leases", "Semaphore");
        }
    }

    /// Warns for an observer that has found no participant. Every system has its own names, so any
    /// prefix before a sequence number counts here.
    pub(crate) fn warn_of_unseen_leader(&self) {
        if let Some((name, recipe)) = self.foreign.get() {
            self.warn_of(name, recipe);
        } else if let Some(name) = self.numbered.get() {
            self.warn_of(name, "LeaderObserver::any_names");
        }
    }

    fn warn_of(&self, child: &str, recognized_by: &'static str) {
        let ContenderQueue { client, path, .. } = self.queue;
        if client.note_skip(Skip::ForeignContender, path) {
            Report::ForeignContender { child: child.into(), recognized_by }.emit(client, path);
        }
    }
}

impl ContenderQueue {
    /// Returns a foreign contender that came before `own`, and still exists. Without `own`, any
    /// counts. The result is relative to the queue's path.
    pub(super) fn foreign_ahead<'a>(
        &'a self,
        own: Option<&'a OwnNode>,
        names: &'a Children,
    ) -> BoxFuture<'a, Result<Option<String>, Error>> {
        Box::pin(async move {
            let own_number = own.and_then(|own| (self.naming.parse)(own.name())).map(|own| own.number);
            if names.iter().any(|name| name == "leases")
                && let Some(lease) = self.any_lease().await?
            {
                return Ok(Some(lease));
            }
            let ignored = names.iter().filter(|name| (self.naming.parse)(name).is_none());
            let offsets = ignored.filter_map(|name| {
                let number = number_of(name)?;
                Some((name, own_number.map_or(-1, |own| number.offset_from(own))))
            });
            let reads = offsets.filter(|(_, offset)| *offset <= 0).map(|(name, offset)| {
                // Of two nodes with equal numbers, the older is ahead.
                self.name_if_contender(name, move |stat| {
                    offset < 0 || own.is_some_and(|own| stat.czxid < own.created())
                })
            });
            first_found(Vec::from_iter(reads)).await
        })
    }

    /// Returns a contender of any recipe directly below the queue's path.
    pub(crate) async fn any_contender(&self) -> Result<Option<String>, Error> {
        let names = self.children_if_readable(&self.path).await?;
        let numbered = names.iter().filter(|name| number_of(name).is_some());
        first_found(Vec::from_iter(numbered.map(|name| self.name_if_contender(name, |_| true)))).await
    }

    async fn name_if_contender(&self, name: &str, is_ahead: impl Fn(&Stat) -> bool) -> Result<Option<String>, Error> {
        Ok(self.is_contender(name, is_ahead).await?.then(|| name.to_string()))
    }

    async fn children_if_readable(&self, path: &str) -> Result<Children, Error> {
        match retry_in_any_session(&self.client, || self.client.get_children(path).expect_acl_error()).await {
            Ok((names, _)) => Ok(names),
            Err(error) if matches!(error.kind(), ErrorKind::Server(ErrorCode::NoNode | ErrorCode::NoAuth)) => {
                Ok(Children::default())
            }
            Err(error) => Err(error),
        }
    }

    /// Returns a semaphore's lease below `leases`. That node alone proves nothing: it outlasts its
    /// semaphore, and may also be the path of another lock.
    async fn any_lease(&self) -> Result<Option<String>, Error> {
        let is_lease = |name: &&str| prefix_of(name).is_some_and(|prefix| prefix.ends_with("-lease-"));
        let names = self.children_if_readable(&child(&self.path, "leases")).await?;
        for lease in names.iter().filter(is_lease).map(|name| format!("leases/{name}")) {
            if self.is_contender(&lease, |_| true).await? {
                return Ok(Some(lease));
            }
        }
        Ok(None)
    }

    /// Returns whether the node exists, is ephemeral as all contenders are, and `is_ahead`.
    async fn is_contender(&self, name: &str, is_ahead: impl Fn(&Stat) -> bool) -> Result<bool, Error> {
        let path = child(&self.path, name);
        match retry_in_any_session(&self.client, || self.client.exists(&path).expect_acl_error()).await {
            Ok(stat) => Ok(stat.is_some_and(|stat| stat.ephemeral_owner != SessionId::NONE && is_ahead(&stat))),
            Err(error) if error.is_server_code(ErrorCode::NoAuth) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Waits for a change of a foreign contender. Returns false if a session timeout passes first.
    pub(crate) fn wait_for_foreign<'a>(
        &'a self,
        session: SessionId,
        name: &'a str,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            self.wait_reason.record_foreign(self.foreign_error(name));
            let limit = session_timeout_once_connected(&self.client).await.unwrap_or_default();
            match self.client.limit_time(limit, self.wait_for_change(session, name)).await {
                Ok(changed) => changed.map(|_| true),
                Err(error) if matches!(error.kind(), ErrorKind::TimedOut { .. }) => Ok(false),
                Err(error) => Err(error),
            }
        })
    }

    pub(crate) fn foreign_error(&self, name: &str) -> Error {
        ErrorKind::ForeignContender { node: child(&self.path, name).into() }.into()
    }
}

/// Pipelines `reads`, and returns their first name or error.
async fn first_found(reads: Vec<impl Future<Output = Result<Option<String>, Error>>>) -> Result<Option<String>, Error> {
    join_all(reads).await.into_iter().find_map(Result::transpose).transpose()
}

fn number_of(name: &str) -> Option<Number> {
    Number::parse(name.get(name.len().checked_sub(10)?..)?)
}

/// Returns what precedes the sequence number in `name`. `None` for a bare or longer number.
fn prefix_of(name: &str) -> Option<&str> {
    let (prefix, number) = name.split_at_checked(name.len().checked_sub(10)?)?;
    Number::parse(number)?;
    prefix.ends_with(|last: char| !last.is_ascii_digit()).then_some(prefix)
}

/// Returns the recipe or option that counts nodes with this prefix, if a known library uses it.
fn recognized_by(prefix: &str) -> Option<&'static str> {
    let ends_with_word = |word| prefix.strip_suffix(word).is_some_and(|rest| rest.is_empty() || rest.ends_with('-'));
    // ZooKeeper's `WriteLock` uses `x-<session id>-`.
    let session = prefix.strip_circumfix("x-", '-');
    if ends_with_word("lock-") {
        Some("ElectionLayout::CuratorSelector, or Lock")
    } else if ends_with_word("latch-") {
        Some("ElectionLayout::Curator")
    } else if prefix.ends_with("__lock__") {
        Some("ElectionLayout::Kazoo")
    } else if ["__READ__", "__WRIT__", "__rlock__"].iter().any(|marker| prefix.ends_with(marker)) {
        Some("RwLock")
    } else if session.is_some_and(|id| id.parse::<i64>().is_ok()) {
        Some("node_prefix with x-, or LeaderObserver::any_names")
    } else if ends_with_word("n_") {
        // ZooKeeper's `LeaderElectionSupport`.
        Some("node_prefix with n_, or LeaderObserver::any_names")
    } else {
        None
    }
}
