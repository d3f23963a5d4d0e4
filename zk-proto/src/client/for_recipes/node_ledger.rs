//! Records which ephemeral nodes of a session belong to recipes, and which of them are in use.
//!
//! After each reconnect, a background task searches for orphans and deletes them. The ledger tells
//! that task where to look, and which nodes to leave alone. `recipes::nodes::orphans` explains
//! orphans, and the tags that mark most nodes of recipes.
//!
//! | a recipe's node | is recognized by | is in use |
//! |---|---|---|
//! | with a GUID in its name | the tag at the end of the GUID | while its [`Ownership`] exists |
//! | a work queue's claim | its [`Place`], and a tag in its data | while its `Ownership` exists |
//! | untagged, sequential | its `Place` and `czxid` | while its [`NodeReservation`] exists |
//! | untagged, at a fixed path | its `Place` and `czxid` | until its release records the `Place` |
//!
//! Only a released node can become an orphan, so each release widens the [`SearchScope`].

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::RangeInclusive,
    sync::{Arc, Weak},
};

use crate::{
    SessionId, Zxid,
    client::{
        Background, Client,
        state::{shared::Shared, task_queue::BoxedTask},
    },
    hash::HashKey,
};

/// How many entries `NodeLedger::places` keeps. The least recently used entry is dropped, and the
/// search then misses the orphans at its path.
const MAX_PLACES: usize = 1024;

/// The search for orphans lists the children of up to this many parents. If there are more, it
/// lists all ephemeral nodes of the session instead. Two are enough for one semaphore.
const MAX_PARENTS: usize = 2;

/// Where the search for orphans must look: wherever recipes have released nodes.
#[derive(Clone, Debug, Default)]
pub(crate) enum SearchScope {
    #[default]
    Nowhere,
    /// All released nodes had a tag, and one of these parents.
    Below(Vec<String>),
    /// There were too many parents, or a node had no tag.
    Anywhere,
}

impl SearchScope {
    fn add_parent(&mut self, parent: String) {
        match self {
            Self::Nowhere => *self = Self::Below(vec![parent]),
            Self::Below(parents) if parents.contains(&parent) => {}
            Self::Below(parents) if parents.len() < MAX_PARENTS => parents.push(parent),
            Self::Below(_) | Self::Anywhere => *self = Self::Anywhere,
        }
    }
}

/// Where a recipe has created nodes with untagged names. Paths include the chroot.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    /// One node, at this path. Recording it lets the search delete it, so only its release does.
    ReleasedNode(String),
    /// Sequential nodes, at this path plus a number.
    SequentialPrefix(String),
    /// The children of this path, with which a work queue's consumers claim entries.
    ClaimsBelow(String),
}

#[derive(Default)]
pub(crate) struct NodeLedger {
    /// The secret key of the tags. It is generated for the first tagged name.
    pub(crate) tag_key: Option<HashKey>,
    /// The tagged names that have an [`Ownership`], cut off after the tag.
    pub(crate) owned_names: BTreeSet<String>,
    pub(crate) search_scope: SearchScope,
    /// For each place, the range of zxids in which a recipe may have created a node there.
    pub(crate) places: BTreeMap<Place, RangeInclusive<Zxid>>,
    /// Creates the search task. `None` until a recipe has used the session.
    pub(crate) orphan_search: Option<fn(Background) -> BoxedTask>,
    /// A search has needed `getEphemerals`, and the server does not support it. Such a server
    /// closes the connection on that request, so this session makes no further search.
    pub(crate) lacks_get_ephemerals: bool,
}

impl fmt::Debug for NodeLedger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeLedger").field("owned", &self.owned_names.len()).finish_non_exhaustive()
    }
}

impl NodeLedger {
    /// Records a place, or widens its range of zxids to include `created`.
    pub(crate) fn add_place(&mut self, place: Place, created: RangeInclusive<Zxid>) {
        if matches!(place, Place::ReleasedNode(_)) {
            self.search_scope = SearchScope::Anywhere;
        }
        let known = self.places.entry(place).or_insert(created.clone());
        let first = *created.start().min(known.start());
        let last = *created.end().max(known.end());
        *known = first..=last;
        if self.places.len() > MAX_PLACES {
            self.forget_oldest_place();
        }
    }

    fn forget_oldest_place(&mut self) {
        let oldest = self.places.iter().min_by_key(|(_, created)| created.end()).map(|(place, _)| place.clone());
        if let Some(place) = oldest {
            self.places.remove(&place);
        }
    }

    /// Forgets the session that has ended. `owned_names` stays, because each `Ownership` removes
    /// its own entry. `search_scope` stays, because a scope that is too wide misses no orphan.
    pub(super) fn end_session(&mut self) {
        self.places.clear();
        self.orphan_search = None;
        self.lacks_get_ephemerals = false;
    }

    /// Returns the task to run after a reconnect, if a search is needed and possible.
    pub(super) fn orphan_search_task(&self, shared: Weak<Shared>) -> Option<BoxedTask> {
        let may_have_orphans = !matches!(self.search_scope, SearchScope::Nowhere);
        if !may_have_orphans || self.lacks_get_ephemerals {
            return None;
        }
        let start = self.orphan_search?;
        Some(Box::pin(async move {
            if let Some(shared) = shared.upgrade() {
                start(Background::for_recipes(shared)).await;
            }
        }))
    }
}

impl Client {
    /// Passes the ledger to `work`, which must not call the client: its mutex is held.
    pub(crate) fn with_ledger<T>(&self, work: impl FnOnce(&mut NodeLedger) -> T) -> T {
        work(self.session_ref.shared.lock().recipes.ledger.get_or_insert_default())
    }
}

/// Marks a tagged name as in use, until it is dropped. Does not keep the session open.
#[derive(Debug)]
pub(crate) struct Ownership {
    shared: Arc<Shared>,
    parent: String,
    name: String,
}

impl Ownership {
    /// `name` is the node's name up to the end of its tag.
    pub(crate) fn new(client: &Client, parent: &str, name: &str) -> Self {
        client.with_ledger(|ledger| ledger.owned_names.insert(name.to_string()));
        Self { shared: client.session_ref.shared.clone(), parent: parent.to_string(), name: name.to_string() }
    }
}

impl Drop for Ownership {
    fn drop(&mut self) {
        let mut state = self.shared.lock();
        let ledger = state.recipes.ledger.get_or_insert_default();
        ledger.owned_names.remove(&self.name);
        ledger.search_scope.add_parent(std::mem::take(&mut self.parent));
    }
}

/// Marks an untagged node as in use, until it is dropped: neither the search for orphans nor
/// another caller can reserve it. Exists only in the client's memory, and does not keep the session
/// open.
#[derive(Debug)]
pub(crate) struct NodeReservation {
    shared: Arc<Shared>,
    /// `created` alone is not unique: servers that have lost their data reuse zxids.
    session: SessionId,
    created: Zxid,
}

impl NodeReservation {
    /// Reserves the session's node whose `czxid` is `created`. Returns `None` if another caller has
    /// reserved it.
    pub(crate) fn new(client: &Client, session: SessionId, created: Zxid) -> Option<Self> {
        let shared = &client.session_ref.shared;
        let is_free = shared.with(|state, _| state.recipes.reserved_nodes.insert((session, created)));
        is_free.then(|| Self { shared: shared.clone(), session, created })
    }

    pub(crate) fn created(&self) -> Zxid {
        self.created
    }
}

impl Drop for NodeReservation {
    fn drop(&mut self) {
        self.shared.with(|state, _| {
            state.recipes.reserved_nodes.remove(&(self.session, self.created));
            // This node has no tag, so a search with `SearchScope::Below` would miss it.
            state.recipes.ledger.get_or_insert_default().search_scope = SearchScope::Anywhere;
        });
    }
}
