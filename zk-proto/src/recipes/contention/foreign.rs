//! Finds children that are named like the contenders of another layout or recipe.
//!
//! A contender never holds behind such a node, and fails if the node stays for a session timeout.
//! It must not fail at once: rivals that retry would keep failing on each other's leaving nodes.
//! A later node only causes a warning, because it either waits, or ignores any holder anyway.
//!
//! A number at the end of a name is not enough: `/locks/order-0000000042` may be the path of
//! another lock. So only the names that known libraries use count.

use core::cell::Cell;

use super::{Contender, ContenderQueue};
use crate::recipes::support::sequence_number::Number;
use crate::{
    SessionId,
    client::{Error, ErrorKind, for_recipes::Skip},
    code::ErrorCode,
    recipes::support::{
        cleanup::child,
        futures::BoxFuture,
        own_node::OwnNode,
        report::Report,
        session::{retry_in_any_session, session_timeout_once_connected},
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
        let Some(prefix) = prefix_of(name) else { return };
        match recognized_by(prefix) {
            Some(recipe) => self.foreign.set(Some((name, recipe))),
            None => self.numbered.set(Some(name)),
        }
    }

    /// Returns whether an ignored name suggests a foreign contender.
    pub(super) fn has_suspect(&self) -> bool {
        self.foreign.get().is_some() || self.has_leases.get()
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
            for name in names.iter().filter(|name| (self.naming.parse)(name).is_none()) {
                if name == "leases" {
                    if let Some(lease) = self.any_lease().await? {
                        return Ok(Some(lease));
                    }
                    continue;
                }
                let Some(prefix) = prefix_of(name).filter(|prefix| recognized_by(prefix).is_some()) else { continue };
                let Some(number) = Number::parse(&name[prefix.len()..]) else { continue };
                let offset = own_number.map_or(-1, |own| number.offset_from(own));
                if offset > 0 {
                    continue;
                }
                // Of two nodes with equal numbers, the older is ahead.
                let is_ahead = |stat: &Stat| offset < 0 || own.is_some_and(|own| stat.czxid < own.created());
                if self.is_contender(name, is_ahead).await? {
                    return Ok(Some(name.to_string()));
                }
            }
            Ok(None)
        })
    }

    /// Returns a semaphore's lease below `leases`. That node alone proves nothing: it outlasts its
    /// semaphore, and may also be the path of another lock.
    async fn any_lease(&self) -> Result<Option<String>, Error> {
        let is_lease = |name: &&str| prefix_of(name).is_some_and(|prefix| prefix.ends_with("-lease-"));
        let path = child(&self.path, "leases");
        let names =
            match retry_in_any_session(&self.client, || self.client.get_children(&path).expect_acl_error()).await {
                Ok((names, _)) => names,
                Err(error) if matches!(error.kind(), ErrorKind::Server(ErrorCode::NoNode | ErrorCode::NoAuth)) => {
                    return Ok(None);
                }
                Err(error) => return Err(error),
            };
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
    pub(super) fn wait_for_foreign<'a>(
        &'a self,
        own: &'a OwnNode,
        name: &'a str,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            self.sighting.record_foreign(self.foreign_error(name));
            let limit = session_timeout_once_connected(&self.client).await.unwrap_or_default();
            match self.client.limit_time(limit, self.wait_for_change(own.session(), name)).await {
                Ok(changed) => changed.map(|_| true),
                Err(error) if matches!(error.kind(), ErrorKind::TimedOut { .. }) => Ok(false),
                Err(error) => Err(error),
            }
        })
    }

    pub(super) fn foreign_error(&self, name: &str) -> Error {
        ErrorKind::ForeignContender { node: child(&self.path, name).into() }.into()
    }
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
