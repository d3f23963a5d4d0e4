//! Simulates users of [`KeptNode`], which recreates its node whenever the node is lost.
//!
//! For example, a task keeps `/kept/own-7`, changes its data, and releases it. Meanwhile, its
//! session may expire. A task of another process may act as an operator, and delete or overwrite
//! the node. If the first process is killed, another one inherits the path.
//!
//! There are two checks against the [`Oracle`]:
//!
//! * Each deletion of an ephemeral node needs a reason, such as a release or a session's end.
//! * *At rest*, after all faults have ended, each handle's state must match the tree.
//!
//! Begin reading at `keep_nodes`, the loop of each task.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use zk_proto::{
    SessionId, Zxid, path,
    recipes::{Kept, KeptMode, KeptNode, KeptState, OnChange, OnForeign},
};

use super::{DeletionLedger, NodeKey};
use crate::sim::check::exceptions::Exception;
use crate::sim::recipes::registry::{Entry, Registry};
use crate::sim::recipes::script::{Script, Worker, check_none_left};
use crate::sim::recipes::task::{ClientEnded, Task};
use crate::sim::workload::LateWrites;
use crate::sim::{Change, NodeState, Oracle, Violation};

const EPHEMERAL_PARENT: &str = "/kept";
const PERSISTENT_PARENT: &str = "/lasting";

const OPERATOR_DATA: &[u8] = b"intruded";

/// A path that several processes want.
const SHARED_PATH: &str = "/kept/shared";

// Names for the coverage counters whose labels do not explain themselves.
const ACCEPTED_FOREIGN_DATA: &str = "accepted";
const RECREATED: &str = "made again";
const RECREATED_AT_SAME_PATH: &str = "kept its number";
const LEFT_ON_SERVER: &str = "left";
const FAILED_ON_FOREIGN_NODE: &str = "refused";
const REMOVE_CANCELLED: &str = "removal given up";
const SET_WHILE_NOT_PRESENT: &str = "set while away";

workload! {
    /// Kept nodes.
    pub struct KeptNodes;
    name: "kept-nodes",
    script: Keepers::default(),
    must_cover: [
        ACCEPTED_FOREIGN_DATA,
        "blocked",
        "disturbed by deletion",
        "disturbed by data",
        "dropped",
        "established",
        "inherited",
        "kept at rest",
        RECREATED_AT_SAME_PATH,
        LEFT_ON_SERVER,
        RECREATED,
        FAILED_ON_FOREIGN_NODE,
        REMOVE_CANCELLED,
        "removed",
        "replaced in one transaction",
        "sequential",
        "set",
        SET_WHILE_NOT_PRESENT,
        "stolen",
        "waited until it was free",
    ],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// An ephemeral node whose path no other process wants.
    Own,
    /// The path that several processes want, and what to do if another session owns its node.
    Shared(OnForeign),
    Sequential,
    Persistent,
}

struct NodeChoice {
    kind: Kind,
    path: String,
    /// The session of the killed process that kept this path before.
    predecessor: Option<SessionId>,
}

struct Node {
    /// Unique in the run. It makes the node's path and data recognisable.
    number: u64,
    kind: Kind,
    handle: Kept,
    /// The node's path, or its tag if it is sequential.
    path_or_tag: String,
    /// The data that the process set last.
    wanted_data: RefCell<String>,
    /// Whether the recipe restores its own data after another client's write, or accepts the new
    /// data.
    on_change: OnChange,
}

impl Node {
    fn key(&self) -> NodeKey {
        let path_or_tag = self.path_or_tag.clone();
        if self.kind == Kind::Sequential { NodeKey::Tag(path_or_tag) } else { NodeKey::Path(path_or_tag) }
    }

    /// Returns whether the node may have `data` at rest.
    fn allows_data(&self, data: &[u8], oracle: &Oracle) -> bool {
        // With `OnChange::Accept`, the recipe keeps data that another client has written. Usually
        // that client is an operator. On the shared path it can also be the former owner, whose
        // delayed write succeeds if the new node happens to have the expected version.
        let is_shared = matches!(self.kind, Kind::Shared(_));
        let may_be_foreign = || data == OPERATOR_DATA || oracle.allow_if(is_shared, Exception::SameVersion);
        data == self.wanted_data.borrow().as_bytes() || (self.on_change == OnChange::Accept && may_be_foreign())
    }
}

/// What the coverage counters need to know about the earlier states of a node.
#[derive(Default)]
struct StateHistory {
    /// The path and `czxid` that the node had when it was last present.
    last_present: Option<(String, Zxid)>,
    /// Whether the node has been blocked since then.
    was_blocked: bool,
}

#[derive(Default)]
struct Keepers {
    ledger: RefCell<DeletionLedger>,
    /// The nodes that tasks currently keep, each with its task.
    nodes: Registry<Node>,
    /// The task and the path of each current node of `Kind::Own`, by `Node::number`.
    own_paths: RefCell<BTreeMap<u64, (Task, String)>>,
    /// The paths from `own_paths` whose process was killed, with its last session.
    orphans: RefCell<Vec<(String, Option<SessionId>)>>,
}

impl Script for Keepers {
    const CHECK: &'static str = "kept";
    const LATE_WRITES: LateWrites = LateWrites::Frequent;

    fn start(worker: Worker<Self>) {
        for task_index in 0..worker.random_between(1, 3) {
            // Sessions compete for `SHARED_PATH`. These tasks share a session, so only one tries.
            let competes_for_shared = task_index == 0;
            worker.spawn(worker.clone().keep_nodes(competes_for_shared));
        }
    }

    fn check_change(&self, change: &Change, oracle: &Oracle) -> Result<(), Violation> {
        let is_ephemeral = path::parent(&change.path) == Some(EPHEMERAL_PARENT);
        if !is_ephemeral {
            return Ok(());
        }
        let mut ledger = self.ledger.borrow_mut();
        ledger.handle_owner_states(self.nodes.all().iter().map(|node| node.handle.state()));
        ledger.check(change, oracle)
    }

    fn check_at_rest(&self, oracle: &Oracle) -> Result<(), Violation> {
        let mut kept_paths = BTreeSet::new();
        for entry in self.nodes.of_live_clients() {
            kept_paths.extend(check_handle(&entry, oracle)?);
        }
        check_none_left(
            oracle.children(EPHEMERAL_PARENT).filter(|path| !kept_paths.contains(*path)),
            "no process keeps it",
        )
    }

    /// Offers the killed process's paths to other processes.
    fn killed(&self, process: u32) {
        self.own_paths.borrow_mut().retain(|_, (task, path)| {
            let is_killed = task.process_number() == process;
            if is_killed {
                self.orphans.borrow_mut().push((path.clone(), task.client.session()));
            }
            !is_killed
        });
    }
}

/// Compares a handle's state with the committed tree. Returns the path of the handle's node.
/// `Ok(None)` means that it rightly has none: it waits for the shared path, or has failed under
/// `OnForeign::Fail`.
fn check_handle(entry: &Entry<Node>, oracle: &Oracle) -> Result<Option<String>, Violation> {
    let Entry { task, value: node } = entry;
    let state = node.handle.state();
    let session = task.client.session().unwrap_or_default();
    let wanted_data = node.wanted_data.borrow();
    let violation = |what: &str, committed: Option<&NodeState>| {
        Err(entry.violation(
            "kept",
            format!("(session {session}) keeps {}, but {what}: {state:?}, {committed:?}", node.path_or_tag),
        ))
    };
    match &state {
        KeptState::Present(presence) => {
            let committed = oracle.node(&presence.path);
            let Some(found) = committed else { return violation("the node does not exist", None) };
            let no_owner = SessionId(0);
            let owner = if node.kind == Kind::Persistent { no_owner } else { session };
            if found.owner != owner || found.czxid != presence.created {
                return violation("the node has the wrong owner or czxid", committed);
            }
            let data = found.data.clone().unwrap_or_default();
            // `is_current` is the handle's claim that it has written the last `set_data`.
            let handle_agrees = presence.is_current && data == node.handle.data();
            if !handle_agrees || !node.allows_data(&data, oracle) {
                return violation(&format!("the node or handle is out of date (last set: {wanted_data:?})"), committed);
            }
            if !presence.path.contains(&node.path_or_tag) {
                return violation("the handle reports a different path", committed);
            }
            Ok(Some(presence.path.to_string()))
        }
        KeptState::Blocked { owner } if matches!(node.kind, Kind::Shared(_)) => match oracle.node(&node.path_or_tag) {
            Some(committed) if committed.owner == *owner && *owner != session => Ok(None),
            committed => {
                violation("the handle waits for its own session, or one that does not own the node", committed)
            }
        },
        KeptState::Failed(_) if node.kind == Kind::Shared(OnForeign::Fail) => Ok(None),
        _ => violation("the handle is in an unexpected final state", oracle.node(&node.path_or_tag)),
    }
}

impl Worker<Keepers> {
    async fn keep_nodes(self, competes_for_shared: bool) {
        while self.may_start_work() {
            self.count_atomic_replace();
            let node = self.keep_random_node(competes_for_shared);
            self.use_node(&node).await;
            // Once the faults have ended, keep the node, so that `check_at_rest` has something to
            // check. The exception is `Steal`: two processes that steal the node from each other
            // would never come to rest.
            let stays_until_shutdown = node.kind != Kind::Shared(OnForeign::Steal) && self.have_faults_ended();
            if stays_until_shutdown {
                self.count("kept at rest");
                self.wait_for_shutdown().await;
                // Returning drops the handle, which releases the node.
                self.record_release(&node);
                return;
            }
            self.record_release(&node);
            self.release_randomly(node.into_value()).await;
            if let Err(ClientEnded) = self.sleep_up_to_ms(500).await {
                return;
            }
        }
        self.wait_for_shutdown().await;
    }

    /// Records that the task is about to release a node: its session may now delete it, and no
    /// other process inherits its path.
    fn record_release(&self, node: &Node) {
        self.shared.own_paths.borrow_mut().remove(&node.number);
        self.shared.ledger.borrow_mut().allow_deletion_by_owner(self, node.key());
    }

    fn choose_node(&self, number: u64, competes_for_shared: bool) -> NodeChoice {
        let fresh = |kind, path| NodeChoice { kind, path, predecessor: None };
        // If another session owns the node, the recipe waits, replaces the node, or fails.
        let policies = [OnForeign::Wait, OnForeign::Wait, OnForeign::Steal, OnForeign::Fail];
        match self.random_below(8) {
            0 | 1 if competes_for_shared => fresh(Kind::Shared(self.choose(&policies)), SHARED_PATH.to_owned()),
            2 | 3 => fresh(Kind::Sequential, format!("{EPHEMERAL_PARENT}/seq-{number}-")),
            4 => fresh(Kind::Persistent, format!("{PERSISTENT_PARENT}/{number}")),
            _ => match self.shared.orphans.borrow_mut().pop() {
                Some((path, predecessor)) => NodeChoice { kind: Kind::Own, path, predecessor },
                None => fresh(Kind::Own, format!("{EPHEMERAL_PARENT}/own-{number}")),
            },
        }
    }

    /// Only tasks can count coverage. So the ledger sets a flag when it sees an atomic replacement
    /// of any node, and the next task that calls this counts it.
    fn count_atomic_replace(&self) {
        let mut ledger = self.shared.ledger.borrow_mut();
        self.count_if(ledger.saw_atomic_replace, "replaced in one transaction");
        ledger.saw_atomic_replace = false;
    }

    /// Starts a `KeptNode` with random options, and registers it for `check_at_rest`.
    fn keep_random_node(&self, competes_for_shared: bool) -> Rc<Entry<Node>> {
        let mut ledger = self.shared.ledger.borrow_mut();
        let number = ledger.next_number();
        let NodeChoice { kind, path, predecessor } = self.choose_node(number, competes_for_shared);
        let path_or_tag = if kind == Kind::Sequential { path::name(&path).to_owned() } else { path.clone() };
        let on_change = if self.once_in(3) { OnChange::Accept } else { OnChange::Restore };
        let wanted_data = format!("first of {number}");
        let mut builder =
            KeptNode::new(&self.client, &path).expect("the path is valid").on_change(on_change).data(&wanted_data);
        self.note(|| format!("keeps {path}: {kind:?}, {on_change:?}"));

        match kind {
            Kind::Own => _ = self.shared.own_paths.borrow_mut().insert(number, (self.task.clone(), path.clone())),
            Kind::Shared(policy) => {
                builder = builder.on_foreign(policy);
                if policy == OnForeign::Steal {
                    ledger.stealers.insert((self.process_number(), path.clone()));
                }
            }
            Kind::Sequential => {
                self.count("sequential");
                builder = builder.mode(KeptMode::EphemeralSequential);
                if self.once_in(2) {
                    builder = builder.protected();
                }
                // The ledger detects duplicate nodes by their common tag.
                ledger.sequential_tags.insert(path_or_tag.clone());
            }
            Kind::Persistent => builder = builder.mode(KeptMode::Persistent),
        }
        if let Some(session) = predecessor {
            self.count("inherited");
            // The killed process's node exists until its session expires. With `replaces_session`,
            // the recipe replaces that node instead of waiting.
            if self.once_in(2) {
                builder = builder.replaces_session(session);
                ledger.successors.insert((self.process_number(), session));
            }
        }
        let node =
            Node { number, kind, handle: builder.keep(), path_or_tag, wanted_data: wanted_data.into(), on_change };
        self.shared.nodes.add(self, node)
    }

    /// Makes a few random calls on a kept node, and counts its state changes for coverage.
    async fn use_node(&self, node: &Node) {
        let mut last_state = KeptState::Pending;
        let mut history = StateHistory::default();
        for round in 0..self.random_between(0, 8) {
            if self.have_faults_ended() {
                break;
            }
            match self.random_below(8) {
                0 | 1 => self.set_new_data(node, format!("{round} of {}", node.number)),
                2 => self.interfere_as_operator().await,
                3 if node.kind == Kind::Own => {
                    // Cancel the call within 12 polls, because on an inherited path it could wait
                    // until the predecessor's session expires.
                    let outcome = self.cancel_within_polls(12, node.handle.established()).await;
                    self.count_if(matches!(outcome, Some(Ok(_))), "established");
                }
                // Ends the recipe's back-off, if it is in one.
                4 => node.handle.retry(),
                _ => {}
            }
            // `Err` means that the wait has ended without a change of state.
            let Ok(state) = self.timeout_up_to_ms(4_000, node.handle.changed(&last_state)).await else { continue };
            self.count_state(node, &state, &mut history);
            last_state = state;
        }
    }

    fn set_new_data(&self, node: &Node, data: String) {
        self.count(if node.handle.presence().is_none() { SET_WHILE_NOT_PRESENT } else { "set" });
        node.wanted_data.replace(data);
        node.handle.set_data(&*node.wanted_data.borrow());
    }

    fn count_state(&self, node: &Node, state: &KeptState, history: &mut StateHistory) {
        let kind = node.kind;
        match state {
            KeptState::Present(presence) => {
                self.count_if(history.was_blocked, "waited until it was free");
                history.was_blocked = false;
                let path = presence.path.to_string();
                if let Some((last_path, last_created)) = &history.last_present
                    && *last_created != presence.created
                {
                    self.count(RECREATED);
                    self.count_if(kind == Kind::Sequential && *last_path == path, RECREATED_AT_SAME_PATH);
                }
                history.last_present = Some((path, presence.created));
                self.count_if(kind == Kind::Shared(OnForeign::Steal), "stolen");
            }
            KeptState::Blocked { .. } => {
                history.was_blocked = true;
                self.count("blocked");
            }
            KeptState::Failed(error) => {
                self.note(|| format!("fails: {error}"));
                self.count_if(kind == Kind::Shared(OnForeign::Fail), FAILED_ON_FOREIGN_NODE);
            }
            KeptState::Pending | KeptState::Ended => {}
            other => self.report_violation(format!("an unknown state: {other:?}")),
        }
        // The task's own data always ends with the node's number. Other data was accepted
        // from another writer.
        let has_own_data = node.handle.data().ends_with(format!(" of {}", node.number).as_bytes());
        self.count_if(!has_own_data, ACCEPTED_FOREIGN_DATA);
    }

    /// Deletes or changes the node of another process, as operators do.
    async fn interfere_as_operator(&self) {
        let path =
            self.pick_node_of_other_process(&self.shared.nodes, |node| Some(node.handle.presence()?.path.to_string()));
        // Skip `SHARED_PATH`: this process may own that node by the time the request arrives. The
        // ledger would then see an owner delete a node that it has not released.
        let Some(path) = path.filter(|path| path != SHARED_PATH) else { return };
        if self.once_in(2) {
            self.record_and_delete_as_operator(&self.shared.ledger, &path, "disturbed by deletion").await;
        } else if self.client.set_data(&path, OPERATOR_DATA).await.is_ok() {
            self.count("disturbed by data");
        }
    }

    /// Stops keeping a node: removes it, drops its handle, or leaves it on the server.
    async fn release_randomly(&self, Node { kind, handle, path_or_tag, .. }: Node) {
        self.note(|| format!("lets go of {path_or_tag} in {:?}", handle.state()));
        match self.random_below(4) {
            // `detach` does not delete the node, and `check_at_rest` reports an ephemeral node that
            // no task keeps as a leak. So detach only persistent nodes.
            0 if kind == Kind::Persistent => {
                let _hang_guard = self.detect_hang(format!("to detach {path_or_tag}"));
                self.count_if(handle.detach().await.is_ok(), LEFT_ON_SERVER);
            }
            0 => {
                // The node must not leak even if `remove` is cancelled after a few polls.
                let is_cancelled = self.cancel_within_polls(6, handle.remove()).await.is_none();
                self.count_if(is_cancelled, REMOVE_CANCELLED);
            }
            1 | 2 => {
                // `call_and_count` tolerates quota and ACL errors in the tree at `path`. A tag is
                // not a path, so use the parent for a sequential node.
                let path = if kind == Kind::Sequential { EPHEMERAL_PARENT } else { &path_or_tag };
                let is_removed = self.give_up_and_count(&[path], "removed", handle.remove()).await;
                // `check_at_rest` looks for leftovers only among the ephemeral nodes, so check here
                // that a persistent one is gone.
                if is_removed && kind == Kind::Persistent {
                    self.require(!self.committed_tree_has(path), || {
                        format!("{path} still exists after `remove` succeeded")
                    });
                }
            }
            _ => {
                drop(handle);
                self.count("dropped");
            }
        }
    }
}
