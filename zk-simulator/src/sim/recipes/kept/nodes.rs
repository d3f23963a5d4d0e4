//! Kept nodes: processes keep nodes of every kind, change their data with and without a connection,
//! and give them up in every way. Operators delete the nodes and write to them, and successors
//! replace the nodes of processes that were killed.
//!
//! Every committed deletion needs a reason: the end of the session, the keeper's request, an
//! operator, or a successor in the same transaction. So the check catches a keeper that recreates
//! its node after a reconnect without need, or deletes the node of another.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use zk_proto::{
    SessionId, Zxid,
    client::{Builder, Client, OnExpiry},
    path,
    recipes::{Kept, KeptMode, KeptNode, KeptState, OnChange, OnForeign},
    session::WatchedEventKind,
};

use super::reasons::DeletionReasons;
use crate::sim::recipes::common::{PendingCalls, check_none_left, for_some_polls, is_active, is_expected, is_over};
use crate::sim::{Application, Change, NodeState, Oracle, Phase, Process, Rng, Violation, Workload};

/// The parents of the ephemeral and of the persistent nodes.
const PASSING: &str = "/kept";
const LASTING: &str = "/lasting";

/// The data that operators write.
const INTRUDED: &[u8] = b"intruded";

/// A path that several processes want.
const SHARED: &str = "/kept/shared";

/// Kept nodes.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeptNodes;

impl Workload for KeptNodes {
    fn name(&self) -> &'static str {
        "kept-nodes"
    }

    fn counters(&self) -> &'static [&'static str] {
        COUNTERS
    }

    fn begin(&self, _: Rng) -> Box<dyn Application> {
        Box::new(KeptNodeApp::default())
    }
}

const COUNTERS: &[&str] = &[
    "accepted",
    "blocked",
    "disturbed by deletion",
    "disturbed by data",
    "dropped",
    "established",
    "inherited",
    "kept at rest",
    "kept its number",
    "left",
    "made again",
    "refused",
    "removal given up",
    "removed",
    "replaced in one transaction",
    "sequential",
    "set",
    "set while away",
    "stolen",
    "waited until it was free",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// A path of its own.
    Own,
    /// The path that several processes want.
    Shared(OnForeign),
    Sequential,
    Persistent,
}

/// A node that is kept.
struct Entry {
    process: u32,
    client: Client,
    kind: Kind,
    kept: Rc<Kept>,
    /// The path; for a sequential node, a part of the path.
    path: String,
    /// The data that the process set last.
    wanted: String,
    on_change: OnChange,
}

/// The node of a process that was killed.
struct OrphanedNode {
    path: String,
    session: Option<SessionId>,
}

#[derive(Default)]
struct Ledger {
    entries: BTreeMap<u64, Entry>,
    next: u64,
    reasons: DeletionReasons,
    legacies: Vec<OrphanedNode>,
    /// Names of sequential nodes, each of which may have at most one node.
    numbered: BTreeSet<String>,
}

#[derive(Default)]
struct KeptNodeApp {
    calls: PendingCalls,
    ledger: Rc<RefCell<Ledger>>,
    /// The last transaction up to which the history was checked.
    looked_at: Zxid,
}

impl Application for KeptNodeApp {
    fn configure(&mut self, process: &Process, builder: Builder) -> Builder {
        if process.rng(|rng| rng.once_in(6)) { builder.on_expiry(OnExpiry::End) } else { builder }
    }

    fn start(&mut self, process: Process, client: Client) {
        for task in 0..process.rng(|rng| rng.between(1, 3)) {
            let keeper = Keeper {
                process: process.clone(),
                client: client.clone(),
                calls: self.calls.clone(),
                ledger: self.ledger.clone(),
                may_share: task == 0,
            };
            process.spawn(keeper.work());
        }
    }

    fn check(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        for change in oracle.changes_since(self.looked_at) {
            if matches!(path::parent(&change.path), Some(PASSING)) {
                self.check_change(oracle, change)?;
            }
        }
        self.looked_at = oracle.last();
        Ok(())
    }

    fn check_at_rest(&mut self, oracle: &Oracle) -> Result<(), Violation> {
        self.calls.check_at_rest()?;
        let ledger = self.ledger.borrow();
        let mut claimed = BTreeSet::new();
        for entry in ledger.entries.values().filter(|entry| !is_over(&entry.client)) {
            claimed.extend(entry.check_at_rest(oracle)?);
        }
        let unclaimed = oracle.children(PASSING).filter(|path| !claimed.contains(*path));
        check_none_left(unclaimed, "no process keeps it")
    }

    fn killed(&mut self, process: u32) {
        self.calls.killed(process);
        let mut ledger = self.ledger.borrow_mut();
        let killed: Vec<u64> =
            ledger.entries.iter().filter(|(_, entry)| entry.process == process).map(|(number, _)| *number).collect();
        for number in killed {
            let Some(entry) = ledger.entries.remove(&number) else { continue };
            if entry.kind == Kind::Own {
                ledger.legacies.push(OrphanedNode { path: entry.path, session: entry.client.session() });
            }
        }
    }
}

impl KeptNodeApp {
    fn check_change(&self, oracle: &Oracle, change: &Change) -> Result<(), Violation> {
        let mut ledger = self.ledger.borrow_mut();
        if change.kind == WatchedEventKind::NodeCreated {
            for name in ledger.numbered.iter().filter(|name| change.path.contains(name.as_str())) {
                let all: Vec<&str> = oracle.children(PASSING).filter(|path| path.contains(name.as_str())).collect();
                if all.len() > 1 {
                    return Err(Violation::new("kept", format!("there are two of one: {all:?}")));
                }
            }
        }
        ledger.reasons.check(oracle, change)
    }
}

impl Entry {
    /// Checks the node at rest, and returns its path if it exists.
    fn check_at_rest(&self, oracle: &Oracle) -> Result<Option<String>, Violation> {
        let state = self.kept.state();
        let session = self.client.session().unwrap_or_default();
        let wrong = |what: &str, node: Option<&NodeState>| {
            let what =
                format!("client P{} of {session} keeps {}: {what}; {state:?}, {node:?}", self.process, self.path);
            Err(Violation::new("kept", what))
        };
        match &state {
            KeptState::Present(presence) => {
                let node = oracle.node(&presence.path);
                let Some(found) = node else { return wrong("it is not there", None) };
                let owner = if self.kind == Kind::Persistent { SessionId(0) } else { session };
                if found.owner != owner || found.czxid != presence.created {
                    return wrong("it is another one", node);
                }
                let data = found.data.clone().unwrap_or_default();
                // A late write of the former owner may meet the version that it expects, so the
                // data may be another process's.
                let may_be_foreign = data == INTRUDED || matches!(self.kind, Kind::Shared(_));
                let is_accepted = self.on_change == OnChange::Accept && may_be_foreign;
                let is_wanted = data == self.wanted.as_bytes() || is_accepted;
                if !presence.is_current || data != self.kept.data() || !is_wanted {
                    return wrong(&format!("it has other data, and was to have {}", self.wanted), node);
                }
                if !presence.path.contains(&self.path) {
                    return wrong("it is somewhere else", node);
                }
                Ok(Some(presence.path.to_string()))
            }
            KeptState::Blocked { owner } if matches!(self.kind, Kind::Shared(_)) => match oracle.node(&self.path) {
                Some(node) if node.owner == *owner && *owner != session => Ok(None),
                node => wrong("it waits for an owner that does not exist", node),
            },
            KeptState::Failed(_) if self.kind == Kind::Shared(OnForeign::Fail) => Ok(None),
            _ => wrong("it is not at rest", oracle.node(&self.path)),
        }
    }
}

/// A process that keeps one node after the other.
struct Keeper {
    process: Process,
    client: Client,
    calls: PendingCalls,
    ledger: Rc<RefCell<Ledger>>,
    may_share: bool,
}

impl Keeper {
    async fn work(self) {
        while is_active(&self.process, &self.client) {
            let (number, kept) = self.keep();
            let is_to_stay = self.live(number, &kept).await;
            if is_to_stay && self.process.phase() > Phase::Trouble {
                self.process.count("kept at rest");
                self.process.reached(Phase::Leaving).await;
                self.note_given_up(number);
                return;
            }
            self.end(number, kept).await;
            let pause = self.process.rng(|rng| rng.millis(0, 500));
            if self.client.sleep(pause).await.is_err() {
                return;
            }
        }
        self.process.reached(Phase::Leaving).await;
    }

    /// Begins to keep a node of a random kind.
    fn keep(&self) -> (u64, Rc<Kept>) {
        let (process, client) = (&self.process, &self.client);
        let mut ledger = self.ledger.borrow_mut();
        if ledger.reasons.take_replaced() {
            process.count("replaced in one transaction");
        }
        ledger.next += 1;
        let number = ledger.next;
        let policies = [OnForeign::Wait, OnForeign::Wait, OnForeign::Steal, OnForeign::Fail];
        let kind = match process.rng(|rng| rng.below(8)) {
            0 | 1 if self.may_share => Kind::Shared(process.rng(|rng| rng.choose(&policies))),
            2 | 3 => Kind::Sequential,
            4 => Kind::Persistent,
            _ => Kind::Own,
        };
        let mut legacy = None;
        let path = match kind {
            Kind::Own => {
                legacy = ledger.legacies.pop();
                legacy.as_ref().map_or_else(|| format!("{PASSING}/own-{number}"), |legacy| legacy.path.clone())
            }
            Kind::Shared(_) => SHARED.to_string(),
            Kind::Sequential => format!("{PASSING}/seq-{number}-"),
            Kind::Persistent => format!("{LASTING}/{number}"),
        };
        let policy = if process.rng(|rng| rng.once_in(3)) { OnChange::Accept } else { OnChange::Restore };
        let mut plan = KeptNode::new(client, &path).expect("the path is fine").on_change(policy);
        let wanted = format!("first of {number}");
        plan = plan.data(&wanted);
        match kind {
            Kind::Own => {}
            Kind::Shared(policy) => plan = plan.on_foreign(policy),
            Kind::Sequential => {
                process.count("sequential");
                plan = plan.mode(KeptMode::EphemeralSequential);
                if process.rng(|rng| rng.once_in(2)) {
                    plan = plan.protected();
                }
            }
            Kind::Persistent => plan = plan.mode(KeptMode::Persistent),
        }
        if let Some(session) = legacy.and_then(|legacy| legacy.session) {
            process.count("inherited");
            if process.rng(|rng| rng.once_in(2)) {
                plan = plan.replaces_session(session);
            }
        }
        let kept = Rc::new(plan.keep());
        process.note(|| format!("keeps {path}: {kind:?}, {policy:?}"));
        let path = if kind == Kind::Sequential { path::name(&path).to_string() } else { path };
        if kind == Kind::Sequential {
            ledger.numbered.insert(path.clone());
        }
        let (process, client) = (process.number(), client.clone());
        let entry = Entry { process, client, kind, kept: kept.clone(), path, wanted, on_change: policy };
        ledger.entries.insert(number, entry);
        (number, kept)
    }

    /// Uses a kept node for a while. Returns whether it may be kept to the end.
    async fn live(&self, number: u64, kept: &Rc<Kept>) -> bool {
        let (process, client) = (&self.process, &self.client);
        let kind = self.ledger.borrow().entries[&number].kind;
        let mut known = KeptState::Pending;
        let (mut last, mut was_blocked) = (None, false);
        for turn in 0..process.rng(|rng| rng.between(0, 8)) {
            if process.phase() > Phase::Trouble {
                break;
            }
            match process.rng(|rng| rng.below(8)) {
                0 | 1 => {
                    let is_away = kept.presence().is_none();
                    let data = format!("{turn} of {number}");
                    kept.set_data(&data);
                    if let Some(entry) = self.ledger.borrow_mut().entries.get_mut(&number) {
                        entry.wanted = data;
                    }
                    process.count(if is_away { "set while away" } else { "set" });
                }
                2 => self.interfere_as_operator().await,
                3 if kind == Kind::Own => {
                    let polls = process.rng(|rng| rng.below(12));
                    if let Some(Ok(_)) = for_some_polls(kept.established(), polls).await {
                        process.count("established");
                    }
                }
                4 => kept.retry(),
                _ => {}
            }
            let limit = process.rng(|rng| rng.millis(0, 4_000));
            let Ok(state) = client.timeout(limit, kept.changed(&known)).await else { continue };
            match &state {
                KeptState::Present(presence) => {
                    if std::mem::take(&mut was_blocked) {
                        process.count("waited until it was free");
                    }
                    match last.replace((presence.path.clone(), presence.created)) {
                        Some((path, created)) if created != presence.created => {
                            process.count("made again");
                            if kind == Kind::Sequential && path == presence.path {
                                process.count("kept its number");
                            }
                        }
                        _ => {}
                    }
                    if kind == Kind::Shared(OnForeign::Steal) {
                        process.count("stolen");
                    }
                }
                KeptState::Blocked { .. } => {
                    was_blocked = true;
                    process.count("blocked");
                }
                KeptState::Failed(error) if kind == Kind::Shared(OnForeign::Fail) => {
                    process.note(|| format!("is refused: {error}"));
                    process.count("refused");
                }
                KeptState::Failed(error) => process.note(|| format!("fails: {error}")),
                KeptState::Pending | KeptState::Ended => {}
                other => process.fail("kept", format!("an unknown state: {other:?}")),
            }
            let ours = format!(" of {number}");
            if !kept.data().ends_with(ours.as_bytes()) {
                process.count("accepted");
            }
            known = state;
        }
        // Two processes that steal the node from each other would never come to rest.
        kind != Kind::Shared(OnForeign::Steal)
    }

    /// Deletes or changes the node of another process, as operators do.
    async fn interfere_as_operator(&self) {
        let others: Vec<String> = {
            let ledger = self.ledger.borrow();
            let others = ledger.entries.values().filter(|entry| entry.process != self.process.number());
            others.filter_map(|entry| Some(entry.kept.presence()?.path.to_string())).collect()
        };
        if others.is_empty() {
            return;
        }
        let index = self.process.rng(|rng| rng.below(others.len()));
        let path = &others[index];
        // Meanwhile, this process may have become the owner of the shared node.
        if path == SHARED {
            return;
        }
        if self.process.rng(|rng| rng.once_in(2)) {
            self.ledger.borrow_mut().reasons.expect_deletion(path);
            if self.client.delete(path).await.is_ok() {
                self.process.count("disturbed by deletion");
            }
        } else if self.client.set_data(path, INTRUDED).await.is_ok() {
            self.process.count("disturbed by data");
        }
    }

    /// Notes that the process gives up a node.
    fn note_given_up(&self, number: u64) -> Option<(Kind, String)> {
        let mut ledger = self.ledger.borrow_mut();
        let entry = ledger.entries.remove(&number)?;
        match entry.kind {
            Kind::Sequential => ledger.reasons.leave_numbered(&entry.path, self.client.session()),
            Kind::Own | Kind::Shared(_) | Kind::Persistent => ledger.reasons.leave(&entry.path, self.client.session()),
        }
        Some((entry.kind, entry.path))
    }

    /// Gives up a node in a random way.
    async fn end(&self, number: u64, kept: Rc<Kept>) {
        let process = &self.process;
        let Some((kind, path)) = self.note_given_up(number) else { return };
        let Ok(kept) = Rc::try_unwrap(kept) else { return };
        process.note(|| format!("lets go of {path} in {:?}", kept.state()));
        match process.rng(|rng| rng.below(4)) {
            0 if kind == Kind::Persistent => {
                kept.leave();
                process.count("left");
            }
            0 => {
                let polls = process.rng(|rng| rng.below(6));
                if for_some_polls(kept.remove(), polls).await.is_none() {
                    process.count("removal given up");
                }
            }
            1 | 2 => {
                let call = self.calls.begin(process, format!("removal of {path}"));
                let removed = kept.remove().await;
                drop(call);
                match removed {
                    Ok(()) => {
                        process.count("removed");
                        // An operator's write may still arrive, but the keeper does not recreate
                        // the node.
                        let is_left = |oracle: &Oracle| kind == Kind::Persistent && oracle.node(&path).is_some();
                        process
                            .ensure(!process.oracle(is_left), "kept", || format!("{path} was removed, and is there"));
                    }
                    Err(error) => {
                        process.ensure(is_expected(&self.process, &self.client, &error), "kept", || {
                            format!("removal of {path} fails: {error}")
                        });
                    }
                }
            }
            _ => {
                drop(kept);
                process.count("dropped");
            }
        }
    }
}
